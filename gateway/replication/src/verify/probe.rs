//! Notices a destination that has lost its objects while nothing is being sent to it, or that lacks approval.
//!
//! A probe runs only when a status is requested, and takes at most three small requests. It outlives a status that
//! cannot wait for it, so that the next one has its result.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_gateway_core::replication::DestinationState;
use cairn_gateway_protocol::error::log_unexpected_rejection;
use cairn_gateway_protocol::lineage;
use cairn_gateway_remote::{RemoteRequest, RemoteStore, error_status, has_dot_segment, read_short_body, s3_error_code};
use cairn_storage_api::meta::query::{ListFrom, VersionEntry};
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_api::meta::replication::{
    ReplicationAudit, ReplicationCommand, ReplicationDestination, ReplicationStatus,
};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::runtime;
use cairn_storage_base::types::{BucketId, ClusterLevel, GroupId};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use reqwest::Response;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::pair::{first_key_request, sanitize_error, site_request};
use super::rules::DestinationRules;
use crate::approval::{fetch_is_destination_approved, probe_destination_owned_by};
use crate::route::SenderContext;

/// How long after its start a status waits for a probe, and how long the probe may take.
const STATUS_TIMEOUT: Duration = Duration::from_millis(1_500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a result is kept, to stand in while a later probe is slow.
const RESULT_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// How many probes run at once for each target.
const CONCURRENT_PROBES: usize = 8;
/// How many of the source's versions are searched for a replicated object.
const SAMPLE_LEN: u32 = 1_000;

/// What a set of probes checks.
#[derive(Clone, Copy)]
pub(super) enum ProbeKind {
    /// Whether the destination still has its objects.
    Contents,
    /// Whether the bucket may write to the destination.
    Approval,
}

pub(super) struct TargetProbes {
    kind: ProbeKind,
    context: Arc<SenderContext>,
    permits: HashMap<String, Arc<Semaphore>>,
    latest: Mutex<HashMap<(BucketId, ReplicationDestination), ProbeHandle>>,
}

#[derive(Clone)]
struct ProbeHandle {
    started: Instant,
    /// Holds the previous result until the probe ends, which closes the channel.
    state: watch::Receiver<DestinationState>,
}

impl ProbeHandle {
    fn is_running_or_fresh(&self, max_age: Duration) -> bool {
        self.state.has_changed().is_ok() || self.started.elapsed() < max_age
    }
}

impl TargetProbes {
    pub(super) fn new(context: Arc<SenderContext>, kind: ProbeKind) -> Self {
        let names = context.links.iter().map(|link| link.target.name.clone());
        let permits = names.map(|name| (name, Arc::new(Semaphore::new(CONCURRENT_PROBES)))).collect();
        Self { kind, context, permits, latest: Mutex::default() }
    }

    pub(super) fn forget(&self, bucket: BucketId, destination: &ReplicationDestination) {
        self.latest.lock().remove(&(bucket, destination.clone()));
    }

    /// Returns the result of a probe that began at most `max_age` ago, or the previous result if that probe is slow.
    pub(super) async fn probe_or_reuse_target_state(
        &self,
        group: GroupId,
        bucket: String,
        audit: ReplicationAudit,
        max_age: Duration,
    ) -> DestinationState {
        let Some(ProbeHandle { started, mut state }) = self.get_or_start_probe(group, &bucket, audit, max_age) else {
            return DestinationState::Unchecked;
        };
        let _ = timeout_at(started + STATUS_TIMEOUT, state.changed()).await;
        state.borrow().clone()
    }

    fn get_or_start_probe(
        &self,
        group: GroupId,
        bucket: &str,
        audit: ReplicationAudit,
        max_age: Duration,
    ) -> Option<ProbeHandle> {
        let mut latest = self.latest.lock();
        let queue = (audit.bucket, audit.destination.clone());
        let previous = match latest.get(&queue) {
            Some(probe) if probe.is_running_or_fresh(max_age) => return Some(probe.clone()),
            Some(probe) if probe.is_running_or_fresh(RESULT_LIFETIME) => probe.state.borrow().clone(),
            _ => {
                latest.retain(|_, probe| probe.is_running_or_fresh(RESULT_LIFETIME));
                DestinationState::Unchecked
            }
        };
        let context = self.context.clone();
        let target = &audit.destination.target;
        let link = context.allowed_link(target, bucket)?.clone();
        let permits = self.permits.get(target)?.clone();
        let (state_sender, state) = watch::channel(previous.clone());
        let kind = self.kind;
        let was_emptied = previous == DestinationState::Emptied;
        runtime::spawn(async move {
            let store = &link.store;
            let outcome = match kind {
                ProbeKind::Contents => {
                    run_with_permit_and_timeout(
                        &permits,
                        Box::pin(probe_data_loss_and_record_site(&context, store, group, &audit, was_emptied)),
                    )
                    .await
                }
                ProbeKind::Approval => {
                    Box::pin(probe_destination_approval(&context, store, group, &audit, &permits)).await
                }
            };
            state_sender.send_replace(match outcome {
                Ok(state) => state,
                Err(error) if s3_error_code(&error) == Some("NoSuchBucket") => DestinationState::NoBucket,
                Err(error) => DestinationState::Failing(sanitize_error(&error)),
            });
        });
        Some(latest.entry(queue).insert_entry(ProbeHandle { started: Instant::now(), state }).get().clone())
    }
}

/// Runs `requests` with one of a target's `permits`, for at most [`PROBE_TIMEOUT`].
async fn run_with_permit_and_timeout<T>(permits: &Semaphore, requests: impl Future<Output = Result<T>>) -> Result<T> {
    let _permit = permits.acquire().await;
    timeout(PROBE_TIMEOUT, requests).await.ok().context("no response")?
}

async fn probe_destination_approval(
    context: &SenderContext,
    store: &RemoteStore,
    group: GroupId,
    audit: &ReplicationAudit,
    permits: &Semaphore,
) -> Result<DestinationState> {
    let stored_bucket = context.client.read(group, queries::Bucket { bucket: audit.bucket }).await?;
    let (bucket, _) = stored_bucket.context("the source bucket was deleted")?;
    let may_send = fetch_is_destination_approved(context, group, &bucket, &audit.destination).await?
        || run_with_permit_and_timeout(permits, probe_destination_owned_by(store, &audit.destination, bucket.owner))
            .await?;
    Ok(if may_send { DestinationState::Plausible } else { DestinationState::Unapproved })
}

async fn probe_data_loss_and_record_site(
    context: &SenderContext,
    store: &RemoteStore,
    group: GroupId,
    audit: &ReplicationAudit,
    was_emptied: bool,
) -> Result<DestinationState> {
    let client = &context.client;
    let bucket = audit.bucket;
    let target_bucket = &audit.destination;
    let settings = client.read(group, queries::BucketSettings { bucket }).await?;
    let rules = DestinationRules::from_settings(&settings, target_bucket.clone()).context("the rules have changed")?;
    let is_empty = match send_or_none_if_denied(store, &first_key_request(&rules)).await? {
        Some(listing) => !String::from_utf8_lossy(&read_short_body(listing).await?).contains("<Contents>"),
        None => false,
    };
    if client.level() < ClusterLevel::V5 {
        return Ok(DestinationState::Plausible);
    }
    let site = send_or_none_if_denied(store, &site_request(target_bucket))
        .await?
        .and_then(|response| lineage::parse_site_id(response.headers()));
    if let Some(site) = site.filter(|site| audit.target_site != Some(*site)) {
        let command = ReplicationCommand::Observe { bucket, destination: target_bucket.clone(), site };
        client.submit(group, Command::Replication(Box::new(command))).await?.map_err(log_unexpected_rejection)?;
        if audit.target_site.is_some() {
            return Ok(DestinationState::Replaced);
        }
    }

    // Without a site id, only the lack of an old object reveals a bucket that was re-created and then written to.
    let should_have_all = audit.verified.is_some() || rules.all.iter().all(|rule| rule.existing_objects);
    if (is_empty || was_emptied || site.is_none() && should_have_all)
        && let Some(key) = find_replicated_key(context, group, audit, &rules).await?
    {
        let request = RemoteRequest {
            method: Method::HEAD,
            bucket: &target_bucket.bucket,
            key: &key,
            ..RemoteRequest::default()
        };
        let is_lost = match send_or_none_if_denied(store, &request).await {
            Err(error) if error_status(&error) == Some(StatusCode::NOT_FOUND) => true,
            response => response?.is_none() && is_empty,
        };
        // The object may have been deleted on both sides meanwhile.
        if is_lost && find_replicated_key(context, group, audit, &rules).await?.as_ref() == Some(&key) {
            return Ok(DestinationState::Emptied);
        }
    }
    Ok(DestinationState::Plausible)
}

/// Sends a request without retries. Returns `None` if the target does not allow it, as with keys that may only write.
async fn send_or_none_if_denied(store: &RemoteStore, request: &RemoteRequest<'_>) -> Result<Option<Response>> {
    let mut response = store.send_once(request, Vec::new(), PROBE_TIMEOUT).await;
    if response.as_ref().err().and_then(s3_error_code) == Some("AuthorizationHeaderMalformed") {
        response = store.send_once(request, Vec::new(), PROBE_TIMEOUT).await;
    }
    let is_denied = |error: &anyhow::Error| match error_status(error) {
        Some(StatusCode::FORBIDDEN) => request.method == Method::HEAD || s3_error_code(error) == Some("AccessDenied"),
        status => status == Some(StatusCode::NOT_IMPLEMENTED),
    };
    if response.as_ref().is_err_and(is_denied) { Ok(None) } else { response.map(Some) }
}

/// Returns the oldest of the source's first objects that the destination is known to have had.
async fn find_replicated_key(
    context: &SenderContext,
    group: GroupId,
    audit: &ReplicationAudit,
    rules: &DestinationRules,
) -> Result<Option<String>> {
    let bucket = audit.bucket;
    let prefix = rules.common_prefix();
    let from = ListFrom::Start;
    let query = queries::LabeledVersions { bucket, prefix, delimiter: None, from, after: None, limit: SAMPLE_LEN };
    let was_replicated = |key: &str, record: &VersionRecord| {
        let was_sent = ReplicationStatus::from_attributes(&record.attributes)
            .map_or(audit.verified.is_some(), |status| status == ReplicationStatus::Completed);
        let is_addressable = !has_dot_segment(key) && !key.starts_with('/');
        was_sent && is_addressable && !record.is_delete_marker() && rules.covers_version(key, record)
    };
    let objects = context.client.read(group, query).await?.entries.into_iter().filter_map(|entry| match entry {
        VersionEntry::Version { key, record, is_latest: true } if was_replicated(&key, &record) => {
            Some((record.version, key))
        }
        _ => None,
    });
    Ok(objects.min().map(|(_, key)| key))
}
