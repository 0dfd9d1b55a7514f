//! Lists the commands that make a group, a user or a key equal to another cluster's. Does no I/O.

use std::collections::BTreeSet;

use cairn_gateway_admin_types::identities::{NewUser, Secret};
use cairn_gateway_admin_types::site::{KeyCopy, SiteKey, SiteRights, SiteUser, UserCopy};
use cairn_gateway_core::identity::new_user::new_user;
use cairn_gateway_core::identity::{NO_KEY, NO_KEY_NOR_BUCKETS};
use cairn_gateway_iam::identities::{built_in, checked, renaming, validate_policy};
use cairn_gateway_policy::Kind;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::Holder;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{
    AccessKey, Entity, KeyChange, MAX_ATTACHED_POLICIES, MAX_GROUPS_OF_USER, UserRecord,
};

use super::view;

type Commands = Result<Vec<RootCommand>, S3Error>;

pub(super) fn group(table: &UserTable, name: &str, new: &SiteRights) -> Commands {
    let old = table.groups.iter().find(|group| group.name == name).map(|group| view::group(table, group));
    let mut commands = if old.is_none() { vec![RootCommand::PutGroup { name: checked(name)? }] } else { Vec::new() };
    let old = old.unwrap_or_else(|| SiteRights { path: "/".to_owned(), ..SiteRights::default() });
    let switch = RootCommand::SetGroupDisabled { group: name.to_owned(), disabled: new.disabled };
    commands.extend((new.disabled && !old.disabled).then(|| switch.clone()));
    commands.extend(rights(table, Entity::Group, name, &old, new)?);
    commands.extend((old.disabled && !new.disabled).then_some(switch));
    Ok(commands)
}

/// A new user has a random secret until the last command, so its key never works without the policies that restrict it.
pub(super) fn user(table: &UserTable, name: &str, UserCopy { user: new, secret_key }: UserCopy) -> Commands {
    let mut commands = Vec::new();
    let old = match table.users.iter().find(|user| user.name == name) {
        Some(user) if user.root => return Err(S3Error::with(Code::InvalidArgument, "The root user cannot be copied.")),
        Some(user) => view::user(table, user),
        None => {
            let user = record(name, &new)?;
            commands.push(RootCommand::AddUser { user: user.clone() });
            view::user(table, &user)
        }
    };
    if !old.can_become(&new) {
        return Err(S3Error::with(Code::EntityAlreadyExists, "A different user has this name."));
    }
    let switch = RootCommand::SetUserDisabled { user: name.to_owned(), disabled: new.rights.disabled };
    commands.extend((new.rights.disabled && !old.rights.disabled).then(|| switch.clone()));
    let tag = |set, remove| RootCommand::Tag { entity: Entity::User, name: name.to_owned(), set, remove };
    let removed: Vec<_> = old.tags.keys().filter(|key| !new.tags.contains_key(*key)).cloned().collect();
    commands.extend((!removed.is_empty()).then(|| tag(Vec::new(), removed)));
    commands.extend((old.tags != new.tags).then(|| tag(new.tags.into_iter().collect(), Vec::new())));
    commands.extend(rights(table, Entity::User, name, &old.rights, &new.rights)?);
    for (group, member) in differences(&old.groups, &new.groups, MAX_GROUPS_OF_USER) {
        commands.push(RootCommand::SetMember { group, user: name.to_owned(), member });
    }
    if let Some((access_key, Secret(secret_key))) = new.first_key.zip(secret_key) {
        commands.push(RootCommand::SetSecret { access_key, secret_key });
    }
    commands.extend((old.rights.disabled && !new.rights.disabled).then_some(switch));
    Ok(commands)
}

fn record(name: &str, user: &SiteUser) -> Result<UserRecord, S3Error> {
    let id = user.id.parse().map_err(|_| S3Error::with(Code::InvalidArgument, "The user ID is not valid."))?;
    let placeholder = if user.needs_policy { NO_KEY_NOR_BUCKETS } else { NO_KEY };
    let access_key = user.first_key.clone().unwrap_or_else(|| format!("{placeholder}{id}"));
    let random = new_user(NewUser {
        name: name.to_owned(),
        display_name: Some(user.display_name.clone()),
        ..NewUser::default()
    })?;
    Ok(UserRecord { id, access_key, ..random })
}

fn rights(table: &UserTable, entity: Entity, name: &str, old: &SiteRights, new: &SiteRights) -> Commands {
    let holder = || if entity == Entity::User { Holder::User(name.to_owned()) } else { Holder::Group(name.to_owned()) };
    let mut commands = Vec::new();
    if old.path != new.path {
        commands.push(renaming(entity, name, None, Some(&new.path))?);
    }
    for name in old.inline.keys().filter(|name| !new.inline.contains_key(*name)) {
        commands.push(RootCommand::SetInline { holder: holder(), name: name.clone(), text: None });
    }
    for (name, text) in new.inline.iter().filter(|(name, text)| old.inline.get(*name) != Some(text)) {
        validate_policy(text.as_bytes(), Kind::Identity)?;
        commands.push(RootCommand::SetInline { holder: holder(), name: checked(name)?, text: Some(text.clone()) });
    }
    for (policy, attached) in differences(&old.policies, &new.policies, MAX_ATTACHED_POLICIES) {
        commands.push(RootCommand::Attach {
            holder: holder(),
            builtin: built_in(table, &policy).is_some(),
            policy,
            attached,
        });
    }
    Ok(commands)
}

/// Returns the names to add (true) and to remove (false). Additions come first, so that a Deny that both sets have is
/// not interrupted, unless the set would then exceed `max`.
fn differences(old: &BTreeSet<String>, new: &BTreeSet<String>, max: usize) -> Vec<(String, bool)> {
    let mut all: Vec<_> = old.symmetric_difference(new).map(|name| (name.clone(), new.contains(name))).collect();
    let fits = old.union(new).count() <= max;
    all.sort_by_key(|(_, is_added)| *is_added != fits);
    all
}

pub(super) fn key(table: &UserTable, name: &str, KeyCopy { key, secret_key: Secret(secret_key) }: KeyCopy) -> Commands {
    let SiteKey { user, created_ms, description, disabled, expires_ms, policy } = key;
    let user = table.users.iter().find(|own| own.name == user && !own.root).ok_or(Code::NoSuchUser)?.id;
    policy.as_ref().map(|text| validate_policy(text.as_bytes(), Kind::Session)).transpose()?;
    let access_key = name.to_owned();
    match table.keys.iter().find(|key| key.access_key == name) {
        None => {
            let key = AccessKey { access_key, secret_key, user, description, created_ms, disabled, expires_ms, policy };
            Ok(vec![RootCommand::AddKey { key }])
        }
        Some(old) if old.user == user => {
            let change = KeyChange {
                disabled: Some(disabled),
                expires_ms: Some(expires_ms),
                policy: Some(policy),
                description: Some(description),
            };
            // The secret comes first, so that enabling a key never revives a leaked one.
            Ok(vec![
                RootCommand::SetSecret { access_key: access_key.clone(), secret_key },
                RootCommand::ChangeKey { access_key, change },
            ])
        }
        Some(_) => Err(S3Error::with(Code::EntityAlreadyExists, "The access key belongs to another user.")),
    }
}
