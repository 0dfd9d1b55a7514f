//! Each query with the type of its response. [`Query`] and [`Answer`] document the fields.

use std::collections::BTreeSet;
use std::convert::identity;

use bytes::Bytes;
use cairn_storage_base::types::{self, BucketId, ClusterMap, ManifestId, UnixMillis, UploadId, UserId, VersionId};

use super::backup::{self, BackupStatus, ExportAnswer, ExportRequest};
use super::changes::{self, PastState, Summary};
use super::history::{self, Difference, HistoryAnswer, HistoryQuery, Point, SavedState};
use super::lineage::Lineage;
use super::query::{
    self, DeleteMarker, GroupStatistics, ListEntry, ListFrom, ObjectAnswer, ObjectPart, UploadEntry, UploadState,
    VersionEntry, Wanted,
};
use super::record::{
    self, BucketRecord, ChunkSpan, Cursor, DirectoryEntry, Event, EventQueue, PartRecord, RepairEntry, Setting, Share,
    UserRecord, VersionRecord, VersionSelector,
};
use super::replication::{Audit, Backlog, Destination, Entry, ReplicationAnswer, ReplicationQuery};
use super::request::{request, requests};
use super::{Answer, Query, lifecycle, undelete, usage};

type Hash = [u8; 32];

/// A page of a listing, and whether another follows.
#[derive(Debug)]
pub struct Page<T> {
    pub entries: Vec<T>,
    pub more: bool,
}

/// A version, or the delete marker that was found instead. `settings` is `None` if the bucket is unknown or deleted.
#[derive(Debug)]
pub struct Lookup {
    pub settings: Option<u64>,
    pub object: Option<Box<ObjectAnswer>>,
    pub marker: Option<DeleteMarker>,
}

/// A page of a version's parts, of which it has `total`.
#[derive(Debug)]
pub struct PartsOfObject {
    pub record: Box<VersionRecord>,
    pub page: Page<ObjectPart>,
    pub total: u16,
}

/// A version with a page of its annotations. Without the version, the delete marker that was found instead, if any.
pub type Annotated = Result<(Box<VersionRecord>, Page<(String, ObjectAnswer)>), Option<DeleteMarker>>;

/// A bucket's settings. `epoch` is `None` if the bucket is unknown or deleted.
#[derive(Debug)]
pub struct Settings {
    pub epoch: Option<u64>,
    pub values: Vec<(Setting, Bytes)>,
}

impl Settings {
    pub fn get(&self, wanted: Setting) -> Option<&Bytes> {
        self.values.iter().find(|(setting, _)| *setting == wanted).map(|(_, value)| value)
    }
}

requests! { Query, Answer, Query, identity, Some;
    Map {} -> Option<ClusterMap> { Answer::Map(map) => map.map(|map| *map) }
    Pressure {} -> types::Pressure { Answer::Pressure(pressure) => pressure }
    Level {} -> types::Level { Answer::Level(level) => level }
    Clock {} -> (UnixMillis, u64) { Answer::Clock { time_ms, grace_ms } => (time_ms, grace_ms) }
    Statistics {} -> GroupStatistics { Answer::Statistics(statistics) => statistics }
    SpaceUsage {} -> usage::SpaceUsage { Answer::SpaceUsage(usage) => *usage }
    Backup {} -> BackupStatus { Answer::Backup(status) => *status }
    BackupDestinations {} -> Vec<backup::Destination> { Answer::BackupDestinations(all) => all }
    UnfinishedRestore {} -> Option<backup::UnfinishedRestore> { Answer::UnfinishedRestore(restore) => restore }
    AwaitedChunks { hashes: Vec<Hash> } -> Option<Vec<Hash>> { Answer::AwaitedChunks(awaited) => awaited }

    UserByAccessKey { access_key: String } -> Option<Box<UserRecord>> { Answer::User(user) => user }
    UserById { id: UserId } -> Option<Box<UserRecord>> { Answer::User(user) => user }
    Users {} -> Vec<UserRecord> { Answer::Users(users) => users }
    UserTable { known: u64 } -> Option<(u64, Box<query::UserTable>)> {
        Answer::UserTable { epoch, table } => table.map(|table| (epoch, table))
    }
    UserEpoch { known: u64 } -> u64 { Answer::UserTable { epoch, .. } => epoch }
    OfUser { user: UserId } -> (Option<Share>, u64) {
        Answer::OfUser { share, open_uploads } => (share.map(|share| *share), open_uploads)
    }

    Directory { name: String } -> Option<DirectoryEntry> { Answer::Directory(entry) => entry }
    DirectoryList { owner: Option<UserId>, prefix: String, after: Option<String>, limit: u32 } -> Page<DirectoryEntry> {
        Answer::DirectoryList { entries, more } => Page { entries, more }
    }
    DirectoryUnfinished {} -> Vec<DirectoryEntry> { Answer::DirectoryList { entries, .. } => entries }
    Bucket { bucket: BucketId } -> Option<(BucketRecord, u64)> { Answer::Bucket(bucket) => bucket }
    BucketSettings { bucket: BucketId } -> Settings {
        Answer::BucketSettings { settings, values } => Settings { epoch: settings, values }
    }
    BucketsWith { setting: Setting } -> Vec<BucketId> { Answer::Buckets(buckets) => buckets }
    SealedBuckets {} -> Vec<BucketId> { Answer::SealedBuckets(buckets) => buckets }
    Usage { bucket: BucketId } -> Option<record::Usage> { Answer::Usage(usage) => usage }
    Bookmark { bucket: BucketId } -> Option<lifecycle::Bookmark> { Answer::Bookmark(bookmark) => bookmark }

    Object { bucket: BucketId, key: String, which: VersionSelector, wanted: Wanted, limit: u32 } -> Lookup {
        Answer::Object { settings, object, marker } => Lookup { settings, object, marker }
    }
    Chunks { manifest: ManifestId, offset: u64, limit: u32 } -> Vec<ChunkSpan> { Answer::Chunks(spans) => spans }
    Shareable { manifest: ManifestId, range: std::ops::Range<u64> } -> Option<record::Shareable> {
        Answer::Shareable(found) => found.map(|found| *found)
    }
    ObjectParts { bucket: BucketId, key: String, which: VersionSelector, after: u16, limit: u32 } -> Option<PartsOfObject> {
        Answer::ObjectParts { record, parts, more, total, .. } =>
            record.map(|record| PartsOfObject { record, page: Page { entries: parts, more }, total })
    }
    Annotations {
        bucket: BucketId, key: String, which: VersionSelector, prefix: String, after: String, limit: u32, with_bytes: bool
    } -> Annotated {
        Answer::Annotations { record, marker, entries, more, .. } =>
            record.map(|record| (record, Page { entries, more })).ok_or(marker)
    }
    List { bucket: BucketId, prefix: String, delimiter: Option<String>, from: ListFrom, limit: u32 } -> Page<ListEntry> {
        Answer::List { entries, more, .. } => Page { entries, more }
    }
    Versions {
        bucket: BucketId, prefix: String, delimiter: Option<String>, from: ListFrom, after: Option<VersionSelector>, limit: u32
    } -> Page<VersionEntry> { Answer::Versions { entries, more, .. } => Page { entries, more } }

    Upload { bucket: BucketId, key: String, upload: UploadId } -> UploadState { Answer::Upload { upload, .. } => upload }
    Parts { bucket: BucketId, key: String, upload: UploadId, after: u16, limit: u32 } -> (UploadState, Page<PartRecord>) {
        Answer::Parts { upload, parts, more, .. } => (upload, Page { entries: parts, more })
    }
    Uploads {
        bucket: BucketId, prefix: String, delimiter: Option<String>, from: ListFrom, after_upload: Option<UploadId>, limit: u32
    } -> Page<UploadEntry> { Answer::Uploads { entries, more, .. } => Page { entries, more } }

    Referenced { hashes: Vec<Hash> } -> Vec<bool> { Answer::Referenced(flags) => flags }
    Needed { hashes: Vec<Hash> } -> Vec<bool> { Answer::Referenced(flags) => flags }
    Collectable { hashes: Vec<Hash> } -> (Vec<bool>, u64) { Answer::Collectable { referenced, grace_ms } => (referenced, grace_ms) }
    References { after: Option<Hash>, limit: u32 } -> Vec<Hash> { Answer::References(hashes) => hashes }
    Referrers { hashes: Vec<Hash>, limit: u32 } -> BTreeSet<ManifestId> { Answer::Referrers(manifests) => manifests }
    PendingWrites {} -> u64 { Answer::PendingWrites(count) => count }
    PendingChunks { limit: u32 } -> Vec<RepairEntry> { Answer::Repairs(entries) => entries }
    Repairs { limit: u32 } -> Vec<RepairEntry> { Answer::Repairs(entries) => entries }
    DueGarbage { now_ms: UnixMillis, grace_ms: u64, limit: u32 } -> (Vec<Hash>, u32) {
        Answer::DueGarbage { hashes, limit } => (hashes, limit)
    }

    EventQueues {} -> Vec<(String, EventQueue)> { Answer::EventQueues(queues) => queues }
    Events { target: String, limit: u32 } -> (EventQueue, Vec<Event>) { Answer::Events { queue, events } => (queue, events) }
    Feeds { cursors: Vec<(BucketId, Option<Cursor>)>, limit: u32 } -> Vec<Option<(Cursor, Vec<Event>)>> { Answer::Feeds(feeds) => feeds }
}

requests! { Query, Answer, HistoryQuery, |query| Query::History(Box::new(query)), of_history;
    Overview { bucket: BucketId } -> Option<history::Overview> {
        HistoryAnswer::Overview { settings, overview } => settings.map(|_| overview),
        HistoryAnswer::Failed { settings: None, .. } => None
    }
    Diff {
        bucket: BucketId, from: Option<Point>, to: Point, prefix: String, after: Option<String>, limit: u32
    } -> (Vec<Difference>, Option<String>) { HistoryAnswer::Diff { entries, next, .. } => (entries, next) }
    DeletedBuckets { after: BucketId, limit: u16 } -> Vec<undelete::DeletedBucket> { HistoryAnswer::DeletedBuckets(buckets) => buckets }
    DeletedBucket { bucket: BucketId } -> Option<(undelete::DeletedBucket, Vec<(Setting, Bytes)>)> {
        HistoryAnswer::DeletedBucket(found) => found
    }
    DefaultWindow {} -> u64 { HistoryAnswer::DefaultWindow(window_ms) => window_ms }
    Saved { bucket: BucketId, after: Option<(String, u128)>, limit: u32 } -> Page<SavedState> {
        HistoryAnswer::Saved { entries, more, .. } => Page { entries, more }
    }
    Activity { bucket: BucketId, from_s: u64, to_s: u64, bins: u32 } -> changes::Activity {
        HistoryAnswer::Activity { activity, .. } => activity
    }
    DeletedKeys {
        bucket: BucketId, prefix: String, delimiter: Option<String>, start: String, limit: u32
    } -> changes::DeletedKeys { HistoryAnswer::DeletedKeys { page, .. } => page }
    Previous { bucket: BucketId, key: String } -> (Option<Summary>, Option<PastState>) {
        HistoryAnswer::Previous { current, previous, .. } => (current, previous)
    }
}

requests! { Query, Answer, ReplicationQuery, |query| Query::Replication(Box::new(query)), of_replication;
    Backlogs {} -> Vec<Backlog> { ReplicationAnswer::Backlogs(backlogs) => backlogs }
    Entries { bucket: BucketId, destination: Destination, after: Option<(String, VersionId)>, limit: u32 } -> Page<Entry> {
        ReplicationAnswer::Entries { entries, more } => Page { entries, more }
    }
    Audits {} -> Vec<Audit> { ReplicationAnswer::Audits(audits) => audits }
}

requests! { Query, Answer, ReplicationQuery, |query| Query::Replication(Box::new(query)), Some;
    LabeledVersions {
        bucket: BucketId, prefix: String, delimiter: Option<String>, from: ListFrom, after: Option<VersionSelector>, limit: u32
    } -> Page<VersionEntry> { Answer::Versions { entries, more, .. } => Page { entries, more } }
    FindCopy { bucket: BucketId, key: String, lineage: Lineage } -> Option<Box<VersionRecord>> {
        Answer::Versions { mut entries, .. } => match entries.pop() {
            Some(VersionEntry::Version { record, .. }) => Some(record),
            _ => None,
        }
    }
}

request!(Query, Answer; ExportRequest, |request| Query::Export(Box::new(request)), Some, ExportAnswer {
    Answer::Export(answer) => answer
});

fn of_history(answer: Answer) -> Option<HistoryAnswer> {
    if let Answer::History(answer) = answer { Some(*answer) } else { None }
}

fn of_replication(answer: Answer) -> Option<ReplicationAnswer> {
    if let Answer::Replication(answer) = answer { Some(*answer) } else { None }
}
