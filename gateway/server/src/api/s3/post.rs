//! Browser uploads from HTML forms (PostObject).
//!
//! The browser signs nothing: the form carries a signed policy, or is anonymous. Its fields are therefore read before
//! authentication, using no more memory than any connection may. The request is then authorized and handled like a
//! PutObject whose body is the file.
//!
//! A form stores only what its signed policy allows, whole or not at all.

use axum::body::Body;
use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::identity::{Caller, Identity, Signer};
use cairn_gateway_core::request::{Content, Reply, Request, SignatureFacts};
use cairn_gateway_iam::sts::resolve_and_record;
use cairn_gateway_ops::dispatch::dispatch;
use cairn_gateway_ops::multipart::complete::location;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::auth::{BadForm, Payload, SignedForm};
use cairn_gateway_protocol::body::body_read_error;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Operation, Target};
use cairn_gateway_protocol::post::multipart::{File, FileStart, Parser, delimiter, is_form};
use cairn_gateway_protocol::post::{Fields, conditions, missing};
use cairn_gateway_protocol::table::OperationSpec;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_base::types::now_ms;
use http::{HeaderValue, Response, StatusCode, Uri, header, request};
use http_body_util::BodyExt;
use tokio::time::timeout;

use super::{faults, header_support};
use crate::api::authenticate::count;
use crate::api::incoming::Incoming;
use crate::state::ServerState;

/// Returns whether a request is a form upload. A request that is signed in its headers or query does not count as one.
pub(super) fn handles(route: &OperationSpec, head: &request::Parts, target: &Target) -> bool {
    let is_signed = head.headers.contains_key(header::AUTHORIZATION)
        || ["X-Amz-Signature", "Signature"].iter().any(|name| target.query.has(name));
    route.operation == Operation::PostObject && is_form(&head.headers) && !is_signed
}

pub(super) async fn respond(
    route: &'static OperationSpec,
    Incoming { exchange, head, target, mut body }: Incoming,
) -> Reply {
    let (server, gateway, trail) = (&exchange.server, &exchange.server.gateway, exchange.trail());
    let length = head.headers.get(header::CONTENT_LENGTH).ok_or(Code::MissingContentLength)?;
    let length: u64 = length.to_str().ok().and_then(|text| text.trim().parse().ok()).ok_or(Code::BadRequest)?;
    for range in head.headers.get_all(header::CONTENT_RANGE) {
        super::content_range::check(route.operation, range, &head.headers)?;
    }
    let delimiter = delimiter(&head.headers)?;
    let read = timeout(gateway.settings().bounds.body_timeout, read_fields(&mut body, &delimiter));
    let (begun, read) = read.await.map_err(|_| Code::RequestTimeout)??;
    let fields = Fields::new(begun.fields, &target.bucket, &begun.file_name)?;
    let key = fields.key()?.to_owned();
    let (caller, access_key, signature) = authenticate_form(server, &fields, &trail).await?;
    count(server, (&caller, &access_key), &head)?;
    let lengths = match fields.get("policy") {
        Some(policy) => conditions::check(policy, &fields, now_ms())?,
        None => 0..=u64::MAX,
    };
    // The file is followed by a delimiter and at least two hyphens.
    let rest = length.saturating_add(begun.rest.len() as u64).checked_sub(read + delimiter.len() as u64 + 2);
    let at_most = rest.ok_or(Code::IncompleteBody)?.min(*lengths.end());
    let headers = fields.to_headers(&head.headers, at_most)?;
    header_support::check(route, &headers)?;
    exchange.facts().bucket.clone_from(&target.bucket);
    trail.about(&head.method, &Target { key: key.clone(), ..target.clone() });
    // Drop the query: it is unsigned, and an `uploadId` in it would get the form authorized as a part upload.
    let target = Target { key, query: Default::default(), ..target };
    let file = Body::from_stream(File::new(&delimiter, begun.rest, body).into_stream(lengths));
    let request = Incoming { exchange: exchange.clone(), head, target, body: file }.into_request(caller);
    let request = Request { signature, headers: headers.into(), payload: Payload::UpTo, ..request };
    if let Some(entry) = &mut exchange.facts().access_log {
        (entry.seen.key, entry.seen.caller) = (request.key.clone(), Some(request.caller.clone()));
        entry.seen.signature = request.signature;
    }
    exchange.set_resource(&request.bucket, &request.key);
    let uploaded = Uploaded { location: location(&request), bucket: request.bucket.clone(), key: request.key.clone() };
    if gateway.faults().is_some() {
        let finish = |response| uploaded.respond(&fields, response);
        return Box::pin(faults::dispatch(&exchange, route, request, finish)).await;
    }
    uploaded.respond(&fields, dispatch(gateway, route, request).await?)
}

/// Reads the fields that precede the file, and returns them with the number of bytes read.
async fn read_fields(body: &mut Body, delimiter: &[u8]) -> Result<(FileStart, u64), S3Error> {
    let (mut parser, mut read) = (Parser::new(delimiter.to_vec()), 0);
    loop {
        let frame = body.frame().await.ok_or(Code::IncompleteBody)?;
        let Ok(bytes) = frame.map_err(|error| body_read_error(&error))?.into_data() else { continue };
        read += bytes.len() as u64;
        if let Some(begun) = parser.push(&bytes)? {
            return Ok((begun, read));
        }
    }
}

/// Verifies the policy's signature and returns the caller and access key. A form without a policy is anonymous.
async fn authenticate_form(
    server: &ServerState,
    fields: &Fields,
    trail: &Trail,
) -> Result<(Caller, String, Option<SignatureFacts>), S3Error> {
    let signed = SignedForm::parse(|name| fields.get(name), &server.rules).map_err(|problem| match problem {
        BadForm::Missing(name) => missing(name),
        BadForm::Wrong(error) => error.into(),
    })?;
    let (signed, policy) = match (signed, fields.get("policy")) {
        (None, None) => return Ok((Identity::anonymous(), String::new(), None)),
        (Some(signed), Some(policy)) => (signed, policy),
        (Some(_), None) => return Err(missing("policy")),
        (None, Some(_)) => return Err(missing("X-Amz-Signature")),
    };
    let token = fields.get("x-amz-security-token").filter(|token| !token.is_empty()).map(str::to_owned);
    let known = resolve_and_record(&Signer::new(&signed.access_key, token)?, &server.gateway, trail).await?;
    signed.verify(policy, known.secret_key(&server.gateway.settings().keyring, &signed.access_key)?)?;
    trail.signed_by(&known.caller);
    let signed_ms = signed.signed_ms();
    let version = if signed_ms.is_some() { "AWS4-HMAC-SHA256" } else { "AWS" };
    let facts = SignatureFacts { kind: "POST", version, signed_ms, content: Content::Unsigned };
    Ok((known.caller.clone(), signed.access_key, Some(facts)))
}

/// The location of a successfully uploaded object.
struct Uploaded {
    location: String,
    bucket: String,
    key: String,
}

impl Uploaded {
    /// Converts the PutObject response into the response that the form's `success_action_*` fields request.
    fn respond(&self, fields: &Fields, mut response: Response<Body>) -> Reply {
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
            let mut document = Document::plain("PostResponse");
            document.text("Location", &self.location).text("Bucket", &self.bucket).text("Key", &self.key);
            document.text("ETag", &etag);
            let (head, body) = document.reply().into_parts();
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
        let mark = if page.contains('?') { '&' } else { '?' };
        let (bucket, key, etag) = (uri_encode(&self.bucket), uri_encode(&self.key), uri_encode(etag));
        HeaderValue::from_str(&format!("{page}{mark}bucket={bucket}&key={key}&etag={etag}")).ok().filter(|_| is_web)
    }
}
