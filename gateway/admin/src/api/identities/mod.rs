//! Admin routes for users, their permissions and access keys, IAM groups and policies.

mod checks;
mod declared;
mod views;

use cairn_gateway_admin_types::identities::{CreatedKey, CreatedUser, KeyFields, KeyPair, Renaming, Secret, Users};
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_policy::{Kind, builtin};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::command::Holder;
use cairn_storage_api::meta::record::{AccessKey, Entity, KeyChange, UserRecord};
use cairn_storage_api::meta::{RootCommand, queries};
use cairn_storage_base::types::{ROOT_GROUP, now_ms};

pub(super) use self::checks::{check_change, check_read};
use crate::identities::{built_in, change, checked, first_key, parse_expiry, renaming, table, validate_policy};
use crate::new_user::{new_keys, new_user};
use crate::response::{json_response, no_content};

/// Handles a request for the path `KIND/REST`, where `kind` is `users`, `groups`, `policies` or `keys`.
pub async fn handle(gateway: &Gateway, pass: Pass, mut request: Request, kind: &str, rest: &str) -> Reply {
    let parts: Vec<&str> = rest.split('/').collect();
    let method = request.method.clone();
    let command = match (method.as_str(), kind, &parts[..]) {
        ("GET", "users", [""]) => {
            return list_users(gateway.client(pass), request.caller.is_root()).await.map(json_response);
        }
        ("POST", "users", [""]) => return add_user(gateway, pass, &mut request).await,
        ("GET", "users", [name]) => return views::user(&table(gateway, pass).await?, name).map(json_response),
        ("GET", "groups", [""]) => return Ok(json_response(views::groups(&table(gateway, pass).await?))),
        ("GET", "groups", [name]) => return views::group(&table(gateway, pass).await?, name).map(json_response),
        ("GET", "policies", [""]) => return Ok(json_response(views::policies(&table(gateway, pass).await?))),
        ("GET", "policies", [name]) => return views::policy(&table(gateway, pass).await?, name).map(json_response),
        ("POST", "users", [name, "keys"]) => return add_key(gateway, pass, &mut request, name).await,
        ("GET", "keys", [access_key]) => {
            return views::key(&table(gateway, pass).await?, access_key).map(json_response);
        }
        ("POST", "keys", [access_key, "secret"]) => return new_secret(gateway, pass, &request, access_key).await,
        ("POST", "keys", [access_key, "verify"]) => {
            return declared::verify_secret(gateway, pass, &mut request, access_key).await;
        }

        ("DELETE", "users", [name]) if !name.is_empty() => RootCommand::RemoveUser { name: (*name).to_owned() },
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
    let removes_user = matches!(command, RootCommand::RemoveUser { .. });
    match change(gateway, pass, command).await {
        Err(error) if removes_user && error.code == Code::InvalidArgument => {
            return Err(S3Error::with(Code::AccessDenied, "The root user cannot be removed."));
        }
        // Creating a group is idempotent.
        Err(error) if makes_group && error.code == Code::EntityAlreadyExists => {}
        changed => drop(changed?),
    }
    Ok(no_content())
}

async fn check_is_additional_key(gateway: &Gateway, pass: Pass, access_key: &str) -> Result<(), S3Error> {
    let is_first = table(gateway, pass).await?.users.iter().any(|user| user.access_key == access_key);
    if is_first { Err(first_key()) } else { Ok(()) }
}

fn holder(kind: &str, name: &str) -> Holder {
    if kind == "users" { Holder::User(name.to_owned()) } else { Holder::Group(name.to_owned()) }
}

async fn rename(gateway: &Gateway, request: &mut Request, entity: Entity, name: &str) -> Result<RootCommand, S3Error> {
    let wanted: Renaming = serde_json::from_slice(&request.read_document(gateway).await?).map_err(|_| {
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

async fn read_key(gateway: &Gateway, request: &mut Request) -> Result<KeyFields, S3Error> {
    let document = request.read_document(gateway).await?;
    let parsed = if document.is_empty() { Ok(KeyFields::default()) } else { serde_json::from_slice(&document) };
    let problem = "The body must be JSON with the optional string fields \"description\", \"expires\" and \"policy\".";
    parsed.map_err(|_| S3Error::with(Code::InvalidArgument, problem))
}

async fn key_change(gateway: &Gateway, request: &mut Request) -> Result<KeyChange, S3Error> {
    let KeyFields { description, expires, policy } = read_key(gateway, request).await?;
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
    Ok(json_response(KeyPair { access_key: access_key.to_owned(), secret_key: Secret(secret_key) }))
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
        description: wanted.description.unwrap_or_default(),
        expires_ms,
        policy,
        ..AccessKey::new(user.id, access_key, secret_key, now_ms())
    };
    let command = RootCommand::AddKey { key: key.clone() };
    check_change(gateway, pass, request, &command).await?;
    change(gateway, pass, command).await?;
    Ok(json_response(CreatedKey { key: views::key_of(&key, &table.users), secret_key: Secret(key.secret_key) }))
}

async fn is_built_in(gateway: &Gateway, pass: Pass, name: &str) -> Result<bool, S3Error> {
    Ok(builtin::find(name).is_some() && built_in(&table(gateway, pass).await?, name).is_some())
}

async fn add_user(gateway: &Gateway, pass: Pass, request: &mut Request) -> Reply {
    let wanted = serde_json::from_slice(&request.read_document(gateway).await?);
    let user = new_user(
        wanted.map_err(|_| S3Error::with(Code::InvalidArgument, "The body must be JSON: {\"name\": \"...\"}."))?,
    )?;
    let command = RootCommand::AddUser { user: user.clone() };
    check_change(gateway, pass, request, &command).await?;
    change(gateway, pass, command).await.map_err(|error| match error.code {
        Code::EntityAlreadyExists => Code::UserAlreadyExists.into(),
        _ => error,
    })?;
    let UserRecord { id, name, display_name, access_key, secret_key, .. } = user;
    tracing::info!(user = name, access_key, "user added");
    let keys = KeyPair { access_key, secret_key: Secret(secret_key) };
    Ok(json_response(CreatedUser { user_id: id.to_string(), name, display_name, keys }))
}

async fn list_users(client: &Client, with_root: bool) -> Result<Users, S3Error> {
    let users = client.read(ROOT_GROUP, queries::Users {}).await?;
    Ok(Users { users: users.iter().filter(|user| with_root || !user.root).map(views::summary).collect() })
}
