//! The replication targets that the operator has named, and the buckets that may use each.
//!
//! The targets' keys are not here: only the sender, `cairn-gateway-replication`, has them.
//!
//! A version is sent only to a target that the operator allows for its bucket, and only while the bucket's owner may
//! read it. Its destination must be [approved](Targets::approves), or belong to the same owner.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_gateway_admin_types::replication::{ComparisonPage, ComparisonStep};
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry};
use cairn_storage_api::meta::replication::{Audit, Configuration, Destination};
use cairn_storage_base::types::{BucketId, GroupId, Level};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Another S3 store to which buckets may replicate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub name: String,
    /// The store's URL, without credentials.
    pub endpoint: String,
    /// The buckets of this cluster that may use the target: names, or prefixes that end with `*`.
    pub buckets: Vec<String>,
}

impl Target {
    fn allows(&self, bucket: &str) -> bool {
        self.buckets.iter().any(|listed| match listed.strip_suffix('*') {
            Some(prefix) => bucket.starts_with(prefix),
            None => listed == bucket,
        })
    }
}

/// The action that follows a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    DryRun,
    /// Records it.
    Verify,
    /// Also queues what the destination lacks, and with `overwrite` replaces what is newer or extra there.
    Resync {
        overwrite: bool,
    },
}

/// The result of a quick check of a destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TargetState {
    /// Nothing suggests that it has lost objects.
    Plausible,
    /// The first check has not finished.
    Unchecked,
    Failing(String),
    NoBucket,
    /// It has a new site id.
    Replaced,
    /// It lacks an object that it had.
    Emptied,
    /// It is not approved, and the target does not prove that it belongs to the source's owner.
    Unapproved,
}

/// Returns the remedy for [`TargetState::Unapproved`] in a cluster at `level`.
pub fn approval_remedy(source: &str, Destination { target, bucket }: &Destination, level: Level) -> String {
    let step = match level >= Level::V5 {
        true => format!("run `cairn replication approve {source} {target}/{bucket}` as root"),
        false => format!("add {target}={source} to --replication-allow"),
    };
    format!("If the owner of {source} may overwrite objects in {target}/{bucket}, {step}. Otherwise delete the rule.")
}

/// The operations of the admin API that need the targets' keys. The sender implements them.
pub trait Comparer: Send + Sync {
    /// Compares one page of a bucket with a destination. The caller has authorized `mode`.
    fn compare<'a>(
        &'a self,
        bucket: &'a DirectoryEntry,
        step: ComparisonStep,
        mode: Mode,
    ) -> BoxFuture<'a, Result<ComparisonPage, S3Error>>;

    /// Checks the destination of `audit`, unless that was done within `max_age`. Takes less than two seconds.
    fn probe(&self, group: GroupId, bucket: &str, audit: &Audit, max_age: Duration) -> BoxFuture<'_, TargetState>;

    /// Like [`Self::probe`], but checks only that the bucket may write to the destination.
    fn probe_approval(
        &self,
        group: GroupId,
        bucket: &str,
        audit: &Audit,
        max_age: Duration,
    ) -> BoxFuture<'_, TargetState>;

    /// See [`Targets::access_key`].
    fn access_key(&self, target: &str) -> Option<String>;
}

/// The configured targets, and the state that this process shares with its sender. Cheap to clone; the default has no
/// targets.
#[derive(Clone, Default)]
pub struct Targets(Arc<Inner>);

#[derive(Default)]
struct Inner {
    targets: Vec<Target>,
    /// Weak, because the sender holds the gateway, which holds this.
    comparer: Mutex<Option<Weak<dyn Comparer>>>,
    signals: Mutex<HashMap<GroupId, Arc<Notify>>>,
    /// The latest failure of each queue that this process is sending.
    errors: Mutex<HashMap<(BucketId, Destination), String>>,
}

impl std::fmt::Debug for Targets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.all().iter().map(|target| &target.name)).finish()
    }
}

impl Targets {
    pub fn new(targets: Vec<Target>) -> Self {
        Self(Arc::new(Inner { targets, ..Inner::default() }))
    }

    pub fn all(&self) -> &[Target] {
        &self.0.targets
    }

    /// Whether `target` exists and the operator lets `bucket` use it.
    pub fn allows(&self, target: &str, bucket: &str) -> bool {
        self.all().iter().any(|own| own.name == target && own.allows(bucket))
    }

    /// Whether the operator lists `bucket` for `target` by its full name, which approves all destinations there. A
    /// pattern approves none, because any user can create a bucket that matches it.
    pub fn names(&self, target: &str, bucket: &str) -> bool {
        self.all().iter().any(|own| own.name == target && own.buckets.iter().any(|listed| listed == bucket))
    }

    /// Whether a destination in the stored `rules` of `bucket` is approved: the bucket is root's, the operator names it,
    /// or the rules hold root's approval.
    pub fn approves(&self, bucket: &BucketRecord, is_roots: bool, rules: &Configuration, to: &Destination) -> bool {
        is_roots || self.names(&to.target, &bucket.name) || rules.is_approved((bucket.id, bucket.owner), to)
    }

    /// Returns the names of the targets that `bucket` may use.
    pub fn usable_by(&self, bucket: &str) -> Vec<&str> {
        self.all().iter().filter(|target| target.allows(bucket)).map(|target| target.name.as_str()).collect()
    }

    pub fn set_comparer(&self, comparer: &Arc<dyn Comparer>) {
        *self.0.comparer.lock() = Some(Arc::downgrade(comparer));
    }

    /// Returns `None` unless this process's sender is running.
    pub fn comparer(&self) -> Option<Arc<dyn Comparer>> {
        self.0.comparer.lock().as_ref()?.upgrade()
    }

    /// Returns the id of the access key with which this process signs requests to `target`.
    pub fn access_key(&self, target: &str) -> Option<String> {
        self.comparer()?.access_key(target)
    }

    /// Wakes this process's sender after a command that may have queued entries in `group`.
    pub fn wake(&self, group: GroupId) {
        if let Some(signal) = self.0.signals.lock().get(&group) {
            signal.notify_one();
        }
    }

    /// Returns the signal that [`Self::wake`] sends for `group`. It is meant for one waiter.
    pub fn signal(&self, group: GroupId) -> Arc<Notify> {
        self.0.signals.lock().entry(group).or_default().clone()
    }

    /// Returns why sending last failed, if this process is sending that queue.
    pub fn last_error(&self, bucket: BucketId, destination: &Destination) -> Option<String> {
        self.0.errors.lock().get(&(bucket, destination.clone())).cloned()
    }

    /// Sets or clears the value of [`Self::last_error`].
    pub fn set_last_error(&self, bucket: BucketId, destination: &Destination, error: Option<String>) {
        let (mut errors, queue) = (self.0.errors.lock(), (bucket, destination.clone()));
        match error {
            Some(error) => errors.insert(queue, error),
            None => errors.remove(&queue),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_may_use_only_the_targets_that_list_it() {
        let target = |name: &str, buckets: &[&str]| Target {
            name: name.to_owned(),
            endpoint: String::new(),
            buckets: buckets.iter().map(|bucket| (*bucket).to_owned()).collect(),
        };
        let targets = Targets::new(vec![target("a", &["photos", "logs-*"]), target("b", &["*"]), target("c", &[])]);
        assert_eq!(targets.usable_by("photos"), ["a", "b"]);
        assert_eq!(targets.usable_by("logs-1"), ["a", "b"]);
        assert_eq!(targets.usable_by("photos-2"), ["b"]);
        assert!(targets.allows("a", "photos"));
        assert!(targets.names("a", "photos") && !targets.names("a", "logs-1") && !targets.names("b", "photos"));
        assert!(!targets.allows("a", "logs") && !targets.allows("c", "photos") && !targets.allows("d", "photos"));
        assert!(Targets::default().usable_by("photos").is_empty());
    }
}
