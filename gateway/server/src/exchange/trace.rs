//! Describes a finished request for the viewers of the trace.

use std::time::Duration;

use cairn_gateway_admin_types::trace::{Phases, SlowestDisk, TracedRequest};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::Code;
use cairn_storage_base::request_context::{Breakdown, Phase};
use http::StatusCode;

use super::{ErrorFormat, Facts};

/// The most characters of an error's message that are shown.
const MAX_MESSAGE_LEN: usize = 500;

pub(super) fn publish(gateway: &Gateway, facts: &Facts, breakdown: &Breakdown, last_failure: Option<String>) {
    let Some(request) = facts.trail.for_trace() else { return };
    let microseconds = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    let time = |phase| microseconds(breakdown.of(phase));
    gateway.tracer().publish(TracedRequest {
        reason: reason(facts, &request, last_failure),
        received: facts.received,
        duration_us: microseconds(breakdown.total),
        phases: Phases {
            client_us: time(Phase::Client),
            memory_us: time(Phase::Memory),
            commit_us: time(Phase::Commit),
            lookup_us: time(Phase::Lookup),
            chunks_us: time(Phase::Chunks),
            other_us: microseconds(breakdown.other()),
        },
        slowest_disk: breakdown.slowest_call.map(|call| SlowestDisk {
            disk: call.disk.to_string(),
            node: gateway.node_of(call.disk).map(|node| node.0),
            duration_us: microseconds(call.duration),
        }),
        ..request
    });
}

/// Returns why a request was refused or did not complete. `request.reason` is what its audit trail knows.
fn reason(facts: &Facts, request: &TracedRequest, last_failure: Option<String>) -> Option<String> {
    let Some(status) = request.status.and_then(|status| StatusCode::from_u16(status).ok()) else {
        return Some("the connection ended before the response".to_owned());
    };
    if status == StatusCode::NOT_MODIFIED {
        return None;
    }
    let message = facts.error.as_ref().map(|error| {
        // A message about the request may quote its body, or the credentials among the parameters of STS.
        let may_quote = facts.received > 0 || matches!(facts.error_format, ErrorFormat::Query(_));
        let is_about_server = error.code.status().is_server_error() && error.code != Code::NotImplemented;
        let is_hidden = may_quote && !is_about_server;
        if is_hidden { error.code.message() } else { error.message() }.chars().take(MAX_MESSAGE_LEN).collect::<String>()
    });
    // A failed call explains only a server error or a cut response. Other requests have got past it.
    let is_server_error = facts.error.as_ref().is_some_and(|error| error.code.status().is_server_error());
    let failure = last_failure.filter(|_| is_server_error || facts.interruption.is_some());
    match (message.or_else(|| facts.interruption.clone()), request.reason.clone().or(failure)) {
        (Some(message), Some(cause)) => Some(format!("{message} ({cause})")),
        (message, cause) => {
            message.or(cause).or_else(|| request.error.clone().or((status.as_u16() >= 400).then(|| status.to_string())))
        }
    }
}
