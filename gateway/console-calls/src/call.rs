//! Makes S3, IAM and admin API calls on behalf of the logged-in user. Each call is authorized like a request that a
//! client signed with the access key used to log in.
//!
//! Revoking that access key ends the login.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::FromRequestParts;
use cairn_gateway_admin::api;
use cairn_gateway_admin_types::call as types;
use cairn_gateway_admin_types::history::Overview;
use cairn_gateway_core::audit::{End, Trail};
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::{Content, Reply, Request, SignatureFacts, Unread};
use cairn_gateway_core::routing::extract::Once;
use cairn_gateway_data::ResponseReservation;
use cairn_gateway_history as history;
use cairn_gateway_iam::sts::Login;
use cairn_gateway_iam::{grants, iam};
use cairn_gateway_ops::deferred::final_reply;
use cairn_gateway_ops::dispatch::dispatch;
use cairn_gateway_protocol::auth::Payload;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{MAX_KEY_LEN, Target, Version, parse_query};
use cairn_gateway_protocol::origin::{Origin, Peer};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::router;
use cairn_gateway_protocol::table::OperationSpec;
use cairn_gateway_protocol::xml::Element;
use cairn_storage_base::types::now_ms;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HOST, REFERER, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, request};
use http_body::Body as _;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

/// Browser headers that are forwarded to each call, because policy conditions depend on them.
const FORWARDED_HEADERS: [HeaderName; 6] = [
    HOST,
    REFERER,
    USER_AGENT,
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-forwarded-proto"),
    cairn_gateway_protocol::origin::TLS_VERSION,
];

/// The maximum size of a response document, in bytes. It fits a listing of 1,000 keys of any length.
const MAX_DOCUMENT_LEN: usize = 16 << 20;

/// The maximum number of form fields. 100 lifecycle rules need more fields than a URL may have.
const MAX_FIELDS: usize = 8_192;

/// The size, in bytes, up to which a response document counts as connection overhead and needs no memory reservation.
const SMALL: u64 = 16 << 10;

/// A console request from a logged-in user: a page view or a form post.
pub struct ConsoleRequest {
    pub gateway: Gateway,
    pub login: Login,
    pub caller: Caller,
    id: Arc<str>,
    trail: Trail,
    peer: Option<Peer>,
    headers: HeaderMap,
    /// The scheme and host at which the browser reaches S3. May be empty except in POST requests.
    pub origin: String,
    /// The decoded path below `/_cairn/console/`.
    pub path: String,
    pub query: Params,
    /// The posted form fields.
    pub form: Params,
    /// The error, if the posted action failed.
    pub problem: Option<S3Error>,
    /// The S3 or IAM operation that this request's audit entry reports, and whether it is a change.
    audited: Arc<Mutex<(&'static str, bool)>>,
    /// The memory reservation for the last large response document that was read.
    reservation: Mutex<Option<ResponseReservation>>,
}

/// An S3 request that the console makes.
pub struct Call {
    method: Method,
    target: Target,
    headers: HeaderMap,
    body: Body,
}

impl Call {
    pub fn new(method: Method, bucket: &str, key: &str) -> Self {
        let target = Target { bucket: bucket.to_owned(), key: key.to_owned(), ..Target::default() };
        Self { method, target, headers: HeaderMap::new(), body: Body::empty() }
    }

    pub fn get(bucket: &str, key: &str) -> Self {
        Self::new(Method::GET, bucket, key)
    }

    /// Adds a query parameter.
    pub fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.target.query.0.push((name.to_owned(), value.into()));
        self
    }

    /// Selects a version. An empty string selects the current version.
    pub fn of_version(self, version: &str) -> Self {
        if version.is_empty() { self } else { self.with("versionId", version) }
    }

    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Adds a header from strings.
    ///
    /// # Errors
    /// `InvalidArgument` if the name or value is not valid in a header.
    pub fn text(self, name: &str, value: &str) -> Result<Self, S3Error> {
        match (name.try_into(), HeaderValue::from_bytes(value.as_bytes())) {
            (Ok(name), Ok(value)) if self.headers.len() < MAX_FIELDS => Ok(self.header(name, value)),
            _ => Err(S3Error::new(Code::InvalidArgument).detail("ArgumentName", name)),
        }
    }

    /// Sets an XML or JSON document as the request body.
    pub fn send(self, document: String) -> Self {
        let len = HeaderValue::from(document.len());
        Self { body: Body::from(document), ..self }.header(CONTENT_LENGTH, len)
    }

    /// Sets a body that is streamed from the browser.
    pub fn stream(self, body: Body) -> Self {
        Self { body, ..self }
    }
}

fn decode<R: DeserializeOwned>(body: &[u8]) -> Result<R, S3Error> {
    types::decode(body).map_err(|error| {
        tracing::error!(%error, "failed to decode a response for a console page");
        Code::InternalError.into()
    })
}

/// Only the layer that checks the login and the CSRF token supplies this, so no page can be reached without them.
impl FromRequestParts<()> for ConsoleRequest {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut request::Parts, (): &()) -> Result<Self, S3Error> {
        Once::take(&parts.extensions)
    }
}

impl ConsoleRequest {
    pub fn new(
        gateway: Gateway,
        (login, caller, origin): (Login, Caller, String),
        (id, trail): (Arc<str>, Trail),
        head: &request::Parts,
        (path, query): (String, Params),
    ) -> Self {
        let mut headers = HeaderMap::new();
        for name in &FORWARDED_HEADERS {
            for value in head.headers.get_all(name) {
                headers.append(name, value.clone());
            }
        }
        let peer = head.extensions.get::<Peer>().copied();
        let (form, audited, reservation) =
            (Params::default(), Arc::new(Mutex::new(("Console", false))), Mutex::default());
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
            problem: None,
            audited,
            reservation,
        }
    }

    pub fn trail(&self) -> &Trail {
        &self.trail
    }

    /// Returns a function that gives the operation name under which this request is logged, even after its end.
    pub fn operation(&self) -> impl Fn() -> &'static str + use<> {
        let audited = self.audited.clone();
        move || audited.lock().0
    }

    /// Returns a query parameter, or an empty string if it is absent.
    pub fn param(&self, name: &str) -> &str {
        self.query.get(name).unwrap_or_default()
    }

    /// Returns the `bucket` query parameter. It is required, because a call without it would address the service.
    pub fn bucket(&self) -> Result<&str, S3Error> {
        Some(self.param("bucket")).filter(|name| !name.is_empty()).ok_or(Code::InvalidBucketName.into())
    }

    /// Returns the `key` query parameter. It is required, because a call without it would address the bucket.
    pub fn key(&self) -> Result<&str, S3Error> {
        match self.param("key") {
            "" => Err(Code::NoSuchKey.into()),
            key if key.len() > MAX_KEY_LEN => Err(Code::KeyTooLongError.into()),
            key => Ok(key),
        }
    }

    /// Returns a form field, or an empty string if it is absent.
    pub fn field(&self, name: &str) -> &str {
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
        let is_secure = self.peer.is_some_and(|peer| Origin::of(peer, &self.headers, proxies).secure);
        let host = self.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        format!("{}://{host}", if is_secure { "https" } else { "http" })
    }

    /// Authorizes and executes an S3 call.
    ///
    /// # Errors
    /// The errors of the operation, including `AccessDenied`.
    pub async fn call(&self, call: Call) -> Reply {
        let row = route(&call.method, &call.target, &call.headers)?;
        let answer = |request| dispatch(&self.gateway, row, Request { document_len: row.document_len, ..request });
        self.recorded(row.operation.as_str(), call, answer).await
    }

    /// Authorizes a call without executing it, and returns the resulting access to the bucket.
    ///
    /// # Errors
    /// `AccessDenied`, `NoSuchBucket`.
    pub async fn access(&self, call: Call) -> Result<gate::Access, S3Error> {
        let row = route(&call.method, &call.target, &call.headers)?;
        let request = Request { trail: Trail::default(), ..self.request(call) };
        Box::pin(gate::admit(&self.gateway, row, &request, &Version::Current)).await
    }

    /// Returns a request for permission checks that decide which controls a page shows. The audit log does not record
    /// these checks.
    pub fn unrecorded(&self) -> Request {
        Request { trail: Trail::default(), ..self.request(Call::get("", "")) }
    }

    pub fn detach(&self) -> Detached {
        Detached {
            gateway: self.gateway.clone(),
            login: self.login.clone(),
            like: Request { trail: self.trail.further(), ..self.unrecorded() },
        }
    }

    /// Runs `respond` on the request built from `call`, and records it in the audit log as the operation `name`.
    pub async fn recorded<F: Future<Output = Reply>>(
        &self,
        name: &'static str,
        call: Call,
        respond: impl FnOnce(Request) -> F,
    ) -> Reply {
        let (trail, is_further) = self.note(name, !matches!(call.method, Method::GET | Method::HEAD));
        trail.about(&call.method, &call.target);
        trail.operation(name);
        let reply = Box::pin(respond(Request { trail: trail.clone(), ..self.request(call) })).await;
        if is_further {
            end(&trail, name, &reply);
        }
        reply
    }

    /// Returns the audit trail for a call, and whether that trail is an additional log entry. The console request's own
    /// entry reports the first change, or else the last read. Each further change gets its own entry; reads after a
    /// change get none.
    fn note(&self, name: &'static str, is_change: bool) -> (Trail, bool) {
        let mut audited = self.audited.lock();
        match (audited.1, is_change) {
            (false, _) => {
                *audited = (name, is_change);
                (self.trail.clone(), false)
            }
            (true, true) => (self.trail.further(), true),
            (true, false) => (Trail::default(), false),
        }
    }

    /// Executes a call and parses its XML response. Returns an empty element if there is no body.
    pub async fn read(&self, call: Call) -> Result<Element, S3Error> {
        self.document(final_reply(self.call(call).await?).await).await
    }

    /// Like [`Self::read`], for the reads that annotate a page with sizes and badges. They are authorized as usual, but
    /// the audit log does not record them: the page's entry reports its main operation.
    pub async fn read_unrecorded(&self, call: Call) -> Result<Element, S3Error> {
        let row = route(&call.method, &call.target, &call.headers)?;
        let request = Request { trail: Trail::default(), ..self.request(call) };
        let reply = dispatch(&self.gateway, row, request).boxed().await;
        self.document(reply).await
    }

    /// Like [`Self::read`], but returns `None` if the resource does not exist. A missing bucket is still an error.
    pub async fn find(&self, call: Call) -> Result<Option<Element>, S3Error> {
        match self.read(call).await {
            Err(error) if error.code.status() == http::StatusCode::NOT_FOUND && error.code != Code::NoSuchBucket => {
                Ok(None)
            }
            found => found.map(Some),
        }
    }

    /// Calls an IAM action and returns its result element.
    ///
    /// # Errors
    /// The errors of the action.
    pub async fn iam(&self, action: &str, params: &[(&str, &str)]) -> Result<Element, S3Error> {
        let mut form = format!("Action={action}&Version=2010-05-08");
        for (name, value) in params {
            form.push_str(&format!("&{name}={}", uri_encode(value)));
        }
        let call = iam::find(&iam::IAM, &form)?;
        let is_change = !["Get", "List"].iter().any(|start| action.starts_with(start));
        let (trail, is_further) = self.note(call.name(), is_change);
        let request = Request { trail: trail.clone(), ..self.request(Call::new(Method::POST, "", "")) };
        let signer = self.login.signer(&self.gateway)?;
        let reply = Box::pin(iam::respond(&self.gateway, &call, &request, Some(&signer))).await;
        if is_further {
            end(&trail, call.name(), &reply);
        }
        let answer = self.document(reply).await?;
        // The result is in a single element, which is absent for actions that return nothing.
        Ok(answer.children.into_iter().find(|child| child.name.ends_with("Result")).unwrap_or_default())
    }

    /// Calls the admin, grants or history API. The audit entry is the same as for the CLI.
    ///
    /// # Errors
    /// The errors of the API; `AccessDenied` without the route's `admin:` action.
    pub async fn api<R: DeserializeOwned>(&self, call: types::Call<R>) -> Result<R, S3Error> {
        decode(&self.read_body(self.dispatch_api(call.request).await).await?)
    }

    #[inline(never)]
    fn dispatch_api(&self, types::Request { route, segments, query, body }: types::Request) -> BoxFuture<'_, Reply> {
        Box::pin(async move {
            let path = segments.join("/");
            let (bucket, key) = match &segments[..] {
                [api, bucket, rest @ ..] if api != "admin" => (bucket.as_str(), rest.join("/")),
                _ => ("", String::new()),
            };
            let call = Call::new(route.method.parse().map_err(|_| Code::InternalError)?, bucket, &key);
            let call = query.into_iter().fold(call, |call, (name, value)| call.with(name, value));
            let call = if body.is_empty() { call } else { call.send(String::from_utf8_lossy(&body).into_owned()) };
            if route.path.starts_with("grants") {
                return grants::handle(&self.gateway, self.own_request("Grants", path, call)).await;
            }
            if route.path.starts_with("history") {
                let name = history::operation(&call.method, &key);
                let request = self.own_request(name, path, call);
                request.trail.operation(name);
                return history::handle(&self.gateway, request).await;
            }
            let caller = self.caller.with_signer(Some(self.login.signer(&self.gateway)?));
            let request = Request { key: path.clone(), caller, ..self.own_request("Admin", path, call) };
            let pass = gate::admit_to_admin_action(&self.gateway, &request, gate::admin_action(&request))?;
            api::handle(&self.gateway, pass, request).await
        })
    }

    /// Reads a bucket's history overview to annotate a page. It is authorized as usual, but not recorded.
    pub async fn history_unrecorded(&self, bucket: &str) -> Result<Overview, S3Error> {
        let request = Request { trail: Trail::default(), ..self.request(Call::get(bucket, "")) };
        decode(&self.read_body(history::handle(&self.gateway, request).await).await?)
    }

    fn own_request(&self, name: &'static str, key: String, call: Call) -> Request {
        let (trail, _) = self.note(name, call.method != Method::GET);
        trail.about(&call.method, &Target { bucket: "_cairn".to_owned(), key, ..Target::default() });
        Request { document_len: api::MAX_BODY_LEN, trail, ..self.request(call) }
    }

    async fn document(&self, reply: Reply) -> Result<Element, S3Error> {
        let body = self.read_body(reply).await?;
        if body.is_empty() { Ok(Element::default()) } else { Element::parse(&body) }
    }

    /// Reads a response body. A document and its parsed tree take about three times its length. That much memory is
    /// reserved until the next document is read, so a request holds at most one reservation.
    async fn read_body(&self, reply: Reply) -> Result<bytes::Bytes, S3Error> {
        let body = reply?.into_body();
        let len = body.size_hint().exact().unwrap_or(MAX_DOCUMENT_LEN as u64);
        if len > SMALL {
            *self.reservation.lock() = None;
            let reservation = self.gateway.data().reserve_response(3 * len).await.ok_or(Code::SlowDown)?;
            *self.reservation.lock() = Some(reservation);
        }
        let body = axum::body::to_bytes(body, MAX_DOCUMENT_LEN).await.map_err(|error| {
            tracing::error!(%error, "failed to read a response for a console page");
            Code::InternalError
        })?;
        Ok(body)
    }

    /// Builds the request for a call, as the middleware would produce it.
    pub fn request(&self, call: Call) -> Request {
        let Call { method, target, headers: more, body } = call;
        let mut headers = self.headers.clone();
        headers.extend(more);
        let signature = SignatureFacts {
            kind: "REST-HEADER",
            version: "AWS4-HMAC-SHA256",
            signed_ms: Some(now_ms()),
            content: Content::Unsigned,
        };
        Request {
            id: self.id.clone(),
            caller: self.caller.clone(),
            method,
            bucket: target.bucket,
            key: target.key,
            query: target.query.into(),
            version: Version::Current,
            document_len: 0,
            virtual_host: false,
            headers: headers.into(),
            signature: Some(signature),
            peer: self.peer,
            trail: self.trail.clone(),
            payload: Payload::Unsigned,
            body: Unread::new(body),
        }
    }
}

/// Reads objects for a user while a response is streaming. Each read is authorized with the login's current permissions
/// and gets its own audit entry.
pub struct Detached {
    gateway: Gateway,
    login: Login,
    like: Request,
}

impl Detached {
    pub async fn call(&self, Call { method, target, mut headers, body }: Call) -> Reply {
        let (row, like) = (route(&method, &target, &headers)?, &self.like);
        let (caller, _) = self.login.find(&self.gateway).boxed().await?.ok_or(Code::AccessDenied)?;
        let trail = like.trail.further();
        trail.about(&method, &target);
        trail.operation(row.operation.as_str());
        headers.extend(HeaderMap::clone(&like.headers));
        let request = Request {
            id: like.id.clone(),
            caller,
            method,
            bucket: target.bucket,
            key: target.key,
            query: target.query.into(),
            version: Version::Current,
            headers: headers.into(),
            trail: trail.clone(),
            payload: Payload::Unsigned,
            body: Unread::new(body),
            ..*like
        };
        let reply = Box::pin(dispatch(&self.gateway, row, request)).await;
        end(&trail, row.operation.as_str(), &reply);
        reply
    }
}

/// Finds the operation of a call. Its target was not parsed from a URL, so this repeats the parser's checks.
fn route(method: &Method, target: &Target, headers: &HeaderMap) -> Result<&'static OperationSpec, S3Error> {
    if target.bucket.is_empty() && !target.key.is_empty() {
        return Err(Code::InvalidBucketName.into());
    }
    if target.key.len() > MAX_KEY_LEN {
        return Err(Code::KeyTooLongError.into());
    }
    router::route(method, target, headers)
}

/// Completes an additional audit log entry with the status of `reply`.
fn end(trail: &Trail, operation: &'static str, reply: &Reply) {
    let status = match reply {
        Ok(response) => response.status(),
        Err(error) => {
            trail.failed(error.code);
            error.code.status()
        }
    };
    trail.ended(&End { operation, status: status.as_u16(), received: 0, sent: 0, is_whole: true });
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
) -> Result<Params, S3Error> {
    let mut sent = HeaderMap::new();
    if let Some(len) = headers.get(CONTENT_LENGTH) {
        sent.insert(CONTENT_LENGTH, len.clone());
    }
    let mut request = Request { document_len: limit, ..Request::unsigned(caller.clone(), Method::POST, sent, body) };
    let document = request.read_document(gateway).await?;
    let mut form = Params::default();
    for field in std::str::from_utf8(&document).map_err(|_| Code::InvalidURI)?.split('&') {
        if form.0.len() == MAX_FIELDS {
            let problem = format!("The form has too many fields: the limit is {MAX_FIELDS}.");
            return Err(S3Error::with(Code::MaxMessageLengthExceeded, problem));
        }
        form.0.extend(parse_query(field)?.0);
    }
    Ok(form)
}
