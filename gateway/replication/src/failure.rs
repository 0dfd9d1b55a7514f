//! Why an entry could not be sent, grouped by what the queue must do about it.

use std::fmt;
use std::time::Duration;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_remote::{
    ErrorResponse, error_status, is_permanent, is_throttled, is_transient, is_transport_error, s3_error_code,
};
use cairn_storage_base::backoff::Backoff;
use http::StatusCode;

/// Error codes that concern every object of a destination.
const OUTAGE_CODES: [&str; 6] = [
    "ExpiredToken",
    "InvalidToken",
    "NoSuchBucket",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
    "RequestTimeTooSkewed",
];

/// Maximum length of a failure's description, in characters. A target chooses much of its text.
const MAX_DESCRIPTION_LEN: usize = 400;

/// How often [`retry_transient`] repeats a request.
const MAX_RETRIES: u32 = 5;
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// Repeats `request` after transient failures. For the steps of a transfer whose failure would restart it: without
/// this, a large object might never pass an unreliable link.
pub(crate) async fn retry_transient<T, F: Future<Output = Result<T, ReplicationFailure>>>(
    request: impl Fn() -> F,
) -> Result<T, ReplicationFailure> {
    for retries in 0..MAX_RETRIES {
        match request().await {
            Err(failure) if failure.is_transient() => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_DELAYS.nth_delay(retries)).await;
    }
    request().await
}

#[derive(Debug)]
pub(crate) enum ReplicationFailure {
    /// The version cannot be read, or its bucket's owner may not read it.
    Source(S3Error),
    /// The target refused a request, or did not respond.
    Target(anyhow::Error),
    /// The target cannot store the version as it is, although it reports no error.
    Unsupported(String),
    /// The entry was not tried, because it recently failed permanently.
    Postponed,
    /// This process may no longer send the queue.
    LeaseLost,
}

impl ReplicationFailure {
    pub(crate) fn unsupported(cause: &str) -> Self {
        Self::Unsupported(cause.to_owned())
    }

    /// Whether sending the entry again would fail in the same way.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::Target(error) => is_permanent(error),
            Self::Unsupported(_) => true,
            Self::Source(_) | Self::Postponed | Self::LeaseLost => false,
        }
    }

    /// Whether the target's error message contains `word`, which is in lower case.
    pub(crate) fn message_contains(&self, word: &str) -> bool {
        let Self::Target(error) = self else { return false };
        error.downcast_ref::<ErrorResponse>().is_some_and(|response| response.message.to_lowercase().contains(word))
    }

    /// Whether other keys would probably fail as well.
    pub(crate) fn suggests_outage(&self) -> bool {
        let Self::Target(error) = self else { return false };
        let has_outage_code = s3_error_code(error).is_some_and(|code| OUTAGE_CODES.contains(&code));
        let is_redirect = error_status(error).is_some_and(|status| status.is_redirection());
        has_outage_code || is_redirect || is_throttled(error) || self.may_still_take_effect()
    }

    /// Whether the target may yet carry out the request.
    fn may_still_take_effect(&self) -> bool {
        let Self::Target(error) = self else { return false };
        match error_status(error) {
            Some(status) => status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED,
            None => is_transport_error(error),
        }
    }

    /// Whether the same request may well succeed in a moment.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Source(error) => matches!(error.code, Code::ServiceUnavailable | Code::SlowDown),
            Self::Target(error) => is_transient(error),
            Self::Unsupported(_) | Self::Postponed | Self::LeaseLost => false,
        }
    }

    /// Whether the target responded with `status`.
    pub(crate) fn has_status(&self, status: StatusCode) -> bool {
        matches!(self, Self::Target(error) if error_status(error) == Some(status))
    }

    /// Whether the target responded with the S3 error `code`.
    pub(crate) fn has_code(&self, code: &str) -> bool {
        matches!(self, Self::Target(error) if s3_error_code(error) == Some(code))
    }

    /// Whether the request was signed for the wrong region. The client has then learned the right one.
    pub(crate) fn is_wrong_region(&self) -> bool {
        self.has_code("AuthorizationHeaderMalformed")
    }
}

impl From<S3Error> for ReplicationFailure {
    fn from(error: S3Error) -> Self {
        Self::Source(error)
    }
}

impl From<anyhow::Error> for ReplicationFailure {
    fn from(error: anyhow::Error) -> Self {
        Self::Target(error)
    }
}

impl fmt::Display for ReplicationFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Source(error) => format!("failed to read the version as the bucket's owner: {error}"),
            Self::Target(error) => format!("failed to write to the target: {error:#}"),
            Self::Unsupported(cause) => cause.clone(),
            Self::Postponed => "the target refused the version; it is retried within an hour".to_owned(),
            Self::LeaseLost => "the lease on the queue has expired".to_owned(),
        };
        let printable = text.chars().map(|character| if character.is_control() { ' ' } else { character });
        f.write_str(&printable.take(MAX_DESCRIPTION_LEN).collect::<String>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target_error(status: u16, code: &str, message: &str) -> ReplicationFailure {
        let status = StatusCode::from_u16(status).unwrap();
        let code = code.to_owned();
        let message = message.to_owned();
        ReplicationFailure::Target(ErrorResponse { status, code, message, ..ErrorResponse::default() }.into())
    }

    #[test]
    fn only_failures_that_concern_all_keys_suggest_an_outage() {
        for (status, code, is_outage, is_ambiguous) in [
            (500, "InternalError", true, true),
            (429, "TooManyRequests", true, false),
            (404, "NoSuchBucket", true, false),
            (307, "TemporaryRedirect", true, false),
            (501, "NotImplemented", false, false),
            (403, "AccessDenied", false, false),
        ] {
            let failure = target_error(status, code, "");
            assert_eq!(
                (failure.suggests_outage(), failure.may_still_take_effect()),
                (is_outage, is_ambiguous),
                "{code}"
            );
        }
        assert!(!ReplicationFailure::Source(Code::ServiceUnavailable.into()).suggests_outage());
    }

    #[test]
    fn a_targets_message_is_shortened_and_has_no_control_characters() {
        let text = target_error(400, "Odd", &"\u{1b}[2J\n".repeat(1000)).to_string();
        assert_eq!(text.chars().count(), MAX_DESCRIPTION_LEN);
        assert!(!text.contains(char::is_control));
    }
}
