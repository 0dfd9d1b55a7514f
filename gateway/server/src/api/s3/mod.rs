//! The S3 API: finds a request's operation in the table, authenticates the request, and dispatches it. The operation's
//! authorization follows in `cairn-gateway-core`'s `gate`, before its body is read.

mod access_log;
pub(crate) mod compatibility;
mod content_range;
mod control;
mod faults;
mod header_support;
mod post;

use cairn_gateway_core::identity::Identity;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::server_errors::RequestKind;
use cairn_gateway_core::trace::Endless;
use cairn_gateway_ops::dispatch::dispatch;
use cairn_gateway_ops::listener::Listening;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::operation::Operation;
use cairn_gateway_protocol::router;

pub(super) use self::control::is_control;
pub(crate) use self::faults::Dropped;
use super::authenticate::{self, certificate, reauthenticate};
use super::console;
use super::incoming::Incoming;
use crate::cors::{self, CrossOrigin};
use crate::exchange::ErrorFormat;

pub(super) async fn respond(mut incoming: Incoming) -> Reply {
    let exchange = incoming.exchange.clone();
    let (server, gateway) = (&*exchange.server, &exchange.server.gateway);
    if let Some(arn) = control::arn(&incoming.target, &incoming.head.headers) {
        exchange.facts().error_format = ErrorFormat::Control;
        incoming.target = control::target(arn, &incoming.target, &incoming.head.headers)?;
        exchange.trail().about(&incoming.head.method, &incoming.target);
    }
    let (head, target) = (&incoming.head, &incoming.target);
    exchange.set_resource(&target.bucket, &target.key);
    if cors::is_preflight(gateway, head, target) {
        exchange.set_operation("Preflight");
        authenticate::count(server, (&Identity::anonymous(), ""), head)?;
        return Box::pin(cors::preflight(gateway, head, target)).await;
    }
    let cross_origin = CrossOrigin::of(head, target).map(Box::new);
    let (is_cross_origin, header_count) = (cross_origin.is_some(), head.headers.len());
    exchange.facts().cross_origin = cross_origin;
    let route = router::route(&head.method, target, &head.headers).ok();
    let mut rules = &server.rules;
    if let Some(route) = route {
        exchange.set_operation(route.operation.as_str());
        exchange.facts().kind = Some(if head.method.is_safe() { RequestKind::Read } else { RequestKind::Write });
        access_log::note_bucket(&incoming, route);
        if post::handles(route, head, target) {
            return Box::pin(post::respond(route, incoming)).await;
        }
        if compatibility::is_region_discovery(route, &head.headers) {
            (exchange.facts().is_discovery, rules) = (true, &server.discovery_rules);
        }
    }

    let mut signed = incoming.authenticate(rules).await?;
    let (head, target, trail) = (&incoming.head, &incoming.target, exchange.trail());
    if signed.caller.is_anonymous()
        && let Some(certificate) = certificate::of(gateway, head)
    {
        signed.caller = Box::pin(certificate::user(gateway, certificate, &trail)).await?;
        // All certificates of a user share one rate limit. No access key contains a space, so this cannot collide.
        signed.access_key = format!("certificate {}", signed.caller.id);
    }
    authenticate::count(server, (&signed.caller, &signed.access_key), head)?;

    // Route again if authentication added headers from a presigned query, such as the copy source.
    let route = route.filter(|_| head.headers.len() == header_count);
    let route = route.map_or_else(|| router::route(&head.method, target, &head.headers), Ok).map_err(|error| {
        // Do not reveal routing errors to anonymous callers.
        if signed.caller.is_anonymous() { Code::AccessDenied.into() } else { error }
    })?;
    exchange.set_operation(route.operation.as_str());
    trail.operation(route.operation.as_str());
    compatibility::refuse_replication(route, &head.headers)?;
    compatibility::check_headers(gateway, route, &head.headers)?;
    exchange.facts().bucket.clone_from(&target.bucket);
    access_log::note_caller(&incoming, route, &signed);

    let certificate = incoming.head.extensions.remove();
    let request = Request {
        document_len: route.document_len.min(gateway.settings().bounds.document_len),
        signature: signed.signature,
        payload: signed.payload,
        ..incoming.into_request(signed.caller)
    };
    let is_download = route.operation == Operation::GetObject;
    let may_be_a_page = is_download && gateway.settings().console && !request.virtual_host;
    let mut response = match gateway.faults() {
        None => dispatch(gateway, route, request).await?,
        Some(_) => Box::pin(faults::dispatch(&exchange, route, request, Ok)).await?,
    };
    if let Some(listening) = response.extensions_mut().remove::<Listening>() {
        let identify = reauthenticate::identify(gateway.clone(), signed.signer.zip(signed.known), certificate);
        *response.body_mut() = listening.into_body(identify);
        response.extensions_mut().insert(Endless);
    }
    if is_download && !is_cross_origin {
        cors::vary_by_origin(gateway, response.headers_mut());
    }
    if may_be_a_page {
        console::sandbox(&mut response);
    }
    Ok(response)
}
