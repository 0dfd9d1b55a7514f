//! The replication targets that the operator has named, and the buckets that may use each.
//!
//! The targets' keys are not here: only the sender, `cairn-gateway-replication`, has them.
//!
//! A version is sent only to a target that the operator allows for its bucket, and only while the bucket's owner may
//! read it. Its destination must be [approved](ReplicationTargets::is_destination_approved), or belong to the same owner.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_gateway_admin_types::replication::{ComparisonPage, ComparisonStep};
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry};
use cairn_storage_api::meta::replication::{ReplicationAudit, ReplicationConfig, ReplicationDestination};
use cairn_storage_base::types::{BucketId, ClusterLevel, GroupId};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Another S3 store to which buckets may replicate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationTarget {
    pub name: String,
    /// The store's URL, without credentials.
    pub endpoint: String,
    /// The buckets of this cluster that may use the target: names, or prefixes that end with `*`.
    pub buckets: Vec<String>,
}

impl ReplicationTarget {
    fn allows_bucket(&self, bucket: &str) -> bool {
        self.buckets.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => bucket.starts_with(prefix),
            None => pattern == bucket,
        })
    }
}

/// The action that follows a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ComparisonMode {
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
pub enum DestinationState {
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

/// Returns the remedy for [`DestinationState::Unapproved`] in a cluster at `level`.
pub fn unapproved_remedy_text(
    source: &str,
    ReplicationDestination { target, bucket }: &ReplicationDestination,
    level: ClusterLevel,
) -> String {
    let step = match level >= ClusterLevel::V5 {
        true => format!("run `cairn replication approve {source} {target}/{bucket}` as root"),
        false => format!("add {target}={source} to --replication-allow"),
    };
    format!("If the owner of {source} may overwrite objects in {target}/{bucket}, {step}. Otherwise delete the rule.")
}

/// The operations of the admin API that need the targets' keys. The sender implements them.
pub trait DestinationComparer: Send + Sync {
    /// Compares one page of a bucket with a destination. The caller has authorized `mode`.
    fn compare<'a>(
        &'a self,
        bucket: &'a DirectoryEntry,
        step: ComparisonStep,
        mode: ComparisonMode,
    ) -> BoxFuture<'a, Result<ComparisonPage, S3Error>>;

    /// Checks the destination of `audit`, unless that was done within `max_age`. Takes less than two seconds.
    fn probe(
        &self,
        group: GroupId,
        bucket: &str,
        audit: &ReplicationAudit,
        max_age: Duration,
    ) -> BoxFuture<'_, DestinationState>;

    /// Like [`Self::probe`], but checks only that the bucket may write to the destination.
    fn probe_approval(
        &self,
        group: GroupId,
        bucket: &str,
        audit: &ReplicationAudit,
        max_age: Duration,
    ) -> BoxFuture<'_, DestinationState>;

    /// See [`ReplicationTargets::access_key`].
    fn access_key(&self, target: &str) -> Option<String>;
}

/// The configured targets, and the state that this process shares with its sender. Cheap to clone; the default has no
/// targets.
#[derive(Clone, Default)]
pub struct ReplicationTargets(Arc<ReplicationTargetsState>);

#[derive(Default)]
struct ReplicationTargetsState {
    targets: Vec<ReplicationTarget>,
    /// Weak, because the sender holds the gateway, which holds this.
    comparer: Mutex<Option<Weak<dyn DestinationComparer>>>,
    queue_notifiers: Mutex<HashMap<GroupId, Arc<Notify>>>,
    /// The latest failure of each queue that this process is sending.
    last_errors: Mutex<HashMap<(BucketId, ReplicationDestination), String>>,
}

impl std::fmt::Debug for ReplicationTargets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.all().iter().map(|target| &target.name)).finish()
    }
}

impl ReplicationTargets {
    pub fn new(targets: Vec<ReplicationTarget>) -> Self {
        Self(Arc::new(ReplicationTargetsState { targets, ..ReplicationTargetsState::default() }))
    }

    pub fn all(&self) -> &[ReplicationTarget] {
        &self.0.targets
    }

    /// Whether `target` exists and the operator lets `bucket` use it.
    pub fn allows_bucket(&self, target: &str, bucket: &str) -> bool {
        self.all().iter().any(|configured| configured.name == target && configured.allows_bucket(bucket))
    }

    /// Whether the operator lists `bucket` for `target` by its full name, which approves all destinations there. A
    /// pattern approves none, because any user can create a bucket that matches it.
    pub fn lists_bucket_by_name(&self, target: &str, bucket: &str) -> bool {
        self.all()
            .iter()
            .any(|configured| configured.name == target && configured.buckets.iter().any(|pattern| pattern == bucket))
    }

    /// Whether a destination in the stored `rules` of `bucket` is approved: the bucket is root's, the operator names it,
    /// or the rules hold root's approval.
    pub fn is_destination_approved(
        &self,
        bucket: &BucketRecord,
        is_owned_by_root: bool,
        rules: &ReplicationConfig,
        destination: &ReplicationDestination,
    ) -> bool {
        is_owned_by_root
            || self.lists_bucket_by_name(&destination.target, &bucket.name)
            || rules.is_approved((bucket.id, bucket.owner), destination)
    }

    /// Returns the names of the targets that `bucket` may use.
    pub fn names_usable_by(&self, bucket: &str) -> Vec<&str> {
        self.all().iter().filter(|target| target.allows_bucket(bucket)).map(|target| target.name.as_str()).collect()
    }

    pub fn set_comparer(&self, comparer: &Arc<dyn DestinationComparer>) {
        *self.0.comparer.lock() = Some(Arc::downgrade(comparer));
    }

    /// Returns `None` unless this process's sender is running.
    pub fn comparer(&self) -> Option<Arc<dyn DestinationComparer>> {
        self.0.comparer.lock().as_ref()?.upgrade()
    }

    /// Returns the id of the access key with which this process signs requests to `target`.
    pub fn access_key(&self, target: &str) -> Option<String> {
        self.comparer()?.access_key(target)
    }

    /// Wakes this process's sender after a command that may have queued entries in `group`.
    pub fn wake_sender(&self, group: GroupId) {
        if let Some(notifier) = self.0.queue_notifiers.lock().get(&group) {
            notifier.notify_one();
        }
    }

    /// Returns the signal that [`Self::wake_sender`] sends for `group`. It is meant for one waiter.
    pub fn queue_notifier(&self, group: GroupId) -> Arc<Notify> {
        self.0.queue_notifiers.lock().entry(group).or_default().clone()
    }

    /// Returns why sending last failed, if this process is sending that queue.
    pub fn last_error(&self, bucket: BucketId, destination: &ReplicationDestination) -> Option<String> {
        self.0.last_errors.lock().get(&(bucket, destination.clone())).cloned()
    }

    /// Sets or clears the value of [`Self::last_error`].
    pub fn set_last_error(&self, bucket: BucketId, destination: &ReplicationDestination, error: Option<String>) {
        let mut errors = self.0.last_errors.lock();
        let queue = (bucket, destination.clone());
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
        let target = |name: &str, buckets: &[&str]| ReplicationTarget {
            name: name.to_owned(),
            endpoint: String::new(),
            buckets: buckets.iter().map(|bucket| (*bucket).to_owned()).collect(),
        };
        let targets =
            ReplicationTargets::new(vec![target("a", &["photos", "logs-*"]), target("b", &["*"]), target("c", &[])]);
        assert_eq!(targets.names_usable_by("photos"), ["a", "b"]);
        assert_eq!(targets.names_usable_by("logs-1"), ["a", "b"]);
        assert_eq!(targets.names_usable_by("photos-2"), ["b"]);
        assert!(targets.allows_bucket("a", "photos"));
        assert!(
            targets.lists_bucket_by_name("a", "photos")
                && !targets.lists_bucket_by_name("a", "logs-1")
                && !targets.lists_bucket_by_name("b", "photos")
        );
        assert!(
            !targets.allows_bucket("a", "logs")
                && !targets.allows_bucket("c", "photos")
                && !targets.allows_bucket("d", "photos")
        );
        assert!(ReplicationTargets::default().names_usable_by("photos").is_empty());
    }
}
