//! Compares the declared state with the current one, and lists the requests that make them equal. Does no I/O.
//!
//! No request deletes a bucket, an object, a user, a group, a key or a named policy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use cairn_gateway_admin_types::call::RawBody;
use cairn_gateway_admin_types::identities::{DeclaredKey, SecretKeyText};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::settings::NewStorageRules;
use cairn_gateway_policy::{is_policy_public, public_read};
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_gateway_protocol::xml::{XmlDocument, lifecycle_to_xml};
use cairn_storage_api::meta::lifecycle::{Expiration, LifecycleRule};
use cairn_storage_api::meta::record::{
    BucketObjectLock, MAX_ATTACHED_POLICIES, MAX_GROUPS_PER_USER, MAX_KEYS_PER_USER, Quota, Versioning,
};
use cairn_storage_base::types::BucketStorageRule;
use http::Method;

use super::bucket_policy::{self, is_same_json};
use super::client::UnsignedRequest;
use super::model::{
    CurrentBucket, CurrentState, CurrentUserOrGroup, DeclaredAccessKey, DeclaredBucket, DeclaredState,
    DeclaredUserOrGroup,
};
use super::section::{dotted_key, ensure_no_problems};
use super::{public_access, rules};

/// One step towards the declared state.
pub struct PlannedChange {
    /// The setting in the file, such as `buckets.photos.quota`.
    pub setting: String,
    /// An imperative phrase, without secrets.
    pub description: String,
    /// Whether it replaces or removes something, or makes existing objects expire.
    pub(super) is_destructive: bool,
    pub(super) call: UnsignedRequest,
}

impl PlannedChange {
    fn mark_destructive_if(&mut self, condition: bool) {
        self.is_destructive = condition;
    }
}

/// Returns the changes in the order in which they must be made. Keys come last, so that a client's new key works only
/// once its buckets and permissions exist.
///
/// # Errors
/// Lists the settings that cannot be reached from the current state.
pub(super) fn plan_changes(declared: &DeclaredState, current: &CurrentState) -> Result<Vec<PlannedChange>> {
    let mut planner = ChangePlanner { declared, current, changes: Vec::new() };
    let mut problems: Vec<Error> = Vec::new();
    problems.extend(declared.policies.iter().filter_map(|(name, text)| planner.plan_policy(name, text).err()));
    problems.extend(
        declared.groups.iter().filter_map(|(name, group)| planner.plan_user_or_group("groups", name, group).err()),
    );
    problems
        .extend(declared.users.iter().filter_map(|(name, user)| planner.plan_user_or_group("users", name, user).err()));
    problems.extend(declared.buckets.iter().filter_map(|(name, bucket)| planner.plan_bucket(name, bucket).err()));
    problems.extend(declared.keys.iter().filter_map(|(name, key)| planner.plan_key(name, key).err()));
    ensure_no_problems(&problems)?;
    Ok(planner.changes)
}

/// Lists the declared access keys that the cluster rejects, and the `public_read` settings that another setting
/// undermines. The causes stay as they are: someone may have set them on purpose.
pub(super) fn collect_warnings(declared: &DeclaredState, current: &CurrentState, now_ms: u64) -> Vec<String> {
    let now = UNIX_EPOCH + Duration::from_millis(now_ms);
    let is_past = |time: &str| humantime::parse_rfc3339(time).is_ok_and(|time| time <= now);
    let warning = |(name, key): (&String, &DeclaredAccessKey)| {
        let user = current.users.get(&key.user)?;
        let state = user.keys.iter().find(|state| state.access_key == *name);
        let is_user_state_declared = declared.users.get(&key.user).is_some_and(|user| user.disabled.is_some());
        let (problem, remedy) = match state {
            Some(state) if state.disabled => ("the key is disabled", format!("run `cairn key enable {name}`")),
            Some(state) if state.expires.as_deref().is_some_and(is_past) => {
                ("the key has expired", format!("run `cairn key set {name} --no-expiry`"))
            }
            _ if user.disabled && !is_user_state_declared => {
                ("the key's user is disabled", format!("set {}.disabled to false", dotted_key("users", &key.user)))
            }
            _ => return None,
        };
        Some(format!("{}: {problem}, so its requests are denied; to restore it, {remedy}", dotted_key("keys", name)))
    };
    let buckets = declared.buckets.iter();
    let bucket_warnings =
        buckets.filter_map(|(name, desired)| public_read_warning(name, desired, current.buckets.get(name)?));
    declared.keys.iter().filter_map(warning).chain(bucket_warnings).collect()
}

fn public_read_warning(name: &str, desired: &DeclaredBucket, old: &CurrentBucket) -> Option<String> {
    let is_restricted = desired.block.unwrap_or(old.block).restrict_public_buckets;
    let stays_public = || {
        let private_policy = public_read::policy_with_public_read_set(old.policy.as_deref(), name, false);
        private_policy.ok().flatten().as_deref().is_some_and(bucket_policy::is_public_policy)
    };
    let problem = match (desired.public_read?, is_restricted) {
        (true, true) => "the bucket's public access block denies anonymous reads; set `public_access_block` to false",
        (false, false) if desired.policy.is_none() && stays_public() => {
            "the bucket's policy still allows other actions to everyone; set `policy` to replace it"
        }
        _ => return None,
    };
    Some(format!("{}.public_read: {problem}", dotted_key("buckets", name)))
}

struct ChangePlanner<'a> {
    declared: &'a DeclaredState,
    current: &'a CurrentState,
    changes: Vec<PlannedChange>,
}

impl ChangePlanner<'_> {
    fn add_change(
        &mut self,
        setting: &str,
        description: impl Into<String>,
        call: UnsignedRequest,
    ) -> &mut PlannedChange {
        let setting = setting.to_owned();
        let description = description.into();
        let index = self.changes.len();
        self.changes.push(PlannedChange { setting, description, is_destructive: false, call });
        &mut self.changes[index]
    }

    fn plan_policy(&mut self, name: &str, text: &str) -> Result<()> {
        let path = dotted_key("policies", name);
        let description = match self.current.policies.get(name) {
            Some(old) if old.builtin => bail!("{path}: a policy of this name is built in; choose another name"),
            Some(old) if is_same_json(&old.policy, text) => return Ok(()),
            Some(_) => "replace the document",
            None => "create",
        };
        let exists = self.current.policies.contains_key(name);
        self.add_change(&path, description, routes::put_policy(name, &RawBody(text.into())).into())
            .mark_destructive_if(exists);
        Ok(())
    }

    /// Plans a user or group. `kind` is `users` or `groups`.
    fn plan_user_or_group(&mut self, kind: &str, name: &str, desired: &DeclaredUserOrGroup) -> Result<()> {
        let declared = self.declared;
        let current = self.current;
        let path = dotted_key(kind, name);
        let existing = if kind == "users" { current.users.get(name) } else { current.groups.get(name) };
        let new = CurrentUserOrGroup::default();
        let old = existing.unwrap_or(&new);
        ensure!(!old.is_root, "{path}: the root user cannot be declared");
        ensure!(
            !desired.is_policy_only || existing.is_none_or(|user| user.is_policy_only),
            "{path}.policy_only: the user already exists without this setting, which applies only to new users; \
             remove the user first, or remove the setting"
        );
        for policy in desired.policies.iter().flatten() {
            let exists = declared.policies.contains_key(policy) || current.policies.contains_key(policy);
            ensure!(
                exists,
                "{path}.policies: there is no policy {policy:?}; declare [{}]",
                dotted_key("policies", policy)
            );
        }
        for group in desired.groups.iter().flatten() {
            let exists = declared.groups.contains_key(group) || current.groups.contains_key(group);
            ensure!(exists, "{path}.groups: there is no group {group:?}; declare [{}]", dotted_key("groups", group));
        }
        if existing.is_none() {
            let create = match kind {
                "users" if desired.is_policy_only => routes::add_application,
                "users" => routes::declare_user,
                _ => routes::add_group,
            };
            self.add_change(&path, "create", create(name).into());
        }
        let switch = if kind == "users" { routes::switch_user } else { routes::switch_group };
        // Disable before the permissions change, and enable after.
        if desired.disabled == Some(true) && !old.disabled {
            self.add_change(&format!("{path}.disabled"), "disable", switch(name, "disable").into())
                .mark_destructive_if(existing.is_some());
        }
        if let Some(documents) = &desired.inline_policies {
            self.plan_inline_policies(kind, name, &old.inline_policies, documents);
        }
        for (policy, is_added) in
            additions_and_removals(&old.policies, desired.policies.as_ref(), MAX_ATTACHED_POLICIES)
        {
            let (verb, call) = if is_added {
                ("attach", routes::attach(kind, name, policy))
            } else {
                ("detach", routes::detach(kind, name, policy))
            };
            self.add_change(&format!("{path}.policies"), format!("{verb} {policy}"), call.into())
                .mark_destructive_if(!is_added);
        }
        for (group, is_added) in additions_and_removals(&old.groups, desired.groups.as_ref(), MAX_GROUPS_PER_USER) {
            let (verb, call) = if is_added {
                ("join", routes::add_member(group, name))
            } else {
                ("leave", routes::remove_member(group, name))
            };
            self.add_change(&format!("{path}.groups"), format!("{verb} {group}"), call.into())
                .mark_destructive_if(!is_added);
        }
        if desired.disabled == Some(false) && old.disabled {
            self.add_change(&format!("{path}.disabled"), "enable", switch(name, "enable").into());
        }
        Ok(())
    }

    fn plan_inline_policies(
        &mut self,
        kind: &str,
        name: &str,
        old: &BTreeMap<String, String>,
        desired: &BTreeMap<String, String>,
    ) {
        let setting = format!("{}.inline_policies", dotted_key(kind, name));
        for (policy, text) in desired {
            if !old.get(policy).is_some_and(|old_text| is_same_json(old_text, text)) {
                let call = routes::put_inline(kind, name, policy, &RawBody(text.as_str().into()));
                self.add_change(&setting, format!("set {policy}"), call.into())
                    .mark_destructive_if(old.contains_key(policy));
            }
        }
        for policy in old.keys().filter(|policy| !desired.contains_key(*policy)) {
            self.add_change(&setting, format!("remove {policy}"), routes::remove_inline(kind, name, policy).into())
                .mark_destructive_if(true);
        }
    }

    fn plan_key(&mut self, name: &str, desired: &DeclaredAccessKey) -> Result<()> {
        let declared = self.declared;
        let current = self.current;
        let path = dotted_key("keys", name);
        let user = &desired.user;
        let owner = current.users.get(user);
        ensure!(
            owner.is_some() || declared.users.contains_key(user),
            "{path}.user: there is no user {user:?}; declare [{}]",
            dotted_key("users", user)
        );
        ensure!(!owner.is_some_and(|owner| owner.is_root), "{path}.user: keys of the root user cannot be declared");
        let (description, secret) = match (current.keys.get(name), &desired.secret) {
            (Some(old), _) if old.user != *user => {
                bail!("{path}.user: the key belongs to the user {:?}; remove it there, or choose another", old.user)
            }
            (Some(old), Some(secret)) if !old.secret_matches => ("replace the secret".to_owned(), secret),
            (Some(_), _) => return Ok(()),
            (None, None) => bail!("{path}: the key does not exist yet; set `secret_env` or `secret_file`"),
            (None, Some(secret)) => {
                let new = declared.keys.iter().filter(|(id, key)| key.user == *user && !current.keys.contains_key(*id));
                // A key that another process is creating may be listed with its user already.
                let old = owner.iter().flat_map(|owner| &owner.keys).map(|key| &key.access_key);
                let all_keys: BTreeSet<_> = new.map(|(id, _)| id).chain(old).collect();
                ensure!(
                    all_keys.len() <= MAX_KEYS_PER_USER,
                    "{path}: a user can have at most {MAX_KEYS_PER_USER} keys"
                );
                (format!("create for the user {user}"), secret)
            }
        };
        let key = DeclaredKey { user: user.clone(), secret_key: SecretKeyText(secret.as_str().to_owned()) };
        self.add_change(&path, description, routes::declare_key(name, &key).into())
            .mark_destructive_if(current.keys.contains_key(name));
        Ok(())
    }

    fn plan_bucket(&mut self, name: &str, desired: &DeclaredBucket) -> Result<()> {
        let path = dotted_key("buckets", name);
        let old = match self.current.buckets.get(name) {
            Some(old) if !old.denied_settings.is_empty() => {
                return self.plan_policy_of_unreadable_bucket(name, &path, desired, old);
            }
            Some(old) => old.clone(),
            None if desired.lock == Some(true) => {
                let headers = vec![("x-amz-bucket-object-lock-enabled", "true")];
                let call = UnsignedRequest { headers, ..UnsignedRequest::for_bucket(Method::PUT, name, "") };
                self.add_change(&path, "create with Object Lock and versioning", call);
                let lock = Some(BucketObjectLock::default());
                CurrentBucket { versioning: Versioning::Enabled, lock, ..CurrentBucket::default() }
            }
            None => {
                self.add_change(&path, "create", UnsignedRequest::for_bucket(Method::PUT, name, ""));
                CurrentBucket::default()
            }
        };
        self.plan_versioning(name, &path, desired, &old)?;
        self.plan_object_lock(name, &path, desired, &old)?;
        self.plan_quota(name, &path, desired, old.quota);
        self.plan_cors_storage_and_lifecycle(name, &path, desired, &old);
        // Last, because a policy can deny the other requests.
        self.plan_policy_and_access_block(name, &path, desired, &old)
    }

    /// Plans only the policy of a bucket whose other settings could not be read. The next round plans those.
    fn plan_policy_of_unreadable_bucket(
        &mut self,
        name: &str,
        path: &str,
        desired: &DeclaredBucket,
        old: &CurrentBucket,
    ) -> Result<()> {
        let denied = old.denied_settings.join(", ");
        ensure!(
            desired.policy.is_some() && old.policy.is_some(),
            "{path}: the caller may not read its settings ({denied}); check the bucket's policy and the caller's \
             permissions"
        );
        let first_new_index = self.changes.len();
        self.plan_policy_and_access_block(name, path, desired, old)?;
        let Some(change) = self.changes.get_mut(first_new_index) else {
            bail!(
                "{path}.policy: under this policy, the caller may not read the bucket's other declared settings \
                 ({denied}); apply the file from an address, over a protocol and as a user that the policy allows, \
                 or correct the policy in the file and apply it again"
            )
        };
        change.description.push_str(" (first, because the bucket's other settings cannot be read)");
        Ok(())
    }

    fn plan_versioning(&mut self, name: &str, path: &str, desired: &DeclaredBucket, old: &CurrentBucket) -> Result<()> {
        let (description, status) = match (desired.versioning, old.versioning == Versioning::Enabled) {
            (Some(true), false) => ("enable", "Enabled"),
            (Some(false), true) => {
                ensure!(old.lock.is_none(), "{path}.versioning: the bucket has Object Lock, which needs versioning");
                ("suspend", "Suspended")
            }
            _ => return Ok(()),
        };
        let mut document = XmlDocument::new("VersioningConfiguration");
        document.text_element("Status", status);
        let call = UnsignedRequest::for_bucket(Method::PUT, name, "versioning").with_body(document.finish());
        self.add_change(&format!("{path}.versioning"), description, call)
            .mark_destructive_if(old.versioning == Versioning::Enabled);
        Ok(())
    }

    fn plan_object_lock(
        &mut self,
        name: &str,
        path: &str,
        desired: &DeclaredBucket,
        old: &CurrentBucket,
    ) -> Result<()> {
        let call = |retention| {
            UnsignedRequest::for_bucket(Method::PUT, name, "object-lock").with_body(rules::lock_document(retention))
        };
        match (desired.lock, &old.lock) {
            (Some(false), Some(_)) => bail!("{path}.lock: the bucket has Object Lock, which cannot be disabled"),
            // With the retention, so that a slower process does not undo the next step of a faster one.
            (Some(true), None) => {
                self.add_change(&format!("{path}.lock"), "enable", call(desired.retention.flatten()));
            }
            _ => {}
        }
        let old = old.lock.as_ref().and_then(|lock| lock.default);
        if let Some(new) = desired.retention.filter(|new| *new != old) {
            self.add_change(
                &format!("{path}.retention"),
                describe_transition(old, new, rules::toml_retention),
                call(new),
            )
            .mark_destructive_if(old.is_some());
        }
        Ok(())
    }

    fn plan_quota(&mut self, name: &str, path: &str, desired: &DeclaredBucket, old: Quota) {
        let new = Quota {
            bytes: desired.quota_bytes.unwrap_or(old.bytes),
            objects: desired.quota_objects.unwrap_or(old.objects),
        };
        // A request sets both limits.
        let call = || match new == Quota::default() {
            true => routes::remove_quota(name).into(),
            false => routes::set_quota(name)
                .with_optional_query("bytes", new.bytes)
                .with_optional_query("objects", new.objects)
                .into(),
        };
        if new.bytes != old.bytes {
            self.add_change(
                &format!("{path}.quota"),
                describe_transition(old.bytes, new.bytes, rules::toml_size),
                call(),
            )
            .mark_destructive_if(old.bytes.is_some());
        }
        if new.objects != old.objects {
            let description = describe_transition(old.objects, new.objects, |count| count.to_string());
            self.add_change(&format!("{path}.quota_objects"), description, call())
                .mark_destructive_if(old.objects.is_some());
        }
    }

    fn plan_cors_storage_and_lifecycle(
        &mut self,
        name: &str,
        path: &str,
        desired: &DeclaredBucket,
        old: &CurrentBucket,
    ) {
        let call = |subresource, document: Option<String>| match document {
            Some(document) => UnsignedRequest::for_bucket(Method::PUT, name, subresource).with_body(document),
            None => UnsignedRequest::for_bucket(Method::DELETE, name, subresource),
        };
        if let Some(new) = desired.cors.as_ref().filter(|new| **new != old.cors) {
            let document = (!new.is_empty()).then(|| rules::cors_document(new));
            let origins = |rule: &cairn_gateway_protocol::cors::CorsRule| rule.origins.join(" ");
            self.add_change(
                &format!("{path}.cors"),
                describe_rule_changes(&old.cors, new, origins),
                call("cors", document),
            )
            .mark_destructive_if(removes_any_rule(&old.cors, new));
        }
        if let Some(new) = desired.storage.as_ref().filter(|new| **new != old.storage) {
            let keys = |rule: &BucketStorageRule| format!("{}*{}", rule.prefix, rule.suffix);
            let changes = describe_rule_changes(old.storage.rules(), new.rules(), keys);
            let call = routes::set_storage_rules(name, &NewStorageRules { rules: new.clone() }).into();
            self.add_change(&format!("{path}.storage"), format!("{changes} (for new, unencrypted objects)"), call)
                .mark_destructive_if(removes_any_rule(old.storage.rules(), new.rules()));
        }
        let effective = |list: &[LifecycleRule]| list.iter().map(rules::normalize_lifecycle_rule).collect::<Vec<_>>();
        let old = effective(&old.lifecycle);
        if let Some(new) = desired.lifecycle.as_deref().map(effective).filter(|new| *new != old) {
            let document = (!new.is_empty()).then(|| lifecycle_to_xml(&new).finish());
            let mut description = describe_rule_changes(&old, &new, |rule| rule.id.clone());
            let expires = |rule: &LifecycleRule| {
                rule.noncurrent.is_some() || matches!(rule.expiration, Some(Expiration::Days(_)))
            };
            let mut is_destructive = removes_any_rule(&old, &new);
            if new.iter().any(|rule| rule.enabled && expires(rule) && !old.contains(rule)) {
                description.push_str(" (objects will expire, including existing ones)");
                is_destructive |= self.current.buckets.contains_key(name);
            }
            self.add_change(&format!("{path}.lifecycle"), description, call("lifecycle", document))
                .mark_destructive_if(is_destructive);
        }
    }

    fn plan_policy_and_access_block(
        &mut self,
        name: &str,
        path: &str,
        desired: &DeclaredBucket,
        old: &CurrentBucket,
    ) -> Result<()> {
        let setting = format!("{path}.{}", if desired.policy.is_some() { "policy" } else { "public_read" });
        let mut new = desired.policy.clone().or_else(|| old.policy.clone());
        if let Some(is_public_read) = desired.public_read {
            new = public_read::policy_with_public_read_set(new.as_deref(), name, is_public_read)
                .context("the bucket's policy is not a JSON object")?;
            ensure!(
                is_public_read || !new.as_deref().is_some_and(bucket_policy::allows_public_reads),
                "{path}.public_read: it is false, but another statement of the bucket's policy allows public reads; \
                 remove that statement, or this setting"
            );
        }
        let is_same = match (&old.policy, &new) {
            (Some(old), Some(new)) => is_same_json(old, new),
            (old, new) => old == new,
        };
        if is_same {
            if old.denied_settings.is_empty() {
                self.plan_public_access_block(name, path, old.block, desired.block);
            }
            return Ok(());
        }
        let is_new_public = new.as_deref().is_some_and(bucket_policy::is_public_policy);
        // A policy that locks the caller out may deny changing the block too. A private one can safely go first.
        let block = desired.block.filter(|_| old.denied_settings.is_empty() || is_new_public);
        let interim = block.map(|block| public_access::interim_block(old.block, block, is_new_public));
        let call = match new {
            None => UnsignedRequest::for_bucket(Method::DELETE, name, "policy"),
            Some(text) => {
                let policy = bucket_policy::validate(&text, name).map_err(|fault| anyhow!("{setting}: {fault}"))?;
                let is_restricted = old.block.restrict_public_buckets && desired.public_read == Some(true);
                ensure!(
                    block.is_some() || !(is_restricted || old.block.block_public_policy && is_policy_public(&policy)),
                    "{setting}: the bucket's public access block forbids a public policy; remove the block first"
                );
                UnsignedRequest::for_bucket(Method::PUT, name, "policy").with_body(text)
            }
        };
        let description = match (&desired.policy, desired.public_read) {
            (Some(_), Some(true)) => "set the bucket policy, and let everyone read objects",
            (Some(_), _) => "set the bucket policy",
            (None, Some(true)) => "let everyone read objects",
            (None, _) => "stop public reads",
        };
        self.plan_public_access_block(name, path, old.block, interim);
        self.add_change(&setting, description, call).mark_destructive_if(old.policy.is_some());
        self.plan_public_access_block(name, path, interim.unwrap_or(old.block), block);
        Ok(())
    }

    fn plan_public_access_block(
        &mut self,
        name: &str,
        path: &str,
        old: PublicAccessBlock,
        new: Option<PublicAccessBlock>,
    ) {
        if let Some(new) = new.filter(|new| *new != old) {
            let description = describe_transition(None, public_access::to_toml(new), |text| text);
            self.add_change(
                &format!("{path}.public_access_block"),
                description,
                public_access::build_request(name, new),
            )
            .mark_destructive_if(old != PublicAccessBlock::default());
        }
    }
}

/// Returns the names to add (true) and to remove (false). Additions come first, so that access that both sets give is
/// not interrupted, unless the set would then exceed `max`.
fn additions_and_removals<'a>(
    old: &'a BTreeSet<String>,
    new: Option<&'a BTreeSet<String>>,
    max: usize,
) -> Vec<(&'a str, bool)> {
    let Some(new) = new else { return Vec::new() };
    let added = new.difference(old).map(|name| (name.as_str(), true));
    let removed = old.difference(new).map(|name| (name.as_str(), false));
    if old.union(new).count() <= max { added.chain(removed).collect() } else { removed.chain(added).collect() }
}

fn removes_any_rule<T: PartialEq>(old: &[T], new: &[T]) -> bool {
    old.iter().any(|rule| !new.contains(rule))
}

fn describe_transition<T>(old: Option<T>, new: Option<T>, show: impl Fn(T) -> String) -> String {
    match (old.map(&show), new.map(&show)) {
        (Some(old), Some(new)) => format!("change {old} to {new}"),
        (None, Some(new)) => format!("set to {new}"),
        (_, None) => "remove".to_owned(),
    }
}

/// Describes how two different lists of rules differ. `label` identifies a rule.
fn describe_rule_changes<T: PartialEq>(old: &[T], new: &[T], label: impl Fn(&T) -> String) -> String {
    let labels = |list: &[T]| list.iter().map(&label).collect::<BTreeSet<_>>();
    let old_labels = labels(old);
    let new_labels = labels(new);
    let differing = new.iter().filter(|rule| !old.contains(rule)).chain(old.iter().filter(|rule| !new.contains(rule)));
    let steps = differing.map(&label).collect::<BTreeSet<_>>().into_iter().map(|label| {
        match (old_labels.contains(&label), new_labels.contains(&label)) {
            (true, true) => format!("change rule {label:?}"),
            (true, false) => format!("remove rule {label:?}"),
            (false, _) => format!("add rule {label:?}"),
        }
    });
    let steps: Vec<_> = steps.collect();
    if steps.is_empty() { "reorder the rules".to_owned() } else { steps.join(", ") }
}
