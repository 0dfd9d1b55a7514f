//! Authentication of internal requests with the cluster secret: HMAC-SHA256 over method, path and query, time, nonce,
//! context, the receiver's challenge and the hash of the body. A chunk's body is not hashed again: its BLAKE3 is in the
//! path.
//!
//! Responses are not signed, so without TLS they can be forged.
//!
//! The list of used signatures is bounded. That matters only if it fills in less time than two clocks differ by. Valid
//! requests from a caller whose clock is behind can then be rejected, and without TLS a recorded request from a caller
//! whose clock is ahead can be replayed.
//!
//! Within the bound on remembered requests, a request cannot be replayed to the same node. The challenge prevents a
//! replay to another node or after a restart.

use std::collections::HashSet;

use cairn_storage_api::cluster::ClusterSecret;
use cairn_storage_base::types::{ClusterLevel, UnixMillis};
use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use parking_lot::Mutex;
use rand::Rng;
use sha2::Sha256;
use subtle::ConstantTimeEq;

use super::context::RpcContext;
use super::level::LEVEL_HEADER;

/// Maximum clock skew between sender and receiver, including transit time, in milliseconds.
pub const MAX_CLOCK_SKEW_MS: u64 = 5 * 60 * 1000;
/// Capacity of each of the two sets (`young` and `old`) in which [`ReplayCache`] remembers requests. An entry takes about
/// 16 bytes.
const REPLAY_SET_CAPACITY: usize = 512 << 10;
/// Domain separator: distinguishes this use of the secret, and this signature format, from any other.
const DOMAIN_SEPARATOR: &[u8] = b"cairn internal http 3\n";

const TIME_HEADER: HeaderName = HeaderName::from_static("x-cairn-time");
const NONCE_HEADER: HeaderName = HeaderName::from_static("x-cairn-nonce");
const BODY_HASH_HEADER: HeaderName = HeaderName::from_static("x-cairn-body");
const CONTEXT_HEADER: HeaderName = HeaderName::from_static("x-cairn-context");
const CHALLENGE_HEADER: HeaderName = HeaderName::from_static("x-cairn-challenge");
const SIGNATURE_HEADER: HeaderName = HeaderName::from_static("x-cairn-signature");

/// A public random value of each [`RpcVerifier`]. It binds a signature to the one verifier that can detect its replay, so
/// the signature is invalid on another node and after a restart, regardless of clocks.
pub type AuthChallenge = [u8; 16];

/// Why the authentication of an internal request failed. The sender learns no more than this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RpcAuthError {
    #[error("the request is not signed")]
    Missing,
    #[error("the request comes from an incompatible release of Cairn")]
    Release,
    #[error("the clocks are too far apart; synchronize them")]
    Skewed,
    #[error("the request signature is invalid")]
    Wrong,
    #[error("the request is a replay of an earlier one")]
    Replayed,
    #[error("the request was signed for another node, or before this node restarted")]
    OtherRun,
}

/// How a request's body is covered by the signature.
#[derive(Debug, Clone, Copy)]
pub enum SignedBody<'a> {
    /// The signature covers the hash of these bytes.
    Small(&'a [u8]),
    /// The body is a chunk, whose hash is already in the signed path.
    Chunk,
}

impl SignedBody<'_> {
    /// Returns the value of the `x-cairn-body` header, which the signature covers.
    fn header_value(self) -> String {
        match self {
            Self::Small(bytes) => blake3::hash(bytes).to_hex().as_str().to_owned(),
            Self::Chunk => "chunk".to_owned(),
        }
    }
}

/// Signs requests to one node, until that node restarts.
#[derive(Clone)]
pub struct RpcSigner {
    key: Hmac<Sha256>,
    /// The receiving node's challenge, in hexadecimal.
    challenge: String,
}

impl RpcSigner {
    pub fn new(secret: &ClusterSecret, challenge: AuthChallenge) -> Self {
        // HMAC takes a key of any length; the error cannot come up.
        let key = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).unwrap_or_else(|_| Hmac::new(&Default::default()));
        Self { key, challenge: hex::encode(challenge) }
    }

    /// Adds the signature headers to a request that is sent at `now`. `target` is the path and query.
    pub fn add_signature_headers(
        &self,
        headers: &mut HeaderMap,
        method: &Method,
        target: &str,
        body: SignedBody<'_>,
        context: &RpcContext,
        now: UnixMillis,
    ) {
        let time = now.to_string();
        let nonce = hex::encode(rand::rng().random::<[u8; 12]>());
        let body = body.header_value();
        let context = context.to_header_value();
        let signature = hex::encode(self.compute_signature(method, target, [&time, &nonce, &body, &context]));
        let all = [
            (TIME_HEADER, time),
            (NONCE_HEADER, nonce),
            (BODY_HASH_HEADER, body),
            (CONTEXT_HEADER, context),
            (SIGNATURE_HEADER, signature),
        ];
        // Five more headers follow: the challenge, the level, the request id, and the length and host that HTTP adds.
        headers.reserve(all.len() + 5);
        // The level header is not signed, because a node that supports only level 1 could not verify the signature
        // otherwise.
        headers.insert(LEVEL_HEADER, ClusterLevel::NEWEST.0.into());
        for (name, text) in all.into_iter().chain([(CHALLENGE_HEADER, self.challenge.clone())]) {
            // Digits and letters are always a valid value.
            if let Ok(value) = HeaderValue::try_from(text) {
                headers.insert(name, value);
            }
        }
    }

    fn compute_signature(&self, method: &Method, target: &str, headers: [&str; 4]) -> [u8; 32] {
        let mut mac = self.key.clone();
        mac.update(DOMAIN_SEPARATOR);
        // None of these can hold a line feed.
        for part in [method.as_str(), target, &self.challenge].into_iter().chain(headers) {
            mac.update(part.as_bytes());
            mac.update(b"\n");
        }
        mac.finalize().into_bytes().into()
    }
}

/// Verifies request signatures and rejects replays.
pub struct RpcVerifier {
    challenge: AuthChallenge,
    signer: RpcSigner,
    replays: Mutex<ReplayCache>,
}

/// The signed claims of an authenticated request: its body hash and its context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedClaims {
    body_hash: String,
    pub context: RpcContext,
}

impl SignedClaims {
    /// Checks a request's body against the signed hash.
    ///
    /// # Errors
    /// [`RpcAuthError::Wrong`] if the body is not the signed one.
    pub fn check_body(&self, body: SignedBody<'_>) -> Result<(), RpcAuthError> {
        if self.body_hash == body.header_value() { Ok(()) } else { Err(RpcAuthError::Wrong) }
    }
}

impl RpcVerifier {
    pub fn new(secret: &ClusterSecret) -> Self {
        Self::with_challenge(secret, rand::random())
    }

    pub(crate) fn with_challenge(secret: &ClusterSecret, challenge: AuthChallenge) -> Self {
        Self {
            challenge,
            signer: RpcSigner::new(secret, challenge),
            replays: Mutex::new(ReplayCache::new(REPLAY_SET_CAPACITY)),
        }
    }

    /// Returns the challenge that senders must include in their signatures.
    pub fn challenge(&self) -> AuthChallenge {
        self.challenge
    }

    /// Verifies the signature headers before the body is read. The caller must then check the body with
    /// [`SignedClaims::check_body`].
    ///
    /// # Errors
    /// See [`RpcAuthError`].
    pub fn verify_headers_and_reject_replay(
        &self,
        headers: &HeaderMap,
        method: &Method,
        target: &str,
        now: UnixMillis,
    ) -> Result<SignedClaims, RpcAuthError> {
        let header_text = |signature_prefix: HeaderName| {
            headers.get(signature_prefix).and_then(|value| value.to_str().ok()).ok_or(RpcAuthError::Missing)
        };
        let time = header_text(TIME_HEADER)?;
        let nonce = header_text(NONCE_HEADER)?;
        let body = header_text(BODY_HASH_HEADER)?;
        let context = headers.get(CONTEXT_HEADER).and_then(|value| value.to_str().ok()).ok_or(RpcAuthError::Release)?;
        if header_text(CHALLENGE_HEADER).map_err(|_| RpcAuthError::Release)? != self.signer.challenge {
            return Err(RpcAuthError::OtherRun);
        }
        let mut signature = [0; 32];
        hex::decode_to_slice(header_text(SIGNATURE_HEADER)?, &mut signature).map_err(|_| RpcAuthError::Missing)?;
        let expected = self.signer.compute_signature(method, target, [time, nonce, body, context]);
        let time: UnixMillis = time.parse().map_err(|_| RpcAuthError::Missing)?;
        if now.abs_diff(time) > MAX_CLOCK_SKEW_MS {
            return Err(RpcAuthError::Skewed);
        }
        if !bool::from(expected.ct_eq(&signature)) {
            return Err(RpcAuthError::Wrong);
        }
        let claims = SignedClaims {
            body_hash: body.to_owned(),
            context: RpcContext::from_header_value(context).map_err(|_| RpcAuthError::Release)?,
        };
        let mut signature_prefix = [0; 8];
        signature_prefix.copy_from_slice(&expected[..8]);
        if !self.replays.lock().insert_if_new(u64::from_le_bytes(signature_prefix), time, now) {
            return Err(RpcAuthError::Replayed);
        }
        Ok(claims)
    }
}

/// Remembers recent requests, by a prefix of their signature, to detect replays. Its size is bounded. If it must evict
/// entries early, it rejects all requests that are no newer than the evicted ones.
struct ReplayCache {
    set_capacity: usize,
    young: HashSet<u64>,
    old: HashSet<u64>,
    /// The time of the newest request in `young` and in `old`.
    young_newest: UnixMillis,
    old_newest: UnixMillis,
    /// When `young` was last emptied.
    rotated_at: UnixMillis,
    /// Requests signed up to this time may have been evicted, so they are rejected as possible replays.
    evicted_until: UnixMillis,
}

impl ReplayCache {
    fn new(set_capacity: usize) -> Self {
        Self {
            set_capacity,
            young: HashSet::new(),
            old: HashSet::new(),
            young_newest: 0,
            old_newest: 0,
            rotated_at: 0,
            evicted_until: 0,
        }
    }

    fn insert_if_new(&mut self, signature_prefix: u64, time: UnixMillis, now: UnixMillis) -> bool {
        if self.young.len() >= self.set_capacity || now.saturating_sub(self.rotated_at) > 2 * MAX_CLOCK_SKEW_MS {
            // Requests older than the window are rejected anyway.
            self.evicted_until = self.evicted_until.max(self.old_newest.min(now));
            self.old = std::mem::take(&mut self.young);
            self.old_newest = std::mem::take(&mut self.young_newest);
            self.rotated_at = now;
        }
        if time <= self.evicted_until || self.old.contains(&signature_prefix) || !self.young.insert(signature_prefix) {
            return false;
        }
        self.young_newest = self.young_newest.max(time);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = 1_700_000_000_000;

    fn verifier() -> RpcVerifier {
        RpcVerifier::with_challenge(&ClusterSecret::new("a secret of the cluster").unwrap(), [7; 16])
    }

    fn verify_headers_and_body(
        verifier: &RpcVerifier,
        headers: &HeaderMap,
        target: &str,
        body: &[u8],
        now: u64,
    ) -> Result<(), RpcAuthError> {
        verifier
            .verify_headers_and_reject_replay(headers, &Method::POST, target, now)?
            .check_body(SignedBody::Small(body))
    }

    fn signed_headers(secret: &str, body: &[u8]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let signer = RpcSigner::new(&ClusterSecret::new(secret).unwrap(), [7; 16]);
        signer.add_signature_headers(
            &mut headers,
            &Method::POST,
            "/v1/raft?x=1",
            SignedBody::Small(body),
            &RpcContext::default(),
            NOW,
        );
        headers
    }

    #[test]
    fn a_signed_request_is_accepted_once() {
        let verifier = verifier();
        let headers = signed_headers("a secret of the cluster", b"body");
        assert_eq!(verify_headers_and_body(&verifier, &headers, "/v1/raft?x=1", b"body", NOW + 1000), Ok(()));
        assert_eq!(
            verify_headers_and_body(&verifier, &headers, "/v1/raft?x=1", b"body", NOW + 1000),
            Err(RpcAuthError::Replayed)
        );
    }

    #[test]
    fn another_secret_target_body_or_time_is_refused() {
        let verifier = verifier();
        let headers = signed_headers("a secret of the cluster", b"body");
        assert_eq!(
            verify_headers_and_body(&verifier, &headers, "/v1/raft?x=2", b"body", NOW),
            Err(RpcAuthError::Wrong)
        );
        assert_eq!(
            verify_headers_and_body(&verifier, &headers, "/v1/raft?x=1", b"bodY", NOW),
            Err(RpcAuthError::Wrong)
        );
        let claims = RpcVerifier::with_challenge(&ClusterSecret::new("a secret of the cluster").unwrap(), [7; 16]);
        let claims = claims.verify_headers_and_reject_replay(&headers, &Method::POST, "/v1/raft?x=1", NOW).unwrap();
        assert_eq!(claims.check_body(SignedBody::Chunk), Err(RpcAuthError::Wrong));
        let later = NOW + MAX_CLOCK_SKEW_MS + 1;
        assert_eq!(
            verify_headers_and_body(&verifier, &headers, "/v1/raft?x=1", b"body", later),
            Err(RpcAuthError::Skewed)
        );
        let other = signed_headers("a secret of another one", b"body");
        assert_eq!(verify_headers_and_body(&verifier, &other, "/v1/raft?x=1", b"body", NOW), Err(RpcAuthError::Wrong));
        assert_eq!(
            verify_headers_and_body(&verifier, &HeaderMap::new(), "/v1/raft?x=1", b"body", NOW),
            Err(RpcAuthError::Missing)
        );
    }

    #[test]
    fn the_challenge_is_signed() {
        let mut headers = signed_headers("a secret of the cluster", b"body");
        let next = RpcVerifier::new(&ClusterSecret::new("a secret of the cluster").unwrap());
        assert_eq!(verify_headers_and_body(&next, &headers, "/v1/raft?x=1", b"body", NOW), Err(RpcAuthError::OtherRun));
        headers.insert(CHALLENGE_HEADER, hex::encode(next.challenge()).try_into().unwrap());
        assert_eq!(verify_headers_and_body(&next, &headers, "/v1/raft?x=1", b"body", NOW), Err(RpcAuthError::Wrong));
        headers.remove(CHALLENGE_HEADER);
        assert_eq!(verify_headers_and_body(&next, &headers, "/v1/raft?x=1", b"body", NOW), Err(RpcAuthError::Release));
    }

    #[test]
    fn the_request_context_is_signed() {
        let mut headers = signed_headers("a secret of the cluster", b"body");
        let other = RpcContext { cluster: Some(Default::default()), ..RpcContext::default() };
        headers.insert(CONTEXT_HEADER, HeaderValue::try_from(other.to_header_value()).unwrap());
        assert_eq!(
            verify_headers_and_body(&verifier(), &headers, "/v1/raft?x=1", b"body", NOW),
            Err(RpcAuthError::Wrong)
        );
        headers.remove(CONTEXT_HEADER);
        assert_eq!(
            verify_headers_and_body(&verifier(), &headers, "/v1/raft?x=1", b"body", NOW),
            Err(RpcAuthError::Release)
        );
    }

    #[test]
    fn evicted_requests_cannot_be_replayed() {
        let mut replays = ReplayCache::new(4);
        for name in 0..20 {
            assert!(replays.insert_if_new(name, NOW + name, NOW + name));
        }
        for name in 0..20 {
            assert!(!replays.insert_if_new(name, NOW + name, NOW + 30), "{name}");
        }
        assert!(replays.young.len() + replays.old.len() <= 8);
        assert!(replays.insert_if_new(100, NOW + 31, NOW + 31));
    }
}
