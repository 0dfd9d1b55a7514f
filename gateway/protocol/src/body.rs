//! Errors from reading a request body.

use crate::error::{Code, S3Error};

/// The client sent its body below the minimum transfer rate.
#[derive(Debug, thiserror::Error)]
#[error("the client sent the request body too slowly")]
pub struct BodyTooSlow;

/// Maps an error from reading a request body to an S3 error.
pub fn body_read_error(error: &axum::Error) -> S3Error {
    tracing::debug!(%error, "failed to read request body");
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = cause {
        if error.is::<BodyTooSlow>() {
            return Code::RequestTimeout.into();
        }
        // A body that wraps an earlier reader carries that reader's S3 error.
        if let Some(error) = error.downcast_ref::<S3Error>() {
            return error.clone();
        }
        cause = error.source();
    }
    Code::IncompleteBody.into()
}
