//! Compares current objects with a target that orders versions by their arrival.
//!
//! Only a key's newest version can be sent again, because an older one would become current there.

use cairn_gateway_admin_types::replication::ComparisonPage;
use cairn_gateway_core::encryption::SSE;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::lock::Asked;
use cairn_gateway_protocol::tags::{Of, Tags};
use cairn_gateway_protocol::xml::read_tagging;
use cairn_gateway_remote::list::Version;
use cairn_gateway_remote::plan::is_same;
use cairn_gateway_remote::{S3Request, status_of};
use cairn_storage_api::meta::lineage::{Lineage, Summary};
use cairn_storage_api::meta::queries::Page;
use cairn_storage_api::meta::record::{Label, Lock, VersionRecord};
use cairn_storage_api::meta::replication::{Change, Status, has_customer_key};
use cairn_storage_base::types::now_ms;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;

use super::cursor::{Cursor, Original, Replica, merge};
use super::finding::{Finding, Fix};
use super::pair::{Pair, target_error};

const CONCURRENT_OBJECTS: usize = 16;

const ONLY_CURRENT: &str =
    "Not compared with this target: noncurrent versions, and tags or locks that only a copy has.";
const BY_SIZE: &str = "Encrypted or multipart objects whose ETags differ were compared by size and time only.";
const NO_TAGS: &str = "Tags were not compared, because the target's keys are denied s3:GetObjectTagging.";
const NO_HEADERS: &str = "Locks and encryption were not compared, because the target's keys are denied s3:GetObject.";

/// Compares the keys that both pages have reached, and moves `cursor` past them.
pub(super) async fn compare<'a>(
    pair: &Pair<'_>,
    (source, target): (&'a Page<Original>, &'a Page<Replica>),
    cursor: &mut Cursor,
    page: &mut ComparisonPage,
) -> Result<Vec<Finding<'a>>, S3Error> {
    let check = Check { pair, notes: Mutex::new(vec![ONLY_CURRENT]) };
    let (mut found, mut checks) = (Vec::new(), Vec::new());
    for (key, originals, replicas) in merge(source, target) {
        cursor.pass(key, !replicas.is_empty());
        let Some(((_, own), older)) = originals.split_first() else {
            found.extend(pair.rules.deciding(key, None).map(|_| Finding::ahead(key, None, Fix::Supersede(None))));
            continue;
        };
        if !Summary::of_source(own, pair.site, pair.rules.covers(key, own), 0).is_covered {
            continue;
        }
        page.compared += 1;
        match replicas.first() {
            Some((_, copy)) => checks.push(check.object(key, (own, older), copy).boxed()),
            None => found.extend((!own.is_delete_marker()).then(|| Finding::missing(key, own))),
        }
    }
    let checked: Vec<_> = stream::iter(checks).buffer_unordered(CONCURRENT_OBJECTS).boxed().try_collect().await?;
    found.extend(checked.into_iter().flatten());
    found.iter_mut().for_each(|finding| finding.is_of_newest = true);
    found.sort_by_key(|finding| finding.key);
    page.notes.extend(check.notes.lock().iter().map(|note| (*note).to_owned()));
    Ok(found)
}

struct Check<'p> {
    pair: &'p Pair<'p>,
    notes: Mutex<Vec<&'static str>>,
}

impl Check<'_> {
    fn note(&self, note: &'static str) {
        let mut notes = self.notes.lock();
        if !notes.contains(&note) {
            notes.push(note);
        }
    }

    /// Compares a key's newest version with the target's current object. Sends no request for an object with the same
    /// ETag and without tags, lock or encryption.
    async fn object<'a>(
        &self,
        key: &'a str,
        (own, older): (&'a VersionRecord, &[Original]),
        copy: &Version,
    ) -> Result<Option<Finding<'a>>, S3Error> {
        let is_equal = |own: &VersionRecord| own.size == copy.size && own.etag.to_string() == copy.etag;
        let is_outdated = !is_equal(own) && older.iter().any(|(_, older)| is_equal(older));
        if own.is_delete_marker() || !is_equal(own) && (is_outdated || !self.may_be_copy(key, own, copy).await?) {
            // A store that lists whole seconds may have been written at any time within that second.
            let written_ms = copy.modified_ms + if copy.modified_ms.is_multiple_of(1000) { 999 } else { 0 };
            return Ok(Some(match (is_outdated || written_ms < own.modified_ms, own.is_delete_marker()) {
                (true, true) => Finding::missing(key, own),
                (true, false) => Finding::changed(key, own, Change::Version, "the target has older content"),
                (false, _) => Finding::ahead(key, Some(own), Finding::missing(key, own).fix),
            }));
        }
        let changed = |change, detail| Ok(Some(Finding::changed(key, own, change, detail)));
        let (lock, is_encrypted) = (Lock::decode(own.attributes.label(Label::Lock)), is_encrypted(own));
        let retention = Summary::of_source(own, self.pair.site, true, now_ms()).retention;
        if (is_encrypted || lock.legal_hold.is_some() || retention.is_some())
            && let Some(headers) = self.head(key).await?
        {
            let theirs = Asked::from_headers(&headers, 0).unwrap_or_default();
            if is_encrypted && !headers.contains_key(SSE) {
                return changed(Change::Version, "the copy is not encrypted");
            } else if lock.legal_hold.is_some_and(|hold| hold != theirs.legal_hold.unwrap_or(false)) {
                return changed(Change::Metadata, "the copy has a different legal hold");
            } else if retention.is_some_and(|wanted| wanted.strengthen(theirs.retention).is_some()) {
                return changed(Change::Metadata, "the copy has a weaker retention");
            }
        }
        if self.tags_differ(key, own).await? {
            changed(Change::Metadata, "the copy has different tags")
        } else {
            Ok(None)
        }
    }

    /// Whether `copy` passes for a copy of `own` although its ETag differs.
    async fn may_be_copy(&self, key: &str, own: &VersionRecord, copy: &Version) -> Result<bool, S3Error> {
        let without_etag = Version {
            size: own.size,
            modified: (own.modified_ms / 1000).cast_signed(),
            modified_ms: own.modified_ms,
            ..Version::default()
        };
        if has_customer_key(&own.attributes) || !is_same(&without_etag, copy) {
            return Ok(false);
        }
        // Stores differ in how they compute these ETags, and the target may encrypt by default.
        let is_opaque = own.etag.parts.is_some()
            || is_encrypted(own)
            || is_same(&Version { etag: own.etag.to_string(), ..without_etag }, copy)
            || self.head(key).await?.is_some_and(|headers| headers.contains_key(SSE));
        if is_opaque {
            self.note(BY_SIZE);
        }
        Ok(is_opaque)
    }

    /// Returns the copy's headers, unless it may not be read or has been deleted since it was listed.
    async fn head(&self, key: &str) -> Result<Option<HeaderMap>, S3Error> {
        let to = &self.pair.rules.destination;
        let request = S3Request { method: Method::HEAD, bucket: &to.bucket, key, ..S3Request::default() };
        let error = match Box::pin(self.pair.store.send(&request, b"")).await {
            Ok(response) => return Ok(Some(response.headers().clone())),
            Err(error) => error,
        };
        match status_of(&error) {
            Some(StatusCode::NOT_FOUND) => {}
            Some(StatusCode::FORBIDDEN) => self.note(NO_HEADERS),
            _ => return Err(target_error(to, "s3:GetObject", &error)),
        }
        Ok(None)
    }

    async fn tags_differ(&self, key: &str, own: &VersionRecord) -> Result<bool, S3Error> {
        let tags = Tags::decode(own.attributes.label(Label::Tags))?;
        if tags.is_empty() && !Lineage::of(own).tags.is_change() {
            return Ok(false);
        }
        let error = match Box::pin(self.pair.subresource(key, "tagging")).await {
            Ok(document) => return Ok(read_tagging(&document, Of::Object).unwrap_or_default() != tags),
            Err(error) => error,
        };
        match status_of(&error) {
            Some(StatusCode::FORBIDDEN) => {
                self.note(NO_TAGS);
                // A refusal of the tags must not be forgotten just because they cannot be read.
                Ok(Status::of(&own.attributes) == Some(Status::Failed))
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
    record.attributes.label(Label::Encryption).is_some()
}
