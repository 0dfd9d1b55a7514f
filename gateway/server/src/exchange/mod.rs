//! One request and its response, as the layers and the APIs share them: the id, and the facts for errors, logs, metrics
//! and traces.

pub(crate) mod outcome;
pub(crate) mod render;
mod trace;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::extract::FromRequestParts;
use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::routing::extract::require_extension;
use cairn_gateway_core::server_errors::ReadOrWrite;
use cairn_gateway_data::ResponseReservation;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::origin::{ClientOrigin, RemotePeer};
use cairn_storage_base::request_context::{RequestId, TaskRequestContext};
use http::{HeaderMap, Response, StatusCode, request};
use parking_lot::{Mutex, MutexGuard};

pub(crate) use self::render::ErrorFormat;
use crate::access_log::AccessLogEntry;
use crate::cors::CrossOriginRequest;
use crate::state::ServerState;

/// The name of a CORS preflight in logs and metrics.
pub(crate) const PREFLIGHT_OPERATION: &str = "Preflight";

/// The level of service that a connection gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceLevel {
    Full,
    /// The connection limit was reached, so the connection serves one request, and only if that is a health check.
    HealthOnly,
    /// The client does not use TLS on a TLS port, so the connection serves one request and rejects it.
    NotSecure,
}

/// The state of a request body after the operation has finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyState {
    /// Fully read: the connection can be reused.
    Finished,
    /// The client is waiting for `100 Continue` and has sent no body bytes. It may still send the body without waiting
    /// any longer.
    NotBegun,
    /// At most this many bytes of the body are still unread.
    Unread(u64),
}

/// An extension of every request, and an extractor. Cheap to clone.
///
/// The request is logged and traced when the last clone is dropped, so also if its client disconnects.
#[derive(Clone)]
pub(crate) struct Exchange(Arc<ExchangeState>);

pub(crate) struct ExchangeState {
    pub server: Arc<ServerState>,
    pub service_level: ServiceLevel,
    pub context: TaskRequestContext,
    pub started: Instant,
    facts: Mutex<ExchangeFacts>,
}

/// What is known about a request so far.
pub(crate) struct ExchangeFacts {
    pub trail: AuditTrail,
    pub operation: &'static str,
    /// Set for S3 operations, whose server errors count against the health.
    pub kind: Option<ReadOrWrite>,
    /// Set only after authentication, to keep arbitrary bucket names out of the log.
    pub bucket: String,
    /// Set for S3 requests, once they are authenticated.
    pub caller: Option<Caller>,
    /// The `Resource` of an error response.
    pub resource: String,
    pub error_format: ErrorFormat,
    /// The error that was rendered.
    pub error: Option<Box<S3Error>>,
    /// Why the response's body ended early.
    pub interruption: Option<String>,
    /// Set for cross-origin browser requests.
    pub cross_origin: Option<Box<CrossOriginRequest>>,
    /// Whether the client may not know the region yet.
    pub is_region_discovery: bool,
    /// Set if the bucket or a copy's source bucket may have logging enabled.
    pub access_log: Option<Box<AccessLogEntry>>,
    /// The bytes of the request's body that were read, and the state of the rest.
    pub received_bytes: u64,
    pub body_state: BodyState,
    /// The memory of a response body that is not streamed.
    pub reservation: Option<ResponseReservation>,
}

impl Exchange {
    pub fn begin(
        server: Arc<ServerState>,
        service_level: ServiceLevel,
        path: &str,
        peer: Option<RemotePeer>,
        headers: &HeaderMap,
    ) -> Self {
        let id = RequestId::random();
        let started = Instant::now();
        let settings = server.gateway.settings();
        let audit = &settings.audit;
        let proxies = &settings.trusted_proxies;
        let (context, trail) = match server.gateway.tracer().is_active() {
            true => (
                TaskRequestContext::with_tracing(id, started),
                audit.begin_trail_even_without_log(id.as_str(), peer, headers, proxies),
            ),
            false => (
                TaskRequestContext::new(id),
                audit
                    .begin_trail(id.as_str(), peer, headers, proxies)
                    .with_refusal_notes(peer.map(|peer| ClientOrigin::resolve(peer, headers, proxies)), headers),
            ),
        };
        let facts = ExchangeFacts {
            trail,
            operation: "Unknown",
            kind: None,
            bucket: String::new(),
            caller: None,
            resource: path.to_owned(),
            error_format: ErrorFormat::Xml,
            error: None,
            interruption: None,
            cross_origin: None,
            is_region_discovery: false,
            access_log: None,
            received_bytes: 0,
            body_state: BodyState::Finished,
            reservation: None,
        };
        Self(Arc::new(ExchangeState { server, service_level, context, started, facts: Mutex::new(facts) }))
    }
}

impl ExchangeState {
    pub fn request_id(&self) -> &str {
        self.context.id.as_str()
    }

    /// The other methods take the same lock, so do not call them while holding the result.
    pub fn lock_facts(&self) -> MutexGuard<'_, ExchangeFacts> {
        self.facts.lock()
    }

    pub fn trail(&self) -> AuditTrail {
        self.lock_facts().trail.clone()
    }

    /// Sets the request's name in logs and metrics.
    pub fn set_operation_name(&self, operation: &'static str) {
        self.lock_facts().operation = operation;
    }

    pub fn set_resource(&self, bucket: &str, key: &str) {
        self.lock_facts().resource = match (bucket, key) {
            ("", _) => "/".to_owned(),
            (bucket, "") => ["/", bucket].concat(),
            (bucket, key) => ["/", bucket, "/", key].concat(),
        };
    }

    /// Records an error for the logs, and renders it.
    pub fn record_and_render_error(&self, error: S3Error) -> Response<Body> {
        let mut facts = self.lock_facts();
        facts.trail.record_error(error.code);
        if let Some(entry) = &mut facts.access_log {
            entry.ended.error = Some(error.code);
        }
        let response = render::error_response(
            &error,
            facts.error_format,
            &facts.resource,
            self.request_id(),
            &self.server.host_id,
        );
        facts.error = Some(Box::new(error));
        response
    }
}

impl Drop for ExchangeState {
    fn drop(&mut self) {
        let facts = self.facts.get_mut();
        facts.trail.record_operation(facts.operation);
        if let Some(breakdown) = self.context.time_breakdown() {
            trace::publish_trace(&self.server.gateway, facts, &breakdown, self.context.last_failure());
        } else if let Some(error) = facts.error.as_ref().filter(|error| error.code.status() == StatusCode::FORBIDDEN) {
            trace::record_untraced_refusal(&self.server.gateway, facts, self.context.id, error.code);
        }
    }
}

impl Deref for Exchange {
    type Target = ExchangeState;

    fn deref(&self) -> &ExchangeState {
        &self.0
    }
}

impl FromRequestParts<()> for Exchange {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut request::Parts, (): &()) -> Result<Self, S3Error> {
        require_extension(&parts.extensions)
    }
}
