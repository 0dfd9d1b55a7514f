//! Renders users, access keys, groups and policies from the user table. Never renders a secret. No I/O.

use std::collections::BTreeMap;

use cairn_gateway_admin_types::identities::{
    AccessKeyDetails, GroupDetails, GroupList, IdentityPermissions, PolicyDetails, PolicyList, UserDetails, UserSummary,
};
use cairn_gateway_iam::identities::{all_builtin_policies, builtin_policy_text, no_such_entity_error};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{
    self, AccessKey, EntityDetails, IamEntityKind, NamedPolicy, UserRecord, UserRights,
};
use cairn_storage_base::types::UserId;

pub fn summarize_user(user: &UserRecord) -> UserSummary {
    let UserRecord { id, name, display_name, access_key, root, created_ms, .. } = user.clone();
    UserSummary { user_id: id.to_string(), name, display_name, access_key, root, created: format_iso_8601(created_ms) }
}

pub fn describe_user(table: &UserTable, name: &str) -> Result<UserDetails, S3Error> {
    let user = table.users.iter().find(|user| user.name == name).ok_or(Code::NoSuchUser)?;
    let UserRights { disabled, policies, inline, .. } =
        table.rights.iter().find(|(id, _)| *id == user.id).map(|(_, rights)| rights.clone()).unwrap_or_default();
    let path = EntityDetails::find_or_default(&table.details, IamEntityKind::User, name).path.to_string();
    let groups = table.groups.iter().filter(|group| group.members.contains(&user.id));
    Ok(UserDetails {
        user: summarize_user(user),
        permissions: IdentityPermissions { path, disabled, policies, inline: inline.into_iter().collect() },
        groups: groups.map(|group| group.name.clone()).collect(),
        keys: table.keys.iter().filter(|key| key.user == user.id).map(|key| render_key(key, &table.users)).collect(),
    })
}

pub fn describe_key(table: &UserTable, access_key: &str) -> Result<AccessKeyDetails, S3Error> {
    if let Some(key) = table.keys.iter().find(|key| key.access_key == access_key) {
        return Ok(render_key(key, &table.users));
    }
    let user =
        table.users.iter().find(|user| user.access_key == access_key).ok_or_else(|| no_such_entity_error("key"))?;
    let first_key = AccessKey {
        description: "the user's first key".to_owned(),
        disabled: table.rights.iter().any(|(id, rights)| *id == user.id && rights.disabled),
        ..AccessKey::new(user.id, access_key, "", user.created_ms)
    };
    Ok(render_key(&first_key, &table.users))
}

pub fn render_key(key: &AccessKey, users: &[UserRecord]) -> AccessKeyDetails {
    let AccessKey { access_key, user, description, created_ms, disabled, expires_ms, policy, .. } = key.clone();
    let user = users.iter().find(|other| other.id == user).map(|user| user.name.clone());
    AccessKeyDetails {
        access_key,
        user,
        description,
        created: format_iso_8601(created_ms),
        expires: expires_ms.map(format_iso_8601),
        disabled,
        policy,
    }
}

pub fn list_groups(table: &UserTable) -> GroupList {
    let names = user_names_by_id(table);
    GroupList { groups: table.groups.iter().map(|group| render_group(table, group, &names)).collect() }
}

pub fn describe_group(table: &UserTable, name: &str) -> Result<GroupDetails, S3Error> {
    let group = table.groups.iter().find(|group| group.name == name).ok_or_else(|| no_such_entity_error("group"))?;
    Ok(render_group(table, group, &user_names_by_id(table)))
}

fn user_names_by_id(table: &UserTable) -> BTreeMap<UserId, &str> {
    table.users.iter().map(|user| (user.id, user.name.as_str())).collect()
}

fn render_group(table: &UserTable, group: &record::IamGroup, names: &BTreeMap<UserId, &str>) -> GroupDetails {
    let record::IamGroup { name, created_ms, disabled, members, policies, inline, .. } = group.clone();
    let path = EntityDetails::find_or_default(&table.details, IamEntityKind::Group, &name).path.to_string();
    let members = members.iter().filter_map(|id| names.get(id)).map(ToString::to_string).collect();
    let permissions = IdentityPermissions { path, disabled, policies, inline: inline.into_iter().collect() };
    GroupDetails { name, created: format_iso_8601(created_ms), members, permissions }
}

pub fn list_policies(table: &UserTable) -> PolicyList {
    let builtin = all_builtin_policies(table).map(|(name, text)| render_builtin_policy(name, text));
    PolicyList { policies: builtin.chain(table.policies.iter().map(render_stored_policy)).collect() }
}

pub fn describe_policy(table: &UserTable, name: &str) -> Result<PolicyDetails, S3Error> {
    if let Some(text) = builtin_policy_text(table, name) {
        return Ok(render_builtin_policy(name, text));
    }
    table
        .policies
        .iter()
        .find(|policy| policy.name == name)
        .map(render_stored_policy)
        .ok_or_else(|| no_such_entity_error("policy"))
}

fn render_builtin_policy(name: &str, text: &str) -> PolicyDetails {
    PolicyDetails { name: name.to_owned(), builtin: true, policy: text.to_owned(), created: None, updated: None }
}

fn render_stored_policy(policy: &NamedPolicy) -> PolicyDetails {
    let [created, updated] = [policy.created_ms, policy.updated_ms].map(|ms| Some(format_iso_8601(ms)));
    PolicyDetails { name: policy.name.clone(), builtin: false, policy: policy.text.clone(), created, updated }
}

#[cfg(test)]
mod tests {
    use cairn_gateway_admin_types::call::to_sorted_json;
    use cairn_gateway_admin_types::identities::NewUser;

    #[test]
    fn a_list_has_no_secrets() {
        let user = cairn_gateway_core::identity::new_user::new_user_with_random_keys(NewUser {
            name: "anna".to_owned(),
            ..NewUser::default()
        })
        .unwrap();
        let json = to_sorted_json(&super::summarize_user(&user));
        assert!(json.contains(&user.access_key) && !json.contains(&user.secret_key));
    }
}
