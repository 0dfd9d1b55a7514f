//! The table of contents: which API serves a request.
//!
//! S3, IAM and STS choose their operations from tables, because those depend on the query, the headers or a form. The
//! other APIs are routers. Each API authenticates its own requests.

mod admin;
mod authenticate;
mod console;
mod health;
mod iam;
mod incoming;
mod minio;
pub(crate) mod s3;
mod website;

use std::convert::Infallible;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use cairn_gateway_core::audit::access_key_in_path;
use cairn_gateway_core::request::Reply;
use cairn_gateway_core::routing::extract::extension;
use cairn_gateway_core::settings::Settings;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::host;
use cairn_gateway_protocol::operation::{Target, website_of_host};
use futures::future::BoxFuture;
use http::request;

use self::incoming::{Incoming, own_path};
use crate::exchange::{ErrorFormat, Exchange, ServiceLevel};
use crate::state::Port;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Api {
    S3,
    Website,
    Health,
    Console,
    /// Everything else below `/_cairn/`: the admin API, history, grants and metrics.
    Admin,
    MinioAdmin,
    /// IAM and STS.
    Iam,
    /// The rest of the console's own port.
    NotOnConsolePort,
}

/// Returns the API of a request, and its target. A website's key is left to that API, which renders its own errors.
fn select(port: Port, settings: &Settings, host: &str, head: &request::Parts) -> Result<(Api, Target), S3Error> {
    let is_console_port = matches!(port, Port::Console(_));
    // The console's port has no virtual hosts.
    let host = if is_console_port { "" } else { host };
    if let Some(bucket) = website_of_host(host, &settings.website_domains, &settings.domains) {
        return Ok((Api::Website, Target { bucket, ..Target::default() }));
    }
    let target = Target::parse(host, head.uri.path(), head.uri.query(), &settings.domains)?;
    let has_console = settings.console && !matches!(port, Port::S3(_));
    let api = match () {
        () if health::handles(head, &target) => Api::Health,
        () if has_console && console::path(&target).is_some() => Api::Console,
        () if is_console_port => Api::NotOnConsolePort,
        () if own_path(&target).is_some() => Api::Admin,
        () if minio::handles(&target, &head.headers) => Api::MinioAdmin,
        () if iam::handles(&head.method, &target, &head.headers) => Api::Iam,
        () => Api::S3,
    };
    Ok((api, target))
}

/// The kind of a request, as far as a process without a gateway must know it to respond.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StartupRequest {
    Live,
    Ready,
    Other(ErrorFormat),
}

pub(crate) fn classify_during_startup(port: Port, settings: &Settings, head: &mut request::Parts) -> StartupRequest {
    let Ok((api, target)) = host::take(head).and_then(|host| select(port, settings, &host, head)) else {
        return StartupRequest::Other(ErrorFormat::Xml);
    };
    StartupRequest::Other(match api {
        Api::Health if health::is_liveness(&target) => return StartupRequest::Live,
        Api::Health => return StartupRequest::Ready,
        Api::S3 if s3::is_control(&target, &head.headers) => ErrorFormat::Control,
        Api::S3 => ErrorFormat::Xml,
        Api::Website | Api::NotOnConsolePort => ErrorFormat::Html,
        Api::Console | Api::Admin => ErrorFormat::Json,
        Api::MinioAdmin => ErrorFormat::Minio,
        Api::Iam => ErrorFormat::Query(iam::requested_api(&head.headers)),
    })
}

/// The innermost service of the middleware's stack.
pub(crate) fn respond(request: Request) -> BoxFuture<'static, Result<Response, Infallible>> {
    Box::pin(async move { Ok(dispatch(request).await.unwrap_or_else(IntoResponse::into_response)) })
}

async fn dispatch(request: Request) -> Reply {
    let (mut head, body) = request.into_parts();
    let (exchange, host) = (extension::<Exchange>(&head.extensions)?, host::take(&mut head)?);
    let (api, target) = select(exchange.server.port, exchange.server.gateway.settings(), &host, &head)?;
    if api != Api::Website && !s3::is_control(&target, &head.headers) {
        // Those two have another target, which they record themselves.
        exchange.trail().about(&head.method, &target);
    }
    if api == Api::Admin
        && let Some(access_key) = access_key_in_path(&target.key)
        && exchange.server.gateway.users().key_status(access_key).is_some()
    {
        exchange.trail().path_has_existing_key(access_key);
    }
    match api {
        Api::Website => exchange.facts().error_format = ErrorFormat::Html,
        Api::Health | Api::Console | Api::Admin => exchange.facts().error_format = ErrorFormat::Json,
        Api::S3 | Api::MinioAdmin | Api::Iam | Api::NotOnConsolePort => {}
    }
    if exchange.level == ServiceLevel::HealthOnly && api != Api::Health {
        return Err(S3Error::with(Code::SlowDown, "Too many connections. Please reduce your request rate."));
    }
    let is_virtual_host = target.virtual_host;
    let incoming = Incoming { exchange, head, target, body };
    // The other futures are boxed, so that they do not enlarge that of an S3 request.
    match api {
        Api::S3 => match console::redirect_from_root(&incoming, &host) {
            Some(redirect) => Ok(redirect),
            None => s3::respond(incoming)
                .await
                .map_err(|error| if is_virtual_host { s3::compatibility::advise_domain(error, &host) } else { error }),
        },
        Api::Website => website::respond(incoming)?.await,
        Api::Health => health::respond(incoming).await,
        Api::Console => console::respond(incoming).await,
        Api::Admin => admin::respond(incoming).await,
        Api::MinioAdmin => Box::pin(minio::respond(incoming)).await,
        Api::Iam => Box::pin(iam::respond(incoming)).await,
        Api::NotOnConsolePort => console::refuse_other_apis(&incoming),
    }
}

#[cfg(test)]
mod select_test;
