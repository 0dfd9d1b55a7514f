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

use super::workload::{self, attempt, new_value};
use crate::harness::s3::elements;
use crate::harness::{S3, body};

const BUCKET: &str = "snapshotted";
const MAX_KEYS: usize = 5;
/// Beyond this many snapshots, one is checked and deleted.
const MAX_SNAPSHOTS: usize = 4;

/// How long a request is repeated. Longer than any fault.
const TIME_LIMIT: Duration = Duration::from_secs(400);

const RULES: &str = r#"{"rules": [{"dedup": "content", "average_chunk": 262144, "compression": "zstd"}]}"#;
/// The length of the content that large objects have in common. Some of its chunks are long enough to be coded.
const COMMON_LEN: usize = 1 << 20;

/// Creates the bucket with its storage rules.
pub async fn create_bucket(s3: &S3) {
    s3.create_bucket(BUCKET).await;
    let client = Client { s3: s3.clone(), live: Contents::new(), snapshots: VecDeque::new() };
    client.send("PUT", &format!("/_cairn/admin/v1/storage-rules/{BUCKET}"), &[], RULES.into(), StatusCode::OK).await;
}

/// Returns the object with this value. One in four ends in the common content, which shrinks by a quarter.
fn bytes(value: u64) -> Vec<u8> {
    let mut bytes = workload::bytes(value);
    if value.is_multiple_of(4) {
        bytes.extend(body(value / 4 % 3, COMMON_LEN).into_iter().map(|byte| byte % 64));
    }
    bytes
}

/// The value of each key.
type Contents = BTreeMap<String, u64>;

pub struct Snapshots {
    stop: Arc<AtomicBool>,
    client: JoinHandle<Client>,
}

struct Client {
    s3: S3,
    live: Contents,
    snapshots: VecDeque<(String, Contents)>,
}

impl Snapshots {
    /// Starts the client, whose names are derived from `seed`.
    pub fn start(s3: S3, seed: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let client = tokio::spawn(async move {
            let mut client = Client { s3, live: Contents::new(), snapshots: VecDeque::new() };
            let mut random = StdRng::seed_from_u64(seed);
            for step in 0.. {
                client.step(&format!("{seed:x}-{step}"), &mut random).await;
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(random.random_range(0..400))).await;
            }
            client
        });
        Self { stop, client }
    }

    /// Stops the client, checks every snapshot and a restore of the oldest, and deletes all snapshots and objects.
    pub async fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        let client = self.client.await.expect("the snapshot client does not panic");
        client.check(BUCKET, &client.live).await;
        let (oldest, restored) = client.snapshots.front().expect("each step takes a snapshot");
        client.restore(oldest).await;
        client.check(BUCKET, restored).await;
        for key in restored.keys() {
            client.delete(&format!("/{BUCKET}/{key}")).await;
        }
        for (name, contents) in &client.snapshots {
            client.check_and_delete(name, contents).await;
        }
    }
}

impl Client {
    /// Creates, overwrites or deletes an object, and takes a snapshot. `name` is new.
    async fn step(&mut self, name: &str, random: &mut StdRng) {
        let existing = self.live.keys().choose(random).cloned();
        match existing.filter(|_| self.live.len() >= MAX_KEYS || random.random_bool(0.6)) {
            Some(key) if random.random_bool(0.3) => {
                self.delete(&format!("/{BUCKET}/{key}")).await;
                self.live.remove(&key);
            }
            key => self.put(key.unwrap_or_else(|| name.to_owned())).await,
        }
        let path = format!("/_cairn/history/{BUCKET}/snapshots");
        // A conflict means that an earlier attempt succeeded.
        self.send("POST", &path, &[], json!({ "name": name }).to_string().into(), StatusCode::CONFLICT).await;
        self.snapshots.push_back((name.to_owned(), self.live.clone()));
        if self.snapshots.len() > MAX_SNAPSHOTS {
            let at = random.random_range(0..self.snapshots.len());
            let (name, contents) = self.snapshots.remove(at).expect("a snapshot");
            self.check_and_delete(&name, &contents).await;
        }
    }

    async fn put(&mut self, key: String) {
        let value = new_value();
        let old = self.live.get(&key).map(|old| format!("\"{}\"", hex::encode(Md5::digest(bytes(*old)))));
        let condition = old.as_deref().map_or(("if-none-match", "*"), |etag| ("if-match", etag));
        self.send("PUT", &format!("/{BUCKET}/{key}"), &[condition], bytes(value), StatusCode::PRECONDITION_FAILED)
            .await;
        self.live.insert(key, value);
    }

    async fn delete(&self, path: &str) {
        self.send("DELETE", path, &[], Vec::new(), StatusCode::NOT_FOUND).await;
    }

    async fn restore(&self, name: &str) {
        let mut request = json!({ "to": name, "no_undo": true });
        loop {
            let path = format!("/_cairn/history/{BUCKET}/restore");
            let response = self.send("POST", &path, &[], request.to_string().into(), StatusCode::OK).await;
            let response: Value = serde_json::from_slice(&response).expect("JSON");
            assert_eq!(response["failures"], json!([]), "{response}");
            if response["cursor"].is_null() {
                return;
            }
            request["cursor"] = response["cursor"].clone();
        }
    }

    /// Repeats a request until it gets a response, which must be a success or the status of a `repeated` request.
    async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
        repeated: StatusCode,
    ) -> Vec<u8> {
        let deadline = Instant::now() + TIME_LIMIT;
        let (status, _, body) = loop {
            match attempt(&self.s3, method, path, "", headers, body.clone()).await {
                Ok(response) => break response,
                Err(why) => assert!(Instant::now() < deadline, "no response before the deadline: {why}"),
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        };
        let text = String::from_utf8_lossy(&body);
        assert!(status.is_success() || status == repeated, "{method} {path} returned {status}: {text}");
        body
    }

    async fn check_and_delete(&self, name: &str, contents: &Contents) {
        self.check(&format!("{BUCKET}_at_{name}"), contents).await;
        self.delete(&format!("/_cairn/history/{BUCKET}/snapshots/{name}")).await;
    }

    async fn check(&self, bucket: &str, expected: &Contents) {
        let listing = self.send("GET", &format!("/{bucket}"), &[], Vec::new(), StatusCode::OK).await;
        let listing = String::from_utf8_lossy(&listing);
        assert!(elements(&listing, "Key").eq(expected.keys()), "{bucket} should have {expected:?}: {listing}");
        for (key, value) in expected {
            let found = self.send("GET", &format!("/{bucket}/{key}"), &[], Vec::new(), StatusCode::OK).await;
            assert!(found == bytes(*value), "{bucket}/{key} does not have the value {value}");
        }
    }
}
