//! The handlers for IAM groups and their members.

use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_core::routing::response::no_content;
use cairn_gateway_iam::identities::validate_entity_name;
use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::IamEntityKind;

use super::editor::IdentityEditor;

/// Creates a group, unless it exists.
pub(super) async fn add_group_if_missing(PathParams([name]): PathParams<1>, editor: IdentityEditor) -> HandlerResult {
    match editor.authorize_and_apply(RootCommand::PutGroup { name: validate_entity_name(&name)? }).await {
        Err(error) if error.code == Code::EntityAlreadyExists => Ok(no_content()),
        reply => reply,
    }
}

pub(super) async fn rename_group(PathParams([name]): PathParams<1>, editor: IdentityEditor) -> HandlerResult {
    editor.rename_entity(IamEntityKind::Group, &name).await
}

pub(super) async fn enable_or_disable_group(
    PathParams([group, switch]): PathParams<2>,
    editor: IdentityEditor,
) -> HandlerResult {
    editor.authorize_and_apply(RootCommand::SetGroupDisabled { group, disabled: switch == "disable" }).await
}

pub(super) async fn remove_group(PathParams([name]): PathParams<1>, editor: IdentityEditor) -> HandlerResult {
    editor.authorize_and_apply(RootCommand::RemoveGroup { name }).await
}

pub(super) async fn set_member<const MEMBER: bool>(
    PathParams([group, user]): PathParams<2>,
    editor: IdentityEditor,
) -> HandlerResult {
    editor.authorize_and_apply(RootCommand::SetMember { group, user, member: MEMBER }).await
}
