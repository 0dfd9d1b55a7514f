//! Notices a destination that has lost its objects while nothing is being sent to it, or that lacks approval.
//!
//! A probe runs only when a status is requested, and takes at most three small requests. It outlives a status that
//! cannot wait for it, so that the next one has its result.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_gateway_core::replication::TargetState;
use cairn_gateway_protocol::error::unexpected_rejection;
use cairn_gateway_protocol::lineage;
use cairn_gateway_remote::{S3Request, Store, code_of, has_dot_segment, short_body, status_of};
use cairn_storage_api::meta::query::{ListFrom, VersionEntry};
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_api::meta::replication::{Audit, Destination, ReplicationCommand, Status};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{BucketId, GroupId, Level};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use reqwest::Response;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::pair::{first_key_request, shortened, site_request};
use super::rules::Rules;
use crate::approval::{has_owner, is_approved};
use crate::route::Shared;

/// How long after its start a status waits for a probe, and how long the probe may take.
const STATUS_TIMEOUT: Duration = Duration::from_millis(1_500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a result is kept, to stand in while a later probe is slow.
const RESULT_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// How many probes run at once for each target.
const CONCURRENT_PROBES: usize = 8;
/// How many of the source's versions are searched for a replicated object.
const SAMPLE_LEN: u32 = 1_000;

/// The question that a set of probes answers.
#[derive(Clone, Copy)]
pub(super) enum Check {
    /// Whether the destination still has its objects.
    Contents,
    /// Whether the bucket may write to the destination.
    Approval,
}

pub(super) struct Probes {
    check: Check,
    shared: Arc<Shared>,
    permits: HashMap<String, Arc<Semaphore>>,
    latest: Mutex<HashMap<(BucketId, Destination), Probe>>,
}

#[derive(Clone)]
struct Probe {
    started: Instant,
    /// Holds the previous result until the probe ends, which closes the channel.
    state: watch::Receiver<TargetState>,
}

impl Probe {
    fn is_current(&self, max_age: Duration) -> bool {
        self.state.has_changed().is_ok() || self.started.elapsed() < max_age
    }
}

impl Probes {
    pub(super) fn new(shared: Arc<Shared>, check: Check) -> Self {
        let names = shared.links.iter().map(|link| link.target.name.clone());
        let permits = names.map(|name| (name, Arc::new(Semaphore::new(CONCURRENT_PROBES)))).collect();
        Self { check, shared, permits, latest: Mutex::default() }
    }

    pub(super) fn forget(&self, bucket: BucketId, destination: &Destination) {
        self.latest.lock().remove(&(bucket, destination.clone()));
    }

    /// Returns the result of a probe that began at most `max_age` ago, or the previous result if that probe is slow.
    pub(super) async fn state(&self, group: GroupId, bucket: String, audit: Audit, max_age: Duration) -> TargetState {
        let Some(Probe { started, mut state }) = self.start(group, &bucket, audit, max_age) else {
            return TargetState::Unchecked;
        };
        let _ = timeout_at(started + STATUS_TIMEOUT, state.changed()).await;
        state.borrow().clone()
    }

    fn start(&self, group: GroupId, bucket: &str, audit: Audit, max_age: Duration) -> Option<Probe> {
        let (mut latest, queue) = (self.latest.lock(), (audit.bucket, audit.destination.clone()));
        let previous = match latest.get(&queue) {
            Some(probe) if probe.is_current(max_age) => return Some(probe.clone()),
            Some(probe) if probe.is_current(RESULT_LIFETIME) => probe.state.borrow().clone(),
            _ => {
                latest.retain(|_, probe| probe.is_current(RESULT_LIFETIME));
                TargetState::Unchecked
            }
        };
        let (shared, target) = (self.shared.clone(), &audit.destination.target);
        let (link, permits) = (shared.link(target, bucket)?.clone(), self.permits.get(target)?.clone());
        let (result, state) = watch::channel(previous.clone());
        let (check, was_emptied) = (self.check, previous == TargetState::Emptied);
        tokio::spawn(async move {
            let (store, queue) = (&link.store, (group, &audit));
            let examined = match check {
                Check::Contents => limited(&permits, Box::pin(examine(&shared, store, queue, was_emptied))).await,
                Check::Approval => Box::pin(examine_approval(&shared, store, queue, &permits)).await,
            };
            result.send_replace(match examined {
                Ok(state) => state,
                Err(error) if code_of(&error) == Some("NoSuchBucket") => TargetState::NoBucket,
                Err(error) => TargetState::Failing(shortened(&error)),
            });
        });
        Some(latest.entry(queue).insert_entry(Probe { started: Instant::now(), state }).get().clone())
    }
}

/// Runs `requests` with one of a target's `permits`, for at most [`PROBE_TIMEOUT`].
async fn limited<T>(permits: &Semaphore, requests: impl Future<Output = Result<T>>) -> Result<T> {
    let _permit = permits.acquire().await;
    timeout(PROBE_TIMEOUT, requests).await.ok().context("no response")?
}

async fn examine_approval(
    shared: &Shared,
    store: &Store,
    (group, audit): (GroupId, &Audit),
    permits: &Semaphore,
) -> Result<TargetState> {
    let found = shared.client.read(group, queries::Bucket { bucket: audit.bucket }).await?;
    let (bucket, _) = found.context("the source bucket was deleted")?;
    let may_send = is_approved(shared, group, &bucket, &audit.destination).await?
        || limited(permits, has_owner(store, &audit.destination, bucket.owner)).await?;
    Ok(if may_send { TargetState::Plausible } else { TargetState::Unapproved })
}

async fn examine(
    shared: &Shared,
    store: &Store,
    (group, audit): (GroupId, &Audit),
    was_emptied: bool,
) -> Result<TargetState> {
    let (client, bucket, to) = (&shared.client, audit.bucket, &audit.destination);
    let settings = client.read(group, queries::BucketSettings { bucket }).await?;
    let rules = Rules::of(&settings, to.clone()).context("the rules have changed")?;
    let is_empty = match send(store, &first_key_request(&rules)).await? {
        Some(listing) => !String::from_utf8_lossy(&short_body(listing).await?).contains("<Contents>"),
        None => false,
    };
    if client.level() < Level::V5 {
        return Ok(TargetState::Plausible);
    }
    let site = send(store, &site_request(to)).await?.and_then(|response| lineage::site(response.headers()));
    if let Some(site) = site.filter(|site| audit.target_site != Some(*site)) {
        let command = ReplicationCommand::Observe { bucket, destination: to.clone(), site };
        client.submit(group, Command::Replication(Box::new(command))).await?.map_err(unexpected_rejection)?;
        if audit.target_site.is_some() {
            return Ok(TargetState::Replaced);
        }
    }

    // Without a site id, only the lack of an old object reveals a bucket that was re-created and then written to.
    let should_have_all = audit.verified.is_some() || rules.all.iter().all(|rule| rule.existing_objects);
    if (is_empty || was_emptied || site.is_none() && should_have_all)
        && let Some(key) = replicated_key(shared, (group, audit), &rules).await?
    {
        let request = S3Request { method: Method::HEAD, bucket: &to.bucket, key: &key, ..S3Request::default() };
        let is_lost = match send(store, &request).await {
            Err(error) if status_of(&error) == Some(StatusCode::NOT_FOUND) => true,
            response => response?.is_none() && is_empty,
        };
        // The object may have been deleted on both sides meanwhile.
        if is_lost && replicated_key(shared, (group, audit), &rules).await?.as_ref() == Some(&key) {
            return Ok(TargetState::Emptied);
        }
    }
    Ok(TargetState::Plausible)
}

/// Sends a request without retries. Returns `None` if the target does not allow it, as with keys that may only write.
async fn send(store: &Store, request: &S3Request<'_>) -> Result<Option<Response>> {
    let mut result = store.send_once(request, Vec::new(), PROBE_TIMEOUT).await;
    if result.as_ref().err().and_then(code_of) == Some("AuthorizationHeaderMalformed") {
        result = store.send_once(request, Vec::new(), PROBE_TIMEOUT).await;
    }
    let is_denied = |error: &anyhow::Error| match status_of(error) {
        Some(StatusCode::FORBIDDEN) => request.method == Method::HEAD || code_of(error) == Some("AccessDenied"),
        status => status == Some(StatusCode::NOT_IMPLEMENTED),
    };
    if result.as_ref().is_err_and(is_denied) { Ok(None) } else { result.map(Some) }
}

/// Returns the oldest of the source's first objects that the destination is known to have had.
async fn replicated_key(shared: &Shared, (group, audit): (GroupId, &Audit), rules: &Rules) -> Result<Option<String>> {
    let (bucket, prefix, from) = (audit.bucket, rules.prefix(), ListFrom::Start);
    let query = queries::LabeledVersions { bucket, prefix, delimiter: None, from, after: None, limit: SAMPLE_LEN };
    let was_there = |key: &str, record: &VersionRecord| {
        let was_sent = Status::of(&record.attributes).map_or(audit.verified.is_some(), |it| it == Status::Completed);
        let is_addressable = !has_dot_segment(key) && !key.starts_with('/');
        was_sent && is_addressable && !record.is_delete_marker() && rules.covers(key, record)
    };
    let objects = shared.client.read(group, query).await?.entries.into_iter().filter_map(|entry| match entry {
        VersionEntry::Version { key, record, is_latest: true } if was_there(&key, &record) => {
            Some((record.version, key))
        }
        _ => None,
    });
    Ok(objects.min().map(|(_, key)| key))
}
