//! The handlers for users.

use cairn_gateway_admin_types::identities::{CreatedUser, KeyPair, Secret, Users};
use cairn_gateway_core::identity::needs_policy;
use cairn_gateway_core::identity::new_user::new_user;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::extract::{Cluster, Path};
use cairn_gateway_core::routing::response::{Json, JsonReply};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::{Entity, UserRecord};
use cairn_storage_api::meta::{RootCommand, queries};
use cairn_storage_base::types::ROOT_GROUP;

use super::editor::Editor;
use super::views;

pub(super) async fn list(Cluster(client): Cluster, request: Request) -> JsonReply<Users> {
    let users = client.read(ROOT_GROUP, queries::Users {}).await?;
    let visible = users.iter().filter(|user| request.caller.is_root() || !user.root);
    Ok(Json(Users { users: visible.map(views::summary).collect() }))
}

pub(super) async fn add(Cluster(client): Cluster, mut editor: Editor) -> JsonReply<CreatedUser> {
    let user = new_user(editor.json("The body must be JSON: {\"name\": \"...\"}.").await?)?;
    editor.apply(RootCommand::AddUser { user: user.clone() }).await.map_err(|error| match error.code {
        Code::EntityAlreadyExists => Code::UserAlreadyExists.into(),
        _ => error,
    })?;
    let own_buckets = Some(!needs_policy(&user) && !client.map().new_buckets_need_policy);
    let UserRecord { id, name, display_name, access_key, secret_key, .. } = user;
    tracing::info!(user = name, access_key, "user added");
    let keys = KeyPair { access_key, secret_key: Secret(secret_key) };
    Ok(Json(CreatedUser { user_id: id.to_string(), name, display_name, keys, own_buckets }))
}

pub(super) async fn rename(Path([name]): Path<1>, editor: Editor) -> Reply {
    editor.rename(Entity::User, &name).await
}

pub(super) async fn switch(Path([user, switch]): Path<2>, editor: Editor) -> Reply {
    editor.apply(RootCommand::SetUserDisabled { user, disabled: switch == "disable" }).await
}

pub(super) async fn remove(Path([name]): Path<1>, editor: Editor) -> Reply {
    if name.is_empty() {
        return Err(Code::MethodNotAllowed.into());
    }
    editor.apply(RootCommand::RemoveUser { name }).await.map_err(|error| match error.code {
        Code::InvalidArgument => S3Error::with(Code::AccessDenied, "The root user cannot be removed."),
        _ => error,
    })
}
