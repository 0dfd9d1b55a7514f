//! Raft consensus for the metadata groups.

pub use cairn_storage_api::meta::StoreError;
pub use cairn_storage_base::database_error::DatabaseErrorKind;
#[allow(deprecated, reason = "a released name")]
pub use cairn_storage_raft::is_corruption;
pub use cairn_storage_raft::{
    AloneError, Applied, ChangeError, DiskDb, DiskDbOptions, Ended, FormatError, Hole, OpenError, Origin, Patch,
    PreparedRepair, Reclaimed, RemoteTransport, ReplicaRecord, ReplicaStatus, ReplicaView, Replicas, Settings,
    SnapshotFrames, SpaceLevel, StartError, StateMachineStore, Stores, TransportError, Urgency, WriterStatistics,
    is_marked_damaged, knowledge, make_only_voter, rebuild,
};

#[deprecated(note = "renamed to `ReplicaView`")]
pub type Knowledge = ReplicaView;

#[deprecated(note = "renamed to `SpaceLevel`")]
pub use self::SpaceLevel as Room;
