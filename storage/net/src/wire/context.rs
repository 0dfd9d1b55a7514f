//! The signed context of every internal request: the sender's cluster, its generation (which `cairn recover` runs it
//! knows of), and the incarnations of the sending and receiving disks. A disk gets a new incarnation each time it is
//! opened. A sender whose context is out of date is rejected, and told why.

use cairn_storage_base::types::{
    ClusterGeneration, ClusterId, DiskId, GenerationRelation, GenerationStamp, Incarnation,
};
use serde::{Deserialize, Serialize};

use super::message::{WireMessageError, decode, encode};

/// The sender's cluster and generation (history of recoveries), and the disks that a request involves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RpcContext {
    /// The sender's cluster and generation, or `None` for a process that is still looking for a cluster.
    pub cluster: Option<(ClusterId, GenerationStamp)>,
    /// The sending disk, if any.
    pub from: Option<(DiskId, Incarnation)>,
    /// The destination disk, with its latest incarnation known to the sender.
    pub to: Option<(DiskId, Incarnation)>,
}

impl RpcContext {
    /// Encodes the context for a header.
    pub(super) fn to_header_value(self) -> String {
        encode(&self).map(hex::encode).unwrap_or_default()
    }

    pub(super) fn from_header_value(text: &str) -> Result<Self, WireMessageError> {
        decode(&hex::decode(text).map_err(|_| WireMessageError::Malformed)?)
    }

    /// Checks that the sender belongs to this process's cluster, and knows of the same `cairn recover` runs.
    ///
    /// # Errors
    /// See [`StaleContextError`].
    pub fn check_cluster(&self, cluster: ClusterId, generation: &ClusterGeneration) -> Result<(), StaleContextError> {
        match self.cluster {
            Some((other, stamp)) if other == cluster => {
                StaleContextError::require_same_generation(generation.compare_stamp(stamp))
            }
            _ => Err(StaleContextError::OtherCluster),
        }
    }
}

/// Why a request is rejected because of its context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StaleContextError {
    #[error("the sender belongs to another cluster, or has not joined one yet")]
    OtherCluster,
    #[error("the sender has not yet learned that the cluster was recovered without it")]
    Older,
    #[error("the receiver has not yet learned that the cluster was recovered")]
    Newer,
    #[error(
        "the two nodes were recovered separately and now form two clusters; choose one to abandon and empty its \
         directories"
    )]
    Foreign,
    #[error("disk {0} is a stale copy: the cluster has seen a newer state of this disk")]
    OldDisk(DiskId),
    #[error("disk {0} was removed from the cluster")]
    Removed(DiskId),
    #[error("disk {0} was reopened, and no heartbeat has announced that yet")]
    UnknownLife(DiskId),
}

impl StaleContextError {
    /// Checks that the sender's generation is the same as the receiver's, given the `relation` between them.
    ///
    /// # Errors
    /// The relation is not [`GenerationRelation::Same`].
    pub fn require_same_generation(relation: GenerationRelation) -> Result<(), Self> {
        match relation {
            GenerationRelation::Same => Ok(()),
            GenerationRelation::Older => Err(Self::Older),
            GenerationRelation::Newer => Err(Self::Newer),
            GenerationRelation::Foreign => Err(Self::Foreign),
        }
    }

    /// Returns the error code for [`super::message::ERROR_HEADER`].
    pub fn code(self) -> &'static str {
        match self {
            Self::OtherCluster => "other-cluster",
            Self::Older => OLDER_GENERATION_CODE,
            Self::Newer => "newer-generation",
            Self::Foreign => "foreign-generation",
            Self::OldDisk(_) => "old-disk",
            Self::Removed(_) => "removed-disk",
            Self::UnknownLife(_) => "unknown-disk",
        }
    }
}

/// The error code that tells the sender that it has missed a cluster recovery, so the responding node has a newer
/// cluster map.
pub const OLDER_GENERATION_CODE: &str = "older-generation";

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::{Epoch, RecoveryEvent};

    use super::*;

    #[test]
    fn a_sender_that_missed_a_recovery_is_rejected() {
        let first = ClusterGeneration::default();
        let second = first.with_recovery(RecoveryEvent { id: 5, last: Epoch(1), first: Epoch(9) });
        let cluster = ClusterId([1; 16]);
        let context_of = |generation: &ClusterGeneration| RpcContext {
            cluster: Some((cluster, generation.stamp())),
            ..RpcContext::default()
        };
        assert_eq!(RpcContext::from_header_value(&context_of(&second).to_header_value()), Ok(context_of(&second)));
        assert_eq!(context_of(&second).check_cluster(cluster, &second), Ok(()));
        assert_eq!(context_of(&first).check_cluster(cluster, &second), Err(StaleContextError::Older));
        assert_eq!(context_of(&second).check_cluster(cluster, &first), Err(StaleContextError::Newer));
        let diverged = first.with_recovery(RecoveryEvent { id: 6, last: Epoch(1), first: Epoch(9) });
        assert_eq!(context_of(&diverged).check_cluster(cluster, &second), Err(StaleContextError::Foreign));
        assert_eq!(
            context_of(&second).check_cluster(ClusterId([2; 16]), &second),
            Err(StaleContextError::OtherCluster)
        );
        assert_eq!(RpcContext::default().check_cluster(cluster, &second), Err(StaleContextError::OtherCluster));
    }
}
