//! Versions of a managed policy. Only the default version is in effect.
//!
//! A policy has up to five versions, whose numbers are never reused. `cairn policy` and `mc admin policy` show and
//! overwrite the default version, and remove a policy with all its versions.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;

use super::change::Change;
use super::input::{CallInput, no_such};
use super::{lookup, policies, show};

struct Version<'a> {
    number: u32,
    text: &'a str,
    created_ms: u64,
    is_default: bool,
}

/// Handles `CreatePolicyVersion`.
pub(super) fn create(input: &CallInput<'_>) -> Result<Change, S3Error> {
    let (name, is_default) = (lookup::own_policy(input)?.to_owned(), input.flag("SetAsDefault")?);
    let command = RootCommand::AddPolicyVersion { name, text: policies::text(input)?, as_default: is_default };
    Ok(Change::creating(command, "PolicyVersion", move |document, created_ms, number| {
        write(document, &Version { number, text: "", created_ms, is_default });
    }))
}

/// Handles `GetPolicyVersion`.
pub(super) fn get(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let version = named(input)?;
    write(document.open("PolicyVersion"), &version);
    show::text(document, "Document", version.text);
    document.close();
    Ok(None)
}

/// Handles `ListPolicyVersions`, listing the newest version first.
pub(super) fn list(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let versions: Vec<_> =
        all(input)?.into_iter().map(|version| (format!("{:08x}", !version.number), version)).collect();
    input.page(document, "Versions", &versions, |(key, _)| key, |document, (_, version)| write(document, version))?;
    Ok(None)
}

/// Handles `SetDefaultPolicyVersion`.
pub(super) fn set_default(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::SetDefaultPolicyVersion {
        name: lookup::own_policy(input)?.to_owned(),
        version: named(input)?.number,
    })
}

/// Handles `DeletePolicyVersion`.
pub(super) fn delete(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let (name, version) = (lookup::own_policy(input)?.to_owned(), named(input)?);
    match version.is_default {
        true => Err(S3Error::with(Code::DeleteConflict, "Cannot delete the default version of a policy.")),
        false => Ok(RootCommand::RemovePolicyVersion { name, version: version.number }),
    }
}

fn all<'a>(input: &CallInput<'a>) -> Result<Vec<Version<'a>>, S3Error> {
    let show::Managed { text, updated_ms, details, .. } = lookup::named_policy(input)?;
    let default = Version { number: details.default_version, text, created_ms: updated_ms, is_default: true };
    let others = details.other_versions.iter().map(|other| Version {
        number: other.number,
        text: &other.text,
        created_ms: other.created_ms,
        is_default: false,
    });
    Ok(others.chain([default]).collect())
}

/// Returns the version that `VersionId` names.
fn named<'a>(input: &CallInput<'a>) -> Result<Version<'a>, S3Error> {
    let id = input.name("VersionId")?;
    all(input)?
        .into_iter()
        .find(|version| format!("v{}", version.number) == id)
        .ok_or_else(|| no_such("policy version", id))
}

fn write(document: &mut Document, version: &Version<'_>) {
    document.text("VersionId", &format!("v{}", version.number)).display("IsDefaultVersion", version.is_default);
    document.time("CreateDate", version.created_ms);
}
