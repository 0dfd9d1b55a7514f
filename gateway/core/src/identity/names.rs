//! The rules for the names and paths of IAM groups, roles and policies.

use cairn_gateway_policy::names::{escape_entity_name, is_valid_entity_name};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::MAX_IAM_PATH_LEN;

/// Validates the name of a new entity.
pub fn validate_entity_name(name: &str) -> Result<String, S3Error> {
    if !is_valid_entity_name(name) {
        let message = "A name must consist of 1 to 128 letters, digits and +=,.@_- characters.";
        return Err(S3Error::with_message(Code::InvalidArgument, message));
    }
    Ok(name.to_owned())
}

/// Validates the name of a new policy. If it could be the name of a group, the error names that group's policy.
pub fn validate_policy_name(name: &str) -> Result<String, S3Error> {
    validate_entity_name(name).map_err(|error| match validate_entity_name(&escape_entity_name(name)) {
        Ok(escaped) => {
            let hint = format!("For an LDAP or OpenID Connect group of this name, name the policy {escaped}.");
            S3Error::with_message(error.code, format!("{} {hint}", error.message()))
        }
        Err(_) => error,
    })
}

/// Validates the path of an entity.
pub fn validate_entity_path(path: &str) -> Result<String, S3Error> {
    let is_path = path.starts_with('/') && path.ends_with('/') && path != "//";
    if !is_path || path.len() > MAX_IAM_PATH_LEN || !path.bytes().all(|byte| byte.is_ascii_graphic()) {
        let message =
            "A path must begin and end with /, and have up to 512 printable ASCII characters, without spaces.";
        return Err(S3Error::with_message(Code::InvalidArgument, message));
    }
    Ok(path.to_owned())
}
