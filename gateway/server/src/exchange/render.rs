//! Renders errors in the format that each kind of client expects.

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_admin_types::call;
use cairn_gateway_iam::iam::{self, QueryApi};
use cairn_gateway_minio as minio;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{self, XmlDocument};
use http::{HeaderValue, Response, StatusCode, header};
use hyper::ext::ReasonPhrase;

use crate::header_case::HeaderCase;

/// The format of an error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorFormat {
    /// For S3 clients.
    Xml,
    /// For clients of the admin API.
    Json,
    /// For IAM and STS clients.
    Query(&'static QueryApi),
    /// For S3 Control clients.
    Control,
    /// For clients of MinIO's admin API.
    Minio,
    /// For website visitors.
    Html,
}

/// Builds the response for an error. `NotModified` has no body, as HTTP requires.
pub(crate) fn error_response(
    error: &S3Error,
    format: ErrorFormat,
    resource: &str,
    request_id: &str,
    host_id: &str,
) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = error.code.status();
    if error.code != Code::NotModified {
        let (body, content_type) = match format {
            ErrorFormat::Xml => (xml::error_document(error, resource, request_id, host_id).finish(), xml::CONTENT_TYPE),
            ErrorFormat::Json => (json_error_body(error, request_id), HeaderValue::from_static("application/json")),
            ErrorFormat::Html => {
                (html_error_body(error, request_id, host_id), HeaderValue::from_static("text/html; charset=utf-8"))
            }
            ErrorFormat::Control => {
                let mut document = xml::XmlDocument::with_namespace("ErrorResponse", xml::CONTROL_NAMESPACE);
                document
                    .open("Error")
                    .text_element("Code", error.code.as_str())
                    .text_element("Message", error.message())
                    .close();
                document.text_element("RequestId", request_id).text_element("HostId", host_id);
                (document.finish(), xml::CONTENT_TYPE)
            }
            ErrorFormat::Minio => {
                let (status, body) = minio::render_error(error, resource, request_id, host_id);
                *response.status_mut() = status;
                (body, HeaderValue::from_static("application/json"))
            }
            ErrorFormat::Query(api) => {
                let (code, document) = iam::render_error(api, error, request_id);
                *response.status_mut() = code.status();
                (document.finish(), xml::CONTENT_TYPE)
            }
        };
        *response.body_mut() = Body::from(body);
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    }
    if response.status() == StatusCode::RANGE_NOT_SATISFIABLE {
        // S3 keeps the wording of RFC 2616.
        response.extensions_mut().insert(ReasonPhrase::from_static(b"Requested Range Not Satisfiable"));
    }
    for (name, value) in &error.headers {
        response.headers_mut().append(name, value.clone());
    }
    response
}

/// Returns a whole HTTP/1.1 response, after which the connection closes, for a request that could not be parsed.
pub(crate) fn raw_error_response(error: &S3Error, request_id: &str, host_id: &str, header_case: HeaderCase) -> Bytes {
    let body = xml::error_document(error, "/", request_id, host_id).finish();
    let headers = [
        ("content-type", "application/xml"),
        ("x-amz-request-id", request_id),
        ("x-amz-id-2", host_id),
        ("server", "Cairn"),
        ("connection", "close"),
        ("content-length", &body.len().to_string()),
    ];
    let lines = headers.map(|(name, value)| format!("{}: {value}\r\n", header_case.format_header_name(name)));
    format!("HTTP/1.1 {}\r\n{}\r\n{body}", error.code.status(), lines.concat()).into()
}

/// Renders an HTML page with the same information as the XML error.
fn html_error_body(error: &S3Error, request_id: &str, host_id: &str) -> String {
    let status = error.code.status().to_string();
    let mut page = XmlDocument::without_namespace("html");
    page.open("head").text_element("title", &status).close().open("body").text_element("h1", &status).open("ul");
    let code_and_message = [("Code", error.code.as_str()), ("Message", error.message())];
    let details = error.details.iter().map(|(name, value)| (*name, value.as_str()));
    for (name, value) in
        code_and_message.into_iter().chain(details).chain([("RequestId", request_id), ("HostId", host_id)])
    {
        page.text_element("li", &format!("{name}: {value}"));
    }
    page.finish_without_prolog()
}

/// Renders a JSON error. It includes the details, as XML does, because clients learn the region from them.
fn json_error_body(error: &S3Error, id: &str) -> String {
    let details = error.details.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
    let [code, message, request_id] = [error.code.as_str(), error.message(), id].map(str::to_owned);
    call::to_sorted_json(&call::AdminErrorBody { code, message, request_id, details })
}

#[cfg(test)]
mod tests {

    use http_body::Body as _;

    use super::*;

    #[test]
    fn not_modified_has_headers_and_no_body() {
        let etag = S3Error::new(Code::NotModified).with_header(header::ETAG, HeaderValue::from_static("\"e\""));
        let response = error_response(&etag, ErrorFormat::Xml, "/b/k", "ID", "HOST");
        assert_eq!(response.status(), StatusCode::NOT_MODIFIED);
        assert_eq!(response.headers().get(header::ETAG).unwrap(), "\"e\"");
        assert!(response.body().is_end_stream() && !response.headers().contains_key(header::CONTENT_TYPE));
    }

    #[test]
    fn details_appear_in_both_xml_and_json() {
        let wrong = S3Error::new(Code::AuthorizationHeaderMalformed).with_detail("Region", "eu-1");
        let response = raw_error_response(&wrong, "ID", "HOST", HeaderCase::Aws);
        assert!(String::from_utf8_lossy(&response).contains("<Region>eu-1</Region>"));
        let parsed: serde_json::Value = serde_json::from_str(&json_error_body(&wrong, "ID")).unwrap();
        assert_eq!(parsed["details"], serde_json::json!({ "Region": "eu-1" }));
        assert!(!json_error_body(&S3Error::new(Code::AccessDenied), "ID").contains("details"));
    }

    #[test]
    fn errors_are_rendered_in_the_clients_format() {
        let denied = S3Error::new(Code::AccessDenied);
        let xml = error_response(&denied, ErrorFormat::Xml, "/b", "ID", "HOST");
        assert_eq!(xml.headers().get(header::CONTENT_TYPE).unwrap(), "application/xml");
        let json = error_response(&denied, ErrorFormat::Json, "/b", "ID", "HOST");
        assert_eq!(json.headers().get(header::CONTENT_TYPE).unwrap(), "application/json");
        assert_eq!(json.status(), StatusCode::FORBIDDEN);
        let page = html_error_body(&S3Error::new(Code::NoSuchKey).with_detail("Key", "<script>"), "ID", "HOST");
        assert!(page.contains("<h1>404 Not Found</h1>") && page.contains("<li>Key: &lt;script&gt;</li>"), "{page}");
    }
}
