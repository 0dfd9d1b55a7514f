//! The handlers for users.

use cairn_gateway_admin_types::identities::{CreatedUser, KeyPair, SecretKeyText, UserList};
use cairn_gateway_core::identity::new_user::new_user_with_random_keys;
use cairn_gateway_core::identity::own_buckets_need_policy;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::extract::{AuthorizedClient, PathParams};
use cairn_gateway_core::routing::response::{JsonResult, SortedJson};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::{IamEntityKind, UserRecord};
use cairn_storage_api::meta::{RootCommand, queries};
use cairn_storage_base::types::ROOT_GROUP;

use super::editor::IdentityEditor;
use super::views;

pub(super) async fn list_users(
    AuthorizedClient(client): AuthorizedClient,
    request: GatewayRequest,
) -> JsonResult<UserList> {
    let users = client.read(ROOT_GROUP, queries::Users {}).await?;
    let visible = users.iter().filter(|user| request.caller.is_root() || !user.root);
    Ok(SortedJson(UserList { users: visible.map(views::summarize_user).collect() }))
}

pub(super) async fn add_user(
    AuthorizedClient(client): AuthorizedClient,
    mut editor: IdentityEditor,
) -> JsonResult<CreatedUser> {
    let user = new_user_with_random_keys(editor.read_json("The body must be JSON: {\"name\": \"...\"}.").await?)?;
    editor.authorize_and_apply(RootCommand::AddUser { user: user.clone() }).await.map_err(|error| {
        match error.code {
            Code::EntityAlreadyExists => Code::UserAlreadyExists.into(),
            _ => error,
        }
    })?;
    let own_buckets = Some(!own_buckets_need_policy(&user) && !client.map().new_buckets_need_policy);
    let UserRecord { id, name, display_name, access_key, secret_key, .. } = user;
    tracing::info!(user = name, access_key, "user added");
    let keys = KeyPair { access_key, secret_key: SecretKeyText(secret_key) };
    Ok(SortedJson(CreatedUser { user_id: id.to_string(), name, display_name, keys, own_buckets }))
}

pub(super) async fn rename_user(PathParams([name]): PathParams<1>, editor: IdentityEditor) -> HandlerResult {
    editor.rename_entity(IamEntityKind::User, &name).await
}

pub(super) async fn enable_or_disable_user(
    PathParams([user, switch]): PathParams<2>,
    editor: IdentityEditor,
) -> HandlerResult {
    editor.authorize_and_apply(RootCommand::SetUserDisabled { user, disabled: switch == "disable" }).await
}

pub(super) async fn remove_user(PathParams([name]): PathParams<1>, editor: IdentityEditor) -> HandlerResult {
    if name.is_empty() {
        return Err(Code::MethodNotAllowed.into());
    }
    editor.authorize_and_apply(RootCommand::RemoveUser { name }).await.map_err(|error| match error.code {
        Code::InvalidArgument => S3Error::with_message(Code::AccessDenied, "The root user cannot be removed."),
        _ => error,
    })
}
