//! The failure to read something from MinIO's directories.

use std::error::Error;

use cairn_cli_common::store::ErrorResponse;
use http::StatusCode;

/// The error code of the failure. No retry can help.
pub const UNREADABLE_CODE: &str = "UnreadableOnDisk";

/// Holds the cause and the remedy.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct UnreadableOnDisk(pub String);

impl From<anyhow::Error> for UnreadableOnDisk {
    fn from(error: anyhow::Error) -> Self {
        Self(format!("{error:#}"))
    }
}

impl UnreadableOnDisk {
    /// Looks through the causes of a body's error.
    pub fn find_in(error: &(dyn Error + 'static)) -> Option<Self> {
        std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| error.downcast_ref().cloned())
    }

    /// Converts to the error of a request that a store has rejected.
    pub fn into_store_error(self) -> anyhow::Error {
        store_error(StatusCode::UNPROCESSABLE_ENTITY, UNREADABLE_CODE, self.0)
    }
}

pub fn store_error(status: StatusCode, code: &str, message: String) -> anyhow::Error {
    ErrorResponse { status, code: code.to_owned(), message, ..ErrorResponse::default() }.into()
}
