//! Writes users, groups, roles and policies as IAM's XML.

use cairn_gateway_core::identity::{ACCOUNT_ID, CallerIdentity, built_in_policy_arn, entity_arn};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::record::{EntityDetails, IamEntityKind, IamGroup, IamRole, UserRecord};
use sha2::{Digest, Sha256};

/// Writes a user. Root has no name, and its ID is the account number.
pub(super) fn write_user(document: &mut XmlDocument, user: &UserRecord, details: &EntityDetails) {
    document.text_element("Path", &details.path);
    match user.root {
        true => document.text_element("UserId", ACCOUNT_ID),
        false => document.text_element("UserName", &user.name).display_element("UserId", user.id),
    };
    document
        .text_element("Arn", CallerIdentity::from_user(user, details).arn())
        .time_element("CreateDate", user.created_ms);
}

/// Writes the XML elements of an IAM group.
pub(super) fn write_group(document: &mut XmlDocument, group: &IamGroup, details: &EntityDetails) {
    let IamGroup { name, created_ms, .. } = group;
    document
        .text_element("Path", &details.path)
        .text_element("GroupName", name)
        .text_element("GroupId", &group_id(group, details));
    document
        .text_element("Arn", &entity_arn(IamEntityKind::Group, &details.path, name))
        .time_element("CreateDate", *created_ms);
}

/// Returns an IAM group's ID. It survives a rename, and a later group with the same name gets a different one.
pub(super) fn group_id(group: &IamGroup, details: &EntityDetails) -> String {
    derive_id(&format!("group of {}", group.created_ms), details.first_name.as_ref().unwrap_or(&group.name))
}

/// Writes the tags, if there are any. IAM includes them for a single entity, but not in listings.
pub(super) fn write_tags(document: &mut XmlDocument, details: &EntityDetails) {
    if !details.tags.is_empty() {
        document.open("Tags");
        for tag in &details.tags {
            write_tag(document.open("member"), tag);
            document.close();
        }
        document.close();
    }
}

pub(super) fn write_tag(document: &mut XmlDocument, (key, value): &(String, String)) {
    document.text_element("Key", key).text_element("Value", value);
}

/// Writes the XML elements of a role.
pub(super) fn write_role(document: &mut XmlDocument, role: &IamRole, details: &EntityDetails) {
    document
        .text_element("Path", &details.path)
        .text_element("RoleName", &role.name)
        .display_element("RoleId", role.id);
    document
        .text_element("Arn", &entity_arn(IamEntityKind::Role, &details.path, &role.name))
        .time_element("CreateDate", role.created_ms);
    write_policy_document(document, "AssumeRolePolicyDocument", &role.trust);
    if !role.description.is_empty() {
        document.text_element("Description", &role.description);
    }
    document.display_element("MaxSessionDuration", role.max_session_seconds);
}

/// A managed policy.
#[derive(Clone, Copy)]
pub(super) struct ManagedPolicyView<'a> {
    pub name: &'a str,
    pub text: &'a str,
    pub created_ms: u64,
    /// When the policy's default version was created.
    pub updated_ms: u64,
    pub details: &'a EntityDetails,
    pub is_built_in: bool,
}

/// Writes a managed policy with its attachment count.
pub(super) fn write_policy(document: &mut XmlDocument, policy: &ManagedPolicyView<'_>, attachment_count: usize) {
    let ManagedPolicyView { name, created_ms, updated_ms, details, .. } = *policy;
    let updated_ms = details.other_versions.iter().map(|version| version.created_ms).fold(updated_ms, u64::max);
    document.text_element("PolicyName", name).text_element("PolicyId", &derive_id("policy", name));
    let arn = if policy.is_built_in {
        built_in_policy_arn(name)
    } else {
        entity_arn(IamEntityKind::Policy, &details.path, name)
    };
    document.text_element("Arn", &arn).text_element("Path", &details.path);
    document.text_element("DefaultVersionId", &format!("v{}", details.default_version));
    if !details.description.is_empty() {
        document.text_element("Description", &details.description);
    }
    document.display_element("AttachmentCount", attachment_count).text_element("PermissionsBoundaryUsageCount", "0");
    document
        .text_element("IsAttachable", "true")
        .time_element("CreateDate", created_ms)
        .time_element("UpdateDate", updated_ms);
}

/// Writes a policy document, percent-encoded as in IAM (RFC 3986).
pub(super) fn write_policy_document(document: &mut XmlDocument, name: &'static str, text: &str) {
    document.text_element(name, &uri_encode(text));
}

/// Derives an ID from a name, for entities that have no stored ID.
fn derive_id(kind: &str, name: &str) -> String {
    let mut id = hex::encode_upper(Sha256::digest(format!("{kind}/{name}")));
    id.truncate(21);
    id
}
