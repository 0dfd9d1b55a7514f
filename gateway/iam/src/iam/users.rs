//! IAM user actions, and `GetCallerIdentity`.
//!
//! Every user is stored with one access key, the user's first key. For users created here it is an unusable
//! placeholder: see [`NO_KEY`].
//!
//! IAM finds users, groups and roles whatever the case of their names, and rejects a new name that differs from another
//! only in case. The admin APIs are case-sensitive, so such pairs can exist; IAM then finds each by its exact spelling.
//! Inline policy names and names in ARNs must match exactly.

use cairn_gateway_admin_types::identities::NewUser;
use cairn_gateway_core::identity::new_user::new_user;
use cairn_gateway_core::identity::{ACCOUNT, NO_KEY, NO_KEY_NOR_BUCKETS};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::record::{Entity, UserRecord};

use super::change::Change;
use super::input::CallInput;
use super::{details, show};

/// Returns whether the access key that is stored with a user is a real key rather than a placeholder.
pub(super) fn has_first_key(user: &UserRecord) -> bool {
    !user.access_key.starts_with(NO_KEY)
}

/// Handles `CreateUser`. The parameter `OwnBuckets`, which lets the user create and list buckets without a policy, is a
/// Cairn extension.
pub(super) fn create(input: &CallInput<'_>) -> Result<Change, S3Error> {
    let mut user = new_user(NewUser { name: input.name("UserName")?.to_owned(), ..NewUser::default() })?;
    let mark = if input.flag("OwnBuckets")? { NO_KEY } else { NO_KEY_NOR_BUCKETS };
    user.access_key = format!("{mark}{}", user.id);
    let (command, details) = details::create(input, NewEntity::User(user.clone()))?;
    Ok(Change::creating(command, "User", move |document, created_ms, _| {
        show::user(document, &UserRecord { created_ms, ..user }, &details);
        show::tags(document, &details);
    }))
}

/// Handles `GetUser`.
pub(super) fn get(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let user = input.user_or_caller()?;
    let details = input.details(Entity::User, &user.name);
    show::user(document.open("User"), user, details);
    show::tags(document, details);
    document.close();
    Ok(None)
}

/// Handles `ListUsers`.
pub(super) fn list(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    page(input, document, |user| !user.root && input.is_at_prefix(Entity::User, &user.name))
}

/// Writes a page of the users that match `is_wanted`.
pub(super) fn page(
    input: &CallInput<'_>,
    document: &mut Document,
    is_wanted: impl Fn(&UserRecord) -> bool,
) -> Result<Option<RootCommand>, S3Error> {
    let users: Vec<_> = input.table.users.iter().filter(|user| is_wanted(user)).collect();
    let show = |document: &mut Document, user: &&UserRecord| {
        show::user(document, user, input.details(Entity::User, &user.name))
    };
    input.page(document, "Users", &users, |user| &user.name, show)?;
    Ok(None)
}

/// Handles `DeleteUser`. The user must have no additional access keys, policies or IAM groups; the first key is deleted
/// with the user. The root group checks that the user has no buckets.
pub(super) fn delete(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let user = input.user()?;
    let rights = input.rights(user);
    let has = [
        (input.table.keys.iter().any(|key| key.user == user.id), "delete access keys"),
        (rights.is_some_and(|rights| !rights.policies.is_empty()), "detach all policies"),
        (rights.is_some_and(|rights| !rights.inline.is_empty()), "delete policies"),
        (!input.groups_of(user).is_empty(), "remove users from group"),
    ];
    match has.iter().find(|(has, _)| *has) {
        Some((_, first)) => {
            Err(S3Error::with(Code::DeleteConflict, format!("Cannot delete entity, must {first} first.")))
        }
        // The root group repeats these checks, because the user may have changed since.
        None => Ok(RootCommand::RemoveBareUser { name: user.name.clone() }),
    }
}

/// Handles `GetCallerIdentity`.
pub(super) fn caller(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    document.text("Arn", input.caller.arn());
    document.text("UserId", input.caller.user_id()).text("Account", ACCOUNT);
    Ok(None)
}

/// Writes an empty list, for resources that users never have in Cairn. Clients list such resources before they delete a
/// user.
pub(super) fn none(
    input: &CallInput<'_>,
    document: &mut Document,
    list: &'static str,
) -> Result<Option<RootCommand>, S3Error> {
    input.user_or_caller()?;
    document.open(list).close().text("IsTruncated", "false");
    Ok(None)
}

/// Handles `GetLoginProfile` and `DeleteLoginProfile`. Both always fail, because users have no passwords.
pub(super) fn no_password(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let user = input.user_or_caller()?;
    let problem = format!("Login Profile for User {} cannot be found.", user.name);
    Err(S3Error::with(Code::NoSuchEntity, problem))
}
