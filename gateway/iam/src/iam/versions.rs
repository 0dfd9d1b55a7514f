//! Versions of a managed policy. Only the default version is in effect.
//!
//! A policy has up to five versions, whose numbers are never reused. `cairn policy` and `mc admin policy` show and
//! overwrite the default version, and remove a policy with all its versions.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;

use super::change::IamChange;
use super::input::{IamCallInput, no_such_entity};
use super::{lookup, policies, render};

struct PolicyVersionView<'a> {
    number: u32,
    text: &'a str,
    created_ms: u64,
    is_default: bool,
}

/// Handles `CreatePolicyVersion`.
pub(super) fn plan_create_policy_version(input: &IamCallInput<'_>) -> Result<IamChange, S3Error> {
    let name = lookup::modifiable_policy_name(input)?.to_owned();
    let is_default = input.bool_param("SetAsDefault")?;
    let command = RootCommand::AddPolicyVersion {
        name,
        text: policies::validated_policy_document_param(input)?,
        as_default: is_default,
    };
    Ok(IamChange::for_new_entity(command, "PolicyVersion", move |document, created_ms, number| {
        write_version(document, &PolicyVersionView { number, text: "", created_ms, is_default });
    }))
}

/// Handles `GetPolicyVersion`.
pub(super) fn get_policy_version(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let version = requested_version(input)?;
    write_version(document.open("PolicyVersion"), &version);
    render::write_policy_document(document, "Document", version.text);
    document.close();
    Ok(None)
}

/// Handles `ListPolicyVersions`, listing the newest version first.
pub(super) fn list_policy_versions(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let versions: Vec<_> =
        all_versions(input)?.into_iter().map(|version| (format!("{:08x}", !version.number), version)).collect();
    input.write_page(
        document,
        "Versions",
        &versions,
        |(key, _)| key,
        |document, (_, version)| write_version(document, version),
    )?;
    Ok(None)
}

/// Handles `SetDefaultPolicyVersion`.
pub(super) fn set_default_version_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::SetDefaultPolicyVersion {
        name: lookup::modifiable_policy_name(input)?.to_owned(),
        version: requested_version(input)?.number,
    })
}

/// Handles `DeletePolicyVersion`.
pub(super) fn delete_policy_version_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let name = lookup::modifiable_policy_name(input)?.to_owned();
    let version = requested_version(input)?;
    match version.is_default {
        true => Err(S3Error::with_message(Code::DeleteConflict, "Cannot delete the default version of a policy.")),
        false => Ok(RootCommand::RemovePolicyVersion { name, version: version.number }),
    }
}

fn all_versions<'a>(input: &IamCallInput<'a>) -> Result<Vec<PolicyVersionView<'a>>, S3Error> {
    let render::ManagedPolicyView { text, updated_ms, details, .. } = lookup::requested_policy(input)?;
    let default = PolicyVersionView { number: details.default_version, text, created_ms: updated_ms, is_default: true };
    let others = details.other_versions.iter().map(|other| PolicyVersionView {
        number: other.number,
        text: &other.text,
        created_ms: other.created_ms,
        is_default: false,
    });
    Ok(others.chain([default]).collect())
}

/// Returns the version that `VersionId` names.
fn requested_version<'a>(input: &IamCallInput<'a>) -> Result<PolicyVersionView<'a>, S3Error> {
    let id = input.required_name_param("VersionId")?;
    all_versions(input)?
        .into_iter()
        .find(|version| format!("v{}", version.number) == id)
        .ok_or_else(|| no_such_entity("policy version", id))
}

fn write_version(document: &mut XmlDocument, version: &PolicyVersionView<'_>) {
    document
        .text_element("VersionId", &format!("v{}", version.number))
        .display_element("IsDefaultVersion", version.is_default);
    document.time_element("CreateDate", version.created_ms);
}
