//! Plans the copying of policies, groups, users and keys. Does no I/O.
//!
//! A key that only the destination has may have been revoked, so it is removed, and such a user is disabled. Groups and
//! policies that only the destination has stay: no copied user has them.

use cairn_gateway_admin_types::call::RawBody;
use cairn_gateway_admin_types::identities::RenameRequest;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::site::{SiteDescription, SiteRights, SiteUser};
use cairn_gateway_policy::builtin;

use super::plan::{SiteSyncPlan, SiteSyncStep, describe_replaced_parts};
use super::rules::REPLICATION_POLICY_NAME;
use super::site::SiteState;

/// Plans the changes, and returns the destination's state after them.
///
/// A user or key that the source has had since before `shared_until_ms` came from the destination. If it is missing
/// there it was revoked, and copying it back needs `--overwrite`.
pub(super) fn plan_identity_copy(
    plan: &mut SiteSyncPlan,
    from: &SiteState,
    to: &SiteState,
    shared_until_ms: u64,
) -> SiteState {
    plan.left_out.extend(from.site.left_out.iter().cloned());
    let mut planner = IdentityPlanner { plan, from: &from.site, to: to.clone(), shared_until_ms };
    planner.exclude_replication_users();
    planner.plan_user_renames();
    planner.plan_revoking_missing_identities();
    planner.plan_policies_and_groups();
    for (name, user) in &from.site.users {
        if !planner.plan.is_excepted("users", name) {
            planner.plan_user(name, user);
        }
    }
    planner.plan_keys();
    planner.to
}

/// Plans only that keys stop working at `to` if they do not work at `from`. No such change depends on another, so they
/// are safe where the full plan is not, and a later full plan builds on them.
pub(super) fn plan_revocations(plan: &mut SiteSyncPlan, from: &SiteState, to: &SiteState) {
    let mut planner = IdentityPlanner { plan, from: &from.site, to: to.clone(), shared_until_ms: 0 };
    planner.exclude_replication_users();
    let from = &from.site;
    let to = &to.site;
    let is_rotated = |key: &String| from.digests.get(key).is_some_and(|digest| to.digests.get(key) != Some(digest));
    for (name, old) in &to.users {
        if old.rights.disabled || plan.is_excepted("users", name) {
            continue;
        }
        let renamed = || from.users.values().find(|user| user.id == old.id);
        let source = from.users.get(name).filter(|user| old.has_same_immutable_fields(user)).or_else(renamed);
        let item = format!("users.{name}");
        if source.is_none_or(|user| user.rights.disabled) {
            plan.add_change(&item, "disable", true, SiteSyncStep::at_destination(routes::switch_user(name, "disable")));
        } else if old.first_key.as_ref().is_some_and(is_rotated) {
            let step = SiteSyncStep::CopyUser {
                name: name.clone(),
                user: Box::new(old.clone()),
                secret_of: old.first_key.clone(),
            };
            plan.add_change(&item, "replace secret", true, step);
        }
    }
    for (name, old) in &to.keys {
        let is_revoked = from.keys.get(name).is_none_or(|key| key.disabled) || is_rotated(name);
        if is_revoked && !(old.disabled || plan.is_excepted("keys", name) || plan.is_excepted("users", &old.user)) {
            plan.add_change(
                &format!("keys.{name}"),
                "disable",
                true,
                SiteSyncStep::at_destination(routes::switch_key(name, "disable")),
            );
        }
    }
}

/// Describes root's additional keys, the roles and the identity providers of `from`. `site_label` names `to`.
pub(super) fn describe_uncopied_items(from: &SiteState, to: &SiteState, site_label: &str) -> Vec<String> {
    let describe = |item: &String| {
        if to.site.left_out.contains(item) {
            format!("{item} is never copied; {site_label} has its own, which was not compared")
        } else if item.starts_with("keys.") {
            format!(
                "{item} is never copied, so it does not work at {site_label}; give the application its own user with \
                 `cairn key create --app NAME --bucket BUCKET`"
            )
        } else {
            format!("{item} is never copied; create it at {site_label}")
        }
    };
    from.site.left_out.iter().map(describe).collect()
}

struct IdentityPlanner<'a> {
    plan: &'a mut SiteSyncPlan,
    from: &'a SiteDescription,
    to: SiteState,
    shared_until_ms: u64,
}

impl IdentityPlanner<'_> {
    /// Leaves out a user who exists at one site only so that the other can replicate to it.
    fn exclude_replication_users(&mut self) {
        let uses = |site: &SiteDescription, key: &str| site.targets.values().any(|target| target.access_key == key);
        for (sender, receiver, is_forward) in [(self.from, &self.to.site, true), (&self.to.site, self.from, false)] {
            for key in sender.targets.values().map(|target| &target.access_key) {
                let is_shared = sender.key_owner(key).is_some() || !is_forward && uses(receiver, key);
                if let Some(user) =
                    receiver.key_owner(key).filter(|user| !is_shared && !self.plan.is_excepted("users", user))
                {
                    self.plan.exceptions.push(format!("users.{user}"));
                    self.plan.left_out.push(format!("users.{user} (one site's own replication user)"));
                }
            }
        }
    }

    fn plan_user_renames(&mut self) {
        for (name, user) in &self.from.users {
            let users = &mut self.to.site.users;
            if users.contains_key(name) || self.plan.is_excepted("users", name) {
                continue;
            }
            let old =
                users.iter().find(|(old, candidate)| candidate.id == user.id && !self.plan.is_excepted("users", old));
            let Some((old, moved)) = old.map(|(old, _)| old.clone()).and_then(|old| users.remove_entry(&old)) else {
                continue;
            };
            users.insert(name.clone(), moved);
            let owners = self.to.buckets.values_mut().map(|bucket| &mut bucket.copy.owner);
            let references = self.to.site.keys.values_mut().map(|key| &mut key.user).chain(owners);
            references.filter(|user| **user == old).for_each(|user| user.clone_from(name));
            let call = routes::rename_user(&old, &RenameRequest { name: Some(name.clone()), path: None });
            self.plan.add_change(
                &format!("users.{old}"),
                format!("rename to {name}"),
                true,
                SiteSyncStep::at_destination(call),
            );
        }
    }

    fn plan_revoking_missing_identities(&mut self) {
        let plan = &mut *self.plan;
        let from = self.from;
        let to = &mut self.to.site;
        for (name, user) in &to.users {
            if !(from.users.contains_key(name) || user.rights.disabled || plan.is_excepted("users", name)) {
                let step = SiteSyncStep::at_destination(routes::switch_user(name, "disable"));
                plan.add_change(
                    &format!("users.{name}"),
                    "disable, because the other site does not have it",
                    true,
                    step,
                );
            }
        }
        to.keys.retain(|name, key| {
            let is_current = from.key_owner(name).map_or(!from.users.contains_key(&key.user), |user| *user == key.user);
            let stays = is_current || plan.is_excepted("keys", name) || plan.is_excepted("users", &key.user);
            if !stays {
                let description = format!("remove, because {} does not have it at the other site", key.user);
                plan.add_change(
                    &format!("keys.{name}"),
                    description,
                    true,
                    SiteSyncStep::at_destination(routes::remove_key(name)),
                );
            }
            stays
        });
    }

    fn plan_policies_and_groups(&mut self) {
        for (name, text) in &self.from.policies {
            let item = format!("policies.{name}");
            let old = self.to.site.policies.get(name);
            if old == Some(text) || self.plan.is_excepted("policies", name) {
                continue;
            }
            if old.is_none() && builtin::find_builtin_policy(name).is_some() {
                self.plan.problems.push(format!("{item}: a policy of this name is now built in; use another name"));
            }
            let step = SiteSyncStep::at_destination(routes::put_policy(name, &RawBody(text.clone().into())));
            self.plan.add_change(&item, if old.is_some() { "replace document" } else { "create" }, old.is_some(), step);
            self.to.site.policies.insert(name.clone(), text.clone());
        }
        for (name, group) in &self.from.groups {
            let item = format!("groups.{name}");
            let old = self.to.site.groups.get(name);
            let description =
                old.map_or_else(|| Some("create".to_owned()), |old| describe_replaced_parts(diff_rights(old, group)));
            if let Some(description) = description.filter(|_| !self.plan.is_excepted("groups", name)) {
                self.plan.add_change(
                    &item,
                    description,
                    old.is_some(),
                    SiteSyncStep::at_destination(routes::copy_group(name, group)),
                );
                self.note_missing_policies(&item, group);
                self.to.site.groups.insert(name.clone(), group.clone());
            }
        }
    }

    fn note_missing_policies(&mut self, item: &str, rights: &SiteRights) {
        let is_missing =
            |name: &&String| self.from.policies.contains_key(*name) && !self.to.site.policies.contains_key(*name);
        let missing = rights.policies.iter().filter(is_missing);
        self.plan.problems.extend(missing.map(|name| format!("{item}: it needs policies.{name}, which is left out")));
    }

    fn plan_user(&mut self, name: &str, user: &SiteUser) {
        let item = format!("users.{name}");
        if self.to.site.users.get(name).is_some_and(|old| !old.has_same_immutable_fields(user)) {
            self.plan_namesake_removal(&item, name);
        }
        let old = self.to.site.users.get(name);
        let mut user = user.clone();
        user.rights.inline.remove(REPLICATION_POLICY_NAME);
        user.rights.inline.extend(
            old.and_then(|old| old.rights.inline.get(REPLICATION_POLICY_NAME))
                .map(|text| (REPLICATION_POLICY_NAME.to_owned(), text.clone())),
        );
        let secret_of = user.first_key.clone().filter(|key| old.is_none() || self.has_different_secret(key));
        let (description, overwrites) = match old {
            None => self.describe_creation(user.created_ms, user.rights.disabled),
            Some(old) => {
                let other_parts = [
                    ("groups", old.groups != user.groups),
                    ("tags", old.tags != user.tags),
                    ("secret", secret_of.is_some()),
                ];
                let Some(description) =
                    describe_replaced_parts(diff_rights(&old.rights, &user.rights).into_iter().chain(other_parts))
                else {
                    return;
                };
                (description, true)
            }
        };
        if let Some((other, _)) = self.to.site.users.iter().find(|(_, other)| old.is_none() && other.id == user.id) {
            self.plan.problems.push(format!("{item}: the other site has this user as {other}; rename it there"));
        }
        self.note_missing_policies(&item, &user.rights);
        let missing = user.groups.iter().filter(|group| !self.to.site.groups.contains_key(*group));
        self.plan.problems.extend(missing.map(|group| format!("{item}: it needs groups.{group}, which is left out")));
        if let Some(key) = &secret_of {
            self.note_key_problems(&item, key, name);
        }
        self.to.site.users.insert(name.to_owned(), user.clone());
        self.plan.add_change(
            &item,
            description,
            overwrites,
            SiteSyncStep::CopyUser { name: name.to_owned(), user: Box::new(user), secret_of },
        );
    }

    /// Removes a different user of the same name, whose first key would otherwise stay valid.
    fn plan_namesake_removal(&mut self, item: &str, name: &str) {
        if let Some((bucket, _)) = self.to.buckets.iter().find(|(_, bucket)| bucket.copy.owner == name) {
            self.plan.problems.push(format!(
                "{item}: a different user of this name owns {bucket} at the other site; rename that user, or pass --except {item}"
            ));
        }
        self.plan.add_change(
            item,
            "remove a different user of this name",
            true,
            SiteSyncStep::at_destination(routes::remove_user(name)),
        );
        self.to.site.users.remove(name);
        self.to.site.keys.retain(|_, key| key.user != name);
    }

    fn plan_keys(&mut self) {
        for (name, key) in &self.from.keys {
            if self.plan.is_excepted("keys", name) || self.plan.is_excepted("users", &key.user) {
                continue;
            }
            let is_user_disabled = self.from.users.get(&key.user).is_some_and(|user| user.rights.disabled);
            let (description, overwrites) = match self.to.site.keys.get(name) {
                None => self.describe_creation(key.created_ms, key.disabled || is_user_disabled),
                Some(old) => {
                    let parts = [
                        ("user", old.user != key.user),
                        (status_change_label(key.disabled), old.disabled != key.disabled),
                        ("secret", self.has_different_secret(name)),
                        ("expiry", old.expires_ms != key.expires_ms),
                        ("policy", old.policy != key.policy),
                        ("description", old.description != key.description),
                    ];
                    let Some(description) = describe_replaced_parts(parts) else { continue };
                    (description, true)
                }
            };
            let item = format!("keys.{name}");
            self.note_key_problems(&item, name, &key.user);
            self.to.site.keys.insert(name.clone(), key.clone());
            self.plan.add_change(
                &item,
                description,
                overwrites,
                SiteSyncStep::CopyKey { name: name.clone(), key: key.clone() },
            );
        }
    }

    /// Describes the creation of a user or key, and returns whether it needs `--overwrite`.
    fn describe_creation(&self, created_ms: u64, is_disabled: bool) -> (String, bool) {
        let was_revoked = created_ms < self.shared_until_ms && !is_disabled;
        let revoked_warning = "create, although it is older than the failover and may have been revoked at the primary";
        (if was_revoked { revoked_warning } else { "create" }.to_owned(), was_revoked)
    }

    fn has_different_secret(&self, key: &str) -> bool {
        self.from.digests.get(key).is_none_or(|digest| self.to.site.digests.get(key) != Some(digest))
    }

    fn note_key_problems(&mut self, item: &str, key: &str, user: &str) {
        if !self.from.digests.contains_key(key) {
            self.plan
                .problems
                .push(format!("{item}: the secret of {key} cannot be decrypted; give the key a new secret"));
        }
        let owner =
            self.to.site.key_owner(key).map(String::as_str).or(self.to.site.root_keys.contains(key).then_some("root"));
        if let Some(owner) = owner.filter(|owner| *owner != user) {
            self.plan.problems.push(format!(
                "{item}: {key} belongs to {owner} at the other site; remove it there, or pass --except {item}"
            ));
        }
    }
}

fn diff_rights(old: &SiteRights, new: &SiteRights) -> [(&'static str, bool); 4] {
    let SiteRights { path, disabled, policies, inline } = new;
    [
        (status_change_label(*disabled), old.disabled != *disabled),
        ("policies", old.policies != *policies),
        ("inline policies", old.inline != *inline),
        ("path", old.path != *path),
    ]
}

fn status_change_label(is_disabled: bool) -> &'static str {
    if is_disabled { "status (disable)" } else { "status (enable)" }
}
