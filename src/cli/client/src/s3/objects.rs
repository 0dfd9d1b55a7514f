//! Operations on a single object.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use aws_sdk_s3::presigning::PresigningConfig;
use aws_sdk_s3::primitives::{DateTime, DateTimeFormat};
use aws_sdk_s3::types::{
    ChecksumAlgorithm, ChecksumMode, ChecksumType, CompletedMultipartUpload, CompletedPart, MetadataDirective,
};
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{ClientWriteCondition, RemoteHead, RemoteObject, SentPart, WriteAttributes, require_size, require_time};
use crate::checksum::{ClientChecksum, ClientChecksumAlgorithm, Crc64};
use crate::error::has_http_status;
use crate::limits::MAX_PARTS;
use crate::pipe::PartBuffer;

const URI_ESCAPE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

// These are macros because the SDK's request builders have these methods in common, but share no trait.
macro_rules! request {
    ($object:ident.$operation:ident) => {
        $object.store.client.$operation().bucket(&$object.bucket).key($object.stored_key()?)
    };
    ($object:ident.$operation:ident, $attributes:ident) => {
        request!($object.$operation)
            .set_content_type($attributes.content_type.clone())
            .set_content_encoding($attributes.content_encoding.clone())
            .set_content_language($attributes.content_language.clone())
            .set_content_disposition($attributes.content_disposition.clone())
            .set_cache_control($attributes.cache_control.clone())
            .set_expires($attributes.expiry())
            .set_website_redirect_location($attributes.website_redirect.clone())
            .set_storage_class($attributes.storage_class.as_deref().map(Into::into))
            .set_server_side_encryption($attributes.server_side_encryption.as_deref().map(Into::into))
            .set_ssekms_key_id($attributes.kms_key_id.clone())
            .set_metadata(Some($attributes.metadata.clone().into_iter().collect()))
    };
}

macro_rules! with_condition {
    ($condition:ident, $request:expr) => {
        match $condition {
            ClientWriteCondition::Any => $request,
            ClientWriteCondition::Absent => $request.if_none_match("*"),
            ClientWriteCondition::ETag(etag) => $request.if_match(etag),
        }
    };
}

impl WriteAttributes {
    fn expiry(&self) -> Option<DateTime> {
        DateTime::from_str(self.expires.as_ref()?, DateTimeFormat::HttpDate).ok()
    }

    fn tagging_header(&self) -> Option<String> {
        let pairs = self.tags.iter().map(|(name, value)| format!("{}={}", percent_encode(name), percent_encode(value)));
        pairs.reduce(|all, pair| format!("{all}&{pair}"))
    }
}

fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, URI_ESCAPE_SET).to_string()
}

fn parse_crc64(text: Option<String>) -> Option<Crc64> {
    Crc64::parse(&text?)
}

fn range_header(range: &Range<u64>) -> String {
    format!("bytes={}-{}", range.start, range.end.saturating_sub(1))
}

impl RemoteObject {
    pub async fn head(&self) -> Result<RemoteHead> {
        self.head_object_or_part(None).await
    }

    pub async fn head_if_exists(&self) -> Result<Option<RemoteHead>> {
        match self.head().await {
            Err(error) if has_http_status(&error, 404) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Sends HeadObject for the whole object or, given a part number and the object's ETag, for that part.
    pub async fn head_object_or_part(&self, part: Option<(u16, &str)>) -> Result<RemoteHead> {
        let request = request!(self.head_object)
            .set_version_id(self.version.clone())
            .set_part_number(part.map(|(number, _)| number.into()))
            .set_if_match(part.map(|(_, etag)| etag.to_owned()))
            .checksum_mode(ChecksumMode::Enabled);
        let head = self.store.send_and_map_error(request.send()).await?;
        let etag = head.e_tag.context("the response has no ETag: is this an S3 endpoint?")?;
        let checksums = [
            (ClientChecksumAlgorithm::Crc64Nvme, head.checksum_crc64_nvme),
            (ClientChecksumAlgorithm::Crc32C, head.checksum_crc32_c),
            (ClientChecksumAlgorithm::Crc32, head.checksum_crc32),
            (ClientChecksumAlgorithm::Sha1, head.checksum_sha1),
            (ClientChecksumAlgorithm::Sha256, head.checksum_sha256),
            (ClientChecksumAlgorithm::Sha512, head.checksum_sha512),
            (ClientChecksumAlgorithm::Md5, head.checksum_md5),
        ];
        let checksum =
            checksums.into_iter().find_map(|(algorithm, value)| Some(ClientChecksum { algorithm, value: value? }));
        // With server-side encryption, an ETag may look like an MD5 without being one.
        let checksum = checksum.or(ClientChecksum::from_etag(&etag).filter(|_| head.server_side_encryption.is_none()));
        let attributes = Box::new(WriteAttributes {
            content_type: head.content_type,
            content_encoding: head.content_encoding,
            content_language: head.content_language,
            content_disposition: head.content_disposition,
            cache_control: head.cache_control,
            expires: head.expires_string,
            website_redirect: head.website_redirect_location,
            storage_class: head.storage_class.map(|class| class.as_str().to_owned()),
            server_side_encryption: head.server_side_encryption.map(|kind| kind.as_str().to_owned()),
            kms_key_id: head.ssekms_key_id,
            metadata: head.metadata.into_iter().flatten().collect(),
            tags: BTreeMap::new(),
        });
        let size = require_size(head.content_length)?;
        let modified = require_time(head.last_modified)?;
        Ok(RemoteHead {
            size,
            modified,
            etag,
            version: head.version_id,
            checksum,
            has_tags: head.tag_count > Some(0),
            attributes,
        })
    }

    /// Returns the attributes in `head` together with the object's tags.
    pub async fn fetch_attributes(&self, head: &RemoteHead) -> Result<WriteAttributes> {
        let mut attributes = *head.attributes.clone();
        if head.has_tags {
            let request = request!(self.get_object_tagging).set_version_id(self.version.clone());
            let tags = self.store.send_and_map_error(request.send()).await?.tag_set;
            attributes.tags = tags.into_iter().map(|tag| (tag.key, tag.value)).collect();
        }
        Ok(attributes)
    }

    /// Downloads a non-empty byte range. Fails unless the object still has `etag` and the whole range arrives.
    pub async fn get_range(&self, etag: &str, range: &Range<u64>) -> Result<Bytes> {
        let request = request!(self.get_object).set_version_id(self.version.clone());
        let mut response =
            self.store.send_and_map_error(request.if_match(etag).range(range_header(range)).send()).await?;
        ensure!(response.e_tag().is_none_or(|actual| actual == etag), "the object was changed concurrently; try again");
        let len = usize::try_from(range.end - range.start)?;
        let mut bytes = PartBuffer::default();
        bytes.reserve(len)?;
        while let Some(data) = response.body.try_next().await.context("the response was truncated")? {
            ensure!(bytes.0.len() + data.len() <= len, "the store sent more than the requested range of {len} bytes");
            bytes.0.extend_from_slice(&data);
        }
        ensure!(bytes.0.len() == len, "the response was truncated");
        Ok(Bytes::from_owner(bytes))
    }

    /// Returns the values of the CRC64NVME and Content-MD5 headers for a body. Only one is set, as `--content-md5`
    /// selects.
    fn checksum_headers(&self, bytes: &[u8], crc: Crc64) -> (Option<String>, Option<String>) {
        match self.store.content_md5 {
            true => (None, Some(ClientChecksum::compute(ClientChecksumAlgorithm::Md5, bytes).value)),
            false => (Some(crc.to_base64()), None),
        }
    }

    fn checksum_algorithm(&self) -> Option<ChecksumAlgorithm> {
        (!self.store.content_md5).then_some(ChecksumAlgorithm::Crc64Nvme)
    }

    /// Uploads the object in one request. Returns whether the store confirmed the checksum.
    pub async fn put(
        &self,
        bytes: Bytes,
        attributes: &WriteAttributes,
        condition: &ClientWriteCondition,
    ) -> Result<bool> {
        let crc = Crc64::compute(&bytes);
        let (crc_header, md5) = self.checksum_headers(&bytes, crc);
        let request = request!(self.put_object, attributes)
            .set_tagging(attributes.tagging_header())
            .set_checksum_crc64_nvme(crc_header)
            .set_content_md5(md5)
            .body(bytes.into());
        let response = self.store.send_and_map_error(with_condition!(condition, request).send()).await?;
        Ok(Crc64::verify_if_known(Some(crc), parse_crc64(response.checksum_crc64_nvme))?)
    }

    fn copy_source_header(&self) -> Result<String> {
        let version = self
            .version
            .as_ref()
            .map(|version_id| format!("?versionId={}", percent_encode(version_id)))
            .unwrap_or_default();
        Ok(format!("{}/{}{version}", self.bucket, percent_encode(&self.stored_key()?)))
    }

    /// Copies `source`, with its tags, to this object within the store. Returns whether the copy has the source's
    /// checksum or ETag.
    pub async fn copy_from(
        &self,
        source: &Self,
        head: &RemoteHead,
        attributes: &WriteAttributes,
        condition: &ClientWriteCondition,
    ) -> Result<bool> {
        let request = request!(self.copy_object, attributes)
            .metadata_directive(MetadataDirective::Replace)
            .copy_source(source.copy_source_header()?)
            .copy_source_if_match(&head.etag);
        let response = self.store.send_and_map_error(with_condition!(condition, request).send()).await?;
        let copy = response.copy_object_result.context("the store did not confirm the copy")?;
        Ok(Crc64::verify_if_known(head.crc64(), parse_crc64(copy.checksum_crc64_nvme))?
            || copy.e_tag.as_ref() == Some(&head.etag))
    }

    /// Deletes the object. If `etag` is given, the object is deleted only if it still has that ETag.
    pub async fn delete(&self, etag: Option<String>) -> Result<()> {
        let request = request!(self.delete_object).set_version_id(self.version.clone()).set_if_match(etag);
        self.store.send_and_map_error(request.send()).await.map(drop)
    }

    /// Returns a presigned URL for GET or, with `upload`, for PUT.
    pub async fn presign(&self, upload: bool, expires: Duration) -> Result<String> {
        let config = PresigningConfig::expires_in(expires)?;
        let signing = match upload {
            true => self.store.send_and_map_error(request!(self.put_object).presigned(config)),
            false => self.store.send_and_map_error(request!(self.get_object).presigned(config)),
        };
        Ok(signing.await?.uri().to_owned())
    }

    /// Starts a multipart upload and returns its ID.
    pub async fn create_upload(&self, attributes: &WriteAttributes) -> Result<String> {
        let request = request!(self.create_multipart_upload, attributes)
            .set_tagging(attributes.tagging_header())
            .set_checksum_algorithm(self.checksum_algorithm())
            .set_checksum_type(self.checksum_algorithm().map(|_| ChecksumType::FullObject));
        self.store.send_and_map_error(request.send()).await?.upload_id.context("the response has no upload ID")
    }

    pub async fn upload_part(&self, upload_id: &str, number: i32, bytes: Bytes, crc: Crc64) -> Result<SentPart> {
        let size = bytes.len() as u64;
        let (crc_header, md5) = self.checksum_headers(&bytes, crc);
        let request = request!(self.upload_part)
            .upload_id(upload_id)
            .part_number(number)
            .set_checksum_crc64_nvme(crc_header)
            .set_content_md5(md5)
            .body(bytes.into());
        let etag = self.store.send_and_map_error(request.send()).await?.e_tag.context("the response has no ETag")?;
        Ok(SentPart { number, size, etag, crc64: Some(crc) })
    }

    pub async fn copy_part(
        &self,
        upload_id: &str,
        number: i32,
        source: &Self,
        etag: &str,
        range: Range<u64>,
    ) -> Result<SentPart> {
        let request = request!(self.upload_part_copy)
            .upload_id(upload_id)
            .part_number(number)
            .copy_source(source.copy_source_header()?)
            .copy_source_if_match(etag)
            .copy_source_range(range_header(&range));
        let copy = self
            .store
            .send_and_map_error(request.send())
            .await?
            .copy_part_result
            .context("the store did not confirm the copy")?;
        let etag = copy.e_tag.context("the response has no ETag")?;
        Ok(SentPart { number, size: range.end - range.start, etag, crc64: parse_crc64(copy.checksum_crc64_nvme) })
    }

    /// Returns the uploaded parts by part number.
    pub async fn list_parts(&self, upload_id: &str) -> Result<BTreeMap<i32, SentPart>> {
        let mut parts = BTreeMap::new();
        let mut marker = None;
        loop {
            let request = request!(self.list_parts).upload_id(upload_id).set_part_number_marker(marker);
            let page = self.store.send_and_map_error(request.send()).await?;
            let previous_count = parts.len();
            for part in page.parts.into_iter().flatten() {
                let (number, etag) = part.part_number.zip(part.e_tag).context("a part has no number or no ETag")?;
                parts.insert(
                    number,
                    SentPart {
                        number,
                        size: require_size(part.size)?,
                        etag,
                        crc64: parse_crc64(part.checksum_crc64_nvme),
                    },
                );
            }
            if page.is_truncated != Some(true) || parts.len() == previous_count || parts.len() as u64 >= MAX_PARTS {
                return Ok(parts);
            }
            marker = page.next_part_number_marker;
        }
    }

    /// Completes an upload from `parts`, which must be in order. Returns whether the store confirmed the checksum.
    pub async fn complete_upload(
        &self,
        upload_id: &str,
        parts: &[SentPart],
        condition: &ClientWriteCondition,
    ) -> Result<bool> {
        let object_crc = SentPart::combine_crcs(Crc64::default(), parts);
        let crc_header = |crc: Option<Crc64>| self.checksum_algorithm().and(crc).map(Crc64::to_base64);
        let parts = parts.iter().map(|part| {
            let builder = CompletedPart::builder().part_number(part.number).e_tag(&part.etag);
            builder.set_checksum_crc64_nvme(crc_header(part.crc64)).build()
        });
        let request = request!(self.complete_multipart_upload)
            .upload_id(upload_id)
            .multipart_upload(CompletedMultipartUpload::builder().set_parts(Some(parts.collect())).build())
            .set_checksum_type(crc_header(object_crc).map(|_| ChecksumType::FullObject))
            .set_checksum_crc64_nvme(crc_header(object_crc));
        let response = self.store.send_and_map_error(with_condition!(condition, request).send()).await?;
        Ok(Crc64::verify_if_known(object_crc, parse_crc64(response.checksum_crc64_nvme))?)
    }

    /// Aborts an upload. Succeeds if the upload no longer exists.
    pub async fn abort_upload(&self, upload_id: &str) -> Result<()> {
        match self.store.send_and_map_error(request!(self.abort_multipart_upload).upload_id(upload_id).send()).await {
            Err(error) if !has_http_status(&error, 404) => Err(error),
            _ => Ok(()),
        }
    }
}

impl SentPart {
    /// Returns the CRC of the data that `prefix_crc` covers followed by `parts`, or `None` if a part has no CRC.
    pub fn combine_crcs(prefix_crc: Crc64, parts: &[Self]) -> Option<Crc64> {
        parts.iter().try_fold(prefix_crc, |object_crc, part| Some(object_crc.combine(part.crc64?, part.size)))
    }
}
