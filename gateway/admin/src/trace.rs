//! Streams this gateway's trace to one viewer, for as long as the viewer is allowed to see it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use cairn_gateway_admin_types::trace::TraceLine;
use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::gate::{self, AuthorizedPass};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{CallerIdentity, SignerCredentials};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::trace::{EndlessResponse, TraceFilter, TraceSubscription};
use cairn_gateway_core::users::CachedAccessKey;
use cairn_gateway_iam::sts::resolve_signer;
use cairn_gateway_protocol::error::{Code, S3Error};
use futures::{StreamExt, stream};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use tokio::time::{Instant, timeout_at};

/// How often a viewer is authorized again. A stream without requests gets an empty line at the same interval.
const REAUTHORIZE_INTERVAL: Duration = Duration::from_secs(2);

/// What differs between the APIs that serve the trace.
#[derive(Clone, Copy)]
pub struct TraceProtocol {
    /// Authorizes a request by the caller's current rights.
    pub authorize: fn(&Gateway, &GatewayRequest, &CallerIdentity) -> Result<AuthorizedPass, S3Error>,
    /// Encodes a line, without a line break.
    pub encode: fn(&TraceLine) -> String,
}

const CAIRN_TRACE_PROTOCOL: TraceProtocol = TraceProtocol {
    authorize: |gateway, request, caller| {
        gate::authorize_admin_action_as(gateway, request, caller, gate::required_admin_action(request))
    },
    encode: |line| serde_json::to_string(line).unwrap_or_default(),
};

/// Handles `GET admin/v1/trace`.
pub(crate) async fn handle_trace(gateway: Gateway, pass: AuthorizedPass, request: GatewayRequest) -> HandlerResult {
    let query = &request.query;
    let invalid = |_| S3Error::with_message(Code::InvalidArgument, "The parameter min-duration-us must be a number.");
    let filter = TraceFilter {
        errors_only: query.has("errors"),
        min_duration_us: query.get("min-duration-us").map_or(Ok(0), str::parse).map_err(invalid)?,
        bucket: query.get("bucket").map(str::to_owned),
        user: query.get("user").map(str::to_owned),
    };
    start_trace_stream(gateway, pass, request, filter, CAIRN_TRACE_PROTOCOL).await
}

/// Starts the trace. It has every matching request that begins after the response's headers are sent.
pub async fn start_trace_stream(
    gateway: Gateway,
    _: AuthorizedPass,
    request: GatewayRequest,
    filter: TraceFilter,
    protocol: TraceProtocol,
) -> HandlerResult {
    let signer = request.caller.credentials().ok_or(Code::AccessDenied)?.clone();
    let key = resolve_signer(&signer, &gateway).await?;
    let subscription = gateway.tracer().subscribe(filter)?;
    // Detach the trail, so that the audit log keeps the decision that admitted the request.
    let request = GatewayRequest { trail: AuditTrail::default(), ..request.without_body() };
    let viewer = TraceViewer { gateway, request, signer, key, subscription, protocol, last_authorized: Instant::now() };
    let lines = stream::unfold(Some(viewer), async |viewer| {
        let mut viewer = viewer?;
        Some(match Box::pin(viewer.await_lines_and_reauthorize()).await {
            Ok(lines) => (lines, Some(viewer)),
            Err(reason) => ((viewer.protocol.encode)(&TraceLine::End { reason }) + "\n", None),
        })
    });
    let body = Body::from_stream(stream::iter(["\n".to_owned()]).chain(lines).map(Ok::<_, Infallible>));
    let headers = [(CONTENT_TYPE, "application/x-ndjson"), (CACHE_CONTROL, "no-store")];
    // nginx would otherwise hold lines back until its buffer is full.
    Ok((headers, [("x-accel-buffering", "no")], axum::Extension(EndlessResponse), body).into_response())
}

struct TraceViewer {
    gateway: Gateway,
    request: GatewayRequest,
    signer: SignerCredentials,
    /// The access key as it was when the trace began.
    key: Arc<CachedAccessKey>,
    subscription: TraceSubscription,
    protocol: TraceProtocol,
    last_authorized: Instant,
}

impl TraceViewer {
    /// Returns the next lines, or the reason why the trace ends.
    async fn await_lines_and_reauthorize(&mut self) -> Result<String, String> {
        let receive = timeout_at(self.last_authorized + REAUTHORIZE_INTERVAL, self.subscription.receive_batch());
        let received = self.gateway.listeners().closing.run_until_cancelled(receive).await;
        let requests = received.ok_or("the gateway is shutting down")?.unwrap_or_default();
        let lost = self.subscription.take_lost_count();
        if self.last_authorized.elapsed() >= REAUTHORIZE_INTERVAL {
            match self.reauthorize().await {
                // Root can go on watching while the users cannot be looked up, when a trace is needed most.
                Err(error) if error.code.status().is_server_error() && self.request.caller.is_root() => {}
                result => result.map_err(|error| format!("the viewer could not be authorized again: {error}"))?,
            }
            self.last_authorized = Instant::now();
        }
        let lines =
            requests.into_iter().map(|request| TraceLine::Request { request: Box::new(Arc::unwrap_or_clone(request)) });
        let lines = lines.chain((lost > 0).then_some(TraceLine::Lost { count: lost }));
        Ok(lines.map(|line| (self.protocol.encode)(&line)).collect::<Vec<_>>().join("\n") + "\n")
    }

    async fn reauthorize(&self) -> Result<(), S3Error> {
        let current = resolve_signer(&self.signer, &self.gateway).await?;
        let keyring = &self.gateway.settings().keyring;
        let access_key = &self.signer.access_key;
        if current.unseal_secret_key(keyring, access_key)? != self.key.unseal_secret_key(keyring, access_key)? {
            return Err(Code::AccessDenied.into());
        }
        (self.protocol.authorize)(&self.gateway, &self.request, &current.caller).map(drop)
    }
}
