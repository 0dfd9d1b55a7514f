//! The handlers for access keys.

use cairn_gateway_admin_types::identities::{AccessKeyFields, CreatedKey, KeyPair, SecretKeyText};
use cairn_gateway_core::identity::new_user::generate_key_pair;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_core::routing::response::{JsonResult, SortedJson};
use cairn_gateway_iam::identities::{first_key_error, parse_expiry, validated_policy_text};
use cairn_gateway_policy::PolicyKind;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{AccessKey, AccessKeyChange};
use cairn_storage_base::types::now_ms;

use super::editor::IdentityEditor;
use super::views;

pub(super) async fn add_key(PathParams([name]): PathParams<1>, mut editor: IdentityEditor) -> JsonResult<CreatedKey> {
    let fields = read_key_fields(&mut editor).await?;
    let expires_ms = parse_expiry(fields.expires.as_deref())?;
    let policy =
        fields.policy.map(|policy| validated_policy_text(policy.as_bytes(), PolicyKind::Session)).transpose()?;
    let table = editor.load_user_table().await?;
    let user = table.users.iter().find(|user| user.name == name).ok_or(Code::NoSuchUser)?;
    let (access_key, secret_key) = generate_key_pair();
    let key = AccessKey {
        description: fields.description.unwrap_or_default(),
        expires_ms,
        policy,
        ..AccessKey::new(user.id, access_key, secret_key, now_ms())
    };
    editor.authorize_and_apply(RootCommand::AddKey { key: key.clone() }).await?;
    Ok(SortedJson(CreatedKey { key: views::render_key(&key, &table.users), secret_key: SecretKeyText(key.secret_key) }))
}

pub(super) async fn update_key(PathParams([access_key]): PathParams<1>, mut editor: IdentityEditor) -> HandlerResult {
    let AccessKeyFields { description, expires, policy } = read_key_fields(&mut editor).await?;
    let expires_ms = expires.map(|text| parse_expiry((!text.is_empty()).then_some(text.as_str()))).transpose()?;
    let policy = match policy.as_deref() {
        None => None,
        Some("") => Some(None),
        Some(text) => Some(Some(validated_policy_text(text.as_bytes(), PolicyKind::Session)?)),
    };
    change_additional_key(&editor, access_key, AccessKeyChange { disabled: None, expires_ms, policy, description })
        .await
}

pub(super) async fn enable_or_disable_key(
    PathParams([access_key, switch]): PathParams<2>,
    editor: IdentityEditor,
) -> HandlerResult {
    let change = AccessKeyChange { disabled: Some(switch == "disable"), ..AccessKeyChange::default() };
    change_additional_key(&editor, access_key, change).await
}

pub(super) async fn regenerate_secret(
    PathParams([access_key]): PathParams<1>,
    editor: IdentityEditor,
) -> JsonResult<KeyPair> {
    let (_, secret_key) = generate_key_pair();
    let command = RootCommand::SetSecret { access_key: access_key.clone(), secret_key: secret_key.clone() };
    editor.authorize_and_apply(command).await.map_err(|error| match error.code {
        Code::InvalidArgument => S3Error::with_message(
            error.code,
            "The secret of root's first key can only be set with CAIRN_ROOT_SECRET_KEY.",
        ),
        _ => error,
    })?;
    Ok(SortedJson(KeyPair { access_key, secret_key: SecretKeyText(secret_key) }))
}

pub(super) async fn remove_key(PathParams([access_key]): PathParams<1>, editor: IdentityEditor) -> HandlerResult {
    editor.authorize_and_apply(RootCommand::RemoveKey { access_key }).await
}

async fn change_additional_key(editor: &IdentityEditor, access_key: String, change: AccessKeyChange) -> HandlerResult {
    if editor.load_user_table().await?.users.iter().any(|user| user.access_key == access_key) {
        return Err(first_key_error());
    }
    editor.authorize_and_apply(RootCommand::ChangeKey { access_key, change }).await
}

async fn read_key_fields(editor: &mut IdentityEditor) -> Result<AccessKeyFields, S3Error> {
    let document = editor.read_body().await?;
    let parsed = if document.is_empty() { Ok(AccessKeyFields::default()) } else { serde_json::from_slice(&document) };
    let message = "The body must be JSON with the optional string fields \"description\", \"expires\" and \"policy\".";
    parsed.map_err(|_| S3Error::with_message(Code::InvalidArgument, message))
}
