//! Helpers for the steps of long operations: commands, the time limit, and keys that failed.

use std::time::{Duration, Instant};

use cairn_gateway_admin_types::history::Failure;
use cairn_gateway_core::gate::{Access, history};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_storage_api::meta::{Rejection, TypedCommand};
use cairn_storage_base::types::BucketId;

/// How long a step keeps starting new work.
const STEP_TIME: Duration = Duration::from_secs(1);

/// Maximum attempts to copy a key that keeps changing.
pub const MAX_TRIES: usize = 4;

/// The time after which a step returns to its client.
pub struct Deadline(Instant);

impl Deadline {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn has_passed(&self) -> bool {
        self.0.elapsed() >= STEP_TIME
    }
}

/// Sends a history command for the bucket of `access`.
pub async fn send<C: TypedCommand>(
    access: &Access,
    command: impl Fn(BucketId) -> C,
) -> Result<Result<C::Response, Rejection>, S3Error> {
    Ok(Box::pin(access.submit(command)).await?.1)
}

/// Returns the error for a rejection that any history command may get.
#[track_caller]
pub fn rejected(rejection: Rejection) -> S3Error {
    match rejection {
        Rejection::History(error) => history::error(error),
        Rejection::QuotaExceeded => Code::QuotaExceeded.into(),
        Rejection::Locked => S3Error::with(Code::AccessDenied, "Access Denied: Object Lock protects the version."),
        Rejection::SourceChanged => S3Error::with(Code::OperationAborted, "The key kept changing. Try again."),
        Rejection::Damaged => S3Error::with(Code::ServiceUnavailable, "Metadata is damaged; see `cairn status`."),
        _ => unexpected_rejection(rejection),
    }
}

/// Renders a key that a restore or a fork could not copy.
pub fn failure(key: &str, error: &S3Error) -> Failure {
    Failure { key: key.to_owned(), code: error.code.as_str().to_owned(), message: error.message().to_owned() }
}
