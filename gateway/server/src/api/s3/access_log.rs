//! Begins a request's line in the server access logs, if its bucket or a copy's source may have logging enabled.

use cairn_gateway_protocol::table::OperationSpec;
use cairn_storage_base::types::now_ms;
use http::header::{HOST, REFERER, USER_AGENT};

use crate::access_log::{AccessLogEntry, AccessLogTarget, LoggedCopySource, LoggedOutcome, LoggedRequest};
use crate::api::authenticate::Authentication;
use crate::api::incoming::IncomingRequest;
use crate::exchange::ExchangeFacts;

/// Called before authentication, so that the log has refused requests too.
pub(super) fn begin_entry_if_bucket_logs(incoming: &IncomingRequest, route: &'static OperationSpec) {
    if let Some(log_target) = AccessLogTarget::for_bucket(&incoming.exchange.server.gateway, &incoming.target.bucket) {
        get_or_create_entry(incoming, route, &mut incoming.exchange.lock_facts()).log = Some(log_target);
    }
}

pub(super) fn record_caller_in_access_log(
    incoming: &IncomingRequest,
    route: &'static OperationSpec,
    auth: &Authentication,
) {
    let source =
        LoggedCopySource::for_request(&incoming.exchange.server.gateway, route.operation, &incoming.head.headers);
    let mut facts = incoming.exchange.lock_facts();
    if let Some(source) = source {
        get_or_create_entry(incoming, route, &mut facts).source = Some(source);
    }
    if let Some(entry) = &mut facts.access_log {
        let request = &mut entry.seen;
        (request.row, request.caller, request.signature) = (route, Some(auth.caller.clone()), auth.signature);
    }
}

/// Returns the request's entry, creating it if needed.
fn get_or_create_entry<'f>(
    incoming: &IncomingRequest,
    route: &'static OperationSpec,
    facts: &'f mut ExchangeFacts,
) -> &'f mut AccessLogEntry {
    let IncomingRequest { exchange, head, target, .. } = incoming;
    facts.access_log.get_or_insert_with(|| {
        let request = LoggedRequest {
            row: route,
            method: head.method.clone(),
            uri: head.uri.clone(),
            protocol: head.version,
            bucket: target.bucket.clone(),
            key: target.key.clone(),
            origin: exchange.server.client_origin(head),
            referer: head.headers.get(REFERER).cloned(),
            user_agent: head.headers.get(USER_AGENT).cloned(),
            host: head.headers.get(HOST).cloned(),
            caller: None,
            signature: None,
        };
        let id = exchange.request_id().to_owned();
        let host_id = exchange.server.host_id.clone();
        let outcome = LoggedOutcome { id, host_id, at_ms: now_ms(), ..LoggedOutcome::default() };
        Box::new(AccessLogEntry::new(
            exchange.server.gateway.clone(),
            facts.trail.enable_access_log_notes(),
            request,
            outcome,
        ))
    })
}
