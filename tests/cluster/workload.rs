//! Clients that continuously write, delete, read and list a few keys, some conditionally, and retry as SDKs do. Each
//! attempt is a separate event, because one that got no response may take effect at any time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cairn_storage_testing::scaled;
use http::StatusCode;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinHandle;

use super::history::{Action, Event, History, Outcome};
use super::linearizable;
use super::shape::{CODED_CHUNK, Shape};
use crate::harness::{S3, body};

pub const BUCKET: &str = "busy";
pub const KEYS: usize = 6;
const CLIENTS: u64 = 4;
const ATTEMPTS: u32 = 6;
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
/// Timeout for one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout for the reads after all faults.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A request that failed on every attempt, and the time of the failure.
#[derive(Clone)]
pub struct Failure {
    pub at: Duration,
    why: String,
}

impl std::fmt::Debug for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "after {:?}: {}", self.at, self.why)
    }
}

/// Shared by all workloads, so that a late write from one is not mistaken for a value of the next.
static NEXT_VALUE: AtomicU64 = AtomicU64::new(1);

/// Set in the values whose objects, unless inline, have a chunk that is long enough to be erasure coded.
const LONG: u64 = 1 << 40;

pub struct Workload {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

struct Shared {
    s3: S3,
    shape: Shape,
    history: History,
    stop: AtomicBool,
    done: AtomicU64,
    failures: Mutex<Vec<Failure>>,
}

/// A response's status, ETag and body, or `Err` if there was no response.
type AttemptResult = Result<(StatusCode, Option<String>, Vec<u8>), String>;

impl Workload {
    pub async fn start(s3: S3, seed: u64) -> Self {
        s3.create_bucket(BUCKET).await;
        Self::resume(s3, seed, [0; KEYS])
    }

    /// Starts a workload from the values that a previous one ended with.
    pub fn resume(s3: S3, seed: u64, values: [u64; KEYS]) -> Self {
        Self::resume_on(Shape::Copies, s3, seed, values)
    }

    /// Like `resume`, with objects of the sizes that suit `shape`.
    pub fn resume_on(shape: Shape, s3: S3, seed: u64, values: [u64; KEYS]) -> Self {
        let shared = Arc::new(Shared {
            s3,
            shape,
            history: History::new(KEYS),
            stop: AtomicBool::new(false),
            done: AtomicU64::new(0),
            failures: Mutex::default(),
        });
        for (key, value) in values.into_iter().enumerate().filter(|(_, value)| *value != 0) {
            shared.note(key, Duration::ZERO, Action::Write(value), Outcome::Done);
        }
        let clients = (0..CLIENTS).map(|client| {
            let (shared, random) = (shared.clone(), StdRng::seed_from_u64(seed * CLIENTS + client));
            tokio::spawn(run(shared, random))
        });
        Self { clients: clients.collect(), shared }
    }

    pub fn now(&self) -> Duration {
        self.shared.history.now()
    }

    /// Returns the number of requests completed so far.
    pub fn done(&self) -> u64 {
        self.shared.done.load(Ordering::Relaxed)
    }

    /// Returns the requests that failed at or after `since`.
    pub fn failures_since(&self, since: Duration) -> Vec<Failure> {
        self.shared.failures.lock().iter().filter(|failure| failure.at >= since).cloned().collect()
    }

    /// Stops the clients, reads every key once more, and panics if the history is not linearizable.
    pub async fn finish(self) -> u64 {
        let shared = self.shared.clone();
        self.end().await;
        shared.done.load(Ordering::Relaxed)
    }

    /// Like `finish`, but returns the final value of each key.
    pub async fn end(self) -> [u64; KEYS] {
        self.shared.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.expect("the client task does not panic");
        }
        let mut values = [0; KEYS];
        for (key, value) in values.iter_mut().enumerate() {
            let found = retry_until_ok(async || self.shared.read(key).await).await;
            *value = found.map_or(0, |(value, _)| value);
        }
        retry_until_ok(async || self.shared.list().await).await;
        for (key, events) in self.shared.history.keys().iter().enumerate() {
            if let Err(explained) = linearizable::check(events) {
                let mut events = events.clone();
                events.sort_by_key(|event| event.called);
                let lines: Vec<String> = events.iter().map(|event| format!("{event:?}")).collect();
                panic!("of key {key} only {explained} events can be explained:\n{}", lines.join("\n"));
            }
        }
        values
    }
}

/// Retries a request after the last fault until it succeeds, because leadership may still be changing.
pub async fn retry_until_ok<T>(mut ask: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(why) => assert!(Instant::now() < deadline, "no response before the deadline: {why}"),
        }
        tokio::time::sleep(FIRST_BACKOFF).await;
    }
}

async fn run(shared: Arc<Shared>, mut random: StdRng) {
    while !shared.stop.load(Ordering::Relaxed) {
        let (key, kind) = (random.random_range(0..KEYS), random.random_range(0..100));
        let mut backoff = FIRST_BACKOFF;
        let mut failure = None;
        for _ in 0..ATTEMPTS {
            let done = match kind {
                0..30 => shared.read(key).await.map(drop),
                30..35 => shared.list().await,
                35..60 => shared.change(key, Action::Write(shared.new_value()), None).await,
                60..70 => shared.change(key, Action::Create(shared.new_value()), None).await,
                70..90 => shared.replace(key).await,
                _ => shared.change(key, Action::Delete, None).await,
            };
            match done {
                Ok(()) => {
                    failure = None;
                    break;
                }
                Err(why) => failure = Some(why),
            }
            tokio::time::sleep(backoff).await;
            backoff *= 2;
        }
        match failure {
            Some(why) => shared.failures.lock().push(Failure { at: shared.history.now(), why }),
            None => drop(shared.done.fetch_add(1, Ordering::Relaxed)),
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..scaled(100, 20)))).await;
    }
}

/// Returns a value's object size. Odd values are stored inline in the metadata, even ones in chunks.
fn length(value: u64) -> usize {
    match (value % 2 == 1, value & LONG != 0) {
        (true, _) => 1000,
        (false, false) => 100_000,
        (false, true) => CODED_CHUNK + 30_000,
    }
}

/// Returns the sizes of the objects with these values that are stored in chunks.
pub fn chunked_lengths(values: &[u64]) -> Vec<usize> {
    let in_chunks = values.iter().filter(|value| **value != 0 && **value % 2 == 0);
    in_chunks.map(|value| length(*value)).collect()
}

pub fn bytes(value: u64) -> Vec<u8> {
    let mut bytes = body(value, length(value));
    bytes[..8].copy_from_slice(&value.to_le_bytes());
    bytes
}

/// Returns the value that a body encodes. Panics if the body is torn or corrupt.
pub fn value_of(read: &[u8]) -> u64 {
    let value = u64::from_le_bytes(read[..8].try_into().expect("8 bytes"));
    assert!(read == bytes(value), "the bytes read are not those of value {value}");
    value
}

/// Returns a value that no request has used yet.
pub fn new_value() -> u64 {
    NEXT_VALUE.fetch_add(1, Ordering::Relaxed)
}

/// Sends a request once. A server error counts as no response.
pub async fn attempt(
    s3: &S3,
    method: &str,
    path: &str,
    query: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> AttemptResult {
    let attempt = async {
        let answer = s3.send_with(method, path, query, headers, body).await?;
        let status = answer.status();
        let etag = answer.headers().get("etag").and_then(|etag| Some(etag.to_str().ok()?.to_owned()));
        Ok::<_, reqwest::Error>((status, etag, answer.bytes().await?.to_vec()))
    };
    match tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await {
        Ok(Ok(answer)) if answer.0.is_server_error() => Err(format!("{method} {path}: {}", answer.0)),
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(format!("{method} {path}: {error}")),
        Err(_) => Err(format!("{method} {path}: no answer within {ATTEMPT_TIMEOUT:?}")),
    }
}

impl Shared {
    fn new_value(&self) -> u64 {
        if self.shape == Shape::Coded { new_value() | LONG } else { new_value() }
    }

    fn note(&self, key: usize, called: Duration, action: Action, outcome: Outcome) {
        self.history.note(key, Event { action, outcome, called, returned: self.history.now() });
    }

    /// Reads a key and returns its value and ETag.
    async fn read(&self, key: usize) -> Result<Option<(u64, String)>, String> {
        let called = self.history.now();
        let (status, etag, read) =
            attempt(&self.s3, "GET", &format!("/{BUCKET}/key{key}"), "", &[], Vec::new()).await?;
        let found = match status {
            StatusCode::OK => Some((value_of(&read), etag.expect("an ETag"))),
            StatusCode::NOT_FOUND => None,
            other => panic!("a read returned {other}: {}", String::from_utf8_lossy(&read)),
        };
        let seen = found.as_ref().map_or(0, |(value, _)| *value);
        self.note(key, called, Action::Read, Outcome::Saw(seen));
        Ok(found)
    }

    async fn replace(&self, key: usize) -> Result<(), String> {
        match self.read(key).await? {
            Some((value, etag)) => self.change(key, Action::Replace(value, self.new_value()), Some(etag)).await,
            None => Ok(()),
        }
    }

    async fn change(&self, key: usize, action: Action, etag: Option<String>) -> Result<(), String> {
        let path = format!("/{BUCKET}/key{key}");
        let condition = etag.as_deref().map(|etag| ("if-match", etag));
        let (method, headers, body) = match action {
            Action::Write(value) => ("PUT", Vec::new(), bytes(value)),
            Action::Create(value) => ("PUT", vec![("if-none-match", "*")], bytes(value)),
            Action::Replace(_, value) => ("PUT", condition.into_iter().collect(), bytes(value)),
            Action::Delete | Action::Read => ("DELETE", Vec::new(), Vec::new()),
        };
        let called = self.history.now();
        let answer = attempt(&self.s3, method, &path, "", &headers, body).await;
        let conditional = matches!(action, Action::Create(_) | Action::Replace(..));
        let outcome = match &answer {
            Ok((status, ..)) if status.is_success() => Outcome::Done,
            Ok((StatusCode::PRECONDITION_FAILED | StatusCode::NOT_FOUND, ..)) if conditional => Outcome::Refused,
            Ok((status, _, text)) => panic!("{action:?} returned {status}: {}", String::from_utf8_lossy(text)),
            Err(_) => Outcome::Unknown,
        };
        self.note(key, called, action, outcome);
        answer.map(drop)
    }

    /// A list is a read of every key at once.
    async fn list(&self) -> Result<(), String> {
        let called = self.history.now();
        let (status, _, text) = attempt(&self.s3, "GET", &format!("/{BUCKET}"), "list-type=2", &[], Vec::new()).await?;
        let text = String::from_utf8_lossy(&text);
        assert_eq!(status, StatusCode::OK, "{text}");
        for key in 0..KEYS {
            let is_there = text.contains(&format!("<Key>key{key}</Key>"));
            self.note(key, called, Action::Read, if is_there { Outcome::SawSome } else { Outcome::Saw(0) });
        }
        Ok(())
    }
}
