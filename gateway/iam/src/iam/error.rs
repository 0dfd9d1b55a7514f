//! Error responses in the format of IAM and STS.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;

use super::api::Api;

/// Maps an S3 or admin API error code to its IAM and STS equivalent.
pub(super) fn code(code: Code) -> Code {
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
pub fn error(api: &Api, error: &S3Error, request_id: &str) -> (Code, Document) {
    let code = code(error.code);
    let kind = if code.status().is_server_error() { "Receiver" } else { "Sender" };
    let mut document = Document::within("ErrorResponse", api.namespace);
    document.open("Error").text("Type", kind).text("Code", code.as_str()).text("Message", error.message()).close();
    document.text("RequestId", request_id);
    (code, document)
}
