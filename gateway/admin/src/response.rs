//! The responses of Cairn's own APIs.

use axum::body::Body;
use axum::response::IntoResponse;
use cairn_gateway_admin_types::call::encode;
use http::{Response, StatusCode, header};
use serde::Serialize;

pub(crate) fn json_response(body: impl Serialize) -> Response<Body> {
    ([(header::CONTENT_TYPE, "application/json")], encode(&body)).into_response()
}

pub(crate) fn no_content() -> Response<Body> {
    StatusCode::NO_CONTENT.into_response()
}
