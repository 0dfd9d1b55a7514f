//! Downloads an object as parallel range requests, all conditional on the same ETag. Yields the ranges in order, and
//! verifies the object's checksum.
//!
//! A composite checksum costs one HEAD request per part. Without a checksum, the ETag is verified if it is an MD5.
//! Otherwise only the length is checked, and `--json` reports `"verified": false`.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;

use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_storage_base::runtime;
use futures::{StreamExt, TryStreamExt, stream};
use tokio_util::task::AbortOnDropHandle;

use crate::checksum::{ChecksumMismatch, DownloadVerifier};
use crate::error::{StoreErrorResponse, StoreUnreachable};
use crate::pipe::{self, ByteChunkStream};
use crate::s3::{RemoteHead, RemoteObject};
use crate::session::ClientSession;

/// Maximum attempts for a range whose body is truncated. The SDK retries only until a response begins.
const MAX_RANGE_ATTEMPTS: usize = 3;

/// Splits `whole` into ranges of `len` bytes. The last one may be shorter.
pub fn split_into_ranges(whole: Range<u64>, len: u64) -> impl Iterator<Item = Range<u64>> {
    let range_from = move |start: u64| (start < whole.end).then(|| start..start.saturating_add(len).min(whole.end));
    std::iter::successors(range_from(whole.start), move |last| range_from(last.end))
}

/// Streams an object, skipping the bytes that an earlier download left in the file `partial_file`. If the object has a
/// checksum and the file plus the streamed bytes do not match it, the stream ends with [`ChecksumMismatch`].
pub async fn stream_object(
    session: &ClientSession,
    object: &RemoteObject,
    head: &RemoteHead,
    partial_file: Option<File>,
) -> Result<ByteChunkStream> {
    let mut verifier = build_verifier(session, object, head).await?;
    let start = partial_file.as_ref().map(File::metadata).transpose()?.map_or(0, |file| file.len());
    ensure!(start <= head.size, ChecksumMismatch);
    if let (Some(file), Some(verifier), 1..) = (partial_file, &mut verifier, start) {
        let mut existing_bytes =
            pipe::stream_from_writer(move |writer| Ok(io::copy(&mut file.take(start), writer).map(drop)?));
        while let Some(bytes) = existing_bytes.try_next().await? {
            verifier.update(&bytes);
        }
    }
    let object = object.clone();
    let etag = head.etag.clone();
    let range_bodies = stream::iter(split_into_ranges(start..head.size, session.options.part_size))
        .map(move |range| {
            AbortOnDropHandle::new(runtime::spawn(fetch_range_with_retries(object.clone(), etag.clone(), range)))
        })
        .buffered(session.parallelism())
        .map(|join_result| join_result?)
        .boxed();
    Ok(match verifier {
        Some(verifier) => with_checksum_verification(range_bodies, verifier),
        None => range_bodies,
    })
}

fn with_checksum_verification(body: ByteChunkStream, verifier: DownloadVerifier) -> ByteChunkStream {
    let verifying_stream = stream::try_unfold((body, verifier), |(mut body, mut verifier)| async move {
        let Some(bytes) = body.next().await.transpose()? else {
            verifier.verify()?;
            return Ok(None);
        };
        verifier.update(&bytes);
        Ok(Some((bytes, (body, verifier))))
    });
    verifying_stream.boxed()
}

async fn build_verifier(
    session: &ClientSession,
    object: &RemoteObject,
    head: &RemoteHead,
) -> Result<Option<DownloadVerifier>> {
    let Some(checksum) = head.checksum.clone() else { return Ok(None) };
    let parts = stream::iter(1..=checksum.part_count().unwrap_or(0))
        .map(|number| object.head_object_or_part(Some((number, &head.etag))));
    let sizes = parts.buffered(session.parallelism()).map_ok(|part| part.size).try_collect().await?;
    Ok(Some(DownloadVerifier::new(checksum, sizes)))
}

async fn fetch_range_with_retries(object: RemoteObject, etag: String, range: Range<u64>) -> Result<Bytes> {
    let mut attempt = 1;
    loop {
        match object.get_range(&etag, &range).await {
            Err(error)
                if attempt < MAX_RANGE_ATTEMPTS
                    && !error.is::<StoreErrorResponse>()
                    && !error.is::<StoreUnreachable>() =>
            {
                attempt += 1
            }
            result => return result,
        }
    }
}
