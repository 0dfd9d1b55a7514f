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
use cairn_gateway_core::gate::{Access, Pass};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::event_name;
use cairn_storage_api::meta::notification::Rule;
use http::{HeaderValue, Response};

use crate::listener::{Listener, Subscription};

/// Maximum interval between writes, in seconds. A disconnected client is only detected by a write.
const MAX_SILENCE: u64 = 10;

/// Response headers. `x-accel-buffering` stops nginx from buffering the stream.
const HEADERS: [(&str, &str); 3] =
    [("content-type", "text/event-stream"), ("cache-control", "no-cache"), ("x-accel-buffering", "no")];

pub async fn to_bucket(access: Access, request: Request) -> Reply {
    access.settings().await?;
    handle(access.gateway(), access.pass(), request).await
}

pub async fn handle(gateway: &Gateway, pass: Pass, request: Request) -> Reply {
    let subscription = subscription(&request.query)?;
    // The stream would outlive the presigned URL's expiry.
    if request.signature.is_some_and(|signature| signature.kind == "REST-QUERY-STRING") {
        return Err(S3Error::with(Code::AccessDenied, "Presigned URLs cannot be used to listen for events."));
    }
    let mut response = Response::new(Body::empty());
    response.extensions_mut().insert(Box::pin(Listener::start(gateway, pass, request, subscription)).await?);
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

fn subscription(query: &Params) -> Result<Subscription, S3Error> {
    let (mut events, mut not_built) = (Vec::new(), None);
    for (_, name) in query.0.iter().filter(|(parameter, _)| parameter == "events") {
        match event_name(name) {
            Ok(name) if events.contains(&name) => {}
            Ok(name) => events.push(name),
            // MinIO's clients also subscribe to read events by default.
            Err(error) if error.code == Code::NotImplemented => not_built = Some(error),
            Err(error) => return Err(error),
        }
    }
    if let Some(error) = not_built.filter(|_| events.is_empty()) {
        return Err(error);
    }
    let filters = ["prefix", "suffix"].map(|name| (name.to_owned(), query.get(name).unwrap_or_default().to_owned()));
    // Only clients that request pings understand a line without records, so other clients get a space.
    let (sign, seconds): (&[u8], u64) = match query.get("ping").map(str::parse::<u64>) {
        None => (b" ", 1),
        Some(Ok(seconds @ 1..)) => (b"{\"Records\":null}\n", seconds.min(MAX_SILENCE)),
        Some(_) => return Err(S3Error::with(Code::InvalidArgument, "ping must be a number of seconds, at least 1.")),
    };
    let rule = Rule { events, filters: filters.into(), ..Rule::default() };
    Ok(Subscription { rule, keep_alive: (sign, Duration::from_secs(seconds)) })
}
