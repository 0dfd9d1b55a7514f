//! Authenticates requests and applies the per-caller rate limit.
//!
//! Nobody can use up the rate limit of somebody else's access key.

pub(super) mod certificate;
mod proxy;
pub(super) mod reauthenticate;
mod status_auth;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Caller, CallerIdentity, SignerCredentials};
use cairn_gateway_core::rates::RateLimitKey;
use cairn_gateway_core::request::{SignatureFacts, SignedPayloadKind};
use cairn_gateway_core::users::CachedAccessKey;
use cairn_gateway_iam::sts::resolve_and_record_signer;
use cairn_gateway_protocol::auth::{
    self, ParsedAuth, PayloadEncoding, RequestHead, SignatureLocation, SignatureRules, SignedRequest,
};
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestTarget;
use cairn_gateway_protocol::origin;
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderName, HeaderValue, header, request};

use super::incoming::IncomingRequest;
use crate::retry;
use crate::state::ServerState;

const SECURITY_TOKEN_HEADER: &str = "x-amz-security-token";

/// The result of authenticating a request that has a valid signature or is anonymous.
pub(super) struct Authentication {
    pub caller: Caller,
    /// The access key that signed the request. Empty for anonymous requests.
    pub access_key: String,
    /// How the body must be verified.
    pub payload: PayloadEncoding,
    /// Whether the signature is in a header or in the query string.
    pub signature_place: SignatureLocation,
    /// Whether the request uses Signature Version 2.
    pub is_sigv2: bool,
    pub signature: Option<SignatureFacts>,
    /// The access key's cache entry, with its user and secret.
    pub cached_key: Option<Arc<CachedAccessKey>>,
    /// The access key and session token, with which `cached_key` can be looked up again.
    pub signer: Option<SignerCredentials>,
}

impl IncomingRequest {
    /// See [`authenticate`].
    pub async fn authenticate(&mut self, rules: &SignatureRules) -> Result<Authentication, S3Error> {
        authenticate(&self.exchange.server.gateway, rules, &mut self.head, &self.target, &self.exchange.trail()).await
    }
}

/// Verifies a request's signature without reading the body. An unsigned request is anonymous. The `x-amz-*` parameters
/// of a presigned URL, except checksums, are copied into `head.headers`.
///
/// # Errors
/// `InvalidAccessKeyId` for an unknown access key, or the specific error for a malformed or incorrect signature.
pub(super) async fn authenticate(
    gateway: &Gateway,
    rules: &SignatureRules,
    head: &mut request::Parts,
    target: &RequestTarget,
    trail: &AuditTrail,
) -> Result<Authentication, S3Error> {
    let parts = RequestHead {
        method: &head.method,
        raw_path: head.uri.path(),
        raw_query: head.uri.query().unwrap_or_default(),
        headers: &head.headers,
        bucket_of_host: if target.virtual_host { &target.bucket } else { "" },
    };
    let received_ms = now_ms();
    let claim = match auth::parse_and_precheck_auth(&parts, rules, received_ms)? {
        ParsedAuth::Signed(claim) => claim,
        ParsedAuth::Anonymous(payload) => {
            reject_duplicate_amz_headers(&head.headers)?;
            return Ok(Authentication {
                caller: CallerIdentity::anonymous(),
                access_key: String::new(),
                payload,
                signature_place: SignatureLocation::Header,
                is_sigv2: false,
                signature: None,
                cached_key: None,
                signer: None,
            });
        }
    };
    let access_key = claim.access_key();
    let signer = claimed_signer(&claim, &head.headers, &target.query)?;
    let cached_key = match resolve_and_record_signer(&signer, gateway, trail).await {
        lookup if status_auth::is_status_request(&head.method, target) => {
            status_auth::fall_back_to_configured_root(gateway, access_key, lookup)
                .inspect(|_| trail.record_access_key(access_key))?
        }
        lookup => lookup?,
    };
    let secret = cached_key.unseal_secret_key(&gateway.settings().keyring, access_key)?;
    let payload = claim.verify_with_signing_key_cache(secret, &cached_key.signing_key).or_else(|error| {
        proxy::verify_undoing_proxy_changes(error, head, gateway.settings(), |headers| {
            match auth::parse_and_precheck_auth(&RequestHead { headers, ..parts }, rules, received_ms).ok()? {
                ParsedAuth::Signed(restored) => {
                    restored.verify_with_signing_key_cache(secret, &cached_key.signing_key).ok()
                }
                ParsedAuth::Anonymous(_) => None,
            }
        })
    })?;
    trail.record_caller(&cached_key.caller);
    for (name, value) in claim.presigned_headers() {
        match head.headers.get(name) {
            Some(existing) if existing != value => return Err(duplicate_header_error(name.as_str())),
            Some(_) => {}
            // S3 signs a checksum in the query but does not verify it: the JavaScript SDK presigns with the checksum of
            // an empty body, regardless of what will be sent.
            None if checksum::is_header(name.as_str()) => {}
            None => drop(head.headers.insert(name, value.clone())),
        }
    }
    // Version 2 of the AWS SDK for JavaScript presigns an upload's type this way. A header takes precedence.
    if claim.signature_location() == SignatureLocation::Query
        && !claim.is_version2()
        && let Some(content_type) = target.query.get("Content-Type").and_then(|text| HeaderValue::from_str(text).ok())
    {
        head.headers.entry(header::CONTENT_TYPE).or_insert(content_type);
    }
    reject_duplicate_amz_headers(&head.headers)?;
    let signature = SignatureFacts {
        kind: if claim.signature_location() == SignatureLocation::Query { "REST-QUERY-STRING" } else { "REST-HEADER" },
        version: if claim.is_version2() { "AWS" } else { "AWS4-HMAC-SHA256" },
        signed_ms: claim.signed_ms(&head.headers),
        content: SignedPayloadKind::from(&payload),
    };
    Ok(Authentication {
        caller: cached_key.caller.clone(),
        access_key: access_key.to_owned(),
        payload,
        signature_place: claim.signature_location(),
        is_sigv2: claim.is_version2(),
        signature: Some(signature),
        cached_key: Some(cached_key),
        signer: Some(signer),
    })
}

/// Returns the access key and session token that a request claims to be signed with. The token is in a header or, for a
/// presigned URL, in the query, where it is signed like every `x-amz-*` parameter.
pub(super) fn claimed_signer(
    claim: &SignedRequest,
    headers: &HeaderMap,
    query: &RequestParams,
) -> Result<SignerCredentials, S3Error> {
    let in_headers = headers
        .get_all(const { HeaderName::from_static(SECURITY_TOKEN_HEADER) })
        .iter()
        .map(|value| String::from_utf8_lossy(value.as_bytes()));
    let is_token = |(name, _): &&(String, String)| {
        claim.signature_location() == SignatureLocation::Query && name.eq_ignore_ascii_case(SECURITY_TOKEN_HEADER)
    };
    let in_query = query.0.iter().filter(is_token).map(|(_, value)| value.into());
    let mut tokens = in_headers.chain(in_query).filter(|token| !token.is_empty());
    let token = tokens.next().map(Cow::into_owned);
    match tokens.next() {
        Some(_) => Err(duplicate_header_error(SECURITY_TOKEN_HEADER)),
        None => SignerCredentials::new(claim.access_key(), token),
    }
}

/// Charges a request to the rate limit of its access key, or of its source address if it is anonymous, so that no
/// caller can use up another's limit.
///
/// # Errors
/// `SlowDown`, with a `Retry-After` header.
pub(super) fn charge_rate_limit(
    server: &ServerState,
    caller: &Caller,
    access_key: &str,
    head: &request::Parts,
) -> Result<(), S3Error> {
    let rate_key = || match caller.is_anonymous().then(|| client_address(server, head)).flatten() {
        Some(address) => RateLimitKey::Address(address),
        // An access key can create any number of temporary sessions, so they all share that key's limit.
        None => RateLimitKey::Key(caller.session().map_or(access_key, |session| &session.by).to_owned()),
    };
    let result = match retry::is_retry(&head.headers) {
        true => server.gateway.request_limiter().try_admit_retry(Instant::now(), rate_key),
        false => server.gateway.request_limiter().try_admit(Instant::now(), rate_key),
    };
    result.map_err(|wait| {
        let seconds = HeaderValue::from(wait.as_secs() + 1);
        S3Error::new(Code::SlowDown).with_header(header::RETRY_AFTER, seconds)
    })
}

/// Returns the address to which the limits of an anonymous client apply, if the request came over a connection.
pub(super) fn client_address(server: &ServerState, head: &request::Parts) -> Option<IpAddr> {
    Some(origin::client_limit_key(server.client_origin(head)?.address))
}

/// Returns the service that the `Authorization` header names. The value has not been verified yet.
pub(super) fn credential_service(headers: &HeaderMap) -> Option<&str> {
    credential_scope_part(headers, 1)
}

/// Returns the region that the `Authorization` header names. The value has not been verified yet.
pub(super) fn credential_region(headers: &HeaderMap) -> Option<&str> {
    credential_scope_part(headers, 2)
}

/// Returns one component of the credential scope in the `Authorization` header, counted from the end.
fn credential_scope_part(headers: &HeaderMap, index_from_end: usize) -> Option<&str> {
    auth::claimed_credential(headers)?.rsplit('/').nth(index_from_end)
}

/// List-valued headers, which may appear more than once.
const LIST_VALUED_HEADERS: &[&str] = &["x-amz-object-attributes", "x-amz-optional-object-attributes", "x-amz-trailer"];

/// Rejects repeated single-valued `x-amz-*` headers, because a signature cannot distinguish two headers from one that
/// contains a comma.
fn reject_duplicate_amz_headers(headers: &HeaderMap) -> Result<(), S3Error> {
    if headers.len() == headers.keys_len() {
        return Ok(());
    }
    for name in headers.keys().map(HeaderName::as_str) {
        let is_list = name.starts_with("x-amz-meta-") || LIST_VALUED_HEADERS.contains(&name);
        if name.starts_with("x-amz-") && !is_list && headers.get_all(name).iter().nth(1).is_some() {
            return Err(duplicate_header_error(name));
        }
    }
    Ok(())
}

fn duplicate_header_error(name: &str) -> S3Error {
    S3Error::with_message(Code::InvalidArgument, "A request header was specified more than once.")
        .with_detail("ArgumentName", name)
}
