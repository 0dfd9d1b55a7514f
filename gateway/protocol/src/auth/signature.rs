//! Signing keys, strings to sign and signatures: the cryptography shared by signer and verifier.
//!
//! Source: Amazon S3 API Reference, "Signature Calculations for the Authorization Header", Tasks 2 and 3.

use hmac::{Hmac, KeyInit, Mac};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

pub(super) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
pub(super) const SCOPE_TERMINATOR: &str = "aws4_request";
/// The SHA-256 of the empty string.
pub(super) const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// A signature as it is written: 64 lower-case hexadecimal digits.
pub(super) type HexSignature = [u8; 64];

/// A signing key, ready for use.
pub(super) type SigningKey = Hmac<Sha256>;

/// The credential scope of a signature: one day, one region and one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CredentialScope {
    /// The day, written like `20130524`.
    pub date: String,
    pub region: String,
    pub service: String,
}

impl std::fmt::Display for CredentialScope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}/{}/{SCOPE_TERMINATOR}", self.date, self.region, self.service)
    }
}

impl CredentialScope {
    /// Derives the signing key for this scope from a secret.
    pub(super) fn derive_key(&self, secret: &str) -> SigningKey {
        new_hmac(&derive_signing_key(secret, &self.date, &self.region, &self.service))
    }
}

/// Maximum length in bytes of a region name whose signing key is cached. The limit bounds memory, because the client
/// chooses the name if any region is accepted.
const MAX_CACHED_REGION_LEN: usize = 64;

/// Caches the signing key most recently derived from one secret. The cache must be stored with that secret, used for no
/// other secret, and dropped with it.
#[derive(Default)]
pub struct SigningKeyCache(Mutex<Option<Box<CachedSigningKey>>>);

struct CachedSigningKey {
    scope: CredentialScope,
    key: Zeroizing<[u8; 32]>,
}

impl SigningKeyCache {
    /// Returns the signing key for `scope`: the cached one if its scope is the same, else one from
    /// [`CredentialScope::derive_key`].
    pub(super) fn get_or_derive(&self, scope: &CredentialScope, secret: &str) -> SigningKey {
        let cached = self.0.lock().as_ref().filter(|last| last.scope == *scope).map(|last| *last.key);
        let key = cached.unwrap_or_else(|| {
            let key = derive_signing_key(secret, &scope.date, &scope.region, &scope.service);
            if scope.region.len() <= MAX_CACHED_REGION_LEN {
                *self.0.lock() = Some(Box::new(CachedSigningKey { scope: scope.clone(), key: Zeroizing::new(key) }));
            }
            key
        });
        new_hmac(&key)
    }
}

/// Derives the key that signs all requests of one day, region and service. `date` is written like `20130524`.
pub fn derive_signing_key(secret: &str, date: &str, region: &str, service: &str) -> [u8; 32] {
    let mut initial_key = Vec::with_capacity(4 + secret.len());
    initial_key.extend_from_slice(b"AWS4");
    initial_key.extend_from_slice(secret.as_bytes());
    let day = hmac_sha256(&initial_key, date);
    let region = hmac_sha256(&day, region);
    let service = hmac_sha256(&region, service);
    hmac_sha256(&service, SCOPE_TERMINATOR)
}

fn hmac_sha256(key: &[u8], message: &str) -> [u8; 32] {
    let mut mac = new_hmac(key);
    mac.update(message.as_bytes());
    mac.finalize().into_bytes().into()
}

/// Creates an HMAC from `key`. As RFC 2104 specifies, a key of up to one block is padded with zeros, and a longer key
/// is hashed.
fn new_hmac(key: &[u8]) -> SigningKey {
    let mut block = hmac::digest::Key::<SigningKey>::default();
    if key.len() <= block.len() {
        block[..key.len()].copy_from_slice(key);
    } else {
        block[..32].copy_from_slice(&Sha256::digest(key));
    }
    SigningKey::new(&block)
}

/// Builds a request's string to sign from its timestamp, its scope and the hash of its canonical form.
pub(super) fn string_to_sign(timestamp: &str, scope: &CredentialScope, canonical: &[u8]) -> String {
    let CredentialScope { date, region, service } = scope;
    let hash = sha256_hex(canonical);
    [ALGORITHM, "\n", timestamp, "\n", date, "/", region, "/", service, "/", SCOPE_TERMINATOR, "\n", &hash].concat()
}

/// Signs `string_to_sign` with HMAC-SHA256.
pub(super) fn sign_string(key: &SigningKey, string_to_sign: &[u8]) -> HexSignature {
    let mut mac = key.clone();
    mac.update(string_to_sign);
    to_hex(&mac.finalize().into_bytes().into())
}

pub(super) fn sha256_hex(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&to_hex(&Sha256::digest(bytes).into())).into_owned()
}

fn to_hex(bytes: &[u8; 32]) -> HexSignature {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut out = [0; 64];
    for (pair, byte) in out.chunks_exact_mut(2).zip(bytes) {
        pair.copy_from_slice(&[DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
    }
    out
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_key_of_any_length_signs_as_hmac_does() {
        for length in [0, 1, 63, 64, 65, 200] {
            let key = vec![7; length];
            let mut reference = SigningKey::new_from_slice(&key).unwrap();
            reference.update(b"message");
            assert_eq!(hmac_sha256(&key, "message"), <[u8; 32]>::from(reference.finalize().into_bytes()), "{length}");
        }
    }

    #[test]
    fn a_cached_key_serves_its_own_scope_only() {
        let cache = SigningKeyCache::default();
        let long = "r".repeat(MAX_CACHED_REGION_LEN + 1);
        for (date, region, service) in [
            ("20130524", "a", "s3"),
            ("20130524", "a", "s3"),
            ("20130525", "a", "s3"),
            ("20130525", "b", "s3"),
            ("20130525", "b", "sts"),
            ("20130525", long.as_str(), "sts"),
        ] {
            let scope =
                CredentialScope { date: date.to_owned(), region: region.to_owned(), service: service.to_owned() };
            assert_eq!(
                sign_string(&cache.get_or_derive(&scope, "secret"), b"text"),
                sign_string(&scope.derive_key("secret"), b"text"),
                "{scope}"
            );
        }
        assert_eq!(cache.0.lock().as_ref().unwrap().scope.region, "b");
    }

    /// The example of the AWS General Reference, "Deriving the signing key".
    #[test]
    fn the_documented_signing_key_is_derived() {
        let key = derive_signing_key("wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", "20150830", "us-east-1", "iam");
        assert_eq!(hex::encode(key), "c4afb1cc5771d871763a393e44b703571b55cc28424d1a5e86da6ed3c154a4b9");
    }
}
