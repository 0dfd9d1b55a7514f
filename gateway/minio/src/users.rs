//! MinIO admin calls for users.

use std::collections::BTreeMap;

use cairn_gateway_admin_types::identities::NewUser;
use cairn_gateway_core::identity::new_user::new_user;
use cairn_gateway_core::identity::policy_only_id;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{UserRecord, UserRights};
use serde::Deserialize;
use serde_json::{Value, json};

use super::input::{CallInput, checked_access_key, checked_secret, is_disabled, object, status};
use super::response::{CallResponse, Plan, not_implemented};

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct AddUserRequest {
    secret_key: String,
    policy: String,
    status: String,
}

/// Handles `add-user`: creates a user who has only the permissions that policies give, or sets the secret key and
/// status of an existing one.
pub(super) fn add(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let (name, wanted) = (checked_access_key(ask.text("accessKey")?)?, ask.json::<AddUserRequest>()?);
    if !wanted.policy.is_empty() {
        return Err(not_implemented("setting a policy when adding a user; attach the policy separately"));
    }
    let disabled = is_disabled(&wanted.status)?;
    let secret_key = checked_secret(&wanted.secret_key)?.to_owned();
    let access_key = name.to_owned();
    let set_status = RootCommand::SetUserDisabled { user: access_key.clone(), disabled };
    let commands = match ask.user(name) {
        Ok(user) if user.access_key != name => {
            let problem = "A user with this name already exists, with a different access key.";
            return Err(S3Error::with(Code::UserAlreadyExists, problem));
        }
        // Disable first, so that the new secret is never usable.
        Ok(_) if disabled => vec![set_status, RootCommand::SetSecret { access_key, secret_key }],
        Ok(_) => vec![RootCommand::SetSecret { access_key, secret_key }, set_status],
        Err(_) => {
            let user = new_user(NewUser { name: access_key.clone(), ..NewUser::default() })?;
            let user = UserRecord { id: policy_only_id(), access_key: access_key.clone(), ..user };
            match disabled {
                true => {
                    vec![RootCommand::AddUser { user }, set_status, RootCommand::SetSecret { access_key, secret_key }]
                }
                false => vec![RootCommand::AddUser { user: UserRecord { secret_key, ..user } }],
            }
        }
    };
    Ok(Plan { commands, said: CallResponse::Done })
}

/// Handles `remove-user`: deletes a user and all of the user's access keys.
pub(super) fn remove(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let name = ask.user(ask.text("accessKey")?)?.name.clone();
    Ok(Plan { commands: vec![RootCommand::RemoveUser { name }], said: CallResponse::Done })
}

/// Handles `set-user-status`.
pub(super) fn set_status(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let (user, disabled) = (ask.user(ask.text("accessKey")?)?.name.clone(), ask.is_to_be_disabled()?);
    Ok(Plan { commands: vec![RootCommand::SetUserDisabled { user, disabled }], said: CallResponse::Done })
}

/// Handles `list-users`.
pub(super) fn list(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for group in &ask.table.groups {
        group.members.iter().for_each(|member| groups.entry(*member).or_default().push(&group.name));
    }
    let users = ask.table.users.iter().filter(|user| !user.root).map(|user| {
        let groups = groups.get(&user.id).map(Vec::as_slice).unwrap_or_default();
        (user.name.as_str(), show(user, ask.rights(user), groups))
    });
    Ok(Plan { commands: Vec::new(), said: CallResponse::Sealed(object(users)) })
}

/// Handles `user-info`.
pub(super) fn info(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let user = ask.user_or_caller(ask.text("accessKey")?)?;
    let groups = ask.table.groups.iter().filter(|group| group.members.contains(&user.id));
    let groups: Vec<&str> = groups.map(|group| group.name.as_str()).collect();
    Ok(Plan { commands: Vec::new(), said: CallResponse::Plain(show(user, ask.rights(user), &groups).to_string()) })
}

fn show(user: &UserRecord, rights: Option<&UserRights>, groups: &[&str]) -> Value {
    json!({
        "status": status(rights.is_some_and(|rights| rights.disabled)),
        "policyName": rights.map(|rights| rights.policies.join(",")).unwrap_or_default(),
        "memberOf": groups,
        "updatedAt": iso_8601(user.created_ms),
    })
}
