//! IAM actions for access keys.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{AccessKey, KeyChange};
use cairn_storage_base::types::now_ms;

use super::change::Change;
use super::input::{CallInput, no_such};
use super::users::has_first_key;
use crate::form::invalid;
use crate::new_user::new_keys;

/// Handles `CreateAccessKey`.
pub(super) fn create(input: &CallInput<'_>) -> Result<Change, S3Error> {
    let user = input.user_or_caller()?;
    let (access_key, secret_key) = new_keys();
    let key = AccessKey::new(user.id, access_key, secret_key, 0);
    let name = user.name.clone();
    Ok(Change::creating(RootCommand::CreateKey { key: key.clone() }, "AccessKey", move |document, created_ms, _| {
        document.text("UserName", &name).text("AccessKeyId", &key.access_key).text("Status", "Active");
        document.text("SecretAccessKey", &key.secret_key).time("CreateDate", created_ms);
    }))
}

/// Handles `ListAccessKeys`. The list includes the user's first key, which was created with the user. A key that cannot
/// be used now, for any reason, is shown as inactive.
pub(super) fn list(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let user = input.user_or_caller()?;
    let is_disabled = input.rights(user).is_some_and(|rights| rights.disabled);
    let is_past = |key: &AccessKey| key.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms());
    let first = has_first_key(user).then_some((user.access_key.as_str(), !is_disabled, user.created_ms));
    let further = input.table.keys.iter().filter(|key| key.user == user.id).map(|key| {
        let is_active = !is_disabled && !key.disabled && !is_past(key);
        (key.access_key.as_str(), is_active, key.created_ms)
    });
    let keys: Vec<_> = first.into_iter().chain(further).collect();
    let show = |document: &mut Document, (access_key, is_active, created_ms): &(&str, bool, u64)| {
        document.text("UserName", &user.name).text("AccessKeyId", access_key);
        document.text("Status", if *is_active { "Active" } else { "Inactive" }).time("CreateDate", *created_ms);
    };
    input.page(document, "AccessKeyMetadata", &keys, |key| key.0, show)?;
    Ok(None)
}

/// Handles `UpdateAccessKey`.
pub(super) fn update(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let access_key = added(input)?.access_key.clone();
    let disabled = match input.text("Status")? {
        "Active" => false,
        "Inactive" => true,
        _ => return Err(invalid("Status must be Active or Inactive.")),
    };
    Ok(RootCommand::ChangeKey { access_key, change: KeyChange { disabled: Some(disabled), ..KeyChange::default() } })
}

/// Handles `DeleteAccessKey`.
pub(super) fn delete(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::RemoveKey { access_key: added(input)?.access_key.clone() })
}

/// Returns the user's additional access key that `AccessKeyId` names. Fails for the user's first key, which was created
/// with the user, is stored with it, and cannot be changed separately.
fn added<'a>(input: &CallInput<'a>) -> Result<&'a AccessKey, S3Error> {
    let (user, access_key) = (input.user_or_caller()?, input.name("AccessKeyId")?);
    if user.access_key == access_key {
        let problem = "A user's first key cannot be changed or removed separately; use additional keys.";
        return Err(S3Error::with(Code::UnmodifiableEntity, problem));
    }
    let mut keys = input.table.keys.iter().filter(|key| key.user == user.id);
    keys.find(|key| key.access_key == access_key).ok_or_else(|| no_such("access key", access_key))
}
