//! The commands that return data, each with the type of its response. [`Command`] documents the fields. The others are
//! sent as they are, and their callers ignore the [`Outcome`].

use std::convert::identity;

use bytes::Bytes;
use cairn_storage_base::types::{
    BucketId, ClusterMap, Epoch, GroupId, ManifestId, UnixMillis, UploadId, UserId, VersionId,
};

use super::command::{
    CopyChunks, DeleteTarget, Deletion, NamedPart, NewBody, PutAnnotated, ResealedSecret, SetAnnotation, StorePart,
    WriteCondition,
};
use super::history::{Copied, CopyKey, HistoryCommand, HistoryOutcome, Point, Snapshot, SnapshotKind};
use super::lineage::Arrival;
use super::record::{
    self, Attributes, Checksum, DirectoryEntry, ETag, Label, PartRecord, Setting, ShareChange, VersionRecord,
    VersionSelector,
};
use super::replication::{Change, Conflict, Destination, ReplicaOf, ReplicationCommand};
use super::request::{Request, TypedCommand, UnexpectedResponse, request, requests};
use super::{Command, Outcome, Rejection, RootCommand};

/// The number of records that a bounded step has processed, and whether more work is ready.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    pub taken: u32,
    pub more: bool,
}

/// The response to `RootCommand::Create`, `CreateKey` and `AddPolicyVersion`, which IAM sends among its other changes.
pub struct Created {
    pub at_ms: UnixMillis,
    pub version: u32,
}

impl TryFrom<Outcome> for Created {
    type Error = UnexpectedResponse;

    fn try_from(outcome: Outcome) -> Result<Self, UnexpectedResponse> {
        let Outcome::Created { at_ms, version } = outcome else { return Err(UnexpectedResponse("Create")) };
        Ok(Self { at_ms, version })
    }
}

/// The result for each target of a delete, in order.
pub type Deletions = Vec<Result<Deletion, Rejection>>;

requests! { Command, Outcome, Command, identity, Some;
    PutObject {
        bucket: BucketId, key: String, condition: WriteCondition, owner: UserId, size: u64, etag: ETag,
        checksum: Option<Checksum>, attributes: Attributes, body: NewBody
    } -> Box<VersionRecord> { Outcome::Version(record) => record }
    CopyObject {
        source_bucket: BucketId, source_key: String, source_version: VersionId, bucket: BucketId, key: String,
        condition: WriteCondition, owner: UserId, attributes: Option<Attributes>, labels: Vec<(Label, Bytes)>,
        inline_id: ManifestId, checksum: Option<Checksum>
    } -> Box<VersionRecord> { Outcome::Version(record) => record }
    AppendObject {
        bucket: BucketId, key: String, condition: WriteCondition, version: VersionId, moved: Option<NewBody>, size: u64,
        part_checksum: Option<Checksum>, body: NewBody, manifest: ManifestId, etag: ETag, checksum: Option<Checksum>
    } -> Box<VersionRecord> { Outcome::Version(record) => record }
    PutPart {
        bucket: BucketId, key: String, upload: UploadId, number: u16, id: ManifestId, size: u64, md5: [u8; 16],
        checksum: Option<Checksum>, body: NewBody
    } -> Box<PartRecord> { Outcome::Part(record) => record }
    CompleteUpload {
        bucket: BucketId, key: String, upload: UploadId, condition: WriteCondition, parts: Vec<NamedPart>,
        manifest: ManifestId, size: u64, etag: ETag, checksum: Option<Checksum>, request_digest: [u8; 32]
    } -> Box<VersionRecord> { Outcome::Version(record) => record }
    DeleteVersions {
        bucket: BucketId, owner: UserId, targets: Vec<(DeleteTarget, VersionSelector)>, bypass: bool
    } -> Deletions { Outcome::Deletions(results) => results }
    ExpireVersions {
        bucket: BucketId, owner: UserId, targets: Vec<(DeleteTarget, VersionSelector, Option<Bytes>)>
    } -> Deletions { Outcome::Deletions(results) => results }
    SetBucketSetting { bucket: BucketId, setting: Setting, value: Option<Bytes> } -> u64 { Outcome::Settings(epoch) => epoch }
    PurgeBucket { bucket: BucketId, limit: u32 } -> Progress { Outcome::Progress { taken, more } => Progress { taken, more } }
    CollectGarbage { limit: u32, grace_ms: u64 } -> Progress { Outcome::Progress { taken, more } => Progress { taken, more } }
    Share { user: UserId, change: ShareChange } -> Option<record::Share> { Outcome::Share(share) => share.map(|share| *share) }
}

request!(Command, Outcome; SetAnnotation, |set| Command::SetAnnotation(Box::new(set)), Some, Box<VersionRecord> {
    Outcome::Version(record) => record
});
request!(Command, Outcome; PutAnnotated, |put| Command::PutAnnotated(Box::new(put)), Some, Box<VersionRecord> {
    Outcome::Version(record) => record
});
request!(Command, Outcome; CopyChunks, |copy| Command::CopyChunks(Box::new(copy)), Some, Box<VersionRecord> {
    Outcome::Version(record) => record
});
request!(Command, Outcome; StorePart, |part| Command::StorePart(Box::new(part)), Some, Box<PartRecord> {
    Outcome::Part(record) => record
});
request!(Command, Outcome; RootCommand, Command::Root, Some, Outcome { outcome => outcome });
request!(Command, Outcome; HistoryCommand, history, Some, Outcome { outcome => outcome });

requests! { Command, Outcome, RootCommand, Command::Root, Some;
    ReserveBucket { name: String, owner: UserId, region: String, group: GroupId } -> DirectoryEntry { Outcome::Directory(entry) => entry }
    ReclaimBucket { bucket: record::BucketRecord, group: GroupId, incarnation: u32 } -> DirectoryEntry { Outcome::Directory(entry) => entry }
    ReplaceMap { expected: Epoch, map: ClusterMap } -> ClusterMap { Outcome::Map(map) => *map }
    SealAnew { secret_keys: Vec<ResealedSecret> } -> u32 { Outcome::Progress { taken, .. } => taken }
}

requests! { Command, Outcome, HistoryCommand, history, of_history;
    CreateSnapshot { bucket: BucketId, name: String, at: Point, kind: SnapshotKind, lifetime_ms: Option<u64> } -> Snapshot {
        HistoryOutcome::Snapshot(snapshot) => snapshot
    }
    Copy { source: BucketId, at: Point, bucket: BucketId, owner: UserId, keys: Vec<CopyKey> } -> Vec<Result<Copied, Rejection>> {
        HistoryOutcome::Copied(results) => results
    }
}

requests! { Command, Outcome, HistoryCommand, history, Some;
    Purge { bucket: BucketId, key: String, limit: u32 } -> Progress { Outcome::Progress { taken, more } => Progress { taken, more } }
}

requests! { Command, Outcome, ReplicationCommand, |command| Command::Replication(Box::new(command)), Some;
    Scan { bucket: BucketId, limit: u32 } -> Progress { Outcome::Progress { taken, more } => Progress { taken, more } }
    Mark { bucket: BucketId, key: String, owner: UserId, replica: ReplicaOf } -> Deletions { Outcome::Deletions(results) => results }
    ReceiveMarker {
        bucket: BucketId, key: String, owner: UserId, condition: WriteCondition, replica: Option<ReplicaOf>, arrival: Arrival
    } -> Deletions {
        Outcome::Deletions(results) => results
    }
    Resend { bucket: BucketId, destination: Destination, versions: Vec<(String, VersionId, Change)> } -> u32 {
        Outcome::Progress { taken, .. } => taken
    }
    Supersede { bucket: BucketId, destination: Destination, owner: UserId, conflicts: Vec<Conflict> } -> u32 {
        Outcome::Progress { taken, .. } => taken
    }
}

fn history(command: HistoryCommand) -> Command {
    Command::History(Box::new(command))
}

fn of_history(outcome: Outcome) -> Option<HistoryOutcome> {
    if let Outcome::History(outcome) = outcome { Some(*outcome) } else { None }
}

/// A write that may be marked as a replica.
pub struct MaybeReplica<C>(pub C);

/// The response to a [`MaybeReplica`].
pub enum Written<T> {
    New(T),
    /// See [`Outcome::AlreadyReplicated`].
    AlreadyReplicated(Option<VersionId>),
}

impl<C: TypedCommand> Request<Command, Outcome> for MaybeReplica<C> {
    type Response = Written<C::Response>;

    fn encode(self) -> Command {
        self.0.encode()
    }

    fn decode(reply: Outcome) -> Result<Self::Response, UnexpectedResponse> {
        match reply {
            Outcome::AlreadyReplicated(version) => Ok(Written::AlreadyReplicated(version)),
            reply => C::decode(reply).map(Written::New),
        }
    }
}
