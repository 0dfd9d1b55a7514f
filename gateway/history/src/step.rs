//! Helpers for the steps of long operations: commands, the time limit, and keys that failed.

use std::time::{Duration, Instant};

use cairn_gateway_admin_types::history::KeyFailure;
use cairn_gateway_core::gate::{BucketAccess, history};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_storage_api::meta::{Rejection, TypedCommand};
use cairn_storage_base::types::BucketId;

/// How long a step keeps starting new work.
const STEP_DURATION: Duration = Duration::from_secs(1);

/// Maximum attempts to copy a key that keeps changing.
pub const MAX_ATTEMPTS: usize = 4;

/// The time after which a step returns to its client.
pub struct StepDeadline(Instant);

impl StepDeadline {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn has_passed(&self) -> bool {
        self.0.elapsed() >= STEP_DURATION
    }
}

/// Sends a history command for the bucket of `access`.
pub async fn submit_history_command<C: TypedCommand>(
    access: &BucketAccess,
    command: impl Fn(BucketId) -> C,
) -> Result<Result<C::Response, Rejection>, S3Error> {
    Ok(Box::pin(access.submit_command(command)).await?.1)
}

/// Returns the error for a rejection that any history command may get.
#[track_caller]
pub fn history_rejection_to_s3(rejection: Rejection) -> S3Error {
    match rejection {
        Rejection::History(error) => history::to_s3_error(error),
        Rejection::QuotaExceeded => Code::QuotaExceeded.into(),
        Rejection::Locked => {
            S3Error::with_message(Code::AccessDenied, "Access Denied: Object Lock protects the version.")
        }
        Rejection::SourceChanged => S3Error::with_message(Code::OperationAborted, "The key kept changing. Try again."),
        Rejection::Damaged => {
            S3Error::with_message(Code::ServiceUnavailable, "Metadata is damaged; see `cairn status`.")
        }
        _ => log_unexpected_rejection(rejection),
    }
}

/// Renders a key that a restore or a fork could not copy.
pub fn render_key_failure(key: &str, error: &S3Error) -> KeyFailure {
    KeyFailure { key: key.to_owned(), code: error.code.as_str().to_owned(), message: error.message().to_owned() }
}
