//! Checks that a group detects a gateway that was paused at any point before a commit, and when a body waits for
//! its quota check.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_gateway_protocol::checksum;
use cairn_gateway_testing::{InMemoryCluster, pseudorandom_bytes};
use cairn_storage_api::meta::record::ObjectAttributes;
use futures::{future, stream};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_body_whose_chunks_were_swept_during_a_pause_is_not_committed() {
    let cluster = InMemoryCluster::new().await;
    let access = cluster.bucket_access().await;
    let entry = access.directory_entry();
    let data = cluster.gateway.data_path();
    let bytes = stream::once(future::ok(pseudorandom_bytes(5, 1)));
    let stored =
        data.store_stream(entry.group, bytes, 5, checksum::RequestedChecksum::default(), false, None).await.unwrap();
    // More than half of a new group's grace time.
    tokio::time::advance(Duration::from_secs(13 * 60 * 60)).await;
    cluster.delete_all_chunks();
    let command = |bucket, body| Command::PutObject {
        bucket,
        key: "key".to_owned(),
        condition: WriteCondition::Always,
        owner: entry.owner,
        size: 5,
        etag: ETag { md5: [0; 16], parts: None },
        checksum: None,
        attributes: ObjectAttributes::default(),
        body,
    };
    let error = commit_body(&access, entry, stored.body, stored.since, command).await.unwrap_err();
    assert_eq!(error.code, Code::ServiceUnavailable);
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/key", &[], "").await, "NoSuchKey");
}

#[tokio::test]
async fn a_pause_after_the_age_was_read_makes_the_command_older() {
    let cluster = InMemoryCluster::new().await;
    let access = cluster.bucket_access().await;
    let read_ms = AtomicU64::new(0);
    let command = |_: BucketId, _: NewBody| {
        read_ms.store(now_ms(), Ordering::Relaxed);
        while now_ms() == read_ms.load(Ordering::Relaxed) {
            std::thread::yield_now();
        }
        Command::Nothing
    };
    commit_body(&access, access.directory_entry(), NewBody::Empty, AgeTimer::start(), command).await.unwrap().unwrap();
    assert!(cluster.last_command_issued_ms() <= read_ms.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn a_body_is_stored_during_its_quota_check_only_if_no_quota_applied_recently() {
    const LENGTH: usize = 1 << 20;
    for was_checked in [false, true] {
        let cluster = InMemoryCluster::new().await;
        let access = cluster.bucket_access().await;
        let headers = HeaderMap::from_iter([(http::header::CONTENT_LENGTH, LENGTH.into())]);
        let incoming =
            IncomingBody::from_headers(&headers, PayloadEncoding::Unsigned, pseudorandom_bytes(LENGTH, 1).into())
                .unwrap();
        if was_checked {
            precheck_quota_if_large(&access, incoming.length, None).await.unwrap();
        }
        let pause = cluster.pause_after_next_query();
        let during_check = async {
            pause.wait().await;
            // Paused time advances only when nothing else can run.
            tokio::time::sleep(Duration::from_millis(100)).await;
            let has_chunks = cluster.has_chunks();
            pause.wait().await;
            has_chunks
        };
        let (stored, had_chunks) = tokio::join!(
            store_body_within_quota(&access, access.directory_entry().group, incoming, None),
            during_check
        );
        stored.unwrap().2.wait_or_queue_repair().await;
        assert_eq!((had_chunks, cluster.has_chunks()), (was_checked, true));
    }
}
