//! Browser uploads from HTML forms (PostObject).
//!
//! The browser signs nothing: the form carries a signed policy, or is anonymous. Its fields are therefore read before
//! authentication, using no more memory than any connection may. The request is then authorized and handled like a
//! PutObject whose body is the file.
//!
//! A form stores only what its signed policy allows, whole or not at all.

use axum::body::Body;
use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::identity::{Caller, CallerIdentity, SignerCredentials};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult, SignatureFacts, SignedPayloadKind};
use cairn_gateway_iam::sts::resolve_and_record_signer;
use cairn_gateway_ops::dispatch::authorize_and_dispatch;
use cairn_gateway_ops::multipart::complete::object_url;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::auth::{FormSignatureError, PayloadEncoding, SignedForm};
use cairn_gateway_protocol::body::body_read_error;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Operation, RequestTarget};
use cairn_gateway_protocol::post::multipart::{FormFileReader, FormFileStart, FormParser, is_form, parse_delimiter};
use cairn_gateway_protocol::post::{FormFields, conditions, missing_field_error};
use cairn_gateway_protocol::table::OperationSpec;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_base::types::now_ms;
use http::{HeaderValue, Response, StatusCode, Uri, header, request};
use http_body_util::BodyExt;
use tokio::time::timeout;

use super::{faults, header_support};
use crate::api::authenticate::charge_rate_limit;
use crate::api::incoming::IncomingRequest;
use crate::state::ServerState;

/// Returns whether a request is a form upload. A request that is signed in its headers or query does not count as one.
pub(super) fn is_form_upload(route: &OperationSpec, head: &request::Parts, target: &RequestTarget) -> bool {
    let is_signed = head.headers.contains_key(header::AUTHORIZATION)
        || ["X-Amz-Signature", "Signature"].iter().any(|name| target.query.has(name));
    route.operation == Operation::PostObject && is_form(&head.headers) && !is_signed
}

pub(super) async fn handle(
    route: &'static OperationSpec,
    IncomingRequest { exchange, head, target, mut body }: IncomingRequest,
) -> HandlerResult {
    let server = &exchange.server;
    let gateway = &exchange.server.gateway;
    let trail = exchange.trail();
    let length = head.headers.get(header::CONTENT_LENGTH).ok_or(Code::MissingContentLength)?;
    let length: u64 = length.to_str().ok().and_then(|text| text.trim().parse().ok()).ok_or(Code::BadRequest)?;
    for range in head.headers.get_all(header::CONTENT_RANGE) {
        super::content_range::reject_partial_upload_range(route.operation, range, &head.headers)?;
    }
    let delimiter = parse_delimiter(&head.headers)?;
    let bytes_read = timeout(gateway.settings().bounds.body_timeout, read_fields(&mut body, &delimiter));
    let (file_start, bytes_read) = bytes_read.await.map_err(|_| Code::RequestTimeout)??;
    let fields = FormFields::new(file_start.fields, &target.bucket, &file_start.file_name)?;
    let key = fields.object_key()?.to_owned();
    let FormAuthentication { caller, access_key, signature } = authenticate_form(server, &fields, &trail).await?;
    exchange.lock_facts().caller = Some(caller.clone());
    charge_rate_limit(server, &caller, &access_key, &head)?;
    let lengths = match fields.get("policy") {
        Some(policy) => conditions::check_post_policy(policy, &fields, now_ms())?,
        None => 0..=u64::MAX,
    };
    // The file is followed by a delimiter and at least two hyphens.
    let rest = length.saturating_add(file_start.rest.len() as u64).checked_sub(bytes_read + delimiter.len() as u64 + 2);
    let max_len = rest.ok_or(Code::IncompleteBody)?.min(*lengths.end());
    let headers = fields.to_put_object_headers(&head.headers, max_len)?;
    header_support::check_headers_supported(route, &headers)?;
    exchange.lock_facts().bucket.clone_from(&target.bucket);
    trail.record_target(&head.method, &RequestTarget { key: key.clone(), ..target.clone() });
    // Drop the query: it is unsigned, and an `uploadId` in it would get the form authorized as a part upload.
    let target = RequestTarget { key, query: Default::default(), ..target };
    let file = Body::from_stream(FormFileReader::new(&delimiter, file_start.rest, body).into_stream(lengths));
    let request = IncomingRequest { exchange: exchange.clone(), head, target, body: file }.into_request(caller);
    let request = GatewayRequest { signature, headers: headers.into(), payload: PayloadEncoding::UpTo, ..request };
    if let Some(entry) = &mut exchange.lock_facts().access_log {
        (entry.seen.key, entry.seen.caller) = (request.key.clone(), Some(request.caller.clone()));
        entry.seen.signature = request.signature;
    }
    exchange.set_resource(&request.bucket, &request.key);
    let uploaded =
        UploadedObject { location: object_url(&request), bucket: request.bucket.clone(), key: request.key.clone() };
    if gateway.fault_rules().is_some() {
        let finish = |response| uploaded.success_response(&fields, response);
        return Box::pin(faults::dispatch_with_faults(&exchange, route, request, finish)).await;
    }
    uploaded.success_response(&fields, authorize_and_dispatch(gateway, route, request).await?)
}

/// Reads the fields that precede the file, and returns them with the number of bytes read.
async fn read_fields(body: &mut Body, delimiter: &[u8]) -> Result<(FormFileStart, u64), S3Error> {
    let mut parser = FormParser::new(delimiter.to_vec());
    let mut bytes_read = 0;
    loop {
        let frame = body.frame().await.ok_or(Code::IncompleteBody)?;
        let Ok(bytes) = frame.map_err(|error| body_read_error(&error))?.into_data() else { continue };
        bytes_read += bytes.len() as u64;
        if let Some(file_start) = parser.feed_until_file(&bytes)? {
            return Ok((file_start, bytes_read));
        }
    }
}

/// The signer of a form. An anonymous form has an empty access key and no signature.
struct FormAuthentication {
    caller: Caller,
    access_key: String,
    signature: Option<SignatureFacts>,
}

/// Verifies the policy's signature and returns the caller and access key. A form without a policy is anonymous.
async fn authenticate_form(
    server: &ServerState,
    fields: &FormFields,
    trail: &AuditTrail,
) -> Result<FormAuthentication, S3Error> {
    let signed =
        SignedForm::parse(|name| fields.get(name), &server.signature_rules).map_err(|error_kind| match error_kind {
            FormSignatureError::Missing(name) => missing_field_error(name),
            FormSignatureError::Wrong(error) => error.into(),
        })?;
    let (signed, policy) = match (signed, fields.get("policy")) {
        (None, None) => {
            return Ok(FormAuthentication {
                caller: CallerIdentity::anonymous(),
                access_key: String::new(),
                signature: None,
            });
        }
        (Some(signed), Some(policy)) => (signed, policy),
        (Some(_), None) => return Err(missing_field_error("policy")),
        (None, Some(_)) => return Err(missing_field_error("X-Amz-Signature")),
    };
    let token = fields.get("x-amz-security-token").filter(|token| !token.is_empty()).map(str::to_owned);
    let cached_key =
        resolve_and_record_signer(&SignerCredentials::new(&signed.access_key, token)?, &server.gateway, trail).await?;
    signed.verify(policy, cached_key.unseal_secret_key(&server.gateway.settings().keyring, &signed.access_key)?)?;
    trail.record_caller(&cached_key.caller);
    let signed_ms = signed.signed_ms();
    let version = if signed_ms.is_some() { "AWS4-HMAC-SHA256" } else { "AWS" };
    let facts = SignatureFacts { kind: "POST", version, signed_ms, content: SignedPayloadKind::Unsigned };
    Ok(FormAuthentication { caller: cached_key.caller.clone(), access_key: signed.access_key, signature: Some(facts) })
}

/// The location of a successfully uploaded object.
struct UploadedObject {
    location: String,
    bucket: String,
    key: String,
}

impl UploadedObject {
    /// Converts the PutObject response into the response that the form's `success_action_*` fields request.
    fn success_response(&self, fields: &FormFields, mut response: Response<Body>) -> HandlerResult {
        let etag =
            response.headers().get(header::ETAG).and_then(|etag| etag.to_str().ok()).unwrap_or_default().to_owned();
        let redirect = fields.get("success_action_redirect").or(fields.get("redirect"));
        if let Some(location) = redirect.and_then(|redirect| self.redirect_url(redirect, &etag)) {
            response.headers_mut().insert(header::LOCATION, location);
            *response.status_mut() = StatusCode::SEE_OTHER;
            return Ok(response);
        }
        if let Ok(location) = HeaderValue::from_str(&self.location) {
            response.headers_mut().insert(header::LOCATION, location);
        }
        *response.status_mut() = match fields.get("success_action_status") {
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            _ => StatusCode::NO_CONTENT,
        };
        if response.status() == StatusCode::CREATED {
            let mut document = XmlDocument::without_namespace("PostResponse");
            document
                .text_element("Location", &self.location)
                .text_element("Bucket", &self.bucket)
                .text_element("Key", &self.key);
            document.text_element("ETag", &etag);
            let (head, body) = document.into_response().into_parts();
            response.headers_mut().extend(head.headers);
            *response.body_mut() = body;
        }
        Ok(response)
    }

    /// Builds the redirect URL from `page` and the bucket, object key and ETag. Returns `None` if `page` is not a valid
    /// HTTP(S) URL; the form's redirect field is then ignored.
    fn redirect_url(&self, page: &str, etag: &str) -> Option<HeaderValue> {
        let uri: Uri = page.parse().ok()?;
        let is_web = matches!(uri.scheme_str(), Some("http" | "https"));
        let separator = if page.contains('?') { '&' } else { '?' };
        let bucket = uri_encode(&self.bucket);
        let key = uri_encode(&self.key);
        let etag = uri_encode(etag);
        HeaderValue::from_str(&format!("{page}{separator}bucket={bucket}&key={key}&etag={etag}"))
            .ok()
            .filter(|_| is_web)
    }
}
