//! Lists the keys that differ between two points. The response shows no more of an object than a listing does.

use cairn_gateway_admin_types::history::{ChangeKind, DiffPage, KeyDifference, ObjectSummary};
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gate::history::{self, HistoryAction};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::history::{HistoryPoint, MAX_HISTORY_KEYS, VersionDifference};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::VersionRecord;

use super::input;

/// The most keys in a page.
pub const PAGE_LEN: u32 = MAX_HISTORY_KEYS as u32;

/// Differences in key order, and the key after which the next page starts.
pub struct DifferencePage {
    pub entries: Vec<VersionDifference>,
    pub next: Option<String>,
}

pub async fn get_diff(gateway: &Gateway, request: GatewayRequest) -> Result<DiffPage, S3Error> {
    let parameter = |name| request.query.get(name).filter(|value| !value.is_empty());
    let prefix = parameter("prefix").unwrap_or_default();
    let after = parameter("after");
    request.trail.record_bucket_and_key(&request.bucket, prefix);
    let access = history::authorize_history_action(gateway, &request, HistoryAction::Diff { prefix }).await?;
    let from = input::parse_and_audit_history_point(&request, "from", parameter("from").unwrap_or_default())?;
    let to = input::parse_and_audit_history_point(&request, "to", parameter("to").unwrap_or("now"))?;
    input::check_key_len("prefix", prefix)?;
    input::check_key_len("after", after.unwrap_or_default())?;
    let limit = input::parse_count_parameter(&request, "limit")?.unwrap_or(PAGE_LEN).min(PAGE_LEN);
    let DifferencePage { entries, next } = fetch_diff_page(&access, Some(&from), &to, prefix, after, limit).await?;
    Ok(DiffPage { changes: entries.iter().map(render_difference).collect(), next })
}

/// Fetches up to `limit` keys after `after` that differ between two points. Without `from`, every key at `to` differs.
pub async fn fetch_diff_page(
    access: &BucketAccess,
    from: Option<&HistoryPoint>,
    to: &HistoryPoint,
    prefix: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<DifferencePage, S3Error> {
    let query = |bucket| {
        let from = from.cloned();
        let to = to.clone();
        let prefix = prefix.to_owned();
        let after = after.map(str::to_owned);
        queries::Diff { bucket, from, to, prefix, after, limit }
    };
    let (entries, next) = Box::pin(access.query_bucket_group(query)).await?.1;
    Ok(DifferencePage { entries, next })
}

fn render_difference(VersionDifference { key, from, to }: &VersionDifference) -> KeyDifference {
    let change = match (from, to) {
        (None, _) => ChangeKind::Added,
        (_, None) => ChangeKind::Removed,
        _ => ChangeKind::Modified,
    };
    KeyDifference {
        key: key.clone(),
        change,
        from: from.as_deref().map(to_object_summary),
        to: to.as_deref().map(to_object_summary),
    }
}

fn to_object_summary(record: &VersionRecord) -> ObjectSummary {
    ObjectSummary { size: record.size, etag: record.etag.to_string(), modified: format_iso_8601(record.modified_ms) }
}
