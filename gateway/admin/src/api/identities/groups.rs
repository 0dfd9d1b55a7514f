//! The handlers for IAM groups and their members.

use cairn_gateway_core::request::Reply;
use cairn_gateway_core::routing::extract::Path;
use cairn_gateway_core::routing::response::no_content;
use cairn_gateway_iam::identities::checked;
use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::Entity;

use super::editor::Editor;

/// Creates a group, unless it exists.
pub(super) async fn add(Path([name]): Path<1>, editor: Editor) -> Reply {
    match editor.apply(RootCommand::PutGroup { name: checked(&name)? }).await {
        Err(error) if error.code == Code::EntityAlreadyExists => Ok(no_content()),
        reply => reply,
    }
}

pub(super) async fn rename(Path([name]): Path<1>, editor: Editor) -> Reply {
    editor.rename(Entity::Group, &name).await
}

pub(super) async fn switch(Path([group, switch]): Path<2>, editor: Editor) -> Reply {
    editor.apply(RootCommand::SetGroupDisabled { group, disabled: switch == "disable" }).await
}

pub(super) async fn remove(Path([name]): Path<1>, editor: Editor) -> Reply {
    editor.apply(RootCommand::RemoveGroup { name }).await
}

pub(super) async fn set_member<const MEMBER: bool>(Path([group, user]): Path<2>, editor: Editor) -> Reply {
    editor.apply(RootCommand::SetMember { group, user, member: MEMBER }).await
}
