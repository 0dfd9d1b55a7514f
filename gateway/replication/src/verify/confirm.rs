//! Separates lasting differences from writes in flight, and finds those that replication cannot remove.

use std::time::Duration;

use cairn_gateway_admin_types::replication::DivergenceRemedy;
use cairn_gateway_core::gate::owner;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::has_customer_key;
use cairn_storage_base::types::now_ms;
use futures::future::try_join_all;

use super::cursor::ListingPosition;
use super::finding::{ReplicaFinding, ReplicaFix};
use super::pair::{ComparisonPair, QueuedVersions};
use super::rules::DestinationRules;

const CONCURRENT_LOOKUPS: usize = 32;

/// How long a change at the target is given to arrive here, in case the target replicates back. In milliseconds.
const REPLICATE_BACK_DELAY_MS: u64 = 1_500;

/// Returns the findings whose versions have not changed at the source since they were listed, with their final remedies.
/// `queued` holds the versions that were queued before the target was listed.
pub(super) async fn wait_and_keep_lasting_findings<'a>(
    pair: &ComparisonPair<'_>,
    mut findings: Vec<ReplicaFinding<'a>>,
    queued: &QueuedVersions<'_>,
) -> Result<Vec<ReplicaFinding<'a>>, S3Error> {
    let changed_ms = findings.iter().filter_map(|finding| match finding.fix {
        ReplicaFix::Supersede(Some(lineage)) => {
            Some(lineage.stamp.time_ms.max(lineage.tags.time_ms()).max(lineage.legal_hold.time_ms()))
        }
        _ => None,
    });
    if let Some(age_ms) = changed_ms.max().map(|latest_ms| now_ms().saturating_sub(latest_ms)) {
        tokio::time::sleep(Duration::from_millis(REPLICATE_BACK_DELAY_MS.saturating_sub(age_ms))).await;
    }
    let mut lasting = Vec::new();
    for batch in findings.chunks_mut(CONCURRENT_LOOKUPS) {
        let checks: Vec<_> =
            batch.iter_mut().map(|finding| confirm_finding_and_set_remedy(pair, finding, queued)).collect();
        lasting.extend(try_join_all(checks).await?);
    }
    Ok(findings.into_iter().zip(lasting).filter_map(|(finding, is_lasting)| is_lasting.then_some(finding)).collect())
}

async fn confirm_finding_and_set_remedy(
    pair: &ComparisonPair<'_>,
    finding: &mut ReplicaFinding<'_>,
    queued: &QueuedVersions<'_>,
) -> Result<bool, S3Error> {
    let key = finding.key;
    if matches!(finding.fix, ReplicaFix::Resend(_))
        && finding.original.is_some_and(|original| queued.contains(&(key, original.version)))
    {
        (finding.remedy, finding.detail) = (DivergenceRemedy::Wait, "queued, and not sent yet");
        return Ok(true);
    }
    if finding.only_if_newest {
        let first = pair.list_source_versions(key, &ListingPosition::default(), 1).await?.entries.pop();
        if first.filter(|(first, _)| first == key).map(|(_, current)| Lineage::from_record(&current))
            != finding.original.map(Lineage::from_record)
        {
            return Ok(false);
        }
    }
    let mut obstacle = find_send_obstacle(&pair.rules, key, finding.original);
    if let Some(original) = finding.original {
        match Box::pin(fetch_is_version_unchanged(pair, key, original)).await {
            Ok(true) => {}
            Err(error) if error.code == Code::AccessDenied => {
                obstacle = Some("a policy denies the bucket's owner read access to it");
            }
            other => return other,
        }
    }
    if let Some(obstacle) = obstacle {
        (finding.remedy, finding.detail) = (DivergenceRemedy::Manual, obstacle);
    }
    Ok(true)
}

/// Reads a version again, with the authorization that sending it would need.
async fn fetch_is_version_unchanged(
    pair: &ComparisonPair<'_>,
    key: &str,
    original: &VersionRecord,
) -> Result<bool, S3Error> {
    let version = RequestedVersion::Id(original.version.to_string());
    let which = VersionSelector::Id(original.version);
    let access = owner::authorize_replication_read(&pair.context.gateway, &pair.bucket, key, version).await?;
    let query =
        |bucket| queries::Object { bucket, key: key.to_owned(), which, wanted: ByteSelection::Nothing, limit: 1 };
    let (_, current) = access.query_bucket_group(query).await?;
    Ok(current.marker.is_some()
        || current.object.is_some_and(|object| Lineage::from_record(&object.record) == Lineage::from_record(original)))
}

/// Returns why the source's version, or its lack of the key, cannot be sent.
fn find_send_obstacle(rules: &DestinationRules, key: &str, original: Option<&VersionRecord>) -> Option<&'static str> {
    let rule = rules.matching_rule(key, original)?;
    if original.is_some_and(|original| has_customer_key(&original.attributes)) {
        Some("SSE-C versions cannot be replicated; delete it, or narrow the rule")
    } else if !rule.enabled {
        Some("its rule is disabled; enable or remove the rule")
    } else if !rule.delete_markers && original.is_none_or(VersionRecord::is_delete_marker) {
        Some("the source has no such object, and its rule replicates no deletes; delete it at the target")
    } else {
        None
    }
}
