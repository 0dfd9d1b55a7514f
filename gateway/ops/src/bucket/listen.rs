//! MinIO's ListenBucketNotification and ListenNotification: an endless response with one JSON line per event.
//!
//! The request is `GET /BUCKET?events=TYPE&prefix=P&suffix=S&ping=N`. Object keys in the response are not URL-encoded.
//! An idle stream carries a space every second, or with `ping` a line without records every N seconds (at most ten).
//! Presigned URLs are denied, because the stream would outlive them.
//!
//! `GET /?events=TYPE` follows up to 1,000 buckets: the caller's own, or all for root, except those that deny the
//! caller `s3:ListenBucketNotification`. A new bucket is followed from about two seconds after its creation.

use std::time::Duration;

use axum::body::Body;
use cairn_gateway_core::gate::{AuthorizedPass, BucketAccess};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::validate_event_name;
use cairn_storage_api::meta::notification::NotificationRule;
use http::{HeaderValue, Response};

use crate::listener::{EventListener, EventSubscription};

/// Maximum interval between writes, in seconds. A disconnected client is only detected by a write.
const MAX_KEEP_ALIVE_SECS: u64 = 10;

/// Response headers. `x-accel-buffering` stops nginx from buffering the stream.
const STREAM_HEADERS: [(&str, &str); 3] =
    [("content-type", "text/event-stream"), ("cache-control", "no-cache"), ("x-accel-buffering", "no")];

pub async fn listen_to_bucket(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    access.refresh_bucket().await?;
    handle(access.gateway(), access.authorized_pass(), request).await
}

pub async fn handle(gateway: &Gateway, pass: AuthorizedPass, request: GatewayRequest) -> HandlerResult {
    let subscription = parse_subscription(&request.query)?;
    // The stream would outlive the presigned URL's expiry.
    if request.signature.is_some_and(|signature| signature.kind == "REST-QUERY-STRING") {
        return Err(S3Error::with_message(Code::AccessDenied, "Presigned URLs cannot be used to listen for events."));
    }
    let mut response = Response::new(Body::empty());
    response.extensions_mut().insert(Box::pin(EventListener::start(gateway, pass, request, subscription)).await?);
    for (name, value) in STREAM_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

fn parse_subscription(query: &RequestParams) -> Result<EventSubscription, S3Error> {
    let mut events = Vec::new();
    let mut unsupported_error = None;
    for (_, name) in query.0.iter().filter(|(parameter, _)| parameter == "events") {
        match validate_event_name(name) {
            Ok(name) if events.contains(&name) => {}
            Ok(name) => events.push(name),
            // MinIO's clients also subscribe to read events by default.
            Err(error) if error.code == Code::NotImplemented => unsupported_error = Some(error),
            Err(error) => return Err(error),
        }
    }
    if let Some(error) = unsupported_error.filter(|_| events.is_empty()) {
        return Err(error);
    }
    let filters = ["prefix", "suffix"].map(|name| (name.to_owned(), query.get(name).unwrap_or_default().to_owned()));
    // Only clients that request pings understand a line without records, so other clients get a space.
    let (keep_alive_bytes, seconds): (&[u8], u64) = match query.get("ping").map(str::parse::<u64>) {
        None => (b" ", 1),
        Some(Ok(seconds @ 1..)) => (b"{\"Records\":null}\n", seconds.min(MAX_KEEP_ALIVE_SECS)),
        Some(_) => {
            return Err(S3Error::with_message(Code::InvalidArgument, "ping must be a number of seconds, at least 1."));
        }
    };
    let rule = NotificationRule { events, filters: filters.into(), ..NotificationRule::default() };
    Ok(EventSubscription { rule, keep_alive_bytes, keep_alive_interval: Duration::from_secs(seconds) })
}
