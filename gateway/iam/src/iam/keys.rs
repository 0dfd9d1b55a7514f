//! IAM actions for access keys.

use cairn_gateway_core::identity::new_user::generate_key_pair;
use cairn_gateway_policy::PolicyKind;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{XmlDocument, format_iso_8601};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{AccessKey, AccessKeyChange, MAX_KEY_DESCRIPTION_LEN};
use cairn_storage_base::types::now_ms;

use super::change::IamChange;
use super::input::{IamCallInput, no_such_entity};
use super::users::has_first_key;
use crate::form::validation_error;
use crate::identities::{check_key_policies_total_len, parse_expiry, validated_policy_text};

/// Handles `CreateAccessKey`. The parameters `Description`, `Expiration` and `PolicyDocument` are Cairn extensions. They
/// can only restrict the key, so they need no further permission.
pub(super) fn plan_create_access_key(input: &IamCallInput<'_>) -> Result<IamChange, S3Error> {
    let user = input.user_or_caller()?;
    let (access_key, secret_key) = generate_key_pair();
    // An empty restriction is an error, not an unrestricted key.
    let policy =
        input.params.get("PolicyDocument").map(|text| validated_policy_text(text.as_bytes(), PolicyKind::Session));
    let key = AccessKey {
        description: input.optional_param("Description").unwrap_or_default().to_owned(),
        expires_ms: parse_expiry(input.params.get("Expiration"))?,
        policy: policy.transpose()?,
        ..AccessKey::new(user.id, access_key, secret_key, 0)
    };
    if key.description.len() > MAX_KEY_DESCRIPTION_LEN {
        return Err(validation_error(format!("Description can have at most {MAX_KEY_DESCRIPTION_LEN} bytes.")));
    }
    if key.policy.is_some() && user.id == input.caller.id && !input.caller.is_root() {
        check_key_policies_total_len(input.table, &key)?;
    }
    let name = user.name.clone();
    Ok(IamChange::for_new_entity(
        RootCommand::CreateKey { key: key.clone() },
        "AccessKey",
        move |document, created_ms, _| {
            document
                .text_element("UserName", &name)
                .text_element("AccessKeyId", &key.access_key)
                .text_element("Status", "Active");
            document.text_element("SecretAccessKey", &key.secret_key).time_element("CreateDate", created_ms);
        },
    ))
}

/// Refuses a command that gives the caller a key which would outlive `signing_key`.
pub(super) fn check_new_key_lifetime(
    input: &IamCallInput<'_>,
    signing_key: &str,
    command: &RootCommand,
) -> Result<(), S3Error> {
    let RootCommand::CreateKey { key } = command else { return Ok(()) };
    let signer = input.table.keys.iter().find(|signer| signer.access_key == signing_key);
    let Some(limit_ms) = signer.and_then(|signer| signer.expires_ms) else { return Ok(()) };
    // Keys for other users are an administrator's work, and must outlast the administrator's own key.
    if key.user != input.caller.id || key.expires_ms.is_some_and(|expires_ms| expires_ms <= limit_ms) {
        return Ok(());
    }
    let message = format!(
        "Your access key expires at {}. Give the new key an expiry no later than that, or use a key without an expiry.",
        format_iso_8601(limit_ms)
    );
    Err(S3Error::with_message(Code::AccessDenied, message))
}

/// Handles `ListAccessKeys`. The list includes the user's first key, which was created with the user. A key that cannot
/// be used now, for any reason, is shown as inactive. The Cairn extension `Details` adds the fields that [`plan_create_access_key`]
/// takes, percent-encoded where they are free text.
pub(super) fn list_access_keys(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let user = input.user_or_caller()?;
    let with_details = input.bool_param("Details")?;
    let is_disabled = input.user_rights(user).is_some_and(|rights| rights.disabled);
    let is_expired = |key: &AccessKey| key.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms());
    let first_key = has_first_key(user).then_some((user.access_key.as_str(), !is_disabled, user.created_ms, None));
    let additional_keys = input.table.keys.iter().filter(|key| key.user == user.id).map(|key| {
        let is_active = !is_disabled && !key.disabled && !is_expired(key);
        (key.access_key.as_str(), is_active, key.created_ms, with_details.then_some(key))
    });
    let keys: Vec<_> = first_key.into_iter().chain(additional_keys).collect();
    let write_item =
        |document: &mut XmlDocument,
         (access_key, is_active, created_ms, details): &(&str, bool, u64, Option<&AccessKey>)| {
            document.text_element("UserName", &user.name).text_element("AccessKeyId", access_key);
            document
                .text_element("Status", if *is_active { "Active" } else { "Inactive" })
                .time_element("CreateDate", *created_ms);
            if let Some(key) = details {
                document.text_element("Description", &uri_encode(&key.description));
                document.optional_element("PolicyDocument", key.policy.as_deref().map(uri_encode).as_deref());
                if let Some(expires_ms) = key.expires_ms {
                    document.time_element("Expiration", expires_ms);
                }
            }
        };
    input.write_page(document, "AccessKeyMetadata", &keys, |key| key.0, write_item)?;
    Ok(None)
}

/// Handles `UpdateAccessKey`.
pub(super) fn set_key_status_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let access_key = find_additional_key(input)?.access_key.clone();
    let disabled = match input.required_param("Status")? {
        "Active" => false,
        "Inactive" => true,
        _ => return Err(validation_error("Status must be Active or Inactive.")),
    };
    Ok(RootCommand::ChangeKey {
        access_key,
        change: AccessKeyChange { disabled: Some(disabled), ..AccessKeyChange::default() },
    })
}

/// Handles `DeleteAccessKey`.
pub(super) fn delete_access_key_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::RemoveKey { access_key: find_additional_key(input)?.access_key.clone() })
}

/// Returns the user's additional access key that `AccessKeyId` names. Fails for the user's first key, which was created
/// with the user, is stored with it, and cannot be changed separately.
fn find_additional_key<'a>(input: &IamCallInput<'a>) -> Result<&'a AccessKey, S3Error> {
    let user = input.user_or_caller()?;
    let access_key = input.required_name_param("AccessKeyId")?;
    if user.access_key == access_key {
        let message = "A user's first key cannot be changed or removed separately; use additional keys.";
        return Err(S3Error::with_message(Code::UnmodifiableEntity, message));
    }
    let mut keys = input.table.keys.iter().filter(|key| key.user == user.id);
    keys.find(|key| key.access_key == access_key).ok_or_else(|| no_such_entity("access key", access_key))
}
