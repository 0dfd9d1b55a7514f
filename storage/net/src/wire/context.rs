//! The signed context of every internal request: the sender's cluster, its generation (which `cairn recover` runs it
//! knows of), and the incarnations of the sending and receiving disks. A disk gets a new incarnation each time it is
//! opened. A sender whose context is out of date is rejected, and told why.

use cairn_storage_base::types::{ClusterId, DiskId, Generation, Incarnation, Relation, Stamp};
use serde::{Deserialize, Serialize};

use super::message::{MessageError, decode, encode};

/// The sender's cluster and generation (history of recoveries), and the disks that a request involves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    /// The sender's cluster and generation, or `None` for a process that is still looking for a cluster.
    pub cluster: Option<(ClusterId, Stamp)>,
    /// The sending disk, if any.
    pub from: Option<(DiskId, Incarnation)>,
    /// The destination disk, with its latest incarnation known to the sender.
    pub to: Option<(DiskId, Incarnation)>,
}

impl Context {
    /// Encodes the context for a header.
    pub(super) fn text(&self) -> String {
        encode(self).map(hex::encode).unwrap_or_default()
    }

    pub(super) fn parse(text: &str) -> Result<Self, MessageError> {
        decode(&hex::decode(text).map_err(|_| MessageError::Malformed)?)
    }

    /// Checks that the sender belongs to this process's cluster, and knows of the same `cairn recover` runs.
    ///
    /// # Errors
    /// See [`Stale`].
    pub fn check(&self, cluster: ClusterId, generation: &Generation) -> Result<(), Stale> {
        match self.cluster {
            Some((other, stamp)) if other == cluster => Stale::judge(generation.of_stamp(stamp)),
            _ => Err(Stale::OtherCluster),
        }
    }
}

/// Why a request is rejected because of its context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Stale {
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
    #[error("disk {0} is a stale copy: the cluster has seen a newer incarnation")]
    OldDisk(DiskId),
    #[error("disk {0} was removed from the cluster")]
    Removed(DiskId),
    #[error("disk {0} has a new incarnation that no heartbeat has announced yet")]
    UnknownLife(DiskId),
}

impl Stale {
    /// Checks that the sender's generation is the same as the receiver's, given the `relation` between them.
    ///
    /// # Errors
    /// The relation is not [`Relation::Same`].
    pub fn judge(relation: Relation) -> Result<(), Self> {
        match relation {
            Relation::Same => Ok(()),
            Relation::Older => Err(Self::Older),
            Relation::Newer => Err(Self::Newer),
            Relation::Foreign => Err(Self::Foreign),
        }
    }

    /// Returns the error code for [`super::message::ERROR_HEADER`].
    pub fn code(self) -> &'static str {
        match self {
            Self::OtherCluster => "other-cluster",
            Self::Older => OLDER,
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
pub const OLDER: &str = "older-generation";

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::{Epoch, Recovered};

    use super::*;

    #[test]
    fn a_sender_that_missed_a_recovery_is_rejected() {
        let first = Generation::default();
        let second = first.next(Recovered { id: 5, last: Epoch(1), first: Epoch(9) });
        let cluster = ClusterId([1; 16]);
        let from =
            |generation: &Generation| Context { cluster: Some((cluster, generation.stamp())), ..Context::default() };
        assert_eq!(Context::parse(&from(&second).text()), Ok(from(&second)));
        assert_eq!(from(&second).check(cluster, &second), Ok(()));
        assert_eq!(from(&first).check(cluster, &second), Err(Stale::Older));
        assert_eq!(from(&second).check(cluster, &first), Err(Stale::Newer));
        let apart = first.next(Recovered { id: 6, last: Epoch(1), first: Epoch(9) });
        assert_eq!(from(&apart).check(cluster, &second), Err(Stale::Foreign));
        assert_eq!(from(&second).check(ClusterId([2; 16]), &second), Err(Stale::OtherCluster));
        assert_eq!(Context::default().check(cluster, &second), Err(Stale::OtherCluster));
    }
}
