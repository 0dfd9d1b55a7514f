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
use futures::{StreamExt, TryStreamExt, stream};
use tokio_util::task::AbortOnDropHandle;

use crate::checksum::{Mismatch, Verifier};
use crate::error::{ErrorResponse, Unreachable};
use crate::pipe::{self, Body};
use crate::s3::{Head, Object};
use crate::session::Session;

/// Maximum attempts for a range whose body is truncated. The SDK retries only until a response begins.
const ATTEMPTS: usize = 3;

/// Splits `whole` into ranges of `len` bytes. The last one may be shorter.
pub fn ranges(whole: Range<u64>, len: u64) -> impl Iterator<Item = Range<u64>> {
    let from = move |start: u64| (start < whole.end).then(|| start..start.saturating_add(len).min(whole.end));
    std::iter::successors(from(whole.start), move |last| from(last.end))
}

/// Streams an object, skipping the bytes that an earlier download left in the file `beginning`. If the object has a
/// checksum and the file plus the streamed bytes do not match it, the stream ends with [`Mismatch`].
pub async fn read(session: &Session, object: &Object, head: &Head, beginning: Option<File>) -> Result<Body> {
    let mut verifier = verifier(session, object, head).await?;
    let start = beginning.as_ref().map(File::metadata).transpose()?.map_or(0, |file| file.len());
    ensure!(start <= head.size, Mismatch);
    if let (Some(file), Some(verifier), 1..) = (beginning, &mut verifier, start) {
        let mut held = pipe::produce(move |writer| Ok(io::copy(&mut file.take(start), writer).map(drop)?));
        while let Some(bytes) = held.try_next().await? {
            verifier.update(&bytes);
        }
    }
    let (object, etag) = (object.clone(), head.etag.clone());
    let pieces = stream::iter(ranges(start..head.size, session.options.part_size))
        .map(move |range| AbortOnDropHandle::new(tokio::spawn(fetch(object.clone(), etag.clone(), range))))
        .buffered(session.parallel())
        .map(|joined| joined?)
        .boxed();
    Ok(match verifier {
        Some(verifier) => verified(pieces, verifier),
        None => pieces,
    })
}

fn verified(body: Body, verifier: Verifier) -> Body {
    let checked = stream::try_unfold((body, verifier), |(mut body, mut verifier)| async move {
        let Some(bytes) = body.next().await.transpose()? else {
            verifier.finish()?;
            return Ok(None);
        };
        verifier.update(&bytes);
        Ok(Some((bytes, (body, verifier))))
    });
    checked.boxed()
}

async fn verifier(session: &Session, object: &Object, head: &Head) -> Result<Option<Verifier>> {
    let Some(checksum) = head.checksum.clone() else { return Ok(None) };
    let parts =
        stream::iter(1..=checksum.parts().unwrap_or(0)).map(|number| object.head_of(Some((number, &head.etag))));
    let sizes = parts.buffered(session.parallel()).map_ok(|part| part.size).try_collect().await?;
    Ok(Some(Verifier::new(checksum, sizes)))
}

async fn fetch(object: Object, etag: String, range: Range<u64>) -> Result<Bytes> {
    let mut attempt = 1;
    loop {
        match object.get(&etag, &range).await {
            Err(error) if attempt < ATTEMPTS && !error.is::<ErrorResponse>() && !error.is::<Unreachable>() => {
                attempt += 1
            }
            result => return result,
        }
    }
}
