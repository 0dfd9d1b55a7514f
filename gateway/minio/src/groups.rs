//! MinIO admin calls for IAM groups and their members.

use cairn_gateway_iam::identities::validate_entity_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::PolicyHolderName;
use serde::Deserialize;
use serde_json::json;

use super::input::{MinioCallInput, minio_invalid_argument, parse_status_as_disabled, status_name};
use super::response::{MinioCallPlan, MinioResponse, not_implemented};

/// The maximum number of members that one call adds or removes.
const MAX_MEMBERS: usize = 1_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct UpdateGroupMembersRequest {
    group: String,
    members: Option<Vec<String>>,
    #[serde(default)]
    group_status: String,
    #[serde(default)]
    is_remove: bool,
}

/// Handles `update-group-members`: adds users to an IAM group, creating it if needed, or removes them. A removal
/// without members deletes the group and its policies, provided that the group is empty.
pub(super) fn plan_update_group_members(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let UpdateGroupMembersRequest { group: name, members, group_status, is_remove } = input.parse_json_body()?;
    if parse_status_as_disabled(&group_status)? {
        return Err(not_implemented("setting a group's status together with its members; set the status separately"));
    }
    let members = members.unwrap_or_default();
    if members.len() > MAX_MEMBERS {
        return Err(minio_invalid_argument(format!("A call can name at most {MAX_MEMBERS} members.")));
    }
    let members = members.iter().map(|name| input.require_non_root_user(name)).collect::<Result<Vec<_>, _>>()?;
    let group = input.require_group(&name);
    let mut commands = Vec::new();
    match (group, is_remove) {
        (Ok(group), true) if members.is_empty() => {
            if !group.members.is_empty() {
                return Err(Code::XMinioAdminGroupNotEmpty.into());
            }
            let holder = || PolicyHolderName::Group(name.clone());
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
        (Err(error), true) => return Err(error),
        (Err(_), false) => commands.push(RootCommand::PutGroup { name: validate_entity_name(&name)? }),
        (Ok(_), _) => {}
    }
    commands.extend(members.into_iter().map(|user| RootCommand::SetMember {
        group: name.clone(),
        user: user.name.clone(),
        member: !is_remove,
    }));
    Ok(MinioCallPlan { commands, response: MinioResponse::EmptyOk })
}

/// Handles MinIO's `group` call: returns an IAM group's status, members and attached policies.
pub(super) fn get_group(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let group = input.require_group(input.required_param("group")?)?;
    let members = input.table.users.iter().filter(|user| group.members.binary_search(&user.id).is_ok());
    let body = json!({
        "name": group.name,
        "status": status_name(group.disabled),
        "members": members.map(|user| &user.name).collect::<Vec<_>>(),
        "policy": group.policies.join(","),
        "updatedAt": format_iso_8601(group.created_ms),
    });
    Ok(MinioCallPlan { commands: Vec::new(), response: MinioResponse::Json(body.to_string()) })
}

/// Handles MinIO's `groups` call: returns the names of all IAM groups.
pub(super) fn list_groups(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let names: Vec<&str> = input.table.groups.iter().map(|group| group.name.as_str()).collect();
    Ok(MinioCallPlan { commands: Vec::new(), response: MinioResponse::Json(json!(names).to_string()) })
}

/// Handles `set-group-status`: enables or disables an IAM group.
pub(super) fn plan_set_group_status(input: &MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error> {
    let group = input.require_group(input.required_param("group")?)?.name.clone();
    let disabled = input.requests_disabling()?;
    Ok(MinioCallPlan {
        commands: vec![RootCommand::SetGroupDisabled { group, disabled }],
        response: MinioResponse::EmptyOk,
    })
}
