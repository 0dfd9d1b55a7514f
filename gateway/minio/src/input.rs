//! The input of a MinIO admin API handler, with helpers for parameters and lookups.

use std::fmt::Display;

use cairn_gateway_core::gate::AdminReach;
use cairn_gateway_core::identity::{CallerIdentity, is_usable_access_key};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{IamGroup, MAX_IDENTITY_NAME_LEN, UserRecord, UserRights};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The minimum length of a secret key, in bytes, as in MinIO.
const MIN_SECRET_LEN: usize = 8;

#[derive(Clone, Copy)]
pub(super) struct MinioCallInput<'a> {
    pub caller: &'a CallerIdentity,
    /// The access key that signed the request.
    pub access_key: &'a str,
    pub params: &'a RequestParams,
    pub body: &'a [u8],
    pub table: &'a UserTable,
    pub reach: AdminReach,
}

impl<'a> MinioCallInput<'a> {
    /// Returns a required parameter, limited to the maximum length of a name.
    pub fn required_param(&self, name: &str) -> Result<&'a str, S3Error> {
        match self.params.get(name) {
            None | Some("") => Err(minio_invalid_argument(format!("The parameter {name} is required."))),
            Some(value) if value.len() > MAX_IDENTITY_NAME_LEN => Err(minio_invalid_argument(format!(
                "The parameter {name} is too long. The limit is {MAX_IDENTITY_NAME_LEN} bytes."
            ))),
            Some(value) => Ok(value),
        }
    }

    /// Returns all non-empty values of a repeated query parameter.
    pub fn repeated_param(&self, name: &str) -> Vec<&'a str> {
        let values = self.params.0.iter().filter(|(key, value)| key == name && !value.is_empty());
        values.map(|(_, value)| value.as_str()).collect()
    }

    /// Returns whether the `status` parameter requests disabling.
    pub fn requests_disabling(&self) -> Result<bool, S3Error> {
        parse_status_as_disabled(self.required_param("status")?)
    }

    /// Parses the JSON body. Null fields count as absent, because some clients send every field.
    pub fn parse_json_body<T: DeserializeOwned>(&self) -> Result<T, S3Error> {
        // The parser's message is not passed on: it may quote the body, including a secret.
        let malformed = |error: serde_json::Error| {
            let location = match error.line() {
                0 => String::new(),
                line => format!(", at line {line}, column {}", error.column()),
            };
            let message = format!("The JSON you provided has an incorrect format{location}.");
            S3Error::with_message(Code::XMinioAdminConfigBadJSON, message)
        };
        let mut body: Value = serde_json::from_slice(self.body).map_err(malformed)?;
        if let Value::Object(fields) = &mut body {
            fields.retain(|_, value| !value.is_null());
        }
        serde_json::from_value(body).map_err(malformed)
    }

    /// Finds a user by name, excluding root.
    pub fn require_non_root_user(&self, name: &str) -> Result<&'a UserRecord, S3Error> {
        let lookup = self.table.users.binary_search_by(|user| user.name.as_str().cmp(name));
        let user = lookup.ok().and_then(|index| self.table.users.get(index)).filter(|user| !user.root);
        user.ok_or_else(|| Code::XMinioAdminNoSuchUser.into())
    }

    /// Finds a user by name. The caller is also found by an empty name, by the access key that signed the request, or
    /// by the access key in the caller's user record.
    ///
    /// # Errors
    /// `AccessDenied` for another user if the caller may only access their own resources.
    pub fn find_user_or_caller(&self, name: &str) -> Result<&'a UserRecord, S3Error> {
        let is_caller = |user: &&UserRecord| {
            let names = ["", self.access_key, &user.access_key, &user.name];
            user.id == self.caller.id && names.contains(&name)
        };
        let lookup = self
            .require_non_root_user(name)
            .or_else(|not_found| self.table.users.iter().find(is_caller).ok_or(not_found));
        match (self.reach, lookup) {
            // Do not reveal whether another user exists.
            (AdminReach::Own, Ok(user)) if user.id != self.caller.id => Err(Code::AccessDenied.into()),
            (AdminReach::Own, Err(_)) => Err(Code::AccessDenied.into()),
            (_, lookup) => lookup,
        }
    }

    /// Returns a user's policies and status.
    pub fn user_rights(&self, user: &UserRecord) -> Option<&'a UserRights> {
        let lookup = self.table.rights.binary_search_by_key(&user.id, |(id, _)| *id);
        lookup.ok().and_then(|index| self.table.rights.get(index)).map(|(_, rights)| rights)
    }

    /// Returns the names of the policies that are attached to a user.
    pub fn attached_policies(&self, user: &UserRecord) -> &'a [String] {
        self.user_rights(user).map(|rights| rights.policies.as_slice()).unwrap_or_default()
    }

    pub fn require_group(&self, name: &str) -> Result<&'a IamGroup, S3Error> {
        self.table.groups.iter().find(|group| group.name == name).ok_or_else(|| Code::XMinioAdminNoSuchGroup.into())
    }
}

/// Parses a MinIO status. An empty status means `enabled`.
pub(super) fn parse_status_as_disabled(status: &str) -> Result<bool, S3Error> {
    match status {
        "" | "enabled" | "on" => Ok(false),
        "disabled" | "off" => Ok(true),
        _ => Err(minio_invalid_argument("The status must be enabled or disabled.")),
    }
}

pub(super) fn status_name(is_disabled: bool) -> &'static str {
    if is_disabled { "disabled" } else { "enabled" }
}

/// Validates an access key chosen by a client. With a slash, the paths of Cairn's admin API could not name it.
pub(super) fn validate_access_key(access_key: &str) -> Result<&str, S3Error> {
    if access_key.len() < 3 || access_key.contains('/') || !is_usable_access_key(access_key) {
        return Err(minio_invalid_argument(
            "An access key must have 3 to 128 bytes, no slash, no control characters and no space at either end, and \
             must not begin with \"no key: \".",
        ));
    }
    Ok(access_key)
}

/// Validates a secret key chosen by a client.
pub(super) fn validate_secret_key(secret_key: &str) -> Result<&str, S3Error> {
    let is_long_enough = (MIN_SECRET_LEN..=MAX_IDENTITY_NAME_LEN).contains(&secret_key.len());
    match is_long_enough && !secret_key.chars().any(char::is_control) {
        true => Ok(secret_key),
        false => {
            Err(S3Error::with_message(Code::XMinioAdminInvalidSecretKey, "A secret key must have 8 to 128 characters."))
        }
    }
}

/// Builds a JSON object from serialized values. For large objects, a `Value` tree would take many times more memory.
pub(super) fn json_object<'a>(fields: impl Iterator<Item = (&'a str, impl Display)>) -> String {
    let fields: Vec<String> = fields.map(|(name, value)| format!("{}:{value}", json!(name))).collect();
    format!("{{{}}}", fields.join(","))
}

pub(super) fn minio_invalid_argument(message: impl Into<String>) -> S3Error {
    S3Error::with_message(Code::XMinioAdminInvalidArgument, message)
}

/// Truncates client input for an error message, so that the response size does not depend on the request.
pub(super) fn truncate_for_message(text: &str) -> &str {
    text.char_indices().nth(128).map_or(text, |(end, _)| &text[..end])
}
