//! The handlers for stored policies, their attachments, and inline policies.

use cairn_gateway_core::request::Reply;
use cairn_gateway_core::routing::extract::Path;
use cairn_gateway_iam::identities::{built_in, checked, validate_policy, validate_policy_name};
use cairn_gateway_policy::{Kind, builtin};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::Holder;

use super::editor::Editor;

pub(super) async fn put(Path([name]): Path<1>, mut editor: Editor) -> Reply {
    let name = validate_policy_name(&name)?;
    if is_built_in(&editor, &name).await? {
        let problem = "A policy with this name is built in; choose another name.";
        return Err(S3Error::with(Code::EntityAlreadyExists, problem));
    }
    let text = validate_policy(&editor.body().await?, Kind::Identity)?;
    editor.apply(RootCommand::PutPolicy { name, text }).await
}

pub(super) async fn remove(Path([name]): Path<1>, editor: Editor) -> Reply {
    if is_built_in(&editor, &name).await? {
        return Err(S3Error::with(Code::InvalidArgument, "The policy is built in and cannot be deleted."));
    }
    editor.apply(RootCommand::RemovePolicy { name }).await
}

pub(super) async fn set_attached<const ATTACHED: bool>(Path([kind, name, policy]): Path<3>, editor: Editor) -> Reply {
    let builtin = is_built_in(&editor, &policy).await?;
    editor.apply(RootCommand::Attach { holder: holder(&kind, name), policy, attached: ATTACHED, builtin }).await
}

pub(super) async fn put_inline(Path([kind, name, policy]): Path<3>, mut editor: Editor) -> Reply {
    let (policy, text) = (checked(&policy)?, validate_policy(&editor.body().await?, Kind::Identity)?);
    editor.apply(RootCommand::SetInline { holder: holder(&kind, name), name: policy, text: Some(text) }).await
}

pub(super) async fn remove_inline(Path([kind, name, policy]): Path<3>, editor: Editor) -> Reply {
    editor.apply(RootCommand::SetInline { holder: holder(&kind, name), name: policy, text: None }).await
}

fn holder(kind: &str, name: String) -> Holder {
    if kind == "users" { Holder::User(name) } else { Holder::Group(name) }
}

async fn is_built_in(editor: &Editor, name: &str) -> Result<bool, S3Error> {
    Ok(builtin::find(name).is_some() && built_in(&editor.table().await?, name).is_some())
}
