//! Reads small XML and JSON request bodies (documents) into memory, with limits per request, per user and in total.
//!
//! An XML or JSON body is read only from an authorized caller, and one caller's bodies cannot block another's. A
//! body is charged as it arrives, so a slow one does not block its own user's either.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_protocol::auth::{AwsChunkedDecoder, PayloadEncoding};
use cairn_gateway_protocol::body::body_read_error;
use cairn_gateway_protocol::checksum::{self, RequestedChecksum};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::limits;
use cairn_storage_base::incremental_budget::{IncrementalBudget, IncrementalReservation};
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::memory_wait::MemoryWait;
use cairn_storage_base::types::UserId;
use futures::future::BoxFuture;
use http::{HeaderMap, header};
use http_body_util::BodyExt;
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use crate::gateway::Gateway;
use crate::request::GatewayRequest;

/// How long a request waits for memory to buffer its XML or JSON body.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Memory budget for all buffered XML and JSON request bodies, in units of 1 KiB (64 MiB).
const BUDGET_KIB: usize = 64 << 10;

/// One user's share of the memory budget for documents, so that a user who sends many documents slowly cannot block
/// others.
const BUDGET_PER_USER_KIB: usize = BUDGET_KIB / 4;

/// The memory budget for documents (XML and JSON request bodies).
/// See the [table of budgets](cairn_storage_base::memory#budgets).
pub struct DocumentBudget(Arc<IncrementalBudget<UserId>>);

impl Default for DocumentBudget {
    fn default() -> Self {
        let pool = IncrementalBudget::with_owner_limit(
            memory::scale_to_budget(BUDGET_KIB, 2 * BUDGET_PER_USER_KIB),
            BUDGET_PER_USER_KIB,
        );
        memory::register_meter(MemoryPart::Queues, &pool, |pool| pool.used() << 10);
        Self(pool)
    }
}

/// A memory reservation for one XML or JSON request body, released on drop.
pub struct DocumentReservation {
    claim: IncrementalReservation<UserId>,
    max_len: usize,
}

impl DocumentBudget {
    /// Reserves memory for a document of at most `len` bytes. Returns `SlowDown` if none becomes free in time.
    pub async fn reserve(&self, user: UserId, len: usize) -> Result<DocumentReservation, S3Error> {
        let mut reservation = self.empty_reservation(user, len);
        reservation.grow_to(len).await?;
        Ok(reservation)
    }

    /// Returns an empty reservation that may grow to `max_len` bytes.
    fn empty_reservation(&self, user: UserId, max_len: usize) -> DocumentReservation {
        DocumentReservation { claim: self.0.empty_reservation(user, len_to_kib(max_len)), max_len }
    }
}

impl DocumentReservation {
    async fn grow_to(&mut self, len: usize) -> Result<(), S3Error> {
        if self.claim.try_grow_to(len_to_kib(len)) {
            return Ok(());
        }
        let _wait = MemoryWait::begin(MemoryPart::Queues);
        timeout(RESERVE_TIMEOUT, self.claim.wait_to_grow_to(len_to_kib(len))).await.map_err(|_| Code::SlowDown.into())
    }
}

fn len_to_kib(len: usize) -> usize {
    (len >> 10) + 1
}

/// A request body in memory. Dropping it releases its reservation.
pub struct RequestDocument {
    bytes: Bytes,
    _reservation: DocumentReservation,
}

impl std::ops::Deref for RequestDocument {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for RequestDocument {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl GatewayRequest {
    /// Reads the whole body, up to the operation's size limit, and verifies it against the signed hash, `Content-MD5`
    /// and any checksum.
    ///
    /// # Errors
    /// `MaxMessageLengthExceeded`, `IncompleteBody`, `RequestTimeout`, `SlowDown` if too many documents are being read,
    /// or the error of a failed verification.
    #[inline(never)]
    pub fn read_verified_body<'a>(
        &'a mut self,
        gateway: &'a Gateway,
    ) -> BoxFuture<'a, Result<RequestDocument, S3Error>> {
        Box::pin(async move {
            let limit = self.document_len;
            let bounds = &gateway.settings().bounds;
            let content_md5 = checksum::parse_content_md5(&self.headers)?;
            let requested_checksum = RequestedChecksum::from_headers(&self.headers)?;
            let declared_len = content_length(&self.headers);
            if declared_len.is_some_and(|len| len > 2 * limit as u64) {
                return Err(limits::body_too_large(limit));
            }
            let max_len = declared_len.and_then(|len| usize::try_from(len).ok()).unwrap_or(limit).min(limit);
            let mut reservation = gateway.document_budget().empty_reservation(self.caller.id, max_len);
            let body = self.body.take();
            let reading = read_body(body, &self.payload, &mut reservation, limit);
            let (bytes, trailers) = timeout(bounds.body_timeout, reading).await.map_err(|_| Code::RequestTimeout)??;
            if let PayloadEncoding::Sha256(signed_hash) = &self.payload
                && Sha256::digest(&bytes).as_slice() != signed_hash
            {
                return Err(Code::XAmzContentSHA256Mismatch.into());
            }
            if content_md5.is_some_and(|md5| md5::Md5::digest(&bytes).as_slice() != md5) {
                return Err(Code::BadDigest.into());
            }
            let computed = requested_checksum.algorithm.map(|algorithm| checksum::compute(algorithm, &bytes));
            requested_checksum.verify(computed.as_ref(), &trailers)?;
            cairn_gateway_protocol::xml::check_depth(&bytes, bounds.xml_depth)?;
            Ok(RequestDocument { bytes, _reservation: reservation })
        })
    }
}

/// Returns `Content-Length`, which includes the framing of an `aws-chunked` body.
fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.trim().parse().ok()
}

/// Returns the decoded body and its trailers. The buffer doubles as needed, and `reservation` grows with it.
async fn read_body(
    mut body: Body,
    payload: &PayloadEncoding,
    reservation: &mut DocumentReservation,
    limit: usize,
) -> Result<(Bytes, HeaderMap), S3Error> {
    let mut decoder = match payload {
        PayloadEncoding::Chunked(chunked) => Some(AwsChunkedDecoder::new(chunked.clone())),
        PayloadEncoding::Unsigned | PayloadEncoding::UpTo | PayloadEncoding::Sha256(_) => None,
    };
    let mut buffer = Vec::new();
    let mut fragments = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| body_read_error(&error))?;
        let Ok(bytes) = frame.into_data() else { continue };
        match &mut decoder {
            Some(decoder) => decoder.decode_into(bytes, &mut fragments)?,
            None => fragments.push(bytes),
        }
        for fragment in fragments.drain(..) {
            let len = buffer.len() + fragment.len();
            if len > limit {
                return Err(limits::body_too_large(limit));
            }
            if len > buffer.capacity() {
                let capacity = (2 * buffer.capacity()).min(reservation.max_len).max(len);
                reservation.grow_to(capacity).await?;
                buffer.reserve_exact(capacity - buffer.len());
            }
            buffer.extend_from_slice(&fragment);
        }
    }
    let trailers = decoder.map(AwsChunkedDecoder::finish_and_verify_trailers).transpose()?.unwrap_or_default();
    Ok((buffer.into(), trailers))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn empty_reservation(max_len: usize) -> DocumentReservation {
        DocumentBudget::default().empty_reservation(UserId::random(), max_len)
    }

    #[tokio::test(start_paused = true)]
    async fn slow_documents_hold_only_the_bytes_that_have_arrived_and_all_finish() {
        const LEN: usize = 4 << 20;
        let budget = DocumentBudget::default();
        let user = UserId::random();
        let receive = async |body| {
            let result =
                read_body(body, &PayloadEncoding::Unsigned, &mut budget.empty_reservation(user, LEN), LEN).await;
            result.unwrap().0.len()
        };
        let channels = (0..16).map(|_| futures::channel::mpsc::unbounded::<std::io::Result<Bytes>>());
        let (senders, bodies): (Vec<_>, Vec<_>) = channels.unzip();
        let mut slow = futures::future::join_all(bodies.into_iter().map(|body| receive(Body::from_stream(body))));
        let send = |len| senders.iter().all(|sender| sender.unbounded_send(Ok(vec![0; len].into())).is_ok());
        assert!(send(100) && futures::poll!(&mut slow).is_pending());
        assert_eq!(budget.0.used(), 16);
        assert_eq!(receive(Body::from(vec![0; LEN])).await, LEN);
        for len in [LEN / 2 - 100, LEN / 2] {
            assert!(send(len) && futures::poll!(&mut slow).is_pending());
        }
        drop(senders);
        assert_eq!(slow.await, [LEN; 16]);
        assert_eq!(budget.0.used(), 0);
    }

    async fn read_plain(content: &'static str, limit: usize) -> Result<Bytes, Code> {
        let result =
            read_body(Body::from(content), &PayloadEncoding::Unsigned, &mut empty_reservation(limit), limit).await;
        result.map(|(bytes, _)| bytes).map_err(|error| error.code)
    }

    #[tokio::test]
    async fn a_document_over_the_limit_is_rejected() {
        assert_eq!(read_plain("12345", 5).await, Ok(Bytes::from_static(b"12345")));
        assert_eq!(read_plain("123456", 5).await, Err(Code::MaxMessageLengthExceeded));
        assert_eq!(read_plain("", 5).await, Ok(Bytes::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn document_memory_is_limited_in_total_and_per_user() {
        let budget = DocumentBudget::default();
        let code = |reservation: Result<DocumentReservation, S3Error>| reservation.err().map(|error| error.code);
        let share = (BUDGET_PER_USER_KIB - 1) << 10;
        let mut reservations = Vec::new();
        for _ in 0..BUDGET_KIB / BUDGET_PER_USER_KIB {
            let user = UserId::random();
            reservations.push(budget.reserve(user, share).await.unwrap());
            assert_eq!(code(budget.reserve(user, 1 << 10).await), Some(Code::SlowDown), "past the user's share");
        }
        assert_eq!(code(budget.reserve(UserId::random(), 1 << 10).await), Some(Code::SlowDown), "past the total");
        reservations.pop();
        assert_eq!(code(budget.reserve(UserId::random(), share).await), None);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_documents_of_one_user_do_not_block_other_users() {
        let budget = DocumentBudget::default();
        let slow = UserId::random();
        let pending: Vec<_> = (0..16).map(|_| budget.reserve(slow, 4 << 20)).collect();
        let mut pending = Box::pin(futures::future::join_all(pending));
        assert!(futures::poll!(&mut pending).is_pending(), "some requests wait for memory");
        assert!(budget.reserve(UserId::random(), 4 << 20).await.is_ok());
        let reservations = pending.await;
        assert!(
            reservations.iter().filter(|reservation| reservation.is_ok()).count() < 5,
            "they hold no more than their user's share"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_document_waits_briefly_for_memory() {
        let budget = Arc::new(DocumentBudget::default());
        let user = UserId::random();
        let reservation = budget.reserve(user, (BUDGET_PER_USER_KIB - 1) << 10).await.unwrap();
        let other = budget.clone();
        let waiting = tokio::spawn(async move { other.reserve(user, 1 << 10).await.is_ok() });
        tokio::time::sleep(RESERVE_TIMEOUT / 2).await;
        drop(reservation);
        assert!(waiting.await.unwrap());
    }

    #[tokio::test]
    async fn an_interrupted_body_is_incomplete() {
        let fragments = [Ok(Bytes::from_static(b"1")), Err(std::io::Error::other("gone"))];
        let body = Body::from_stream(futures::stream::iter(fragments));
        assert_eq!(
            read_body(body, &PayloadEncoding::Unsigned, &mut empty_reservation(5), 5).await.unwrap_err().code,
            Code::IncompleteBody
        );
    }
}
