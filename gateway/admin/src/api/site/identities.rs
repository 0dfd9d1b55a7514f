//! Lists the commands that make a group, a user or a key equal to another cluster's. Does no I/O.

use std::collections::BTreeSet;

use cairn_gateway_admin_types::identities::{NewUser, SecretKeyText};
use cairn_gateway_admin_types::site::{KeyCopy, SiteKey, SiteRights, SiteUser, UserCopy};
use cairn_gateway_core::identity::new_user::{new_minio_user, new_user_with_random_keys};
use cairn_gateway_core::identity::{NO_OWN_BUCKETS_KEY_PREFIX, PLACEHOLDER_KEY_PREFIX};
use cairn_gateway_iam::identities::{builtin_policy_text, rename_command, validate_entity_name, validated_policy_text};
use cairn_gateway_policy::PolicyKind;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::PolicyHolderName;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{
    AccessKey, AccessKeyChange, IamEntityKind, MAX_ATTACHED_POLICIES, MAX_GROUPS_PER_USER, UserRecord,
};

use super::view;

type CommandsResult = Result<Vec<RootCommand>, S3Error>;

pub(super) fn group_sync_commands(table: &UserTable, name: &str, new: &SiteRights) -> CommandsResult {
    let old = table.groups.iter().find(|group| group.name == name).map(|group| view::describe_group(table, group));
    let mut commands =
        if old.is_none() { vec![RootCommand::PutGroup { name: validate_entity_name(name)? }] } else { Vec::new() };
    let old = old.unwrap_or_else(|| SiteRights { path: "/".to_owned(), ..SiteRights::default() });
    let set_disabled = RootCommand::SetGroupDisabled { group: name.to_owned(), disabled: new.disabled };
    commands.extend((new.disabled && !old.disabled).then(|| set_disabled.clone()));
    commands.extend(rights_sync_commands(table, IamEntityKind::Group, name, &old, new)?);
    commands.extend((old.disabled && !new.disabled).then_some(set_disabled));
    Ok(commands)
}

/// A new user has a random secret until the last command, so its key never works without the policies that restrict it.
pub(super) fn user_sync_commands(
    table: &UserTable,
    name: &str,
    UserCopy { user: new, secret_key }: UserCopy,
) -> CommandsResult {
    let mut commands = Vec::new();
    let old = match table.users.iter().find(|user| user.name == name) {
        Some(user) if user.root => {
            return Err(S3Error::with_message(Code::InvalidArgument, "The root user cannot be copied."));
        }
        Some(user) => view::describe_user(table, user),
        None => {
            let user = new_user_record(name, &new)?;
            commands.push(RootCommand::AddUser { user: user.clone() });
            view::describe_user(table, &user)
        }
    };
    if !old.has_same_immutable_fields(&new) {
        return Err(S3Error::with_message(Code::EntityAlreadyExists, "A different user has this name."));
    }
    let set_disabled = RootCommand::SetUserDisabled { user: name.to_owned(), disabled: new.rights.disabled };
    commands.extend((new.rights.disabled && !old.rights.disabled).then(|| set_disabled.clone()));
    let tag = |set, remove| RootCommand::Tag { entity: IamEntityKind::User, name: name.to_owned(), set, remove };
    let removed: Vec<_> = old.tags.keys().filter(|key| !new.tags.contains_key(*key)).cloned().collect();
    commands.extend((!removed.is_empty()).then(|| tag(Vec::new(), removed)));
    commands.extend((old.tags != new.tags).then(|| tag(new.tags.into_iter().collect(), Vec::new())));
    commands.extend(rights_sync_commands(table, IamEntityKind::User, name, &old.rights, &new.rights)?);
    for (group, member) in ordered_set_changes(&old.groups, &new.groups, MAX_GROUPS_PER_USER) {
        commands.push(RootCommand::SetMember { group, user: name.to_owned(), member });
    }
    if let Some((access_key, SecretKeyText(secret_key))) = new.first_key.zip(secret_key) {
        commands.push(RootCommand::SetSecret { access_key, secret_key });
    }
    commands.extend((old.rights.disabled && !new.rights.disabled).then_some(set_disabled));
    Ok(commands)
}

fn new_user_record(name: &str, user: &SiteUser) -> Result<UserRecord, S3Error> {
    let id = user.id.parse().map_err(|_| S3Error::with_message(Code::InvalidArgument, "The user ID is not valid."))?;
    let placeholder = if user.needs_policy { NO_OWN_BUCKETS_KEY_PREFIX } else { PLACEHOLDER_KEY_PREFIX };
    let access_key = user.first_key.clone().unwrap_or_else(|| format!("{placeholder}{id}"));
    let fresh_record = if access_key == name && user.display_name == name {
        new_minio_user(name)?
    } else {
        new_user_with_random_keys(NewUser {
            name: name.to_owned(),
            display_name: Some(user.display_name.clone()),
            ..NewUser::default()
        })?
    };
    Ok(UserRecord { id, access_key, ..fresh_record })
}

fn rights_sync_commands(
    table: &UserTable,
    entity: IamEntityKind,
    name: &str,
    old: &SiteRights,
    new: &SiteRights,
) -> CommandsResult {
    let holder = || {
        if entity == IamEntityKind::User {
            PolicyHolderName::User(name.to_owned())
        } else {
            PolicyHolderName::Group(name.to_owned())
        }
    };
    let mut commands = Vec::new();
    if old.path != new.path {
        commands.push(rename_command(entity, name, None, Some(&new.path))?);
    }
    for name in old.inline.keys().filter(|name| !new.inline.contains_key(*name)) {
        commands.push(RootCommand::SetInline { holder: holder(), name: name.clone(), text: None });
    }
    for (name, text) in new.inline.iter().filter(|(name, text)| old.inline.get(*name) != Some(text)) {
        validated_policy_text(text.as_bytes(), PolicyKind::Identity)?;
        commands.push(RootCommand::SetInline {
            holder: holder(),
            name: validate_entity_name(name)?,
            text: Some(text.clone()),
        });
    }
    for (policy, attached) in ordered_set_changes(&old.policies, &new.policies, MAX_ATTACHED_POLICIES) {
        commands.push(RootCommand::Attach {
            holder: holder(),
            builtin: builtin_policy_text(table, &policy).is_some(),
            policy,
            attached,
        });
    }
    Ok(commands)
}

/// Returns the names to add (true) and to remove (false). Additions come first, so that a Deny that both sets have is
/// not interrupted, unless the set would then exceed `max`.
fn ordered_set_changes(old: &BTreeSet<String>, new: &BTreeSet<String>, max: usize) -> Vec<(String, bool)> {
    let mut changes: Vec<_> = old.symmetric_difference(new).map(|name| (name.clone(), new.contains(name))).collect();
    let fits = old.union(new).count() <= max;
    changes.sort_by_key(|(_, is_added)| *is_added != fits);
    changes
}

pub(super) fn key_sync_commands(
    table: &UserTable,
    name: &str,
    KeyCopy { key, secret_key: SecretKeyText(secret_key) }: KeyCopy,
) -> CommandsResult {
    let SiteKey { user, created_ms, description, disabled, expires_ms, policy } = key;
    let user =
        table.users.iter().find(|candidate| candidate.name == user && !candidate.root).ok_or(Code::NoSuchUser)?.id;
    policy.as_ref().map(|text| validated_policy_text(text.as_bytes(), PolicyKind::Session)).transpose()?;
    let access_key = name.to_owned();
    match table.keys.iter().find(|key| key.access_key == name) {
        None => {
            let key = AccessKey { access_key, secret_key, user, description, created_ms, disabled, expires_ms, policy };
            Ok(vec![RootCommand::AddKey { key }])
        }
        Some(old) if old.user == user => {
            let change = AccessKeyChange {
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
        Some(_) => Err(S3Error::with_message(Code::EntityAlreadyExists, "The access key belongs to another user.")),
    }
}
