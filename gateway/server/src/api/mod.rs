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
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::extract::require_extension;
use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::host;
use cairn_gateway_protocol::operation::{RequestTarget, website_bucket_of_host};
use futures::future::BoxFuture;
use http::request;

use self::incoming::{IncomingRequest, cairn_api_path};
use crate::exchange::{ErrorFormat, Exchange, ServiceLevel};
use crate::state::PortRole;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SelectedApi {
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
fn select_api(
    port: PortRole,
    settings: &GatewaySettings,
    host: &str,
    head: &request::Parts,
) -> Result<(SelectedApi, RequestTarget), S3Error> {
    let is_console_port = matches!(port, PortRole::Console(_));
    // The console's port has no virtual hosts.
    let host = if is_console_port { "" } else { host };
    if let Some(bucket) = website_bucket_of_host(host, &settings.website_domains, &settings.domains) {
        return Ok((SelectedApi::Website, RequestTarget { bucket, ..RequestTarget::default() }));
    }
    let target = RequestTarget::parse(host, head.uri.path(), head.uri.query(), &settings.domains)?;
    let has_console = settings.console && !matches!(port, PortRole::S3(_));
    let api = match () {
        () if health::is_health_request(head, &target) => SelectedApi::Health,
        () if has_console && console::console_path(&target).is_some() => SelectedApi::Console,
        () if is_console_port => SelectedApi::NotOnConsolePort,
        () if cairn_api_path(&target).is_some() => SelectedApi::Admin,
        () if minio::is_minio_admin_request(&target, &head.headers) => SelectedApi::MinioAdmin,
        () if iam::is_query_protocol_request(&head.method, &target, &head.headers) => SelectedApi::Iam,
        () => SelectedApi::S3,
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

pub(crate) fn classify_during_startup(
    port: PortRole,
    settings: &GatewaySettings,
    head: &mut request::Parts,
) -> StartupRequest {
    let Ok((api, target)) =
        host::resolve_and_set_host_header(head).and_then(|host| select_api(port, settings, &host, head))
    else {
        return StartupRequest::Other(ErrorFormat::Xml);
    };
    StartupRequest::Other(match api {
        SelectedApi::Health if health::is_liveness(&target) => return StartupRequest::Live,
        SelectedApi::Health => return StartupRequest::Ready,
        SelectedApi::S3 if s3::is_s3_control_request(&target, &head.headers) => ErrorFormat::Control,
        SelectedApi::S3 => ErrorFormat::Xml,
        SelectedApi::Website | SelectedApi::NotOnConsolePort => ErrorFormat::Html,
        SelectedApi::Console | SelectedApi::Admin => ErrorFormat::Json,
        SelectedApi::MinioAdmin => ErrorFormat::Minio,
        SelectedApi::Iam => ErrorFormat::Query(iam::requested_api(&head.headers)),
    })
}

/// The innermost service of the middleware's stack.
pub(crate) fn handle(request: Request) -> BoxFuture<'static, Result<Response, Infallible>> {
    Box::pin(async move { Ok(dispatch_to_api(request).await.unwrap_or_else(IntoResponse::into_response)) })
}

async fn dispatch_to_api(request: Request) -> HandlerResult {
    let (mut head, body) = request.into_parts();
    let exchange = require_extension::<Exchange>(&head.extensions)?;
    let host = host::resolve_and_set_host_header(&mut head)?;
    let (api, target) = select_api(exchange.server.port, exchange.server.gateway.settings(), &host, &head)?;
    if api != SelectedApi::Website && !s3::is_s3_control_request(&target, &head.headers) {
        // Those two have another target, which they record themselves.
        exchange.trail().record_target(&head.method, &target);
    }
    if api == SelectedApi::Admin
        && let Some(access_key) = access_key_in_path(&target.key)
        && exchange.server.gateway.users().key_status(access_key).is_some()
    {
        exchange.trail().record_existing_key_in_path(access_key);
    }
    match api {
        SelectedApi::Website => exchange.lock_facts().error_format = ErrorFormat::Html,
        SelectedApi::Health | SelectedApi::Console | SelectedApi::Admin => {
            exchange.lock_facts().error_format = ErrorFormat::Json
        }
        SelectedApi::S3 | SelectedApi::MinioAdmin | SelectedApi::Iam | SelectedApi::NotOnConsolePort => {}
    }
    if exchange.service_level == ServiceLevel::HealthOnly && api != SelectedApi::Health {
        return Err(S3Error::with_message(Code::SlowDown, "Too many connections. Please reduce your request rate."));
    }
    let is_virtual_host = target.virtual_host;
    let incoming = IncomingRequest { exchange, head, target, body };
    // The other futures are boxed, so that they do not enlarge that of an S3 request.
    match api {
        SelectedApi::S3 => match console::redirect_from_root(&incoming, &host) {
            Some(redirect) => Ok(redirect),
            None => s3::handle(incoming).await.map_err(|error| {
                if is_virtual_host { s3::compatibility::add_domain_advice_if_no_bucket(error, &host) } else { error }
            }),
        },
        SelectedApi::Website => website::handle(incoming)?.await,
        SelectedApi::Health => health::handle(incoming).await,
        SelectedApi::Console => console::handle(incoming).await,
        SelectedApi::Admin => admin::handle(incoming).await,
        SelectedApi::MinioAdmin => Box::pin(minio::handle(incoming)).await,
        SelectedApi::Iam => Box::pin(iam::handle(incoming)).await,
        SelectedApi::NotOnConsolePort => console::redirect_to_console_or_refuse(&incoming),
    }
}

#[cfg(test)]
mod select_test;
