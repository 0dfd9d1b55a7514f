//! Renders users, access keys, groups and policies from the user table. Never renders a secret. No I/O.

use std::collections::BTreeMap;

use cairn_gateway_admin_types::identities::{Group, Groups, Key, Permissions, Policies, Policy, User, UserDetails};
use cairn_gateway_iam::identities::{all_built_in, built_in, no_such};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{self, AccessKey, Details, Entity, NamedPolicy, UserRecord, UserRights};
use cairn_storage_base::types::UserId;

pub fn summary(user: &UserRecord) -> User {
    let UserRecord { id, name, display_name, access_key, root, created_ms, .. } = user.clone();
    User { user_id: id.to_string(), name, display_name, access_key, root, created: iso_8601(created_ms) }
}

pub fn user(table: &UserTable, name: &str) -> Result<UserDetails, S3Error> {
    let user = table.users.iter().find(|user| user.name == name).ok_or(Code::NoSuchUser)?;
    let UserRights { disabled, policies, inline, .. } =
        table.rights.iter().find(|(id, _)| *id == user.id).map(|(_, rights)| rights.clone()).unwrap_or_default();
    let path = Details::among(&table.details, Entity::User, name).path.to_string();
    let groups = table.groups.iter().filter(|group| group.members.contains(&user.id));
    Ok(UserDetails {
        user: summary(user),
        permissions: Permissions { path, disabled, policies, inline: inline.into_iter().collect() },
        groups: groups.map(|group| group.name.clone()).collect(),
        keys: table.keys.iter().filter(|key| key.user == user.id).map(|key| key_of(key, &table.users)).collect(),
    })
}

pub fn key(table: &UserTable, access_key: &str) -> Result<Key, S3Error> {
    if let Some(key) = table.keys.iter().find(|key| key.access_key == access_key) {
        return Ok(key_of(key, &table.users));
    }
    let user = table.users.iter().find(|user| user.access_key == access_key).ok_or_else(|| no_such("key"))?;
    let first = AccessKey {
        description: "the user's first key".to_owned(),
        disabled: table.rights.iter().any(|(id, rights)| *id == user.id && rights.disabled),
        ..AccessKey::new(user.id, access_key, "", user.created_ms)
    };
    Ok(key_of(&first, &table.users))
}

pub fn key_of(key: &AccessKey, users: &[UserRecord]) -> Key {
    let AccessKey { access_key, user, description, created_ms, disabled, expires_ms, policy, .. } = key.clone();
    let user = users.iter().find(|other| other.id == user).map(|user| user.name.clone());
    Key {
        access_key,
        user,
        description,
        created: iso_8601(created_ms),
        expires: expires_ms.map(iso_8601),
        disabled,
        policy,
    }
}

pub fn groups(table: &UserTable) -> Groups {
    let names = names(table);
    Groups { groups: table.groups.iter().map(|group| group_of(table, group, &names)).collect() }
}

pub fn group(table: &UserTable, name: &str) -> Result<Group, S3Error> {
    let group = table.groups.iter().find(|group| group.name == name).ok_or_else(|| no_such("group"))?;
    Ok(group_of(table, group, &names(table)))
}

fn names(table: &UserTable) -> BTreeMap<UserId, &str> {
    table.users.iter().map(|user| (user.id, user.name.as_str())).collect()
}

fn group_of(table: &UserTable, group: &record::Group, names: &BTreeMap<UserId, &str>) -> Group {
    let record::Group { name, created_ms, disabled, members, policies, inline, .. } = group.clone();
    let path = Details::among(&table.details, Entity::Group, &name).path.to_string();
    let members = members.iter().filter_map(|id| names.get(id)).map(ToString::to_string).collect();
    let permissions = Permissions { path, disabled, policies, inline: inline.into_iter().collect() };
    Group { name, created: iso_8601(created_ms), members, permissions }
}

pub fn policies(table: &UserTable) -> Policies {
    let builtin = all_built_in(table).map(|(name, text)| builtin_of(name, text));
    Policies { policies: builtin.chain(table.policies.iter().map(policy_of)).collect() }
}

pub fn policy(table: &UserTable, name: &str) -> Result<Policy, S3Error> {
    if let Some(text) = built_in(table, name) {
        return Ok(builtin_of(name, text));
    }
    table.policies.iter().find(|policy| policy.name == name).map(policy_of).ok_or_else(|| no_such("policy"))
}

fn builtin_of(name: &str, text: &str) -> Policy {
    Policy { name: name.to_owned(), builtin: true, policy: text.to_owned(), created: None, updated: None }
}

fn policy_of(policy: &NamedPolicy) -> Policy {
    let [created, updated] = [policy.created_ms, policy.updated_ms].map(|ms| Some(iso_8601(ms)));
    Policy { name: policy.name.clone(), builtin: false, policy: policy.text.clone(), created, updated }
}

#[cfg(test)]
mod tests {
    use cairn_gateway_admin_types::call::encode;
    use cairn_gateway_admin_types::identities::NewUser;

    #[test]
    fn a_list_has_no_secrets() {
        let user =
            cairn_gateway_core::identity::new_user::new_user(NewUser { name: "anna".to_owned(), ..NewUser::default() })
                .unwrap();
        let shown = encode(&super::summary(&user));
        assert!(shown.contains(&user.access_key) && !shown.contains(&user.secret_key));
    }
}
