//! The input of a MinIO admin API handler, with helpers for parameters and lookups.

use std::fmt::Display;

use cairn_gateway_core::gate::Reach;
use cairn_gateway_core::identity::Identity;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{Group, MAX_IDENTITY_NAME_LEN, UserRecord, UserRights};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The minimum length of a secret key, in bytes, as in MinIO.
const MIN_SECRET_LEN: usize = 8;

#[derive(Clone, Copy)]
pub(super) struct CallInput<'a> {
    pub caller: &'a Identity,
    /// The access key that signed the request.
    pub access_key: &'a str,
    pub params: &'a Params,
    pub body: &'a [u8],
    pub table: &'a UserTable,
    pub reach: Reach,
}

impl<'a> CallInput<'a> {
    /// Returns a required parameter, limited to the maximum length of a name.
    pub fn text(&self, name: &str) -> Result<&'a str, S3Error> {
        match self.params.get(name) {
            None | Some("") => Err(invalid(format!("The parameter {name} is required."))),
            Some(value) if value.len() > MAX_IDENTITY_NAME_LEN => {
                Err(invalid(format!("The parameter {name} is too long. The limit is {MAX_IDENTITY_NAME_LEN} bytes.")))
            }
            Some(value) => Ok(value),
        }
    }

    /// Returns all non-empty values of a repeated query parameter.
    pub fn all(&self, name: &str) -> Vec<&'a str> {
        let values = self.params.0.iter().filter(|(key, value)| key == name && !value.is_empty());
        values.map(|(_, value)| value.as_str()).collect()
    }

    /// Returns whether the `status` parameter requests disabling.
    pub fn is_to_be_disabled(&self) -> Result<bool, S3Error> {
        is_disabled(self.text("status")?)
    }

    /// Parses the JSON body. Null fields count as absent, because some clients send every field.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, S3Error> {
        // The parser's message is not passed on: it may quote the body, including a secret.
        let malformed = |fault: serde_json::Error| {
            let place = match fault.line() {
                0 => String::new(),
                line => format!(", at line {line}, column {}", fault.column()),
            };
            let problem = format!("The JSON you provided has an incorrect format{place}.");
            S3Error::with(Code::XMinioAdminConfigBadJSON, problem)
        };
        let mut body: Value = serde_json::from_slice(self.body).map_err(malformed)?;
        if let Value::Object(fields) = &mut body {
            fields.retain(|_, value| !value.is_null());
        }
        serde_json::from_value(body).map_err(malformed)
    }

    /// Finds a user by name, excluding root.
    pub fn user(&self, name: &str) -> Result<&'a UserRecord, S3Error> {
        let found = self.table.users.binary_search_by(|user| user.name.as_str().cmp(name));
        let user = found.ok().and_then(|at| self.table.users.get(at)).filter(|user| !user.root);
        user.ok_or_else(|| Code::XMinioAdminNoSuchUser.into())
    }

    /// Finds a user by name. The caller is also found by an empty name, by the access key that signed the request, or
    /// by the access key in the caller's user record.
    ///
    /// # Errors
    /// `AccessDenied` for another user if the caller may only access their own resources.
    pub fn user_or_caller(&self, name: &str) -> Result<&'a UserRecord, S3Error> {
        let is_caller = |user: &&UserRecord| {
            let names = ["", self.access_key, &user.access_key, &user.name];
            user.id == self.caller.id && names.contains(&name)
        };
        let found = self.user(name).or_else(|missing| self.table.users.iter().find(is_caller).ok_or(missing));
        match (self.reach, found) {
            // Do not reveal whether another user exists.
            (Reach::Own, Ok(user)) if user.id != self.caller.id => Err(Code::AccessDenied.into()),
            (Reach::Own, Err(_)) => Err(Code::AccessDenied.into()),
            (_, found) => found,
        }
    }

    /// Returns a user's policies and status.
    pub fn rights(&self, user: &UserRecord) -> Option<&'a UserRights> {
        let found = self.table.rights.binary_search_by_key(&user.id, |(id, _)| *id);
        found.ok().and_then(|at| self.table.rights.get(at)).map(|(_, rights)| rights)
    }

    /// Returns the names of the policies that are attached to a user.
    pub fn attached(&self, user: &UserRecord) -> &'a [String] {
        self.rights(user).map(|rights| rights.policies.as_slice()).unwrap_or_default()
    }

    pub fn group(&self, name: &str) -> Result<&'a Group, S3Error> {
        self.table.groups.iter().find(|group| group.name == name).ok_or_else(|| Code::XMinioAdminNoSuchGroup.into())
    }
}

/// Parses a MinIO status. An empty status means `enabled`.
pub(super) fn is_disabled(status: &str) -> Result<bool, S3Error> {
    match status {
        "" | "enabled" | "on" => Ok(false),
        "disabled" | "off" => Ok(true),
        _ => Err(invalid("The status must be enabled or disabled.")),
    }
}

pub(super) fn status(is_disabled: bool) -> &'static str {
    if is_disabled { "disabled" } else { "enabled" }
}

/// Validates an access key chosen by a client. It must be usable in a header without escaping.
pub(super) fn checked_access_key(access_key: &str) -> Result<&str, S3Error> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@+=".contains(&byte);
    if !(3..=MAX_IDENTITY_NAME_LEN).contains(&access_key.len()) || !access_key.bytes().all(allowed) {
        return Err(invalid("An access key must consist of 3 to 128 letters, digits and -_.@+= characters."));
    }
    Ok(access_key)
}

/// Validates a secret key chosen by a client.
pub(super) fn checked_secret(secret_key: &str) -> Result<&str, S3Error> {
    let is_long_enough = (MIN_SECRET_LEN..=MAX_IDENTITY_NAME_LEN).contains(&secret_key.len());
    match is_long_enough && !secret_key.chars().any(char::is_control) {
        true => Ok(secret_key),
        false => Err(S3Error::with(Code::XMinioAdminInvalidSecretKey, "A secret key must have 8 to 128 characters.")),
    }
}

/// Builds a JSON object from serialized values. For large objects, a `Value` tree would take many times more memory.
pub(super) fn object<'a>(fields: impl Iterator<Item = (&'a str, impl Display)>) -> String {
    let fields: Vec<String> = fields.map(|(name, value)| format!("{}:{value}", json!(name))).collect();
    format!("{{{}}}", fields.join(","))
}

pub(super) fn invalid(problem: impl Into<String>) -> S3Error {
    S3Error::with(Code::XMinioAdminInvalidArgument, problem)
}

/// Truncates client input for an error message, so that the response size does not depend on the request.
pub(super) fn start(text: &str) -> &str {
    text.char_indices().nth(128).map_or(text, |(end, _)| &text[..end])
}
