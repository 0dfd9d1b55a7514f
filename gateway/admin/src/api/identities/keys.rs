//! The handlers for access keys.

use cairn_gateway_admin_types::identities::{CreatedKey, KeyFields, KeyPair, Secret};
use cairn_gateway_core::identity::new_user::new_keys;
use cairn_gateway_core::request::Reply;
use cairn_gateway_core::routing::extract::Path;
use cairn_gateway_core::routing::response::{Json, JsonReply};
use cairn_gateway_iam::identities::{first_key, parse_expiry, validate_policy};
use cairn_gateway_policy::Kind;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{AccessKey, KeyChange};
use cairn_storage_base::types::now_ms;

use super::editor::Editor;
use super::views;

pub(super) async fn add(Path([name]): Path<1>, mut editor: Editor) -> JsonReply<CreatedKey> {
    let wanted = read_fields(&mut editor).await?;
    let expires_ms = parse_expiry(wanted.expires.as_deref())?;
    let policy = wanted.policy.map(|policy| validate_policy(policy.as_bytes(), Kind::Session)).transpose()?;
    let table = editor.table().await?;
    let user = table.users.iter().find(|user| user.name == name).ok_or(Code::NoSuchUser)?;
    let (access_key, secret_key) = new_keys();
    let key = AccessKey {
        description: wanted.description.unwrap_or_default(),
        expires_ms,
        policy,
        ..AccessKey::new(user.id, access_key, secret_key, now_ms())
    };
    editor.apply(RootCommand::AddKey { key: key.clone() }).await?;
    Ok(Json(CreatedKey { key: views::key_of(&key, &table.users), secret_key: Secret(key.secret_key) }))
}

pub(super) async fn change(Path([access_key]): Path<1>, mut editor: Editor) -> Reply {
    let KeyFields { description, expires, policy } = read_fields(&mut editor).await?;
    let expires_ms = expires.map(|text| parse_expiry((!text.is_empty()).then_some(text.as_str()))).transpose()?;
    let policy = match policy.as_deref() {
        None => None,
        Some("") => Some(None),
        Some(text) => Some(Some(validate_policy(text.as_bytes(), Kind::Session)?)),
    };
    change_additional_key(&editor, access_key, KeyChange { disabled: None, expires_ms, policy, description }).await
}

pub(super) async fn switch(Path([access_key, switch]): Path<2>, editor: Editor) -> Reply {
    let change = KeyChange { disabled: Some(switch == "disable"), ..KeyChange::default() };
    change_additional_key(&editor, access_key, change).await
}

pub(super) async fn new_secret(Path([access_key]): Path<1>, editor: Editor) -> JsonReply<KeyPair> {
    let (_, secret_key) = new_keys();
    let command = RootCommand::SetSecret { access_key: access_key.clone(), secret_key: secret_key.clone() };
    editor.apply(command).await.map_err(|error| match error.code {
        Code::InvalidArgument => {
            S3Error::with(error.code, "The secret of root's first key can only be set with CAIRN_ROOT_SECRET_KEY.")
        }
        _ => error,
    })?;
    Ok(Json(KeyPair { access_key, secret_key: Secret(secret_key) }))
}

pub(super) async fn remove(Path([access_key]): Path<1>, editor: Editor) -> Reply {
    editor.apply(RootCommand::RemoveKey { access_key }).await
}

async fn change_additional_key(editor: &Editor, access_key: String, change: KeyChange) -> Reply {
    if editor.table().await?.users.iter().any(|user| user.access_key == access_key) {
        return Err(first_key());
    }
    editor.apply(RootCommand::ChangeKey { access_key, change }).await
}

async fn read_fields(editor: &mut Editor) -> Result<KeyFields, S3Error> {
    let document = editor.body().await?;
    let parsed = if document.is_empty() { Ok(KeyFields::default()) } else { serde_json::from_slice(&document) };
    let problem = "The body must be JSON with the optional string fields \"description\", \"expires\" and \"policy\".";
    parsed.map_err(|_| S3Error::with(Code::InvalidArgument, problem))
}
