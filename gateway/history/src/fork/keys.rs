//! Lists the keys that an unfinished fork already has.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{ListEntry, ListFrom};

use crate::diff::PAGE_LEN;

/// Returns the next page of keys after `after`, which is empty only at the end.
pub async fn fetch_key_page_after(fork: &BucketAccess, after: Option<&str>) -> Result<Vec<String>, S3Error> {
    let query = |bucket| {
        let from = after.map_or(ListFrom::Start, |key| ListFrom::AfterKey(key.to_owned()));
        queries::List { bucket, prefix: String::new(), delimiter: None, from, limit: PAGE_LEN }
    };
    let entries = Box::pin(fork.query_bucket_group(query)).await?.1.entries;
    Ok(entries.into_iter().map(|(ListEntry::Key(key, _) | ListEntry::CommonPrefix(key))| key).collect())
}
