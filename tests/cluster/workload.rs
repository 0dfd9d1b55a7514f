//! Clients that continuously write, delete, read and list a few keys, some conditionally, and retry as SDKs do. Each
//! attempt is a separate event, because one that got no response may take effect at any time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cairn_storage_testing::default_or_full;
use http::StatusCode;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinHandle;

use super::history::{KeyAction, KeyActionOutcome, KeyEvent, OperationHistory};
use super::linearizable;
use super::shape::{CODED_CHUNK_LEN, ClusterShape};
use crate::harness::{TestS3Client, seeded_body};

pub const BUCKET: &str = "busy";
pub const KEYS: usize = 6;
const CLIENTS: u64 = 4;
const MAX_ATTEMPTS: u32 = 6;
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Timeout for one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout for the reads after all faults.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A request that failed on every attempt, and the time of the failure.
#[derive(Clone)]
pub struct FailedRequest {
    pub at: Duration,
    error: String,
}

impl std::fmt::Debug for FailedRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "after {:?}: {}", self.at, self.error)
    }
}

/// Shared by all workloads, so that a late write from one is not mistaken for a value of the next.
static NEXT_VALUE: AtomicU64 = AtomicU64::new(1);

/// Set in the values whose objects, unless inline, have a chunk that is long enough to be erasure coded.
const LONG_VALUE_FLAG: u64 = 1 << 40;

pub struct KeyWorkload {
    shared: Arc<WorkloadClient>,
    clients: Vec<JoinHandle<()>>,
}

struct WorkloadClient {
    s3: TestS3Client,
    shape: ClusterShape,
    history: OperationHistory,
    stop: AtomicBool,
    completed: AtomicU64,
    failures: Mutex<Vec<FailedRequest>>,
}

/// A response's status, ETag and body, or `Err` if there was no response.
type AttemptResult = Result<(StatusCode, Option<String>, Vec<u8>), String>;

impl KeyWorkload {
    pub async fn start(s3: TestS3Client, seed: u64) -> Self {
        s3.create_bucket(BUCKET).await;
        Self::resume(s3, seed, [0; KEYS])
    }

    /// Starts a workload from the values that a previous one ended with.
    pub fn resume(s3: TestS3Client, seed: u64, values: [u64; KEYS]) -> Self {
        Self::resume_for_shape(ClusterShape::Copies, s3, seed, values)
    }

    /// Like `resume`, with objects of the sizes that suit `shape`.
    pub fn resume_for_shape(shape: ClusterShape, s3: TestS3Client, seed: u64, values: [u64; KEYS]) -> Self {
        let shared = Arc::new(WorkloadClient {
            s3,
            shape,
            history: OperationHistory::new(KEYS),
            stop: AtomicBool::new(false),
            completed: AtomicU64::new(0),
            failures: Mutex::default(),
        });
        for (key, value) in values.into_iter().enumerate().filter(|(_, value)| *value != 0) {
            shared.record(key, Duration::ZERO, KeyAction::Write(value), KeyActionOutcome::Succeeded);
        }
        let clients = (0..CLIENTS).map(|client| {
            let shared = shared.clone();
            let rng = StdRng::seed_from_u64(seed * CLIENTS + client);
            tokio::spawn(run_client(shared, rng))
        });
        Self { clients: clients.collect(), shared }
    }

    pub fn elapsed(&self) -> Duration {
        self.shared.history.elapsed()
    }

    /// Returns the number of requests completed so far.
    pub fn completed_requests(&self) -> u64 {
        self.shared.completed.load(Ordering::Relaxed)
    }

    /// Returns the requests that failed at or after `since`.
    pub fn failures_since(&self, since: Duration) -> Vec<FailedRequest> {
        self.shared.failures.lock().iter().filter(|failure| failure.at >= since).cloned().collect()
    }

    /// Stops the clients, reads every key once more, and panics if the history is not linearizable.
    pub async fn stop_and_verify(self) -> u64 {
        let shared = self.shared.clone();
        self.verify_final_values().await;
        shared.completed.load(Ordering::Relaxed)
    }

    /// Like `stop_and_verify`, but returns the final value of each key.
    pub async fn verify_final_values(self) -> [u64; KEYS] {
        self.shared.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.expect("the client task does not panic");
        }
        let mut values = [0; KEYS];
        for (key, value) in values.iter_mut().enumerate() {
            let current = retry_until_ok(async || self.shared.read(key).await).await;
            *value = current.map_or(0, |(value, _)| value);
        }
        retry_until_ok(async || self.shared.list().await).await;
        for (key, events) in self.shared.history.events_by_key().iter().enumerate() {
            if let Err(explained) = linearizable::check_key_history(events) {
                let mut events = events.clone();
                events.sort_by_key(|event| event.called_at);
                let lines: Vec<String> = events.iter().map(|event| format!("{event:?}")).collect();
                panic!("of key {key} only {explained} events can be explained:\n{}", lines.join("\n"));
            }
        }
        values
    }
}

/// Retries a request after the last fault until it succeeds, because leadership may still be changing.
pub async fn retry_until_ok<T>(mut request: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match request().await {
            Ok(response) => return response,
            Err(error) => assert!(Instant::now() < deadline, "no response before the deadline: {error}"),
        }
        tokio::time::sleep(FIRST_RETRY_DELAY).await;
    }
}

async fn run_client(shared: Arc<WorkloadClient>, mut rng: StdRng) {
    while !shared.stop.load(Ordering::Relaxed) {
        let key = rng.random_range(0..KEYS);
        let kind = rng.random_range(0..100);
        let mut backoff = FIRST_RETRY_DELAY;
        let mut failure = None;
        for _ in 0..MAX_ATTEMPTS {
            let result = match kind {
                0..30 => shared.read(key).await.map(drop),
                30..35 => shared.list().await,
                35..60 => shared.send_write(key, KeyAction::Write(shared.new_value()), None).await,
                60..70 => shared.send_write(key, KeyAction::Create(shared.new_value()), None).await,
                70..90 => shared.replace(key).await,
                _ => shared.send_write(key, KeyAction::Delete, None).await,
            };
            match result {
                Ok(()) => {
                    failure = None;
                    break;
                }
                Err(error) => failure = Some(error),
            }
            tokio::time::sleep(backoff).await;
            backoff *= 2;
        }
        match failure {
            Some(error) => shared.failures.lock().push(FailedRequest { at: shared.history.elapsed(), error }),
            None => drop(shared.completed.fetch_add(1, Ordering::Relaxed)),
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..default_or_full(100, 20)))).await;
    }
}

/// Returns a value's object size. Odd values are stored inline in the metadata, even ones in chunks.
fn object_len(value: u64) -> usize {
    match (value % 2 == 1, value & LONG_VALUE_FLAG != 0) {
        (true, _) => 1000,
        (false, false) => 100_000,
        (false, true) => CODED_CHUNK_LEN + 30_000,
    }
}

/// Returns the sizes of the objects with these values that are stored in chunks.
pub fn chunked_lengths(values: &[u64]) -> Vec<usize> {
    let in_chunks = values.iter().filter(|value| **value != 0 && **value % 2 == 0);
    in_chunks.map(|value| object_len(*value)).collect()
}

pub fn body_for_value(value: u64) -> Vec<u8> {
    let mut bytes = seeded_body(value, object_len(value));
    bytes[..8].copy_from_slice(&value.to_le_bytes());
    bytes
}

/// Returns the value that a body encodes. Panics if the body is torn or corrupt.
pub fn value_from_body(body_bytes: &[u8]) -> u64 {
    let value = u64::from_le_bytes(body_bytes[..8].try_into().expect("8 bytes"));
    assert!(body_bytes == body_for_value(value), "the bytes read are not those of value {value}");
    value
}

/// Returns a value that no request has used yet.
pub fn new_value() -> u64 {
    NEXT_VALUE.fetch_add(1, Ordering::Relaxed)
}

/// Sends a request once. A server error counts as no response.
pub async fn send_once(
    s3: &TestS3Client,
    method: &str,
    path: &str,
    query: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> AttemptResult {
    let attempt = async {
        let response = s3.send_with_headers(method, path, query, headers, body).await?;
        let status = response.status();
        let etag = response.headers().get("etag").and_then(|etag| Some(etag.to_str().ok()?.to_owned()));
        Ok::<_, reqwest::Error>((status, etag, response.bytes().await?.to_vec()))
    };
    match tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await {
        Ok(Ok(response)) if response.0.is_server_error() => Err(format!("{method} {path}: {}", response.0)),
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) => Err(format!("{method} {path}: {error}")),
        Err(_) => Err(format!("{method} {path}: no answer within {ATTEMPT_TIMEOUT:?}")),
    }
}

impl WorkloadClient {
    fn new_value(&self) -> u64 {
        if self.shape == ClusterShape::Coded { new_value() | LONG_VALUE_FLAG } else { new_value() }
    }

    fn record(&self, key: usize, called_at: Duration, action: KeyAction, outcome: KeyActionOutcome) {
        self.history.record(key, KeyEvent { action, outcome, called_at, returned_at: self.history.elapsed() });
    }

    /// Reads a key and returns its value and ETag.
    async fn read(&self, key: usize) -> Result<Option<(u64, String)>, String> {
        let called_at = self.history.elapsed();
        let (status, etag, body_bytes) =
            send_once(&self.s3, "GET", &format!("/{BUCKET}/key{key}"), "", &[], Vec::new()).await?;
        let current = match status {
            StatusCode::OK => Some((value_from_body(&body_bytes), etag.expect("an ETag"))),
            StatusCode::NOT_FOUND => None,
            other => panic!("a read returned {other}: {}", String::from_utf8_lossy(&body_bytes)),
        };
        let seen = current.as_ref().map_or(0, |(value, _)| *value);
        self.record(key, called_at, KeyAction::Read, KeyActionOutcome::Observed(seen));
        Ok(current)
    }

    async fn replace(&self, key: usize) -> Result<(), String> {
        match self.read(key).await? {
            Some((value, etag)) => self.send_write(key, KeyAction::Replace(value, self.new_value()), Some(etag)).await,
            None => Ok(()),
        }
    }

    async fn send_write(&self, key: usize, action: KeyAction, etag: Option<String>) -> Result<(), String> {
        let path = format!("/{BUCKET}/key{key}");
        let condition = etag.as_deref().map(|etag| ("if-match", etag));
        let (method, headers, body) = match action {
            KeyAction::Write(value) => ("PUT", Vec::new(), body_for_value(value)),
            KeyAction::Create(value) => ("PUT", vec![("if-none-match", "*")], body_for_value(value)),
            KeyAction::Replace(_, value) => ("PUT", condition.into_iter().collect(), body_for_value(value)),
            KeyAction::Delete | KeyAction::Read => ("DELETE", Vec::new(), Vec::new()),
        };
        let called_at = self.history.elapsed();
        let response = send_once(&self.s3, method, &path, "", &headers, body).await;
        let is_conditional = matches!(action, KeyAction::Create(_) | KeyAction::Replace(..));
        let outcome = match &response {
            Ok((status, ..)) if status.is_success() => KeyActionOutcome::Succeeded,
            Ok((StatusCode::PRECONDITION_FAILED | StatusCode::NOT_FOUND, ..)) if is_conditional => {
                KeyActionOutcome::ConditionFailed
            }
            Ok((status, _, text)) => panic!("{action:?} returned {status}: {}", String::from_utf8_lossy(text)),
            Err(_) => KeyActionOutcome::Unknown,
        };
        self.record(key, called_at, action, outcome);
        response.map(drop)
    }

    /// A list is a read of every key at once.
    async fn list(&self) -> Result<(), String> {
        let called_at = self.history.elapsed();
        let (status, _, text) =
            send_once(&self.s3, "GET", &format!("/{BUCKET}"), "list-type=2", &[], Vec::new()).await?;
        let text = String::from_utf8_lossy(&text);
        assert_eq!(status, StatusCode::OK, "{text}");
        for key in 0..KEYS {
            let is_listed = text.contains(&format!("<Key>key{key}</Key>"));
            self.record(
                key,
                called_at,
                KeyAction::Read,
                if is_listed { KeyActionOutcome::Listed } else { KeyActionOutcome::Observed(0) },
            );
        }
        Ok(())
    }
}
