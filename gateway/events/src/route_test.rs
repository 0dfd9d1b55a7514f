use cairn_gateway_testing::{InMemoryCluster, root_test_pass};
use cairn_storage_api::meta::record::EventKind;
use futures::FutureExt;

use super::*;
use crate::OutboundCertificates;
use crate::message::tests::sample_event;
use crate::round::DOWN_THRESHOLD;

/// Returns a route to an unreachable broker.
fn unreachable_route(cluster: &InMemoryCluster) -> EventRoute {
    let target = EventTarget::broker("t", "redis://127.0.0.1:1?key=k", None, OutboundCertificates::default()).unwrap();
    EventRoute::new(cluster.gateway.client(root_test_pass()).clone(), GroupId(1), Arc::new(target), 0)
}

#[tokio::test]
async fn a_skipped_test_event_is_no_sign_that_a_broker_is_alive() {
    let cluster = InMemoryCluster::new().await;
    let put = |ordinal: u32| BucketEvent { key: ordinal.to_string(), ..sample_event(EventKind::Put, 2, ordinal) };
    let test = sample_event(EventKind::Test, 1, 0);
    let events = std::iter::once(test.clone()).chain((0..).map(put).take(DOWN_THRESHOLD)).collect();
    let mut route = unreachable_route(&cluster);
    let outcome = route.send_batch(events).await;
    assert!(matches!(outcome, PassOutcome::TargetFailed { has_progressed: false, .. }), "{outcome:?}");
    assert_eq!(route.progress.finished, [(test.id(), EventDisposition::Delivered)].into());
}

#[tokio::test]
async fn an_event_that_gets_no_permit_within_the_lease_has_not_failed() {
    let cluster = InMemoryCluster::new().await;
    tokio::time::pause();
    let mut route = unreachable_route(&cluster);
    let target = route.target.clone();
    let _permits: Vec<_> = std::iter::from_fn(|| target.acquire_permit().now_or_never()?).collect();
    let event = sample_event(EventKind::Put, 1, 0);
    let outcome = timeout(2 * SEND_WINDOW, route.send_batch(vec![event.clone()])).await;
    assert!(matches!(outcome, Ok(PassOutcome::Waiting)), "{outcome:?}");
    assert!(route.progress.finished.is_empty());
    let key = EventObjectKey { bucket: event.bucket, key: event.key };
    assert_eq!(route.progress.failures.last_failed_round(&key), None);
}

#[tokio::test]
async fn after_a_run_of_failing_keys_the_newest_key_is_tried_first() {
    let cluster = InMemoryCluster::new().await;
    let mut route = unreachable_route(&cluster);
    let put = |ordinal: u32| BucketEvent { key: ordinal.to_string(), ..sample_event(EventKind::Put, 2, ordinal) };
    let batch: Vec<_> = (0..100).map(put).collect();
    let first_key =
        |route: &mut EventRoute| route.prune_and_select_due_keys(batch.clone(), Instant::now())[0].0.key.clone();
    assert_eq!(first_key(&mut route), "0");
    route.send_batch(batch.clone()).await;
    assert_eq!(first_key(&mut route), "99");
}

#[tokio::test]
async fn a_removal_that_would_rewrite_many_events_is_spaced_out() {
    let cluster = InMemoryCluster::new().await;
    tokio::time::pause();
    let mut route = unreachable_route(&cluster);
    let batch: Vec<_> = (0..10).map(|ordinal| sample_event(EventKind::Put, 2, ordinal).id()).collect();
    route.leased_at = Some(Instant::now());
    route.progress.finished.insert(batch[9], EventDisposition::Delivered);
    assert!(route.plan_removal(0, &batch[8..]).is_some());
    assert!(route.plan_removal(0, &batch).is_none() && route.still_queued == 10);
    tokio::time::advance(COSTLY_REMOVAL_INTERVAL).await;
    assert!(route.plan_removal(0, &batch).is_some() && route.still_queued == 9);
}

#[test]
fn the_retry_delay_grows_only_without_progress_and_honours_retry_after() {
    let delay = |previous: u64, retry_after: Option<u64>, has_progressed| {
        let failure = CallFailure::new(CallFailureKind::Throttled, "");
        let failure = CallFailure { retry_after: retry_after.map(Duration::from_secs), ..failure };
        retry_delay(Some(Duration::from_secs(previous)), &failure, has_progressed).as_secs()
    };
    assert_eq!([delay(8, None, false), delay(8, None, true), delay(8, Some(5), true)], [16, 1, 5]);
    assert_eq!(delay(1, Some(u64::MAX), true), 60);
}
