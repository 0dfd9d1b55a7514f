//! Compares the declared state with the current one, and lists the requests that make them equal. Does no I/O.
//!
//! No request deletes a bucket, an object, a user, a group, a key or a named policy.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use cairn_gateway_admin_types::call::Raw;
use cairn_gateway_admin_types::identities::{DeclaredKey, Secret};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::settings::NewRules;
use cairn_gateway_policy::{is_public, public_read};
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_gateway_protocol::xml::{Document, write_lifecycle};
use cairn_storage_api::meta::lifecycle::{Expiration, Rule};
use cairn_storage_api::meta::record::{
    MAX_ATTACHED_POLICIES, MAX_GROUPS_OF_USER, MAX_KEYS_OF_USER, ObjectLock, Quota, Versioning,
};
use cairn_storage_base::types::BucketRule;
use http::Method;

use super::bucket_policy::{self, is_same_json};
use super::client::Call;
use super::model::{Bucket, BucketState, Current, Declared, Holder, HolderState, Key};
use super::section::{ensure_none, join};
use super::{public_access, rules};

/// One step towards the declared state.
pub struct Change {
    /// The setting in the file, such as `buckets.photos.quota`.
    pub setting: String,
    /// An imperative phrase, without secrets.
    pub description: String,
    /// Whether it replaces or removes something, or makes existing objects expire.
    pub(super) is_destructive: bool,
    pub(super) call: Call,
}

impl Change {
    fn destructive_if(&mut self, condition: bool) {
        self.is_destructive = condition;
    }
}

/// Returns the changes in the order in which they must be made. Keys come last, so that a client's new key works only
/// once its buckets and permissions exist.
///
/// # Errors
/// Lists the settings that cannot be reached from the current state.
pub(super) fn plan(declared: &Declared, current: &Current) -> Result<Vec<Change>> {
    let mut plan = Plan { declared, current, changes: Vec::new() };
    let mut problems: Vec<Error> = Vec::new();
    problems.extend(declared.policies.iter().filter_map(|(name, text)| plan.policy(name, text).err()));
    problems.extend(declared.groups.iter().filter_map(|(name, group)| plan.holder("groups", name, group).err()));
    problems.extend(declared.users.iter().filter_map(|(name, user)| plan.holder("users", name, user).err()));
    problems.extend(declared.buckets.iter().filter_map(|(name, bucket)| plan.bucket(name, bucket).err()));
    problems.extend(declared.keys.iter().filter_map(|(name, key)| plan.key(name, key).err()));
    ensure_none(&problems)?;
    Ok(plan.changes)
}

/// Lists the declared access keys that the cluster rejects, and the `public_read` settings that another setting
/// undermines. The causes stay as they are: someone may have set them on purpose.
pub(super) fn warnings(declared: &Declared, current: &Current, now_ms: u64) -> Vec<String> {
    let now = UNIX_EPOCH + Duration::from_millis(now_ms);
    let is_past = |time: &str| humantime::parse_rfc3339(time).is_ok_and(|time| time <= now);
    let warning = |(name, key): (&String, &Key)| {
        let user = current.users.get(&key.user)?;
        let state = user.keys.iter().find(|state| state.access_key == *name);
        let is_user_state_declared = declared.users.get(&key.user).is_some_and(|user| user.disabled.is_some());
        let (problem, remedy) = match state {
            Some(state) if state.disabled => ("the key is disabled", format!("run `cairn key enable {name}`")),
            Some(state) if state.expires.as_deref().is_some_and(is_past) => {
                ("the key has expired", format!("run `cairn key set {name} --no-expiry`"))
            }
            _ if user.disabled && !is_user_state_declared => {
                ("the key's user is disabled", format!("set {}.disabled to false", join("users", &key.user)))
            }
            _ => return None,
        };
        Some(format!("{}: {problem}, so its requests are denied; to restore it, {remedy}", join("keys", name)))
    };
    let buckets = declared.buckets.iter();
    let of_buckets = buckets.filter_map(|(name, wanted)| public_read_warning(name, wanted, current.buckets.get(name)?));
    declared.keys.iter().filter_map(warning).chain(of_buckets).collect()
}

fn public_read_warning(name: &str, wanted: &Bucket, old: &BucketState) -> Option<String> {
    let is_restricted = wanted.block.unwrap_or(old.block).restrict_public_buckets;
    let stays_public = || {
        let rest = public_read::set(old.policy.as_deref(), name, false);
        rest.ok().flatten().as_deref().is_some_and(bucket_policy::is_public_policy)
    };
    let problem = match (wanted.public_read?, is_restricted) {
        (true, true) => "the bucket's public access block denies anonymous reads; set `public_access_block` to false",
        (false, false) if wanted.policy.is_none() && stays_public() => {
            "the bucket's policy still allows other actions to everyone; set `policy` to replace it"
        }
        _ => return None,
    };
    Some(format!("{}.public_read: {problem}", join("buckets", name)))
}

struct Plan<'a> {
    declared: &'a Declared,
    current: &'a Current,
    changes: Vec<Change>,
}

impl Plan<'_> {
    fn push(&mut self, setting: &str, description: impl Into<String>, call: Call) -> &mut Change {
        let (setting, description, index) = (setting.to_owned(), description.into(), self.changes.len());
        self.changes.push(Change { setting, description, is_destructive: false, call });
        &mut self.changes[index]
    }

    fn policy(&mut self, name: &str, text: &str) -> Result<()> {
        let path = join("policies", name);
        let description = match self.current.policies.get(name) {
            Some(old) if old.builtin => bail!("{path}: a policy of this name is built in; choose another name"),
            Some(old) if is_same_json(&old.policy, text) => return Ok(()),
            Some(_) => "replace the document",
            None => "create",
        };
        let exists = self.current.policies.contains_key(name);
        self.push(&path, description, routes::put_policy(name, &Raw(text.into())).into()).destructive_if(exists);
        Ok(())
    }

    /// Plans a user or group. `kind` is `users` or `groups`.
    fn holder(&mut self, kind: &str, name: &str, wanted: &Holder) -> Result<()> {
        let (declared, current, path) = (self.declared, self.current, join(kind, name));
        let existing = if kind == "users" { current.users.get(name) } else { current.groups.get(name) };
        let new = HolderState::default();
        let old = existing.unwrap_or(&new);
        ensure!(!old.root, "{path}: the root user cannot be declared");
        for policy in wanted.policies.iter().flatten() {
            let exists = declared.policies.contains_key(policy) || current.policies.contains_key(policy);
            ensure!(exists, "{path}.policies: there is no policy {policy:?}; declare [{}]", join("policies", policy));
        }
        for group in wanted.groups.iter().flatten() {
            let exists = declared.groups.contains_key(group) || current.groups.contains_key(group);
            ensure!(exists, "{path}.groups: there is no group {group:?}; declare [{}]", join("groups", group));
        }
        if existing.is_none() {
            self.push(
                &path,
                "create",
                if kind == "users" { routes::declare_user } else { routes::add_group }(name).into(),
            );
        }
        let switch = if kind == "users" { routes::switch_user } else { routes::switch_group };
        // Disable before the permissions change, and enable after.
        if wanted.disabled == Some(true) && !old.disabled {
            self.push(&format!("{path}.disabled"), "disable", switch(name, "disable").into())
                .destructive_if(existing.is_some());
        }
        for (policy, is_added) in differences(&old.policies, wanted.policies.as_ref(), MAX_ATTACHED_POLICIES) {
            let (verb, call) = if is_added {
                ("attach", routes::attach(kind, name, policy))
            } else {
                ("detach", routes::detach(kind, name, policy))
            };
            self.push(&format!("{path}.policies"), format!("{verb} {policy}"), call.into()).destructive_if(!is_added);
        }
        for (group, is_added) in differences(&old.groups, wanted.groups.as_ref(), MAX_GROUPS_OF_USER) {
            let (verb, call) = if is_added {
                ("join", routes::add_member(group, name))
            } else {
                ("leave", routes::remove_member(group, name))
            };
            self.push(&format!("{path}.groups"), format!("{verb} {group}"), call.into()).destructive_if(!is_added);
        }
        if wanted.disabled == Some(false) && old.disabled {
            self.push(&format!("{path}.disabled"), "enable", switch(name, "enable").into());
        }
        Ok(())
    }

    fn key(&mut self, name: &str, wanted: &Key) -> Result<()> {
        let (declared, current, path, user) = (self.declared, self.current, join("keys", name), &wanted.user);
        let owner = current.users.get(user);
        ensure!(
            owner.is_some() || declared.users.contains_key(user),
            "{path}.user: there is no user {user:?}; declare [{}]",
            join("users", user)
        );
        ensure!(!owner.is_some_and(|owner| owner.root), "{path}.user: keys of the root user cannot be declared");
        let (description, secret) = match (current.keys.get(name), &wanted.secret) {
            (Some(old), _) if old.user != *user => {
                bail!("{path}.user: the key belongs to the user {:?}; remove it there, or choose another", old.user)
            }
            (Some(old), Some(secret)) if !old.matches => ("replace the secret".to_owned(), secret),
            (Some(_), _) => return Ok(()),
            (None, None) => bail!("{path}: the key does not exist yet; set `secret_env` or `secret_file`"),
            (None, Some(secret)) => {
                let new = declared.keys.iter().filter(|(id, key)| key.user == *user && !current.keys.contains_key(*id));
                // A key that another process is creating may be listed with its user already.
                let old = owner.iter().flat_map(|owner| &owner.keys).map(|key| &key.access_key);
                let all: BTreeSet<_> = new.map(|(id, _)| id).chain(old).collect();
                ensure!(all.len() <= MAX_KEYS_OF_USER, "{path}: a user can have at most {MAX_KEYS_OF_USER} keys");
                (format!("create for the user {user}"), secret)
            }
        };
        let key = DeclaredKey { user: user.clone(), secret_key: Secret(secret.as_str().to_owned()) };
        self.push(&path, description, routes::declare_key(name, &key).into())
            .destructive_if(current.keys.contains_key(name));
        Ok(())
    }

    fn bucket(&mut self, name: &str, wanted: &Bucket) -> Result<()> {
        let path = join("buckets", name);
        let old = match self.current.buckets.get(name) {
            Some(old) if !old.denied.is_empty() => return self.unreadable_bucket(name, &path, wanted, old),
            Some(old) => old.clone(),
            None if wanted.lock == Some(true) => {
                let headers = vec![("x-amz-bucket-object-lock-enabled", "true")];
                let call = Call { headers, ..Call::s3(Method::PUT, name, "") };
                self.push(&path, "create with Object Lock and versioning", call);
                let lock = Some(ObjectLock::default());
                BucketState { versioning: Versioning::Enabled, lock, ..BucketState::default() }
            }
            None => {
                self.push(&path, "create", Call::s3(Method::PUT, name, ""));
                BucketState::default()
            }
        };
        self.versioning(name, &path, wanted, &old)?;
        self.lock(name, &path, wanted, &old)?;
        self.quota(name, &path, wanted, old.quota);
        self.rules(name, &path, wanted, &old);
        // Last, because a policy can deny the other requests.
        self.bucket_policy(name, &path, wanted, &old)
    }

    /// Plans only the policy of a bucket whose other settings could not be read. The next round plans those.
    fn unreadable_bucket(&mut self, name: &str, path: &str, wanted: &Bucket, old: &BucketState) -> Result<()> {
        let denied = old.denied.join(", ");
        ensure!(
            wanted.policy.is_some() && old.policy.is_some(),
            "{path}: the caller may not read its settings ({denied}); check the bucket's policy and the caller's \
             permissions"
        );
        let planned = self.changes.len();
        self.bucket_policy(name, path, wanted, old)?;
        let Some(change) = self.changes.get_mut(planned) else {
            bail!(
                "{path}.policy: under this policy, the caller may not read the bucket's other declared settings \
                 ({denied}); apply the file from an address, over a protocol and as a user that the policy allows, \
                 or correct the policy in the file and apply it again"
            )
        };
        change.description.push_str(" (first, because the bucket's other settings cannot be read)");
        Ok(())
    }

    fn versioning(&mut self, name: &str, path: &str, wanted: &Bucket, old: &BucketState) -> Result<()> {
        let (description, status) = match (wanted.versioning, old.versioning == Versioning::Enabled) {
            (Some(true), false) => ("enable", "Enabled"),
            (Some(false), true) => {
                ensure!(old.lock.is_none(), "{path}.versioning: the bucket has Object Lock, which needs versioning");
                ("suspend", "Suspended")
            }
            _ => return Ok(()),
        };
        let mut document = Document::new("VersioningConfiguration");
        document.text("Status", status);
        let call = Call::s3(Method::PUT, name, "versioning").with_body(document.finish());
        self.push(&format!("{path}.versioning"), description, call)
            .destructive_if(old.versioning == Versioning::Enabled);
        Ok(())
    }

    fn lock(&mut self, name: &str, path: &str, wanted: &Bucket, old: &BucketState) -> Result<()> {
        let call = |retention| Call::s3(Method::PUT, name, "object-lock").with_body(rules::lock_document(retention));
        match (wanted.lock, &old.lock) {
            (Some(false), Some(_)) => bail!("{path}.lock: the bucket has Object Lock, which cannot be disabled"),
            // With the retention, so that a slower process does not undo the next step of a faster one.
            (Some(true), None) => {
                self.push(&format!("{path}.lock"), "enable", call(wanted.retention.flatten()));
            }
            _ => {}
        }
        let old = old.lock.as_ref().and_then(|lock| lock.default);
        if let Some(new) = wanted.retention.filter(|new| *new != old) {
            self.push(&format!("{path}.retention"), transition(old, new, rules::quote_retention), call(new))
                .destructive_if(old.is_some());
        }
        Ok(())
    }

    fn quota(&mut self, name: &str, path: &str, wanted: &Bucket, old: Quota) {
        let new = Quota {
            bytes: wanted.quota_bytes.unwrap_or(old.bytes),
            objects: wanted.quota_objects.unwrap_or(old.objects),
        };
        // A request sets both limits.
        let call = || match new == Quota::default() {
            true => routes::remove_quota(name).into(),
            false => routes::set_quota(name).with_some("bytes", new.bytes).with_some("objects", new.objects).into(),
        };
        if new.bytes != old.bytes {
            self.push(&format!("{path}.quota"), transition(old.bytes, new.bytes, rules::quote_size), call())
                .destructive_if(old.bytes.is_some());
        }
        if new.objects != old.objects {
            let description = transition(old.objects, new.objects, |count| count.to_string());
            self.push(&format!("{path}.quota_objects"), description, call()).destructive_if(old.objects.is_some());
        }
    }

    fn rules(&mut self, name: &str, path: &str, wanted: &Bucket, old: &BucketState) {
        let call = |subresource, document: Option<String>| match document {
            Some(document) => Call::s3(Method::PUT, name, subresource).with_body(document),
            None => Call::s3(Method::DELETE, name, subresource),
        };
        if let Some(new) = wanted.cors.as_ref().filter(|new| **new != old.cors) {
            let document = (!new.is_empty()).then(|| rules::cors_document(new));
            let origins = |rule: &cairn_gateway_protocol::cors::Rule| rule.origins.join(" ");
            self.push(&format!("{path}.cors"), list_changes(&old.cors, new, origins), call("cors", document))
                .destructive_if(drops_any(&old.cors, new));
        }
        if let Some(new) = wanted.storage.as_ref().filter(|new| **new != old.storage) {
            let keys = |rule: &BucketRule| format!("{}*{}", rule.prefix, rule.suffix);
            let changes = list_changes(old.storage.rules(), new.rules(), keys);
            let call = routes::set_storage_rules(name, &NewRules { rules: new.clone() }).into();
            self.push(&format!("{path}.storage"), format!("{changes} (for new, unencrypted objects)"), call)
                .destructive_if(drops_any(old.storage.rules(), new.rules()));
        }
        let effective = |list: &[Rule]| list.iter().map(rules::effective).collect::<Vec<_>>();
        let old = effective(&old.lifecycle);
        if let Some(new) = wanted.lifecycle.as_deref().map(effective).filter(|new| *new != old) {
            let document = (!new.is_empty()).then(|| write_lifecycle(&new).finish());
            let mut description = list_changes(&old, &new, |rule| rule.id.clone());
            let expires =
                |rule: &Rule| rule.noncurrent.is_some() || matches!(rule.expiration, Some(Expiration::Days(_)));
            let mut is_destructive = drops_any(&old, &new);
            if new.iter().any(|rule| rule.enabled && expires(rule) && !old.contains(rule)) {
                description.push_str(" (objects will expire, including existing ones)");
                is_destructive |= self.current.buckets.contains_key(name);
            }
            self.push(&format!("{path}.lifecycle"), description, call("lifecycle", document))
                .destructive_if(is_destructive);
        }
    }

    fn bucket_policy(&mut self, name: &str, path: &str, wanted: &Bucket, old: &BucketState) -> Result<()> {
        let setting = format!("{path}.{}", if wanted.policy.is_some() { "policy" } else { "public_read" });
        let mut new = wanted.policy.clone().or_else(|| old.policy.clone());
        if let Some(is_wanted) = wanted.public_read {
            new = public_read::set(new.as_deref(), name, is_wanted)
                .context("the bucket's policy is not a JSON object")?;
            ensure!(
                is_wanted || !new.as_deref().is_some_and(bucket_policy::allows_public_reads),
                "{path}.public_read: it is false, but another statement of the bucket's policy allows public reads; \
                 remove that statement, or this setting"
            );
        }
        let is_same = match (&old.policy, &new) {
            (Some(old), Some(new)) => is_same_json(old, new),
            (old, new) => old == new,
        };
        if is_same {
            if old.denied.is_empty() {
                self.block(name, path, old.block, wanted.block);
            }
            return Ok(());
        }
        let is_new_public = new.as_deref().is_some_and(bucket_policy::is_public_policy);
        // A policy that locks the caller out may deny changing the block too. A private one can safely go first.
        let block = wanted.block.filter(|_| old.denied.is_empty() || is_new_public);
        let interim = block.map(|block| public_access::during_change(old.block, block, is_new_public));
        let call = match new {
            None => Call::s3(Method::DELETE, name, "policy"),
            Some(text) => {
                let policy = bucket_policy::validate(&text, name).map_err(|fault| anyhow!("{setting}: {fault}"))?;
                let is_restricted = old.block.restrict_public_buckets && wanted.public_read == Some(true);
                ensure!(
                    block.is_some() || !(is_restricted || old.block.block_public_policy && is_public(&policy)),
                    "{setting}: the bucket's public access block forbids a public policy; remove the block first"
                );
                Call::s3(Method::PUT, name, "policy").with_body(text)
            }
        };
        let description = match (&wanted.policy, wanted.public_read) {
            (Some(_), Some(true)) => "set the bucket policy, and let everyone read objects",
            (Some(_), _) => "set the bucket policy",
            (None, Some(true)) => "let everyone read objects",
            (None, _) => "stop public reads",
        };
        self.block(name, path, old.block, interim);
        self.push(&setting, description, call).destructive_if(old.policy.is_some());
        self.block(name, path, interim.unwrap_or(old.block), block);
        Ok(())
    }

    fn block(&mut self, name: &str, path: &str, old: PublicAccessBlock, new: Option<PublicAccessBlock>) {
        if let Some(new) = new.filter(|new| *new != old) {
            let description = transition(None, public_access::quote(new), |text| text);
            self.push(&format!("{path}.public_access_block"), description, public_access::call(name, new))
                .destructive_if(old != PublicAccessBlock::default());
        }
    }
}

/// Returns the names to add (true) and to remove (false). Additions come first, so that access that both sets give is
/// not interrupted, unless the set would then exceed `max`.
fn differences<'a>(old: &'a BTreeSet<String>, new: Option<&'a BTreeSet<String>>, max: usize) -> Vec<(&'a str, bool)> {
    let Some(new) = new else { return Vec::new() };
    let added = new.difference(old).map(|name| (name.as_str(), true));
    let removed = old.difference(new).map(|name| (name.as_str(), false));
    if old.union(new).count() <= max { added.chain(removed).collect() } else { removed.chain(added).collect() }
}

fn drops_any<T: PartialEq>(old: &[T], new: &[T]) -> bool {
    old.iter().any(|rule| !new.contains(rule))
}

fn transition<T>(old: Option<T>, new: Option<T>, show: impl Fn(T) -> String) -> String {
    match (old.map(&show), new.map(&show)) {
        (Some(old), Some(new)) => format!("change {old} to {new}"),
        (None, Some(new)) => format!("set to {new}"),
        (_, None) => "remove".to_owned(),
    }
}

/// Describes how two different lists of rules differ. `label` identifies a rule.
fn list_changes<T: PartialEq>(old: &[T], new: &[T], label: impl Fn(&T) -> String) -> String {
    let labels = |list: &[T]| list.iter().map(&label).collect::<BTreeSet<_>>();
    let (old_labels, new_labels) = (labels(old), labels(new));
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
