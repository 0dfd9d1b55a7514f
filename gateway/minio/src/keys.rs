//! MinIO service accounts, which map to a user's additional access keys.
//!
//! MinIO's service accounts have a name as well as a description. Both are stored in the key's description, as `NAME:
//! DESCRIPTION`. An unnamed description that would be misread as having a name is prefixed with `: `.
//!
//! Users manage their own keys without an Allow, unless the signing key has a policy. In this self-service, a signing
//! key with an expiry can only list and show keys, and no key can change or remove itself.

use std::collections::BTreeMap;

use cairn_gateway_core::gate::Reach;
use cairn_gateway_core::identity::new_user::new_keys;
use cairn_gateway_iam::iam;
use cairn_gateway_iam::identities::{check_own_key_policies, validate_policy};
use cairn_gateway_policy::minio::standard_text;
use cairn_gateway_policy::{Kind, builtin};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{AccessKey, KeyChange, MAX_DESCRIPTION_LEN, UserRecord};
use cairn_storage_base::types::{UnixMillis, UserId, now_ms};
use serde::Deserialize;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::input::{CallInput, checked_access_key, checked_secret, invalid, is_disabled, object};
use super::policies::json_of;
use super::response::{CallResponse, Plan};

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
pub(super) fn add(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let wanted: AddKeyRequest = ask.json()?;
    let user = ask.user_or_caller(&wanted.target_user)?;
    let (mut access_key, mut secret_key) = new_keys();
    if !wanted.access_key.is_empty() {
        checked_access_key(&wanted.access_key)?.clone_into(&mut access_key);
    }
    if !wanted.secret_key.is_empty() {
        checked_secret(&wanted.secret_key)?.clone_into(&mut secret_key);
    }
    let description = if wanted.description.is_empty() { &wanted.comment } else { &wanted.description };
    let expires_ms = wanted.expiration.as_deref().map(expiry).transpose()?.flatten();
    let said = json!({ "credentials": {
        "accessKey": access_key,
        "secretKey": secret_key,
        "expiration": iso_8601(expires_ms.unwrap_or(0)),
    }});
    let key = AccessKey {
        description: joined(&wanted.name, description)?,
        disabled: is_disabled(&wanted.status)?,
        expires_ms,
        policy: wanted.policy.as_ref().map(validate_key_policy).transpose()?,
        ..AccessKey::new(user.id, access_key, secret_key, now_ms())
    };
    check_policy_budget(ask, &key)?;
    Ok(Plan { commands: vec![RootCommand::AddKey { key }], said: CallResponse::Sealed(said.to_string()) })
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Change {
    new_policy: Option<Value>,
    new_secret_key: String,
    new_status: String,
    new_name: String,
    new_description: String,
    new_expiration: Option<String>,
}

/// Handles `update-service-account`. Omitted fields are kept. An empty policy removes the existing one.
pub(super) fn update(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let key = key(ask)?;
    let wanted: Change = ask.json()?;
    let policy = match &wanted.new_policy {
        None => None,
        Some(Value::Object(policy)) if policy.is_empty() => Some(None),
        Some(policy) => {
            let policy = Some(validate_key_policy(policy)?);
            check_policy_budget(ask, &AccessKey { policy: policy.clone(), ..key.clone() })?;
            Some(policy)
        }
    };
    let (name, description) = split(&key.description);
    let or = |new: &'_ String, old| if new.is_empty() { String::from(old) } else { new.clone() };
    let described = joined(&or(&wanted.new_name, name), &or(&wanted.new_description, description))?;
    let change = KeyChange {
        disabled: Some(&wanted.new_status).filter(|new| !new.is_empty()).map(|new| is_disabled(new)).transpose()?,
        expires_ms: wanted.new_expiration.as_deref().map(expiry).transpose()?,
        policy,
        description: Some(described).filter(|new| *new != key.description),
    };
    let mut commands = Vec::new();
    if change != KeyChange::default() {
        commands.push(RootCommand::ChangeKey { access_key: key.access_key.clone(), change });
    }
    if !wanted.new_secret_key.is_empty() {
        let secret_key = checked_secret(&wanted.new_secret_key)?.to_owned();
        commands.push(RootCommand::SetSecret { access_key: key.access_key.clone(), secret_key });
    }
    Ok(Plan { commands, said: CallResponse::NoContent })
}

/// Handles `delete-service-account`.
pub(super) fn remove(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let access_key = key(ask)?.access_key.clone();
    Ok(Plan { commands: vec![RootCommand::RemoveKey { access_key }], said: CallResponse::NoContent })
}

/// Handles `info-service-account` and `info-access-key`. For an access key without its own policy, the response has the
/// union of its user's policies.
pub(super) fn info(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let key = key(ask)?;
    let user = ask.table.users.iter().find(|user| user.id == key.user);
    let mut shown = show(key, user.map_or("", |user| &user.name));
    shown["userType"] = json!("Service Account");
    shown["userProvider"] = json!("builtin");
    shown["policy"] = json!(match (&key.policy, user) {
        (Some(policy), _) => policy.clone(),
        (None, Some(user)) if !user.root => implied(ask, user).to_string(),
        (None, _) => builtin::CONSOLE_ADMIN.to_owned(),
    });
    Ok(Plan { commands: Vec::new(), said: CallResponse::Sealed(shown.to_string()) })
}

fn implied(ask: &CallInput<'_>, user: &UserRecord) -> Value {
    let identity = iam::identity(ask.table, user);
    let policies = identity.rights().user.iter().chain(&identity.rights().groups);
    let statements = policies.flat_map(|policy| match json_of(policy.text())["Statement"].take() {
        Value::Array(statements) => statements,
        one => vec![one],
    });
    json!({ "Version": "2012-10-17", "Statement": statements.collect::<Vec<_>>() })
}

/// Handles `list-service-accounts`: lists the additional access keys of the named user, or else of the caller.
pub(super) fn list(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let user = ask.user_or_caller(ask.params.get("user").unwrap_or_default())?;
    Ok(Plan { commands: Vec::new(), said: CallResponse::Sealed(json!({ "accounts": keys_of(ask, user) }).to_string()) })
}

/// Handles `list-access-keys-bulk`: lists the additional access keys of several or all users, by user name.
pub(super) fn list_all(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let named = ask.all("users");
    let mut keys: BTreeMap<UserId, Vec<Value>> = BTreeMap::new();
    let users: Vec<&UserRecord> = match ask.params.get("all") {
        Some("true") if ask.reach == Reach::Own => return Err(Code::AccessDenied.into()),
        Some("true") => ask.table.users.iter().filter(|user| !user.root || user.id == ask.caller.id).collect(),
        _ if named.is_empty() => vec![ask.user_or_caller("")?],
        _ => named.iter().map(|name| ask.user_or_caller(name)).collect::<Result<_, _>>()?,
    };
    let kind = ask.params.get("listType").unwrap_or_default();
    if !["", "all", "users-only", "sts-only", "svcacc-only"].contains(&kind) {
        return Err(invalid("listType must be all, users-only, sts-only or svcacc-only."));
    }
    if ["", "all", "svcacc-only"].contains(&kind) {
        for key in &ask.table.keys {
            keys.entry(key.user).or_default().push(show(key, ""));
        }
    }
    let shown = users.into_iter().map(|user| {
        let mut keys = keys.remove(&user.id).unwrap_or_default();
        keys.iter_mut().for_each(|key| key["parentUser"] = json!(user.name));
        (user.name.as_str(), json!({ "serviceAccounts": keys, "stsKeys": [] }))
    });
    Ok(Plan { commands: Vec::new(), said: CallResponse::Sealed(object(shown)) })
}

fn keys_of(ask: &CallInput<'_>, user: &UserRecord) -> Vec<Value> {
    ask.table.keys.iter().filter(|key| key.user == user.id).map(|key| with_expiry(show(key, &user.name))).collect()
}

/// Sets a missing `expiration` to the Unix epoch. `mc` requires the field in `list-service-accounts`, and reads the
/// epoch as "never".
fn with_expiry(mut key: Value) -> Value {
    if key.get("expiration").is_none() {
        key["expiration"] = json!(iso_8601(0));
    }
    key
}

fn show(key: &AccessKey, user: &str) -> Value {
    let (name, description) = split(&key.description);
    let mut shown = json!({
        "parentUser": user,
        "accountStatus": if key.disabled { "off" } else { "on" },
        "impliedPolicy": key.policy.is_none(),
        "accessKey": key.access_key,
        "name": name,
        "description": description,
    });
    if let Some(expires_ms) = key.expires_ms {
        shown["expiration"] = json!(iso_8601(expires_ms));
    }
    shown
}

/// Returns the access key that `accessKey` names, if the caller may access it. Only root can access root's keys.
fn key<'a>(ask: &CallInput<'a>) -> Result<&'a AccessKey, S3Error> {
    let access_key = ask.text("accessKey")?;
    let is_roots = |key: &AccessKey| ask.table.users.iter().any(|user| user.root && user.id == key.user);
    let key = ask.table.keys.iter().find(|key| key.access_key == access_key);
    let key = key.filter(|key| key.user == ask.caller.id || ask.reach == Reach::All && !is_roots(key));
    key.ok_or_else(|| Code::XMinioInvalidIAMCredentials.into())
}

/// Limits the size of key policies for callers who may manage just their own keys.
fn check_policy_budget(ask: &CallInput<'_>, key: &AccessKey) -> Result<(), S3Error> {
    if ask.reach == Reach::Own { check_own_key_policies(ask.table, key) } else { Ok(()) }
}

/// Validates a policy that restricts an access key, and returns its text.
fn validate_key_policy(policy: &Value) -> Result<String, S3Error> {
    validate_policy(&standard_text(policy.to_string().as_bytes()), Kind::Session)
}

/// Parses an access key's expiration. The Unix epoch or an earlier time means that the key never expires.
fn expiry(text: &str) -> Result<Option<UnixMillis>, S3Error> {
    let at = OffsetDateTime::parse(text, &Rfc3339).map_err(|_| invalid("The expiration must be an RFC 3339 time."))?;
    match u64::try_from(at.unix_timestamp()) {
        Err(_) | Ok(0) => Ok(None),
        Ok(seconds) if seconds.saturating_mul(1000) <= now_ms() => Err(invalid("The expiration is in the past.")),
        Ok(seconds) => Ok(Some(seconds.saturating_mul(1000))),
    }
}

/// Validates a service account's name and description, and encodes them as one string: `NAME: DESCRIPTION`.
fn joined(name: &str, description: &str) -> Result<String, S3Error> {
    if !name.is_empty() && !is_name(name) {
        return Err(invalid("A name must consist of 1 to 32 letters, digits, - and _, and begin with a letter."));
    }
    let text = match name.is_empty() && split(description).1 == description {
        true => description.to_owned(),
        false => format!("{name}: {description}"),
    };
    if text.len() > MAX_DESCRIPTION_LEN || text.chars().any(char::is_control) {
        let problem =
            format!("Name and description can have at most {MAX_DESCRIPTION_LEN} bytes, and no control characters.");
        return Err(invalid(problem));
    }
    Ok(text)
}

/// Splits a stored description into the service account's name and description. The inverse of [`joined`].
fn split(text: &str) -> (&str, &str) {
    text.split_once(": ").filter(|(name, _)| name.is_empty() || is_name(name)).unwrap_or(("", text))
}

fn is_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    name.len() <= MAX_NAME_LEN
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(allowed)
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::params::Params;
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
        let caller = iam::identity(&table, &user(false));
        let params = Params(vec![("accessKey".to_owned(), "K".to_owned())]);
        let changed = |body: Value| {
            let body = body.to_string().into_bytes();
            let (caller, params, table) = (&caller, &params, &table);
            let ask = CallInput { caller, access_key: "AK", params, body: &body, table, reach: Reach::Own };
            let commands = update(&ask).map_err(|error| error.code).unwrap().commands;
            commands.into_iter().find_map(|command| match command {
                RootCommand::ChangeKey { change, .. } => Some(change),
                _ => None,
            })
        };
        let none = KeyChange::default;
        assert_eq!(changed(json!({ "newStatus": "off" })), Some(KeyChange { disabled: Some(true), ..none() }));
        assert_eq!(changed(json!({ "newPolicy": {} })), Some(KeyChange { policy: Some(None), ..none() }));
        let described = Some("backup: weekly".to_owned());
        assert_eq!(
            changed(json!({ "newDescription": "weekly" })),
            Some(KeyChange { description: described, ..none() })
        );
        let never = json!({ "newExpiration": "1970-01-01T00:00:00Z" });
        assert_eq!(changed(never), Some(KeyChange { expires_ms: Some(None), ..none() }));
        assert_eq!(changed(json!({ "newSecretKey": "another secret" })), None);
    }

    #[test]
    fn name_and_description_come_back_as_they_were() {
        for name in ["", "backup", "a-b_1"] {
            for description in ["", "nightly", "backup: nightly", ": x", "a b: c", "x:", ": : y"] {
                let text = joined(name, description).unwrap();
                assert_eq!(split(&text), (name, description), "{text:?}");
            }
        }
        assert_eq!(joined("", "for the backup").unwrap(), "for the backup", "as the admin API has it");
        for name in ["1a", "a b", "a:", &"x".repeat(33)] {
            assert!(joined(name, "").is_err(), "{name}");
        }
        assert!(joined("", "a\nb").is_err() && joined("", &"x".repeat(257)).is_err());
    }

    #[test]
    fn a_key_ends_in_the_future_or_never() {
        assert_eq!(expiry("1970-01-01T00:00:00Z").unwrap(), None);
        assert_eq!(expiry("0001-01-01T00:00:00Z").unwrap(), None);
        assert_eq!(expiry("2999-01-01T01:00:00+01:00").unwrap(), Some(32_472_144_000_000));
        assert!(expiry("2001-01-01T00:00:00Z").is_err() && expiry("soon").is_err());
    }
}
