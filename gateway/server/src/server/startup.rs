//! Responds on the S3 port until the process has a gateway, and then passes all requests to that.
//!
//! Health checks get their response at once. Any other request is held for a short time, so that it succeeds after an
//! ordinary start, and otherwise gets a 503 with the reason. No signature can be checked yet, so anybody sees that reason.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::response::IntoResponse;
use bytes::Bytes;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_core::traffic;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::origin::RemotePeer;
use cairn_storage_base::request_context::RequestId;
use cairn_storage_base::supervisor::tasks;
use futures::future::Either;
use http::{HeaderValue, Method, Request, StatusCode, header};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use crate::api::{self, StartupRequest};
use crate::exchange::{BodyState, ServiceLevel, render};
use crate::header_case::HeaderCase;
use crate::middleware::{GatewayService, HandledRequest, OutboundBody, plain_http_error};
use crate::options::{ServerHooks, StartupOptions};
use crate::pace::ShutdownToken;
use crate::retry;
use crate::state::PortRole;
use crate::tls::TlsTerminator;

/// For how long after the port has opened requests are held while the process does work of its own.
const MAX_HOLD_TIME: Duration = Duration::from_secs(10);
/// For how long requests are held once the process waits for something that may never happen.
const BLOCKED_HOLD_TIME: Duration = Duration::from_secs(1);

/// The handle through which a starting process tells its server what it is doing. Cheap to clone.
#[derive(Clone)]
pub struct StartupHandle(Arc<StartupState>);

struct StartupState {
    s3_port: PortRole,
    console_port: Option<PortRole>,
    /// Has only the settings that select a request's API.
    routing: GatewaySettings,
    certificates: WatchedTls,
    max_hold_until: Instant,
    progress: watch::Sender<StartupProgress>,
    running: OnceLock<RunningServices>,
    shutdown_token: ShutdownToken,
}

#[derive(Clone, Copy)]
struct StartupProgress {
    reason: &'static str,
    hold_until: Instant,
}

struct RunningServices {
    gateway: Gateway,
    s3: GatewayService,
    console: Option<GatewayService>,
    /// Replaces provisional certificates.
    certificates: Option<WatchedTls>,
    _sampling: Option<AbortOnDropHandle<()>>,
}

/// A port's TLS configuration, and the task that keeps it up to date.
struct WatchedTls {
    tls: Option<Arc<TlsTerminator>>,
    _watching: Option<AbortOnDropHandle<()>>,
}

impl WatchedTls {
    fn watch(tls: Option<Arc<TlsTerminator>>) -> Self {
        let permanent = tls.clone().filter(|tls| !tls.is_provisional());
        Self {
            tls,
            _watching: permanent.map(|tls| {
                AbortOnDropHandle::new(tasks::CERTIFICATES.spawn(tls, TlsTerminator::keep_certificates_current))
            }),
        }
    }

    fn are_provisional(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_provisional())
    }
}

impl StartupHandle {
    pub(super) fn new(s3_port: PortRole, console_port: Option<PortRole>, options: StartupOptions) -> Self {
        let StartupOptions { tls, domains, website_domains, console, .. } = options;
        let max_hold_until = Instant::now() + MAX_HOLD_TIME;
        Self(Arc::new(StartupState {
            s3_port,
            console_port,
            routing: GatewaySettings { domains, website_domains, console, ..GatewaySettings::default() },
            certificates: WatchedTls::watch(tls),
            max_hold_until,
            progress: watch::Sender::new(StartupProgress {
                reason: "It is reading its settings.",
                hold_until: max_hold_until,
            }),
            running: OnceLock::new(),
            shutdown_token: ShutdownToken::default(),
        }))
    }

    /// Reports work that ends by itself. `reason` is one or more sentences, and must reveal nothing about the deployment.
    pub fn report_startup_work(&self, reason: &'static str) {
        self.report_progress(StartupProgress { reason, hold_until: self.0.max_hold_until });
    }

    /// Like [`Self::report_startup_work`], for a wait that depends on other processes or on the operator.
    pub fn report_blocked_and_shorten_hold(&self, reason: &'static str) {
        self.report_progress(StartupProgress {
            reason,
            hold_until: self.0.max_hold_until.min(Instant::now() + BLOCKED_HOLD_TIME),
        });
    }

    fn report_progress(&self, progress: StartupProgress) {
        if self.0.progress.borrow().reason != progress.reason {
            self.0.progress.send_replace(progress);
        }
    }

    /// Passes the held requests, and all later ones, to `gateway`. The certificates of `hooks` replace
    /// [provisional](TlsTerminator::provisional) ones. Only the first call has an effect.
    #[inline(never)]
    pub fn start_serving(&self, gateway: Gateway, hooks: ServerHooks) {
        let state = &self.0;
        state.running.get_or_init(|| {
            // Set this before the first request, because the cluster level decides which master key encrypts secrets.
            let data = gateway.data_path().clone();
            gateway.settings().keyring.set_level_source_once(move || data.cluster_level());
            let sample = || AbortOnDropHandle::new(tasks::TRAFFIC.spawn((), |()| traffic::run_sampler()));
            RunningServices {
                s3: GatewayService::for_port(state.s3_port, gateway.clone(), hooks.clone()),
                console: state.console_port.map(|port| GatewayService::for_port(port, gateway.clone(), hooks.clone())),
                certificates: state.certificates.are_provisional().then(|| WatchedTls::watch(hooks.tls)),
                _sampling: gateway.settings().console.then(sample),
                gateway,
            }
        });
        state.progress.send_modify(|_| ());
    }

    pub(super) fn shutdown_token(&self) -> ShutdownToken {
        self.0.shutdown_token.clone()
    }

    /// Tells connections and long-lived requests that the server is shutting down.
    pub(super) fn signal_shutdown(&self) {
        self.0.shutdown_token.cancel();
        if let Some(running) = self.0.running.get() {
            running.gateway.listeners().closing.cancel();
        }
    }

    /// Returns the TLS configuration for a new connection. A client may already trust the lasting certificate, so this
    /// falls back on a provisional one only when requests are no longer held.
    pub(super) async fn wait_for_tls_config(&self) -> Option<Arc<TlsTerminator>> {
        if self.0.certificates.are_provisional() {
            Box::pin(self.wait_for_gateway_or_hold_end()).await;
        }
        let replaced = self.0.running.get().and_then(|running| running.certificates.as_ref());
        replaced.unwrap_or(&self.0.certificates).tls.clone()
    }

    /// Returns when the gateway runs, when requests are no longer held, or at shutdown.
    async fn wait_for_gateway_or_hold_end(&self) {
        let mut progress = self.0.progress.subscribe();
        while self.0.running.get().is_none() {
            let hold_until = progress.borrow().hold_until;
            tokio::select! {
                _ = progress.changed() => {}
                () = sleep_until(hold_until) => return,
                () = self.0.shutdown_token.cancelled() => return,
            }
        }
    }
}

/// The request handler of one port. Cheap to clone.
#[derive(Clone)]
pub(super) struct PortHandler {
    pub startup: StartupHandle,
    pub is_console: bool,
}

impl PortHandler {
    fn service_if_started(&self) -> Option<&GatewayService> {
        let running = self.startup.0.running.get()?;
        Some(running.console.as_ref().filter(|_| self.is_console).unwrap_or(&running.s3))
    }

    pub fn serve(&self, request: Request<Body>, level: ServiceLevel) -> impl Future<Output = HandledRequest> + use<> {
        match self.service_if_started() {
            Some(service) => Either::Left(service.serve(request, level)),
            None => Either::Right(Box::pin(self.clone().hold_or_respond_during_startup(request, level))),
        }
    }

    /// See [`GatewayService::record_and_render_parse_error`].
    pub fn record_and_render_parse_error(
        &self,
        status: StatusCode,
        peer: RemotePeer,
        header_case: HeaderCase,
    ) -> Bytes {
        match self.service_if_started() {
            Some(service) => service.record_and_render_parse_error(status, peer, header_case),
            None => render::raw_error_response(&Code::BadRequest.into(), RequestId::random().as_str(), "", header_case),
        }
    }

    async fn hold_or_respond_during_startup(self, request: Request<Body>, level: ServiceLevel) -> HandledRequest {
        let state = &self.startup.0;
        let (mut head, body) = request.into_parts();
        let port = state.console_port.filter(|_| self.is_console).unwrap_or(state.s3_port);
        let kind = api::classify_during_startup(port, &state.routing, &mut head);
        if level == ServiceLevel::Full && matches!(kind, StartupRequest::Other(_)) {
            self.startup.wait_for_gateway_or_hold_end().await;
            if let Some(service) = self.service_if_started() {
                return service.serve(Request::from_parts(head, body), level).await;
            }
        }

        let id = RequestId::random();
        let message = format!("Cairn is starting. {}", state.progress.borrow().reason);
        let render_error = |error, format| render::error_response(&error, format, head.uri.path(), id.as_str(), "");
        let mut response = match kind {
            _ if level == ServiceLevel::NotSecure => render_error(plain_http_error(), render::ErrorFormat::Xml),
            StartupRequest::Live => "live\n".into_response(),
            StartupRequest::Ready => {
                (StatusCode::SERVICE_UNAVAILABLE, format!("not ready\n{message}\n")).into_response()
            }
            StartupRequest::Other(format) => {
                render_error(S3Error::with_message(Code::ServiceUnavailable, message), format)
            }
        };
        retry::add_retry_after_if_retryable(&mut response);
        response.headers_mut().insert(header::SERVER, HeaderValue::from_static("Cairn"));
        if head.method == Method::HEAD {
            *response.body_mut() = Body::empty();
        }
        let body_state = if body.is_end_stream() { BodyState::Finished } else { BodyState::NotBegun };
        if body_state != BodyState::Finished || head.headers.contains_key(header::EXPECT) {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        HandledRequest { response: OutboundBody::wrap_unlogged(response, id), left: body_state }
    }
}

#[cfg(test)]
#[path = "startup_test.rs"]
mod tests;
