//! MinIO admin calls for IAM groups and their members.

use cairn_gateway_iam::identities::checked;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::Holder;
use serde::Deserialize;
use serde_json::json;

use super::input::{CallInput, invalid, is_disabled, status};
use super::response::{CallResponse, Plan, not_implemented};

/// The maximum number of members that one call adds or removes.
const MAX_MEMBERS: usize = 1_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Change {
    group: String,
    members: Option<Vec<String>>,
    #[serde(default)]
    group_status: String,
    #[serde(default)]
    is_remove: bool,
}

/// Handles `update-group-members`: adds users to an IAM group, creating it if needed, or removes them. A removal
/// without members deletes the group and its policies, provided that the group is empty.
pub(super) fn update(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let Change { group: name, members, group_status, is_remove } = ask.json()?;
    if is_disabled(&group_status)? {
        return Err(not_implemented("setting a group's status together with its members; set the status separately"));
    }
    let members = members.unwrap_or_default();
    if members.len() > MAX_MEMBERS {
        return Err(invalid(format!("A call can name at most {MAX_MEMBERS} members.")));
    }
    let members = members.iter().map(|name| ask.user(name)).collect::<Result<Vec<_>, _>>()?;
    let group = ask.group(&name);
    let mut commands = Vec::new();
    match (group, is_remove) {
        (Ok(group), true) if members.is_empty() => {
            if !group.members.is_empty() {
                return Err(Code::XMinioAdminGroupNotEmpty.into());
            }
            let holder = || Holder::Group(name.clone());
            let detached = group.policies.iter().map(|policy| RootCommand::Attach {
                holder: holder(),
                policy: policy.clone(),
                attached: false,
                builtin: false,
            });
            let inline = group.inline.iter().map(|(policy, _)| RootCommand::SetInline {
                holder: holder(),
                name: policy.clone(),
                text: None,
            });
            commands.extend(detached.chain(inline));
            commands.push(RootCommand::RemoveGroup { name: name.clone() });
        }
        (Err(missing), true) => return Err(missing),
        (Err(_), false) => commands.push(RootCommand::PutGroup { name: checked(&name)? }),
        (Ok(_), _) => {}
    }
    commands.extend(members.into_iter().map(|user| RootCommand::SetMember {
        group: name.clone(),
        user: user.name.clone(),
        member: !is_remove,
    }));
    Ok(Plan { commands, said: CallResponse::Done })
}

/// Handles MinIO's `group` call: returns an IAM group's status, members and attached policies.
pub(super) fn info(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let group = ask.group(ask.text("group")?)?;
    let members = ask.table.users.iter().filter(|user| group.members.binary_search(&user.id).is_ok());
    let shown = json!({
        "name": group.name,
        "status": status(group.disabled),
        "members": members.map(|user| &user.name).collect::<Vec<_>>(),
        "policy": group.policies.join(","),
        "updatedAt": iso_8601(group.created_ms),
    });
    Ok(Plan { commands: Vec::new(), said: CallResponse::Plain(shown.to_string()) })
}

/// Handles MinIO's `groups` call: returns the names of all IAM groups.
pub(super) fn list(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let names: Vec<&str> = ask.table.groups.iter().map(|group| group.name.as_str()).collect();
    Ok(Plan { commands: Vec::new(), said: CallResponse::Plain(json!(names).to_string()) })
}

/// Handles `set-group-status`: enables or disables an IAM group.
pub(super) fn set_status(ask: &CallInput<'_>) -> Result<Plan, S3Error> {
    let (group, disabled) = (ask.group(ask.text("group")?)?.name.clone(), ask.is_to_be_disabled()?);
    Ok(Plan { commands: vec![RootCommand::SetGroupDisabled { group, disabled }], said: CallResponse::Done })
}
