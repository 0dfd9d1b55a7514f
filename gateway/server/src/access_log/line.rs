//! Formats one line of a server access log. Does no I/O.
//!
//! Source: S3 User Guide, "Amazon S3 server access log format".

use std::fmt::Write;

use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::SignatureFacts;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::operation::{Operation as O, ResourceLevel};
use cairn_gateway_protocol::origin::ClientOrigin;
use cairn_gateway_protocol::table::OperationSpec;
use cairn_gateway_protocol::url_encoding::push_url_encoded;
use http::{HeaderValue, Method, Uri};
use time::OffsetDateTime;
use time::macros::format_description;

/// Maximum length of a client-supplied value in bytes.
const MAX_VALUE_LEN: usize = 4 << 10;

/// Query parameters whose values are logged. All others are masked, because they may be signatures, tokens or keys.
const LOGGED_PARAMETERS: &[&str] = &[
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "key-marker",
    "list-type",
    "marker",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "partNumber",
    "prefix",
    "start-after",
    "uploadId",
    "upload-id-marker",
    "version-id-marker",
    "versionId",
    "x-id",
];

/// The fields of an access log line that are known when a request starts or once it has been authenticated.
pub struct LoggedRequest {
    pub row: &'static OperationSpec,
    pub method: Method,
    pub uri: Uri,
    pub protocol: http::Version,
    pub bucket: String,
    pub key: String,
    pub origin: Option<ClientOrigin>,
    pub referer: Option<HeaderValue>,
    pub user_agent: Option<HeaderValue>,
    pub host: Option<HeaderValue>,
    pub caller: Option<Caller>,
    pub signature: Option<SignatureFacts>,
}

/// The fields of an access log line that are known when a request ends. The response fields stay empty if the client
/// disconnected first.
#[derive(Debug, Default)]
pub struct LoggedOutcome {
    pub id: String,
    pub host_id: String,
    /// Start time of the request in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub status: Option<u16>,
    pub error: Option<Code>,
    /// Response body bytes sent.
    pub sent: u64,
    pub object_len: Option<u64>,
    /// Total time, and time until the response started, in milliseconds.
    pub total_ms: u64,
    pub turn_around_ms: u64,
    pub version: Option<String>,
    /// Whether the request was allowed only because of an ACL.
    pub by_acl: bool,
    /// The requester, if its credentials are disabled or have expired.
    pub rejected_arn: Option<String>,
    /// The operation name, if the line describes one step of the request, such as one key of DeleteObjects or the read
    /// of a copy's source. Such a line omits the HTTP-level fields.
    pub step: Option<&'static str>,
}

/// Formats one access log line, including its line feed.
pub fn format_line(request: &LoggedRequest, outcome: &LoggedOutcome, owner: &str) -> Vec<u8> {
    let time = OffsetDateTime::from_unix_timestamp(i64::try_from(outcome.at_ms / 1000).unwrap_or(0));
    let format = format_description!("[day]/[month repr:short]/[year]:[hour]:[minute]:[second] +0000");
    let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH).format(format).unwrap_or_default();
    let header = |value: &Option<HeaderValue>| {
        value.as_ref().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    // Strip the query, because the referring page may have been loaded through a presigned URL.
    let referer = header(&request.referer).map(|url| url.split(['?', '#']).next().unwrap_or_default().to_owned());
    let mut key = String::new();
    push_url_encoded(&mut key, &request.key);
    // In DeleteObjects the version id is arbitrary client text, so it must be escaped.
    let mut version_id = String::new();
    push_url_encoded(&mut version_id, outcome.version.as_deref().unwrap_or_default());
    let unless_step = |field: String| if outcome.step.is_some() { "-".to_owned() } else { field };
    let uri = format!("{} {} {:?}", request.method, uri_with_masked_params(&request.uri), request.protocol);
    let signature = request.signature.as_ref();
    let version = match signature.map(|facts| facts.version) {
        Some("AWS") => "SigV2",
        Some(_) => "SigV4",
        None => "-",
    };
    let auth = match signature.map(|facts| facts.kind) {
        Some("REST-HEADER") => "AuthHeader",
        Some("REST-QUERY-STRING") => "QueryString",
        _ => "-",
    };
    let requester = request.caller.as_ref().map(|caller| caller.arn()).or(outcome.rejected_arn.as_deref());
    let requester = requester.filter(|arn| !arn.is_empty());
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
    let mut line = String::with_capacity(512);
    let _ = write!(
        line,
        "{owner} {} [{time}] {} {} {} {} {} {} {} {} {} {} {} {} {} {} {} {} {version} - {auth} {} {} - {}",
        request.bucket,
        request.origin.map_or_else(|| "-".to_owned(), |origin| origin.address.to_string()),
        requester.unwrap_or("-"),
        outcome.id,
        outcome.step.map_or_else(|| log_operation_name(request), str::to_owned),
        if key.is_empty() { "-" } else { &key },
        unless_step(quote_field(Some(&uri))),
        number(outcome.status.map(u64::from)),
        outcome.error.map_or("-", Code::as_str),
        unless_step(number(Some(outcome.sent).filter(|sent| *sent > 0))),
        number(outcome.object_len),
        unless_step(outcome.total_ms.to_string()),
        unless_step(outcome.turn_around_ms.to_string()),
        unless_step(quote_field(referer.as_deref())),
        unless_step(quote_field(header(&request.user_agent).as_deref())),
        if version_id.is_empty() { "-" } else { &version_id },
        outcome.host_id,
        sanitize_field(request.host.as_ref().and_then(|host| host.to_str().ok())),
        if request.origin.is_some_and(|origin| origin.secure) { "TLS" } else { "-" },
        if outcome.by_acl || matches!(request.row.operation, O::PutBucketAcl | O::PutObjectAcl) { "Yes" } else { "-" },
    );
    line.push('\n');
    line.into_bytes()
}

/// Returns the log's name for the request's operation, in the form `REST.METHOD.RESOURCE`.
fn log_operation_name(request: &LoggedRequest) -> String {
    let spec = request.row;
    let resource = match spec.operation {
        O::ListObjectVersions => "BUCKETVERSIONS",
        O::CopyObject => return "REST.COPY.OBJECT".to_owned(),
        O::UploadPartCopy => return "REST.COPY.PART".to_owned(),
        O::DeleteObjects => "MULTI_OBJECT_DELETE",
        O::UploadPart => "PART",
        O::CompleteMultipartUpload | O::AbortMultipartUpload | O::ListParts => "UPLOAD",
        O::GetObjectTagging | O::PutObjectTagging | O::DeleteObjectTagging => "OBJECT_TAGGING",
        O::PostObject => "OBJECT",
        _ if spec.subresource.is_empty() && spec.level == ResourceLevel::Object => "OBJECT",
        _ if spec.subresource.is_empty() => "BUCKET",
        _ => return format!("REST.{}.{}", request.method, spec.subresource.to_ascii_uppercase().replace('-', "_")),
    };
    format!("REST.{}.{resource}", request.method)
}

/// Returns the request target as sent, with potentially secret parameter values masked.
fn uri_with_masked_params(uri: &Uri) -> String {
    let Some(query) = uri.query() else { return uri.path().to_owned() };
    let pairs = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, value)) if !value.is_empty() && !LOGGED_PARAMETERS.contains(&name) => format!("{name}=-"),
        _ => pair.to_owned(),
    });
    format!("{}?{}", uri.path(), pairs.collect::<Vec<_>>().join("&"))
}

/// Quotes and escapes a value so that it can end neither its field nor the line early.
fn quote_field(value: Option<&str>) -> String {
    let Some(value) = value else { return "\"-\"".to_owned() };
    let end = (0..=MAX_VALUE_LEN.min(value.len())).rev().find(|end| value.is_char_boundary(*end)).unwrap_or(0);
    let mut out = String::with_capacity(end + 2);
    out.push('"');
    for character in value[..end].chars() {
        match character {
            '"' | '\\' => {
                let _ = write!(out, "%{:02X}", u32::from(character));
            }
            control if control.is_control() => out.push(' '),
            other => out.push(other),
        }
    }
    out.push('"');
    out
}

/// Formats a value for an unquoted field: keeps only visible ASCII characters, at most as many as a host name has.
fn sanitize_field(value: Option<&str>) -> String {
    let word = value.unwrap_or("-").chars().filter(|character| character.is_ascii_graphic());
    let word: String = word.take(255).collect();
    if word.is_empty() { "-".to_owned() } else { word }
}

#[cfg(test)]
mod tests {

    use cairn_gateway_core::identity::CallerIdentity;
    use cairn_gateway_protocol::table::OPERATION_TABLE;

    use super::*;

    fn sample_request(operation: O, method: Method) -> LoggedRequest {
        LoggedRequest {
            row: OPERATION_TABLE.iter().find(|spec| spec.operation == operation).unwrap(),
            method,
            uri: Uri::default(),
            protocol: http::Version::HTTP_11,
            bucket: "b".to_owned(),
            key: "a b".to_owned(),
            origin: Some(ClientOrigin { address: [10, 0, 0, 1].into(), secure: false }),
            referer: None,
            user_agent: None,
            host: Some(HeaderValue::from_static("h")),
            caller: Some(CallerIdentity::anonymous()),
            signature: None,
        }
    }

    #[test]
    fn a_line_has_the_s3_fields_with_client_text_escaped_and_secrets_masked() {
        let request = LoggedRequest {
            uri: "/b/a%20b?X-Amz-Signatur%65=feed&versionId=1&x-amz-server-side-encryption-customer-key=food"
                .parse()
                .unwrap(),
            referer: Some(HeaderValue::from_static("http://h/page?X-Amz-Signature=beef")),
            user_agent: Some(HeaderValue::from_bytes(b"evil\" \\\" \xff agent").unwrap()),
            ..sample_request(O::GetObject, Method::GET)
        };
        let outcome = LoggedOutcome {
            id: "ID".to_owned(),
            host_id: "HOST".to_owned(),
            at_ms: 1_549_411_238_000,
            status: Some(200),
            sent: 7,
            object_len: Some(7),
            total_ms: 3,
            turn_around_ms: 2,
            ..LoggedOutcome::default()
        };
        let line = String::from_utf8(format_line(&request, &outcome, "owner")).unwrap();
        assert_eq!(
            line,
            "owner b [06/Feb/2019:00:00:38 +0000] 10.0.0.1 - ID REST.GET.OBJECT a%20b \
             \"GET /b/a%20b?X-Amz-Signatur%65=-&versionId=1&x-amz-server-side-encryption-customer-key=- HTTP/1.1\" 200 - \
             7 7 3 2 \"http://h/page\" \"evil%22 %5C%22 \u{fffd} agent\" - HOST - - - h - - -\n"
        );
    }

    #[test]
    fn operations_have_the_names_of_s3() {
        for (operation, method, name) in [
            (O::PutObject, Method::PUT, "REST.PUT.OBJECT"),
            (O::ListObjectsV2, Method::GET, "REST.GET.BUCKET"),
            (O::CreateMultipartUpload, Method::POST, "REST.POST.UPLOADS"),
            (O::GetBucketVersioning, Method::GET, "REST.GET.VERSIONING"),
            (O::CopyObject, Method::PUT, "REST.COPY.OBJECT"),
        ] {
            assert_eq!(super::log_operation_name(&sample_request(operation, method)), name);
        }
    }
}
