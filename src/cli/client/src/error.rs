//! The errors that decide the exit status, or whether a command continues.

use anyhow::Error;

/// The named object, file or alias does not exist.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotFoundError(pub String);

/// The store could not be reached, even after retries. Continuing with the next object is pointless.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StoreUnreachable(pub String);

/// An error response from the store.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct StoreErrorResponse {
    /// The HTTP status.
    pub status: u16,
    /// The S3 error code. A HEAD response has none, so the name of its HTTP status is used, such as `NotFound`.
    pub code: String,
    /// The message for the user.
    pub text: String,
}

impl StoreErrorResponse {
    pub fn new(status: u16, code: Option<&str>, message: Option<&str>) -> Self {
        let reason = http::StatusCode::from_u16(status).ok().and_then(|status| status.canonical_reason());
        let code = code.or(reason).unwrap_or("Unknown").replace(' ', "");
        let advice = match code.as_str() {
            "NoSuchBucket" => "; `cairn ls` lists the buckets, `cairn mb` creates one",
            "BucketNotEmpty" if !message.is_some_and(mentions_snapshots) => {
                "; `cairn rb --force` removes it with all its objects and versions"
            }
            "InvalidAccessKeyId" => "; check the endpoint, and AWS_ACCESS_KEY_ID or the alias",
            "SignatureDoesNotMatch" => "; check AWS_SECRET_ACCESS_KEY, or the secret key of the alias",
            "Forbidden" => "; the keys are wrong, or a policy does not allow it",
            "RequestTimeTooSkewed" => "; correct this machine's clock",
            "AuthorizationHeaderMalformed" | "PermanentRedirect" | "MovedPermanently" => "; check --region",
            "PreconditionFailed" => "; the object was changed concurrently, so run the command again",
            "InvalidArgument" | "InvalidRequest" | "NotImplemented"
                if message.is_some_and(|message| message.to_lowercase().contains("checksum")) =>
            {
                "; try --content-md5"
            }
            _ => "",
        };
        let message =
            message.map_or(format!("the store returned {status}"), |text| text.trim_end_matches('.').to_owned());
        Self { status, text: format!("{message} ({code}){advice}"), code }
    }
}

/// Returns whether the message of a `BucketNotEmpty` error is about snapshots, for which Cairn uses the same code.
pub fn mentions_snapshots(message: &str) -> bool {
    message.contains("`cairn snapshot")
}

pub fn has_error_code(error: &Error, code: &str) -> bool {
    error.downcast_ref::<StoreErrorResponse>().is_some_and(|response| response.code == code)
}

pub fn has_http_status(error: &Error, status: u16) -> bool {
    error.downcast_ref::<StoreErrorResponse>().is_some_and(|response| response.status == status)
}
