//! MinIO admin calls for users.

use std::collections::BTreeMap;

use cairn_gateway_core::identity::new_user::new_minio_user;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{UserRecord, UserRights};
use serde::Deserialize;
use serde_json::{Value, json};

use super::input::{
    MinioCallInput, json_object, parse_status_as_disabled, status_name, validate_access_key, validate_secret_key,
};
use super::response::{MinioCallPlan, MinioResponse, not_implemented};

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct AddUserRequest {
    secret_key: String,
    policy: String,
    status: String,
}

/// Handles `add-user`: creates a user who has only the permissions that policies give, or sets the secret key and
/// status of an existing one.
pub(super) fn plan_add_or_update_user(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let name = validate_access_key(input.required_param("accessKey")?)?;
    let request = input.parse_json_body::<AddUserRequest>()?;
    if !request.policy.is_empty() {
        return Err(not_implemented("setting a policy when adding a user; attach the policy separately"));
    }
    let disabled = parse_status_as_disabled(&request.status)?;
    let secret_key = validate_secret_key(&request.secret_key)?.to_owned();
    let access_key = name.to_owned();
    let set_status = RootCommand::SetUserDisabled { user: access_key.clone(), disabled };
    let commands = match input.require_non_root_user(name) {
        Ok(user) if user.access_key != name => {
            let message = "A user with this name already exists, with a different access key.";
            return Err(S3Error::with_message(Code::UserAlreadyExists, message));
        }
        // Disable first, so that the new secret is never usable.
        Ok(_) if disabled => vec![set_status, RootCommand::SetSecret { access_key, secret_key }],
        Ok(_) => vec![RootCommand::SetSecret { access_key, secret_key }, set_status],
        Err(_) => {
            let user = new_minio_user(name)?;
            match disabled {
                true => {
                    vec![RootCommand::AddUser { user }, set_status, RootCommand::SetSecret { access_key, secret_key }]
                }
                false => vec![RootCommand::AddUser { user: UserRecord { secret_key, ..user } }],
            }
        }
    };
    Ok(MinioCallPlan { commands, response: MinioResponse::EmptyOk })
}

/// Handles `remove-user`: deletes a user and all of the user's access keys.
pub(super) fn plan_remove_user(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let name = input.require_non_root_user(input.required_param("accessKey")?)?.name.clone();
    Ok(MinioCallPlan { commands: vec![RootCommand::RemoveUser { name }], response: MinioResponse::EmptyOk })
}

/// Handles `set-user-status`.
pub(super) fn plan_set_user_status(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let user = input.require_non_root_user(input.required_param("accessKey")?)?.name.clone();
    let disabled = input.requests_disabling()?;
    Ok(MinioCallPlan {
        commands: vec![RootCommand::SetUserDisabled { user, disabled }],
        response: MinioResponse::EmptyOk,
    })
}

/// Handles `list-users`.
pub(super) fn list_users(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for group in &input.table.groups {
        group.members.iter().for_each(|member| groups.entry(*member).or_default().push(&group.name));
    }
    let users = input.table.users.iter().filter(|user| !user.root).map(|user| {
        let groups = groups.get(&user.id).map(Vec::as_slice).unwrap_or_default();
        (user.name.as_str(), render_user(user, input.user_rights(user), groups))
    });
    Ok(MinioCallPlan { commands: Vec::new(), response: MinioResponse::EncryptedJson(json_object(users)) })
}

/// Handles `user-info`.
pub(super) fn get_user_info(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let user = input.find_user_or_caller(input.required_param("accessKey")?)?;
    let groups = input.table.groups.iter().filter(|group| group.members.contains(&user.id));
    let groups: Vec<&str> = groups.map(|group| group.name.as_str()).collect();
    Ok(MinioCallPlan {
        commands: Vec::new(),
        response: MinioResponse::Json(render_user(user, input.user_rights(user), &groups).to_string()),
    })
}

fn render_user(user: &UserRecord, rights: Option<&UserRights>, groups: &[&str]) -> Value {
    json!({
        "status": status_name(rights.is_some_and(|rights| rights.disabled)),
        "policyName": rights.map(|rights| rights.policies.join(",")).unwrap_or_default(),
        "memberOf": groups,
        "updatedAt": format_iso_8601(user.created_ms),
    })
}
