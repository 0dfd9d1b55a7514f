//! openraft's type parameters and configuration.

pub(crate) mod codec;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::meta::{CommandBatch, CommandOutcome, Rejection};
use cairn_storage_base::types::{DiskId, ReplicaId};
use openraft::impls::{BoxedErrorSource, InlineBatch, ProgressResponder};
use openraft::{ChangeMembers, OptionalSend, RaftTypeConfig, SnapshotPolicy};

use crate::settings::RaftSettings;

/// The result of each command in one log entry, in order. Empty for an entry without commands.
pub type AppliedResults = Vec<Result<CommandOutcome, Rejection>>;

pub(crate) type LeaderId = openraft::vote::leader_id_adv::LeaderId<u64, ReplicaId>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Payload = openraft::EntryPayload<ProposedBatch, Membership>;
pub(crate) type Entry = openraft::Entry<LeaderId, Payload>;
pub(crate) type Membership = openraft::Membership<ReplicaId, DiskId>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(crate) type Snapshot<D> = openraft::Snapshot<LeaderId, Membership, D>;
pub(crate) type AppendResult = openraft::raft::AppendResult<RaftTypes>;

/// openraft's type parameters for all groups. A member's "node" is the disk that stores it; network addresses never
/// come from the Raft membership.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftTypes;

impl RaftTypeConfig for RaftTypes {
    type D = ProposedBatch;
    type R = AppliedResults;
    type NodeId = ReplicaId;
    type Node = DiskId;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<ReplicaId, DiskId>;
    type Payload = Payload;
    type Entry = Entry;
    #[allow(
        deprecated,
        reason = "openraft wants it from a crate that is not among our dependencies; the type is the same"
    )]
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type Responder<T>
        = ProgressResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// The commands of one log entry, in decoded and encoded form. They are encoded once by the proposer, however many
/// replicas in this process write them. Cheap to clone.
#[derive(Clone)]
pub struct ProposedBatch {
    batch: Arc<CommandBatch>,
    encoded: Bytes,
}

impl ProposedBatch {
    /// Pairs a batch of commands with its encoding, which the caller made with [`codec::join_batch`].
    pub(crate) fn new(batch: CommandBatch, encoded: Bytes) -> Self {
        Self { batch: Arc::new(batch), encoded }
    }

    /// Decodes the output of [`ProposedBatch::encoded`], from this node or another.
    pub(crate) fn decode(encoded: Bytes) -> Result<Self, codec::FormatError> {
        Ok(Self { batch: Arc::new(codec::decode_batch(&encoded)?), encoded })
    }

    pub(crate) fn batch(&self) -> &Arc<CommandBatch> {
        &self.batch
    }

    pub(crate) fn encoded(&self) -> &Bytes {
        &self.encoded
    }
}

impl PartialEq for ProposedBatch {
    fn eq(&self, other: &Self) -> bool {
        self.encoded == other.encoded
    }
}

impl fmt::Debug for ProposedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ProposedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands, {} bytes", self.batch.envelopes.len(), self.encoded.len())
    }
}

/// openraft's configuration of a replica.
///
/// openraft starts an election when the leader has been silent for its lease (the upper election bound) plus a random
/// time between the bounds. With bounds of 600 and 900 ms, that is 1.5 to 1.8 seconds. A candidate waits about the lower
/// bound for a vote, which takes an fsync, so slower disks need a longer `--election-timeout`.
pub(crate) fn openraft_config(settings: &RaftSettings) -> Result<openraft::Config, openraft::ConfigError> {
    openraft::Config {
        cluster_name: "cairn".to_owned(),
        heartbeat_interval: settings.heartbeat_ms,
        election_timeout_min: settings.election_min_ms,
        election_timeout_max: settings.election_max_ms,
        max_payload_entries: 256,
        max_append_entries: Some(64),
        replication_lag_threshold: 256,
        // `upkeep` triggers snapshots by log size. Such a snapshot holds no data, only a log id and a membership.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        api_channel_size: Some(4096),
        // This crate's tests fill the channel, as a disk that hangs for minutes would.
        notification_channel_size: Some(if cfg!(test) { 8 } else { 4096 }),
        state_machine_channel_size: Some(256),
        // Replicate an entry to the followers while the leader's own disk is still writing it.
        broadcast_submitted_on_append: Some(true),
        // `group::heartbeat` sends the heartbeats of all groups from one timer.
        enable_tick: false,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        backoff: Some("20ms 40ms 80ms ...500ms".to_owned()),
        ..Default::default()
    }
    .validate()
}
