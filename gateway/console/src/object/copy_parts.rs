//! Copies objects that are too large for CopyObject. Each request does one UploadPartCopy, and the page carries the
//! progress.
//!
//! Objects with annotations are rejected. The user must be allowed to read the source's tags, to list its annotations
//! and, for SSE-S3, to read the destination's encryption settings. Closing the page leaves an incomplete upload.

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_core::encryption;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::copy_source::MAX_COPY_LEN;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;
use http::{HeaderMap, Method};
use serde::{Deserialize, Serialize};

use super::copy::{ObjectAddress, header_text, with_copy_source, with_source_class_kms_and_redirect};
use super::metadata;
use crate::ConsoleRequest;
use crate::language::t;

/// Returns the maximum bytes that one request copies. The form's `part-size` may lower this limit as far as S3's
/// minimum part size.
pub(super) fn copy_part_len(request: &ConsoleRequest) -> u64 {
    request.form_field_or_empty("part-size").parse::<u64>().unwrap_or(MAX_COPY_LEN).clamp(5 << 20, MAX_COPY_LEN)
}

pub(super) fn content_length(head: &HeaderMap) -> u64 {
    header_text(head, "content-length").parse().unwrap_or_default()
}

/// The state of a multipart copy in progress, which the progress page carries between requests. Forging it gains
/// nothing, because each S3 call is authorized.
#[derive(Serialize, Deserialize)]
pub(super) struct MultipartCopy {
    pub source_key: String,
    source_etag: String,
    id: String,
    part_etags: Vec<String>,
}

impl MultipartCopy {
    /// Starts a multipart upload at `destination`, with the source's metadata, tags and encryption settings.
    ///
    /// # Errors
    /// `PreconditionFailed` if the destination exists; `NotImplemented` if the source has annotations, which would be
    /// lost.
    pub async fn begin(
        request: &ConsoleRequest,
        ObjectAddress { bucket, key }: ObjectAddress<'_>,
        destination: ObjectAddress<'_>,
        head: &HeaderMap,
    ) -> Result<Self, S3Error> {
        if request.call_s3(S3Call::new(Method::HEAD, destination.bucket, destination.key)).await.is_ok() {
            return Err(Code::PreconditionFailed.into());
        }
        if request
            .call_s3_xml(S3Call::get(bucket, key).with_query("annotation", ""))
            .await?
            .child_text("AnnotationCount")
            != "0"
        {
            return Err(S3Error::with_message(
                Code::NotImplemented,
                t("An object of this size cannot be copied with its annotations."),
            ));
        }
        let mut create = with_source_class_kms_and_redirect(
            S3Call::new(Method::POST, destination.bucket, destination.key).with_query("uploads", ""),
            head,
        );
        for (name, text) in metadata::document_to_headers(&metadata::metadata_to_document(head)) {
            create = create.try_with_header(&name, text)?;
        }
        let tagging = request.call_s3_xml(S3Call::get(bucket, key).with_query("tagging", "")).await?;
        let mut tags = Vec::new();
        for tag in tagging.children_named("TagSet").flat_map(|set| &set.children) {
            tags.push(format!("{}={}", uri_encode(tag.child_text("Key")), uri_encode(tag.child_text("Value"))));
        }
        if !tags.is_empty() {
            create = create.try_with_header("x-amz-tagging", &tags.join("&"))?;
        }
        // As with CopyObject, an encrypted object stays encrypted, and the bucket's KMS key takes precedence.
        if header_text(head, encryption::SSE_HEADER) == "AES256" {
            let setting = request
                .call_s3_optional_xml(S3Call::get(destination.bucket, "").with_query("encryption", ""))
                .await?
                .unwrap_or_default();
            let default = setting.child("Rule").and_then(|rule| rule.child("ApplyServerSideEncryptionByDefault"));
            if default.is_none_or(|default| default.child_text("SSEAlgorithm") == "AES256") {
                create = create.try_with_header(encryption::SSE_HEADER, "AES256")?;
            }
        }
        let id = request.call_s3_xml(create).await?.child_text("UploadId").to_owned();
        Ok(Self {
            source_key: key.to_owned(),
            source_etag: header_text(head, "etag").to_owned(),
            id,
            part_etags: Vec::new(),
        })
    }

    /// Copies the next part of the source that `head` describes. Returns whether that completed the upload.
    ///
    /// # Errors
    /// `OperationAborted` if the source has changed since the first part; `PreconditionFailed` if the destination has
    /// been created meanwhile.
    pub async fn copy_part_and_complete_if_last(
        &mut self,
        request: &ConsoleRequest,
        bucket: &str,
        destination: ObjectAddress<'_>,
        head: &HeaderMap,
    ) -> Result<bool, S3Error> {
        let first_byte = copy_part_len(request).saturating_mul(self.part_etags.len() as u64);
        let end = first_byte.saturating_add(copy_part_len(request)).min(content_length(head));
        if header_text(head, "etag") != self.source_etag || first_byte >= end {
            return Err(Code::OperationAborted.into());
        }
        let part = self
            .upload_call(Method::PUT, destination)
            .with_query("partNumber", (self.part_etags.len() + 1).to_string());
        let part = part.try_with_header("x-amz-copy-source-range", &format!("bytes={first_byte}-{}", end - 1))?;
        let source = ObjectAddress { bucket, key: &self.source_key };
        let copied = request.call_s3_xml(with_copy_source(part, source, "", head)?).await?;
        self.part_etags.push(copied.child_text("ETag").to_owned());
        if end < content_length(head) {
            return Ok(false);
        }
        let mut parts = XmlDocument::new("CompleteMultipartUpload");
        for (index, etag) in self.part_etags.iter().enumerate() {
            parts.open("Part").display_element("PartNumber", index + 1).text_element("ETag", etag).close();
        }
        request
            .call_s3_xml(
                self.upload_call(Method::POST, destination)
                    .try_with_header("if-none-match", "*")?
                    .with_document(parts.finish()),
            )
            .await?;
        Ok(true)
    }

    /// Aborts the upload, ignoring errors: the user should see the error that caused the abort.
    pub async fn abort(&self, request: &ConsoleRequest, destination: ObjectAddress<'_>) {
        let _ = request.call_s3_xml(self.upload_call(Method::DELETE, destination)).await;
    }

    fn upload_call(&self, method: Method, destination: ObjectAddress<'_>) -> S3Call {
        S3Call::new(method, destination.bucket, destination.key).with_query("uploadId", self.id.as_str())
    }
}
