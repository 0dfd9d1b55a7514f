//! Reports the master keys that stored secrets need, and that this process lacks. Every sealed secret records the id of
//! its master key, a fingerprint that reveals nothing about it.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::cluster::diagnosis::ClusterProblem;
use cairn_storage_base::types::{BucketId, GroupId};
use parking_lot::MutexGuard;

use super::Gateway;

const ADD_KEY_REMEDY: &str = "Restart it with the cluster's master key in CAIRN_MASTER_KEY, --master-key-file or \
    --master-key-command. If the cluster had none, restart all processes with its previous CAIRN_CLUSTER_SECRET, which a \
    server keeps in DIR/cluster-secret.";

/// The progress of checking the buckets' keys. A process's master keys never change, so a key that it can decrypt is
/// checked again only after a request has failed on it.
#[derive(Default)]
pub struct BucketKeyCheck {
    /// The groups whose buckets have been listed.
    pub listed: BTreeSet<GroupId>,
    pub unchecked: BTreeSet<(GroupId, BucketId)>,
    /// The buckets whose keys cannot be decrypted, with the id of the master key.
    pub locked: BTreeMap<(GroupId, BucketId), String>,
}

/// How many buckets and access keys need one missing master key.
#[derive(Default)]
struct LockedCounts {
    buckets: usize,
    access_keys: usize,
}

impl Gateway {
    pub fn lock_bucket_key_check(&self) -> MutexGuard<'_, BucketKeyCheck> {
        self.0.bucket_key_check.lock()
    }

    /// Returns a problem for the cluster status if this process lacks the master key of every user's secret. Returns
    /// `None` until the users are loaded.
    pub fn all_master_keys_missing_problem(&self) -> Option<ClusterProblem> {
        self.lacks_all_user_master_keys().then(|| {
            let ids = Vec::from_iter(BTreeSet::from_iter(self.0.users.missing_master_keys())).join(", ");
            let cause = format!(
                "The users' secrets are sealed under a master key that this process lacks, so signed requests fail. Its \
                 id is {ids}."
            );
            ClusterProblem::new("master-key", cause, ADD_KEY_REMEDY)
        })
    }

    /// Returns a problem for each master key that some secrets need, unless [`Self::all_master_keys_missing_problem`] applies.
    pub fn missing_master_key_problems(&self) -> Vec<ClusterProblem> {
        if self.lacks_all_user_master_keys() {
            return Vec::new();
        }
        let mut counts: BTreeMap<String, LockedCounts> = BTreeMap::new();
        self.lock_bucket_key_check().locked.values().for_each(|id| counts.entry(id.clone()).or_default().buckets += 1);
        self.0.users.missing_master_keys().into_iter().for_each(|id| counts.entry(id).or_default().access_keys += 1);
        let problems = counts.into_iter().map(|(id, LockedCounts { buckets, access_keys })| {
            ClusterProblem::new(
                "master-key-missing",
                format!(
                    "This process lacks the master key with id {id}, so requests that need it fail (encrypted buckets: \
                     {buckets}; access keys: {access_keys})."
                ),
                format!("{ADD_KEY_REMEDY} Otherwise see docs/guide/encryption.md#if-the-master-key-is-lost."),
            )
        });
        problems.collect()
    }
}
