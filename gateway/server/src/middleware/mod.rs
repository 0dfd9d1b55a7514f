//! Middleware around every operation: request ids, authentication, common checks, error rendering, accounting, and
//! draining of unread bodies. Every endpoint needs a valid signature, except the short list in `own`.

mod authenticate;
mod certificate;
mod compatibility;
mod console;
mod console_oidc;
mod content_range;
mod control;
mod cors;
mod faults;
mod form;
mod header_support;
pub(crate) mod inbound;
mod minio;
mod outbound;
mod post;
mod ready;
mod reauthenticate;
mod render;
mod reserved_paths;
mod root_redirect;
mod status_auth;
mod website;

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_console::InMemory;
use cairn_gateway_core::audit::{End, Trail};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Caller, Identity};
use cairn_gateway_core::request::{Reply, Request, Unread};
use cairn_gateway_data::ResponseReservation;
use cairn_gateway_ops::deferred::Deferred;
use cairn_gateway_ops::dispatch::dispatch;
use cairn_gateway_ops::listener::Listening;
use cairn_gateway_protocol::auth::{Payload, Rules};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Operation, Target, Version};
use cairn_gateway_protocol::origin::{Origin, Peer};
use cairn_gateway_protocol::table::Row;
use cairn_gateway_protocol::{host, router, xml};
use cairn_storage_base::types::now_ms;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header, request};
use http_body::Body as _;
use rand::Rng;

use self::cors::CrossOrigin;
pub(crate) use self::faults::Dropped;
use self::inbound::{BodyState, Inbound};
pub use self::outbound::Outbound;
use self::outbound::{InFlight, RequestRecord};
use self::ready::Ready;
use self::render::Form;
use crate::access_log::{Ended, Entry, Log, Seen, Source};
use crate::options::Hooks;
use crate::pace::{Closing, Pace, SHUTDOWN_STALL_TIMEOUT};

/// In-memory response bodies up to this many bytes count as connection overhead, not against the memory budget for
/// responses.
const SMALL_RESPONSE_LEN: u64 = 16 << 10;

/// Operation name for a request that has not been routed.
const UNKNOWN: &str = "Unknown";

const REQUEST_ID: HeaderName = HeaderName::from_static("x-amz-request-id");
const HOST_ID: HeaderName = HeaderName::from_static("x-amz-id-2");
const VERSION_ID: HeaderName = HeaderName::from_static("x-amz-version-id");

/// The gateway's HTTP request handler. Cheap to clone.
#[derive(Clone)]
pub struct Service(Arc<Inner>);

struct Inner {
    gateway: Gateway,
    hooks: Hooks,
    ready: Ready,
    /// The rules that signatures must satisfy.
    rules: Rules,
    /// The same for requests that discover the region.
    discovery_rules: Rules,
    /// Identifies this process in responses (`x-amz-id-2`).
    host_id: String,
    port: Port,
    closing: Closing,
}

/// Which services a port offers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Both,
    /// Everything but the console. Holds the address of the console's port, if known.
    S3(Option<SocketAddr>),
    /// Only the console. Holds the number of the S3 port.
    Console(u16),
}

/// A response and the state of the request body, which decides whether the connection can be reused.
pub struct Handled {
    pub response: Response<Outbound>,
    pub left: BodyState,
}

/// Facts collected about a request so far, for error rendering, logs and metrics.
struct Progress {
    trail: Trail,
    id: Arc<str>,
    operation: &'static str,
    bucket: String,
    /// The `Resource` reported in an error response.
    resource: String,
    form: Form,
    /// Set for cross-origin browser requests.
    cross_origin: Option<CrossOrigin>,
    /// Whether the client may not know the region yet.
    is_discovery: bool,
    /// The access log entry, if the bucket or a copy's source bucket may have logging enabled.
    entry: Option<Box<Entry>>,
}

impl Progress {
    /// Returns the request for a handler, as yet without a signature or a limit for its document.
    fn request(&self, caller: Caller, head: request::Parts, target: Target, body: Body) -> Request {
        Request {
            id: self.id.clone(),
            caller,
            method: head.method,
            bucket: target.bucket,
            key: target.key,
            query: target.query.into(),
            version: Version::Current,
            document_len: 0,
            virtual_host: target.virtual_host,
            signature: None,
            peer: head.extensions.get::<Peer>().copied(),
            trail: self.trail.clone(),
            headers: head.headers.into(),
            payload: Payload::Unsigned,
            body: Unread::new(body),
        }
    }

    /// Records an error for the audit and access logs, and renders it.
    fn fail(&mut self, error: &S3Error, host_id: &str) -> Response<Body> {
        self.trail.failed(error.code);
        if let Some(entry) = &mut self.entry {
            entry.ended.error = Some(error.code);
        }
        render::error(error, self.form, &self.resource, &self.id, host_id)
    }
}

impl Drop for Progress {
    /// Records the operation's name in the audit trail, even if the client disconnected before the response.
    fn drop(&mut self) {
        self.trail.operation(self.operation);
    }
}

impl Service {
    pub fn new(gateway: Gateway, hooks: Hooks) -> Self {
        Self::at(Port::Both, gateway, hooks)
    }

    pub(crate) fn at(port: Port, gateway: Gateway, hooks: Hooks) -> Self {
        let host_id = hex::encode(rand::rng().random::<[u8; 16]>());
        let settings = gateway.settings();
        let (any_region, version2) = (settings.any_region, settings.sigv2);
        let rules = Rules { any_region, version2, ..Rules::s3(&settings.region) };
        let discovery_rules = Rules { region: compatibility::DISCOVERY_REGION.to_owned(), ..rules.clone() };
        let ready = Ready::new(hooks.ready.clone());
        let closing = Arc::new(gateway.listeners().closing.clone());
        Self(Arc::new(Inner { gateway, hooks, ready, rules, discovery_rules, host_id, port, closing }))
    }

    /// Handles one request.
    pub async fn handle<B>(&self, request: http::Request<B>) -> Handled
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        self.handle_with(request, async |head, body, progress| self.work(head, body, progress).await).await
    }

    /// Like [`Self::handle`], without compiling the request path again in the caller's crate.
    #[inline(never)]
    pub fn handle_boxed(&self, request: http::Request<Body>) -> BoxFuture<'_, Handled> {
        Box::pin(self.handle(request))
    }

    /// Handles a request that arrived beyond the connection limit. Health checks work, and everything else gets
    /// `SlowDown`.
    pub(crate) async fn handle_health_only<B>(&self, request: http::Request<B>) -> Handled
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        self.handle_with(request, async |mut head, _, progress| {
            self.check_head(&head)?;
            let host = host::take(&mut head)?;
            let busy = S3Error::with(Code::SlowDown, "Too many connections. Please reduce your request rate.");
            if website::bucket_of(&self.0.gateway, &host).is_some() {
                progress.form = Form::Html;
                return Err(busy);
            }
            let domains = &self.0.gateway.settings().domains;
            let target = Target::parse(&host, head.uri.path(), head.uri.query(), domains)?;
            progress.trail.about(&head.method, &target);
            if let Some(health) = reserved_paths::health(&self.0, &head, &target).await {
                progress.operation = "Own";
                progress.trail.forget();
                return Ok(health);
            }
            if target.bucket == reserved_paths::PATH_SEGMENT && !target.virtual_host {
                progress.form = Form::Json;
            }
            Err(busy)
        })
        .await
    }

    /// Rejects a plaintext request on a TLS port.
    pub(crate) async fn reject_plaintext<B>(&self, request: http::Request<B>) -> Handled
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let refused =
            S3Error::with(Code::BadRequest, "The request was sent over HTTP, but this port accepts only HTTPS.");
        self.handle_with(request, async |_, _, _| Err(refused)).await
    }

    /// Builds a complete S3 error response to replace the one that hyper generates for a request it cannot parse.
    pub(crate) fn refusal(&self, status: StatusCode, peer: Peer) -> Bytes {
        let error = match status {
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => self.head_too_large(),
            StatusCode::URI_TOO_LONG => Code::InvalidURI.into(),
            _ => S3Error::with(Code::BadRequest, "An error occurred when parsing the HTTP request."),
        };
        let id = new_id();
        let (mut head, body) = render::text(&error, &id, &self.0.host_id);
        self.finish_head(&mut head, &id, BodyState::Unread(0));
        let trail = self.trail(&id, (Some(peer), &HeaderMap::new()));
        trail.failed(error.code);
        trail.ended(&End { operation: UNKNOWN, status: head.status().as_u16(), received: 0, sent: 0, is_whole: true });
        tracing::debug!(request_id = &*id, %error, "failed to parse HTTP request");
        render::message(&head, &body)
    }

    fn trail(&self, id: &str, from: (Option<Peer>, &HeaderMap)) -> Trail {
        let settings = self.0.gateway.settings();
        settings.audit.begin(id, from, &settings.trusted_proxies)
    }

    fn head_too_large(&self) -> S3Error {
        let max = self.0.hooks.limits.head_bytes.to_string();
        S3Error::new(Code::RequestHeaderSectionTooLarge)
            .detail("MaxSizeAllowed", max)
            .detail("MaxHeadersAllowed", self.0.hooks.limits.headers.to_string())
    }

    async fn handle_with<B>(
        &self,
        request: http::Request<B>,
        work: impl AsyncFnOnce(request::Parts, Body, &mut Progress) -> Reply,
    ) -> Handled
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (started, in_flight) = (Instant::now(), InFlight::new());
        let (head, body) = request.into_parts();
        let expects_continue = head.headers.get(header::EXPECT).is_some_and(|value| !value.is_empty());
        let skips_continue = expects_continue && body.is_end_stream() && head.version == http::Version::HTTP_11;
        let is_head = head.method == http::Method::HEAD;
        let limits = &self.0.hooks.limits;
        let pace = Pace::new(limits.min_rate, limits.read_window)
            .with_shutdown(self.0.closing.clone(), SHUTDOWN_STALL_TIMEOUT);
        let (inbound, body_handle) = Inbound::new(body, pace);
        let id = new_id();
        let mut progress = Progress {
            trail: self.trail(&id, (head.extensions.get().copied(), &head.headers)),
            id,
            operation: UNKNOWN,
            bucket: String::new(),
            resource: head.uri.path().to_owned(),
            form: Form::Xml,
            cross_origin: None,
            is_discovery: false,
            entry: None,
        };
        let reply = guarded(&progress.id.clone(), Box::pin(work(head, Body::new(inbound), &mut progress))).await;
        let (mut response, room) = match self.reserve_budget(reply, progress.operation).await {
            Ok(held) => held,
            Err(error) => {
                let error = compatibility::advise(&self.0.gateway, error, progress.operation, &progress.bucket);
                (progress.fail(&error, &self.0.host_id), None)
            }
        };
        if let Some(late) = response.extensions_mut().remove::<Deferred>() {
            let (service, resource, id) = (self.0.clone(), progress.resource.clone(), progress.id.clone());
            let trail = progress.trail.clone();
            let render = move |error: &S3Error| {
                trail.failed(error.code);
                xml::error(error, &resource, &id, &service.host_id)
            };
            *response.body_mut() = late.into_body(render).unwrap_or_default();
        }
        if progress.is_discovery {
            compatibility::name_region(&self.0.rules, response.headers_mut());
        }
        let is_slowed = response.status() == StatusCode::SERVICE_UNAVAILABLE;
        if is_slowed {
            // Only a rate limit knows when a retry will succeed. Otherwise clients back off from one second.
            response.headers_mut().entry(header::RETRY_AFTER).or_insert(HeaderValue::from_static("1"));
        }
        // Do not spend a bucket lookup on a client that is being throttled.
        if let Some(cross_origin) = progress.cross_origin.as_ref().filter(|_| !is_slowed) {
            Box::pin(cross_origin.add_headers(&self.0.gateway, response.headers_mut())).await;
        }
        if is_head {
            *response.body_mut() = Body::empty();
        }
        let left = body_handle.settle(expects_continue).await;
        self.finish_head(&mut response, &progress.id, left);
        if skips_continue {
            // hyper sends no `100 Continue` for an empty body. The AWS CLI would then take this status for that of its
            // next upload on the connection, and hang until its timeout.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        progress.trail.version(response.headers().get(VERSION_ID));
        let mut entry = progress.entry.take();
        if let Some(entry) = &mut entry {
            outbound::note(entry, response.status(), response.headers(), body_handle.received(), started.elapsed());
        }
        let account = RequestRecord {
            entry,
            id: progress.id.clone(),
            operation: progress.operation,
            bucket: std::mem::take(&mut progress.bucket),
            trail: progress.trail.clone(),
            status: response.status(),
            received: body_handle.received(),
            started,
            _in_flight: in_flight,
        };
        Handled { response: response.map(|body| Outbound::new(body, room, account)), left }
    }

    /// Reserves memory from the response budget for an in-memory body, so that data a client has not read yet is
    /// accounted for. Object data is accounted for in the read path instead.
    async fn reserve_budget(
        &self,
        reply: Reply,
        operation: &str,
    ) -> Result<(Response<Body>, Option<ResponseReservation>), S3Error> {
        let response = reply?;
        let len = response.body().size_hint().exact().unwrap_or(0);
        let is_counted =
            operation == Operation::GetObject.as_str() && response.extensions().get::<InMemory>().is_none();
        if len <= SMALL_RESPONSE_LEN || is_counted {
            return Ok((response, None));
        }
        let room = self.0.gateway.data().reserve_response(len).await.ok_or(Code::SlowDown)?;
        Ok((response, Some(room)))
    }

    async fn work(&self, mut head: request::Parts, body: Body, progress: &mut Progress) -> Reply {
        let gateway = &self.0.gateway;
        self.check_head(&head)?;
        let host = host::take(&mut head)?;
        if matches!(self.0.port, Port::Console(_)) {
            return Box::pin(console::handle_console_port(&self.0, head, body, progress)).await;
        }
        if let Some(bucket) = website::bucket_of(gateway, &host) {
            return Box::pin(website::respond(&self.0, head, (&host, bucket), progress)).await;
        }
        let mut target = Target::parse(&host, head.uri.path(), head.uri.query(), &gateway.settings().domains)?;
        if let Some(arn) = control::arn(&target, &head.headers) {
            progress.form = Form::Control;
            target = control::target(arn, &target, &head.headers)?;
        }
        progress.trail.about(&head.method, &target);
        if target.bucket == reserved_paths::PATH_SEGMENT && !target.virtual_host {
            // These futures are boxed so that they do not enlarge the future of ordinary S3 requests.
            return Box::pin(reserved_paths::respond(&self.0, head, target, body, progress)).await;
        }
        if minio::handles(&target, &head.headers) {
            return Box::pin(minio::respond(&self.0, head, target, body, progress)).await;
        }
        if let Some(health) = reserved_paths::health(&self.0, &head, &target).await {
            progress.operation = "Own";
            progress.trail.forget();
            return Ok(health);
        }
        if form::handles(&head.method, &target, &head.headers) {
            return Box::pin(form::respond(&self.0, head, target, body, progress)).await;
        }
        if target.bucket.is_empty()
            && let Some(redirect) = root_redirect::respond(&self.0, &head, &host)
        {
            progress.operation = "Console";
            return Ok(redirect);
        }
        progress.resource = resource(&target.bucket, &target.key);
        if cors::is_preflight(gateway, &head, &target) {
            progress.operation = "Preflight";
            authenticate::count(gateway, (&Identity::anonymous(), ""), &head)?;
            return Box::pin(cors::preflight(gateway, &head, &target)).await;
        }
        progress.cross_origin = CrossOrigin::of(&head, &target);
        let (routed, headers_sent) = (router::route(&head.method, &target, &head.headers).ok(), head.headers.len());
        if let Some(row) = routed {
            progress.operation = row.operation.as_str();
            if let Some(log) = Log::of(gateway, &target.bucket) {
                self.entry(row, &head, &target, progress).log = Some(log);
            }
            if post::handles(row, &head, &target) {
                return Box::pin(post::respond(&self.0, row, head, target, body, progress)).await;
            }
        }
        progress.is_discovery = routed.is_some_and(|row| compatibility::is_region_discovery(row, &head.headers));
        let rules = if progress.is_discovery { &self.0.discovery_rules } else { &self.0.rules };
        let mut signed = authenticate::authenticate(gateway, rules, &mut head, &target, &progress.trail).await?;
        if signed.caller.is_anonymous()
            && let Some(certificate) = certificate::of(gateway, &head)
        {
            signed.caller = Box::pin(certificate::user(gateway, certificate, &progress.trail)).await?;
            // All certificates of a user share one rate limit. No access key contains a space, so this cannot collide.
            signed.access_key = format!("certificate {}", signed.caller.id);
        }
        authenticate::count(gateway, (&signed.caller, &signed.access_key), &head)?;
        // Route again if authentication added headers from a presigned query, such as the copy source.
        let routed = routed.filter(|_| head.headers.len() == headers_sent);
        let row = routed.map_or_else(|| router::route(&head.method, &target, &head.headers), Ok).map_err(|error| {
            // Do not reveal routing errors to anonymous callers.
            if signed.caller.is_anonymous() { Code::AccessDenied.into() } else { error }
        })?;
        progress.operation = row.operation.as_str();
        progress.trail.operation(progress.operation);
        compatibility::refuse_replication(row, &head.headers)?;
        compatibility::check_headers(gateway, row, &head.headers)?;
        // Set only after authentication, to keep arbitrary bucket names from failed requests out of the log.
        progress.bucket.clone_from(&target.bucket);
        if let Some(source) = Source::of(gateway, row.operation, &head.headers) {
            self.entry(row, &head, &target, progress).source = Some(source);
        }
        if let Some(entry) = &mut progress.entry {
            let seen = &mut entry.seen;
            (seen.row, seen.caller, seen.signature) = (row, Some(signed.caller.clone()), signed.signature);
        }
        let certificate = head.extensions.remove();
        let request = Request {
            document_len: row.document_len.min(gateway.settings().bounds.document_len),
            signature: signed.signature,
            payload: signed.payload,
            ..progress.request(signed.caller, head, target, body)
        };
        let may_be_a_page =
            gateway.settings().console && !request.virtual_host && row.operation == Operation::GetObject;
        let mut response = if gateway.faults().is_none() {
            dispatch(gateway, row, request).await?
        } else {
            Box::pin(faults::dispatch(&self.0, row, request, progress, Ok)).await?
        };
        if let Some(listening) = response.extensions_mut().remove::<Listening>() {
            let identify = reauthenticate::identify(gateway.clone(), signed.signer.zip(signed.known), certificate);
            *response.body_mut() = listening.into_body(identify);
        }
        if progress.cross_origin.is_none() && row.operation == Operation::GetObject {
            cors::vary_by_origin(gateway, response.headers_mut());
        }
        if may_be_a_page {
            console::sandbox(&mut response);
        }
        Ok(response)
    }

    /// Returns the request's access log entry, creating it if needed.
    fn entry<'p>(
        &self,
        row: &'static Row,
        head: &request::Parts,
        target: &Target,
        progress: &'p mut Progress,
    ) -> &'p mut Entry {
        let gateway = &self.0.gateway;
        let seen = || Seen {
            row,
            method: head.method.clone(),
            uri: head.uri.clone(),
            protocol: head.version,
            bucket: target.bucket.clone(),
            key: target.key.clone(),
            origin: head
                .extensions
                .get::<Peer>()
                .map(|peer| Origin::of(*peer, &head.headers, &gateway.settings().trusted_proxies)),
            referer: head.headers.get(header::REFERER).cloned(),
            user_agent: head.headers.get(header::USER_AGENT).cloned(),
            host: head.headers.get(header::HOST).cloned(),
            caller: None,
            signature: None,
        };
        let Progress { entry, trail, id, .. } = progress;
        let ended =
            || Ended { id: id.to_string(), host_id: self.0.host_id.clone(), at_ms: now_ms(), ..Ended::default() };
        entry.get_or_insert_with(|| Box::new(Entry::new(gateway.clone(), trail.watch(), seen(), ended()))).as_mut()
    }

    /// Enforces Cairn's limits on header size, header count and URL length, which are stricter than hyper's.
    fn check_head(&self, head: &request::Parts) -> Result<(), S3Error> {
        let limits = &self.0.hooks.limits;
        let of_header = |(name, value): (&http::HeaderName, &HeaderValue)| name.as_str().len() + value.len() + 4;
        let of_line = head.method.as_str().len() + head.uri.path().len() + head.uri.query().map_or(0, str::len) + 14;
        // In HTTP/2 the host is not one of the headers.
        let of_authority = head.uri.authority().map_or(0, |authority| authority.as_str().len());
        let bytes = of_line + of_authority + head.headers.iter().map(of_header).sum::<usize>();
        if bytes > limits.head_bytes || head.headers.len() > limits.headers {
            return Err(self.head_too_large());
        }
        let most = self.0.gateway.settings().bounds.url_len;
        if head.uri.path_and_query().is_some_and(|url| url.as_str().len() > most) {
            return Err(S3Error::with(Code::InvalidURI, format!("The URL is longer than {most} bytes.")));
        }
        Ok(())
    }

    fn finish_head<T>(&self, response: &mut Response<T>, id: &str, left: BodyState) {
        let headers = response.headers_mut();
        for (name, value) in [(REQUEST_ID, id), (HOST_ID, self.0.host_id.as_str())] {
            if let Ok(value) = HeaderValue::from_str(value) {
                headers.insert(name, value);
            }
        }
        headers.insert(header::SERVER, HeaderValue::from_static("Cairn"));
        if left != BodyState::Finished {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Generates a request id of 16 upper-case hexadecimal digits.
fn new_id() -> Arc<str> {
    let number = rand::rng().random::<u64>();
    let digits: [u8; 16] = std::array::from_fn(|at| b"0123456789ABCDEF"[((number >> (4 * at)) & 15) as usize]);
    std::str::from_utf8(&digits).unwrap_or_default().into()
}

/// Runs a request's handler, turning a panic into an `InternalError` for that request only.
async fn guarded(id: &str, work: impl Future<Output = Reply>) -> Reply {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_| {
        tracing::error!(request_id = id, "a request panicked; responding with InternalError");
        metrics::counter!("cairn_s3_panics_total").increment(1);
        Err(Code::InternalError.into())
    })
}

fn resource(bucket: &str, key: &str) -> String {
    match (bucket, key) {
        ("", _) => "/".to_owned(),
        (bucket, "") => format!("/{bucket}"),
        (bucket, key) => ["/", bucket, "/", key].concat(),
    }
}

#[cfg(test)]
#[path = "audit_test.rs"]
mod audit_test;
#[cfg(test)]
#[path = "denied_test.rs"]
mod denied_test;
#[cfg(test)]
#[path = "targets_test.rs"]
mod targets_test;
#[cfg(test)]
#[path = "service_test.rs"]
mod tests;
