//! The responses of Cairn's own APIs.

use axum::response::{IntoResponse, Response};
use cairn_gateway_admin_types::call::to_sorted_json;
use cairn_gateway_protocol::error::S3Error;
use http::{StatusCode, header};
use serde::Serialize;

/// A JSON response. Unlike axum's, it has its fields sorted by name.
pub struct SortedJson<T>(pub T);

pub type JsonResult<T> = Result<SortedJson<T>, S3Error>;

impl<T: Serialize> IntoResponse for SortedJson<T> {
    fn into_response(self) -> Response {
        json_response(self.0)
    }
}

pub fn json_response(body: impl Serialize) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], to_sorted_json(&body)).into_response()
}

pub fn no_content() -> Response {
    StatusCode::NO_CONTENT.into_response()
}
