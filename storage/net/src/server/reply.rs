//! Converts results into HTTP responses.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use cairn_storage_api::client::{DiskError, ServiceError};
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::wire::{self, message};

/// An error response.
pub struct RpcRejection {
    status: StatusCode,
    /// The machine-readable error code.
    code: &'static str,
    /// The message for the caller's log.
    text: String,
}

impl RpcRejection {
    pub fn new(status: StatusCode, code: &'static str, text: impl Into<String>) -> Self {
        Self { status, code, text: text.into() }
    }

    pub fn busy() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", "too many requests are in progress")
    }

    pub fn malformed(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "refused", text)
    }

    pub fn timed_out(text: impl Into<String>) -> Self {
        Self::new(StatusCode::REQUEST_TIMEOUT, "unavailable", text)
    }
}

impl From<DiskError> for RpcRejection {
    fn from(error: DiskError) -> Self {
        let (status, code, text) = message::encode_disk_error(&error);
        Self { status, code, text }
    }
}

impl From<ServiceError> for RpcRejection {
    fn from(error: ServiceError) -> Self {
        let (status, code, text) = message::encode_service_error(&error);
        Self { status, code, text }
    }
}

impl IntoResponse for RpcRejection {
    fn into_response(self) -> Response {
        let mut response = (self.status, self.text).into_response();
        response.headers_mut().insert(message::ERROR_HEADER, HeaderValue::from_static(self.code));
        response
    }
}

/// Decodes a request body.
pub fn decode_request<T: DeserializeOwned>(body: &[u8]) -> Result<T, RpcRejection> {
    wire::decode(body).map_err(|error| RpcRejection::malformed(error.to_string()))
}

/// Encodes a message as a response.
pub fn encode_response<T: Serialize>(message: &T) -> Result<Response, RpcRejection> {
    match wire::encode(message) {
        Ok(bytes) => Ok(Response::new(Body::from(bytes))),
        Err(error) => Err(RpcRejection::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", error.to_string())),
    }
}
