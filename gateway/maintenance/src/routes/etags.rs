//! Names the versions whose content contradicts their multipart ETag, one page at a time.
//!
//! It uses only queries of released levels, so nodes of the previous release can serve it.

use std::time::Duration;

use cairn_gateway_admin_types::chunks::{ETagCursor, ETagPage};
use cairn_gateway_core::encryption::KmsKeys;
use cairn_gateway_core::encryption::stored::{SealingKeyKind, StoredEncryption};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_core::stored_parts::{PartMd5, StoredParts, is_etag_of_parts};
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::operation::format_version_id;
use cairn_gateway_sse::offline::OfflineObjectKeys;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries::{self, ListingPage};
use cairn_storage_api::meta::query::{ListFrom, LocatedBytes, LocatedObject, VersionEntry};
use cairn_storage_api::meta::record::{
    BucketSetting, DirectoryEntry, StoredBody, VersionLabel, VersionRecord, VersionSelector,
};
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::runtime;
use futures::{StreamExt, TryStreamExt};
use tokio::time::Instant;

/// The most versions in a page.
const PAGE_SIZE: u32 = 2_000;
/// A page ends with the first part that it finishes after this time.
const PAGE_DURATION: Duration = Duration::from_secs(20);
/// The maximum size of the request body, in bytes. A cursor holds up to 10,000 MD5s.
const MAX_BODY_LEN: usize = 1 << 20;

/// Checks the page of versions at the cursor in the request body.
///
/// # Errors
/// `InvalidArgument`, or the error of a Raft group that does not respond.
pub async fn check_page_of_etags(
    gateway: &Gateway,
    pass: AuthorizedPass,
    mut request: GatewayRequest,
) -> Result<ETagPage, S3Error> {
    request.document_len = MAX_BODY_LEN;
    let cursor: ETagCursor =
        serde_json::from_slice(&request.read_verified_body(gateway).await?).map_err(|_| invalid_cursor())?;
    let bucket = match cursor.after {
        Some(_) => gateway.read_directory_entry(pass, &cursor.bucket).await?,
        None => None,
    };
    let check =
        |bucket| ETagCheck { gateway, client: gateway.client(pass), bucket, deadline: Instant::now() + PAGE_DURATION };
    if let Some(bucket) = bucket {
        return IoPriority::Low.scope(check(bucket).check_versions(cursor)).await;
    }
    let query = queries::DirectoryList { owner: None, prefix: String::new(), after: Some(cursor.bucket), limit: 1 };
    let Some(bucket) = gateway.query_root_group(pass, query).await?.entries.pop() else {
        return Ok(ETagPage::default());
    };
    let cursor = ETagCursor { bucket: bucket.name.clone(), after: Some(String::new()), ..ETagCursor::default() };
    IoPriority::Low.scope(check(bucket).check_versions(cursor)).await
}

fn invalid_cursor() -> S3Error {
    invalid_argument("The body must be an empty JSON object, or the `next` of the previous page.")
}

enum Verdict {
    Matches,
    Contradicts,
    Unreadable,
    /// Encrypted with a key that fsck may not use.
    Sealed,
    /// The version is gone, or its ETag is known not to be a digest of its content.
    Exempt,
    /// The page ended after the parts with these MD5s.
    Unfinished(Vec<PartMd5>),
}

struct ETagCheck<'a> {
    gateway: &'a Gateway,
    client: &'a Client,
    bucket: DirectoryEntry,
    deadline: Instant,
}

impl ETagCheck<'_> {
    async fn check_versions(self, mut cursor: ETagCursor) -> Result<ETagPage, S3Error> {
        let from = cursor.after.clone().filter(|key| !key.is_empty()).map_or(ListFrom::Start, ListFrom::AfterKey);
        let after = cursor.version.as_ref().map(|id| id.parse().map(VersionSelector::Id)).transpose();
        let after = after.map_err(|_| invalid_cursor())?;
        let (bucket, prefix) = (self.bucket.id, String::new());
        let query = queries::Versions { bucket, prefix, delimiter: None, from, after, limit: PAGE_SIZE };
        let ListingPage { entries, mut more } = self.client.read(self.bucket.group, query).await?;
        let mut page = ETagPage::default();
        for entry in entries {
            let VersionEntry::Version { key, record, .. } = entry else { continue };
            // The MD5s of an unfinished version count only if it still comes next, and has the same body.
            let body = || if let StoredBody::Manifest(id) = &record.body { hex::encode(id.0) } else { String::new() };
            let resumed = cursor.body.take().filter(|resumed| *resumed == body()).and(cursor.md5s.take());
            let resumed = hex::decode(resumed.unwrap_or_default()).map_err(|_| invalid_cursor())?;
            let url = || {
                format!("s3://{}/{key}?versionId={}", self.bucket.name, format_version_id(record.version, record.null))
            };
            match self.check_version(&key, &record, resumed.as_chunks().0.to_vec()).await? {
                Verdict::Matches => page.matching += 1,
                Verdict::Contradicts => page.contradicting.push(url()),
                Verdict::Unreadable => page.unreadable.push(url()),
                Verdict::Sealed => page.sealed += 1,
                Verdict::Exempt => {}
                Verdict::Unfinished(md5s) => {
                    (cursor.body, cursor.md5s, more) = (Some(body()), Some(hex::encode(md5s.as_flattened())), true);
                    break;
                }
            }
            (cursor.after, cursor.version) = (Some(key), Some(record.version.to_string()));
            if Instant::now() >= self.deadline {
                more = true;
                break;
            }
        }
        page.next = Some(if more { cursor } else { ETagCursor { bucket: cursor.bucket, ..ETagCursor::default() } });
        Ok(page)
    }

    /// Checks a listed version. `md5s` are those of its first parts, from earlier pages.
    async fn check_version(
        &self,
        key: &str,
        listed: &VersionRecord,
        mut md5s: Vec<PartMd5>,
    ) -> Result<Verdict, S3Error> {
        if listed.etag.parts.is_none() {
            return Ok(Verdict::Exempt);
        }
        let parts = StoredParts::load(self.client, &self.bucket, key, listed.version).await?;
        let Some(parts) = parts.filter(|parts| parts.record.attributes.label(VersionLabel::ForeignETag).is_none())
        else {
            return Ok(Verdict::Exempt);
        };
        if parts.record.body != listed.body {
            md5s.clear();
        }
        let data_key = match StoredEncryption::from_attributes(&parts.record.attributes)? {
            None => None,
            Some(stored) if stored.by == SealingKeyKind::Bucket && stored.tells_md5 => {
                let object = LocatedObject { record: parts.record.clone(), bytes: LocatedBytes::Nothing };
                let Ok(object) = self.load_keys().await?.decrypt_object(object) else { return Ok(Verdict::Unreadable) };
                object.key
            }
            Some(_) => return Ok(Verdict::Sealed),
        };
        let mut remaining =
            parts.query_or_compute_md5s(md5s.len(), self.gateway.data_path(), data_key.as_ref()).boxed();
        while md5s.len() < parts.ranges.len() {
            let Ok(Some(md5)) = remaining.try_next().await else { return Ok(Verdict::Unreadable) };
            md5s.push(md5);
            if Instant::now() >= self.deadline && md5s.len() < parts.ranges.len() {
                return Ok(Verdict::Unfinished(md5s));
            }
        }
        let etag = parts.record.etag;
        let matches = runtime::spawn_blocking(move || is_etag_of_parts(&etag, &md5s)).await;
        Ok(if matches.map_err(|_| Code::InternalError)? { Verdict::Matches } else { Verdict::Contradicts })
    }

    async fn load_keys(&self) -> Result<OfflineObjectKeys, S3Error> {
        let bucket = self.bucket.id;
        let settings = self.client.read(self.bucket.group, queries::BucketSettings { bucket }).await?;
        let master = &self.gateway.settings().keyring;
        Ok(OfflineObjectKeys::new(master, bucket, settings.get(BucketSetting::Keys), KmsKeys::default()))
    }
}
