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
use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{CallerIdentity, SignerCredentials};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_iam::iam::{self, QueryApi};
use cairn_gateway_iam::sts::resolve_and_record_signer;
use cairn_gateway_protocol::auth::{
    self, ParsedAuth, PayloadEncoding, RequestHead, SignatureLocation, SignatureRules, sign,
};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{RequestTarget, parse_query};
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_base::incremental_budget::IncrementalBudget;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderValue, Method, header, request};
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use super::authenticate;
use super::incoming::IncomingRequest;
use crate::exchange::ErrorFormat;

/// Maximum form size in bytes: the largest policy, percent-encoded, plus as much again.
const MAX_FORM_LEN: usize = 128 << 10;

/// Maximum size of an unsigned form in bytes: the largest web identity token, a policy and the parameter names.
const MAX_UNSIGNED_FORM_LEN: usize = 32 << 10;

/// The slots for reading unsigned forms. One address gets only a share, so that its slow senders block no other's login.
static UNSIGNED_FORM_SLOTS: LazyLock<Arc<IncrementalBudget<Option<IpAddr>>>> =
    LazyLock::new(|| IncrementalBudget::with_owner_limit(256, 32));
const UNSIGNED_FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether a request uses the Query protocol.
pub(super) fn is_query_protocol_request(method: &Method, target: &RequestTarget, headers: &HeaderMap) -> bool {
    const FORM_CONTENT_TYPE: &[u8] = b"application/x-www-form-urlencoded";
    let content_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let is_form =
        content_type.get(..FORM_CONTENT_TYPE.len()).is_some_and(|start| start.eq_ignore_ascii_case(FORM_CONTENT_TYPE));
    let is_call = || match *method {
        Method::POST => is_form || target.query.has("Action"),
        // Any other GET is a ListBuckets, which may be presigned.
        Method::GET => target.query.has("Action") && !is_presigned(target) && *requested_api(headers) == iam::STS,
        _ => false,
    };
    target.bucket.is_empty() && target.key.is_empty() && is_call()
}

fn is_presigned(target: &RequestTarget) -> bool {
    target.query.has("X-Amz-Credential") || target.query.has("AWSAccessKeyId")
}

/// Handles an IAM or STS call. The call needs a Signature Version 4 header for that service, unless it is one of the
/// STS calls that accept unsigned requests.
pub(super) async fn handle(IncomingRequest { exchange, mut head, target, body }: IncomingRequest) -> HandlerResult {
    let server = &exchange.server;
    let gateway = &exchange.server.gateway;
    let api = requested_api(&head.headers);
    exchange.lock_facts().error_format = ErrorFormat::Query(api);
    exchange.set_operation_name(api.name);
    if is_presigned(&target) {
        let message = "IAM and STS accept no presigned URLs. Sign the request in the Authorization header.";
        return Err(S3Error::with_message(Code::ValidationError, message));
    }
    if !target.query.0.is_empty() && *api != iam::STS {
        return Err(S3Error::with_message(
            Code::ValidationError,
            "Parameters must be sent in the request body, not in the URL.",
        ));
    }
    // IAM is a global service, so any region is accepted.
    let rules_for_body = |body: &[u8]| SignatureRules {
        any_region: true,
        service: api.service.to_owned(),
        assumed_body_hash: Some(sign::payload_hash(body)),
        ..SignatureRules::for_s3("us-east-1")
    };
    let signer = resolve_unverified_signer(gateway, &head, &rules_for_body(b""), &exchange.trail()).await?;
    let has_body = !body.is_end_stream();
    let unverified = IncomingRequest { exchange: exchange.clone(), head: head.clone(), target: target.clone(), body };
    let document_len = if signer.is_some() { MAX_FORM_LEN } else { MAX_UNSIGNED_FORM_LEN };
    let mut request = GatewayRequest { document_len, ..unverified.into_request(CallerIdentity::anonymous()) };
    if signer.is_none() {
        authenticate::charge_rate_limit(server, &request.caller, "", &head)?;
    }
    let document = match signer {
        _ if !has_body => None,
        Some(_) => Some(request.read_verified_body(gateway).await?),
        None => {
            let address = authenticate::client_address(server, &head);
            let _slot = UNSIGNED_FORM_SLOTS.try_reserve(address, 1).ok_or(Code::SlowDown)?;
            let read = timeout(UNSIGNED_FORM_TIMEOUT, request.read_verified_body(gateway)).await;
            Some(read.map_err(|_| Code::RequestTimeout)??)
        }
    };
    let form: &[u8] = match &document {
        Some(document) => document,
        None => &[],
    };
    if signer.is_some() {
        let auth =
            authenticate::authenticate(gateway, &rules_for_body(form), &mut head, &target, &request.trail).await?;
        authenticate::charge_rate_limit(server, &auth.caller, &auth.access_key, &head)?;
        match &auth.payload {
            PayloadEncoding::Sha256(hash) if Sha256::digest(form).as_slice() == hash => {}
            _ => return Err(Code::XAmzContentSHA256Mismatch.into()),
        }
        (request.caller, request.signature) = (auth.caller, auth.signature);
    }
    let form = std::str::from_utf8(form)
        .map_err(|_| S3Error::with_message(Code::ValidationError, "The form is not UTF-8."))?;
    let form = &merge_query_and_form(head.uri.query().unwrap_or_default(), &target.query, form);
    if signer.is_none() && !iam::allows_unsigned(form) {
        return Err(Code::MissingAuthenticationToken.into());
    }
    let call = iam::parse_call(api, form)?;
    exchange.set_operation_name(call.action_name());
    iam::handle_call(gateway, &call, &request, signer.as_ref()).await
}

/// Joins the parameters of the URL and of the form. A parameter that has the same value in both counts once. With
/// different values it stays repeated, and the call is rejected.
fn merge_query_and_form(raw_query: &str, query: &RequestParams, form: &str) -> String {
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
async fn resolve_unverified_signer(
    gateway: &Gateway,
    head: &request::Parts,
    rules: &SignatureRules,
    trail: &AuditTrail,
) -> Result<Option<SignerCredentials>, S3Error> {
    let parts = RequestHead {
        method: &head.method,
        raw_path: head.uri.path(),
        raw_query: "",
        headers: &head.headers,
        bucket_of_host: "",
    };
    match auth::parse_and_precheck_auth(&parts, rules, now_ms())? {
        ParsedAuth::Signed(claim) if claim.signature_location() == SignatureLocation::Header => {
            let signer = authenticate::claimed_signer(&claim, &head.headers, &RequestParams::default())?;
            resolve_and_record_signer(&signer, gateway, trail).await?;
            Ok(Some(signer))
        }
        ParsedAuth::Anonymous(_) if gateway.has_identity_provider().await? => Ok(None),
        ParsedAuth::Signed(_) | ParsedAuth::Anonymous(_) => Err(Code::MissingAuthenticationToken.into()),
    }
}

/// Returns the service named in the credential scope, or STS for an unsigned request. An unknown service maps to IAM,
/// whose signature check then rejects it.
pub(super) fn requested_api(headers: &HeaderMap) -> &'static QueryApi {
    match authenticate::credential_service(headers) {
        Some("sts") => &iam::STS,
        _ if !headers.contains_key(header::AUTHORIZATION) => &iam::STS,
        _ => &iam::IAM,
    }
}
