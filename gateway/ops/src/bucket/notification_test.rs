//! Tests of event delivery, from a bucket's configuration to a webhook.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_events::{EventTarget, EventTargets};
use cairn_gateway_testing::{InMemoryCluster, root_test_pass, test_gateway_settings};
use cairn_storage_api::meta::queries;
use http::StatusCode;
use md5::{Digest, Md5};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep};

const RULES: &str = "<NotificationConfiguration><QueueConfiguration><Queue>arn:cairn:sqs::t:webhook</Queue>\
                     <Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event></QueueConfiguration>\
                     </NotificationConfiguration>";

/// A fake webhook: the events it has accepted, and the statuses it returns next. After those it returns 200.
#[derive(Clone, Default)]
struct FakeWebhook(Arc<Mutex<(Vec<Value>, Vec<StatusCode>)>>);

async fn receive_event(State(webhook): State<FakeWebhook>, body: String) -> StatusCode {
    let body: Value = serde_json::from_str(&body).unwrap();
    if body["Key"] == "bucket/never" {
        return StatusCode::INTERNAL_SERVER_ERROR;
    }
    let mut webhook = webhook.0.lock();
    let status = webhook.1.pop().unwrap_or(StatusCode::OK);
    if status == StatusCode::OK {
        webhook.0.push(body);
    }
    status
}

impl FakeWebhook {
    /// Starts a cluster whose bucket sends notifications to this webhook.
    async fn start_cluster(&self) -> InMemoryCluster {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(
            axum::serve(listener, Router::new().fallback(receive_event).with_state(self.clone())).into_future(),
        );
        let events = EventTargets::new(vec![EventTarget::webhook("t", &url, None, None).unwrap()]);
        let cluster = InMemoryCluster::with_settings(GatewaySettings { events, ..test_gateway_settings() }).await;
        cluster.send("PUT", "/bucket?notification", &[], RULES).await.unwrap();
        self.wait_for_events(1).await;
        cluster
    }

    /// Waits for `count` events and returns their keys and sequencers.
    async fn wait_for_events(&self, count: usize) -> Vec<(String, String)> {
        let deadline = Instant::now() + Duration::from_secs(30);
        while self.0.lock().0.len() < count {
            assert!(Instant::now() < deadline, "{:?}", self.0.lock().0);
            sleep(Duration::from_millis(10)).await;
        }
        let object = |event: &Value| event["Records"][0]["s3"]["object"].clone();
        let text = |object: &Value, field: &str| object[field].as_str().unwrap_or_default().to_owned();
        let objects = self.0.lock().0.iter().map(object).collect::<Vec<_>>();
        objects.iter().map(|object| (text(object, "key"), text(object, "sequencer"))).collect()
    }
}

/// Waits until exactly `waiting` events are queued, and returns the number of lost ones.
async fn await_queue_and_count_lost(cluster: &InMemoryCluster, waiting: u64) -> u64 {
    let client = cluster.gateway.client(root_test_pass());
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let mut queues = Vec::new();
        for group in client.map().metadata_groups() {
            queues.extend(client.read(group, queries::EventQueues {}).await.unwrap());
        }
        if queues.iter().map(|(_, queue)| queue.waiting_count()).sum::<u64>() == waiting {
            return queues.iter().map(|(_, queue)| queue.lost).sum();
        }
        assert!(Instant::now() < deadline, "{queues:?}");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_events_are_retried_in_order_per_key() {
    let webhook = FakeWebhook::default();
    let cluster = webhook.start_cluster().await;
    webhook.0.lock().1 = vec![StatusCode::NOT_FOUND, StatusCode::OK, StatusCode::INTERNAL_SERVER_ERROR];
    for number in 0..30 {
        cluster.send("PUT", &format!("/bucket/{}", number % 3), &[], "").await.unwrap();
    }
    let webhook = webhook.wait_for_events(31).await;
    for key in ["0", "1", "2"] {
        let sequencers: Vec<&String> =
            webhook.iter().filter(|(event_key, _)| event_key == key).map(|(_, sequencer)| sequencer).collect();
        assert!(sequencers.len() == 10 && sequencers.is_sorted_by(|one, next| one < next), "{key}: {sequencers:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_failing_event_does_not_block_other_keys() {
    let webhook = FakeWebhook::default();
    let cluster = webhook.start_cluster().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    cluster.send("PUT", "/bucket?versioning", &[], versioning).await.unwrap();
    cluster.send("PUT", "/bucket/never", &[], "").await.unwrap();
    // Together with the failing event, more than the largest batch.
    let count = 1_000;
    let objects: String = (0..count).map(|number| format!("<Object><Key>{number}</Key></Object>")).collect();
    let body = format!("<Delete>{objects}</Delete>");
    let md5 = STANDARD.encode(Md5::digest(&body));
    cluster.send("POST", "/bucket?delete", &[("content-md5", &md5)], body).await.unwrap();
    let webhook = webhook.wait_for_events(1 + count).await;
    assert!(webhook.len() == 1 + count && webhook.iter().all(|(key, _)| key != "never"));
    assert_eq!(await_queue_and_count_lost(&cluster, 1).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_is_refused_counts_as_lost_and_holds_up_no_other() {
    let webhook = FakeWebhook::default();
    let cluster = webhook.start_cluster().await;
    webhook.0.lock().1 = vec![StatusCode::BAD_REQUEST];
    for _ in 0..2 {
        cluster.send("PUT", "/bucket/k", &[], "").await.unwrap();
    }
    assert_eq!(webhook.wait_for_events(2).await[1].0, "k");
    assert_eq!(await_queue_and_count_lost(&cluster, 0).await, 1);
    let rules = cluster.send("GET", "/bucket?notification", &[], "").await.unwrap();
    assert_eq!(
        (rules.xml_element_text("Queue"), rules.xml_element_text("Event")),
        ("arn:cairn:sqs::t:webhook", "s3:ObjectCreated:*")
    );
    for (rules, code) in
        [(RULES.replace(":t:", ":u:"), "InvalidArgument"), (RULES.replace("Queue>", "Topic>"), "MalformedXML")]
    {
        assert_eq!(cluster.send_expecting_error("PUT", "/bucket?notification", &[], rules).await, code);
    }
    cluster.send("PUT", "/bucket?notification", &[], "<NotificationConfiguration/>").await.unwrap();
    let rules = cluster.send("GET", "/bucket?notification", &[], "").await.unwrap();
    assert_eq!(rules.xml_element_text("Queue"), "");
}
