//! Makes S3, IAM and admin API calls on behalf of the logged-in user. Each call is authorized like a request that a
//! client signed with the access key used to log in.
//!
//! Revoking that access key ends the login.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::FromRequestParts;
use cairn_gateway_admin::api;
use cairn_gateway_admin_types::call::{AdminCall, AdminRequestParts};
use cairn_gateway_admin_types::history::HistoryOverview;
use cairn_gateway_admin_types::routes;
use cairn_gateway_core::audit::{AuditTrail, ResponseSummary};
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult, SignatureFacts, SignedPayloadKind, UnreadBody};
use cairn_gateway_core::routing::extract::TakeOnce;
use cairn_gateway_data::ResponseReservation;
use cairn_gateway_history as history;
use cairn_gateway_iam::sts::ConsoleLogin;
use cairn_gateway_iam::{grants, iam};
use cairn_gateway_ops::deferred::await_final_reply;
use cairn_gateway_ops::dispatch::authorize_and_dispatch;
use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{MAX_KEY_LEN, RequestTarget, RequestedVersion, parse_query};
use cairn_gateway_protocol::origin::{ClientOrigin, RemotePeer};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::router;
use cairn_gateway_protocol::table::OperationSpec;
use cairn_gateway_protocol::xml::XmlElement;
use cairn_storage_base::types::now_ms;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HOST, REFERER, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, request};
use http_body::Body as _;
use parking_lot::Mutex;

/// Browser headers that are forwarded to each call, because policy conditions depend on them.
const FORWARDED_HEADERS: [HeaderName; 6] = [
    HOST,
    REFERER,
    USER_AGENT,
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-forwarded-proto"),
    cairn_gateway_protocol::origin::TLS_VERSION_HEADER,
];

/// The maximum size of a response document, in bytes. It fits a listing of 1,000 keys of any length.
const MAX_DOCUMENT_LEN: usize = 16 << 20;

/// The maximum number of form fields. 100 lifecycle rules need more fields than a URL may have.
const MAX_FORM_FIELDS: usize = 8_192;

/// The size, in bytes, up to which a response document counts as connection overhead and needs no memory reservation.
const MAX_UNRESERVED_LEN: u64 = 16 << 10;

/// A console request from a logged-in user: a page view or a form post.
pub struct ConsoleRequest {
    pub gateway: Gateway,
    pub login: ConsoleLogin,
    pub caller: Caller,
    id: Arc<str>,
    trail: AuditTrail,
    peer: Option<RemotePeer>,
    headers: HeaderMap,
    /// The scheme and host at which the browser reaches S3. May be empty except in POST requests.
    pub origin: String,
    /// The decoded path below `/_cairn/console/`.
    pub path: String,
    pub query: RequestParams,
    /// The posted form fields.
    pub form: RequestParams,
    /// The error, if the posted action failed.
    pub action_error: Option<S3Error>,
    audited_operation: Arc<Mutex<AuditedOperation>>,
    /// The memory reservation for the last large response document that was read.
    reservation: Mutex<Option<ResponseReservation>>,
}

/// The user on whose behalf a [`ConsoleRequest`] makes its calls.
pub struct LoggedInUser {
    pub login: ConsoleLogin,
    pub caller: Caller,
    /// See [`ConsoleRequest::origin`].
    pub origin: String,
}

/// The S3 or IAM operation that a console request's audit entry reports.
struct AuditedOperation {
    name: &'static str,
    is_change: bool,
}

/// An S3 request that the console makes.
pub struct S3Call {
    method: Method,
    target: RequestTarget,
    headers: HeaderMap,
    body: Body,
}

impl S3Call {
    pub fn new(method: Method, bucket: &str, key: &str) -> Self {
        let target = RequestTarget { bucket: bucket.to_owned(), key: key.to_owned(), ..RequestTarget::default() };
        Self { method, target, headers: HeaderMap::new(), body: Body::empty() }
    }

    pub fn get(bucket: &str, key: &str) -> Self {
        Self::new(Method::GET, bucket, key)
    }

    /// Adds a query parameter.
    pub fn with_query(mut self, name: &str, value: impl Into<String>) -> Self {
        self.target.query.0.push((name.to_owned(), value.into()));
        self
    }

    /// Selects a version. An empty string selects the current version.
    pub fn with_version(self, version: &str) -> Self {
        if version.is_empty() { self } else { self.with_query("versionId", version) }
    }

    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Adds a header from strings.
    ///
    /// # Errors
    /// `InvalidArgument` if the name or value is not valid in a header.
    pub fn try_with_header(self, name: &str, value: &str) -> Result<Self, S3Error> {
        match (name.try_into(), HeaderValue::from_bytes(value.as_bytes())) {
            (Ok(name), Ok(value)) if self.headers.len() < MAX_FORM_FIELDS => Ok(self.with_header(name, value)),
            _ => Err(S3Error::new(Code::InvalidArgument).with_detail("ArgumentName", name)),
        }
    }

    /// Sets an XML or JSON document as the request body.
    pub fn with_document(self, document: String) -> Self {
        let len = HeaderValue::from(document.len());
        Self { body: Body::from(document), ..self }.with_header(CONTENT_LENGTH, len)
    }

    /// Sets a body that is streamed from the browser.
    pub fn with_body(self, body: Body) -> Self {
        Self { body, ..self }
    }
}

fn log_decode_error(error: &serde_json::Error) -> S3Error {
    tracing::error!(%error, "failed to decode a response for a console page");
    Code::InternalError.into()
}

/// Only the layer that checks the login and the CSRF token supplies this, so no page can be reached without them.
impl FromRequestParts<()> for ConsoleRequest {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut request::Parts, (): &()) -> Result<Self, S3Error> {
        TakeOnce::take(&parts.extensions)
    }
}

impl ConsoleRequest {
    pub fn new(
        gateway: Gateway,
        LoggedInUser { login, caller, origin }: LoggedInUser,
        id: Arc<str>,
        trail: AuditTrail,
        head: &request::Parts,
        path: String,
        query: RequestParams,
    ) -> Self {
        let mut headers = HeaderMap::new();
        for name in &FORWARDED_HEADERS {
            for value in head.headers.get_all(name) {
                headers.append(name, value.clone());
            }
        }
        let peer = head.extensions.get::<RemotePeer>().copied();
        let form = RequestParams::default();
        let audited_operation = Arc::new(Mutex::new(AuditedOperation { name: "Console", is_change: false }));
        let reservation = Mutex::default();
        Self {
            gateway,
            login,
            caller,
            id,
            trail,
            peer,
            headers,
            origin,
            path,
            query,
            form,
            action_error: None,
            audited_operation,
            reservation,
        }
    }

    pub fn trail(&self) -> &AuditTrail {
        &self.trail
    }

    /// Returns a function that gives the operation name under which this request is logged, even after its end.
    pub fn operation_name_getter(&self) -> impl Fn() -> &'static str + use<> {
        let audited_operation = self.audited_operation.clone();
        move || audited_operation.lock().name
    }

    /// Returns a query parameter, or an empty string if it is absent.
    pub fn query_param_or_empty(&self, name: &str) -> &str {
        self.query.get(name).unwrap_or_default()
    }

    /// Returns the `bucket` query parameter. It is required, because a call without it would address the service.
    pub fn require_bucket_param(&self) -> Result<&str, S3Error> {
        Some(self.query_param_or_empty("bucket")).filter(|name| !name.is_empty()).ok_or(Code::InvalidBucketName.into())
    }

    /// Returns the `key` query parameter. It is required, because a call without it would address the bucket.
    pub fn require_key_param(&self) -> Result<&str, S3Error> {
        match self.query_param_or_empty("key") {
            "" => Err(Code::NoSuchKey.into()),
            key if key.len() > MAX_KEY_LEN => Err(Code::KeyTooLongError.into()),
            key => Ok(key),
        }
    }

    /// Returns a form field, or an empty string if it is absent.
    pub fn form_field_or_empty(&self, name: &str) -> &str {
        self.form.get(name).unwrap_or_default()
    }

    /// Returns the host part of [`Self::origin`].
    pub fn host(&self) -> HeaderValue {
        self.origin.split_once("://").and_then(|(_, host)| host.parse().ok()).unwrap_or(HeaderValue::from_static(""))
    }

    /// Returns the scheme and host of the S3 API, for display. Unlike [`Self::origin`], it is set for any request.
    pub fn s3_url(&self) -> String {
        if !self.origin.is_empty() {
            return self.origin.clone();
        }
        let proxies = &self.gateway.settings().trusted_proxies;
        let is_secure = self.peer.is_some_and(|peer| ClientOrigin::resolve(peer, &self.headers, proxies).secure);
        let host = self.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        format!("{}://{host}", if is_secure { "https" } else { "http" })
    }

    /// Authorizes and executes an S3 call.
    ///
    /// # Errors
    /// The errors of the operation, including `AccessDenied`.
    pub async fn call_s3(&self, call: S3Call) -> HandlerResult {
        let row = route_call(&call.method, &call.target, &call.headers)?;
        let handler = |request| {
            authorize_and_dispatch(&self.gateway, row, GatewayRequest { document_len: row.document_len, ..request })
        };
        self.run_audited(row.operation.as_str(), call, handler).await
    }

    /// Authorizes a call without executing it, and returns the resulting access to the bucket.
    ///
    /// # Errors
    /// `AccessDenied`, `NoSuchBucket`.
    pub async fn authorize_call(&self, call: S3Call) -> Result<gate::BucketAccess, S3Error> {
        let row = route_call(&call.method, &call.target, &call.headers)?;
        let request = GatewayRequest { trail: AuditTrail::default(), ..self.build_request(call) };
        Box::pin(gate::authorize_bucket_request(&self.gateway, row, &request, &RequestedVersion::Current)).await
    }

    /// Returns a request for permission checks that decide which controls a page shows. The audit log does not record
    /// these checks.
    pub fn unaudited_request(&self) -> GatewayRequest {
        GatewayRequest { trail: AuditTrail::default(), ..self.build_request(S3Call::get("", "")) }
    }

    pub fn detached_caller(&self) -> DetachedCaller {
        DetachedCaller {
            gateway: self.gateway.clone(),
            login: self.login.clone(),
            template: GatewayRequest { trail: self.trail.for_additional_operation(), ..self.unaudited_request() },
        }
    }

    /// Runs `respond` on the request built from `call`, and records it in the audit log as the operation `name`.
    pub async fn run_audited<F: Future<Output = HandlerResult>>(
        &self,
        name: &'static str,
        call: S3Call,
        respond: impl FnOnce(GatewayRequest) -> F,
    ) -> HandlerResult {
        let (trail, is_extra_entry) =
            self.claim_audit_trail_for_call(name, !matches!(call.method, Method::GET | Method::HEAD));
        trail.record_target(&call.method, &call.target);
        trail.record_operation(name);
        let result = Box::pin(respond(GatewayRequest { trail: trail.clone(), ..self.build_request(call) })).await;
        if is_extra_entry {
            finish_audit_entry(&trail, name, &result);
        }
        result
    }

    /// Returns the audit trail for a call, and whether that trail is an additional log entry. The console request's own
    /// entry reports the first change, or else the last read. Each further change gets its own entry; reads after a
    /// change get none.
    fn claim_audit_trail_for_call(&self, name: &'static str, is_change: bool) -> (AuditTrail, bool) {
        let mut audited_operation = self.audited_operation.lock();
        match (audited_operation.is_change, is_change) {
            (false, _) => {
                *audited_operation = AuditedOperation { name, is_change };
                (self.trail.clone(), false)
            }
            (true, true) => (self.trail.for_additional_operation(), true),
            (true, false) => (AuditTrail::default(), false),
        }
    }

    /// Executes a call and parses its XML response. Returns an empty element if there is no body.
    pub async fn call_s3_xml(&self, call: S3Call) -> Result<XmlElement, S3Error> {
        self.parse_xml_response(await_final_reply(self.call_s3(call).await?).await).await
    }

    /// Like [`Self::call_s3_xml`], for the reads that annotate a page with sizes and badges. They are authorized as usual, but
    /// the audit log does not record them: the page's entry reports its main operation.
    pub async fn call_s3_xml_unaudited(&self, call: S3Call) -> Result<XmlElement, S3Error> {
        let row = route_call(&call.method, &call.target, &call.headers)?;
        let request = GatewayRequest { trail: AuditTrail::default(), ..self.build_request(call) };
        let result = authorize_and_dispatch(&self.gateway, row, request).boxed().await;
        self.parse_xml_response(result).await
    }

    /// Like [`Self::call_s3_xml`], but returns `None` if the resource does not exist. A missing bucket is still an error.
    pub async fn call_s3_optional_xml(&self, call: S3Call) -> Result<Option<XmlElement>, S3Error> {
        match self.call_s3_xml(call).await {
            Err(error) if error.code.status() == http::StatusCode::NOT_FOUND && error.code != Code::NoSuchBucket => {
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Calls an IAM action and returns its result element.
    ///
    /// # Errors
    /// The errors of the action.
    pub async fn call_iam(&self, action: &str, params: &[(&str, &str)]) -> Result<XmlElement, S3Error> {
        let mut form = format!("Action={action}&Version=2010-05-08");
        for (name, value) in params {
            form.push_str(&format!("&{name}={}", uri_encode(value)));
        }
        let call = iam::parse_call(&iam::IAM, &form)?;
        let is_change = !["Get", "List"].iter().any(|prefix| action.starts_with(prefix));
        let (trail, is_extra_entry) = self.claim_audit_trail_for_call(call.action_name(), is_change);
        let request = GatewayRequest { trail: trail.clone(), ..self.build_request(S3Call::new(Method::POST, "", "")) };
        let signer = self.login.build_signer_credentials(&self.gateway)?;
        let result = Box::pin(iam::handle_call(&self.gateway, &call, &request, Some(&signer))).await;
        if is_extra_entry {
            finish_audit_entry(&trail, call.action_name(), &result);
        }
        let document = self.parse_xml_response(result).await?;
        // The result is in a single element, which is absent for actions that return nothing.
        Ok(document.children.into_iter().find(|child| child.name.ends_with("Result")).unwrap_or_default())
    }

    /// Calls the admin, grants or history API. The audit entry is the same as for the CLI.
    ///
    /// # Errors
    /// The errors of the API; `AccessDenied` without the route's `admin:` action.
    pub async fn call_api<R>(&self, call: AdminCall<R>) -> Result<R, S3Error> {
        let body = self.reserve_memory_and_read_body(self.dispatch_api(call.request).await).await?;
        (call.decode)(&body).map_err(|error| log_decode_error(&error))
    }

    #[inline(never)]
    fn dispatch_api(
        &self,
        AdminRequestParts { route, segments, query, body }: AdminRequestParts,
    ) -> BoxFuture<'_, HandlerResult> {
        Box::pin(async move {
            let path = segments.join("/");
            let (bucket, key) = match &segments[..] {
                [api, bucket, rest @ ..] if api != "admin" => (bucket.as_str(), rest.join("/")),
                _ => ("", String::new()),
            };
            let call = S3Call::new(route.method.parse().map_err(|_| Code::InternalError)?, bucket, &key);
            let call = query.into_iter().fold(call, |call, (name, value)| call.with_query(name, value));
            let call =
                if body.is_empty() { call } else { call.with_document(String::from_utf8_lossy(&body).into_owned()) };
            if route.path.starts_with("grants") {
                return grants::handle(&self.gateway, self.build_audited_api_request("Grants", path, call)).await;
            }
            if route.path.starts_with("history") {
                let name = history::operation_name(&call.method, &key);
                let request = self.build_audited_api_request(name, path, call);
                request.trail.record_operation(name);
                return history::handle(&self.gateway, request).await;
            }
            let caller = self.caller.with_credentials(Some(self.login.build_signer_credentials(&self.gateway)?));
            let request =
                GatewayRequest { key: path.clone(), caller, ..self.build_audited_api_request("Admin", path, call) };
            let pass = gate::authorize_admin_action(&self.gateway, &request, gate::required_admin_action(&request))?;
            api::handle(&self.gateway, pass, request).await
        })
    }

    /// Reads a bucket's history overview to annotate a page. It is authorized as usual, but not recorded.
    pub async fn history_overview_unaudited(&self, bucket: &str) -> Result<HistoryOverview, S3Error> {
        let request = GatewayRequest { trail: AuditTrail::default(), ..self.build_request(S3Call::get(bucket, "")) };
        let body = self.reserve_memory_and_read_body(history::handle(&self.gateway, request).await).await?;
        (routes::overview(bucket).decode)(&body).map_err(|error| log_decode_error(&error))
    }

    fn build_audited_api_request(&self, name: &'static str, key: String, call: S3Call) -> GatewayRequest {
        let (trail, _) = self.claim_audit_trail_for_call(name, call.method != Method::GET);
        trail.record_target(
            &call.method,
            &RequestTarget { bucket: "_cairn".to_owned(), key, ..RequestTarget::default() },
        );
        GatewayRequest { document_len: api::MAX_BODY_LEN, trail, ..self.build_request(call) }
    }

    async fn parse_xml_response(&self, result: HandlerResult) -> Result<XmlElement, S3Error> {
        let body = self.reserve_memory_and_read_body(result).await?;
        if body.is_empty() { Ok(XmlElement::default()) } else { XmlElement::parse(&body) }
    }

    /// Reads a response body. A document and its parsed tree take about three times its length. That much memory is
    /// reserved until the next document is read, so a request holds at most one reservation.
    async fn reserve_memory_and_read_body(&self, result: HandlerResult) -> Result<bytes::Bytes, S3Error> {
        let body = result?.into_body();
        let len = body.size_hint().exact().unwrap_or(MAX_DOCUMENT_LEN as u64);
        if len > MAX_UNRESERVED_LEN {
            *self.reservation.lock() = None;
            let reservation = self.gateway.data_path().reserve_response_memory(3 * len).await.ok_or(Code::SlowDown)?;
            *self.reservation.lock() = Some(reservation);
        }
        let body = axum::body::to_bytes(body, MAX_DOCUMENT_LEN).await.map_err(|error| {
            tracing::error!(%error, "failed to read a response for a console page");
            Code::InternalError
        })?;
        Ok(body)
    }

    /// Builds the request for a call, as the middleware would produce it.
    pub fn build_request(&self, call: S3Call) -> GatewayRequest {
        let S3Call { method, target, headers: call_headers, body } = call;
        let mut headers = self.headers.clone();
        headers.extend(call_headers);
        let signature = SignatureFacts {
            kind: "REST-HEADER",
            version: "AWS4-HMAC-SHA256",
            signed_ms: Some(now_ms()),
            content: SignedPayloadKind::Unsigned,
        };
        GatewayRequest {
            id: self.id.clone(),
            caller: self.caller.clone(),
            method,
            bucket: target.bucket,
            key: target.key,
            query: target.query.into(),
            version: RequestedVersion::Current,
            document_len: 0,
            virtual_host: false,
            headers: headers.into(),
            signature: Some(signature),
            peer: self.peer,
            trail: self.trail.clone(),
            payload: PayloadEncoding::Unsigned,
            body: UnreadBody::new(body),
        }
    }
}

/// Reads objects for a user while a response is streaming. Each read is authorized with the login's current permissions
/// and gets its own audit entry.
pub struct DetachedCaller {
    gateway: Gateway,
    login: ConsoleLogin,
    template: GatewayRequest,
}

impl DetachedCaller {
    pub async fn call_s3(&self, S3Call { method, target, mut headers, body }: S3Call) -> HandlerResult {
        let row = route_call(&method, &target, &headers)?;
        let template = &self.template;
        let (caller, _) = self.login.resolve_caller(&self.gateway).boxed().await?.ok_or(Code::AccessDenied)?;
        let trail = template.trail.for_additional_operation();
        trail.record_target(&method, &target);
        trail.record_operation(row.operation.as_str());
        headers.extend(HeaderMap::clone(&template.headers));
        let request = GatewayRequest {
            id: template.id.clone(),
            caller,
            method,
            bucket: target.bucket,
            key: target.key,
            query: target.query.into(),
            version: RequestedVersion::Current,
            headers: headers.into(),
            trail: trail.clone(),
            payload: PayloadEncoding::Unsigned,
            body: UnreadBody::new(body),
            ..*template
        };
        let result = Box::pin(authorize_and_dispatch(&self.gateway, row, request)).await;
        finish_audit_entry(&trail, row.operation.as_str(), &result);
        result
    }
}

/// Finds the operation of a call. Its target was not parsed from a URL, so this repeats the parser's checks.
fn route_call(method: &Method, target: &RequestTarget, headers: &HeaderMap) -> Result<&'static OperationSpec, S3Error> {
    if target.bucket.is_empty() && !target.key.is_empty() {
        return Err(Code::InvalidBucketName.into());
    }
    if target.key.len() > MAX_KEY_LEN {
        return Err(Code::KeyTooLongError.into());
    }
    router::find_operation(method, target, headers)
}

/// Completes an additional audit log entry with the status of `result`.
fn finish_audit_entry(trail: &AuditTrail, operation: &'static str, result: &HandlerResult) {
    let status = match result {
        Ok(response) => response.status(),
        Err(error) => {
            trail.record_error(error.code);
            error.code.status()
        }
    };
    trail.record_response(&ResponseSummary {
        operation,
        status: status.as_u16(),
        received: 0,
        sent: 0,
        is_whole: true,
    });
}

/// Reads and parses a URL-encoded form of at most `limit` bytes from a request body.
///
/// # Errors
/// `MaxMessageLengthExceeded`, `IncompleteBody`, or `InvalidURI` for a malformed form.
pub async fn read_form(
    gateway: &Gateway,
    caller: &Caller,
    headers: &HeaderMap,
    body: Body,
    limit: usize,
) -> Result<RequestParams, S3Error> {
    let mut body_headers = HeaderMap::new();
    if let Some(len) = headers.get(CONTENT_LENGTH) {
        body_headers.insert(CONTENT_LENGTH, len.clone());
    }
    let mut request = GatewayRequest {
        document_len: limit,
        ..GatewayRequest::new_internal(caller.clone(), Method::POST, body_headers, body)
    };
    let document = request.read_verified_body(gateway).await?;
    let mut form = RequestParams::default();
    for field in std::str::from_utf8(&document).map_err(|_| Code::InvalidURI)?.split('&') {
        if form.0.len() == MAX_FORM_FIELDS {
            let message = format!("The form has too many fields: the limit is {MAX_FORM_FIELDS}.");
            return Err(S3Error::with_message(Code::MaxMessageLengthExceeded, message));
        }
        form.0.extend(parse_query(field)?.0);
    }
    Ok(form)
}
