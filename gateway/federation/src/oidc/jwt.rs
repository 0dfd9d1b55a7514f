//! Checks the signature and the registered claims of an identity provider's token. Does no I/O.
//!
//! `jsonwebtoken` verifies all signatures except ES512, which it does not support.
//!
//! Sources: RFC 7515 (JWS), RFC 7517 (JWK), RFC 7518 (algorithms), RFC 7519 (JWT).

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use cairn_gateway_protocol::error::{Code, S3Error};
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{TokenClaims, claim_strings};

/// The accepted algorithms besides ES512. All are asymmetric: the provider publishes the public key.
const ACCEPTED_ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// How far the provider's clock may be from ours, in seconds.
const CLOCK_SKEW_SECS: f64 = 60.0;

/// The length of a coordinate on P-521, in bytes.
const P521_COORDINATE_LEN: usize = 66;

/// The header of a token.
#[derive(Deserialize)]
pub(super) struct JwtHeader {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
}

/// A public key, with the algorithm to use it for.
pub(super) enum VerificationKey {
    Common(DecodingKey, Algorithm),
    /// A P-521 key for ES512, as an uncompressed curve point.
    Es512(Vec<u8>),
}

impl JwtHeader {
    /// Parses the header of a JWT, and checks that its signature algorithm is accepted.
    ///
    /// # Errors
    /// `InvalidIdentityToken`: the token is malformed, or its algorithm is not accepted.
    pub fn from_token(token: &str) -> Result<Self, S3Error> {
        let header: Self = token.split('.').next().and_then(decode_base64_json).ok_or(Code::InvalidIdentityToken)?;
        let is_supported = header.common_algorithm().is_some() || header.alg == "ES512" && header.crit.is_none();
        if !is_supported {
            return Err(S3Error::with_message(
                Code::InvalidIdentityToken,
                "The token's signature algorithm is not supported.",
            ));
        }
        Ok(header)
    }

    fn common_algorithm(&self) -> Option<Algorithm> {
        self.alg.parse().ok().filter(|algorithm| ACCEPTED_ALGORITHMS.contains(algorithm))
    }

    /// Returns the signing key whose ID the header names. If the header names none, returns the key that suits its
    /// algorithm, provided that there is exactly one.
    pub fn find_key(&self, keys: &[Jwk]) -> Option<VerificationKey> {
        let matching_id = keys.iter().filter(|key| self.kid.is_none() || key.common.key_id == self.kid);
        let signing_keys =
            matching_id.filter(|key| matches!(key.common.public_key_use, None | Some(PublicKeyUse::Signature)));
        let mut candidates = signing_keys.filter_map(|key| match self.common_algorithm() {
            Some(algorithm) => common_key_from_jwk(key, algorithm),
            None => es512_key_from_jwk(key),
        });
        let first = candidates.next()?;
        (self.kid.is_some() || candidates.next().is_none()).then_some(first)
    }
}

fn common_key_from_jwk(key: &Jwk, algorithm: Algorithm) -> Option<VerificationKey> {
    let algorithm_matches =
        key.common.key_algorithm.is_none_or(|key_algorithm| key_algorithm.to_string() == format!("{algorithm:?}"));
    let key = DecodingKey::from_jwk(key).ok().filter(|key| algorithm_matches && key.family() == algorithm.family())?;
    Some(VerificationKey::Common(key, algorithm))
}

fn es512_key_from_jwk(key: &Jwk) -> Option<VerificationKey> {
    let AlgorithmParameters::EllipticCurve(point) = &key.algorithm else { return None };
    // The library parses `"alg": "ES512"` as unknown.
    let algorithm_matches = matches!(key.common.key_algorithm, None | Some(KeyAlgorithm::UNKNOWN_ALGORITHM));
    if !algorithm_matches || point.curve != EllipticCurve::P521 {
        return None;
    }
    let mut bytes = vec![4];
    for coordinate in [&point.x, &point.y] {
        let coordinate = BASE64_URL_SAFE_NO_PAD.decode(coordinate).ok()?;
        // Some providers drop leading zeros, which half of all coordinates have.
        bytes.extend(std::iter::repeat_n(0, P521_COORDINATE_LEN.checked_sub(coordinate.len())?));
        bytes.extend(coordinate);
    }
    Some(VerificationKey::Es512(bytes))
}

impl VerificationKey {
    /// Returns a token's claims if this key has signed the token. Only the signature is checked, not the claims.
    pub fn claims_if_signature_valid(&self, token: &str) -> Option<TokenClaims> {
        match self {
            Self::Common(key, algorithm) => {
                let mut validation = Validation::new(*algorithm);
                validation.required_spec_claims.clear();
                (validation.validate_exp, validation.validate_aud) = (false, false);
                Some(jsonwebtoken::decode(token, key, &validation).ok()?.claims)
            }
            Self::Es512(point) => {
                let (message, signature) = token.rsplit_once('.')?;
                let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?;
                UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point).verify(message.as_bytes(), &signature).ok()?;
                decode_base64_json(message.split_once('.')?.1)
            }
        }
    }
}

/// Checks that a token has a subject (`sub`), comes from the provider with the URL `issuer`, and is valid at `now`
/// (seconds since 1970).
///
/// # Errors
/// `InvalidIdentityToken`, `ExpiredTokenException`.
pub(super) fn check_claims(claims: &TokenClaims, issuer: &str, now: f64) -> Result<(), S3Error> {
    let expires = claims.get("exp").and_then(Value::as_f64).ok_or(Code::InvalidIdentityToken)?;
    if expires < now - CLOCK_SKEW_SECS {
        return Err(Code::ExpiredTokenException.into());
    }
    let not_before = claims.get("nbf").filter(|time| !time.is_null());
    let has_begun = not_before.is_none_or(|time| time.as_f64().is_some_and(|time| time <= now + CLOCK_SKEW_SECS));
    let has_subject = claims.get("sub").is_some_and(Value::is_string);
    match has_begun && has_subject && claim_strings(claims, "iss").any(|claimed| claimed == issuer) {
        true => Ok(()),
        false => Err(Code::InvalidIdentityToken.into()),
    }
}

fn decode_base64_json<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}
