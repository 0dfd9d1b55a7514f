//! The changes that make one site's identities and settings equal to the other's. Does no I/O.

use anyhow::{Result, ensure};
use cairn_gateway_admin_types::site::{SiteKey, SiteUser};
use cairn_gateway_protocol::bucket_settings::describe;
use cairn_storage_api::meta::record::Setting;

use super::site::State;
use crate::declare::Call;

/// The most lines in one error message.
const MAX_LINES: usize = 50;

/// A site, relative to the direction in which settings are copied.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Source,
    Destination,
}

pub(super) enum Step {
    Send(Side, Call),
    /// Copies a user, with the secret of `secret_of`. Secrets are fetched only when a step is taken.
    User {
        name: String,
        user: Box<SiteUser>,
        secret_of: Option<String>,
    },
    Key {
        name: String,
        key: SiteKey,
    },
}

impl Step {
    pub fn at_destination(call: impl Into<Call>) -> Self {
        Self::Send(Side::Destination, call.into())
    }
}

pub(super) struct Change {
    /// Such as `users.anna`.
    pub item: String,
    /// An imperative phrase, without secrets.
    pub description: String,
    /// Whether the change needs `--overwrite`.
    pub overwrites: bool,
    pub step: Step,
}

#[derive(Default)]
pub(super) struct Plan {
    /// In the order in which they must be made.
    pub changes: Vec<Change>,
    /// Differences that no change can remove, each with its remedy.
    pub problems: Vec<String>,
    /// The buckets that have a problem of their own, each with its entry in `problems`.
    pub blocked: Vec<(String, String)>,
    pub left_out: Vec<String>,
    pub warnings: Vec<String>,
    pub except: Vec<String>,
}

impl Plan {
    pub fn new(except: &[String]) -> Self {
        Self { except: except.to_vec(), ..Self::default() }
    }

    pub fn is_excepted(&self, kind: &str, name: &str) -> bool {
        self.except.iter().any(|item| item.split_once('.') == Some((kind, name)))
    }

    pub fn push(&mut self, item: &str, description: impl Into<String>, overwrites: bool, step: Step) {
        self.changes.push(Change { item: item.to_owned(), description: description.into(), overwrites, step });
    }

    /// Records a problem that concerns only `bucket`.
    pub fn block(&mut self, bucket: &str, reason: &str) {
        let problem = format!("buckets.{bucket}: {reason}");
        self.problems.push(problem.clone());
        self.blocked.push((bucket.to_owned(), problem));
    }

    /// Describes the changes that need `--overwrite`.
    pub fn overwriting(&self) -> Vec<String> {
        let overwriting = self.changes.iter().filter(|change| change.overwrites);
        overwriting.map(|change| format!("{}: {}", change.item, change.description)).collect()
    }

    /// Fails unless every change is possible and allowed.
    pub fn check(&self, may_overwrite: bool) -> Result<()> {
        ensure!(self.problems.is_empty(), "the sites cannot be made equal:{}", lines(&self.problems));
        let overwriting = self.overwriting();
        ensure!(
            may_overwrite || overwriting.is_empty(),
            "these changes need --overwrite, or --except ITEM to leave one out:{}",
            lines(&overwriting)
        );
        Ok(())
    }
}

/// Formats a list for the end of an error message.
pub(super) fn lines(all: &[String]) -> String {
    let more = (all.len() > MAX_LINES).then(|| format!("and {} more", all.len() - MAX_LINES));
    all.iter().take(MAX_LINES).chain(&more).flat_map(|line| ["\n  ", line]).collect()
}

/// Describes a change of those `parts` that differ. Returns `None` if none does.
pub(super) fn replacing<'a>(parts: impl IntoIterator<Item = (&'a str, bool)>) -> Option<String> {
    let names: Vec<_> = parts.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect();
    (!names.is_empty()).then(|| format!("replace {}", names.join(", ")))
}

/// Checks that each value of `--except` names something at one of the sites, because a typo would copy the real item.
pub(super) fn check_exceptions(except: &[String], sites: [&State; 2]) -> Result<()> {
    let is_setting = |name: &str| {
        ["owner", "quota"].contains(&name)
            || Setting::ALL.into_iter().any(|own| own != Setting::Versioning && describe(own).name == name)
    };
    for item in except {
        let exists = |State { site, buckets }: &State| match item.split_once('.') {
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
