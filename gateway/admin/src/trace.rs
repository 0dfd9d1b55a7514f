//! Streams this gateway's trace to one viewer, for as long as the viewer is allowed to see it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use cairn_gateway_admin_types::trace::TraceLine;
use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::gate::{self, Pass};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Identity, Signer};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::trace::{Endless, Filter, Subscription};
use cairn_gateway_core::users::KnownKey;
use cairn_gateway_iam::sts::resolve_signer;
use cairn_gateway_protocol::error::{Code, S3Error};
use futures::{StreamExt, stream};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use tokio::time::{Instant, timeout_at};

/// How often a viewer is authorized again. A stream without requests gets an empty line at the same interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// What differs between the APIs that serve the trace.
#[derive(Clone, Copy)]
pub struct Protocol {
    /// Authorizes a request by the caller's current rights.
    pub authorize: fn(&Gateway, &Request, &Identity) -> Result<Pass, S3Error>,
    /// Encodes a line, without a line break.
    pub encode: fn(&TraceLine) -> String,
}

const OWN: Protocol = Protocol {
    authorize: |gateway, request, caller| {
        gate::admit_caller_to_admin_action(gateway, request, caller, gate::admin_action(request))
    },
    encode: |line| serde_json::to_string(line).unwrap_or_default(),
};

/// Handles `GET admin/v1/trace`.
pub(crate) async fn stream(gateway: Gateway, pass: Pass, request: Request) -> Reply {
    let query = &request.query;
    let invalid = |_| S3Error::with(Code::InvalidArgument, "The parameter min-duration-us must be a number.");
    let filter = Filter {
        errors_only: query.has("errors"),
        min_duration_us: query.get("min-duration-us").map_or(Ok(0), str::parse).map_err(invalid)?,
        bucket: query.get("bucket").map(str::to_owned),
        user: query.get("user").map(str::to_owned),
    };
    respond(gateway, pass, request, filter, OWN).await
}

/// Starts the trace. It has every matching request that begins after the response's headers are sent.
pub async fn respond(gateway: Gateway, _: Pass, request: Request, filter: Filter, protocol: Protocol) -> Reply {
    let signer = request.caller.signer().ok_or(Code::AccessDenied)?.clone();
    let key = resolve_signer(&signer, &gateway).await?;
    let subscription = gateway.tracer().subscribe(filter)?;
    // Detach the trail, so that the audit log keeps the decision that admitted the request.
    let request = Request { trail: Trail::default(), ..request.without_body() };
    let viewer = Viewer { gateway, request, signer, key, subscription, protocol, checked: Instant::now() };
    let lines = stream::unfold(Some(viewer), async |viewer| {
        let mut viewer = viewer?;
        Some(match Box::pin(viewer.next_lines()).await {
            Ok(lines) => (lines, Some(viewer)),
            Err(reason) => ((viewer.protocol.encode)(&TraceLine::End { reason }) + "\n", None),
        })
    });
    let body = Body::from_stream(stream::iter(["\n".to_owned()]).chain(lines).map(Ok::<_, Infallible>));
    let headers = [(CONTENT_TYPE, "application/x-ndjson"), (CACHE_CONTROL, "no-store")];
    // nginx would otherwise hold lines back until its buffer is full.
    Ok((headers, [("x-accel-buffering", "no")], axum::Extension(Endless), body).into_response())
}

struct Viewer {
    gateway: Gateway,
    request: Request,
    signer: Signer,
    /// The access key as it was when the trace began.
    key: Arc<KnownKey>,
    subscription: Subscription,
    protocol: Protocol,
    checked: Instant,
}

impl Viewer {
    /// Returns the next lines, or the reason why the trace ends.
    async fn next_lines(&mut self) -> Result<String, String> {
        let receive = timeout_at(self.checked + CHECK_INTERVAL, self.subscription.receive());
        let received = self.gateway.listeners().closing.run_until_cancelled(receive).await;
        let requests = received.ok_or("the gateway is shutting down")?.unwrap_or_default();
        let lost = self.subscription.take_lost();
        if self.checked.elapsed() >= CHECK_INTERVAL {
            match self.authorize().await {
                // Root can go on watching while the users cannot be looked up, when a trace is needed most.
                Err(error) if error.code.status().is_server_error() && self.request.caller.is_root() => {}
                result => result.map_err(|error| format!("the viewer could not be authorized again: {error}"))?,
            }
            self.checked = Instant::now();
        }
        let lines =
            requests.into_iter().map(|request| TraceLine::Request { request: Box::new(Arc::unwrap_or_clone(request)) });
        let lines = lines.chain((lost > 0).then_some(TraceLine::Lost { count: lost }));
        Ok(lines.map(|line| (self.protocol.encode)(&line)).collect::<Vec<_>>().join("\n") + "\n")
    }

    async fn authorize(&self) -> Result<(), S3Error> {
        let current = resolve_signer(&self.signer, &self.gateway).await?;
        let (keyring, access_key) = (&self.gateway.settings().keyring, &self.signer.access_key);
        if current.secret_key(keyring, access_key)? != self.key.secret_key(keyring, access_key)? {
            return Err(Code::AccessDenied.into());
        }
        (self.protocol.authorize)(&self.gateway, &self.request, &current.caller).map(drop)
    }
}
