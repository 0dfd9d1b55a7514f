//! Checks that a copy has the bytes of its original. Equal multipart ETags do not show that, because an import tells the
//! target which ETag to keep.

use anyhow::{Context, Result, ensure};
use aws_lc_rs::digest::{self, SHA256};
use cairn_cli_common::store::{RemoteRequest, error_status};
use cairn_cli_minio_disks::{ContentHasher, Evidence};
use cairn_gateway_protocol::lineage::{self, CONTENT_ETAG_HEADER, READ_CONTENT_ETAG_HEADER};
use http::{Method, StatusCode};

use super::attributes::VersionRef;
use super::copy::{BucketPair, OverwriteGuard};
use super::list::RemoteVersion;
use super::preserve::lineage_request_headers;

/// How much of a copy is examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckDepth {
    /// The digests that the target computed at the upload suffice, if they yield the original's ETag.
    Digests,
    /// Its bytes are read in any case.
    Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyVerdict {
    Matches(Evidence),
    /// It has other bytes, and the source can supply the right ones.
    Wrong,
    /// A client has deleted or overwritten it since it was listed, or it is another object of the same size and time.
    NoCopy,
    /// The ETag does not confirm it, and only MinIO can read the original, which no import took from its directories.
    Incomparable,
}

/// The context of an error that comes from the target, and not from the source.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the copy")]
pub struct UnreadableCopy;

impl BucketPair {
    /// # Errors
    /// A store cannot supply the bytes that would decide.
    pub async fn check_copy(
        &self,
        key: &str,
        version: &RemoteVersion,
        copy: &RemoteVersion,
        depth: CheckDepth,
    ) -> Result<CopyVerdict> {
        if depth == CheckDepth::Digests && self.is_confirmed_by_digests(key, version, copy).await {
            return Ok(CopyVerdict::Matches(Evidence::ETag));
        }
        let Some(disks) = &self.disks else {
            let mut hash = digest::Context::new(&SHA256);
            if !self.read_copy(key, copy, &mut |bytes| hash.update(bytes)).await? {
                return Ok(CopyVerdict::NoCopy);
            }
            let original = download_and_hash(self.source_version(key, &version.id), version.size).await?;
            return Ok(match (original == hex::encode(hash.finish()), copy.etag == version.etag) {
                (true, _) => CopyVerdict::Matches(Evidence::None),
                (false, true) => CopyVerdict::Wrong,
                (false, false) => CopyVerdict::NoCopy,
            });
        };
        let object = disks.require_object(&self.bucket, key, &version.id).await?;
        let mut hasher = ContentHasher::for_etag(&object);
        if !self.read_copy(key, copy, &mut |bytes| hasher.update(bytes)).await? {
            return Ok(CopyVerdict::NoCopy);
        }
        let computed_etag = hasher.finish();
        // This needs none of MinIO's shards, and so does not depend on how they are decoded.
        if computed_etag == object.etag() {
            return Ok(CopyVerdict::Matches(Evidence::ETag));
        }
        if object.check_supported().is_err() {
            return Ok(CopyVerdict::Incomparable);
        }
        // A copy has another ETag if its original was too long for one PUT, or if release 0.5.0 dropped an empty part.
        let may_have_other_parts = !version.etag.contains('-') || object.part_sizes().any(|len| len == 0);
        let original =
            disks.verify(object).await.context("the copy does not match the ETag, and MinIO's files fail")?;
        let claims_content = copy.etag == version.etag || (copy.etag.contains('-') && may_have_other_parts);
        Ok(match (original.computed_etag == computed_etag, claims_content) {
            (true, _) => CopyVerdict::Matches(original.evidence),
            (false, true) => CopyVerdict::Wrong,
            (false, false) => CopyVerdict::NoCopy,
        })
    }

    /// Whether the target has computed the original's ETag from the bytes of `copy`. False means unknown.
    pub async fn is_confirmed_by_digests(&self, key: &str, version: &RemoteVersion, copy: &RemoteVersion) -> bool {
        // Cairn keeps a foreign single-part ETag only under SSE-KMS. Another store has served those bytes itself.
        let may_have_foreign_etag = copy.etag.contains('-') || (self.has_opaque_etags && self.disks.is_some());
        if !may_have_foreign_etag {
            return version.etag == copy.etag;
        }
        let mut headers = lineage_request_headers();
        lineage::insert_header(&mut headers, READ_CONTENT_ETAG_HEADER, true);
        let request = RemoteRequest { headers, ..self.target_version(key, &copy.id).build_request(Method::HEAD, None) };
        let head = self.target.send_with_retries(&request, b"").await;
        head.is_ok_and(|head| head.headers().get(CONTENT_ETAG_HEADER).is_some_and(|etag| *etag == version.etag))
    }

    /// Passes the bytes of a copy to `consume`. Returns false if the target no longer has it.
    async fn read_copy(
        &self,
        key: &str,
        copy: &RemoteVersion,
        consume: &mut (dyn FnMut(&[u8]) + Send),
    ) -> Result<bool> {
        let mut request = self.target_version(key, &copy.id).build_request(Method::GET, None);
        request.headers.extend(OverwriteGuard::if_match(&copy.etag).map(|guard| guard.header()));
        match download(self.target_version(key, &copy.id), &request, copy.size, consume).await {
            Err(error) if is_gone(&error) => Ok(false),
            result => result.map(|()| true).context(UnreadableCopy),
        }
    }

    /// Writes the bytes of `version` into `copy`, and reads them back. Returns false if a client has deleted or
    /// overwritten the copy meanwhile.
    ///
    /// # Errors
    /// The target cannot replace content yet, or either store fails.
    pub async fn repair_copy(&self, key: &str, version: &RemoteVersion, copy: &RemoteVersion) -> Result<bool> {
        self.ensure_can_repair()?;
        let etag = match self.replace_content(key, version, copy).await {
            Err(error) if error_status(&error) == Some(StatusCode::PRECONDITION_FAILED) => return Ok(false),
            Err(error) if error_status(&error) == Some(StatusCode::FORBIDDEN) => {
                return Err(error.context(
                    "the copy has wrong bytes, and its repair was denied; if the bucket's policy denies uploads, remove it \
                     until the repair is done",
                ));
            }
            result => result.context("the copy has wrong bytes, and could not be repaired")?,
        };
        let verdict = self.check_copy(key, version, &RemoteVersion { etag, ..copy.clone() }, CheckDepth::Bytes).await?;
        ensure!(verdict != CopyVerdict::Wrong, "the copy still has wrong bytes after its repair");
        Ok(verdict != CopyVerdict::NoCopy)
    }

    /// # Errors
    /// The target does not accept the replacement of content. The message describes a wrong copy.
    pub fn ensure_can_repair(&self) -> Result<()> {
        ensure!(
            self.preservation.can_replace_content(),
            "the copy has wrong bytes; its repair needs root's keys or admin:ImportObject, and cluster level 8: run \
             `cairn upgrade finish`"
        );
        Ok(())
    }
}

/// A null version that has become a delete marker yields 405.
fn is_gone(error: &anyhow::Error) -> bool {
    matches!(
        error_status(error),
        Some(StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::PRECONDITION_FAILED)
    )
}

async fn download(
    version: VersionRef<'_>,
    request: &RemoteRequest<'_>,
    size: u64,
    consume: &mut (dyn FnMut(&[u8]) + Send),
) -> Result<()> {
    let mut response = version.store.send_expecting_len(request, size).await?;
    let mut len = 0;
    while let Some(bytes) = response.chunk().await? {
        len += bytes.len() as u64;
        consume(&bytes);
    }
    ensure!(len == size, "the response had {len} bytes instead of {size}");
    Ok(())
}

/// Returns the SHA-256 of a version, in hexadecimal.
pub async fn download_and_hash(version: VersionRef<'_>, size: u64) -> Result<String> {
    let mut hash = digest::Context::new(&SHA256);
    download(version, &version.build_request(Method::GET, None), size, &mut |bytes| hash.update(bytes)).await?;
    Ok(hex::encode(hash.finish()))
}
