//! MinIO service accounts, which map to a user's additional access keys.
//!
//! MinIO's service accounts have a name as well as a description. Both are stored in the key's description, as `NAME:
//! DESCRIPTION`. An unnamed description that would be misread as having a name is prefixed with `: `.
//!
//! Users manage their own keys without an Allow, unless the signing key has a policy. In this self-service, a signing
//! key with an expiry can only list and show keys, and no key can change or remove itself.

use std::collections::BTreeMap;

use cairn_gateway_core::gate::AdminReach;
use cairn_gateway_core::identity::new_user::generate_key_pair;
use cairn_gateway_iam::iam;
use cairn_gateway_iam::identities::{check_key_policies_total_len, validated_policy_text};
use cairn_gateway_policy::minio::standardize_policy_text;
use cairn_gateway_policy::{PolicyKind, builtin};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{AccessKey, AccessKeyChange, MAX_KEY_DESCRIPTION_LEN, UserRecord};
use cairn_storage_base::types::{UnixMillis, UserId, now_ms};
use serde::Deserialize;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::input::{
    MinioCallInput, json_object, minio_invalid_argument, parse_status_as_disabled, validate_access_key,
    validate_secret_key,
};
use super::policies::parse_policy_json;
use super::response::{MinioCallPlan, MinioResponse};

/// The maximum length of a service account's name, in bytes.
const MAX_NAME_LEN: usize = 32;

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct AddKeyRequest {
    policy: Option<Value>,
    target_user: String,
    access_key: String,
    secret_key: String,
    name: String,
    description: String,
    comment: String,
    status: String,
    expiration: Option<String>,
}

/// Handles `add-service-account`: creates an access key for the named user, or for the caller if none is named.
pub(super) fn plan_add_service_account(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let request: AddKeyRequest = input.parse_json_body()?;
    let user = input.find_user_or_caller(&request.target_user)?;
    let (mut access_key, mut secret_key) = generate_key_pair();
    if !request.access_key.is_empty() {
        validate_access_key(&request.access_key)?.clone_into(&mut access_key);
    }
    if !request.secret_key.is_empty() {
        validate_secret_key(&request.secret_key)?.clone_into(&mut secret_key);
    }
    let description = if request.description.is_empty() { &request.comment } else { &request.description };
    let expires_ms = request.expiration.as_deref().map(parse_expiration).transpose()?.flatten();
    let response = json!({ "credentials": {
        "accessKey": access_key,
        "secretKey": secret_key,
        "expiration": format_iso_8601(expires_ms.unwrap_or(0)),
    }});
    let key = AccessKey {
        description: join_name_and_description(&request.name, description)?,
        disabled: parse_status_as_disabled(&request.status)?,
        expires_ms,
        policy: request.policy.as_ref().map(validate_key_policy).transpose()?,
        ..AccessKey::new(user.id, access_key, secret_key, now_ms())
    };
    check_self_service_policy_len(input, &key)?;
    Ok(MinioCallPlan {
        commands: vec![RootCommand::AddKey { key }],
        response: MinioResponse::EncryptedJson(response.to_string()),
    })
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct UpdateKeyRequest {
    new_policy: Option<Value>,
    new_secret_key: String,
    new_status: String,
    new_name: String,
    new_description: String,
    new_expiration: Option<String>,
}

/// Handles `update-service-account`. Omitted fields are kept. An empty policy removes the existing one.
pub(super) fn plan_update_service_account(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let key = require_accessible_key(input)?;
    let request: UpdateKeyRequest = input.parse_json_body()?;
    let policy = match &request.new_policy {
        None => None,
        Some(Value::Object(policy)) if policy.is_empty() => Some(None),
        Some(policy) => {
            let policy = Some(validate_key_policy(policy)?);
            check_self_service_policy_len(input, &AccessKey { policy: policy.clone(), ..key.clone() })?;
            Some(policy)
        }
    };
    let (name, description) = split_name_and_description(&key.description);
    let new_or_old = |new: &'_ String, old| if new.is_empty() { String::from(old) } else { new.clone() };
    let new_description = join_name_and_description(
        &new_or_old(&request.new_name, name),
        &new_or_old(&request.new_description, description),
    )?;
    let change = AccessKeyChange {
        disabled: Some(&request.new_status)
            .filter(|new| !new.is_empty())
            .map(|new| parse_status_as_disabled(new))
            .transpose()?,
        expires_ms: request.new_expiration.as_deref().map(parse_expiration).transpose()?,
        policy,
        description: Some(new_description).filter(|new| *new != key.description),
    };
    let mut commands = Vec::new();
    if change != AccessKeyChange::default() {
        commands.push(RootCommand::ChangeKey { access_key: key.access_key.clone(), change });
    }
    if !request.new_secret_key.is_empty() {
        let secret_key = validate_secret_key(&request.new_secret_key)?.to_owned();
        commands.push(RootCommand::SetSecret { access_key: key.access_key.clone(), secret_key });
    }
    Ok(MinioCallPlan { commands, response: MinioResponse::NoContent })
}

/// Handles `delete-service-account`.
pub(super) fn plan_delete_service_account(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let access_key = require_accessible_key(input)?.access_key.clone();
    Ok(MinioCallPlan { commands: vec![RootCommand::RemoveKey { access_key }], response: MinioResponse::NoContent })
}

/// Handles `info-service-account` and `info-access-key`. For an access key without its own policy, the response has the
/// union of its user's policies.
pub(super) fn get_service_account(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let key = require_accessible_key(input)?;
    let user = input.table.users.iter().find(|user| user.id == key.user);
    let mut rendered = render_key(key, user.map_or("", |user| &user.name));
    rendered["userType"] = json!("Service Account");
    rendered["userProvider"] = json!("builtin");
    rendered["policy"] = json!(match (&key.policy, user) {
        (Some(policy), _) => policy.clone(),
        (None, Some(user)) if !user.root => implied_policy(input, user).to_string(),
        (None, _) => builtin::CONSOLE_ADMIN.to_owned(),
    });
    Ok(MinioCallPlan { commands: Vec::new(), response: MinioResponse::EncryptedJson(rendered.to_string()) })
}

fn implied_policy(input: &MinioCallInput<'_>, user: &UserRecord) -> Value {
    let identity = iam::build_identity(input.table, user);
    let policies = identity.rights().user.iter().chain(&identity.rights().groups);
    let statements = policies.flat_map(|policy| match parse_policy_json(policy.text())["Statement"].take() {
        Value::Array(statements) => statements,
        statement => vec![statement],
    });
    json!({ "Version": "2012-10-17", "Statement": statements.collect::<Vec<_>>() })
}

/// Handles `list-service-accounts`: lists the additional access keys of the named user, or else of the caller.
pub(super) fn list_service_accounts(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let user = input.find_user_or_caller(input.params.get("user").unwrap_or_default())?;
    Ok(MinioCallPlan {
        commands: Vec::new(),
        response: MinioResponse::EncryptedJson(json!({ "accounts": render_user_keys(input, user) }).to_string()),
    })
}

/// Handles `list-access-keys-bulk`: lists the additional access keys of several or all users, by user name.
pub(super) fn list_access_keys_bulk(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let user_names = input.repeated_param("users");
    let mut keys: BTreeMap<UserId, Vec<Value>> = BTreeMap::new();
    let users: Vec<&UserRecord> = match input.params.get("all") {
        Some("true") if input.reach == AdminReach::Own => return Err(Code::AccessDenied.into()),
        Some("true") => input.table.users.iter().filter(|user| !user.root || user.id == input.caller.id).collect(),
        _ if user_names.is_empty() => vec![input.find_user_or_caller("")?],
        _ => user_names.iter().map(|name| input.find_user_or_caller(name)).collect::<Result<_, _>>()?,
    };
    let kind = input.params.get("listType").unwrap_or_default();
    if !["", "all", "users-only", "sts-only", "svcacc-only"].contains(&kind) {
        return Err(minio_invalid_argument("listType must be all, users-only, sts-only or svcacc-only."));
    }
    if ["", "all", "svcacc-only"].contains(&kind) {
        for key in &input.table.keys {
            keys.entry(key.user).or_default().push(render_key(key, ""));
        }
    }
    let rendered = users.into_iter().map(|user| {
        let mut keys = keys.remove(&user.id).unwrap_or_default();
        keys.iter_mut().for_each(|key| key["parentUser"] = json!(user.name));
        (user.name.as_str(), json!({ "serviceAccounts": keys, "stsKeys": [] }))
    });
    Ok(MinioCallPlan { commands: Vec::new(), response: MinioResponse::EncryptedJson(json_object(rendered)) })
}

fn render_user_keys(input: &MinioCallInput<'_>, user: &UserRecord) -> Vec<Value> {
    input
        .table
        .keys
        .iter()
        .filter(|key| key.user == user.id)
        .map(|key| with_default_expiration(render_key(key, &user.name)))
        .collect()
}

/// Sets a missing `expiration` to the Unix epoch. `mc` requires the field in `list-service-accounts`, and reads the
/// epoch as "never".
fn with_default_expiration(mut key: Value) -> Value {
    if key.get("expiration").is_none() {
        key["expiration"] = json!(format_iso_8601(0));
    }
    key
}

fn render_key(key: &AccessKey, user: &str) -> Value {
    let (name, description) = split_name_and_description(&key.description);
    let mut rendered = json!({
        "parentUser": user,
        "accountStatus": if key.disabled { "off" } else { "on" },
        "impliedPolicy": key.policy.is_none(),
        "accessKey": key.access_key,
        "name": name,
        "description": description,
    });
    if let Some(expires_ms) = key.expires_ms {
        rendered["expiration"] = json!(format_iso_8601(expires_ms));
    }
    rendered
}

/// Returns the access key that `accessKey` names, if the caller may access it. Only root can access root's keys.
fn require_accessible_key<'a>(input: &MinioCallInput<'a>) -> Result<&'a AccessKey, S3Error> {
    let access_key = input.required_param("accessKey")?;
    let belongs_to_root = |key: &AccessKey| input.table.users.iter().any(|user| user.root && user.id == key.user);
    let key = input.table.keys.iter().find(|key| key.access_key == access_key);
    let key = key.filter(|key| key.user == input.caller.id || input.reach == AdminReach::All && !belongs_to_root(key));
    key.ok_or_else(|| Code::XMinioInvalidIAMCredentials.into())
}

/// Limits the size of key policies for callers who may manage just their own keys.
fn check_self_service_policy_len(input: &MinioCallInput<'_>, key: &AccessKey) -> Result<(), S3Error> {
    if input.reach == AdminReach::Own { check_key_policies_total_len(input.table, key) } else { Ok(()) }
}

/// Validates a policy that restricts an access key, and returns its text.
fn validate_key_policy(policy: &Value) -> Result<String, S3Error> {
    validated_policy_text(&standardize_policy_text(policy.to_string().as_bytes()), PolicyKind::Session)
}

/// Parses an access key's expiration. The Unix epoch or an earlier time means that the key never expires.
fn parse_expiration(text: &str) -> Result<Option<UnixMillis>, S3Error> {
    let at = OffsetDateTime::parse(text, &Rfc3339)
        .map_err(|_| minio_invalid_argument("The expiration must be an RFC 3339 time."))?;
    match u64::try_from(at.unix_timestamp()) {
        Err(_) | Ok(0) => Ok(None),
        Ok(seconds) if seconds.saturating_mul(1000) <= now_ms() => {
            Err(minio_invalid_argument("The expiration is in the past."))
        }
        Ok(seconds) => Ok(Some(seconds.saturating_mul(1000))),
    }
}

/// Validates a service account's name and description, and encodes them as one string: `NAME: DESCRIPTION`.
fn join_name_and_description(name: &str, description: &str) -> Result<String, S3Error> {
    if !is_valid_name(name) {
        return Err(minio_invalid_argument("A name can have at most 32 bytes, and no colon before a space."));
    }
    let text = match name.is_empty() && split_name_and_description(description).1 == description {
        true => description.to_owned(),
        false => format!("{name}: {description}"),
    };
    if text.len() > MAX_KEY_DESCRIPTION_LEN || text.chars().any(char::is_control) {
        let message = format!(
            "Name and description can have at most {MAX_KEY_DESCRIPTION_LEN} bytes, and no control characters."
        );
        return Err(minio_invalid_argument(message));
    }
    Ok(text)
}

/// Splits a stored description into the service account's name and description. The inverse of [`join_name_and_description`].
fn split_name_and_description(text: &str) -> (&str, &str) {
    text.split_once(": ").filter(|(name, _)| is_valid_name(name)).unwrap_or(("", text))
}

fn is_valid_name(name: &str) -> bool {
    name.len() <= MAX_NAME_LEN && !name.contains(": ")
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::params::RequestParams;
    use cairn_storage_api::meta::query::UserTable;

    use super::*;

    /// Other fields of the key may have changed by the time the change is applied.
    #[test]
    fn a_key_update_changes_only_the_named_fields() {
        let id = UserId([1; 16]);
        let user = |root| UserRecord { display_name: String::new(), root, ..UserRecord::new(id, "bob", "AK", "SK") };
        let key = AccessKey {
            description: "backup: nightly".to_owned(),
            expires_ms: Some(5),
            policy: Some("{}".to_owned()),
            ..AccessKey::new(id, "K", "S", 0)
        };
        let table = UserTable { users: vec![user(false)], keys: vec![key], ..UserTable::default() };
        let caller = iam::build_identity(&table, &user(false));
        let params = RequestParams(vec![("accessKey".to_owned(), "K".to_owned())]);
        let change_for = |body: Value| {
            let body = body.to_string().into_bytes();
            let caller = &caller;
            let params = &params;
            let table = &table;
            let input = MinioCallInput { caller, access_key: "AK", params, body: &body, table, reach: AdminReach::Own };
            let commands = plan_update_service_account(&input).map_err(|error| error.code).unwrap().commands;
            commands.into_iter().find_map(|command| match command {
                RootCommand::ChangeKey { change, .. } => Some(change),
                _ => None,
            })
        };
        let none = AccessKeyChange::default;
        assert_eq!(change_for(json!({ "newStatus": "off" })), Some(AccessKeyChange { disabled: Some(true), ..none() }));
        assert_eq!(change_for(json!({ "newPolicy": {} })), Some(AccessKeyChange { policy: Some(None), ..none() }));
        let new_description = Some("backup: weekly".to_owned());
        assert_eq!(
            change_for(json!({ "newDescription": "weekly" })),
            Some(AccessKeyChange { description: new_description, ..none() })
        );
        let never = json!({ "newExpiration": "1970-01-01T00:00:00Z" });
        assert_eq!(change_for(never), Some(AccessKeyChange { expires_ms: Some(None), ..none() }));
        assert_eq!(change_for(json!({ "newSecretKey": "another secret" })), None);
    }

    #[test]
    fn name_and_description_round_trip() {
        for name in ["", "backup", "Nightly backup", "1ü:"] {
            for description in ["", "nightly", "backup: nightly", ": x", "a b: c", "x:", ": : y"] {
                let text = join_name_and_description(name, description).unwrap();
                assert_eq!(split_name_and_description(&text), (name, description), "{text:?}");
            }
        }
        assert_eq!(
            join_name_and_description("", "for the backup").unwrap(),
            "for the backup",
            "as the admin API has it"
        );
        for name in ["a: b", "a\nb", &"x".repeat(33)] {
            assert!(join_name_and_description(name, "").is_err(), "{name}");
        }
        assert!(
            join_name_and_description("", "a\nb").is_err() && join_name_and_description("", &"x".repeat(257)).is_err()
        );
    }

    #[test]
    fn a_key_expires_in_the_future_or_never() {
        assert_eq!(parse_expiration("1970-01-01T00:00:00Z").unwrap(), None);
        assert_eq!(parse_expiration("0001-01-01T00:00:00Z").unwrap(), None);
        assert_eq!(parse_expiration("2999-01-01T01:00:00+01:00").unwrap(), Some(32_472_144_000_000));
        assert!(parse_expiration("2001-01-01T00:00:00Z").is_err() && parse_expiration("soon").is_err());
    }
}
