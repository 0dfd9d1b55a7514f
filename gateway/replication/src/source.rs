//! Reads a queued version as its bucket's owner, and describes it in request headers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_gateway_core::encryption::SSE;
use cairn_gateway_core::gate::{Access, owner};
use cairn_gateway_core::{encryption, storage_class};
use cairn_gateway_ops::object::{group, locate};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::replica::{REPLICA_MODIFIED, REPLICA_OF};
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_protocol::{attributes, lineage, lock};
use cairn_storage_api::meta::lineage::{Lineage, SiteId, site_name};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::Lookup;
use cairn_storage_api::meta::query::{ListFrom, VersionEntry, Wanted};
use cairn_storage_api::meta::record::{Attributes, Label, Lock, VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::{Entry, EntryId, Status};
use cairn_storage_base::types::{Level, UnixMillis, VersionId, now_ms};
use futures::stream::{BoxStream, TryStreamExt};
use http::{HeaderMap, HeaderName, HeaderValue};
use md5::{Digest, Md5};

use crate::route::Route;

pub(crate) const STORAGE_CLASS: &str = "x-amz-storage-class";

/// The most parts that one query returns.
const PARTS_PER_PAGE: u32 = 1000;

/// A retention that ends sooner than this, in milliseconds, is not sent: a target refuses a date in its past.
const MIN_RETENTION_MS: u64 = 1000;

/// The version or delete marker that a queued id refers to.
pub(crate) struct Stored {
    pub(crate) is_marker: bool,
    pub(crate) is_replica: bool,
    pub(crate) modified_ms: UnixMillis,
    /// `None` below cluster level 5, which does not keep stamps and revisions in order.
    pub(crate) lineage: Option<Lineage>,
}

/// One queued version, and the owner's authorization to read it. Every read is authorized against the bucket's current
/// policy.
pub(crate) struct Source<'a> {
    route: &'a Route,
    access: Access,
    version: VersionId,
}

/// An object version with its metadata decrypted.
pub(crate) struct Object {
    pub(crate) record: VersionRecord,
    pub(crate) tags: Tags,
    /// The lock, without a retention that has expired.
    pub(crate) lock: Lock,
    /// The MD5 of the whole content, if the ETag reveals it.
    pub(crate) md5: Option<[u8; 16]>,
}

impl<'a> Source<'a> {
    pub(crate) async fn open(route: &'a Route, id: &EntryId) -> Result<Self, S3Error> {
        let version = Version::Id(id.version.to_string());
        let access = owner::admit_to_version(&route.shared.gateway, &route.bucket, &id.key, version).await?;
        Ok(Self { route, access, version: id.version })
    }

    pub(crate) fn key(&self) -> &str {
        self.access.key()
    }

    /// Checks that a response came from the leased bucket, and not from a later one of the same name.
    fn check_bucket(&self) -> Result<(), S3Error> {
        let bucket = &self.route.bucket;
        if self.access.found().entry.id == bucket.id { Ok(()) } else { Err(no_such_bucket(&bucket.name)) }
    }

    async fn look_up(&self, which: VersionSelector) -> Result<Lookup, S3Error> {
        let (key, wanted) = (self.key(), Wanted::Nothing);
        let query = |bucket| queries::Object { bucket, key: key.to_owned(), which, wanted, limit: 1 };
        let (_, answer) = self.access.read(query).await?;
        self.check_bucket().map(|()| answer)
    }

    /// Returns `None` if the version has been permanently deleted.
    pub(crate) async fn stored(&self) -> Result<Option<Stored>, S3Error> {
        let has_lineage = self.route.shared.client.level() >= Level::V5;
        let record = match self.look_up(VersionSelector::Id(self.version)).await? {
            Lookup { object: Some(object), .. } => Some(object.record),
            Lookup { marker: Some(_), .. } if has_lineage => self.listed().await?,
            Lookup { marker, .. } => {
                return Ok(marker.map(|own| Stored {
                    is_marker: true,
                    is_replica: false,
                    modified_ms: own.modified_ms,
                    lineage: None,
                }));
            }
        };
        Ok(record.map(|record| Stored {
            is_marker: record.is_delete_marker(),
            is_replica: matches!(Status::of(&record.attributes), Some(Status::Replica { .. })),
            modified_ms: record.modified_ms,
            lineage: has_lineage.then(|| Lineage::of(&record)),
        }))
    }

    /// Reads the version from a listing, because a lookup omits the labels of a delete marker.
    async fn listed(&self) -> Result<Option<VersionRecord>, S3Error> {
        let (position, carry) = self.version.position.overflowing_add(1);
        let next = VersionId { log_index: self.version.log_index.saturating_add(carry.into()), position };
        Ok(self.newest_before(next).await?.filter(|record| record.version == self.version))
    }

    /// Returns the key's newest version or delete marker. Needs cluster level 5.
    pub(crate) async fn newest(&self) -> Result<Option<VersionRecord>, S3Error> {
        self.newest_before(VersionId { log_index: u64::MAX, position: u32::MAX }).await
    }

    async fn newest_before(&self, next: VersionId) -> Result<Option<VersionRecord>, S3Error> {
        let query = |bucket| queries::LabeledVersions {
            bucket,
            prefix: self.key().to_owned(),
            delimiter: None,
            from: ListFrom::AfterKey(self.key().to_owned()),
            after: Some(VersionSelector::Id(next)),
            limit: 1,
        };
        let first = self.access.read(query).await?.1.entries.pop();
        self.check_bucket()?;
        Ok(match first {
            Some(VersionEntry::Version { key, record, .. }) if key == self.key() => Some(*record),
            _ => None,
        })
    }

    pub(crate) async fn is_current(&self) -> Result<bool, S3Error> {
        let answer = self.look_up(VersionSelector::Current).await?;
        Ok(matches!(answer, Lookup { object: Some(object), .. } if object.record.version == self.version))
    }

    /// Reads the version's metadata.
    ///
    /// # Errors
    /// `AccessDenied` also if the version has tags or a lock that the owner may not read.
    pub(crate) async fn object(&self) -> Result<Object, S3Error> {
        let (_, opened) = group::open(&self.access, Wanted::Nothing, None).await?;
        self.check_bucket()?;
        let record = opened.record;
        let tags = Tags::decode(record.attributes.label(Label::Tags))?;
        let mut lock = Lock::decode(record.attributes.label(Label::Lock));
        lock.retention = lock.retention.filter(|own| own.until_ms > now_ms().saturating_add(MIN_RETENTION_MS));
        for (is_needed, action) in [
            (!tags.is_empty(), "s3:GetObjectTagging"),
            (!tags.is_empty(), "s3:GetObjectVersionTagging"),
            (lock.retention.is_some(), "s3:GetObjectRetention"),
            (lock.legal_hold.is_some(), "s3:GetObjectLegalHold"),
        ] {
            if is_needed && !self.access.may_also(action, &record) {
                return Err(S3Error::with(Code::AccessDenied, format!("The action {action} is not allowed.")));
            }
        }
        let is_md5 = record.etag.parts.is_none() && opened.key.is_none_or(|key| key.tells_md5());
        Ok(Object { md5: is_md5.then_some(record.etag.md5), record, tags, lock })
    }

    /// Returns the sizes of a multipart object's parts, in order.
    pub(crate) async fn part_sizes(&self) -> Result<Vec<u64>, S3Error> {
        let (key, which) = (self.key(), VersionSelector::Id(self.version));
        let (mut sizes, mut after) = (Vec::new(), 0);
        loop {
            let query =
                |bucket| queries::ObjectParts { bucket, key: key.to_owned(), which, after, limit: PARTS_PER_PAGE };
            let found = self.access.read(query).await?.1;
            let (parts, more) = found.map(|found| (found.page.entries, found.page.more)).unwrap_or_default();
            sizes.extend(parts.iter().map(|part| part.size));
            match parts.last() {
                Some(last) if more && last.number > after => after = last.number,
                _ => return Ok(sizes),
            }
        }
    }

    /// Streams `len` decrypted bytes from `offset`. Each piece must be dropped before the next is requested.
    pub(crate) async fn read(
        &self,
        (offset, len): (u64, u64),
    ) -> Result<BoxStream<'static, Result<Bytes, S3Error>>, S3Error> {
        let Some(rest) = len.checked_sub(1) else { return Ok(Box::pin(futures::stream::empty())) };
        let (entry, opened) =
            group::open(&self.access, Wanted::Between(offset, offset.saturating_add(rest)), None).await?;
        self.check_bucket()?;
        let found = locate::find(&opened.record, opened.bytes, opened.key)?;
        Ok(found.stream(self.access.gateway().data(), entry.group))
    }

    /// Reads a range, given as offset and length, and returns its MD5.
    pub(crate) async fn md5(&self, range: (u64, u64)) -> Result<[u8; 16], S3Error> {
        let (mut pieces, mut md5) = (self.read(range).await?, Md5::new());
        while let Some(piece) = pieces.try_next().await? {
            md5.update(&piece);
            tokio::task::yield_now().await;
        }
        Ok(md5.finalize().into())
    }

    /// Returns the headers by which a Cairn target recognizes a replica. Other stores ignore them.
    pub(crate) async fn origin_headers(
        &self,
        entry: &Entry,
        modified_ms: UnixMillis,
        own: Option<Lineage>,
    ) -> Result<HeaderMap, S3Error> {
        let site = site_name(&self.route.shared.client.map(), self.route.bucket.id);
        // A target below level 5 would ignore a version that is the newest again, unless it has a later id.
        let is_newest_again = own.is_some_and(|own| own.stamp.step > 0)
            && self.newest().await?.is_some_and(|newest| newest.version == self.version);
        let origin = value(format!("{site}/{}", if is_newest_again { entry.revision } else { self.version }))?;
        let mut headers = HeaderMap::from_iter([(REPLICA_OF, origin), (REPLICA_MODIFIED, modified_ms.into())]);
        if let Some(own) = own {
            lineage::insert(&mut headers, lineage::LINEAGE, own.at(SiteId::named(&site)));
        }
        Ok(headers)
    }
}

impl Object {
    /// Returns the headers that create a copy of this version. `class` is the rule's storage class, if it names one.
    pub(crate) fn headers(&self, class: Option<&str>) -> Result<HeaderMap, S3Error> {
        let mut headers = content_headers(&self.record.attributes);
        if !self.tags.is_empty() {
            let pairs = self.tags.iter().map(|(key, value)| format!("{}={}", uri_encode(key), uri_encode(value)));
            headers.insert("x-amz-tagging", value(pairs.collect::<Vec<_>>().join("&"))?);
        }
        lock::insert(&mut headers, self.lock.encode().as_ref());
        match class {
            Some(class) => drop(headers.insert(STORAGE_CLASS, value(class.to_owned())?)),
            None => storage_class::insert(&mut headers, &self.record.attributes),
        }
        // Send only the kind of encryption. The target uses its own key, because key ids mean nothing there.
        let mut own = HeaderMap::new();
        encryption::insert(&mut own, &self.record.attributes, &HeaderMap::new());
        if let Some(kind) = own.remove(SSE) {
            headers.insert(SSE, kind);
        }
        Ok(headers)
    }
}

/// Whether a queued version has been permanently deleted. This reveals nothing of it and so needs no authorization:
/// otherwise a policy that denies reading the key would keep its entry queued for good.
pub(crate) async fn is_gone(route: &Route, id: &EntryId) -> bool {
    let (key, which) = (id.key.clone(), VersionSelector::Id(id.version));
    let query = queries::Object { bucket: route.bucket.id, key, which, wanted: Wanted::Nothing, limit: 1 };
    matches!(route.shared.client.read(route.group, query).await, Ok(Lookup { object: None, marker: None, .. }))
}

/// Returns the content headers and user metadata with the bytes that the client sent.
fn content_headers(of: &Attributes) -> HeaderMap {
    let mut headers = HeaderMap::new();
    attributes::to_headers(of, &mut headers);
    // A response encodes UTF-8 values as in RFC 2047, which the target would store as they are.
    for (name, text) in &of.user {
        if let (Ok(name), Some(value)) = (HeaderName::try_from(format!("x-amz-meta-{name}")), attributes::as_sent(text))
        {
            headers.insert(name, value);
        }
    }
    headers
}

/// Returns the value of a `Content-MD5` or checksum header.
pub(crate) fn digest_value(digest: &[u8]) -> Result<HeaderValue, S3Error> {
    value(BASE64.encode(digest))
}

fn value(text: String) -> Result<HeaderValue, S3Error> {
    HeaderValue::try_from(text).map_err(|_| Code::InternalError.into())
}
