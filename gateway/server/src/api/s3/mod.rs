//! The S3 API: finds a request's operation in the table, authenticates the request, and dispatches it. The operation's
//! authorization follows in `cairn-gateway-core`'s `gate`, before its body is read.

mod access_log;
pub(crate) mod compatibility;
mod content_range;
mod control;
mod faults;
mod header_support;
mod post;

use cairn_gateway_core::identity::{CallerIdentity, PLACEHOLDER_KEY_PREFIX};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::server_errors::ReadOrWrite;
use cairn_gateway_core::trace::EndlessResponse;
use cairn_gateway_ops::dispatch::authorize_and_dispatch;
use cairn_gateway_ops::listener::PendingEventStream;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::operation::Operation;
use cairn_gateway_protocol::router;

pub(super) use self::control::is_s3_control_request;
pub(crate) use self::faults::DroppedResponse;
use super::authenticate::{self, certificate, reauthenticate};
use super::console;
use super::incoming::IncomingRequest;
use crate::cors::{self, CrossOriginRequest};
use crate::exchange::{ErrorFormat, PREFLIGHT_OPERATION};

pub(super) async fn handle(mut incoming: IncomingRequest) -> HandlerResult {
    let exchange = incoming.exchange.clone();
    let server = &*exchange.server;
    let gateway = &exchange.server.gateway;
    if let Some(arn) = control::tagging_arn(&incoming.target, &incoming.head.headers) {
        exchange.lock_facts().error_format = ErrorFormat::Control;
        incoming.target = control::bucket_tags_target_from_arn(arn, &incoming.target, &incoming.head.headers)?;
        exchange.trail().record_target(&incoming.head.method, &incoming.target);
    }
    let head = &incoming.head;
    let target = &incoming.target;
    exchange.set_resource(&target.bucket, &target.key);
    if cors::is_preflight(gateway, head, target) {
        exchange.set_operation_name(PREFLIGHT_OPERATION);
        authenticate::charge_rate_limit(server, &CallerIdentity::anonymous(), "", head)?;
        return Box::pin(cors::handle_preflight(gateway, head, target)).await;
    }
    let cross_origin = CrossOriginRequest::from_request(head, target).map(Box::new);
    let is_cross_origin = cross_origin.is_some();
    let header_count = head.headers.len();
    exchange.lock_facts().cross_origin = cross_origin;
    let route = router::find_operation(&head.method, target, &head.headers).ok();
    let mut rules = &server.signature_rules;
    if let Some(route) = route {
        exchange.set_operation_name(route.operation.as_str());
        exchange.lock_facts().kind = Some(if head.method.is_safe() { ReadOrWrite::Read } else { ReadOrWrite::Write });
        access_log::begin_entry_if_bucket_logs(&incoming, route);
        if post::is_form_upload(route, head, target) {
            return Box::pin(post::handle(route, incoming)).await;
        }
        if compatibility::is_region_discovery(route, &head.headers) {
            (exchange.lock_facts().is_region_discovery, rules) = (true, &server.discovery_rules);
        }
    }

    let mut auth = incoming.authenticate(rules).await?;
    let head = &incoming.head;
    let target = &incoming.target;
    let trail = exchange.trail();
    if auth.caller.is_anonymous()
        && let Some(certificate) = certificate::usable_certificate(gateway, head)
    {
        auth.caller = Box::pin(certificate::authenticate_certificate(gateway, certificate, &trail)).await?;
        // All certificates of a user share one rate limit.
        auth.access_key = format!("{PLACEHOLDER_KEY_PREFIX}certificate {}", auth.caller.id);
    }
    exchange.lock_facts().caller = Some(auth.caller.clone());
    authenticate::charge_rate_limit(server, &auth.caller, &auth.access_key, head)?;

    // Route again if authentication added headers from a presigned query, such as the copy source.
    let route = route.filter(|_| head.headers.len() == header_count);
    let route =
        route.map_or_else(|| router::find_operation(&head.method, target, &head.headers), Ok).map_err(|error| {
            // Do not reveal routing errors to anonymous callers.
            if auth.caller.is_anonymous() { Code::AccessDenied.into() } else { error }
        })?;
    exchange.set_operation_name(route.operation.as_str());
    trail.record_operation(route.operation.as_str());
    compatibility::reject_minio_replication(route, &head.headers)?;
    compatibility::check_headers(gateway, route, &head.headers)?;
    exchange.lock_facts().bucket.clone_from(&target.bucket);
    access_log::record_caller_in_access_log(&incoming, route, &auth);

    let certificate = incoming.head.extensions.remove();
    let request = GatewayRequest {
        document_len: route.document_len.min(gateway.settings().bounds.document_len),
        signature: auth.signature,
        payload: auth.payload,
        ..incoming.into_request(auth.caller)
    };
    let is_download = route.operation == Operation::GetObject;
    let needs_sandbox = is_download && gateway.settings().console && !request.virtual_host;
    let mut response = match gateway.fault_rules() {
        None => authorize_and_dispatch(gateway, route, request).await?,
        Some(_) => Box::pin(faults::dispatch_with_faults(&exchange, route, request, Ok)).await?,
    };
    if let Some(listening) = response.extensions_mut().remove::<PendingEventStream>() {
        let identify =
            reauthenticate::reauthentication_callback(gateway.clone(), auth.signer.zip(auth.cached_key), certificate);
        *response.body_mut() = listening.into_body(identify);
        response.extensions_mut().insert(EndlessResponse);
    }
    if is_download && !is_cross_origin {
        cors::add_vary_origin_if_default_cors(gateway, response.headers_mut());
    }
    if needs_sandbox {
        console::add_sandbox_policy_unless_pdf(&mut response);
    }
    Ok(response)
}
