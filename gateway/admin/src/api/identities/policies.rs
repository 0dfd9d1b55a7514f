//! The handlers for stored policies, their attachments, and inline policies.

use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_iam::identities::{
    builtin_policy_text, validate_entity_name, validate_policy_name, validated_policy_text,
};
use cairn_gateway_policy::{PolicyKind, builtin};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::PolicyHolderName;

use super::editor::IdentityEditor;

pub(super) async fn put_policy(PathParams([name]): PathParams<1>, mut editor: IdentityEditor) -> HandlerResult {
    let name = validate_policy_name(&name)?;
    if is_built_in(&editor, &name).await? {
        let message = "A policy with this name is built in; choose another name.";
        return Err(S3Error::with_message(Code::EntityAlreadyExists, message));
    }
    let text = validated_policy_text(&editor.read_body().await?, PolicyKind::Identity)?;
    editor.authorize_and_apply(RootCommand::PutPolicy { name, text }).await
}

pub(super) async fn remove_policy(PathParams([name]): PathParams<1>, editor: IdentityEditor) -> HandlerResult {
    if is_built_in(&editor, &name).await? {
        return Err(S3Error::with_message(Code::InvalidArgument, "The policy is built in and cannot be deleted."));
    }
    editor.authorize_and_apply(RootCommand::RemovePolicy { name }).await
}

pub(super) async fn set_attached<const ATTACHED: bool>(
    PathParams([kind, name, policy]): PathParams<3>,
    editor: IdentityEditor,
) -> HandlerResult {
    let builtin = is_built_in(&editor, &policy).await?;
    editor
        .authorize_and_apply(RootCommand::Attach {
            holder: parse_user_or_group(&kind, name),
            policy,
            attached: ATTACHED,
            builtin,
        })
        .await
}

pub(super) async fn put_inline(
    PathParams([kind, name, policy]): PathParams<3>,
    mut editor: IdentityEditor,
) -> HandlerResult {
    let policy = validate_entity_name(&policy)?;
    let text = validated_policy_text(&editor.read_body().await?, PolicyKind::Identity)?;
    editor
        .authorize_and_apply(RootCommand::SetInline {
            holder: parse_user_or_group(&kind, name),
            name: policy,
            text: Some(text),
        })
        .await
}

pub(super) async fn remove_inline(
    PathParams([kind, name, policy]): PathParams<3>,
    editor: IdentityEditor,
) -> HandlerResult {
    editor
        .authorize_and_apply(RootCommand::SetInline {
            holder: parse_user_or_group(&kind, name),
            name: policy,
            text: None,
        })
        .await
}

fn parse_user_or_group(kind: &str, name: String) -> PolicyHolderName {
    if kind == "users" { PolicyHolderName::User(name) } else { PolicyHolderName::Group(name) }
}

async fn is_built_in(editor: &IdentityEditor, name: &str) -> Result<bool, S3Error> {
    Ok(builtin::find_builtin_policy(name).is_some()
        && builtin_policy_text(&editor.load_user_table().await?, name).is_some())
}
