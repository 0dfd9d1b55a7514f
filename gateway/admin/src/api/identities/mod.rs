//! Admin routes for users' permissions and access keys, IAM groups and policies, below `/_cairn/admin/v1/`. Policies
//! are sent as their JSON; other requests have no body unless noted. Responses without a body are 204. A change takes
//! effect at every gateway within a second.
//!
//! - `GET users/NAME`: `{"user_id", "name", "display_name", "access_key", "root", "created", "disabled", "policies":
//!   [name], "inline": {name: text}, "groups": [name], "keys": [key]}`. `POST users/NAME/disable`, `.../enable`.
//! - `POST users/NAME/keys` with `{"description", "expires", "policy"}`, all optional (`expires` in RFC 3339, `policy`
//!   as the text of a policy that restricts the key): creates a key and returns it with its `secret_key`, which is
//!   shown only here. A key is `{"access_key", "user", "description", "created", "expires", "disabled", "policy"}`.
//! - `POST keys/KEY/disable`, `.../enable`; `GET` and `DELETE keys/KEY`. `PATCH keys/KEY` takes the same body as
//!   creation: absent fields are kept, and an empty string clears a field. `POST keys/KEY/secret` replaces the secret,
//!   also of a user's first key (the one created with the user), and returns `{"access_key", "secret_key"}`.
//! - `PATCH users/NAME` and `groups/NAME` with `{"name", "path"}`, both optional. Users and groups are shown with their
//!   `path`.
//! - `GET groups`: `{"groups": [group]}`, `GET groups/NAME`: `{"name", "created", "disabled", "members": [name],
//!   "policies": [name], "inline": {name: text}}`; `PUT groups/NAME` creates a group, `DELETE` removes an empty one;
//!   `PUT` and `DELETE groups/NAME/members/USER`; `POST groups/NAME/disable`, `.../enable` set whether its policies
//!   apply.
//! - `GET policies`: `{"policies": [policy]}`, `GET policies/NAME`: `{"name", "builtin", "policy": text, "created",
//!   "updated"}`; `PUT policies/NAME` creates or replaces a policy, `DELETE` removes one that is not attached.
//! - `PUT` and `DELETE users/NAME/policies/POLICY` and `groups/NAME/policies/POLICY` attach and detach a policy. With
//!   `inline` instead of `policies`, they set (from the body) and remove an inline policy.
//!
//! `declared` has the routes that only `cairn apply` needs.

mod checks;
mod declared;

use std::collections::BTreeMap;

use axum::body::Body;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_policy::{Kind, builtin};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::Holder;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{AccessKey, Details, Entity, Group, KeyChange, NamedPolicy, UserRecord};
use cairn_storage_base::types::{UserId, now_ms};
use http::{Response, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value, json};

pub(super) use self::checks::{check_change, check_read};
use super::{json_response, parse_expiry, without_secret};
use crate::identities::{
    all_built_in, built_in, change, checked, first_key, no_such, renaming, table, validate_policy,
};
use crate::new_user::new_keys;

/// Handles a request for the path `KIND/REST`, where `kind` is `users`, `groups`, `policies` or `keys`.
pub async fn handle(gateway: &Gateway, pass: Pass, mut request: Request, kind: &str, rest: &str) -> Reply {
    let parts: Vec<&str> = rest.split('/').collect();
    let method = request.method.clone();
    let command = match (method.as_str(), kind, &parts[..]) {
        ("GET", "users", [name]) => return info(gateway, pass, |table| user(table, name)).await,
        ("GET", "groups", [""]) => return info(gateway, pass, |table| Ok(groups(table))).await,
        ("GET", "groups", [name]) => return info(gateway, pass, |table| one_group(table, name)).await,
        ("GET", "policies", [""]) => return info(gateway, pass, |table| Ok(policies(table))).await,
        ("GET", "policies", [name]) => return info(gateway, pass, |table| one_policy(table, name)).await,
        ("POST", "users", [name, "keys"]) => return add_key(gateway, pass, &mut request, name).await,
        ("GET", "keys", [access_key]) => return info(gateway, pass, |table| one_key(table, access_key)).await,
        ("POST", "keys", [access_key, "secret"]) => return new_secret(gateway, pass, &request, access_key).await,
        ("POST", "keys", [access_key, "verify"]) => {
            return declared::verify_secret(gateway, pass, &mut request, access_key).await;
        }

        ("PUT", "users", [name]) => declared::add_user(name)?,
        ("PUT", "keys", [access_key]) => declared::put_key(gateway, pass, &mut request, access_key).await?,
        ("PATCH", "users", [name]) => rename(gateway, &mut request, Entity::User, name).await?,
        ("PATCH", "groups", [name]) => rename(gateway, &mut request, Entity::Group, name).await?,
        ("PATCH", "keys", [access_key]) => {
            let change = key_change(gateway, &mut request).await?;
            check_is_additional_key(gateway, pass, access_key).await?;
            RootCommand::ChangeKey { access_key: (*access_key).to_owned(), change }
        }
        ("POST", "users", [name, switch @ ("disable" | "enable")]) => {
            RootCommand::SetUserDisabled { user: (*name).to_owned(), disabled: *switch == "disable" }
        }
        ("POST", "keys", [access_key, switch @ ("disable" | "enable")]) => {
            check_is_additional_key(gateway, pass, access_key).await?;
            let change = KeyChange { disabled: Some(*switch == "disable"), ..KeyChange::default() };
            RootCommand::ChangeKey { access_key: (*access_key).to_owned(), change }
        }
        ("DELETE", "keys", [access_key]) => RootCommand::RemoveKey { access_key: (*access_key).to_owned() },
        ("PUT", "groups", [name]) => RootCommand::PutGroup { name: checked(name)? },
        ("DELETE", "groups", [name]) => RootCommand::RemoveGroup { name: (*name).to_owned() },
        ("POST", "groups", [name, switch @ ("disable" | "enable")]) => {
            RootCommand::SetGroupDisabled { group: (*name).to_owned(), disabled: *switch == "disable" }
        }
        ("PUT" | "DELETE", "groups", [group, "members", user]) => {
            RootCommand::SetMember { group: (*group).to_owned(), user: (*user).to_owned(), member: method == "PUT" }
        }
        ("PUT", "policies", [name]) => {
            let name = checked(name)?;
            if is_built_in(gateway, pass, &name).await? {
                return Err(S3Error::with(
                    Code::EntityAlreadyExists,
                    "A policy with this name is built in; choose another name.",
                ));
            }
            RootCommand::PutPolicy { name, text: policy_text(gateway, &mut request).await? }
        }
        ("DELETE", "policies", [name]) => {
            if is_built_in(gateway, pass, name).await? {
                return Err(S3Error::with(Code::InvalidArgument, "The policy is built in and cannot be deleted."));
            }
            RootCommand::RemovePolicy { name: (*name).to_owned() }
        }
        ("PUT" | "DELETE", "users" | "groups", [holder, "policies", policy]) => RootCommand::Attach {
            holder: self::holder(kind, holder),
            policy: (*policy).to_owned(),
            attached: method == "PUT",
            builtin: is_built_in(gateway, pass, policy).await?,
        },
        ("PUT", "users" | "groups", [holder, "inline", name]) => RootCommand::SetInline {
            holder: self::holder(kind, holder),
            name: checked(name)?,
            text: Some(policy_text(gateway, &mut request).await?),
        },
        ("DELETE", "users" | "groups", [holder, "inline", name]) => {
            RootCommand::SetInline { holder: self::holder(kind, holder), name: (*name).to_owned(), text: None }
        }
        _ => return Err(Code::MethodNotAllowed.into()),
    };
    check_change(gateway, pass, &request, &command).await?;
    let makes_group = matches!(command, RootCommand::PutGroup { .. });
    match change(gateway, pass, command).await {
        // Creating a group is idempotent.
        Err(error) if makes_group && error.code == Code::EntityAlreadyExists => {}
        changed => drop(changed?),
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

async fn check_is_additional_key(gateway: &Gateway, pass: Pass, access_key: &str) -> Result<(), S3Error> {
    let is_first = table(gateway, pass).await?.users.iter().any(|user| user.access_key == access_key);
    if is_first { Err(first_key()) } else { Ok(()) }
}

fn holder(kind: &str, name: &str) -> Holder {
    if kind == "users" { Holder::User(name.to_owned()) } else { Holder::Group(name.to_owned()) }
}

async fn rename(gateway: &Gateway, request: &mut Request, entity: Entity, name: &str) -> Result<RootCommand, S3Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct RenameRequest {
        name: Option<String>,
        path: Option<String>,
    }
    let wanted: RenameRequest = serde_json::from_slice(&request.read_document(gateway).await?).map_err(|_| {
        S3Error::with(
            Code::InvalidArgument,
            "The body must be JSON with the optional string fields \"name\" and \"path\".",
        )
    })?;
    renaming(entity, name, wanted.name.as_deref(), wanted.path.as_deref())
}

/// Reads and validates the policy in the request body.
async fn policy_text(gateway: &Gateway, request: &mut Request) -> Result<String, S3Error> {
    let document = request.read_document(gateway).await?;
    validate_policy(&document, Kind::Identity)
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct NewKey {
    description: Option<String>,
    expires: Option<String>,
    policy: Option<String>,
}

async fn read_key(gateway: &Gateway, request: &mut Request) -> Result<NewKey, S3Error> {
    let document = request.read_document(gateway).await?;
    let parsed = if document.is_empty() { Ok(NewKey::default()) } else { serde_json::from_slice(&document) };
    let problem = "The body must be JSON with the optional string fields \"description\", \"expires\" and \"policy\".";
    parsed.map_err(|_| S3Error::with(Code::InvalidArgument, problem))
}

async fn key_change(gateway: &Gateway, request: &mut Request) -> Result<KeyChange, S3Error> {
    let NewKey { description, expires, policy } = read_key(gateway, request).await?;
    let expires_ms = expires.map(|text| parse_expiry((!text.is_empty()).then_some(text.as_str()))).transpose()?;
    let policy = match policy.as_deref() {
        None => None,
        Some("") => Some(None),
        Some(text) => Some(Some(validate_policy(text.as_bytes(), Kind::Session)?)),
    };
    Ok(KeyChange { disabled: None, expires_ms, policy, description })
}

async fn new_secret(gateway: &Gateway, pass: Pass, request: &Request, access_key: &str) -> Reply {
    let (_, secret_key) = new_keys();
    let command = RootCommand::SetSecret { access_key: access_key.to_owned(), secret_key: secret_key.clone() };
    check_change(gateway, pass, request, &command).await?;
    change(gateway, pass, command).await.map_err(|error| match error.code {
        Code::InvalidArgument => {
            S3Error::with(error.code, "The secret of root's first key can only be set with CAIRN_ROOT_SECRET_KEY.")
        }
        _ => error,
    })?;
    Ok(json_response(json!({ "access_key": access_key, "secret_key": secret_key })))
}

async fn add_key(gateway: &Gateway, pass: Pass, request: &mut Request, name: &str) -> Reply {
    let wanted = read_key(gateway, request).await?;
    let expires_ms = parse_expiry(wanted.expires.as_deref())?;
    let policy = match wanted.policy {
        None => None,
        Some(policy) => Some(validate_policy(policy.as_bytes(), Kind::Session)?),
    };
    let table = table(gateway, pass).await?;
    let user = table.users.iter().find(|user| user.name == name).ok_or(Code::NoSuchUser)?;
    let (access_key, secret_key) = new_keys();
    let key = AccessKey {
        access_key,
        secret_key,
        user: user.id,
        description: wanted.description.unwrap_or_default(),
        created_ms: now_ms(),
        disabled: false,
        expires_ms,
        policy,
    };
    let command = RootCommand::AddKey { key: key.clone() };
    check_change(gateway, pass, request, &command).await?;
    change(gateway, pass, command).await?;
    let mut shown = key_of(&key, &table.users);
    shown["secret_key"] = json!(key.secret_key);
    Ok(json_response(shown))
}

async fn info(gateway: &Gateway, pass: Pass, show: impl Fn(&UserTable) -> Result<Value, S3Error>) -> Reply {
    show(&table(gateway, pass).await?).map(json_response)
}

fn user(table: &UserTable, name: &str) -> Result<Value, S3Error> {
    let user = table.users.iter().find(|user| user.name == name).ok_or(Code::NoSuchUser)?;
    let rights =
        table.rights.iter().find(|(id, _)| *id == user.id).map(|(_, rights)| rights.clone()).unwrap_or_default();
    let groups: Vec<&str> =
        table.groups.iter().filter(|group| group.members.contains(&user.id)).map(|group| group.name.as_str()).collect();
    let keys = table.keys.iter().filter(|key| key.user == user.id);
    let mut shown = without_secret(user);
    shown["path"] = json!(Details::among(&table.details, Entity::User, name).path);
    shown["disabled"] = json!(rights.disabled);
    shown["policies"] = json!(rights.policies);
    shown["inline"] = texts(&rights.inline);
    shown["groups"] = json!(groups);
    shown["keys"] = keys.map(|key| key_of(key, &table.users)).collect();
    Ok(shown)
}

fn texts(inline: &[(String, String)]) -> Value {
    Value::Object(inline.iter().map(|(name, text)| (name.clone(), json!(text))).collect::<Map<_, _>>())
}

fn one_key(table: &UserTable, access_key: &str) -> Result<Value, S3Error> {
    if let Some(key) = table.keys.iter().find(|key| key.access_key == access_key) {
        return Ok(key_of(key, &table.users));
    }
    let user = table.users.iter().find(|user| user.access_key == access_key).ok_or_else(|| no_such("key"))?;
    let first = AccessKey {
        access_key: access_key.to_owned(),
        secret_key: String::new(),
        user: user.id,
        description: "the user's first key".to_owned(),
        created_ms: user.created_ms,
        disabled: table.rights.iter().any(|(id, rights)| *id == user.id && rights.disabled),
        expires_ms: None,
        policy: None,
    };
    Ok(key_of(&first, &table.users))
}

fn key_of(key: &AccessKey, users: &[UserRecord]) -> Value {
    json!({
        "access_key": key.access_key,
        "user": users.iter().find(|user| user.id == key.user).map(|user| &user.name),
        "description": key.description,
        "created": iso_8601(key.created_ms),
        "expires": key.expires_ms.map(iso_8601),
        "disabled": key.disabled,
        "policy": key.policy,
    })
}

fn groups(table: &UserTable) -> Value {
    let names = names(table);
    json!({ "groups": table.groups.iter().map(|group| group_of(table, group, &names)).collect::<Vec<_>>() })
}

fn one_group(table: &UserTable, name: &str) -> Result<Value, S3Error> {
    let group = table.groups.iter().find(|group| group.name == name).ok_or_else(|| no_such("group"))?;
    Ok(group_of(table, group, &names(table)))
}

fn names(table: &UserTable) -> BTreeMap<UserId, &str> {
    table.users.iter().map(|user| (user.id, user.name.as_str())).collect()
}

fn group_of(table: &UserTable, group: &Group, names: &BTreeMap<UserId, &str>) -> Value {
    json!({
        "name": group.name,
        "path": Details::among(&table.details, Entity::Group, &group.name).path,
        "created": iso_8601(group.created_ms),
        "disabled": group.disabled,
        "members": group.members.iter().filter_map(|id| names.get(id)).collect::<Vec<_>>(),
        "policies": group.policies,
        "inline": texts(&group.inline),
    })
}

async fn is_built_in(gateway: &Gateway, pass: Pass, name: &str) -> Result<bool, S3Error> {
    Ok(builtin::find(name).is_some() && built_in(&table(gateway, pass).await?, name).is_some())
}

fn policies(table: &UserTable) -> Value {
    let builtin = all_built_in(table).map(|(name, text)| builtin_of(name, text));
    json!({ "policies": builtin.chain(table.policies.iter().map(policy_of)).collect::<Vec<_>>() })
}

fn one_policy(table: &UserTable, name: &str) -> Result<Value, S3Error> {
    if let Some(text) = built_in(table, name) {
        return Ok(builtin_of(name, text));
    }
    table.policies.iter().find(|policy| policy.name == name).map(policy_of).ok_or_else(|| no_such("policy"))
}

fn builtin_of(name: &str, text: &str) -> Value {
    json!({ "name": name, "builtin": true, "policy": text, "created": null, "updated": null })
}

fn policy_of(policy: &NamedPolicy) -> Value {
    json!({
        "name": policy.name,
        "builtin": false,
        "policy": policy.text,
        "created": iso_8601(policy.created_ms),
        "updated": iso_8601(policy.updated_ms),
    })
}
