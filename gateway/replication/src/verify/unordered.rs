//! Compares current objects with a target that orders versions by their arrival.
//!
//! Only a key's newest version can be sent again, because an older one would become current there.

use cairn_gateway_admin_types::replication::ComparisonPage;
use cairn_gateway_core::encryption::SSE_HEADER;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::lock::RequestedLock;
use cairn_gateway_protocol::tags::{TagSet, TaggedResource};
use cairn_gateway_protocol::xml::parse_tagging_xml;
use cairn_gateway_remote::list::RemoteVersion;
use cairn_gateway_remote::plan::is_copy_of_version;
use cairn_gateway_remote::{RemoteRequest, error_status};
use cairn_storage_api::meta::lineage::{Lineage, LineageSummary};
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::record::{VersionLabel, VersionLock, VersionRecord};
use cairn_storage_api::meta::replication::{ReplicationChange, ReplicationStatus, has_customer_key};
use cairn_storage_base::types::now_ms;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;

use super::cursor::{ComparisonCursor, SourceEntry, TargetEntry, merge_pages_by_key};
use super::finding::{ReplicaFinding, ReplicaFix};
use super::pair::{ComparisonPair, target_error};

const CONCURRENT_OBJECTS: usize = 16;

const ONLY_CURRENT_NOTE: &str =
    "Not compared with this target: noncurrent versions, and tags or locks that only a copy has.";
const BY_SIZE_NOTE: &str = "Encrypted or multipart objects whose ETags differ were compared by size and time only.";
const NO_TAGS_NOTE: &str = "Tags were not compared, because the target's keys are denied s3:GetObjectTagging.";
const NO_HEADERS_NOTE: &str =
    "Locks and encryption were not compared, because the target's keys are denied s3:GetObject.";

/// Compares the keys that both pages have reached, and moves `cursor` past them.
pub(super) async fn compare_current_and_advance<'a>(
    pair: &ComparisonPair<'_>,
    source: &'a ListingPage<SourceEntry>,
    target: &'a ListingPage<TargetEntry>,
    cursor: &mut ComparisonCursor,
    page: &mut ComparisonPage,
) -> Result<Vec<ReplicaFinding<'a>>, S3Error> {
    let comparer = ObjectComparer { pair, notes: Mutex::new(vec![ONLY_CURRENT_NOTE]) };
    let mut findings = Vec::new();
    let mut checks = Vec::new();
    for (key, originals, replicas) in merge_pages_by_key(source, target) {
        cursor.advance_past(key, !replicas.is_empty());
        let Some(((_, original), older)) = originals.split_first() else {
            findings.extend(
                pair.rules
                    .matching_rule(key, None)
                    .map(|_| ReplicaFinding::target_ahead(key, None, ReplicaFix::Supersede(None))),
            );
            continue;
        };
        if !LineageSummary::from_source_version(original, pair.site, pair.rules.covers_version(key, original), 0)
            .is_covered
        {
            continue;
        }
        page.compared += 1;
        match replicas.first() {
            Some((_, copy)) => checks.push(comparer.compare_object(key, original, older, copy).boxed()),
            None => findings
                .extend((!original.is_delete_marker()).then(|| ReplicaFinding::missing_at_target(key, original))),
        }
    }
    let results: Vec<_> = stream::iter(checks).buffer_unordered(CONCURRENT_OBJECTS).boxed().try_collect().await?;
    findings.extend(results.into_iter().flatten());
    findings.iter_mut().for_each(|finding| finding.only_if_newest = true);
    findings.sort_by_key(|finding| finding.key);
    page.notes.extend(comparer.notes.lock().iter().map(|note| (*note).to_owned()));
    Ok(findings)
}

struct ObjectComparer<'p> {
    pair: &'p ComparisonPair<'p>,
    notes: Mutex<Vec<&'static str>>,
}

impl ObjectComparer<'_> {
    fn add_note(&self, note: &'static str) {
        let mut notes = self.notes.lock();
        if !notes.contains(&note) {
            notes.push(note);
        }
    }

    /// Compares a key's newest version with the target's current object. Sends no request for an object with the same
    /// ETag and without tags, lock or encryption.
    async fn compare_object<'a>(
        &self,
        key: &'a str,
        original: &'a VersionRecord,
        older: &[SourceEntry],
        copy: &RemoteVersion,
    ) -> Result<Option<ReplicaFinding<'a>>, S3Error> {
        let is_equal = |original: &VersionRecord| original.size == copy.size && original.etag.to_string() == copy.etag;
        let is_outdated = !is_equal(original) && older.iter().any(|(_, older)| is_equal(older));
        if original.is_delete_marker()
            || !is_equal(original) && (is_outdated || !self.probe_is_copy_despite_etag(key, original, copy).await?)
        {
            // A store that lists whole seconds may have been written at any time within that second.
            let written_ms = copy.modified_ms + if copy.modified_ms.is_multiple_of(1000) { 999 } else { 0 };
            return Ok(Some(match (is_outdated || written_ms < original.modified_ms, original.is_delete_marker()) {
                (true, true) => ReplicaFinding::missing_at_target(key, original),
                (true, false) => ReplicaFinding::stale_at_target(
                    key,
                    original,
                    ReplicationChange::Version,
                    "the target has older content",
                ),
                (false, _) => ReplicaFinding::target_ahead(
                    key,
                    Some(original),
                    ReplicaFinding::missing_at_target(key, original).fix,
                ),
            }));
        }
        let changed = |change, detail| Ok(Some(ReplicaFinding::stale_at_target(key, original, change, detail)));
        let lock = VersionLock::decode_or_lock_forever(original.attributes.label(VersionLabel::Lock));
        let is_encrypted = is_encrypted(original);
        let retention = LineageSummary::from_source_version(original, self.pair.site, true, now_ms()).retention;
        if (is_encrypted || lock.legal_hold.is_some() || retention.is_some())
            && let Some(headers) = self.head_copy(key).await?
        {
            let copy_lock = RequestedLock::from_headers(&headers, 0).unwrap_or_default();
            if is_encrypted && !headers.contains_key(SSE_HEADER) {
                return changed(ReplicationChange::Version, "the copy is not encrypted");
            } else if lock.legal_hold.is_some_and(|hold| hold != copy_lock.legal_hold.unwrap_or(false)) {
                return changed(ReplicationChange::Metadata, "the copy has a different legal hold");
            } else if retention
                .is_some_and(|required| required.strictest_if_copy_is_weaker(copy_lock.retention).is_some())
            {
                return changed(ReplicationChange::Metadata, "the copy has a weaker retention");
            }
        }
        if self.fetch_tags_differ(key, original).await? {
            changed(ReplicationChange::Metadata, "the copy has different tags")
        } else {
            Ok(None)
        }
    }

    /// Whether `copy` passes for a copy of `original` although its ETag differs.
    async fn probe_is_copy_despite_etag(
        &self,
        key: &str,
        original: &VersionRecord,
        copy: &RemoteVersion,
    ) -> Result<bool, S3Error> {
        let without_etag = RemoteVersion {
            size: original.size,
            modified: (original.modified_ms / 1000).cast_signed(),
            modified_ms: original.modified_ms,
            ..RemoteVersion::default()
        };
        if has_customer_key(&original.attributes) || !is_copy_of_version(&without_etag, copy) {
            return Ok(false);
        }
        // Stores differ in how they compute these ETags, and the target may encrypt by default.
        let is_opaque = original.etag.parts.is_some()
            || is_encrypted(original)
            || is_copy_of_version(&RemoteVersion { etag: original.etag.to_string(), ..without_etag }, copy)
            || self.head_copy(key).await?.is_some_and(|headers| headers.contains_key(SSE_HEADER));
        if is_opaque {
            self.add_note(BY_SIZE_NOTE);
        }
        Ok(is_opaque)
    }

    /// Returns the copy's headers, unless it may not be read or has been deleted since it was listed.
    async fn head_copy(&self, key: &str) -> Result<Option<HeaderMap>, S3Error> {
        let destination = &self.pair.rules.destination;
        let request =
            RemoteRequest { method: Method::HEAD, bucket: &destination.bucket, key, ..RemoteRequest::default() };
        let error = match Box::pin(self.pair.store.send_with_retries(&request, b"")).await {
            Ok(response) => return Ok(Some(response.headers().clone())),
            Err(error) => error,
        };
        match error_status(&error) {
            Some(StatusCode::NOT_FOUND) => {}
            Some(StatusCode::FORBIDDEN) => self.add_note(NO_HEADERS_NOTE),
            _ => return Err(target_error(destination, "s3:GetObject", &error)),
        }
        Ok(None)
    }

    async fn fetch_tags_differ(&self, key: &str, original: &VersionRecord) -> Result<bool, S3Error> {
        let tags = TagSet::decode(original.attributes.label(VersionLabel::Tags))?;
        if tags.is_empty() && !Lineage::from_record(original).tags.is_changed_since_write() {
            return Ok(false);
        }
        let error = match Box::pin(self.pair.get_target_subresource(key, "tagging")).await {
            Ok(document) => return Ok(parse_tagging_xml(&document, TaggedResource::Object).unwrap_or_default() != tags),
            Err(error) => error,
        };
        match error_status(&error) {
            Some(StatusCode::FORBIDDEN) => {
                self.add_note(NO_TAGS_NOTE);
                // A refusal of the tags must not be forgotten just because they cannot be read.
                Ok(ReplicationStatus::from_attributes(&original.attributes) == Some(ReplicationStatus::Failed))
            }
            // The store has no tags.
            Some(
                StatusCode::NOT_IMPLEMENTED
                | StatusCode::METHOD_NOT_ALLOWED
                | StatusCode::BAD_REQUEST
                | StatusCode::NOT_FOUND,
            ) => Ok(!tags.is_empty()),
            _ => Err(target_error(&self.pair.rules.destination, "s3:GetObjectTagging", &error)),
        }
    }
}

fn is_encrypted(record: &VersionRecord) -> bool {
    record.attributes.label(VersionLabel::Encryption).is_some()
}
