//! Imports MinIO's policies, groups, users and service accounts through the admin API that `mc` uses.
//!
//! Policies can deny access, so a user is enabled only once all of its policies and groups are in place, and a service
//! account is created only for such a user.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::store::{S3Request, Store, code_of};

use cairn_gateway_policy::{Kind, builtin};
use cairn_gateway_protocol::sealed;
use http::Method;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::Counts;
use super::arguments::Options;
use super::dry_run::Action;
use super::export::{Export, Group, Mapping, ServiceAccount, User, normalize_policy};
use super::policy::{lost_rights, translate, with_buckets};

/// Client for a store's MinIO admin API.
struct Admin {
    store: Store,
    /// Whether to skip the calls that change something.
    is_dry_run: bool,
}

impl Admin {
    fn of(store: &Store, is_dry_run: bool) -> Self {
        let store = store.signing_as(store.credentials().access_key, store.credentials().secret_key, Some(""));
        Self { store, is_dry_run }
    }

    async fn call(&self, method: Method, call: &str, query: &[(&str, &str)], body: &[u8]) -> Result<reqwest::Response> {
        let key = format!("admin/v3/{call}");
        let query = query.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        self.store.send(&S3Request { method, bucket: "minio", key: &key, query, ..S3Request::default() }, body).await
    }

    /// Fetches a policy, IAM group, user or service account, or a list of them. Returns `None` if it does not exist.
    async fn get(&self, call: &str, query: &[(&str, &str)]) -> Result<Option<Value>> {
        let is_missing = |code: &str| code.starts_with("XMinioAdminNoSuch") || code == "XMinioInvalidIAMCredentials";
        let body = match self.call(Method::GET, call, query, b"").await {
            Err(error) if code_of(&error).is_some_and(is_missing) => return Ok(None),
            response => response?.bytes().await?,
        };
        let opened = || serde_json::from_slice(&sealed::open(self.store.credentials().secret_key, &body)?).ok();
        serde_json::from_slice(&body).ok().or_else(opened).map(Some).context("cannot parse the admin API's response")
    }

    async fn put(&self, call: &str, query: &[(&str, &str)], body: &[u8]) -> Result<()> {
        self.change(Method::PUT, call, query, body).await
    }

    async fn change(&self, method: Method, call: &str, query: &[(&str, &str)], body: &[u8]) -> Result<()> {
        if self.is_dry_run { Ok(()) } else { self.call(method, call, query, body).await.map(drop) }
    }

    async fn put_sealed(&self, call: &str, query: &[(&str, &str)], body: Value) -> Result<()> {
        // Skip the slow key derivation.
        if self.is_dry_run {
            return Ok(());
        }
        let body = sealed::seal(self.store.credentials().secret_key, body.to_string().as_bytes());
        self.put(call, query, &body.context("failed to encrypt the request")?).await
    }

    async fn attach(&self, name: &str, is_group: bool, policies: &BTreeSet<&str>) -> Result<()> {
        let (is_group, policies) = (is_group.to_string(), Vec::from_iter(policies.iter().copied()).join(","));
        let query = [("isGroup", &*is_group), ("policyName", &policies), ("userOrGroup", name)];
        self.put("set-user-or-group-policy", &query, b"").await
    }

    async fn set_members(&self, group: &str, members: &[&str], is_remove: bool) -> Result<()> {
        let body = json!({ "group": group, "members": members, "isRemove": is_remove });
        self.put("update-group-members", &[], body.to_string().as_bytes()).await
    }
}

/// The result of importing one identity.
enum Outcome {
    Unchanged,
    Created,
    /// Holds a suffix for messages that names what only the target had attached; may be empty.
    Replaced(String),
}

struct Identities<'a> {
    export: &'a Export,
    target: &'a Store,
    admin: Admin,
    overwrite: bool,
    /// Whether a difference in access is a failure.
    is_strict: bool,
    counts: &'a Counts,
    /// The policies that now match the source, each mapped to its name in the target. `groups` and `users` likewise
    /// hold the IAM groups and users that match.
    policies: BTreeMap<&'a str, String>,
    groups: BTreeSet<&'a str>,
    users: BTreeSet<&'a str>,
}

/// Imports all identities. A failure is counted, and stops only the identities that depend on the failed one.
///
/// # Errors
/// The source does not provide an IAM export, or the target does not list its users and access keys.
pub(super) async fn import(source: &Store, target: &Store, options: &Options, counts: &Counts) -> Result<()> {
    let overwrite = options.overwrite;
    let response = Admin::of(source, options.dry_run).call(Method::GET, "export-iam", &[], b"").await;
    let mut export =
        Export::read(response.context("the export needs MinIO as the source, and its root user's keys")?).await?;
    // MinIO denies everything to the members of a disabled group; Cairn only ignores the group's policies.
    for (name, group) in export.groups.iter().filter(|(_, group)| group.status != "enabled") {
        for member in group.members.iter().flatten() {
            if let Some(user) = export.users.get_mut(member).filter(|user| user.status == "enabled") {
                "disabled".clone_into(&mut user.status);
                counts.problem(format!("user {member}: imported as disabled, because its group {name} is disabled"));
            }
        }
    }
    let export = &export;
    let (policies, groups, users) = Default::default();
    let admin = Admin::of(target, options.dry_run);
    let mut all = Identities {
        export,
        target,
        admin,
        overwrite,
        is_strict: options.is_strict(),
        counts,
        policies,
        groups,
        users,
    };
    for (name, policy) in &export.policies {
        let here = name_in_target(export, name, policy);
        if all.count("policy", name, all.policy(&here, policy).await) {
            if builtin::find(&here).is_none() {
                all.report_lost_rights(&format!("policy {here}"), policy);
            }
            all.policies.insert(name, here);
        }
    }
    for (name, group) in &export.groups {
        if all.count("group", name, all.group(name, group).await) {
            all.groups.insert(name);
        }
    }
    for (name, user) in &export.users {
        if all.count("user", name, all.user(name, user).await) {
            all.users.insert(name);
        } else if overwrite && let Err(error) = all.disable(name).await {
            counts.failed(format!("user {name}: failed to disable it: {error:#}"));
        }
    }
    for (name, account) in &export.service_accounts {
        let is_roots = account.parent == source.credentials().access_key && !export.users.contains_key(&account.parent);
        if all.count("service account", name, all.service_account(name, account, is_roots).await)
            && let Some(policy) = &account.session_policy
        {
            all.report_lost_rights(&format!("service account {name}"), policy);
        }
    }
    all.report_target_only().await
}

/// Returns a policy's name in the target. Built-in policies cannot be replaced, so a different policy of the same name
/// gets the prefix `minio-`.
fn name_in_target(export: &Export, name: &str, policy: &Value) -> String {
    let built_in = builtin::find(name).and_then(|text| serde_json::from_str::<Value>(text).ok());
    let is_taken = built_in.is_some_and(|built_in| normalize_policy(&built_in) != normalize_policy(policy));
    let mut name = name.to_owned();
    while is_taken && export.policies.contains_key(&name) {
        name.insert_str(0, "minio-");
    }
    name
}

impl Identities<'_> {
    /// Counts the outcome of importing one identity, and returns whether it succeeded.
    fn count(&self, kind: &str, name: &str, done: Result<Outcome>) -> bool {
        match &done {
            Ok(Outcome::Unchanged) => {}
            Ok(outcome) => {
                self.counts.identities.fetch_add(1, Relaxed);
                if !self.counts.plan(Action::ImportIdentity, || format!("{kind} {name}"))
                    && let Outcome::Replaced(detail) = outcome
                {
                    self.counts.replaced.lock().push(format!("{kind} {name}{detail}"));
                }
            }
            Err(error) => self.counts.failed(format!("{kind} {name}: {error:#}")),
        }
        done.is_ok()
    }

    fn report_lost_rights(&self, holder: &str, policy: &Value) {
        for right in lost_rights(policy) {
            self.counts.omissions.add(format!("{holder}: {right}"));
        }
    }

    /// Checks that an identity may be replaced. `extra` lists the policies and groups that it has only in the target.
    fn may_replace(&self, extra: &[String]) -> Result<Outcome> {
        let detail =
            if extra.is_empty() { String::new() } else { format!(" (not in the source: {})", extra.join(", ")) };
        ensure!(self.overwrite, "it already exists in the target and differs{detail}; see --overwrite");
        Ok(Outcome::Replaced(detail))
    }

    /// Returns whether the policy that is `present` in the target can stay. Earlier releases stored the `translated`
    /// policy without its buckets, which is reported but is no conflict.
    fn can_keep(&self, holder: &str, present: &Value, translated: &Value) -> bool {
        let present = normalize_policy(present);
        if present == normalize_policy(&with_buckets(translated)) {
            return true;
        }
        let is_kept = !self.overwrite && present == normalize_policy(translated);
        if is_kept {
            let line = format!("{holder}: BUCKET/* does not allow listing in the target; see --overwrite");
            self.counts.leftover(line, self.is_strict);
        }
        is_kept
    }

    async fn policy(&self, name: &str, policy: &Value) -> Result<Outcome> {
        let policy = &translate(policy, Kind::Identity)?;
        let outcome = match self.admin.get("info-canned-policy", &[("name", name)]).await? {
            Some(present) if self.can_keep(&format!("policy {name}"), &present, policy) => {
                return Ok(Outcome::Unchanged);
            }
            Some(_) => self.may_replace(&[])?,
            None => Outcome::Created,
        };
        self.admin.put("add-canned-policy", &[("name", name)], with_buckets(policy).to_string().as_bytes()).await?;
        Ok(outcome)
    }

    /// Returns the target's names for the policies that `mapping` attaches to a user or IAM group. Like MinIO, skips
    /// policies that do not exist.
    fn attached(&self, mapping: Option<&Mapping>) -> Result<BTreeSet<&str>> {
        let all = names(mapping.map_or("", |mapping| &mapping.policy)).into_iter();
        all.filter(|name| self.export.policies.contains_key(*name))
            .map(|name| {
                self.policies
                    .get(name)
                    .map(String::as_str)
                    .with_context(|| format!("skipped, because the attached policy {name} was not imported"))
            })
            .collect()
    }

    async fn group(&self, name: &str, group: &Group) -> Result<Outcome> {
        let policies = self.attached(self.export.group_mappings.get(name))?;
        let outcome = if let Some(present) = self.admin.get("group", &[("group", name)]).await? {
            let attached = names(present["policy"].as_str().unwrap_or_default());
            if present["status"] == group.status && attached == policies {
                return Ok(Outcome::Unchanged);
            }
            self.may_replace(&extra("policy", &attached, &policies))?
        } else {
            self.admin.set_members(name, &[], false).await?;
            Outcome::Created
        };
        self.admin.attach(name, true, &policies).await?;
        self.admin.put("set-group-status", &[("group", name), ("status", &group.status)], b"").await?;
        Ok(outcome)
    }

    async fn user(&self, name: &str, user: &User) -> Result<Outcome> {
        let policies = self.attached(self.export.user_mappings.get(name))?;
        let mut groups = BTreeSet::new();
        for (group, Group { members, .. }) in &self.export.groups {
            if members.as_ref().is_some_and(|members| members.contains(name)) {
                ensure!(self.groups.contains(group.as_str()), "skipped, as the user's group {group} was not imported");
                groups.insert(group.as_str());
            }
        }
        let present = self.admin.get("user-info", &[("accessKey", name)]).await?.unwrap_or_default();
        let member_of: BTreeSet<&str> =
            present["memberOf"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let outcome = if present.is_null() {
            Outcome::Created
        } else {
            let attached = names(present["policyName"].as_str().unwrap_or_default());
            if present["status"] == user.status
                && attached == policies
                && member_of == groups
                && self.has_secret(name, &user.secret_key, user.status == "enabled").await?
            {
                return Ok(Outcome::Unchanged);
            }
            self.may_replace(&[extra("policy", &attached, &policies), extra("group", &member_of, &groups)].concat())?
        };
        let disabled = json!({ "secretKey": user.secret_key, "status": "disabled" });
        self.admin.put_sealed("add-user", &[("accessKey", name)], disabled).await?;
        self.admin.attach(name, false, &policies).await?;
        for group in groups.symmetric_difference(&member_of) {
            self.admin.set_members(group, &[name], !groups.contains(group)).await?;
        }
        self.admin.put("set-user-status", &[("accessKey", name), ("status", &user.status)], b"").await?;
        Ok(outcome)
    }

    /// Disables a user that an earlier run imported and this run could not update, so that the user and their service
    /// accounts do not keep rights that the source has revoked.
    async fn disable(&self, name: &str) -> Result<()> {
        if self.admin.get("user-info", &[("accessKey", name)]).await?.is_some() {
            self.counts.plan(Action::DisableUser, || name.to_owned());
            self.admin.put("set-user-status", &[("accessKey", name), ("status", "disabled")], b"").await?;
        }
        Ok(())
    }

    async fn service_account(&self, name: &str, account: &ServiceAccount, is_roots: bool) -> Result<Outcome> {
        let ServiceAccount { parent, secret_key, status, .. } = account;
        let expires = expiry(account.expiration.as_deref())?;
        let has_expired = expires.is_some_and(|at| at <= OffsetDateTime::now_utc().unix_timestamp());
        let present = self.admin.get("info-service-account", &[("accessKey", name)]).await?;
        if has_expired && present.is_none() {
            return Ok(Outcome::Unchanged);
        }
        ensure!(
            is_roots || self.users.contains(parent.as_str()),
            "skipped, because the service account's parent user {parent} was not imported"
        );
        // MinIO treats a policy without a version and statements as no policy.
        let policy = account.session_policy.as_ref();
        let policy = policy.filter(|policy| policy["Version"] != "" || !policy["Statement"].is_null());
        // Defer a translation error until the service account from an earlier run has been removed.
        let policy = policy.map(|policy| translate(policy, Kind::Session)).transpose();
        let mut outcome = Outcome::Created;
        if let Some(present) = present {
            let narrowed: Option<Value> = serde_json::from_str(present["policy"].as_str().unwrap_or_default())
                .ok()
                .filter(|_| present["impliedPolicy"] == false);
            let is_enabled = self.export.users.get(parent).is_none_or(|user| user.status == "enabled");
            if present["accountStatus"] == *status
                && (is_roots || present["parentUser"] == *parent)
                && policy.as_ref().is_ok_and(|policy| match (&narrowed, policy) {
                    (Some(present), Some(policy)) => self.can_keep(&format!("service account {name}"), present, policy),
                    (present, policy) => present.is_none() && policy.is_none(),
                })
                && expiry(present["expiration"].as_str())? == expires
                && self.has_secret(name, secret_key, is_enabled && status == "on" && !has_expired).await?
            {
                return Ok(Outcome::Unchanged);
            }
            outcome = self.may_replace(&[])?;
            ensure!(
                name != self.target.credentials().access_key,
                "the access key cannot be replaced, because the import is using it; run the import with other keys"
            );
            self.admin.change(Method::DELETE, "delete-service-account", &[("accessKey", name)], b"").await?;
        }
        if !has_expired {
            let wanted = json!({
                "targetUser": if is_roots { "" } else { parent },
                "accessKey": name,
                "secretKey": secret_key,
                "status": status,
                "policy": policy?.as_ref().map(with_buckets),
                "expiration": account.expiration,
                "name": account.name,
                "description": account.description,
            });
            self.admin.put_sealed("add-service-account", &[], wanted).await?;
        }
        Ok(outcome)
    }

    /// Returns whether an access key has this secret key in the target. Checks by signing a request, because Cairn
    /// never reveals secret keys. A disabled access key cannot be checked, so it counts as different exactly with
    /// `--overwrite`.
    async fn has_secret(&self, access_key: &str, secret_key: &str, is_on: bool) -> Result<bool> {
        if !is_on {
            return Ok(!self.overwrite);
        }
        let Err(error) = self.target.signing_as(access_key, secret_key, None).list_bucket_names().await else {
            return Ok(true);
        };
        match code_of(&error) {
            Some("AccessDenied") => Ok(true),
            Some("SignatureDoesNotMatch" | "InvalidAccessKeyId") => Ok(false),
            _ => Err(error),
        }
    }

    /// Reports the identities and policies that only the target has. They are not removed, because one that was revoked
    /// in the source since an earlier run looks like one created in the target. The operator must decide.
    async fn report_target_only(&self) -> Result<()> {
        let report = |kind: &str, name: &str, grants_access: bool| {
            let line = format!("{kind} {name}: it is in the target, but not in the source");
            self.counts.leftover(line, self.is_strict && grants_access);
        };
        let users = self.admin.get("list-users", &[]).await?.unwrap_or_default();
        for (name, user) in users.as_object().into_iter().flatten() {
            if !self.export.users.contains_key(name) {
                report("user", name, user["status"] != "disabled");
            }
        }
        let keys = self.admin.get("list-access-keys-bulk", &[("all", "true")]).await?.unwrap_or_default();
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
        let groups = self.admin.get("groups", &[]).await?.unwrap_or_default();
        for name in groups.as_array().into_iter().flatten().filter_map(Value::as_str) {
            if !self.export.groups.contains_key(name) {
                report("group", name, false);
            }
        }
        let expected: BTreeSet<_> =
            self.export.policies.iter().map(|(name, policy)| name_in_target(self.export, name, policy)).collect();
        let policies = self.admin.get("list-canned-policies", &[]).await?.unwrap_or_default();
        for (name, _) in policies.as_object().into_iter().flatten() {
            if !expected.contains(name) && builtin::find(name).is_none() {
                report("policy", name, false);
            }
        }
        Ok(())
    }
}

/// Returns `KIND NAME` for each name that is `present` but not `wanted`.
fn extra(kind: &str, present: &BTreeSet<&str>, wanted: &BTreeSet<&str>) -> Vec<String> {
    present.difference(wanted).map(|name| format!("{kind} {name}")).collect()
}

fn names(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
}

/// Parses an RFC 3339 expiry into seconds since 1970. Returns `None` if the access key never expires, which the epoch
/// and any earlier time also mean.
fn expiry(text: Option<&str>) -> Result<Option<i64>> {
    let at = text.map(|text| OffsetDateTime::parse(text, &Rfc3339)).transpose()?;
    Ok(at.map(OffsetDateTime::unix_timestamp).filter(|seconds| *seconds > 0))
}
