//! Imports MinIO's policies, groups, users and service accounts through the admin API that `mc` uses.
//!
//! Policies can deny access, so a user is enabled only once all of its policies and groups are in place, and a service
//! account is created only for such a user.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::store::{RemoteRequest, RemoteStore, s3_error_code};

use cairn_gateway_policy::{PolicyKind, builtin};
use cairn_gateway_protocol::minio_encryption;
use http::Method;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::ImportTotals;
use super::arguments::ImportOptions;
use super::dry_run::ImportAction;
use super::export::{
    MinioExportedGroup, MinioExportedServiceAccount, MinioExportedUser, MinioIamExport, MinioPolicyMapping,
    normalize_policy, split_names,
};
use super::policy::{describe_lost_rights, translate_minio_policy, with_bucket_statements};
use super::stores::ImportSource;

/// Client for a store's MinIO admin API.
struct MinioAdminClient {
    store: RemoteStore,
    /// Whether to skip the calls that change something.
    is_dry_run: bool,
}

impl MinioAdminClient {
    fn new(store: &RemoteStore, is_dry_run: bool) -> Self {
        let store = store.with_credentials(store.credentials().access_key, store.credentials().secret_key, Some(""));
        Self { store, is_dry_run }
    }

    async fn call(
        &self,
        method: Method,
        route: &str,
        query: &[(&str, &str)],
        body: &[u8],
    ) -> Result<reqwest::Response> {
        let key = format!("admin/v3/{route}");
        let query = query.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        self.store
            .send_with_retries(
                &RemoteRequest { method, bucket: "minio", key: &key, query, ..RemoteRequest::default() },
                body,
            )
            .await
    }

    /// Fetches a policy, IAM group, user or service account, or a list of them. Returns `None` if it does not exist.
    async fn get_json_if_exists(&self, route: &str, query: &[(&str, &str)]) -> Result<Option<Value>> {
        let is_missing = |code: &str| code.starts_with("XMinioAdminNoSuch") || code == "XMinioInvalidIAMCredentials";
        let body = match self.call(Method::GET, route, query, b"").await {
            Err(error) if s3_error_code(&error).is_some_and(is_missing) => return Ok(None),
            response => response?.bytes().await?,
        };
        let decrypt = || {
            serde_json::from_slice(&minio_encryption::decrypt_payload(self.store.credentials().secret_key, &body)?).ok()
        };
        serde_json::from_slice(&body).ok().or_else(decrypt).map(Some).context("cannot parse the admin API's response")
    }

    async fn put_unless_dry_run(&self, route: &str, query: &[(&str, &str)], body: &[u8]) -> Result<()> {
        self.call_unless_dry_run(Method::PUT, route, query, body).await
    }

    async fn call_unless_dry_run(
        &self,
        method: Method,
        route: &str,
        query: &[(&str, &str)],
        body: &[u8],
    ) -> Result<()> {
        if self.is_dry_run { Ok(()) } else { self.call(method, route, query, body).await.map(drop) }
    }

    async fn put_encrypted_unless_dry_run(&self, route: &str, query: &[(&str, &str)], body: Value) -> Result<()> {
        // Skip the slow key derivation.
        if self.is_dry_run {
            return Ok(());
        }
        let body = minio_encryption::encrypt_payload(self.store.credentials().secret_key, body.to_string().as_bytes());
        self.put_unless_dry_run(route, query, &body.context("failed to encrypt the request")?).await
    }

    async fn set_policies(&self, name: &str, is_group: bool, policies: &BTreeSet<&str>) -> Result<()> {
        let is_group = is_group.to_string();
        let policies = Vec::from_iter(policies.iter().copied()).join(",");
        let query = [("isGroup", &*is_group), ("policyName", &policies), ("userOrGroup", name)];
        self.put_unless_dry_run("set-user-or-group-policy", &query, b"").await
    }

    async fn add_or_remove_members(&self, group: &str, members: &[&str], is_remove: bool) -> Result<()> {
        let body = json!({ "group": group, "members": members, "isRemove": is_remove });
        self.put_unless_dry_run("update-group-members", &[], body.to_string().as_bytes()).await
    }
}

/// The result of importing one identity.
enum IdentityImportOutcome {
    Unchanged,
    Created,
    /// Holds a suffix for messages that names what only the target had attached; may be empty.
    Replaced(String),
}

struct IdentityImporter<'a> {
    export: &'a MinioIamExport,
    target: &'a RemoteStore,
    admin: MinioAdminClient,
    overwrite: bool,
    /// Whether a difference in access is a failure.
    is_strict: bool,
    /// Whether the source has confirmed the name of its root user. Directories do not record it.
    knows_root: bool,
    counts: &'a ImportTotals,
    /// The policies that now match the source, each mapped to its name in the target. `imported_groups` and `imported_users` likewise
    /// hold the IAM groups and users that match.
    imported_policies: BTreeMap<&'a str, String>,
    imported_groups: BTreeSet<&'a str>,
    imported_users: BTreeSet<&'a str>,
}

/// Imports all identities. A failure is counted, and stops only the identities that depend on the failed one.
///
/// # Errors
/// The source does not provide an IAM export, or the target does not list its users and access keys.
pub(super) async fn import(
    ImportSource { store: source, disks, .. }: &ImportSource,
    target: &RemoteStore,
    options: &ImportOptions,
    counts: &ImportTotals,
) -> Result<()> {
    let overwrite = options.overwrite;
    let mut export = match disks {
        Some(disks) => disks.read_identities(counts).await?,
        None => {
            let response =
                MinioAdminClient::new(source, options.dry_run).call(Method::GET, "export-iam", &[], b"").await;
            let response = response.context("the export needs MinIO as the source, and its root user's keys")?;
            MinioIamExport::from_response(response).await?
        }
    };
    // MinIO denies everything to the members of a disabled group; Cairn only ignores the group's policies.
    for (name, group) in export.groups.iter().filter(|(_, group)| group.status != "enabled") {
        for member in group.members.iter().flatten() {
            if let Some(user) = export.users.get_mut(member).filter(|user| user.status == "enabled") {
                "disabled".clone_into(&mut user.status);
                counts.record_problem(format!(
                    "user {member}: imported as disabled, because its group {name} is disabled"
                ));
            }
        }
    }
    export.adapt_names().into_iter().for_each(|change| counts.record_difference(change, false));
    let export = &export;
    let admin = MinioAdminClient::new(target, options.dry_run);
    let mut importer = IdentityImporter {
        export,
        target,
        admin,
        overwrite,
        is_strict: options.is_strict(),
        knows_root: disks.is_none(),
        counts,
        imported_policies: BTreeMap::new(),
        imported_groups: BTreeSet::new(),
        imported_users: BTreeSet::new(),
    };
    for (name, policy) in &export.policies {
        let target_name = name_in_target(export, name, policy);
        if importer.record_outcome("policy", name, importer.import_policy(&target_name, policy).await) {
            if builtin::find_builtin_policy(&target_name).is_none() {
                importer.record_lost_rights(&format!("policy {target_name}"), policy);
            }
            importer.imported_policies.insert(name, target_name);
        }
    }
    for (name, group) in &export.groups {
        if importer.record_outcome("group", name, importer.import_group(name, group).await) {
            importer.imported_groups.insert(name);
        }
    }
    for (name, user) in &export.users {
        if importer.record_outcome("user", name, importer.import_user(name, user).await) {
            importer.imported_users.insert(name);
        } else if overwrite && let Err(error) = importer.disable_user(name).await {
            counts.record_failure(format!("user {name}: failed to disable it: {error:#}"));
        }
    }
    for (name, account) in &export.service_accounts {
        let belongs_to_root =
            account.parent == source.credentials().access_key && !export.users.contains_key(&account.parent);
        if importer.record_outcome(
            "service account",
            name,
            importer.import_service_account(name, account, belongs_to_root).await,
        ) && let Some(policy) = &account.session_policy
        {
            importer.record_lost_rights(&format!("service account {name}"), policy);
        }
    }
    importer.record_target_only_identities().await
}

/// Returns a policy's name in the target. Built-in policies cannot be replaced, so a different policy of the same name
/// gets the prefix `minio-`.
fn name_in_target(export: &MinioIamExport, name: &str, policy: &Value) -> String {
    let built_in = builtin::find_builtin_policy(name).and_then(|text| serde_json::from_str::<Value>(text).ok());
    let is_taken = built_in.is_some_and(|built_in| normalize_policy(&built_in) != normalize_policy(policy));
    let mut name = name.to_owned();
    while is_taken && export.policies.contains_key(&name) {
        name.insert_str(0, "minio-");
    }
    name
}

impl IdentityImporter<'_> {
    /// Counts the outcome of importing one identity, and returns whether it succeeded.
    fn record_outcome(&self, kind: &str, name: &str, result: Result<IdentityImportOutcome>) -> bool {
        match &result {
            Ok(IdentityImportOutcome::Unchanged) => {}
            Ok(outcome) => {
                self.counts.identities.fetch_add(1, Relaxed);
                if !self.counts.record_if_dry_run(ImportAction::ImportIdentity, || format!("{kind} {name}"))
                    && let IdentityImportOutcome::Replaced(detail) = outcome
                {
                    self.counts.replaced.lock().push(format!("{kind} {name}{detail}"));
                }
            }
            Err(error) => self.counts.record_failure(format!("{kind} {name}: {error:#}")),
        }
        result.is_ok()
    }

    fn record_lost_rights(&self, holder: &str, policy: &Value) {
        for right in describe_lost_rights(policy) {
            self.counts.omissions.add(format!("{holder}: {right}"));
        }
    }

    /// Checks that an identity may be replaced. `target_only` lists the policies and groups that it has only in the target.
    fn require_overwrite_flag(&self, target_only: &[String]) -> Result<IdentityImportOutcome> {
        let detail = if target_only.is_empty() {
            String::new()
        } else {
            format!(" (not in the source: {})", target_only.join(", "))
        };
        ensure!(self.overwrite, "it already exists in the target and differs{detail}; see --overwrite");
        Ok(IdentityImportOutcome::Replaced(detail))
    }

    /// Returns whether the policy that is `current` in the target can stay. Earlier releases stored the `translated`
    /// policy without its buckets, which is reported but is no conflict.
    fn accept_same_or_note_legacy_policy(&self, holder: &str, current: &Value, translated: &Value) -> bool {
        let current = normalize_policy(current);
        if current == normalize_policy(&with_bucket_statements(translated)) {
            return true;
        }
        let is_legacy_form = !self.overwrite && current == normalize_policy(translated);
        if is_legacy_form {
            let line = format!("{holder}: BUCKET/* does not allow listing in the target; see --overwrite");
            self.counts.record_difference(line, self.is_strict);
        }
        is_legacy_form
    }

    async fn import_policy(&self, name: &str, policy: &Value) -> Result<IdentityImportOutcome> {
        let policy = &translate_minio_policy(policy, PolicyKind::Identity)?;
        let outcome = match self.admin.get_json_if_exists("info-canned-policy", &[("name", name)]).await? {
            Some(current) if self.accept_same_or_note_legacy_policy(&format!("policy {name}"), &current, policy) => {
                return Ok(IdentityImportOutcome::Unchanged);
            }
            Some(_) => self.require_overwrite_flag(&[])?,
            None => IdentityImportOutcome::Created,
        };
        self.admin
            .put_unless_dry_run(
                "add-canned-policy",
                &[("name", name)],
                with_bucket_statements(policy).to_string().as_bytes(),
            )
            .await?;
        Ok(outcome)
    }

    /// Returns the target's names for the policies that `mapping` attaches to a user or IAM group.
    fn attached_policy_names(&self, mapping: Option<&MinioPolicyMapping>) -> Result<BTreeSet<&str>> {
        let policy_names = split_names(mapping.map_or("", |mapping| &mapping.policy)).into_iter();
        policy_names
            .map(|name| {
                self.imported_policies
                    .get(name)
                    .map(String::as_str)
                    .with_context(|| format!("skipped, because the attached policy {name} was not imported"))
            })
            .collect()
    }

    async fn import_group(&self, name: &str, group: &MinioExportedGroup) -> Result<IdentityImportOutcome> {
        let policies = self.attached_policy_names(self.export.group_mappings.get(name))?;
        let outcome = if let Some(current) = self.admin.get_json_if_exists("group", &[("group", name)]).await? {
            let attached = split_names(current["policy"].as_str().unwrap_or_default());
            if current["status"] == group.status && attached == policies {
                return Ok(IdentityImportOutcome::Unchanged);
            }
            self.require_overwrite_flag(&describe_target_only("policy", &attached, &policies))?
        } else {
            self.admin.add_or_remove_members(name, &[], false).await?;
            IdentityImportOutcome::Created
        };
        self.admin.set_policies(name, true, &policies).await?;
        self.admin.put_unless_dry_run("set-group-status", &[("group", name), ("status", &group.status)], b"").await?;
        Ok(outcome)
    }

    async fn import_user(&self, name: &str, user: &MinioExportedUser) -> Result<IdentityImportOutcome> {
        let policies = self.attached_policy_names(self.export.user_mappings.get(name))?;
        let mut groups = BTreeSet::new();
        for (group, MinioExportedGroup { members, .. }) in &self.export.groups {
            if members.as_ref().is_some_and(|members| members.contains(name)) {
                ensure!(
                    self.imported_groups.contains(group.as_str()),
                    "skipped, as the user's group {group} was not imported"
                );
                groups.insert(group.as_str());
            }
        }
        let current = self.admin.get_json_if_exists("user-info", &[("accessKey", name)]).await?.unwrap_or_default();
        let member_of: BTreeSet<&str> =
            current["memberOf"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let outcome = if current.is_null() {
            IdentityImportOutcome::Created
        } else {
            let attached = split_names(current["policyName"].as_str().unwrap_or_default());
            if current["status"] == user.status
                && attached == policies
                && member_of == groups
                && self.probe_secret_matches(name, &user.secret_key, user.status == "enabled").await?
            {
                return Ok(IdentityImportOutcome::Unchanged);
            }
            self.require_overwrite_flag(
                &[
                    describe_target_only("policy", &attached, &policies),
                    describe_target_only("group", &member_of, &groups),
                ]
                .concat(),
            )?
        };
        let disabled = json!({ "secretKey": user.secret_key, "status": "disabled" });
        self.admin.put_encrypted_unless_dry_run("add-user", &[("accessKey", name)], disabled).await?;
        self.admin.set_policies(name, false, &policies).await?;
        for group in groups.symmetric_difference(&member_of) {
            self.admin.add_or_remove_members(group, &[name], !groups.contains(group)).await?;
        }
        self.admin.put_unless_dry_run("set-user-status", &[("accessKey", name), ("status", &user.status)], b"").await?;
        Ok(outcome)
    }

    /// Disables a user that an earlier run imported and this run could not update, so that the user and their service
    /// accounts do not keep rights that the source has revoked.
    async fn disable_user(&self, name: &str) -> Result<()> {
        if self.admin.get_json_if_exists("user-info", &[("accessKey", name)]).await?.is_some() {
            self.counts.record_if_dry_run(ImportAction::DisableUser, || name.to_owned());
            self.admin
                .put_unless_dry_run("set-user-status", &[("accessKey", name), ("status", "disabled")], b"")
                .await?;
        }
        Ok(())
    }

    async fn import_service_account(
        &self,
        name: &str,
        account: &MinioExportedServiceAccount,
        belongs_to_root: bool,
    ) -> Result<IdentityImportOutcome> {
        let MinioExportedServiceAccount { parent, secret_key, status, .. } = account;
        let expires = parse_expiry(account.expiration.as_deref())?;
        let has_expired = expires.is_some_and(|at| at <= OffsetDateTime::now_utc().unix_timestamp());
        let current = self.admin.get_json_if_exists("info-service-account", &[("accessKey", name)]).await?;
        if has_expired && current.is_none() {
            return Ok(IdentityImportOutcome::Unchanged);
        }
        ensure!(
            belongs_to_root || self.knows_root || self.export.users.contains_key(parent),
            "skipped, because {parent} is neither a user nor known as MinIO's root user; if it is root, set \
             CAIRN_SOURCE_ACCESS_KEY={parent}"
        );
        ensure!(
            belongs_to_root || self.imported_users.contains(parent.as_str()),
            "skipped, because the service account's parent user {parent} was not imported"
        );
        // MinIO treats a policy without a version and statements as no policy.
        let policy = account.session_policy.as_ref();
        let policy = policy.filter(|policy| policy["Version"] != "" || !policy["Statement"].is_null());
        // Defer a translation error until the service account from an earlier run has been removed.
        let policy = policy.map(|policy| translate_minio_policy(policy, PolicyKind::Session)).transpose();
        let mut outcome = IdentityImportOutcome::Created;
        if let Some(current) = current {
            let current_policy: Option<Value> = serde_json::from_str(current["policy"].as_str().unwrap_or_default())
                .ok()
                .filter(|_| current["impliedPolicy"] == false);
            let is_enabled = self.export.users.get(parent).is_none_or(|user| user.status == "enabled");
            if current["accountStatus"] == *status
                && (belongs_to_root || current["parentUser"] == *parent)
                && policy.as_ref().is_ok_and(|policy| match (&current_policy, policy) {
                    (Some(current), Some(policy)) => {
                        self.accept_same_or_note_legacy_policy(&format!("service account {name}"), current, policy)
                    }
                    (current, policy) => current.is_none() && policy.is_none(),
                })
                && parse_expiry(current["expiration"].as_str())? == expires
                && self.probe_secret_matches(name, secret_key, is_enabled && status == "on" && !has_expired).await?
            {
                return Ok(IdentityImportOutcome::Unchanged);
            }
            outcome = self.require_overwrite_flag(&[])?;
            ensure!(
                name != self.target.credentials().access_key,
                "the access key cannot be replaced, because the import is using it; run the import with other keys"
            );
            self.admin
                .call_unless_dry_run(Method::DELETE, "delete-service-account", &[("accessKey", name)], b"")
                .await?;
        }
        if !has_expired {
            let desired = json!({
                "targetUser": if belongs_to_root { "" } else { parent },
                "accessKey": name,
                "secretKey": secret_key,
                "status": status,
                "policy": policy?.as_ref().map(with_bucket_statements),
                "expiration": account.expiration,
                "name": account.name,
                "description": account.description,
            });
            self.admin.put_encrypted_unless_dry_run("add-service-account", &[], desired).await?;
        }
        Ok(outcome)
    }

    /// Returns whether an access key has this secret key in the target. Checks by signing a request, because Cairn
    /// never reveals secret keys. A disabled access key cannot be checked, so it counts as different exactly with
    /// `--overwrite`.
    async fn probe_secret_matches(&self, access_key: &str, secret_key: &str, is_key_enabled: bool) -> Result<bool> {
        if !is_key_enabled {
            return Ok(!self.overwrite);
        }
        let Err(error) = self.target.with_credentials(access_key, secret_key, None).list_bucket_names().await else {
            return Ok(true);
        };
        match s3_error_code(&error) {
            Some("AccessDenied") => Ok(true),
            Some("SignatureDoesNotMatch" | "InvalidAccessKeyId") => Ok(false),
            _ => Err(error),
        }
    }

    /// Reports the identities and policies that only the target has. They are not removed, because one that was revoked
    /// in the source since an earlier run looks like one created in the target. The operator must decide.
    async fn record_target_only_identities(&self) -> Result<()> {
        let report = |kind: &str, name: &str, grants_access: bool| {
            let line = format!("{kind} {name}: it is in the target, but not in the source");
            self.counts.record_difference(line, self.is_strict && grants_access);
        };
        let users = self.admin.get_json_if_exists("list-users", &[]).await?.unwrap_or_default();
        for (name, user) in users.as_object().into_iter().flatten() {
            if !self.export.users.contains_key(name) {
                report("user", name, user["status"] != "disabled");
            }
        }
        let keys =
            self.admin.get_json_if_exists("list-access-keys-bulk", &[("all", "true")]).await?.unwrap_or_default();
        for key in keys
            .as_object()
            .into_iter()
            .flatten()
            .flat_map(|(_, user)| user["serviceAccounts"].as_array().into_iter().flatten())
        {
            let name = key["accessKey"].as_str().unwrap_or_default();
            if !self.export.service_accounts.contains_key(name) {
                report("service account", name, key["accountStatus"] != "off");
            }
        }
        // Groups and policies grant nothing without a holder, and every user has been compared by now.
        let groups = self.admin.get_json_if_exists("groups", &[]).await?.unwrap_or_default();
        for name in groups.as_array().into_iter().flatten().filter_map(Value::as_str) {
            if !self.export.groups.contains_key(name) {
                report("group", name, false);
            }
        }
        let expected: BTreeSet<_> =
            self.export.policies.iter().map(|(name, policy)| name_in_target(self.export, name, policy)).collect();
        let policies = self.admin.get_json_if_exists("list-canned-policies", &[]).await?.unwrap_or_default();
        for (name, _) in policies.as_object().into_iter().flatten() {
            if !expected.contains(name) && builtin::find_builtin_policy(name).is_none() {
                report("policy", name, false);
            }
        }
        Ok(())
    }
}

/// Returns `KIND NAME` for each name that is `current` but not `desired`.
fn describe_target_only(kind: &str, current: &BTreeSet<&str>, desired: &BTreeSet<&str>) -> Vec<String> {
    current.difference(desired).map(|name| format!("{kind} {name}")).collect()
}

/// Parses an RFC 3339 expiry into seconds since 1970. Returns `None` if the access key never expires, which the epoch
/// and any earlier time also mean.
fn parse_expiry(text: Option<&str>) -> Result<Option<i64>> {
    let at = text.map(|text| OffsetDateTime::parse(text, &Rfc3339)).transpose()?;
    Ok(at.map(OffsetDateTime::unix_timestamp).filter(|seconds| *seconds > 0))
}
