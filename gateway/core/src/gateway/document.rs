//! Reads small XML and JSON request bodies (documents) into memory, with limits per request, per user and in total.
//!
//! An XML or JSON body is read only from an authorized caller, and one caller's bodies cannot block another's.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use cairn_gateway_protocol::auth::{Decoder, Payload};
use cairn_gateway_protocol::body::body_read_error;
use cairn_gateway_protocol::checksum::{self, RequestedChecksum};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::limits;
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::types::UserId;
use http::{HeaderMap, header};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::gateway::Gateway;
use crate::request::Request;

/// How long a request waits for memory to buffer its XML or JSON body.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Memory budget for all buffered XML and JSON request bodies, in units of 1 KiB (64 MiB).
const UNITS: usize = 64 << 10;

/// One user's share of the memory budget for documents, so that a user who sends many documents slowly cannot block
/// others.
const UNITS_PER_USER: usize = UNITS / 4;

/// The memory budget for documents (XML and JSON request bodies).
pub struct Documents {
    all: Arc<Semaphore>,
    /// Each user's memory budget for XML and JSON request bodies, at one permit per KiB. A budget exists only while its
    /// user has such bodies in memory.
    of_users: Mutex<HashMap<UserId, Weak<Semaphore>>>,
}

impl Default for Documents {
    fn default() -> Self {
        let units = memory::scaled(UNITS, 2 * UNITS_PER_USER);
        Self { all: memory::semaphore(Part::Queues, units, 1 << 10), of_users: Mutex::default() }
    }
}

/// A memory reservation for one XML or JSON request body, released on drop.
pub struct Reservation {
    _of_user: OwnedSemaphorePermit,
    _of_all: OwnedSemaphorePermit,
}

impl Documents {
    /// Reserves memory for a document of at most `len` bytes. Returns `SlowDown` if none becomes free in time.
    pub async fn reserve(&self, user: UserId, len: usize) -> Result<Reservation, S3Error> {
        let units = u32::try_from(len >> 10).unwrap_or(u32::MAX).saturating_add(1);
        let of_user = self.of(user);
        // Take the user's share first, so that a request does not hold shared memory while it waits.
        let wait = async {
            let of_user = of_user.acquire_many_owned(units).await.ok()?;
            let of_all = self.all.clone().acquire_many_owned(units).await.ok()?;
            Some(Reservation { _of_user: of_user, _of_all: of_all })
        };
        timeout(RESERVE_TIMEOUT, wait).await.ok().flatten().ok_or_else(|| Code::SlowDown.into())
    }

    fn of(&self, user: UserId) -> Arc<Semaphore> {
        let mut of_users = self.of_users.lock();
        if let Some(known) = of_users.get(&user).and_then(Weak::upgrade) {
            return known;
        }
        of_users.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(UNITS_PER_USER));
        of_users.insert(user, Arc::downgrade(&share));
        share
    }
}

/// A request body in memory. Dropping it releases its reservation.
pub struct Document {
    bytes: Bytes,
    _reservation: Reservation,
}

impl std::ops::Deref for Document {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for Document {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Request {
    /// Reads the whole body, up to the operation's size limit, and verifies it against the signed hash, `Content-MD5`
    /// and any checksum.
    ///
    /// # Errors
    /// `MaxMessageLengthExceeded`, `IncompleteBody`, `RequestTimeout`, `SlowDown` if too many documents are being read,
    /// or the error of a failed verification.
    pub async fn read_document(&mut self, gateway: &Gateway) -> Result<Document, S3Error> {
        let (limit, bounds) = (self.document_len, &gateway.settings().bounds);
        let content_md5 = checksum::content_md5(&self.headers)?;
        let asked = RequestedChecksum::from_headers(&self.headers)?;
        let announced = announced_len(&self.headers);
        if announced.is_some_and(|len| len > 2 * limit as u64) {
            return Err(limits::body_too_large(limit));
        }
        let reserve = announced.and_then(|len| usize::try_from(len).ok()).unwrap_or(limit).min(limit);
        let reservation = gateway.documents().reserve(self.caller.id, reserve).await?;
        let body = self.body.take();
        let read = read(body, &self.payload, reserve, limit);
        let (bytes, trailers) = timeout(bounds.body_timeout, read).await.map_err(|_| Code::RequestTimeout)??;
        if let Payload::Sha256(signed) = &self.payload
            && Sha256::digest(&bytes).as_slice() != signed
        {
            return Err(Code::XAmzContentSHA256Mismatch.into());
        }
        if content_md5.is_some_and(|md5| md5::Md5::digest(&bytes).as_slice() != md5) {
            return Err(Code::BadDigest.into());
        }
        let computed = asked.algorithm.map(|algorithm| checksum::of(algorithm, &bytes));
        asked.check(computed.as_ref(), &trailers)?;
        cairn_gateway_protocol::xml::check_depth(&bytes, bounds.xml_depth)?;
        Ok(Document { bytes, _reservation: reservation })
    }
}

/// Returns `Content-Length`, which includes the framing of an `aws-chunked` body.
fn announced_len(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.trim().parse().ok()
}

/// Returns the decoded body and its trailers. The buffer is allocated at the reserved size, so it never doubles.
async fn read(mut body: Body, payload: &Payload, reserve: usize, limit: usize) -> Result<(Bytes, HeaderMap), S3Error> {
    let mut decoder = match payload {
        Payload::Chunked(chunked) => Some(Decoder::new(chunked.clone())),
        Payload::Unsigned | Payload::UpTo | Payload::Sha256(_) => None,
    };
    let mut whole = BytesMut::with_capacity(reserve);
    let mut pieces = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| body_read_error(&error))?;
        let Ok(bytes) = frame.into_data() else { continue };
        match &mut decoder {
            Some(decoder) => decoder.push(bytes, &mut pieces)?,
            None => pieces.push(bytes),
        }
        for piece in pieces.drain(..) {
            if whole.len() + piece.len() > limit {
                return Err(limits::body_too_large(limit));
            }
            whole.extend_from_slice(&piece);
        }
    }
    let trailers = decoder.map(Decoder::finish).transpose()?.unwrap_or_default();
    Ok((whole.freeze(), trailers))
}

#[cfg(test)]
mod tests {

    use super::*;

    async fn read_plain(content: &'static str, limit: usize) -> Result<Bytes, Code> {
        let read = read(Body::from(content), &Payload::Unsigned, limit, limit).await;
        read.map(|(bytes, _)| bytes).map_err(|error| error.code)
    }

    #[tokio::test]
    async fn a_document_has_a_bound() {
        assert_eq!(read_plain("12345", 5).await, Ok(Bytes::from_static(b"12345")));
        assert_eq!(read_plain("123456", 5).await, Err(Code::MaxMessageLengthExceeded));
        assert_eq!(read_plain("", 5).await, Ok(Bytes::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn documents_in_memory_have_a_bound_for_all_together_and_for_each_user() {
        let documents = Documents::default();
        let code = |reservation: Result<Reservation, S3Error>| reservation.err().map(|error| error.code);
        let share = (UNITS_PER_USER - 1) << 10;
        let mut reservations = Vec::new();
        for _ in 0..UNITS / UNITS_PER_USER {
            let user = UserId::random();
            reservations.push(documents.reserve(user, share).await.unwrap());
            assert_eq!(code(documents.reserve(user, 1 << 10).await), Some(Code::SlowDown), "past the user's share");
        }
        assert_eq!(code(documents.reserve(UserId::random(), 1 << 10).await), Some(Code::SlowDown), "past the total");
        reservations.pop();
        assert_eq!(code(documents.reserve(UserId::random(), share).await), None);
        assert_eq!(documents.of_users.lock().len(), reservations.len() + 1, "users without documents are removed");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_documents_of_one_user_are_not_in_the_way_of_others() {
        let documents = Documents::default();
        let slow = UserId::random();
        let asked: Vec<_> = (0..16).map(|_| documents.reserve(slow, 4 << 20)).collect();
        let mut asked = Box::pin(futures::future::join_all(asked));
        assert!(futures::poll!(&mut asked).is_pending(), "some requests wait for memory");
        assert!(documents.reserve(UserId::random(), 4 << 20).await.is_ok());
        let reservations = asked.await;
        assert!(
            reservations.iter().filter(|reservation| reservation.is_ok()).count() < 5,
            "they hold no more than their user's share"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_document_waits_briefly_for_memory() {
        let documents = Arc::new(Documents::default());
        let user = UserId::random();
        let reservation = documents.reserve(user, (UNITS_PER_USER - 1) << 10).await.unwrap();
        let other = documents.clone();
        let waiting = tokio::spawn(async move { other.reserve(user, 1 << 10).await.is_ok() });
        tokio::time::sleep(RESERVE_TIMEOUT / 2).await;
        drop(reservation);
        assert!(waiting.await.unwrap());
    }

    #[tokio::test]
    async fn a_body_that_breaks_off_is_incomplete() {
        let pieces = [Ok(Bytes::from_static(b"1")), Err(std::io::Error::other("gone"))];
        let body = Body::from_stream(futures::stream::iter(pieces));
        assert_eq!(read(body, &Payload::Unsigned, 5, 5).await.unwrap_err().code, Code::IncompleteBody);
    }
}
