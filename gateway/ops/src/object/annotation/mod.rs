//! Annotation operations, one per file. An annotation is a named text attached to an object version, and can change
//! without changing the version. An annotation is stored like a small object and is always encrypted.
//!
//! The text is encrypted with the object's key, or with SSE-S3 if the object has none. Names are not encrypted, and
//! SSE-C objects cannot have annotations. Annotations are deleted with their version; renames and appends keep them.
//!
//! ACLs and grants give no annotation permissions on an existing object. A copy or rename needs permission to get and
//! put annotations, and `x-amz-object-if-match` needs permission to read the object. A locked version accepts new
//! annotations, but only a caller who could delete the version may replace or delete one.
//!
//! Source: S3 User Guide, "Annotating your objects".

pub mod delete;
pub mod get;
pub mod list;
pub mod put;

pub(super) mod copy;

use bytes::Bytes;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::checksum::RequestedChecksum;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lock::wants_bypass;
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_sse::{self as sse, Sealing};
use cairn_storage_api::meta::command::{NewContent, SetAnnotation};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{ObjectAnswer, Wanted};
use cairn_storage_api::meta::record::{
    Attributes, Checksum, ChecksumAlgorithm, ETag, MAX_ANNOTATION_NAME_LEN, VersionRecord,
};
use cairn_storage_base::types::{BucketId, GroupId};
use futures::stream::BoxStream;
use http::{HeaderMap, HeaderName};

use super::conditions::{parse_etag, precondition_failed};
use super::delete_object::BYPASS;
use super::{group, version};

const OBJECT_VERSION_ID: HeaderName = HeaderName::from_static("x-amz-object-version-id");

/// Maximum attempts to change an annotation when the object keeps being replaced concurrently.
const ATTEMPTS: usize = 4;

/// A consistent snapshot of some of a version's annotations.
struct Page {
    group: GroupId,
    object: VersionRecord,
    entries: Vec<(String, ObjectAnswer)>,
    more: bool,
}

impl Page {
    /// Reads the annotations whose names start with `prefix` and sort after `after`. With `with_bytes`, returns at most
    /// one annotation, together with its text or the location of its text.
    async fn read(access: &Access, prefix: &str, after: &str, limit: u32, with_bytes: bool) -> Result<Self, S3Error> {
        let which = access.version().which()?;
        let query = |bucket| {
            let (key, prefix, after) = (access.key().to_owned(), prefix.to_owned(), after.to_owned());
            queries::Annotations { bucket, key, which, prefix, after, limit, with_bytes }
        };
        match access.read(query).await? {
            (entry, Ok((object, queries::Page { entries, more }))) => {
                Ok(Self { group: entry.group, object: *object, entries, more })
            }
            (_, Err(marker)) => Err(version::missing(access, marker).await),
        }
    }
}

/// The parameters of a request that puts or deletes an annotation.
struct Change<'a> {
    access: &'a Access,
    name: String,
    /// The ETag that the object must have.
    if_match: Option<String>,
    bypass: bool,
}

impl<'a> Change<'a> {
    async fn admit(access: &'a Access, request: &Request) -> Result<Self, S3Error> {
        let name = name_in(request)?.to_owned();
        let if_match = request.headers.get("x-amz-object-if-match");
        let if_match = if_match.map(|etag| String::from_utf8_lossy(etag.as_bytes()).into_owned());
        if if_match.is_some() {
            // The result reveals whether the ETag matches, so it requires read permission.
            access.admit_to_read_version(access.key(), access.version()).await?;
        }
        let bypass = wants_bypass(&request.headers);
        if bypass {
            access.also(BYPASS, access.key()).await?;
        }
        Ok(Self { access, name, if_match, bypass })
    }

    /// Returns the object version to annotate, if it meets `x-amz-object-if-match`. The command that changes the
    /// annotation names that version, whose ETag never changes, so the precondition still holds when the command is
    /// applied.
    async fn object(&self) -> Result<VersionRecord, S3Error> {
        let object = group::get(self.access, Wanted::Nothing).await?.1.record;
        let holds = self.if_match.as_ref().is_none_or(|etag| etag == "*" || parse_etag(etag) == Some(object.etag));
        if holds { Ok(object) } else { Err(precondition_failed("x-amz-object-if-match")) }
    }

    fn command(&self, bucket: BucketId, object: &VersionRecord, content: Option<NewContent>) -> SetAnnotation {
        SetAnnotation {
            bucket,
            key: self.access.key().to_owned(),
            version: object.version,
            while_current: *self.access.version() == Version::Current,
            name: self.name.clone(),
            content,
            bypass: self.bypass,
        }
    }
}

/// The content of an annotation that has yet to be stored.
struct Text {
    bytes: BoxStream<'static, Result<Bytes, S3Error>>,
    len: u64,
    algorithm: ChecksumAlgorithm,
    may_inline: bool,
}

impl Text {
    /// Encrypts and stores the text. Also returns its unencrypted checksum.
    async fn store(self, access: &Access, sealing: &Sealing) -> Result<(NewContent, Option<Checksum>), S3Error> {
        let (data, group) = (access.gateway().data(), access.entry().group);
        let (asked, key) = (RequestedChecksum::computed(self.algorithm), Some(sealing.key()));
        let stored = data.store_stream(group, self.bytes, self.len, asked, self.may_inline, key.clone()).await?;
        let content = NewContent {
            size: stored.size,
            etag: ETag { md5: stored.md5, parts: None },
            checksum: sse::kept_checksum(key.as_ref(), stored.checksum.as_ref())?,
            attributes: sse::kept(Some(sealing), Attributes::default(), stored.seal)?,
            body: stored.body,
        };
        Ok((content, stored.checksum))
    }
}

/// Returns the validated `annotationName` query parameter.
///
/// # Errors
/// `AnnotationNameTooLong`, `InvalidAnnotationName`.
fn name_in(request: &Request) -> Result<&str, S3Error> {
    let name = request.query.get("annotationName").unwrap_or_default();
    let starts = |start: &str| name.get(..start.len()).is_some_and(|own| own.eq_ignore_ascii_case(start));
    if name.len() > MAX_ANNOTATION_NAME_LEN {
        return Err(Code::AnnotationNameTooLong.into());
    }
    if name.trim().is_empty() || starts("aws") || starts("s3") || !is_printable(name) {
        return Err(Code::InvalidAnnotationName.into());
    }
    Ok(name)
}

fn is_printable(name: &str) -> bool {
    !name.contains(char::is_control) && cairn_gateway_protocol::xml::can_carry(name)
}

fn insert_version(headers: &mut HeaderMap, access: &Access, object: &VersionRecord) {
    version::insert(headers, OBJECT_VERSION_ID, &access.found(), (object.version, object.null));
}
