//! Lists the keys that differ between two points. The response shows no more of an object than a listing does.

use cairn_gateway_admin_types::history::{self as shown, ChangeKind, Diff, Object};
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::gate::history::{self, Action};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::history::{Difference, MAX_KEYS, Point};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::VersionRecord;

use super::input;

/// The most keys in a page.
pub const PAGE_LEN: u32 = MAX_KEYS as u32;

/// Differences in key order, and the key after which the next page starts.
pub struct Page {
    pub entries: Vec<Difference>,
    pub next: Option<String>,
}

pub async fn get(gateway: &Gateway, request: Request) -> Result<Diff, S3Error> {
    let parameter = |name| request.query.get(name).filter(|value| !value.is_empty());
    let (prefix, after) = (parameter("prefix").unwrap_or_default(), parameter("after"));
    request.trail.place(&request.bucket, prefix);
    let access = history::admit(gateway, &request, Action::Diff { prefix }).await?;
    let from = input::point(&request, "from", parameter("from").unwrap_or_default())?;
    let to = input::point(&request, "to", parameter("to").unwrap_or("now"))?;
    input::check_key("prefix", prefix)?;
    input::check_key("after", after.unwrap_or_default())?;
    let limit = input::count(&request, "limit")?.unwrap_or(PAGE_LEN).min(PAGE_LEN);
    let Page { entries, next } = page(&access, (Some(&from), &to), prefix, after, limit).await?;
    Ok(Diff { changes: entries.iter().map(render).collect(), next })
}

/// Fetches up to `limit` keys after `after` that differ between two points. Without `from`, every key at `to` differs.
pub async fn page(
    access: &Access,
    (from, to): (Option<&Point>, &Point),
    prefix: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<Page, S3Error> {
    let query = |bucket| {
        let (from, to, prefix, after) = (from.cloned(), to.clone(), prefix.to_owned(), after.map(str::to_owned));
        queries::Diff { bucket, from, to, prefix, after, limit }
    };
    let (entries, next) = Box::pin(access.read(query)).await?.1;
    Ok(Page { entries, next })
}

fn render(Difference { key, from, to }: &Difference) -> shown::Difference {
    let change = match (from, to) {
        (None, _) => ChangeKind::Added,
        (_, None) => ChangeKind::Removed,
        _ => ChangeKind::Modified,
    };
    shown::Difference { key: key.clone(), change, from: from.as_deref().map(object), to: to.as_deref().map(object) }
}

fn object(record: &VersionRecord) -> Object {
    Object { size: record.size, etag: record.etag.to_string(), modified: iso_8601(record.modified_ms) }
}
