//! Helpers for the steps of long operations: commands, the time limit, and keys that failed.

use std::time::{Duration, Instant};

use cairn_gateway_core::gate::{Access, history};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected};
use cairn_storage_api::meta::history::HistoryCommand;
use cairn_storage_api::meta::{Command, Outcome, Rejection};
use cairn_storage_base::types::BucketId;
use serde_json::{Value, json};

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
pub async fn send(
    access: &Access,
    command: impl Fn(BucketId) -> HistoryCommand,
) -> Result<Result<Outcome, Rejection>, S3Error> {
    Ok(Box::pin(access.command(|bucket| Command::History(Box::new(command(bucket))))).await?.1)
}

/// Returns the error for a rejection that any history command may get. `command` names the command in the log.
pub fn rejected(command: &'static str, rejection: Rejection) -> S3Error {
    match rejection {
        Rejection::History(error) => history::error(error),
        Rejection::QuotaExceeded => Code::QuotaExceeded.into(),
        Rejection::Locked => S3Error::with(Code::AccessDenied, "Access Denied: Object Lock protects the version."),
        Rejection::SourceChanged => S3Error::with(Code::OperationAborted, "The key kept changing. Try again."),
        Rejection::Damaged => S3Error::with(Code::ServiceUnavailable, "Metadata is damaged; see `cairn status`."),
        _ => unexpected(command),
    }
}

/// Renders a key that a restore or a fork could not copy.
pub fn failure(key: &str, error: &S3Error) -> Value {
    json!({ "key": key, "code": error.code.as_str(), "message": error.message() })
}
