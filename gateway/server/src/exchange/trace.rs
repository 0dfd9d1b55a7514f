//! Describes a finished request for the viewers of the trace.

use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_admin_types::trace::{SlowestDisk, TracedPhases, TracedRequest};
use cairn_gateway_core::audit::{AuditTrail, ResponseSummary, access_key_in_path};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Operation;
use cairn_storage_base::request_context::{RequestId, TimeBreakdown, WaitPhase};
use http::StatusCode;

use super::{ErrorFormat, ExchangeFacts, PREFLIGHT_OPERATION};

/// The most characters of an error's message that are shown.
const MAX_MESSAGE_LEN: usize = 500;

pub(super) fn publish_trace(
    gateway: &Gateway,
    facts: &ExchangeFacts,
    breakdown: &TimeBreakdown,
    last_failure: Option<String>,
) {
    let Some(mut request) = describe_request(facts, &facts.trail, last_failure) else { return };
    fill_unparsed_target(&mut request, &facts.resource);
    let microseconds = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    let time = |phase| microseconds(breakdown.time_in(phase));
    gateway.tracer().publish(TracedRequest {
        received: facts.received_bytes,
        duration_us: microseconds(breakdown.total),
        phases: TracedPhases {
            client_us: time(WaitPhase::Client),
            memory_us: time(WaitPhase::Memory),
            commit_us: time(WaitPhase::Commit),
            lookup_us: time(WaitPhase::Lookup),
            chunks_us: time(WaitPhase::Chunks),
            other_us: microseconds(breakdown.unattributed_time()),
        },
        slowest_disk: breakdown.slowest_call.map(|call| SlowestDisk {
            disk: call.disk.to_string(),
            node: gateway.node_of_disk(call.disk).map(|node| node.0),
            duration_us: microseconds(call.duration),
        }),
        ..request
    });
}

/// Adds an S3 request that got 403 while nobody was watching to the gateway's recent refusals.
pub(super) fn record_untraced_refusal(gateway: &Gateway, facts: &ExchangeFacts, id: RequestId, code: Code) {
    // The other APIs may have a misplaced secret in their paths or errors, which only a full trail can mask.
    if facts.kind.is_none() && facts.operation != PREFLIGHT_OPERATION {
        return;
    }
    let trail = facts.trail.expand_refusal_notes(id.as_str()).inspect(|trail| {
        let path = facts.resource.strip_prefix('/').unwrap_or_default();
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        trail.record_bucket_and_key(bucket, key);
        if let Some(caller) = facts.caller.as_ref().filter(|caller| !caller.is_anonymous()) {
            trail.record_caller(caller);
        }
        trail.record_error(code);
        let status = code.status().as_u16();
        let summary = ResponseSummary { operation: facts.operation, status, received: 0, sent: 0, is_whole: true };
        trail.record_response(&summary);
    });
    if let Some(request) = describe_request(facts, trail.as_ref().unwrap_or(&facts.trail), None) {
        gateway.tracer().recent().record(&Arc::new(request));
    }
}

/// Returns `None` for a request that is not recorded, such as a health check.
fn describe_request(facts: &ExchangeFacts, trail: &AuditTrail, last_failure: Option<String>) -> Option<TracedRequest> {
    let request = trail.to_traced_request()?;
    // The client's error says that a disabled or expired key does not exist.
    let reason = trail.rejection_cause().or_else(|| failure_reason(facts, trail, &request, last_failure));
    Some(TracedRequest { reason, ..request })
}

/// Returns why a request was refused or did not complete. `request.reason` is what its audit trail knows.
fn failure_reason(
    facts: &ExchangeFacts,
    trail: &AuditTrail,
    request: &TracedRequest,
    last_failure: Option<String>,
) -> Option<String> {
    let Some(status) = request.status.and_then(|status| StatusCode::from_u16(status).ok()) else {
        return Some("the connection ended before the response".to_owned());
    };
    if status == StatusCode::NOT_MODIFIED {
        return None;
    }
    let error = facts.error.clone().or_else(|| trail.page_error());
    let message = error.as_ref().map(|error| trail.mask_secrets(&redacted_error_message(facts, error)));
    let message = message.map(|message| message.chars().take(MAX_MESSAGE_LEN).collect::<String>());
    // A failed call explains only a server error or a cut response. Other requests have got past it.
    let is_server_error = error.is_some_and(|error| error.code.status().is_server_error());
    let failure = last_failure.filter(|_| is_server_error || facts.interruption.is_some());
    match (message.or_else(|| facts.interruption.clone()), request.reason.clone().or(failure)) {
        (Some(message), Some(cause)) => Some(format!("{message} ({cause})")),
        (message, cause) => {
            message.or(cause).or_else(|| request.error.clone().or((status.as_u16() >= 400).then(|| status.to_string())))
        }
    }
}

/// Returns an error's message, without anything that may quote the body, or the credentials among STS's parameters.
fn redacted_error_message(facts: &ExchangeFacts, error: &S3Error) -> String {
    let may_quote = facts.received_bytes > 0 || matches!(facts.error_format, ErrorFormat::Query(_));
    let is_about_server = error.code.status().is_server_error() && error.code != Code::NotImplemented;
    match error.code {
        _ if !may_quote || is_about_server || error.message.is_none() => error.message().to_owned(),
        // The third part quotes the form's policy or fields.
        Code::AccessDenied if facts.operation == Operation::PostObject.as_str() => {
            error.message().split(':').take(2).collect::<Vec<_>>().join(":")
        }
        // A denial names only identities, actions and resources.
        Code::AccessDenied => error.message().to_owned(),
        code => format!("{} [only the client got the details]", code.message()),
    }
}

/// Gives a request whose target could not be parsed the start of its path, so that a filter by bucket can select it.
fn fill_unparsed_target(request: &mut TracedRequest, path: &str) {
    if request.method.is_empty() {
        let path: String = path.chars().skip(1).take(MAX_MESSAGE_LEN).collect();
        let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
        // A secret key may have been given in the place of an access key.
        let key = match access_key_in_path(key).filter(|name| bucket == "_cairn" && !name.is_empty()) {
            Some(name) => key.replace(name, "*"),
            None => key.to_owned(),
        };
        (request.bucket, request.key) = (bucket.to_owned(), key);
    }
}
