//! Authentication of internal requests with the cluster secret: HMAC-SHA256 over method, path and query, time, nonce,
//! context, the receiver's challenge and the hash of the body. A chunk's body is not hashed again: its BLAKE3 is in the
//! path.
//!
//! Responses are not signed, so without TLS they can be forged.
//!
//! The `replay` module decides whether a request with a valid signature is new.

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
pub use super::replay::{AuthChallenge, MAX_CLOCK_SKEW_MS};
use super::replay::{ReplayGuard, ReplayVerdict};

/// Domain separator: distinguishes this use of the secret, and this signature format, from any other.
const DOMAIN_SEPARATOR: &[u8] = b"cairn internal http 3\n";

const TIME_HEADER: HeaderName = HeaderName::from_static("x-cairn-time");
const NONCE_HEADER: HeaderName = HeaderName::from_static("x-cairn-nonce");
const BODY_HASH_HEADER: HeaderName = HeaderName::from_static("x-cairn-body");
const CONTEXT_HEADER: HeaderName = HeaderName::from_static("x-cairn-context");
const CHALLENGE_HEADER: HeaderName = HeaderName::from_static("x-cairn-challenge");
const SIGNATURE_HEADER: HeaderName = HeaderName::from_static("x-cairn-signature");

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
    #[error("the request was signed for another node, or before this node restarted or its clock was set back")]
    OtherRun,
    /// The verifier has just replaced its challenge, so every caller must reconnect.
    #[error("this node's clock was set back; reconnect")]
    ClockSetBack,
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

/// Signs requests to one node, until that node's challenge changes.
#[derive(Clone)]
pub struct RpcSigner {
    key: Hmac<Sha256>,
    /// The receiving node's challenge, in hexadecimal.
    challenge: String,
}

impl RpcSigner {
    pub fn new(secret: &ClusterSecret, challenge: AuthChallenge) -> Self {
        Self { key: signing_key(secret), challenge: hex::encode(challenge) }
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
        let signature = compute_signature(&self.key, method, target, [&self.challenge, &time, &nonce, &body, &context]);
        let all = [
            (TIME_HEADER, time),
            (NONCE_HEADER, nonce),
            (BODY_HASH_HEADER, body),
            (CONTEXT_HEADER, context),
            (SIGNATURE_HEADER, hex::encode(signature)),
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
}

fn signing_key(secret: &ClusterSecret) -> Hmac<Sha256> {
    // HMAC takes a key of any length; the error cannot come up.
    Hmac::new_from_slice(secret.as_bytes()).unwrap_or_else(|_| Hmac::new(&Default::default()))
}

fn compute_signature(key: &Hmac<Sha256>, method: &Method, target: &str, headers: [&str; 5]) -> [u8; 32] {
    let mut mac = key.clone();
    mac.update(DOMAIN_SEPARATOR);
    // None of these can hold a line feed.
    for part in [method.as_str(), target].into_iter().chain(headers) {
        mac.update(part.as_bytes());
        mac.update(b"\n");
    }
    mac.finalize().into_bytes().into()
}

/// Verifies request signatures and rejects replays.
pub struct RpcVerifier {
    key: Hmac<Sha256>,
    replays: Mutex<ReplayGuard>,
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
        Self { key: signing_key(secret), replays: Mutex::new(ReplayGuard::new(challenge)) }
    }

    /// Returns the challenge that senders must include in their signatures.
    pub fn challenge(&self) -> AuthChallenge {
        self.replays.lock().challenge()
    }

    /// Verifies the signature headers before the body is read. The caller must then check the body with
    /// [`SignedClaims::check_body`]. `clock` returns the time.
    ///
    /// # Errors
    /// See [`RpcAuthError`].
    pub fn verify_headers_and_reject_replay(
        &self,
        headers: &HeaderMap,
        method: &Method,
        target: &str,
        clock: impl Fn() -> UnixMillis,
    ) -> Result<SignedClaims, RpcAuthError> {
        let header_text = |signature_prefix: HeaderName| {
            headers.get(signature_prefix).and_then(|value| value.to_str().ok()).ok_or(RpcAuthError::Missing)
        };
        let time = header_text(TIME_HEADER)?;
        let nonce = header_text(NONCE_HEADER)?;
        let body = header_text(BODY_HASH_HEADER)?;
        let context = headers.get(CONTEXT_HEADER).and_then(|value| value.to_str().ok()).ok_or(RpcAuthError::Release)?;
        let challenge_text = header_text(CHALLENGE_HEADER).map_err(|_| RpcAuthError::Release)?;
        let mut challenge = AuthChallenge::default();
        hex::decode_to_slice(challenge_text, &mut challenge).map_err(|_| RpcAuthError::OtherRun)?;
        let mut signature = [0; 32];
        hex::decode_to_slice(header_text(SIGNATURE_HEADER)?, &mut signature).map_err(|_| RpcAuthError::Missing)?;
        let expected = compute_signature(&self.key, method, target, [challenge_text, time, nonce, body, context]);
        let time: UnixMillis = time.parse().map_err(|_| RpcAuthError::Missing)?;
        if clock().abs_diff(time) > MAX_CLOCK_SKEW_MS {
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
        // Read the clock under the lock: the earlier reading of a paused thread would look like a step back.
        let mut replays = self.replays.lock();
        match replays.admit(challenge, u64::from_le_bytes(signature_prefix), time, clock()) {
            ReplayVerdict::New => Ok(claims),
            ReplayVerdict::Replayed => Err(RpcAuthError::Replayed),
            ReplayVerdict::OtherChallenge => Err(RpcAuthError::OtherRun),
            ReplayVerdict::ChallengeReplaced => Err(RpcAuthError::ClockSetBack),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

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
            .verify_headers_and_reject_replay(headers, &Method::POST, target, || now)?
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
    fn a_paused_thread_is_not_taken_for_a_clock_that_was_set_back() {
        let verifier = verifier();
        let [paused, overtaking] = [(); 2].map(|()| signed_headers("a secret of the cluster", b"body"));
        let now = Cell::new(NOW - MAX_CLOCK_SKEW_MS);
        // The thread pauses just after its first reading, and another request is verified meanwhile.
        let clock = || {
            let reading = now.replace(NOW + MAX_CLOCK_SKEW_MS);
            if reading != now.get() {
                verify_headers_and_body(&verifier, &overtaking, "/v1/raft?x=1", b"body", now.get()).unwrap();
            }
            reading
        };
        verifier.verify_headers_and_reject_replay(&paused, &Method::POST, "/v1/raft?x=1", clock).unwrap();
        assert_eq!(verifier.challenge(), [7; 16]);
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
        let claims = claims.verify_headers_and_reject_replay(&headers, &Method::POST, "/v1/raft?x=1", || NOW).unwrap();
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
}
