//! Error responses in the format of IAM and STS.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;

use super::api::QueryApi;

/// Maps an S3 or admin API error code to its IAM and STS equivalent.
pub(super) fn to_iam_error_code(code: Code) -> Code {
    match code {
        Code::InvalidAccessKeyId | Code::InvalidToken => Code::InvalidClientTokenId,
        Code::AuthorizationHeaderMalformed
        | Code::AuthorizationQueryParametersError
        | Code::RequestTimeTooSkewed
        | Code::XAmzContentSHA256Mismatch => Code::SignatureDoesNotMatch,
        Code::NoSuchUser => Code::NoSuchEntity,
        Code::UserAlreadyExists => Code::EntityAlreadyExists,
        Code::UserHasBuckets => Code::DeleteConflict,
        Code::InvalidArgument | Code::MaxMessageLengthExceeded => Code::ValidationError,
        Code::InternalError => Code::ServiceFailure,
        Code::SlowDown => Code::Throttling,
        code => code,
    }
}

/// Returns the mapped error code and the error document.
pub fn render_error(api: &QueryApi, error: &S3Error, request_id: &str) -> (Code, XmlDocument) {
    let code = to_iam_error_code(error.code);
    let kind = if code.status().is_server_error() { "Receiver" } else { "Sender" };
    let mut document = XmlDocument::with_namespace("ErrorResponse", api.namespace);
    document
        .open("Error")
        .text_element("Type", kind)
        .text_element("Code", code.as_str())
        .text_element("Message", error.message())
        .close();
    document.text_element("RequestId", request_id);
    (code, document)
}
