//! Copies objects that are too large for CopyObject. Each request does one UploadPartCopy, and the page carries the
//! progress.
//!
//! Objects with annotations are rejected. The user must be allowed to read the source's tags, to list its annotations
//! and, for SSE-S3, to read the destination's encryption settings. Closing the page leaves an incomplete upload.

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_core::encryption;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::copy_source::MAX_COPY_LEN;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;
use http::{HeaderMap, Method};
use serde::{Deserialize, Serialize};

use super::copy::{header, keep_storage, with_source};
use super::metadata;
use crate::ConsoleRequest;
use crate::language::t;

/// Returns the maximum bytes that one request copies. The form's `part-size` may lower this limit as far as S3's
/// minimum part size.
pub(super) fn part_len(visit: &ConsoleRequest) -> u64 {
    visit.field("part-size").parse::<u64>().unwrap_or(MAX_COPY_LEN).clamp(5 << 20, MAX_COPY_LEN)
}

pub(super) fn size(head: &HeaderMap) -> u64 {
    header(head, "content-length").parse().unwrap_or_default()
}

/// The state of a multipart copy in progress, which the progress page carries between requests. Forging it gains
/// nothing, because each S3 call is authorized.
#[derive(Serialize, Deserialize)]
pub(super) struct Upload {
    pub source_key: String,
    source_etag: String,
    id: String,
    part_etags: Vec<String>,
}

impl Upload {
    /// Starts a multipart upload at `to`, with the source's metadata, tags and encryption settings.
    ///
    /// # Errors
    /// `PreconditionFailed` if the destination exists; `NotImplemented` if the source has annotations, which would be
    /// lost.
    pub async fn begin(
        visit: &ConsoleRequest,
        (bucket, key): (&str, &str),
        to: (&str, &str),
        head: &HeaderMap,
    ) -> Result<Self, S3Error> {
        if visit.call(Call::new(Method::HEAD, to.0, to.1)).await.is_ok() {
            return Err(Code::PreconditionFailed.into());
        }
        if visit.read(Call::get(bucket, key).with("annotation", "")).await?.get("AnnotationCount") != "0" {
            return Err(S3Error::with(
                Code::NotImplemented,
                t("An object of this size cannot be copied with its annotations."),
            ));
        }
        let mut create = keep_storage(Call::new(Method::POST, to.0, to.1).with("uploads", ""), head);
        for (name, text) in metadata::pairs(&metadata::document(head)) {
            create = create.text(&name, text)?;
        }
        let tagging = visit.read(Call::get(bucket, key).with("tagging", "")).await?;
        let mut tags = Vec::new();
        for tag in tagging.all("TagSet").flat_map(|set| &set.children) {
            tags.push(format!("{}={}", uri_encode(tag.get("Key")), uri_encode(tag.get("Value"))));
        }
        if !tags.is_empty() {
            create = create.text("x-amz-tagging", &tags.join("&"))?;
        }
        // As with CopyObject, an encrypted object stays encrypted, and the bucket's KMS key takes precedence.
        if header(head, encryption::SSE) == "AES256" {
            let setting = visit.find(Call::get(to.0, "").with("encryption", "")).await?.unwrap_or_default();
            let default = setting.find("Rule").and_then(|rule| rule.find("ApplyServerSideEncryptionByDefault"));
            if default.is_none_or(|default| default.get("SSEAlgorithm") == "AES256") {
                create = create.text(encryption::SSE, "AES256")?;
            }
        }
        let id = visit.read(create).await?.get("UploadId").to_owned();
        Ok(Self {
            source_key: key.to_owned(),
            source_etag: header(head, "etag").to_owned(),
            id,
            part_etags: Vec::new(),
        })
    }

    /// Copies the next part of the source that `head` describes. Returns whether that completed the upload.
    ///
    /// # Errors
    /// `OperationAborted` if the source has changed since the first part; `PreconditionFailed` if the destination has
    /// been created meanwhile.
    pub async fn advance(
        &mut self,
        visit: &ConsoleRequest,
        bucket: &str,
        to: (&str, &str),
        head: &HeaderMap,
    ) -> Result<bool, S3Error> {
        let first = part_len(visit).saturating_mul(self.part_etags.len() as u64);
        let end = first.saturating_add(part_len(visit)).min(size(head));
        if header(head, "etag") != self.source_etag || first >= end {
            return Err(Code::OperationAborted.into());
        }
        let part = self.call(Method::PUT, to).with("partNumber", (self.part_etags.len() + 1).to_string());
        let part = part.text("x-amz-copy-source-range", &format!("bytes={first}-{}", end - 1))?;
        let copied = visit.read(with_source(part, (bucket, self.source_key.as_str(), ""), head)?).await?;
        self.part_etags.push(copied.get("ETag").to_owned());
        if end < size(head) {
            return Ok(false);
        }
        let mut parts = Document::new("CompleteMultipartUpload");
        for (index, etag) in self.part_etags.iter().enumerate() {
            parts.open("Part").display("PartNumber", index + 1).text("ETag", etag).close();
        }
        visit.read(self.call(Method::POST, to).text("if-none-match", "*")?.send(parts.finish())).await?;
        Ok(true)
    }

    /// Aborts the upload, ignoring errors: the user should see the error that caused the abort.
    pub async fn abort(&self, visit: &ConsoleRequest, to: (&str, &str)) {
        let _ = visit.read(self.call(Method::DELETE, to)).await;
    }

    fn call(&self, method: Method, to: (&str, &str)) -> Call {
        Call::new(method, to.0, to.1).with("uploadId", self.id.as_str())
    }
}
