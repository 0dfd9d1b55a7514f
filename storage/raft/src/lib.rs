//! Raft consensus: the openraft adapters and the replicas of this process.
//!
//! A group is a state machine replicated across several disks. Each disk holds one replica: a log, a vote and the
//! state. This crate orders commands, makes them durable on a majority, applies them, and serves linearizable queries.
//! It does not interpret commands (see `cairn-storage-meta`) and knows nothing of addresses or HTTP: messages to other
//! processes leave through [`RaftTransport`] and arrive through [`LocalReplicas::handle_message`].
//!
//! The path of a command: `service` finds the leader; `proposer` batches the command into a log entry; openraft passes
//! the entry to `log_store` and, through `network`, to the followers; each disk's `writer` fsyncs it; and
//! `state_machine` applies it once a majority has it.
//!
//! Invariants:
//!
//! - No command is acknowledged before a majority has fsynced it.
//! - A replica never forgets a vote or an acknowledged entry: it is not started if its log or records are incomplete.
//! - No read is served from a state older than what was committed when the read began.

mod apply_gate;
mod consensus;
mod deprecated;
mod disk_db;
mod entry_limit;
mod entry_window;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod group;
mod hole;
mod lease;
mod log_cache;
mod log_store;
mod preload;
mod proposer;
mod reader;
mod replica_tasks;
mod retention;
mod round_trips;
mod settings;
mod sole_voter;
mod state_machine;
mod store;
#[cfg(test)]
mod testing;
mod transfer;

pub use consensus::AppliedResults;
pub use consensus::codec::{FormatError, ReplicaRecord};
#[allow(deprecated, reason = "a released name")]
pub use deprecated::is_corruption;
pub use disk_db::damage::{RepairPatch, classify_io_error, is_marked_damaged, rebuild_damaged_families};
pub use disk_db::salvage::SalvagedDatabase;
pub use disk_db::writer::WriterStatistics;
pub use disk_db::{DiskDb, DiskDbOpenError, DiskDbOptions};
pub use group::network::{RaftTransport, RaftTransportError};
pub use group::repair::PreparedMetadataRepair;
pub use group::replica::{ReplicaStatus, StoppedLocalReplica};
pub use group::replicas::{LocalReplicas, MembershipChangeError, ReplicaOrigin, ReplicaStartError};
pub use group::space::{ReclaimProgress, ReclaimUrgency, SpaceLevel};
pub use hole::UnreadableRange;
pub use lease::LEADER_LEASE;
pub use settings::RaftSettings;
pub use sole_voter::{
    OfflineReplicaView, SoleVoterError, fetch_log_position, is_below_recovery_floor, make_only_voter, read_replica_view,
};
pub use store::{SnapshotFrames, StateMachineFactory, StateMachineStore};
