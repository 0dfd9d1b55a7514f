//! S3 operation handlers, one per file.

mod acl;
pub mod as_owner;
pub mod bucket;
mod configurations;
pub mod deferred;
mod deprecated;
pub mod dispatch;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
pub mod inventory;
pub mod listener;
pub mod multipart;
pub mod object;
mod setting;
pub mod token;

use axum::body::Body;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_base::types::UserId;
use http::{Response, StatusCode};

/// Writes `<name><ID>…</ID><DisplayName>…</DisplayName></name>`: an `Owner` or an `Initiator`.
pub fn write_user(document: &mut XmlDocument, name: &'static str, id: UserId, display_name: &str) {
    document.open(name).hex_id_element("ID", id.0).text_element("DisplayName", display_name).close();
}

fn no_content() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}
