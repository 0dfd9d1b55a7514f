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
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::checksum::RequestedChecksum;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lock::requests_governance_bypass;
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_sse::{self as sse, ObjectEncryption};
use cairn_storage_api::meta::command::{NewContent, SetAnnotation};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{ByteSelection, LocatedObject};
use cairn_storage_api::meta::record::{
    Checksum, ChecksumAlgorithm, ETag, MAX_ANNOTATION_NAME_LEN, ObjectAttributes, VersionRecord,
};
use cairn_storage_base::types::{BucketId, GroupId};
use futures::stream::BoxStream;
use http::{HeaderMap, HeaderName};

use super::conditions::{parse_etag, precondition_failed_error};
use super::delete_object::BYPASS_GOVERNANCE_ACTION;
use super::{metadata, version};

const OBJECT_VERSION_ID: HeaderName = HeaderName::from_static("x-amz-object-version-id");

/// Maximum attempts to change an annotation when the object keeps being replaced concurrently.
const MAX_ATTEMPTS: usize = 4;

/// A consistent snapshot of some of a version's annotations.
struct AnnotationPage {
    group: GroupId,
    object: VersionRecord,
    entries: Vec<(String, LocatedObject)>,
    is_truncated: bool,
}

impl AnnotationPage {
    /// Reads the annotations whose names start with `prefix` and sort after `after`. With `with_bytes`, returns at most
    /// one annotation, together with its text or the location of its text.
    async fn read(
        access: &BucketAccess,
        prefix: &str,
        after: &str,
        limit: u32,
        with_bytes: bool,
    ) -> Result<Self, S3Error> {
        let selector = access.requested_version().to_selector()?;
        let query = |bucket| {
            let key = access.key().to_owned();
            let prefix = prefix.to_owned();
            let after = after.to_owned();
            queries::Annotations { bucket, key, which: selector, prefix, after, limit, with_bytes }
        };
        match access.query_bucket_group(query).await? {
            (entry, Ok((object, queries::ListingPage { entries, more }))) => {
                Ok(Self { group: entry.group, object: *object, entries, is_truncated: more })
            }
            (_, Err(marker)) => Err(version::missing_version_or_denied_error(access, marker).await),
        }
    }
}

/// The parameters of a request that puts or deletes an annotation.
struct AnnotationChange<'a> {
    access: &'a BucketAccess,
    name: String,
    /// The ETag that the object must have.
    if_match: Option<String>,
    bypass_governance: bool,
}

impl<'a> AnnotationChange<'a> {
    async fn parse_and_authorize(access: &'a BucketAccess, request: &GatewayRequest) -> Result<Self, S3Error> {
        let name = parse_annotation_name(request)?.to_owned();
        let if_match = request.headers.get("x-amz-object-if-match");
        let if_match = if_match.map(|etag| String::from_utf8_lossy(etag.as_bytes()).into_owned());
        if if_match.is_some() {
            // The result reveals whether the ETag matches, so it requires read permission.
            access.authorize_read_version(access.key(), access.requested_version()).await?;
        }
        let bypass_governance = requests_governance_bypass(&request.headers);
        if bypass_governance {
            access.authorize_extra_action_on(BYPASS_GOVERNANCE_ACTION, access.key()).await?;
        }
        Ok(Self { access, name, if_match, bypass_governance })
    }

    /// Returns the object version to annotate, if it meets `x-amz-object-if-match`. The command that changes the
    /// annotation names that version, whose ETag never changes, so the precondition still holds when the command is
    /// applied.
    async fn load_object_checking_etag(&self) -> Result<VersionRecord, S3Error> {
        let object = metadata::load_version(self.access, ByteSelection::Nothing).await?.1.record;
        let etag_matches =
            self.if_match.as_ref().is_none_or(|etag| etag == "*" || parse_etag(etag) == Some(object.etag));
        if etag_matches { Ok(object) } else { Err(precondition_failed_error("x-amz-object-if-match")) }
    }

    fn to_command(&self, bucket: BucketId, object: &VersionRecord, content: Option<NewContent>) -> SetAnnotation {
        SetAnnotation {
            bucket,
            key: self.access.key().to_owned(),
            version: object.version,
            while_current: *self.access.requested_version() == RequestedVersion::Current,
            name: self.name.clone(),
            content,
            bypass: self.bypass_governance,
        }
    }
}

/// The content of an annotation that has yet to be stored.
struct AnnotationText {
    bytes: BoxStream<'static, Result<Bytes, S3Error>>,
    len: u64,
    algorithm: ChecksumAlgorithm,
    may_inline: bool,
}

impl AnnotationText {
    /// Encrypts and stores the text. Also returns its unencrypted checksum.
    async fn encrypt_and_store(
        self,
        access: &BucketAccess,
        encryption: &ObjectEncryption,
    ) -> Result<(NewContent, Option<Checksum>), S3Error> {
        let data_path = access.gateway().data_path();
        let group = access.directory_entry().group;
        let requested_checksum = RequestedChecksum::compute_only(self.algorithm);
        let key = Some(encryption.data_key());
        let stored = data_path
            .store_stream(group, self.bytes, self.len, requested_checksum, self.may_inline, key.clone())
            .await?;
        let content = NewContent {
            size: stored.size,
            etag: ETag { md5: stored.md5, parts: None },
            checksum: sse::encrypt_checksum_if_keyed(key.as_ref(), stored.checksum.as_ref())?,
            attributes: sse::encrypt_attributes_if_enabled(Some(encryption), ObjectAttributes::default(), stored.seal)?,
            body: stored.body,
        };
        Ok((content, stored.checksum))
    }
}

/// Returns the validated `annotationName` query parameter.
///
/// # Errors
/// `AnnotationNameTooLong`, `InvalidAnnotationName`.
fn parse_annotation_name(request: &GatewayRequest) -> Result<&str, S3Error> {
    let name = request.query.get("annotationName").unwrap_or_default();
    let has_prefix = |start: &str| name.get(..start.len()).is_some_and(|head| head.eq_ignore_ascii_case(start));
    if name.len() > MAX_ANNOTATION_NAME_LEN {
        return Err(Code::AnnotationNameTooLong.into());
    }
    if name.trim().is_empty() || has_prefix("aws") || has_prefix("s3") || !is_printable(name) {
        return Err(Code::InvalidAnnotationName.into());
    }
    Ok(name)
}

fn is_printable(name: &str) -> bool {
    !name.contains(char::is_control) && cairn_gateway_protocol::xml::is_xml_representable(name)
}

fn insert_object_version_id(headers: &mut HeaderMap, access: &BucketAccess, object: &VersionRecord) {
    version::insert_version_header_if_versioned(
        headers,
        OBJECT_VERSION_ID,
        &access.loaded_bucket(),
        object.version,
        object.null,
    );
}
