//! Copies annotations for CopyObject: reads the source's annotations and re-encrypts them for the copy. The command
//! that creates the copy includes the annotations, so the copy either has all of them or is not created.

use cairn_gateway_core::gate::Access;
use cairn_gateway_data::{Protection, Since, aged};
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::params::has_directive;
use cairn_gateway_sse::{Annotated, Opened, Sealing};
use cairn_storage_api::meta::command::{NewBody, NewContent};
use cairn_storage_api::meta::record::{AnnotationSet, VersionRecord};
use http::HeaderMap;

use super::{Page, Text};
use crate::object::locate;

const DIRECTIVE: &str = "x-amz-object-annotation-directive";

/// Maximum total bytes of annotation text inlined in the command that creates the copy. Annotations that do not fit are
/// stored in chunks, however short they are.
const MAX_INLINE_LEN: u64 = 32 << 10;

/// Returns whether the request asks to copy the source's annotations.
///
/// # Errors
/// `InvalidArgument` for a directive that is neither `COPY` nor `EXCLUDE`.
pub fn are_wanted(headers: &HeaderMap) -> Result<bool, S3Error> {
    Ok(!has_directive(headers, DIRECTIVE, "annotation", "EXCLUDE")?)
}

/// Authorizes copying annotations from `source` to `target`. Conditions on the source's tags are evaluated on the next
/// query of the source.
///
/// # Errors
/// `AccessDenied`.
pub async fn admit(source: &Access, target: &Access) -> Result<(), S3Error> {
    let action = match source.version() {
        Version::Current => "s3:GetObjectAnnotation",
        Version::Null | Version::Id(_) => "s3:GetObjectVersionAnnotation",
    };
    source.also(action, source.key()).await?;
    target.admit_with_new("s3:PutObjectAnnotation").await
}

/// Annotations that have been stored but are not yet attached to a version.
pub struct Copied {
    annotations: Vec<(String, NewContent)>,
    sealing: Sealing,
    /// A time before the first annotation was stored, which gives the age of the annotations' chunks at
    /// commit.
    since: Since,
    protections: Vec<Protection>,
}

impl Copied {
    /// Stores the annotations of `object` for a copy encrypted with `sealing`. Call [`admit`] first, which authorizes
    /// this. Returns `None` if the source changed in the meantime.
    ///
    /// # Errors
    /// `AccessDenied`, `InvalidRequest` for an SSE-C copy, or any read or write error.
    pub async fn store(
        (source, object): (&Access, &VersionRecord),
        (target, sealing): (&Access, Option<&Sealing>),
    ) -> Result<Option<Self>, S3Error> {
        let from = Annotated::open(source, object).await?;
        let sealing = Annotated::new(sealing)?.sealing(target).await?;
        let mut copied = Self { annotations: Vec::new(), sealing, since: Since::now(), protections: Vec::new() };
        let mut inline_left = MAX_INLINE_LEN;
        loop {
            let after = copied.annotations.last().map_or("", |(name, _)| name);
            let mut page = Page::read(source, "", after, 1, true).await?;
            if AnnotationSet::of(&page.object.attributes) != AnnotationSet::of(&object.attributes) {
                return Ok(None);
            }
            let Some((name, annotation)) = page.entries.pop() else { return Ok(Some(copied)) };
            let Opened { record, bytes, key, .. } = from.open_annotation(source, annotation).await?;
            let text = Text {
                bytes: locate::find(&record, bytes, key)?.stream(source.gateway().data(), page.group),
                len: record.size,
                algorithm: record.checksum.map_or(checksum::DEFAULT, |checksum| checksum.algorithm),
                may_inline: record.size <= inline_left,
            };
            let (content, _) = text.store(target, &copied.sealing).await?;
            if matches!(content.body, NewBody::Inline { .. }) {
                inline_left = inline_left.saturating_sub(content.size);
            }
            copied.protections.extend(target.gateway().data().protect(target.entry().group, &content.body));
            copied.annotations.push((name, content));
        }
    }

    /// Returns the annotations for a command about to be sent, with the age of their chunks brought up to date. Returns
    /// `None` if the target bucket or its encryption settings changed since the annotations were stored.
    pub fn now(&self, target: &Access) -> Option<Vec<(String, NewContent)>> {
        let is_same = target.found().entry.id == target.entry().id && self.sealing.holds(target);
        let now = |(name, content): &(String, NewContent)| {
            (name.clone(), NewContent { body: aged(&content.body, &self.since), ..content.clone() })
        };
        is_same.then(|| self.annotations.iter().map(now).collect())
    }
}
