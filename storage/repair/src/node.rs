//! The trait through which maintenance tasks reach their node and the cluster.

use std::sync::Arc;

use cairn_storage_api::client::{Client, DiskError, RepairService};
use cairn_storage_base::types::{ChunkId, DiskId, Epoch, GroupId, SpacePressure};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::limiter::RepairLimiter;

/// The maintenance tasks' interface to the cluster.
pub trait MaintenanceNode: Send + Sync + 'static {
    fn client(&self) -> &Client;

    /// Returns a disk of any node, if the disk is up.
    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>>;

    /// Whether a disk has space for the repair of a piece of `len` bytes, as far as this node knows. Some space above the
    /// reserve is left to clients; see [`cairn_storage_api::cluster::space::WritePurpose`].
    fn has_room(&self, id: DiskId, len: u32) -> bool;

    /// Like [`MaintenanceNode::has_room`], with the stricter limit for moves.
    fn has_space_for_move(&self, id: DiskId, len: u32) -> bool {
        self.has_room(id, len)
    }

    /// Returns the free bytes below which a disk of `capacity` bytes refuses new data.
    fn reserve(&self, _capacity: u64) -> u64 {
        0
    }

    /// Deletes a chunk from a local disk to which it is no longer assigned, after all its assigned disks have confirmed
    /// their copies under the cluster map of `epoch`. Returns whether the chunk was deleted.
    fn release(&self, disk: DiskId, chunk: ChunkId, epoch: Epoch) -> BoxFuture<'_, Result<bool, DiskError>>;

    /// Records the result of a local disk's scan. `misplaced` counts the chunks that belong on other disks. If no copy
    /// was missing or misplaced, `settled_at_change` is the value of [`MaintenanceNode::generation`] for which that holds.
    fn set_checked(&self, disk: DiskId, misplaced: u64, settled_at_change: Option<u64>);

    /// Whether a replica in this process leads the Raft group. Tasks that run once per group run on its leader.
    fn leads(&self, group: GroupId) -> bool;

    /// Whether this process leads the Raft group, and knows that every voter has stored its log up to `index`.
    fn is_stored_by_all_voters(&self, _group: GroupId, _index: u64) -> bool {
        false
    }
    /// Whether this process leads the Raft group, and knows that `cairn recover` cannot undo its log up to `index`:
    /// every voter has stored either the entries or a recovery floor.
    fn survives_recovery(&self, group: GroupId, index: u64) -> bool {
        self.is_stored_by_all_voters(group, index)
    }
    /// Requests a recovery floor from the voters that have no space for the log up to `index`. Does not wait for them.
    fn request_recovery_floors(&self, _group: GroupId, _index: u64) {}

    /// Returns this node's cached copy of the space pressure (whether a disk is nearly full) that the root group last
    /// reported.
    fn pressure(&self) -> &Mutex<SpacePressure>;

    /// This node's repair rate limiter.
    fn pace(&self) -> &RepairLimiter;

    /// A counter that increases whenever a disk goes up or down, or chunk placement changes.
    fn generation(&self) -> u64;
}
