//! The `response-*` parameters of GetObject and HeadObject, which override headers of the response.
//!
//! S3 refuses them from anonymous callers, who could otherwise link to a public text file as a page. MinIO's
//! applications put a file name into public links, so `minio-defaults` lets anyone override the disposition. An
//! anonymous request can still neither change an object's type, nor have a browser display a stored attachment.
//!
//! Source: Amazon S3 API Reference, GetObject and HeadObject.

use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::attributes::{self, DISPOSITION_OVERRIDE, RESPONSE_OVERRIDES};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use http::HeaderMap;
use http::header::CONTENT_DISPOSITION;

const ANONYMOUS_OVERRIDE_MESSAGE: &str = "Request specific response headers cannot be used for anonymous GET requests.";

/// A request's overrides, which its caller may use.
pub(super) struct HeaderOverrides<'a> {
    query: &'a RequestParams,
    is_anonymous: bool,
    minio_defaults: bool,
}

impl<'a> HeaderOverrides<'a> {
    /// Checks that the caller may use the request's overrides.
    ///
    /// # Errors
    /// `InvalidRequest`.
    pub(super) fn from_request(request: &'a GatewayRequest, minio_defaults: bool) -> Result<Self, S3Error> {
        let is_anonymous = request.caller.is_anonymous();
        let is_refused = |name: &str| request.query.has(name) && !(minio_defaults && name == DISPOSITION_OVERRIDE);
        if is_anonymous && RESPONSE_OVERRIDES.iter().any(|(name, _)| is_refused(name)) {
            return Err(S3Error::with_message(Code::InvalidRequest, ANONYMOUS_OVERRIDE_MESSAGE));
        }
        Ok(Self { query: &request.query, is_anonymous, minio_defaults })
    }

    /// Overrides `headers`, which hold the object's stored metadata.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid header value. `InvalidRequest` if an anonymous caller would display an
    /// attachment.
    pub(super) fn apply(&self, headers: &mut HeaderMap) -> Result<(), S3Error> {
        if self.is_anonymous
            && let Some(requested) = self.query.get(DISPOSITION_OVERRIDE)
            && let Some(stored) = headers.get(CONTENT_DISPOSITION)
            && !may_replace_anonymously(stored.as_bytes(), requested.as_bytes())
        {
            let problem = format!(
                "This object is stored as an attachment, so in an anonymous request {DISPOSITION_OVERRIDE} must be \
                 attachment too. Presign the URL to display the object."
            );
            return Err(S3Error::with_message(Code::InvalidRequest, problem));
        }
        match self.minio_defaults {
            true => attributes::override_headers_as_minio(self.query, headers),
            false => attributes::override_headers(self.query, headers),
        }
    }
}

/// Returns whether browsers display an object with the `requested` disposition only if they do with the `stored` one.
/// They disagree about unknown and malformed types, so such a type counts as a download if it is stored, and as a page
/// if it is requested.
fn may_replace_anonymously(stored: &[u8], requested: &[u8]) -> bool {
    let has_type = |disposition: &[u8], expected: &[u8]| {
        let disposition_type = disposition.split(|byte| *byte == b';').next().unwrap_or_default();
        disposition_type.trim_ascii().eq_ignore_ascii_case(expected)
    };
    has_type(stored, b"inline") || has_type(requested, b"attachment")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_attachment_replaces_a_disposition_that_is_not_inline() {
        let downloads = ["attachment", " ATTACHMENT ; filename=a"];
        let pages = ["inline", "Inline; filename=a"];
        let unclear =
            ["", "filename=a", "attachment filename=a", "\"attachment\"", "attachment, inline", "; attachment"];
        for stored in downloads.iter().chain(&pages).chain(&unclear) {
            for requested in downloads.iter().chain(&pages).chain(&unclear) {
                let is_allowed = may_replace_anonymously(stored.as_bytes(), requested.as_bytes());
                assert_eq!(is_allowed, pages.contains(stored) || downloads.contains(requested), "{stored} {requested}");
            }
        }
    }
}
