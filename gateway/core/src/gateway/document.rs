//! Reads small XML and JSON request bodies (documents) into memory, with limits per request, per user and in total.
//!
//! An XML or JSON body is read only from an authorized caller, and one caller's bodies cannot block another's. A
//! body is charged as it arrives, so a slow one does not block its own user's either.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_protocol::auth::{Decoder, Payload};
use cairn_gateway_protocol::body::body_read_error;
use cairn_gateway_protocol::checksum::{self, RequestedChecksum};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::limits;
use cairn_storage_base::claims::{Claim, ClaimPool};
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::memory_wait::Wait;
use cairn_storage_base::types::UserId;
use http::{HeaderMap, header};
use http_body_util::BodyExt;
use sha2::{Digest, Sha256};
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
/// See the [table of budgets](cairn_storage_base::memory#budgets).
pub struct Documents(Arc<ClaimPool<UserId>>);

impl Default for Documents {
    fn default() -> Self {
        let pool = ClaimPool::with_share(memory::scaled(UNITS, 2 * UNITS_PER_USER), UNITS_PER_USER);
        memory::meter(Part::Queues, &pool, |pool| pool.used() << 10);
        Self(pool)
    }
}

/// A memory reservation for one XML or JSON request body, released on drop.
pub struct Reservation {
    claim: Claim<UserId>,
    max_len: usize,
}

impl Documents {
    /// Reserves memory for a document of at most `len` bytes. Returns `SlowDown` if none becomes free in time.
    pub async fn reserve(&self, user: UserId, len: usize) -> Result<Reservation, S3Error> {
        let mut reservation = self.open(user, len);
        reservation.grow_to(len).await?;
        Ok(reservation)
    }

    /// Returns an empty reservation that may grow to `max_len` bytes.
    fn open(&self, user: UserId, max_len: usize) -> Reservation {
        Reservation { claim: self.0.claim(user, units(max_len)), max_len }
    }
}

impl Reservation {
    async fn grow_to(&mut self, len: usize) -> Result<(), S3Error> {
        if self.claim.try_grow_to(units(len)) {
            return Ok(());
        }
        let _wait = Wait::begin(Part::Queues);
        timeout(RESERVE_TIMEOUT, self.claim.grow_to(units(len))).await.map_err(|_| Code::SlowDown.into())
    }
}

fn units(len: usize) -> usize {
    (len >> 10) + 1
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
        let max_len = announced.and_then(|len| usize::try_from(len).ok()).unwrap_or(limit).min(limit);
        let mut reservation = gateway.documents().open(self.caller.id, max_len);
        let body = self.body.take();
        let read = read(body, &self.payload, &mut reservation, limit);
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

/// Returns the decoded body and its trailers. The buffer doubles as needed, and `reservation` grows with it.
async fn read(
    mut body: Body,
    payload: &Payload,
    reservation: &mut Reservation,
    limit: usize,
) -> Result<(Bytes, HeaderMap), S3Error> {
    let mut decoder = match payload {
        Payload::Chunked(chunked) => Some(Decoder::new(chunked.clone())),
        Payload::Unsigned | Payload::UpTo | Payload::Sha256(_) => None,
    };
    let mut whole = Vec::new();
    let mut pieces = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| body_read_error(&error))?;
        let Ok(bytes) = frame.into_data() else { continue };
        match &mut decoder {
            Some(decoder) => decoder.push(bytes, &mut pieces)?,
            None => pieces.push(bytes),
        }
        for piece in pieces.drain(..) {
            let len = whole.len() + piece.len();
            if len > limit {
                return Err(limits::body_too_large(limit));
            }
            if len > whole.capacity() {
                let capacity = (2 * whole.capacity()).min(reservation.max_len).max(len);
                reservation.grow_to(capacity).await?;
                whole.reserve_exact(capacity - whole.len());
            }
            whole.extend_from_slice(&piece);
        }
    }
    let trailers = decoder.map(Decoder::finish).transpose()?.unwrap_or_default();
    Ok((whole.into(), trailers))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn reservation(max_len: usize) -> Reservation {
        Documents::default().open(UserId::random(), max_len)
    }

    #[tokio::test(start_paused = true)]
    async fn slow_documents_hold_only_the_bytes_that_have_arrived_and_all_finish() {
        const LEN: usize = 4 << 20;
        let (documents, user) = (Documents::default(), UserId::random());
        let receive = async |body| {
            let read = read(body, &Payload::Unsigned, &mut documents.open(user, LEN), LEN).await;
            read.unwrap().0.len()
        };
        let channels = (0..16).map(|_| futures::channel::mpsc::unbounded::<std::io::Result<Bytes>>());
        let (senders, bodies): (Vec<_>, Vec<_>) = channels.unzip();
        let mut slow = futures::future::join_all(bodies.into_iter().map(|body| receive(Body::from_stream(body))));
        let send = |len| senders.iter().all(|sender| sender.unbounded_send(Ok(vec![0; len].into())).is_ok());
        assert!(send(100) && futures::poll!(&mut slow).is_pending());
        assert_eq!(documents.0.used(), 16);
        assert_eq!(receive(Body::from(vec![0; LEN])).await, LEN);
        for len in [LEN / 2 - 100, LEN / 2] {
            assert!(send(len) && futures::poll!(&mut slow).is_pending());
        }
        drop(senders);
        assert_eq!(slow.await, [LEN; 16]);
        assert_eq!(documents.0.used(), 0);
    }

    async fn read_plain(content: &'static str, limit: usize) -> Result<Bytes, Code> {
        let read = read(Body::from(content), &Payload::Unsigned, &mut reservation(limit), limit).await;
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
        assert_eq!(
            read(body, &Payload::Unsigned, &mut reservation(5), 5).await.unwrap_err().code,
            Code::IncompleteBody
        );
    }
}
