//! Separates lasting differences from writes in flight, and finds those that replication cannot remove.

use std::time::Duration;

use cairn_gateway_admin_types::replication::Remedy;
use cairn_gateway_core::gate::owner;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Version;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::has_customer_key;
use cairn_storage_base::types::now_ms;
use futures::future::try_join_all;

use super::finding::{Finding, Fix};
use super::pair::{Pair, Queued};
use super::rules::Rules;

const CONCURRENT_LOOKUPS: usize = 32;

/// How long a change at the target is given to arrive here, in case the target replicates back. In milliseconds.
const RETURN_TIME_MS: u64 = 1_500;

/// Returns the findings whose versions have not changed at the source since they were listed, with their final remedies.
/// `queued` holds the versions that were queued before the target was listed.
pub(super) async fn confirm<'a>(
    pair: &Pair<'_>,
    mut found: Vec<Finding<'a>>,
    queued: &Queued<'_>,
) -> Result<Vec<Finding<'a>>, S3Error> {
    let changed_ms = found.iter().filter_map(|finding| match finding.fix {
        Fix::Supersede(Some(it)) => Some(it.stamp.time_ms.max(it.tags.time_ms()).max(it.legal_hold.time_ms())),
        _ => None,
    });
    if let Some(age_ms) = changed_ms.max().map(|latest_ms| now_ms().saturating_sub(latest_ms)) {
        tokio::time::sleep(Duration::from_millis(RETURN_TIME_MS.saturating_sub(age_ms))).await;
    }
    let mut lasting = Vec::new();
    for some in found.chunks_mut(CONCURRENT_LOOKUPS) {
        let checks: Vec<_> = some.iter_mut().map(|finding| is_lasting(pair, finding, queued)).collect();
        lasting.extend(try_join_all(checks).await?);
    }
    Ok(found.into_iter().zip(lasting).filter_map(|(finding, is_lasting)| is_lasting.then_some(finding)).collect())
}

async fn is_lasting(pair: &Pair<'_>, finding: &mut Finding<'_>, queued: &Queued<'_>) -> Result<bool, S3Error> {
    let key = finding.key;
    if matches!(finding.fix, Fix::Resend(_)) && finding.own.is_some_and(|own| queued.contains(&(key, own.version))) {
        (finding.remedy, finding.detail) = (Remedy::Wait, "queued, and not sent yet");
        return Ok(true);
    }
    if finding.is_of_newest {
        let first = pair.versions(key, &(String::new(), None), 1).await?.entries.pop();
        if first.filter(|(first, _)| first == key).map(|(_, now)| Lineage::of(&now)) != finding.own.map(Lineage::of) {
            return Ok(false);
        }
    }
    let mut obstacle = obstacle(&pair.rules, key, finding.own);
    if let Some(own) = finding.own {
        match Box::pin(is_unchanged(pair, key, own)).await {
            Ok(true) => {}
            Err(error) if error.code == Code::AccessDenied => {
                obstacle = Some("a policy denies the bucket's owner reading it");
            }
            other => return other,
        }
    }
    if let Some(obstacle) = obstacle {
        (finding.remedy, finding.detail) = (Remedy::Manual, obstacle);
    }
    Ok(true)
}

/// Reads a version again, with the authorization that sending it would need.
async fn is_unchanged(pair: &Pair<'_>, key: &str, own: &VersionRecord) -> Result<bool, S3Error> {
    let (version, which) = (Version::Id(own.version.to_string()), VersionSelector::Id(own.version));
    let access = owner::admit_to_version(&pair.shared.gateway, &pair.bucket, key, version).await?;
    let query = |bucket| queries::Object { bucket, key: key.to_owned(), which, wanted: Wanted::Nothing, limit: 1 };
    let (_, now) = access.read(query).await?;
    Ok(now.marker.is_some() || now.object.is_some_and(|object| Lineage::of(&object.record) == Lineage::of(own)))
}

/// Returns why the source's version, or its lack of the key, cannot be sent.
fn obstacle(rules: &Rules, key: &str, own: Option<&VersionRecord>) -> Option<&'static str> {
    let rule = rules.deciding(key, own)?;
    if own.is_some_and(|own| has_customer_key(&own.attributes)) {
        Some("SSE-C versions cannot be replicated; delete it, or narrow the rule")
    } else if !rule.enabled {
        Some("its rule is disabled; enable or remove the rule")
    } else if !rule.delete_markers && own.is_none_or(VersionRecord::is_delete_marker) {
        Some("the source has no such object, and its rule replicates no deletes; delete it at the target")
    } else {
        None
    }
}
