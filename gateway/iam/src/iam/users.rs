//! IAM user actions, and `GetCallerIdentity`.
//!
//! Every user is stored with one access key, the user's first key. For users created here it is an unusable
//! placeholder: see [`PLACEHOLDER_KEY_PREFIX`].
//!
//! IAM finds users, groups and roles whatever the case of their names, and rejects a new name that differs from another
//! only in case. The admin APIs are case-sensitive, so such pairs can exist; IAM then finds each by its exact spelling.
//! Inline policy names and names in ARNs must match exactly.

use cairn_gateway_admin_types::identities::NewUser;
use cairn_gateway_core::identity::new_user::new_user_with_random_keys;
use cairn_gateway_core::identity::{ACCOUNT_ID, NO_OWN_BUCKETS_KEY_PREFIX, PLACEHOLDER_KEY_PREFIX};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::record::{IamEntityKind, UserRecord};

use super::change::IamChange;
use super::input::IamCallInput;
use super::{details, render};

/// Returns whether the access key that is stored with a user is a real key rather than a placeholder.
pub(super) fn has_first_key(user: &UserRecord) -> bool {
    !user.access_key.starts_with(PLACEHOLDER_KEY_PREFIX)
}

/// Handles `CreateUser`. The parameter `OwnBuckets`, which lets the user create and list buckets without a policy, is a
/// Cairn extension.
pub(super) fn plan_create_user(input: &IamCallInput<'_>) -> Result<IamChange, S3Error> {
    let mut user = new_user_with_random_keys(NewUser {
        name: input.required_name_param("UserName")?.to_owned(),
        ..NewUser::default()
    })?;
    let placeholder = if input.bool_param("OwnBuckets")? { PLACEHOLDER_KEY_PREFIX } else { NO_OWN_BUCKETS_KEY_PREFIX };
    user.access_key = format!("{placeholder}{}", user.id);
    let (command, details) = details::create_entity_command(input, NewEntity::User(user.clone()))?;
    Ok(IamChange::for_new_entity(command, "User", move |document, created_ms, _| {
        render::write_user(document, &UserRecord { created_ms, ..user }, &details);
        render::write_tags(document, &details);
    }))
}

/// Handles `GetUser`.
pub(super) fn get_user(input: &IamCallInput<'_>, document: &mut XmlDocument) -> Result<Option<RootCommand>, S3Error> {
    let user = input.user_or_caller()?;
    let details = input.entity_details(IamEntityKind::User, &user.name);
    render::write_user(document.open("User"), user, details);
    render::write_tags(document, details);
    document.close();
    Ok(None)
}

/// Handles `ListUsers`.
pub(super) fn list_users(input: &IamCallInput<'_>, document: &mut XmlDocument) -> Result<Option<RootCommand>, S3Error> {
    write_user_page(input, document, |user| !user.root && input.matches_path_prefix(IamEntityKind::User, &user.name))
}

/// Writes a page of the users that match `predicate`.
pub(super) fn write_user_page(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
    predicate: impl Fn(&UserRecord) -> bool,
) -> Result<Option<RootCommand>, S3Error> {
    let users: Vec<_> = input.table.users.iter().filter(|user| predicate(user)).collect();
    let write_item = |document: &mut XmlDocument, user: &&UserRecord| {
        render::write_user(document, user, input.entity_details(IamEntityKind::User, &user.name))
    };
    input.write_page(document, "Users", &users, |user| &user.name, write_item)?;
    Ok(None)
}

/// Handles `DeleteUser`. The user must have no additional access keys, policies or IAM groups; the first key is deleted
/// with the user. The root group checks that the user has no buckets.
pub(super) fn delete_user_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let user = input.requested_user()?;
    let rights = input.user_rights(user);
    let blockers = [
        (input.table.keys.iter().any(|key| key.user == user.id), "delete access keys"),
        (rights.is_some_and(|rights| !rights.policies.is_empty()), "detach all policies"),
        (rights.is_some_and(|rights| !rights.inline.is_empty()), "delete policies"),
        (!input.groups_of_user(user).is_empty(), "remove users from group"),
    ];
    match blockers.iter().find(|(blockers, _)| *blockers) {
        Some((_, remedy)) => {
            Err(S3Error::with_message(Code::DeleteConflict, format!("Cannot delete entity, must {remedy} first.")))
        }
        // The root group repeats these checks, because the user may have changed since.
        None => Ok(RootCommand::RemoveBareUser { name: user.name.clone() }),
    }
}

/// Handles `GetCallerIdentity`.
pub(super) fn get_caller_identity(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    document.text_element("Arn", input.caller.arn());
    document.text_element("UserId", input.caller.aws_userid()).text_element("Account", ACCOUNT_ID);
    Ok(None)
}

/// Writes an empty list, for resources that users never have in Cairn. Clients list such resources before they delete a
/// user.
pub(super) fn require_user_and_write_empty_list(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
    list: &'static str,
) -> Result<Option<RootCommand>, S3Error> {
    input.user_or_caller()?;
    document.open(list).close().text_element("IsTruncated", "false");
    Ok(None)
}

/// Handles `GetLoginProfile` and `DeleteLoginProfile`. Both always fail, because users have no passwords.
pub(super) fn reject_login_profile(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let user = input.user_or_caller()?;
    let message = format!("Login Profile for User {} cannot be found.", user.name);
    Err(S3Error::with_message(Code::NoSuchEntity, message))
}
