//! The commands that return data, each with the type of its response. [`Command`] documents the fields. The others are
//! sent as they are, and their callers ignore the [`CommandOutcome`].

use std::convert::identity;

use bytes::Bytes;
use cairn_storage_base::types::{
    BucketId, ClusterMap, Epoch, GroupId, ManifestId, UnixMillis, UploadId, UserId, VersionId,
};

use super::command::{
    CompleteImport, CompletedPartRef, CopyChunks, DeleteOutcome, DeleteTarget, NewBody, PutAnnotated, ReplacementKind,
    ResealedSecret, SetAnnotation, StorePart, WriteCondition,
};
use super::history::{
    BucketSnapshot, CopyKey, HistoryCommand, HistoryOutcome, HistoryPoint, KeyCopyOutcome, SnapshotKind,
};
use super::lineage::ReplicaArrival;
use super::record::{
    self, BucketSetting, Checksum, DirectoryEntry, ETag, ObjectAttributes, PartRecord, QuotaShareChange, VersionLabel,
    VersionRecord, VersionSelector,
};
use super::replication::{
    ReplicaProvenance, ReplicationChange, ReplicationCommand, ReplicationConflict, ReplicationDestination,
};
use super::request::{TypedCommand, TypedRequest, UnexpectedResponse, request, requests};
use super::{Command, CommandOutcome, Rejection, RootCommand};

/// The number of records that a bounded step has processed, and whether more work is ready.
#[derive(Debug, Clone, Copy)]
pub struct StepProgress {
    pub taken: u32,
    pub more: bool,
}

/// The response to `RootCommand::Create`, `CreateKey` and `AddPolicyVersion`, which IAM sends among its other changes.
pub struct CreatedEntity {
    pub at_ms: UnixMillis,
    pub version: u32,
}

impl TryFrom<CommandOutcome> for CreatedEntity {
    type Error = UnexpectedResponse;

    fn try_from(outcome: CommandOutcome) -> Result<Self, UnexpectedResponse> {
        let CommandOutcome::Created { at_ms, version } = outcome else { return Err(UnexpectedResponse("Create")) };
        Ok(Self { at_ms, version })
    }
}

/// The result for each target of a delete, in order.
pub type DeleteResults = Vec<Result<DeleteOutcome, Rejection>>;

requests! { Command, CommandOutcome, Command, identity, Some;
    PutObject {
        bucket: BucketId, key: String, condition: WriteCondition, owner: UserId, size: u64, etag: ETag,
        checksum: Option<Checksum>, attributes: ObjectAttributes, body: NewBody
    } -> Box<VersionRecord> { CommandOutcome::Version(record) => record }
    CopyObject {
        source_bucket: BucketId, source_key: String, source_version: VersionId, bucket: BucketId, key: String,
        condition: WriteCondition, owner: UserId, attributes: Option<ObjectAttributes>, labels: Vec<(VersionLabel, Bytes)>,
        inline_id: ManifestId, checksum: Option<Checksum>
    } -> Box<VersionRecord> { CommandOutcome::Version(record) => record }
    AppendObject {
        bucket: BucketId, key: String, condition: WriteCondition, version: VersionId, moved: Option<NewBody>, size: u64,
        part_checksum: Option<Checksum>, body: NewBody, manifest: ManifestId, etag: ETag, checksum: Option<Checksum>
    } -> Box<VersionRecord> { CommandOutcome::Version(record) => record }
    PutPart {
        bucket: BucketId, key: String, upload: UploadId, number: u16, id: ManifestId, size: u64, md5: [u8; 16],
        checksum: Option<Checksum>, body: NewBody
    } -> Box<PartRecord> { CommandOutcome::Part(record) => record }
    CompleteUpload {
        bucket: BucketId, key: String, upload: UploadId, condition: WriteCondition, parts: Vec<CompletedPartRef>,
        manifest: ManifestId, size: u64, etag: ETag, checksum: Option<Checksum>, request_digest: [u8; 32]
    } -> Box<VersionRecord> { CommandOutcome::Version(record) => record }
    DeleteVersions {
        bucket: BucketId, owner: UserId, targets: Vec<(DeleteTarget, VersionSelector)>, bypass: bool
    } -> DeleteResults { CommandOutcome::Deletions(results) => results }
    ExpireVersions {
        bucket: BucketId, owner: UserId, targets: Vec<(DeleteTarget, VersionSelector, Option<Bytes>)>
    } -> DeleteResults { CommandOutcome::Deletions(results) => results }
    SetBucketSetting { bucket: BucketId, setting: BucketSetting, value: Option<Bytes> } -> u64 { CommandOutcome::Settings(epoch) => epoch }
    PurgeBucket { bucket: BucketId, limit: u32 } -> StepProgress { CommandOutcome::Progress { taken, more } => StepProgress { taken, more } }
    CollectGarbage { limit: u32, grace_ms: u64 } -> StepProgress { CommandOutcome::Progress { taken, more } => StepProgress { taken, more } }
    Share { user: UserId, change: QuotaShareChange } -> Option<record::QuotaShare> { CommandOutcome::Share(share) => share.map(|share| *share) }
}

request!(Command, CommandOutcome; SetAnnotation, |set| Command::SetAnnotation(Box::new(set)), Some, Box<VersionRecord> {
    CommandOutcome::Version(record) => record
});
request!(Command, CommandOutcome; PutAnnotated, |put| Command::PutAnnotated(Box::new(put)), Some, Box<VersionRecord> {
    CommandOutcome::Version(record) => record
});
request!(Command, CommandOutcome; CopyChunks, |copy| Command::CopyChunks(Box::new(copy)), Some, Box<VersionRecord> {
    CommandOutcome::Version(record) => record
});
impl CompleteImport {
    pub fn new(complete: CompleteUpload, has_foreign_etag: bool, replacement: Option<ReplacementKind>) -> Self {
        let CompleteUpload { bucket, key, upload, condition, parts, manifest, size, etag, checksum, request_digest } =
            complete;
        Self {
            bucket,
            key,
            upload,
            condition,
            parts,
            manifest,
            size,
            etag,
            checksum,
            request_digest,
            has_foreign_etag,
            replacement,
        }
    }
}

request!(Command, CommandOutcome; CompleteImport, |import| Command::CompleteImport(Box::new(import)), Some, Box<VersionRecord> {
    CommandOutcome::Version(record) => record
});
request!(Command, CommandOutcome; StorePart, |part| Command::StorePart(Box::new(part)), Some, Box<PartRecord> {
    CommandOutcome::Part(record) => record
});
request!(Command, CommandOutcome; RootCommand, Command::Root, Some, CommandOutcome { outcome => outcome });
request!(Command, CommandOutcome; HistoryCommand, wrap_history_command, Some, CommandOutcome { outcome => outcome });

requests! { Command, CommandOutcome, RootCommand, Command::Root, Some;
    ReserveBucket { name: String, owner: UserId, region: String, group: GroupId } -> DirectoryEntry { CommandOutcome::Directory(entry) => entry }
    ReclaimBucket { bucket: record::BucketRecord, group: GroupId, incarnation: u32 } -> DirectoryEntry { CommandOutcome::Directory(entry) => entry }
    ReplaceMap { expected: Epoch, map: ClusterMap } -> ClusterMap { CommandOutcome::Map(map) => *map }
    SealAnew { secret_keys: Vec<ResealedSecret> } -> u32 { CommandOutcome::Progress { taken, .. } => taken }
}

requests! { Command, CommandOutcome, HistoryCommand, wrap_history_command, unwrap_history_outcome;
    CreateSnapshot { bucket: BucketId, name: String, at: HistoryPoint, kind: SnapshotKind, lifetime_ms: Option<u64> } -> BucketSnapshot {
        HistoryOutcome::Snapshot(snapshot) => snapshot
    }
    Copy { source: BucketId, at: HistoryPoint, bucket: BucketId, owner: UserId, keys: Vec<CopyKey> } -> Vec<Result<KeyCopyOutcome, Rejection>> {
        HistoryOutcome::Copied(results) => results
    }
}

requests! { Command, CommandOutcome, HistoryCommand, wrap_history_command, Some;
    Purge { bucket: BucketId, key: String, limit: u32 } -> StepProgress { CommandOutcome::Progress { taken, more } => StepProgress { taken, more } }
}

requests! { Command, CommandOutcome, ReplicationCommand, |command| Command::Replication(Box::new(command)), Some;
    Scan { bucket: BucketId, limit: u32 } -> StepProgress { CommandOutcome::Progress { taken, more } => StepProgress { taken, more } }
    Mark { bucket: BucketId, key: String, owner: UserId, replica: ReplicaProvenance } -> DeleteResults { CommandOutcome::Deletions(results) => results }
    ReceiveMarker {
        bucket: BucketId, key: String, owner: UserId, condition: WriteCondition, replica: Option<ReplicaProvenance>, arrival: ReplicaArrival
    } -> DeleteResults {
        CommandOutcome::Deletions(results) => results
    }
    Resend { bucket: BucketId, destination: ReplicationDestination, versions: Vec<(String, VersionId, ReplicationChange)> } -> u32 {
        CommandOutcome::Progress { taken, .. } => taken
    }
    Supersede { bucket: BucketId, destination: ReplicationDestination, owner: UserId, conflicts: Vec<ReplicationConflict> } -> u32 {
        CommandOutcome::Progress { taken, .. } => taken
    }
}

fn wrap_history_command(command: HistoryCommand) -> Command {
    Command::History(Box::new(command))
}

fn unwrap_history_outcome(outcome: CommandOutcome) -> Option<HistoryOutcome> {
    if let CommandOutcome::History(outcome) = outcome { Some(*outcome) } else { None }
}

/// A write that may be marked as a replica.
pub struct MaybeReplica<C>(pub C);

/// The response to a [`MaybeReplica`].
pub enum ReplicaWriteOutcome<T> {
    New(T),
    /// See [`CommandOutcome::AlreadyReplicated`].
    AlreadyReplicated(Option<VersionId>),
}

impl<C: TypedCommand> TypedRequest<Command, CommandOutcome> for MaybeReplica<C> {
    type Response = ReplicaWriteOutcome<C::Response>;

    fn encode(self) -> Command {
        self.0.encode()
    }

    fn decode(outcome: CommandOutcome) -> Result<Self::Response, UnexpectedResponse> {
        match outcome {
            CommandOutcome::AlreadyReplicated(version) => Ok(ReplicaWriteOutcome::AlreadyReplicated(version)),
            outcome => C::decode(outcome).map(ReplicaWriteOutcome::New),
        }
    }
}
