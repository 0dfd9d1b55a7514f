//! Error responses in the format of MinIO's admin API: JSON with S3's element names.

use cairn_gateway_protocol::error::{Code, S3Error};
use http::StatusCode;
use serde_json::json;

/// Maps an S3 or admin API error code to its MinIO equivalent.
fn to_minio_error_code(code: Code) -> Code {
    match code {
        Code::NoSuchUser => Code::XMinioAdminNoSuchUser,
        Code::InvalidArgument => Code::XMinioAdminInvalidArgument,
        code => code,
    }
}

/// Returns the HTTP status and the error document.
pub fn render_error(error: &S3Error, resource: &str, request_id: &str, host_id: &str) -> (StatusCode, String) {
    let code = to_minio_error_code(error.code);
    // `mc` compares this text.
    let message = if code == Code::AccessDenied { "Access Denied." } else { error.message() };
    let document = json!({
        "Code": code.as_str(),
        "Message": message,
        "Resource": resource,
        "RequestId": request_id,
        "HostId": host_id,
    });
    (code.status(), document.to_string())
}
