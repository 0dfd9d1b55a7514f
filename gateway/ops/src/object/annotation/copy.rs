//! Copies annotations for CopyObject: reads the source's annotations and re-encrypts them for the copy. The command
//! that creates the copy includes the annotations, so the copy either has all of them or is not created.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_data::{AgeTimer, GcProtection, with_current_age};
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::params::directive_equals;
use cairn_gateway_sse::{AnnotationEncryption, DecryptedObject, ObjectEncryption};
use cairn_storage_api::meta::command::{NewBody, NewContent};
use cairn_storage_api::meta::record::{AnnotationSet, VersionRecord};
use http::HeaderMap;

use super::{AnnotationPage, AnnotationText};
use crate::object::locate;

const DIRECTIVE_HEADER: &str = "x-amz-object-annotation-directive";

/// Maximum total bytes of annotation text inlined in the command that creates the copy. Annotations that do not fit are
/// stored in chunks, however short they are.
const MAX_INLINE_LEN: u64 = 32 << 10;

/// Returns whether the request asks to copy the source's annotations.
///
/// # Errors
/// `InvalidArgument` for a directive that is neither `COPY` nor `EXCLUDE`.
pub fn should_copy_annotations(headers: &HeaderMap) -> Result<bool, S3Error> {
    Ok(!directive_equals(headers, DIRECTIVE_HEADER, "annotation", "EXCLUDE")?)
}

/// Authorizes copying annotations from `source` to `target`. Conditions on the source's tags are evaluated on the next
/// query of the source.
///
/// # Errors
/// `AccessDenied`.
pub async fn authorize_annotation_copy(source: &BucketAccess, target: &BucketAccess) -> Result<(), S3Error> {
    let action = match source.requested_version() {
        RequestedVersion::Current => "s3:GetObjectAnnotation",
        RequestedVersion::Null | RequestedVersion::Id(_) => "s3:GetObjectVersionAnnotation",
    };
    source.authorize_extra_action_on(action, source.key()).await?;
    target.authorize_on_new_object("s3:PutObjectAnnotation").await
}

/// Annotations that have been stored but are not yet attached to a version.
pub struct CopiedAnnotations {
    annotations: Vec<(String, NewContent)>,
    encryption: ObjectEncryption,
    /// A time before the first annotation was stored, which gives the age of the annotations' chunks at
    /// commit.
    age_timer: AgeTimer,
    protections: Vec<GcProtection>,
}

impl CopiedAnnotations {
    /// Stores the annotations of `object` for a copy encrypted with `encryption`. Call [`authorize_annotation_copy`]
    /// first, which authorizes this. Returns `None` if the source changed in the meantime.
    ///
    /// # Errors
    /// `AccessDenied`, `InvalidRequest` for an SSE-C copy, or any read or write error.
    pub async fn copy_from_source(
        source: &BucketAccess,
        object: &VersionRecord,
        target: &BucketAccess,
        encryption: Option<&ObjectEncryption>,
    ) -> Result<Option<Self>, S3Error> {
        let source_encryption = AnnotationEncryption::unseal_for_stored_object(source, object).await?;
        let encryption = AnnotationEncryption::for_new_object(encryption)?.for_new_annotation(target).await?;
        let mut copied =
            Self { annotations: Vec::new(), encryption, age_timer: AgeTimer::start(), protections: Vec::new() };
        let mut inline_allowance = MAX_INLINE_LEN;
        loop {
            let after = copied.annotations.last().map_or("", |(name, _)| name);
            let mut page = AnnotationPage::read(source, "", after, 1, true).await?;
            if AnnotationSet::from_attributes(&page.object.attributes)
                != AnnotationSet::from_attributes(&object.attributes)
            {
                return Ok(None);
            }
            let Some((name, annotation)) = page.entries.pop() else { return Ok(Some(copied)) };
            let DecryptedObject { record, bytes, key, .. } =
                source_encryption.decrypt_annotation(source, annotation).await?;
            let text = AnnotationText {
                bytes: locate::to_located_range(&record, bytes, key)?
                    .into_stream(source.gateway().data_path(), page.group),
                len: record.size,
                algorithm: record.checksum.map_or(checksum::DEFAULT_ALGORITHM, |checksum| checksum.algorithm),
                may_inline: record.size <= inline_allowance,
            };
            let (content, _) = text.encrypt_and_store(target, &copied.encryption).await?;
            if matches!(content.body, NewBody::Inline { .. }) {
                inline_allowance = inline_allowance.saturating_sub(content.size);
            }
            copied
                .protections
                .extend(target.gateway().data_path().protect_from_gc(target.directory_entry().group, &content.body));
            copied.annotations.push((name, content));
        }
    }

    /// Returns the annotations for a command about to be sent, with the age of their chunks brought up to date. Returns
    /// `None` if the target bucket or its encryption settings changed since the annotations were stored.
    pub fn to_command_entries(&self, target: &BucketAccess) -> Option<Vec<(String, NewContent)>> {
        let is_unchanged = target.loaded_bucket().entry.id == target.directory_entry().id
            && self.encryption.is_sealing_key_valid(target);
        let with_updated_age = |(name, content): &(String, NewContent)| {
            (name.clone(), NewContent { body: with_current_age(&content.body, &self.age_timer), ..content.clone() })
        };
        is_unchanged.then(|| self.annotations.iter().map(with_updated_age).collect())
    }
}
