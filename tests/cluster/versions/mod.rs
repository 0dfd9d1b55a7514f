//! Clients that race on one key of a bucket with versioning, Object Lock and encryption. They put, tag, hold, delete,
//! read and list its versions, and the [`model`] checks their history.

mod model;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::StatusCode;
use md5::{Digest, Md5};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use tokio::task::JoinHandle;

use super::workload::{body_for_value, new_value, retry_until_ok, send_once, value_from_body};
use crate::harness::TestS3Client;
use crate::harness::s3::{content_md5, xml_elements};
use model::{DELETE_MARKER, VersionAction, VersionEvent, VersionOutcome};

const BUCKET: &str = "versioned";
const CLIENTS: u64 = 2;
/// At this many versions, clients remove versions instead of adding them.
const MAX_VERSIONS: usize = 5;
/// Delay after a request without a response, because each such request widens the checker's search.
const RETRY_DELAY: Duration = Duration::from_secs(2);

pub struct VersionsWorkload {
    shared: Arc<VersionsClient>,
    clients: Vec<JoinHandle<()>>,
}

struct VersionsClient {
    s3: TestS3Client,
    key: String,
    started: Instant,
    stop: AtomicBool,
    events: Mutex<Vec<VersionEvent>>,
    /// The value of every uploaded body, by ETag.
    values: Mutex<HashMap<String, u64>>,
    /// The id of every listed version, by value.
    version_ids: Mutex<HashMap<u64, String>>,
}

impl VersionsWorkload {
    pub async fn create_bucket(s3: &TestS3Client) {
        s3.create_bucket(BUCKET).await;
        let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
            <Mode>GOVERNANCE</Mode><Years>1</Years></DefaultRetention></Rule></ObjectLockConfiguration>";
        s3.put_bucket_subresource(BUCKET, "versioning", versioning).await;
        s3.put_bucket_subresource(BUCKET, "object-lock", lock).await;
    }

    /// Starts the clients on a key derived from `seed`.
    pub fn start(s3: TestS3Client, seed: u64) -> Self {
        let shared = Arc::new(VersionsClient {
            s3,
            key: format!("{seed:016x}"),
            started: Instant::now(),
            stop: AtomicBool::new(false),
            events: Mutex::default(),
            values: Mutex::default(),
            version_ids: Mutex::default(),
        });
        let client = |client| tokio::spawn(run_client(shared.clone(), StdRng::seed_from_u64(seed * CLIENTS + client)));
        Self { clients: (0..CLIENTS).map(client).collect(), shared }
    }

    /// Stops the clients, reads and removes every version, and panics if the history is not linearizable. Returns the
    /// number of requests that got a response.
    pub async fn stop_and_verify(self) -> u64 {
        let Self { shared, clients } = self;
        shared.stop.store(true, Ordering::Relaxed);
        for client in clients {
            client.await.expect("the client task does not panic");
        }
        for value in retry_until_ok(async || shared.list_values().await).await {
            let release = VersionAction::Hold { value, on: false };
            let remove = VersionAction::Remove { value, bypass: true };
            for action in [VersionAction::Read(value), VersionAction::ReadTag(value), release, remove] {
                retry_until_ok(async || shared.perform_and_record(action).await).await;
            }
        }
        retry_until_ok(async || shared.list_values().await).await;
        let events = shared.events.lock();
        if let Err(explained) = model::check_version_history(&events) {
            let lines: Vec<String> = events.iter().map(|event| format!("{event:?}")).collect();
            panic!("of the versions only {explained} events can be explained:\n{}", lines.join("\n"));
        }
        events.iter().filter(|event| event.response.is_some()).count() as u64
    }
}

async fn run_client(shared: Arc<VersionsClient>, mut random: StdRng) {
    while !shared.stop.load(Ordering::Relaxed) {
        let listed = shared.list_values().await;
        // Let the listing go stale.
        tokio::time::sleep(Duration::from_millis(random.random_range(0..100))).await;
        let has_response = match listed {
            Ok(values) => shared.perform_and_record(choose_action(&values, &mut random)).await.is_ok(),
            Err(_) => false,
        };
        if !has_response {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Chooses the next action, given the listed versions, newest first.
fn choose_action(values: &[u64], random: &mut StdRng) -> VersionAction {
    let Some(&value) = values.choose(random) else { return VersionAction::Put(new_value()) };
    match random.random_range(0..100) {
        0..30 if values.len() < MAX_VERSIONS => VersionAction::Put(new_value()),
        0..45 => VersionAction::Remove { value, bypass: random.random_bool(0.8) },
        45..50 => VersionAction::DeleteIf(values[0]),
        50..60 => VersionAction::Hold { value, on: random.random_bool(0.4) },
        60..70 => VersionAction::Tag { value, tag: new_value() },
        70..80 => VersionAction::ReadTag(value),
        80..90 => VersionAction::Read(value),
        _ => VersionAction::ReadCurrent,
    }
}

fn etag_for_value(value: u64) -> String {
    hex::encode(Md5::digest(body_for_value(value)))
}

impl VersionsClient {
    /// Returns the values of all versions except delete markers.
    async fn list_values(&self) -> Result<Vec<u64>, String> {
        match self.perform_and_record(VersionAction::List).await? {
            VersionOutcome::Listed(values) => Ok(values.into_iter().filter(|value| *value != DELETE_MARKER).collect()),
            other => panic!("a list came to {other:?}"),
        }
    }

    /// Makes one attempt at an action and records it in the history.
    async fn perform_and_record(&self, action: VersionAction) -> Result<VersionOutcome, String> {
        let called_at = self.started.elapsed();
        let outcome = self.send_action(action).await;
        let answer = outcome.clone().ok().map(|outcome| (self.started.elapsed(), outcome));
        self.events.lock().push(VersionEvent { action, called_at, response: answer });
        outcome
    }

    async fn send_action(&self, action: VersionAction) -> Result<VersionOutcome, String> {
        let mut path = format!("/{BUCKET}/{}", self.key);
        let version = action.target_version().map(|value| format!("versionId={}", self.version_ids.lock()[&value]));
        let version = version.unwrap_or_default();
        let (method, query, header, body) = match action {
            VersionAction::Put(value) => {
                self.values.lock().insert(etag_for_value(value), value);
                ("PUT", version, Some(("x-amz-server-side-encryption", "AES256".to_owned())), body_for_value(value))
            }
            VersionAction::DeleteIf(value) => {
                ("DELETE", version, Some(("if-match", format!("\"{}\"", etag_for_value(value)))), vec![])
            }
            VersionAction::Remove { bypass, .. } => {
                ("DELETE", version, Some(("x-amz-bypass-governance-retention", bypass.to_string())), vec![])
            }
            VersionAction::Hold { on, .. } => {
                let hold = format!("<LegalHold><Status>{}</Status></LegalHold>", if on { "ON" } else { "OFF" });
                ("PUT", format!("legal-hold&{version}"), None, hold.into())
            }
            VersionAction::Tag { tag, .. } => {
                let tags = format!("<Tagging><TagSet><Tag><Key>k</Key><Value>{tag}</Value></Tag></TagSet></Tagging>");
                ("PUT", format!("tagging&{version}"), None, tags.into())
            }
            VersionAction::ReadCurrent | VersionAction::Read(_) => ("GET", version, None, vec![]),
            VersionAction::ReadTag(_) => ("GET", format!("tagging&{version}"), None, vec![]),
            VersionAction::List => {
                path = format!("/{BUCKET}");
                ("GET", format!("prefix={}&versions", self.key), None, vec![])
            }
        };
        let digest = (method == "PUT").then(|| ("content-md5", content_md5(&body)));
        let headers: Vec<_> = header.iter().chain(&digest).map(|(name, value)| (*name, value.as_str())).collect();
        let (status, _, body) = send_once(&self.s3, method, &path, &query, &headers, body).await?;
        let text = || String::from_utf8_lossy(&body);
        Ok(match (status, action) {
            (StatusCode::OK, VersionAction::ReadCurrent | VersionAction::Read(_)) => {
                VersionOutcome::Observed(value_from_body(&body))
            }
            (StatusCode::OK, VersionAction::ReadTag(_)) => VersionOutcome::Observed(
                xml_elements(&text(), "Value").next().map_or(0, |tag| tag.parse().expect("a number")),
            ),
            (StatusCode::OK, VersionAction::List) => VersionOutcome::Listed(self.parse_listing(&text())),
            (StatusCode::OK | StatusCode::NO_CONTENT, _) => VersionOutcome::Succeeded,
            (StatusCode::NOT_FOUND | StatusCode::PRECONDITION_FAILED, _) => VersionOutcome::Missing,
            (StatusCode::FORBIDDEN, VersionAction::Remove { .. }) => VersionOutcome::Locked,
            _ => panic!("{action:?} returned {status}: {}", text()),
        })
    }

    /// Returns the values in a version listing, and records their version ids.
    fn parse_listing(&self, xml: &str) -> Vec<u64> {
        let xml = xml.replace("DeleteMarker>", "Version>");
        let value = |entry| {
            let Some(etag) = xml_elements(entry, "ETag").next() else { return DELETE_MARKER };
            let value = self.values.lock()[etag.replace("&quot;", "").trim_matches('"')];
            let id = xml_elements(entry, "VersionId").next().expect("a version id");
            let before = self.version_ids.lock().insert(value, id.to_owned());
            assert!(before.is_none_or(|before| before == id), "value {value} has a second version: {xml}");
            value
        };
        xml_elements(&xml, "Version").map(value).collect()
    }
}
