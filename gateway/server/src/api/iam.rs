//! The AWS Query protocol used by IAM and STS: a form posted to `/`. STS also takes parameters from the URL, and
//! accepts GET.
//!
//! These services have no `x-amz-content-sha256` header, so the form must be read before its signature can be verified.
//! Until then the form is not acted on, and all unverified forms together share the memory budget that one user has for
//! request documents. A request with an unknown access key is rejected before its form is read. If an identity provider
//! or an LDAP directory is configured, unsigned requests may present credentials for that provider or directory, with a
//! lower size limit and a shorter timeout.
//!
//! An unsupported parameter is refused.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::HttpBody;
use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Identity, Signer};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_iam::iam::{self, Api};
use cairn_gateway_iam::sts::resolve_and_record;
use cairn_gateway_protocol::auth::{self, Parsed, Payload, Place, RequestHead, Rules, sign};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Target, parse_query};
use cairn_gateway_protocol::params::Params;
use cairn_storage_base::claims::ClaimPool;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderValue, Method, header, request};
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use super::authenticate;
use super::incoming::Incoming;
use crate::exchange::ErrorFormat;

/// Maximum form size in bytes: the largest policy, percent-encoded, plus as much again.
const MAX_FORM_LEN: usize = 128 << 10;

/// Maximum size of an unsigned form in bytes: the largest web identity token, a policy and the parameter names.
const MAX_UNSIGNED_FORM_LEN: usize = 32 << 10;

/// The slots for reading unsigned forms. One address gets only a share, so that its slow senders block no other's login.
static UNSIGNED_FORM_SLOTS: LazyLock<Arc<ClaimPool<Option<IpAddr>>>> = LazyLock::new(|| ClaimPool::with_share(256, 32));
const UNSIGNED_FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether a request uses the Query protocol.
pub(super) fn handles(method: &Method, target: &Target, headers: &HeaderMap) -> bool {
    const TYPE: &[u8] = b"application/x-www-form-urlencoded";
    let content_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let is_form = content_type.get(..TYPE.len()).is_some_and(|start| start.eq_ignore_ascii_case(TYPE));
    let is_call = || match *method {
        Method::POST => is_form || target.query.has("Action"),
        // Any other GET is a ListBuckets, which may be presigned.
        Method::GET => target.query.has("Action") && !is_presigned(target) && *requested_api(headers) == iam::STS,
        _ => false,
    };
    target.bucket.is_empty() && target.key.is_empty() && is_call()
}

fn is_presigned(target: &Target) -> bool {
    target.query.has("X-Amz-Credential") || target.query.has("AWSAccessKeyId")
}

/// Handles an IAM or STS call. The call needs a Signature Version 4 header for that service, unless it is one of the
/// STS calls that accept unsigned requests.
pub(super) async fn respond(Incoming { exchange, mut head, target, body }: Incoming) -> Reply {
    let (server, gateway, api) = (&exchange.server, &exchange.server.gateway, requested_api(&head.headers));
    exchange.facts().error_format = ErrorFormat::Query(api);
    exchange.set_operation(api.name);
    if is_presigned(&target) {
        let problem = "IAM and STS accept no presigned URLs. Sign the request in the Authorization header.";
        return Err(S3Error::with(Code::ValidationError, problem));
    }
    if !target.query.0.is_empty() && *api != iam::STS {
        return Err(S3Error::with(
            Code::ValidationError,
            "Parameters must be sent in the request body, not in the URL.",
        ));
    }
    // IAM is a global service, so any region is accepted.
    let rules = |body: &[u8]| Rules {
        any_region: true,
        service: api.service.to_owned(),
        assumed_body_hash: Some(sign::payload_hash(body)),
        ..Rules::s3("us-east-1")
    };
    let signer = check_claim(gateway, &head, &rules(b""), &exchange.trail()).await?;
    let has_body = !body.is_end_stream();
    let unverified = Incoming { exchange: exchange.clone(), head: head.clone(), target: target.clone(), body };
    let document_len = if signer.is_some() { MAX_FORM_LEN } else { MAX_UNSIGNED_FORM_LEN };
    let mut request = Request { document_len, ..unverified.into_request(Identity::anonymous()) };
    if signer.is_none() {
        authenticate::count(server, (&request.caller, ""), &head)?;
    }
    let document = match signer {
        _ if !has_body => None,
        Some(_) => Some(request.read_document(gateway).await?),
        None => {
            let address = authenticate::client_address(server, &head);
            let _slot = UNSIGNED_FORM_SLOTS.try_take(address, 1).ok_or(Code::SlowDown)?;
            let read = timeout(UNSIGNED_FORM_TIMEOUT, request.read_document(gateway)).await;
            Some(read.map_err(|_| Code::RequestTimeout)??)
        }
    };
    let form: &[u8] = match &document {
        Some(document) => document,
        None => &[],
    };
    if signer.is_some() {
        let signed = authenticate::authenticate(gateway, &rules(form), &mut head, &target, &request.trail).await?;
        authenticate::count(server, (&signed.caller, &signed.access_key), &head)?;
        match &signed.payload {
            Payload::Sha256(hash) if Sha256::digest(form).as_slice() == hash => {}
            _ => return Err(Code::XAmzContentSHA256Mismatch.into()),
        }
        (request.caller, request.signature) = (signed.caller, signed.signature);
    }
    let form = std::str::from_utf8(form).map_err(|_| S3Error::with(Code::ValidationError, "The form is not UTF-8."))?;
    let form = &merge(head.uri.query().unwrap_or_default(), &target.query, form);
    if signer.is_none() && !iam::allows_unsigned(form) {
        return Err(Code::MissingAuthenticationToken.into());
    }
    let call = iam::find(api, form)?;
    exchange.set_operation(call.name());
    iam::respond(gateway, &call, &request, signer.as_ref()).await
}

/// Joins the parameters of the URL and of the form. A parameter that has the same value in both counts once. With
/// different values it stays repeated, and the call is rejected.
fn merge(raw_query: &str, query: &Params, form: &str) -> String {
    if query.0.is_empty() {
        return form.to_owned();
    }
    let in_url: HashSet<_> = query.0.iter().collect();
    let is_new = |pair: &&str| !parse_query(pair).is_ok_and(|pair| pair.0.iter().all(|pair| in_url.contains(&pair)));
    [raw_query].into_iter().chain(form.split('&').filter(is_new)).collect::<Vec<_>>().join("&")
}

/// Checks that the signature has the right form, is recent and names an existing access key, and returns the signer.
/// The signature itself is not verified yet. Returns `None` for an unsigned request if an identity provider is
/// configured, because some calls then need no signature.
async fn check_claim(
    gateway: &Gateway,
    head: &request::Parts,
    rules: &Rules,
    trail: &Trail,
) -> Result<Option<Signer>, S3Error> {
    let parts = RequestHead {
        method: &head.method,
        raw_path: head.uri.path(),
        raw_query: "",
        headers: &head.headers,
        bucket_of_host: "",
    };
    match auth::parse(&parts, rules, now_ms())? {
        Parsed::Signed(claim) if claim.place() == Place::Header => {
            let signer = authenticate::signer(&claim, &head.headers, &Params::default())?;
            resolve_and_record(&signer, gateway, trail).await?;
            Ok(Some(signer))
        }
        Parsed::Anonymous(_) if gateway.has_identity_provider().await? => Ok(None),
        Parsed::Signed(_) | Parsed::Anonymous(_) => Err(Code::MissingAuthenticationToken.into()),
    }
}

/// Returns the service named in the credential scope, or STS for an unsigned request. An unknown service maps to IAM,
/// whose signature check then rejects it.
pub(super) fn requested_api(headers: &HeaderMap) -> &'static Api {
    match authenticate::scope_part(headers, 1) {
        Some("sts") => &iam::STS,
        _ if !headers.contains_key(header::AUTHORIZATION) => &iam::STS,
        _ => &iam::IAM,
    }
}
