//! Parses and validates the parameters of the history API.

use cairn_gateway_core::audit::AuditSubject;
use cairn_gateway_core::gate::history::check_not_in_future;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::bucket_name::parse_history_point;
use cairn_gateway_protocol::error::{S3Error, invalid_argument};
use cairn_gateway_protocol::operation::MAX_KEY_LEN;
use cairn_storage_api::meta::history::HistoryPoint;
use serde::de::DeserializeOwned;

/// Reads the request's JSON body. `expected_fields` shows the expected fields in the error message.
pub async fn read_json_body<T: DeserializeOwned>(
    gateway: &Gateway,
    request: &mut GatewayRequest,
    expected_fields: &str,
) -> Result<T, S3Error> {
    let document = request.read_verified_body(gateway).await?;
    serde_json::from_slice(&document)
        .map_err(|error| invalid_argument(format!("The body must be JSON, {expected_fields}: {error}.")))
}

/// Parses the POINT in the parameter `name`, and records it in the audit line.
pub fn parse_and_audit_history_point(
    request: &GatewayRequest,
    name: &str,
    text: &str,
) -> Result<HistoryPoint, S3Error> {
    let point = parse_history_point(text).ok_or_else(|| {
        invalid_argument(format!("`{name}` must be now, the name of a snapshot, or a time such as 20261227T101500Z."))
    })?;
    if point != HistoryPoint::Now {
        request.trail.record_subject(AuditSubject::Snapshot, text);
    }
    check_not_in_future(&point).map(|()| point)
}

/// Parses the optional query parameter `name` as a positive number.
pub fn parse_count_parameter(request: &GatewayRequest, name: &str) -> Result<Option<u32>, S3Error> {
    match request.query.get(name).filter(|value| !value.is_empty()).map(str::parse::<u32>) {
        None => Ok(None),
        Some(Ok(count @ 1..)) => Ok(Some(count)),
        Some(_) => Err(invalid_argument(format!("`{name}` must be a positive number."))),
    }
}

/// Checks that the parameter `name`, an object key or a part of one, is not longer than a key.
pub fn check_key_len(name: &str, key: &str) -> Result<(), S3Error> {
    match key.len() <= MAX_KEY_LEN {
        true => Ok(()),
        false => Err(invalid_argument(format!("`{name}` must not be longer than {MAX_KEY_LEN} bytes."))),
    }
}
