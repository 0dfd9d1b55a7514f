//! Reads MinIO's users, groups, policies and service accounts from the objects that hold them.
//!
//! No message quotes their content, which has secret keys.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use cairn_cli_minio_disks::{IDENTITY_FOLDER, KeyListing, MinioDisks};
use cairn_gateway_policy::builtin::find_builtin_policy;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::import::export::{MAX_EXPORT_LEN, MinioExportedServiceAccount, MinioExportedUser, MinioIamExport};

/// The policies that MinIO has without storing them. Cairn's policies of these names are equivalent.
const BUILTIN_POLICIES: [&str; 5] = ["consoleAdmin", "diagnostics", "readonly", "readwrite", "writeonly"];
/// The account with which MinIO's sites replicate to each other.
const SITE_REPLICATOR: &str = "site-replicator-0";

#[derive(Clone, Copy, PartialEq, Eq)]
enum IdentityFile {
    User,
    ServiceAccount,
    Group,
    Policy,
    UserPolicies,
    GroupPolicies,
}

/// The text around the name in the key of each kind of file. Other keys hold sessions.
const IDENTITY_KEYS: [(&str, &str, IdentityFile); 6] = [
    ("users/", "/identity.json", IdentityFile::User),
    ("service-accounts/", "/identity.json", IdentityFile::ServiceAccount),
    ("groups/", "/members.json", IdentityFile::Group),
    ("policies/", "/policy.json", IdentityFile::Policy),
    ("policydb/users/", ".json", IdentityFile::UserPolicies),
    ("policydb/groups/", ".json", IdentityFile::GroupPolicies),
];

/// Returns the identities and a description of each unreadable file. The identities are `None` if such a file may hold
/// a Deny for one of the others.
pub fn read_all(disks: &Arc<MinioDisks>) -> Result<(Option<MinioIamExport>, Vec<String>)> {
    let mut export = MinioIamExport::default();
    for name in BUILTIN_POLICIES {
        let policy = find_builtin_policy(name).context("a built-in policy is missing")?;
        export.policies.insert(name.to_owned(), serde_json::from_str(policy)?);
    }
    let mut failures = Vec::new();
    let mut has_all_rules = true;
    let mut total_len = 0;
    let mut listing = KeyListing::start(disks.clone(), IDENTITY_FOLDER)?;
    while let Some((key, _)) = listing.next_key()? {
        ensure!(!key.ends_with('/') && !key.is_empty(), "{IDENTITY_FOLDER}/{key} cannot be listed");
        let identify =
            |(prefix, suffix, kind)| Some((key.strip_prefix::<&str>(prefix)?.strip_suffix::<&str>(suffix)?, kind));
        let Some((name, kind)) = IDENTITY_KEYS.into_iter().find_map(identify) else { continue };
        let result = disks.read_system_object(&format!("config/iam/{key}")).and_then(|bytes| {
            total_len += bytes.as_ref().map_or(0, Vec::len);
            bytes.map_or(Ok(()), |bytes| add_identity(&mut export, kind, name, &bytes))
        });
        if let Err(error) = result {
            has_all_rules &= matches!(kind, IdentityFile::User | IdentityFile::ServiceAccount);
            failures.push(format!("{IDENTITY_FOLDER}/{key}: {error:#}"));
            total_len += failures.last().map_or(0, String::len);
        }
        ensure!(total_len <= MAX_EXPORT_LEN, "they take more than {MAX_EXPORT_LEN} bytes");
    }
    Ok((has_all_rules.then_some(export), failures))
}

fn add_identity(export: &mut MinioIamExport, kind: IdentityFile, name: &str, bytes: &[u8]) -> Result<()> {
    ensure!(bytes.starts_with(b"{"), "it is encrypted; start MinIO, and import it from MinIO's URL");
    let name = name.to_owned();
    match kind {
        IdentityFile::User => drop(export.users.insert(name, parse_user(&parse_json(bytes)?)?)),
        IdentityFile::ServiceAccount if name == SITE_REPLICATOR => {}
        IdentityFile::ServiceAccount => {
            drop(export.service_accounts.insert(name, parse_service_account(&parse_json(bytes)?)?))
        }
        IdentityFile::Group => drop(export.groups.insert(name, parse_json(bytes)?)),
        IdentityFile::Policy => {
            let policy = parse_json::<Value>(bytes)?.get_mut("Policy").map(Value::take);
            export.policies.insert(name, policy.filter(Value::is_object).context(UNKNOWN_FORMAT_MESSAGE)?);
        }
        IdentityFile::UserPolicies => drop(export.user_mappings.insert(name, parse_json(bytes)?)),
        IdentityFile::GroupPolicies => drop(export.group_mappings.insert(name, parse_json(bytes)?)),
    }
    Ok(())
}

const UNKNOWN_FORMAT_MESSAGE: &str = "it has an unknown format; start MinIO, and import it from MinIO's URL";

fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).ok().context(UNKNOWN_FORMAT_MESSAGE)
}

fn credential_text(file: &Value, name: &str) -> Result<String> {
    file["credentials"][name].as_str().map(str::to_owned).context(UNKNOWN_FORMAT_MESSAGE)
}

fn is_enabled(file: &Value) -> Result<bool> {
    match credential_text(file, "status")?.as_str() {
        "on" | "enabled" => Ok(true),
        "off" | "disabled" => Ok(false),
        _ => bail!(UNKNOWN_FORMAT_MESSAGE),
    }
}

fn parse_user(file: &Value) -> Result<MinioExportedUser> {
    let status = if is_enabled(file)? { "enabled" } else { "disabled" };
    Ok(MinioExportedUser { secret_key: credential_text(file, "secretKey")?, status: status.to_owned() })
}

fn parse_service_account(file: &Value) -> Result<MinioExportedServiceAccount> {
    // The account's own policy is among the claims of its token.
    let token = credential_text(file, "sessionToken")?;
    let claims = token.split('.').nth(1).and_then(|claims| URL_SAFE_NO_PAD.decode(claims).ok());
    let claims: Value = parse_json(&claims.unwrap_or_default())?;
    let session_policy = match (claims["sa-policy"].as_str(), claims["sessionPolicy"].as_str()) {
        (Some("inherited-policy"), None | Some("")) => None,
        (Some("embedded-policy"), Some(policy)) => Some(parse_json(&STANDARD.decode(policy).unwrap_or_default())?),
        _ => bail!(UNKNOWN_FORMAT_MESSAGE),
    };
    Ok(MinioExportedServiceAccount {
        parent: credential_text(file, "parentUser")?,
        secret_key: credential_text(file, "secretKey")?,
        status: if is_enabled(file)? { "on" } else { "off" }.to_owned(),
        session_policy,
        expiration: credential_text(file, "expiration").ok(),
        name: credential_text(file, "name").unwrap_or_default(),
        description: credential_text(file, "description").unwrap_or_default(),
    })
}
