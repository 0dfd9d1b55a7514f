//! Account-level IAM actions: entity counts and quotas.

use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::{
    MAX_ATTACHED_POLICIES, MAX_GROUPS_PER_USER, MAX_IAM_GROUPS, MAX_KEYS_PER_USER, MAX_POLICIES, MAX_POLICY_VERSIONS,
};

use super::input::IamCallInput;

/// Roughly how many users with short names fit into `MAX_USERS_LEN`. The real limit is in bytes.
const USERS_QUOTA: u64 = 100_000;

/// Handles `GetAccountSummary`: writes the entity counts and their quotas.
pub(super) fn get_account_summary(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let table = input.table;
    document.open("SummaryMap");
    for (key, value) in [
        ("Users", table.users.iter().filter(|user| !user.root).count() as u64),
        ("Groups", table.groups.len() as u64),
        ("Roles", table.roles.len() as u64),
        ("Policies", table.policies.len() as u64),
        ("Providers", super::input::provider_names(input).len() as u64),
        ("UsersQuota", USERS_QUOTA),
        ("GroupsQuota", MAX_IAM_GROUPS),
        ("PoliciesQuota", MAX_POLICIES),
        ("AccessKeysPerUserQuota", MAX_KEYS_PER_USER as u64),
        ("GroupsPerUserQuota", MAX_GROUPS_PER_USER as u64),
        ("AttachedPoliciesPerUserQuota", MAX_ATTACHED_POLICIES as u64),
        ("AttachedPoliciesPerGroupQuota", MAX_ATTACHED_POLICIES as u64),
        ("AttachedPoliciesPerRoleQuota", MAX_ATTACHED_POLICIES as u64),
        ("VersionsPerPolicyQuota", MAX_POLICY_VERSIONS as u64),
    ] {
        document.open("entry").text_element("key", key).display_element("value", value).close();
    }
    document.close();
    Ok(None)
}

/// Handles `ListVirtualMFADevices`. The list is always empty, but clients call this before they delete a user.
pub(super) fn list_virtual_mfa_devices(
    _: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    document.open("VirtualMFADevices").close().text_element("IsTruncated", "false");
    Ok(None)
}
