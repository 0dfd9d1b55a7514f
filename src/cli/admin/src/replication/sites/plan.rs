//! The changes that make one site's identities and settings equal to the other's. Does no I/O.

use anyhow::{Result, ensure};
use cairn_gateway_admin_types::site::{SiteKey, SiteUser};
use cairn_gateway_protocol::bucket_settings::setting_name_and_subresource;
use cairn_storage_api::meta::record::BucketSetting;

use super::site::SiteState;
use crate::declare::UnsignedRequest;

/// The most lines in one error message.
const MAX_ERROR_LINES: usize = 50;

/// A site, relative to the direction in which settings are copied.
#[derive(Clone, Copy)]
pub(super) enum SiteSide {
    Source,
    Destination,
}

pub(super) enum SiteSyncStep {
    Send(SiteSide, UnsignedRequest),
    /// Copies a user, with the secret of `secret_of`. Secrets are fetched only when a step is taken.
    CopyUser {
        name: String,
        user: Box<SiteUser>,
        secret_of: Option<String>,
    },
    CopyKey {
        name: String,
        key: SiteKey,
    },
}

impl SiteSyncStep {
    pub fn at_destination(call: impl Into<UnsignedRequest>) -> Self {
        Self::Send(SiteSide::Destination, call.into())
    }
}

pub(super) struct SiteChange {
    /// Such as `users.anna`.
    pub item: String,
    /// An imperative phrase, without secrets.
    pub description: String,
    /// Whether the change needs `--overwrite`.
    pub overwrites: bool,
    pub step: SiteSyncStep,
}

#[derive(Default)]
pub(super) struct SiteSyncPlan {
    /// In the order in which they must be made.
    pub changes: Vec<SiteChange>,
    /// Differences that no change can remove, each with its remedy.
    pub problems: Vec<String>,
    /// The buckets that have a problem of their own, each with its entry in `problems`.
    pub blocked_buckets: Vec<(String, String)>,
    pub left_out: Vec<String>,
    pub warnings: Vec<String>,
    pub exceptions: Vec<String>,
}

impl SiteSyncPlan {
    pub fn new(except: &[String]) -> Self {
        Self { exceptions: except.to_vec(), ..Self::default() }
    }

    pub fn is_excepted(&self, kind: &str, name: &str) -> bool {
        self.exceptions.iter().any(|item| item.split_once('.') == Some((kind, name)))
    }

    pub fn add_change(&mut self, item: &str, description: impl Into<String>, overwrites: bool, step: SiteSyncStep) {
        self.changes.push(SiteChange { item: item.to_owned(), description: description.into(), overwrites, step });
    }

    /// Records a problem that concerns only `bucket`.
    pub fn add_bucket_problem(&mut self, bucket: &str, reason: &str) {
        let problem = format!("buckets.{bucket}: {reason}");
        self.problems.push(problem.clone());
        self.blocked_buckets.push((bucket.to_owned(), problem));
    }

    /// Describes the changes that need `--overwrite`.
    pub fn describe_overwrites(&self) -> Vec<String> {
        let overwriting = self.changes.iter().filter(|change| change.overwrites);
        overwriting.map(|change| format!("{}: {}", change.item, change.description)).collect()
    }

    /// Fails unless every change is possible and allowed.
    pub fn ensure_applicable(&self, may_overwrite: bool) -> Result<()> {
        ensure!(self.problems.is_empty(), "the sites cannot be made equal:{}", format_error_list(&self.problems));
        let overwriting = self.describe_overwrites();
        ensure!(
            may_overwrite || overwriting.is_empty(),
            "these changes need --overwrite, or --except ITEM to leave one out:{}",
            format_error_list(&overwriting)
        );
        Ok(())
    }
}

/// Formats a list for the end of an error message.
pub(super) fn format_error_list(items: &[String]) -> String {
    let more = (items.len() > MAX_ERROR_LINES).then(|| format!("and {} more", items.len() - MAX_ERROR_LINES));
    items.iter().take(MAX_ERROR_LINES).chain(&more).flat_map(|line| ["\n  ", line]).collect()
}

/// Describes a change of those `parts` that differ. Returns `None` if none does.
pub(super) fn describe_replaced_parts<'a>(parts: impl IntoIterator<Item = (&'a str, bool)>) -> Option<String> {
    let names: Vec<_> = parts.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect();
    (!names.is_empty()).then(|| format!("replace {}", names.join(", ")))
}

/// Checks that each value of `--except` names something at one of the sites, because a typo would copy the real item.
pub(super) fn check_except_items_exist(except: &[String], sites: [&SiteState; 2]) -> Result<()> {
    let is_setting = |name: &str| {
        ["owner", "quota"].contains(&name)
            || BucketSetting::ALL
                .into_iter()
                .any(|known| known != BucketSetting::Versioning && setting_name_and_subresource(known).name == name)
    };
    for item in except {
        let exists = |SiteState { site, buckets }: &SiteState| match item.split_once('.') {
            Some(("users", name)) => site.users.contains_key(name),
            Some(("keys", name)) => site.keys.contains_key(name),
            Some(("groups", name)) => site.groups.contains_key(name),
            Some(("policies", name)) => site.policies.contains_key(name),
            Some(("buckets", name)) => {
                buckets.contains_key(name)
                    || name
                        .rsplit_once('.')
                        .is_some_and(|(name, setting)| buckets.contains_key(name) && is_setting(setting))
            }
            _ => false,
        };
        ensure!(
            sites.into_iter().any(exists),
            "--except {item} matches nothing at either site; expected users.NAME, keys.ID (of an additional key), \
             groups.NAME, policies.NAME, buckets.NAME or buckets.NAME.SETTING"
        );
    }
    Ok(())
}
