//! Uploads the bytes of a source version in parts: the same ones as the original's, or else as many.

use anyhow::{Context, Result, anyhow};
use cairn_cli_common::store::{RemoteRequest, ThrottleBackoff, for_each_xml_child, s3_error_code};
use cairn_gateway_protocol::lineage::{self, FOREIGN_ETAG_HEADER};
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, Method, header};
use md5::{Digest, Md5};
use reqwest::{Body, Response};

use super::copy::BucketPair;
use super::extras::ImportedChecksum;
use super::list::RemoteVersion;
use super::relay::RelayedBody;

/// Number of parts of one object that are copied concurrently.
const CONCURRENT_PARTS: usize = 4;

/// Minimum size in bytes of every part but the last.
const MIN_PART_LEN: u64 = 5 << 20;

struct SourcePart {
    len: u64,
    checksum: Option<ImportedChecksum>,
}

pub struct PartsUpload<'a> {
    pair: &'a BucketPair,
    key: &'a str,
    version: &'a RemoteVersion,
    parts: Vec<SourcePart>,
    /// The original's checksum, if the upload reproduces it.
    pub checksum: Option<ImportedChecksum>,
}

pub struct CompletedUpload {
    /// Without its quotes.
    pub etag: String,
    pub headers: HeaderMap,
}

impl<'a> PartsUpload<'a> {
    /// Divides a version into `count` parts. Also returns the headers with which the source describes it.
    ///
    /// # Errors
    /// The source does not show the version.
    pub async fn plan(
        pair: &'a BucketPair,
        key: &'a str,
        version: &'a RemoteVersion,
        count: u32,
    ) -> Result<(HeaderMap, Self)> {
        let mut parts = fetch_or_guess_source_parts(pair, key, version, count).await;
        let head = RemoteRequest { method: Method::HEAD, ..pair.source_get_request(key, version, &[], None) };
        let head = pair.source.send_with_retries(&head, b"").await?.headers().clone();
        let checksum = choose_checksum_and_clear_unused(ImportedChecksum::from_headers(&head).as_ref(), &mut parts);
        Ok((head, Self { pair, key, version, parts, checksum }))
    }

    fn target_request(&self, method: Method, query: Vec<(&'a str, String)>, headers: HeaderMap) -> RemoteRequest<'a> {
        RemoteRequest { method, bucket: &self.pair.bucket, key: self.key, query, headers }
    }

    /// Returns the id of a new upload.
    ///
    /// # Errors
    /// The target rejects it.
    pub async fn create(&self, mut headers: HeaderMap) -> Result<String> {
        headers.extend(self.checksum.iter().flat_map(ImportedChecksum::upload_headers));
        let request = self.target_request(Method::POST, vec![("uploads", String::new())], headers);
        let document = self.pair.target.send_with_retries(&request, b"").await?.bytes().await?;
        child_text(&document, "InitiateMultipartUploadResult", "UploadId")
    }

    /// Uploads the parts and, once their bytes are verified, completes the upload with `headers`.
    ///
    /// # Errors
    /// A store rejects a request, or the bytes contradict the source's evidence. The upload is then aborted.
    pub async fn complete_or_abort(&self, upload_id: String, headers: HeaderMap) -> Result<CompletedUpload> {
        let result = self.complete(&upload_id, headers).await;
        if result.is_err() {
            let abort = self.target_request(Method::DELETE, vec![("uploadId", upload_id)], HeaderMap::new());
            let _ = self.pair.target.send_with_retries(&abort, b"").await;
        }
        result
    }

    async fn complete(&self, upload_id: &str, mut headers: HeaderMap) -> Result<CompletedUpload> {
        let Self { pair, key, version, .. } = *self;
        let mut offset = 0;
        let uploads = Vec::from_iter(self.parts.iter().zip(1u32..).map(|(part, number)| {
            offset += part.len;
            self.upload_part(upload_id, number, offset - part.len, part)
        }));
        let sent: Vec<_> = futures::stream::iter(uploads).buffered(CONCURRENT_PARTS).try_collect().await?;
        let (elements, md5s): (Vec<String>, Vec<[u8; 16]>) = sent.into_iter().unzip();
        let sent_etag = format!("{}-{}", hex::encode(Md5::digest(md5s.as_flattened())), md5s.len());
        let part_lens = Vec::from_iter(self.parts.iter().map(|part| part.len));
        let evidence = pair.verify_sent_bytes(key, version, &sent_etag, &part_lens).await?;

        headers.extend(self.checksum.as_ref().filter(|sum| sum.parts.is_none()).and_then(ImportedChecksum::header));
        headers.extend(pair.preservation.etag_header(version, Some(self.parts.len())));
        if sent_etag != version.etag {
            lineage::insert_header(&mut headers, FOREIGN_ETAG_HEADER, true);
        }
        let document = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", elements.concat());
        let request = self.target_request(Method::POST, vec![("uploadId", upload_id.to_owned())], headers);
        let completion = pair.target.send_with_retries(&request, document.as_bytes()).await?;
        let headers = completion.headers().clone();
        // A slow completion gets status 200 before it finishes, so the body may still be an error.
        let etag = child_text(&completion.bytes().await?, "CompleteMultipartUploadResult", "ETag")?;
        pair.evidence.lock().add(evidence);
        Ok(CompletedUpload { etag: etag.trim_matches('"').to_owned(), headers })
    }

    async fn read_source_range(&self, offset: u64, len: u64) -> Result<Response> {
        let request = self.pair.source_get_request(self.key, self.version, &[], Some((offset, offset + len - 1)));
        // Rewrite the source's precondition failure, so that it is not mistaken for the target's.
        self.pair.source.send_expecting_len(&request, len).await.map_err(|error| match s3_error_code(&error) {
            Some("PreconditionFailed" | "412 Precondition Failed") => {
                anyhow!("the source object was replaced while it was being read")
            }
            _ => error,
        })
    }

    /// Returns the part's element for the completion, and the MD5 of its bytes.
    async fn upload_part(
        &self,
        upload_id: &str,
        number: u32,
        offset: u64,
        part: &SourcePart,
    ) -> Result<(String, [u8; 16])> {
        let SourcePart { len, checksum } = part;
        let mut backoff = ThrottleBackoff::default();
        loop {
            let (body, relayed) = match len {
                0 => (Body::default(), RelayedBody::default()),
                _ => RelayedBody::start(self.read_source_range(offset, *len).await?),
            };
            let query = vec![("partNumber", number.to_string()), ("uploadId", upload_id.to_owned())];
            let headers = checksum.as_ref().and_then(ImportedChecksum::header).into_iter().collect();
            let put = match self
                .pair
                .target
                .send_streaming(self.target_request(Method::PUT, query, headers), *len, body)
                .await
            {
                Err(error) if backoff.wait_if_throttled(&error).await => continue,
                put => relayed.prefer_read_error(put)?,
            };
            let etag = relayed.verify_put_etag(&put)?;
            let sum = checksum.as_ref().map(ImportedChecksum::to_xml_element).unwrap_or_default();
            let element = format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag>{sum}</Part>");
            return Ok((element, relayed.md5()));
        }
    }
}

fn child_text(document: &[u8], root: &str, child: &str) -> Result<String> {
    let mut text = String::new();
    for_each_xml_child(document, root, |name, reader| {
        if name == child {
            text = reader.read_text_and_leave()?
        } else {
            reader.skip_element()?
        }
        Ok(())
    })?;
    Ok(text)
}

/// Returns the sizes and checksums of a source version's parts. If the source does not report them, guesses the sizes.
async fn fetch_or_guess_source_parts(
    pair: &BucketPair,
    key: &str,
    version: &RemoteVersion,
    count: u32,
) -> Vec<SourcePart> {
    if version.size == 0 {
        return vec![SourcePart { len: 0, checksum: None }];
    }
    let fetch_part = |number: u32| async move {
        let request = pair.source_get_request(key, version, &[("partNumber", number.to_string())], None);
        // For a HEAD, SeaweedFS reports the length of the whole object. Use a GET and leave its body unread.
        let method = if pair.is_seaweedfs { Method::GET } else { Method::HEAD };
        let head = pair.source.send_with_retries(&RemoteRequest { method, ..request }, b"").await?;
        let len = head.headers().get(header::CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse::<u64>().ok());
        let len =
            len.filter(|len| *len > 0 || number == count).context("the source did not report the length of a part")?;
        Ok(SourcePart { len, checksum: ImportedChecksum::from_headers(head.headers()) })
    };
    let parts: Result<Vec<SourcePart>> =
        futures::stream::iter(1..=count).map(fetch_part).buffered(8).try_collect().await;
    if let Ok(parts) = parts
        && parts.iter().try_fold(0, |sum, part| part.len.checked_add(sum)) == Some(version.size)
    {
        return parts;
    }
    guess_part_sizes(version.size, count).map(|len| SourcePart { len, checksum: None }).collect()
}

/// Cuts `size` bytes into `count` parts, or into fewer if they would be too small. Prefers equal parts of a whole number
/// of MiB, as most clients use, because the right guess keeps the ETag in any target.
fn guess_part_sizes(size: u64, count: u32) -> impl Iterator<Item = u64> {
    let count = u64::from(count.max(1));
    let even = size.div_ceil(count).max(MIN_PART_LEN);
    let len = even.checked_next_multiple_of(1 << 20).filter(|round| size.div_ceil(*round) == count).unwrap_or(even);
    (0..size.div_ceil(len)).map(move |index| len.min(size - index * len))
}

/// Returns the source object's checksum if a multipart upload of `parts` can reproduce it. Clears the checksums of the
/// parts, unless the object's checksum is a composite of them.
fn choose_checksum_and_clear_unused(
    object_checksum: Option<&ImportedChecksum>,
    parts: &mut [SourcePart],
) -> Option<ImportedChecksum> {
    let is_composed = object_checksum.is_some_and(|whole| {
        let is_compatible = |sum: &ImportedChecksum| sum.algorithm == whole.algorithm && sum.parts.is_none();
        whole.parts == Some(parts.len()) && parts.iter().all(|part| part.checksum.as_ref().is_some_and(is_compatible))
    });
    if !is_composed {
        parts.iter_mut().for_each(|part| part.checksum = None);
    }
    object_checksum.filter(|whole| is_composed || whole.is_independent_of_parts()).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guessed_parts_are_as_many_as_the_etag_states() {
        for count in [1, 2, 7, 100, 10_000] {
            for (len, last) in [(MIN_PART_LEN, 1), (MIN_PART_LEN + 7, MIN_PART_LEN), (8_000_000, 12), (64 << 20, 1)] {
                let size = u64::from(count - 1) * len + last;
                let parts: Vec<_> = guess_part_sizes(size, count).collect();
                assert_eq!((parts.len(), parts.iter().sum::<u64>()), (count as usize, size));
                assert!(parts.iter().rev().skip(1).all(|len| *len >= MIN_PART_LEN));
            }
        }
        assert!(guess_part_sizes(3, 2).eq([3]) && guess_part_sizes(3, 0).eq([3]));
    }
}
