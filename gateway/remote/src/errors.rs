//! Classifies a failed request to a store, refining the general rules for HTTP with S3's error codes.
//!
//! Source: AWS SDKs and Tools Reference Guide, "Retry behavior"; Amazon S3 API Reference, "Error responses".

use cairn_gateway_outbound::CallFailureKind;
use http::StatusCode;

use crate::idle::TransferStalled;
use crate::response::ErrorResponse;

const THROTTLING_CODES: &[&str] = &[
    "SlowDown",
    "Throttling",
    "ThrottlingException",
    "ThrottledException",
    "RequestThrottled",
    "RequestThrottledException",
    "TooManyRequestsException",
    "RequestLimitExceeded",
    "BandwidthLimitExceeded",
];

/// Client errors that are caused by the network or by a concurrent request.
const TRANSIENT_CODES: &[&str] = &[
    "RequestTimeout",
    "RequestTimeoutException",
    "PriorRequestNotComplete",
    "IncompleteBody",
    "BadDigest",
    "OperationAborted",
    "ConditionalRequestConflict",
];

/// Parts of the codes of those 400 errors that concern the credentials or the bucket, and not the request.
const SETUP_CODE_PARTS: &[&str] =
    &["Token", "Authorization", "Expired", "Region", "Location", "Bucket", "Quota", "KMS"];

/// Classifies an error. A local error, which is neither a response nor a failed connection, needs the operator.
fn failure_kind(error: &anyhow::Error) -> CallFailureKind {
    let Some(ErrorResponse { status, code, concerns_destination, .. }) = error.downcast_ref() else {
        return match is_transport_error(error) {
            true => CallFailureKind::from_transport_error(error.as_ref()),
            false => CallFailureKind::Misconfigured,
        };
    };
    // An error without an S3 code may come from a proxy, or from a web server at the wrong address.
    let has_s3_code = *code != status.to_string();
    let concerns_setup = *concerns_destination || SETUP_CODE_PARTS.iter().any(|part| code.contains(part));
    match *status {
        StatusCode::TOO_MANY_REQUESTS => CallFailureKind::Throttled,
        _ if THROTTLING_CODES.contains(&code.as_str()) => CallFailureKind::Throttled,
        // S3 responds with 501 to a header that it does not support, and the key and metadata are part of the head.
        StatusCode::NOT_IMPLEMENTED | StatusCode::URI_TOO_LONG | StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => {
            CallFailureKind::Refused
        }
        _ if TRANSIENT_CODES.contains(&code.as_str()) => CallFailureKind::Temporary,
        StatusCode::BAD_REQUEST | StatusCode::METHOD_NOT_ALLOWED if has_s3_code && !concerns_setup => {
            CallFailureKind::Refused
        }
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => CallFailureKind::Misconfigured,
        status => CallFailureKind::from_status(status),
    }
}

/// Returns whether the store rejected a request for exceeding its rate limit: 429, or a code such as S3's `SlowDown`.
pub fn is_throttled(error: &anyhow::Error) -> bool {
    failure_kind(error) == CallFailureKind::Throttled
}

/// Returns whether the connection failed or stalled. The store may have carried out the request, or may yet do so.
pub fn is_transport_error(error: &anyhow::Error) -> bool {
    error.is::<reqwest::Error>() || error.is::<TransferStalled>()
}

/// Returns whether the same request may succeed in a moment.
pub fn is_transient(error: &anyhow::Error) -> bool {
    failure_kind(error).is_temporary()
}

/// Returns whether the store rejected the request for its key, headers or size, and would do so again.
pub fn is_permanent(error: &anyhow::Error) -> bool {
    failure_kind(error) == CallFailureKind::Refused
}

#[cfg(test)]
mod tests {
    use cairn_gateway_protocol::error::{Code, S3Error};
    use http::HeaderMap;

    use super::*;

    #[test]
    fn an_error_is_transient_permanent_or_left_to_the_operator() {
        let transient = (true, false);
        let permanent = (false, true);
        let neither = (false, false);
        for (status, code, message, expected) in [
            (400, "RequestTimeout", "", transient),
            (400, "Throttling", "", transient),
            (408, "", "", transient),
            (409, "ConditionalRequestConflict", "", transient),
            (502, "", "", transient),
            (501, "NotImplemented", "", permanent),
            (400, "XMinioInvalidObjectName", "", permanent),
            (413, "", "", permanent),
            (400, "", "", neither),
            (400, "ExpiredToken", "", neither),
            (400, "XMinioAdminBucketQuotaExceeded", "", neither),
            (400, "InvalidRequest", "Destination bucket must have versioning enabled.", neither),
            (403, "AccessDenied", "", neither),
            (507, "XMinioStorageFull", "", neither),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
            let status = StatusCode::from_u16(status).unwrap();
            let error = ErrorResponse::parse(status, &HeaderMap::new(), body.as_bytes()).0.into();
            assert_eq!((is_transient(&error), is_permanent(&error)), expected, "{status} {code}");
        }
    }

    #[test]
    fn an_error_that_is_marked_as_the_destinations_is_not_permanent_whatever_its_text() {
        let marked =
            S3Error::with_message(Code::InvalidRequest, "").mark_destination_error().headers.into_iter().collect();
        let results = [marked, HeaderMap::new()].map(|headers| {
            let body = b"<Error><Code>InvalidRequest</Code></Error>";
            is_permanent(&ErrorResponse::parse(StatusCode::BAD_REQUEST, &headers, body).0.into())
        });
        assert_eq!(results, [false, true]);
    }
}
