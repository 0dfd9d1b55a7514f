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

use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Caller, Identity, Signer};
use cairn_gateway_core::rates::Holder;
use cairn_gateway_core::request::{Content, SignatureFacts};
use cairn_gateway_core::users::KnownKey;
use cairn_gateway_iam::sts::resolve_and_record;
use cairn_gateway_protocol::auth::{self, Parsed, Payload, Place, RequestHead, Rules, SignedRequest};
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Target;
use cairn_gateway_protocol::origin;
use cairn_gateway_protocol::params::Params;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderName, HeaderValue, header, request};

use super::incoming::Incoming;
use crate::retry;
use crate::state::ServerState;

const TOKEN: &str = "x-amz-security-token";

/// The result of authenticating a request that has a valid signature or is anonymous.
pub(super) struct Signed {
    pub caller: Caller,
    /// The access key that signed the request. Empty for anonymous requests.
    pub access_key: String,
    /// How the body must be verified.
    pub payload: Payload,
    /// Whether the signature is in a header or in the query string.
    pub place: Place,
    /// Whether the request uses Signature Version 2.
    pub version2: bool,
    pub signature: Option<SignatureFacts>,
    /// The access key's cache entry, with its user and secret.
    pub known: Option<Arc<KnownKey>>,
    /// The access key and session token, with which `known` can be looked up again.
    pub signer: Option<Signer>,
}

impl Incoming {
    /// See [`authenticate`].
    pub async fn authenticate(&mut self, rules: &Rules) -> Result<Signed, S3Error> {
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
    rules: &Rules,
    head: &mut request::Parts,
    target: &Target,
    trail: &Trail,
) -> Result<Signed, S3Error> {
    let parts = RequestHead {
        method: &head.method,
        raw_path: head.uri.path(),
        raw_query: head.uri.query().unwrap_or_default(),
        headers: &head.headers,
        bucket_of_host: if target.virtual_host { &target.bucket } else { "" },
    };
    let received_ms = now_ms();
    let claim = match auth::parse(&parts, rules, received_ms)? {
        Parsed::Signed(claim) => claim,
        Parsed::Anonymous(payload) => {
            reject_duplicate_headers(&head.headers)?;
            return Ok(Signed {
                caller: Identity::anonymous(),
                access_key: String::new(),
                payload,
                place: Place::Header,
                version2: false,
                signature: None,
                known: None,
                signer: None,
            });
        }
    };
    let key = claim.access_key();
    let signer = signer(&claim, &head.headers, &target.query)?;
    let known = match resolve_and_record(&signer, gateway, trail).await {
        found if status_auth::is_status(&head.method, target) => {
            status_auth::or_configured_root(gateway, key, found).inspect(|_| trail.claimed(key))?
        }
        found => found?,
    };
    let secret = known.secret_key(&gateway.settings().keyring, key)?;
    let payload = claim.verify_cached(secret, &known.signing_key).or_else(|error| {
        proxy::retry(error, head, gateway.settings(), |headers| {
            match auth::parse(&RequestHead { headers, ..parts }, rules, received_ms).ok()? {
                Parsed::Signed(restored) => restored.verify_cached(secret, &known.signing_key).ok(),
                Parsed::Anonymous(_) => None,
            }
        })
    })?;
    trail.signed_by(&known.caller);
    for (name, value) in claim.presigned_headers() {
        match head.headers.get(name) {
            Some(sent) if sent != value => return Err(duplicate_header(name.as_str())),
            Some(_) => {}
            // S3 signs a checksum in the query but does not verify it: the JavaScript SDK presigns with the checksum of
            // an empty body, regardless of what will be sent.
            None if checksum::is_header(name.as_str()) => {}
            None => drop(head.headers.insert(name, value.clone())),
        }
    }
    // Version 2 of the AWS SDK for JavaScript presigns an upload's type this way. A header takes precedence.
    if claim.place() == Place::Query
        && !claim.is_version2()
        && let Some(content_type) = target.query.get("Content-Type").and_then(|text| HeaderValue::from_str(text).ok())
    {
        head.headers.entry(header::CONTENT_TYPE).or_insert(content_type);
    }
    reject_duplicate_headers(&head.headers)?;
    let signature = SignatureFacts {
        kind: if claim.place() == Place::Query { "REST-QUERY-STRING" } else { "REST-HEADER" },
        version: if claim.is_version2() { "AWS" } else { "AWS4-HMAC-SHA256" },
        signed_ms: claim.signed_ms(&head.headers),
        content: Content::from(&payload),
    };
    Ok(Signed {
        caller: known.caller.clone(),
        access_key: key.to_owned(),
        payload,
        place: claim.place(),
        version2: claim.is_version2(),
        signature: Some(signature),
        known: Some(known),
        signer: Some(signer),
    })
}

/// Returns the access key and session token that a request claims to be signed with. The token is in a header or, for a
/// presigned URL, in the query, where it is signed like every `x-amz-*` parameter.
pub(super) fn signer(claim: &SignedRequest, headers: &HeaderMap, query: &Params) -> Result<Signer, S3Error> {
    let in_head = headers
        .get_all(const { HeaderName::from_static(TOKEN) })
        .iter()
        .map(|value| String::from_utf8_lossy(value.as_bytes()));
    let is_token = |(name, _): &&(String, String)| claim.place() == Place::Query && name.eq_ignore_ascii_case(TOKEN);
    let in_query = query.0.iter().filter(is_token).map(|(_, value)| value.into());
    let mut tokens = in_head.chain(in_query).filter(|token| !token.is_empty());
    let token = tokens.next().map(Cow::into_owned);
    match tokens.next() {
        Some(_) => Err(duplicate_header(TOKEN)),
        None => Signer::new(claim.access_key(), token),
    }
}

/// Charges a request to the rate limit of its access key, or of its source address if it is anonymous, so that no
/// caller can use up another's limit.
///
/// # Errors
/// `SlowDown`, with a `Retry-After` header.
pub(super) fn count(
    server: &ServerState,
    (caller, access_key): (&Caller, &str),
    head: &request::Parts,
) -> Result<(), S3Error> {
    let holder = || match caller.is_anonymous().then(|| client_address(server, head)).flatten() {
        Some(address) => Holder::Address(address),
        // An access key can create any number of temporary sessions, so they all share that key's limit.
        None => Holder::Key(caller.session().map_or(access_key, |session| &session.by).to_owned()),
    };
    let counted = match retry::is_retry(&head.headers) {
        true => server.gateway.rates().take_for_retry(Instant::now(), holder),
        false => server.gateway.rates().take(Instant::now(), holder),
    };
    counted.map_err(|wait| {
        let seconds = HeaderValue::from(wait.as_secs() + 1);
        S3Error::new(Code::SlowDown).header(header::RETRY_AFTER, seconds)
    })
}

/// Returns the address to which the limits of an anonymous client apply, if the request came over a connection.
pub(super) fn client_address(server: &ServerState, head: &request::Parts) -> Option<IpAddr> {
    Some(origin::holder(server.origin(head)?.address))
}

/// Returns one component of the credential scope in the `Authorization` header, counted from the end: 1 is the service,
/// 2 the region. The value has not been verified yet.
pub(super) fn scope_part(headers: &HeaderMap, part: usize) -> Option<&str> {
    let credential = headers.get(header::AUTHORIZATION).map(HeaderValue::to_str)?.ok()?;
    let scope = credential.split_once("Credential=")?.1.split([',', ' ']).next()?;
    scope.rsplit('/').nth(part)
}

/// List-valued headers, which may appear more than once.
const LISTS: &[&str] = &["x-amz-object-attributes", "x-amz-optional-object-attributes", "x-amz-trailer"];

/// Rejects repeated single-valued `x-amz-*` headers, because a signature cannot distinguish two headers from one that
/// contains a comma.
fn reject_duplicate_headers(headers: &HeaderMap) -> Result<(), S3Error> {
    if headers.len() == headers.keys_len() {
        return Ok(());
    }
    for name in headers.keys().map(HeaderName::as_str) {
        let is_list = name.starts_with("x-amz-meta-") || LISTS.contains(&name);
        if name.starts_with("x-amz-") && !is_list && headers.get_all(name).iter().nth(1).is_some() {
            return Err(duplicate_header(name));
        }
    }
    Ok(())
}

fn duplicate_header(name: &str) -> S3Error {
    S3Error::with(Code::InvalidArgument, "A request header was specified more than once.").detail("ArgumentName", name)
}
