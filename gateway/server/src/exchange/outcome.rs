//! Counts a finished S3 request for the health report.

use cairn_gateway_protocol::error::Code;

use super::{ExchangeFacts, ExchangeState};

/// `is_aborted` tells that the server failed to produce the whole body.
pub(crate) fn record_outcome_in_server_health(exchange: &ExchangeState, facts: &ExchangeFacts, is_aborted: bool) {
    let Some(kind) = facts.kind else { return };
    let errors = exchange.server.gateway.server_errors();
    let context = &exchange.context;
    // Any client can cause `SlowDown` and `NotImplemented`, and the status reports full disks itself.
    let cause = match facts.error.as_deref() {
        Some(error) if matches!(error.code, Code::InternalError | Code::ServiceUnavailable) => {
            let cause = context.last_failure().unwrap_or_else(|| error.message().to_owned());
            Some(format!("{}: {cause}", error.code.as_str()))
        }
        // A missing key shows that reads work, while a refused request shows nothing.
        Some(error) if error.code != Code::NoSuchKey => None,
        None if is_aborted => context.last_failure().map(|cause| format!("an aborted response: {cause}")),
        Some(_) | None => return errors.record_success(kind),
    };
    if let Some(cause) = cause.filter(|_| !context.is_failure_caused_by_client()) {
        errors.record_failure(kind, &format!("{} got {cause}", facts.operation));
    }
}
