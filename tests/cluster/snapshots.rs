//! A client that changes a bucket and takes snapshots of it during a fault. Afterwards each snapshot must equal the
//! client's record of it, and so must the bucket once it is restored.
//!
//! The bucket has content-defined chunks and compression, and its large objects share most of their chunks.
//! Overwrites are conditional and no key is created twice, so an attempt that arrives late changes nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::StatusCode;
use md5::{Digest, Md5};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::workload::{self, new_value, send_once};
use crate::harness::s3::xml_elements;
use crate::harness::{TestS3Client, seeded_body};

const BUCKET: &str = "snapshotted";
const MAX_KEYS: usize = 5;
/// Beyond this many snapshots, one is checked and deleted.
const MAX_SNAPSHOTS: usize = 4;

/// How long a request is repeated. Longer than any fault.
const RETRY_TIMEOUT: Duration = Duration::from_secs(400);

const STORAGE_RULES: &str = r#"{"rules": [{"dedup": "content", "average_chunk": 262144, "compression": "zstd"}]}"#;
/// The length of the content that large objects have in common. Some of its chunks are long enough to be coded.
const COMMON_LEN: usize = 1 << 20;

/// Creates the bucket with its storage rules.
pub async fn create_bucket(s3: &TestS3Client) {
    s3.create_bucket(BUCKET).await;
    let client = SnapshotClient { s3: s3.clone(), live: ValuesByKey::new(), snapshots: VecDeque::new() };
    client
        .send_with_retries(
            "PUT",
            &format!("/_cairn/admin/v1/storage-rules/{BUCKET}"),
            &[],
            STORAGE_RULES.into(),
            StatusCode::OK,
        )
        .await;
}

/// Returns the object with this value. One in four ends in the common content, which shrinks by a quarter.
fn body_for_value(value: u64) -> Vec<u8> {
    let mut bytes = workload::body_for_value(value);
    if value.is_multiple_of(4) {
        bytes.extend(seeded_body(value / 4 % 3, COMMON_LEN).into_iter().map(|byte| byte % 64));
    }
    bytes
}

/// The value of each key.
type ValuesByKey = BTreeMap<String, u64>;

pub struct SnapshotWorkload {
    stop: Arc<AtomicBool>,
    client: JoinHandle<SnapshotClient>,
}

struct SnapshotClient {
    s3: TestS3Client,
    live: ValuesByKey,
    snapshots: VecDeque<(String, ValuesByKey)>,
}

impl SnapshotWorkload {
    /// Starts the client, whose names are derived from `seed`.
    pub fn start(s3: TestS3Client, seed: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let client = tokio::spawn(async move {
            let mut client = SnapshotClient { s3, live: ValuesByKey::new(), snapshots: VecDeque::new() };
            let mut rng = StdRng::seed_from_u64(seed);
            for step in 0.. {
                client.change_and_snapshot(&format!("{seed:x}-{step}"), &mut rng).await;
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(rng.random_range(0..400))).await;
            }
            client
        });
        Self { stop, client }
    }

    /// Stops the client, checks every snapshot and a restore of the oldest, and deletes all snapshots and objects.
    pub async fn stop_and_verify(self) {
        self.stop.store(true, Ordering::Relaxed);
        let client = self.client.await.expect("the snapshot client does not panic");
        client.assert_bucket_contents(BUCKET, &client.live).await;
        let (oldest, restored) = client.snapshots.front().expect("each step takes a snapshot");
        client.restore(oldest).await;
        client.assert_bucket_contents(BUCKET, restored).await;
        for key in restored.keys() {
            client.delete(&format!("/{BUCKET}/{key}")).await;
        }
        for (name, contents) in &client.snapshots {
            client.verify_and_delete_snapshot(name, contents).await;
        }
    }
}

impl SnapshotClient {
    /// Creates, overwrites or deletes an object, and takes a snapshot. `name` is new.
    async fn change_and_snapshot(&mut self, name: &str, rng: &mut StdRng) {
        let existing = self.live.keys().choose(rng).cloned();
        match existing.filter(|_| self.live.len() >= MAX_KEYS || rng.random_bool(0.6)) {
            Some(key) if rng.random_bool(0.3) => {
                self.delete(&format!("/{BUCKET}/{key}")).await;
                self.live.remove(&key);
            }
            key => self.put_new_value(key.unwrap_or_else(|| name.to_owned())).await,
        }
        let path = format!("/_cairn/history/{BUCKET}/snapshots");
        // A conflict means that an earlier attempt succeeded.
        self.send_with_retries("POST", &path, &[], json!({ "name": name }).to_string().into(), StatusCode::CONFLICT)
            .await;
        self.snapshots.push_back((name.to_owned(), self.live.clone()));
        if self.snapshots.len() > MAX_SNAPSHOTS {
            let index = rng.random_range(0..self.snapshots.len());
            let (name, contents) = self.snapshots.remove(index).expect("a snapshot");
            self.verify_and_delete_snapshot(&name, &contents).await;
        }
    }

    async fn put_new_value(&mut self, key: String) {
        let value = new_value();
        let old = self.live.get(&key).map(|old| format!("\"{}\"", hex::encode(Md5::digest(body_for_value(*old)))));
        let condition = old.as_deref().map_or(("if-none-match", "*"), |etag| ("if-match", etag));
        self.send_with_retries(
            "PUT",
            &format!("/{BUCKET}/{key}"),
            &[condition],
            body_for_value(value),
            StatusCode::PRECONDITION_FAILED,
        )
        .await;
        self.live.insert(key, value);
    }

    async fn delete(&self, path: &str) {
        self.send_with_retries("DELETE", path, &[], Vec::new(), StatusCode::NOT_FOUND).await;
    }

    async fn restore(&self, name: &str) {
        let mut request = json!({ "to": name, "no_undo": true });
        loop {
            let path = format!("/_cairn/history/{BUCKET}/restore");
            let response = self.send_with_retries("POST", &path, &[], request.to_string().into(), StatusCode::OK).await;
            let response: Value = serde_json::from_slice(&response).expect("JSON");
            assert_eq!(response["failures"], json!([]), "{response}");
            if response["cursor"].is_null() {
                return;
            }
            request["cursor"] = response["cursor"].clone();
        }
    }

    /// Repeats a request until it gets a response, which must be a success or the status of a `retry_status` request.
    async fn send_with_retries(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
        retry_status: StatusCode,
    ) -> Vec<u8> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let (status, _, body) = loop {
            match send_once(&self.s3, method, path, "", headers, body.clone()).await {
                Ok(response) => break response,
                Err(error) => assert!(Instant::now() < deadline, "no response before the deadline: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        };
        let text = String::from_utf8_lossy(&body);
        assert!(status.is_success() || status == retry_status, "{method} {path} returned {status}: {text}");
        body
    }

    async fn verify_and_delete_snapshot(&self, name: &str, contents: &ValuesByKey) {
        self.assert_bucket_contents(&format!("{BUCKET}_at_{name}"), contents).await;
        self.delete(&format!("/_cairn/history/{BUCKET}/snapshots/{name}")).await;
    }

    async fn assert_bucket_contents(&self, bucket: &str, expected: &ValuesByKey) {
        let listing = self.send_with_retries("GET", &format!("/{bucket}"), &[], Vec::new(), StatusCode::OK).await;
        let listing = String::from_utf8_lossy(&listing);
        assert!(xml_elements(&listing, "Key").eq(expected.keys()), "{bucket} should have {expected:?}: {listing}");
        for (key, value) in expected {
            let stored =
                self.send_with_retries("GET", &format!("/{bucket}/{key}"), &[], Vec::new(), StatusCode::OK).await;
            assert!(stored == body_for_value(*value), "{bucket}/{key} does not have the value {value}");
        }
    }
}
