//! `/_cairn/admin/v1/replication`: this gateway's targets, the state of each replicated bucket, and its comparison with
//! a destination.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use cairn_gateway_admin_types::backup::{ReplicationReport, ReplicationTargetReport};
use cairn_gateway_admin_types::replication::ComparisonPage;
use cairn_gateway_admin_types::status::ReplicationQueue;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::replication::{ComparisonMode, DestinationState, ReplicationTargets, unapproved_remedy_text};
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_core::routing::response::{JsonResult, SortedJson};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_api::meta::replication::{ReplicationAudit, ReplicationBacklog, ReplicationConfig};
use cairn_storage_base::types::{ClusterLevel, GroupId, now_ms};
use futures::future::join_all;
use metrics::gauge;
use tokio::time::timeout;

use super::quota::require_active_bucket;

/// How long to wait for each Raft group to report its backlogs.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A probe's result is reused for at least this long times the number of queues, which bounds the rate of probes.
const PROBE_SPACING: Duration = Duration::from_millis(20);
/// How long the metrics reuse a probe's result. A target may charge for each request.
pub(super) const METRICS_MAX_PROBE_AGE: Duration = Duration::from_secs(5 * 60);

pub(super) async fn get_replication_report(gateway: Gateway, pass: AuthorizedPass) -> SortedJson<ReplicationReport> {
    let client = gateway.client(pass);
    let targets = &gateway.settings().replication;
    let (buckets, complete) = collect_and_probe_backlogs(client, targets, Duration::ZERO).await;
    let targets = targets.all().iter().cloned();
    let targets = targets
        .map(|target| ReplicationTargetReport { name: target.name, endpoint: target.endpoint, buckets: target.buckets })
        .collect();
    SortedJson(ReplicationReport { targets, buckets, complete })
}

pub(super) async fn verify_replication(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([bucket]): PathParams<1>,
    request: GatewayRequest,
) -> JsonResult<ComparisonPage> {
    verify_or_resync_page(&gateway, pass, request, &bucket, ComparisonMode::Verify).await.map(SortedJson)
}

pub(super) async fn resync_replication(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([bucket]): PathParams<1>,
    request: GatewayRequest,
) -> JsonResult<ComparisonPage> {
    let mode = ComparisonMode::Resync { overwrite: request.query.has("force") };
    verify_or_resync_page(&gateway, pass, request, &bucket, mode).await.map(SortedJson)
}

async fn verify_or_resync_page(
    gateway: &Gateway,
    pass: AuthorizedPass,
    mut request: GatewayRequest,
    bucket: &str,
    mode: ComparisonMode,
) -> Result<ComparisonPage, S3Error> {
    let mode = if request.query.has("dry-run") { ComparisonMode::DryRun } else { mode };
    let level_check = gateway.cluster_level().require(ClusterLevel::V5, "Verifying replication");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, format!("{error}.")))?;
    let step = serde_json::from_slice(&request.read_verified_body(gateway).await?)
        .map_err(|error| S3Error::with_message(Code::InvalidArgument, format!("The request is not valid: {error}")))?;
    let bucket = require_active_bucket(gateway.client(pass), bucket).await?;
    let comparer = gateway.settings().replication.comparer();
    let comparer =
        comparer.ok_or_else(|| S3Error::with_message(Code::InvalidRequest, "This gateway does not replicate."))?;
    comparer.compare(&bucket, step, mode).await
}

/// Returns one element for each bucket and destination, and whether every group responded. A destination that seems up
/// to date is probed, unless that was done within `max_probe_age`.
pub(super) async fn collect_and_probe_backlogs(
    client: &Client,
    targets: &ReplicationTargets,
    max_probe_age: Duration,
) -> (Vec<ReplicationQueue>, bool) {
    if client.level() < ClusterLevel::V4 {
        return (Vec::new(), true);
    }

    let queries: Vec<_> = client
        .map()
        .metadata_groups()
        .map(|group| timeout(GROUP_TIMEOUT, load_destination_facts(client, group)))
        .collect();
    let mut facts = Vec::new();
    let mut is_complete = true;
    for response in join_all(queries).await {
        if let Ok(Ok(group_facts)) = response {
            facts.extend(group_facts);
        } else {
            is_complete = false;
        }
    }
    let max_probe_age = max_probe_age.max(PROBE_SPACING * facts.len() as u32);
    let evaluations: Vec<_> = facts.iter().map(|facts| probe_and_render_queue(facts, targets, max_probe_age)).collect();
    let mut queues = join_all(evaluations).await;
    queues.sort_by_cached_key(|queue| (queue.bucket.clone(), queue.target.clone(), queue.destination.clone()));
    (queues, is_complete)
}

/// A metadata group's state for one destination.
struct DestinationFacts {
    group: GroupId,
    backlog: ReplicationBacklog,
    audit: ReplicationAudit,
    /// Skipped changes are counted from level 5.
    level: ClusterLevel,
}

async fn load_destination_facts(client: &Client, group: GroupId) -> Result<Vec<DestinationFacts>, S3Error> {
    // The audits are read last, so that an entry that is refused in between appears in one of the two.
    let backlogs = client.read(group, queries::Backlogs {}).await?;
    let level = client.level();
    let audits = if level >= ClusterLevel::V5 && !backlogs.is_empty() {
        client.read(group, queries::Audits {}).await?
    } else {
        Vec::new()
    };
    let mut audits: HashMap<_, _> = audits.into_iter().map(|it| ((it.bucket, it.destination.clone()), it)).collect();
    let mut facts = Vec::new();
    for backlog in backlogs {
        let audit = match audits.remove(&(backlog.bucket, backlog.destination.clone())) {
            Some(audit) => audit,
            None => audit_from_rules(client, group, &backlog).await?,
        };
        facts.push(DestinationFacts { group, backlog, audit, level });
    }
    Ok(facts)
}

/// Stands in for the audit below cluster level 5, and of a destination whose rules were removed.
async fn audit_from_rules(
    client: &Client,
    group: GroupId,
    backlog: &ReplicationBacklog,
) -> Result<ReplicationAudit, S3Error> {
    let settings = client.read(group, queries::BucketSettings { bucket: backlog.bucket }).await?;
    let rules =
        settings.get(BucketSetting::Replication).and_then(|value| ReplicationConfig::decode(value)).unwrap_or_default();
    Ok(ReplicationAudit {
        bucket: backlog.bucket,
        destination: backlog.destination.clone(),
        skipped: 0,
        refused: 0,
        skips: 0,
        disabled: rules.enabled_rules(&backlog.destination).next().is_none(),
        paused: false,
        restored: false,
        has_sent: true,
        target_site: None,
        target_replaced: false,
        verified: None,
    })
}

async fn probe_and_render_queue(
    facts: &DestinationFacts,
    targets: &ReplicationTargets,
    max_probe_age: Duration,
) -> ReplicationQueue {
    let queue = build_queue_report(facts, targets, &DestinationState::Plausible);
    let audit = &facts.audit;
    if let Some(comparer) = targets.comparer().filter(|_| !audit.disabled || queue.entries > 0) {
        let state = comparer.probe_approval(facts.group, &queue.bucket, audit, max_probe_age).await;
        if state != DestinationState::Plausible {
            return build_queue_report(facts, targets, &state);
        }
    }
    let has_copies = audit.has_sent || audit.verified.is_some() || audit.target_site.is_some();
    match targets.comparer().filter(|_| queue.up_to_date && has_copies) {
        Some(comparer) => {
            build_queue_report(facts, targets, &comparer.probe(facts.group, &queue.bucket, audit, max_probe_age).await)
        }
        None => queue,
    }
}

fn build_queue_report(
    DestinationFacts { backlog, audit, level, .. }: &DestinationFacts,
    targets: &ReplicationTargets,
    target_state: &DestinationState,
) -> ReplicationQueue {
    let bucket = &backlog.bucket_name;
    let target = &backlog.destination.target;
    let failed = backlog.failed.saturating_add(audit.refused);
    let is_allowed = targets.allows_bucket(target, bucket);
    let last_error = match target_state {
        _ if !is_allowed => {
            Some(format!("this gateway's replication_allow setting does not let {bucket} use the target {target}"))
        }
        DestinationState::Failing(error) => Some(format!("failed to check the target: {error}")),
        _ => targets.last_error(backlog.bucket, &backlog.destination).filter(|_| failed > 0),
    };
    let held = *target_state == DestinationState::Unapproved;
    let differences = audit.verified.map_or(0, |last| last.differences);
    let is_replaced = audit.target_replaced || *target_state == DestinationState::Replaced;
    let is_unchecked =
        !is_allowed || matches!(target_state, DestinationState::Unchecked | DestinationState::Failing(_));

    // Each row: whether it applies, the reason, and what to do before a resync, if one is needed.
    let rows = [
        (audit.disabled, "rule disabled", Some("Enable the rule, then run")),
        (audit.paused, "paused", None),
        (held, "held because the destination is not approved", None),
        (
            *target_state == DestinationState::NoBucket,
            "the target's bucket is missing",
            Some("Create the bucket, then run"),
        ),
        (audit.refused > 0, "the target refused versions", Some("Fix the cause, then run")),
        (audit.skipped > 0, "changes were skipped", Some("Run")),
        (audit.restored, "this cluster was restored", Some("If the target took over, fail back. Otherwise run")),
        (is_replaced, "the target's bucket was replaced", Some("Run")),
        (*target_state == DestinationState::Emptied, "the target has lost objects", Some("Run")),
        (differences > 0, "the last verification found differences", Some("Run")),
        (is_unchecked, "the target could not be checked", None),
    ];
    let rows = || rows.iter().filter(|(applies, ..)| *applies);
    let resync =
        rows().find_map(|(.., remedy)| *remedy).map(|remedy| format!("{remedy} `cairn replication resync {bucket}`."));
    let queue = ReplicationQueue {
        bucket: bucket.clone(),
        target: target.clone(),
        destination: backlog.destination.bucket.clone(),
        entries: backlog.entries,
        bytes: backlog.bytes,
        failed,
        lag_ms: backlog.oldest_ms.map_or(0, |oldest| now_ms().saturating_sub(oldest)),
        scanning: backlog.scanning,
        last_error,
        refused: audit.refused,
        skipped: (*level >= ClusterLevel::V5).then_some(audit.skipped),
        disabled: audit.disabled,
        paused: audit.paused,
        held,
        verified_ms: audit.verified.map(|last| last.at_ms),
        differences,
        up_to_date: false,
        // A disabled rule alone has lost nothing.
        needs_resync: rows().skip(audit.disabled.into()).any(|(.., remedy)| remedy.is_some()),
        reasons: rows().map(|(_, reason, _)| (*reason).to_owned()).collect(),
        action: if held {
            Some(unapproved_remedy_text(bucket, &backlog.destination, *level))
        } else if audit.paused {
            Some("Enable the rule to send what is queued.".to_owned())
        } else {
            resync
        },
    };
    ReplicationQueue { up_to_date: queue.is_up_to_date(), ..queue }
}

/// Exports what the queues' own gauges do not show, summed for each of this gateway's targets.
pub(super) fn publish_queue_gauges(queues: &[ReplicationQueue], targets: &ReplicationTargets) {
    let mut by_target: BTreeMap<_, Vec<_>> = targets.all().iter().map(|target| (&target.name, Vec::new())).collect();
    for queue in queues {
        by_target.entry(&queue.target).and_modify(|target_queues| target_queues.push(queue));
    }
    for (target, queues) in by_target {
        let labels = [("target", target.clone())];
        let sum =
            |value: fn(&ReplicationQueue) -> u64| queues.iter().map(|it| value(it)).fold(0, u64::saturating_add) as f64;
        gauge!("cairn_replication_skipped_changes", &labels).set(sum(|queue| queue.skipped.unwrap_or(0)));
        gauge!("cairn_replication_refused_entries", &labels).set(sum(|queue| queue.refused));
        gauge!("cairn_replication_differences", &labels).set(sum(|queue| queue.differences));
        gauge!("cairn_replication_incomplete_buckets", &labels).set(sum(|queue| queue.needs_resync.into()));
        let oldest = queues.iter().map(|queue| queue.verified_ms.unwrap_or(0) / 1000).min();
        gauge!("cairn_replication_verified_timestamp_seconds", &labels).set(oldest.map_or(f64::NAN, |at| at as f64));
    }
}
