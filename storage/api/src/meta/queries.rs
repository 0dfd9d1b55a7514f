//! Each query with the type of its response. [`Query`] and [`QueryResponse`] document the fields.

use std::collections::BTreeSet;
use std::convert::identity;

use bytes::Bytes;
use cairn_storage_base::types::{self, BucketId, ClusterMap, ManifestId, UnixMillis, UploadId, UserId, VersionId};

use super::backup::{self, BackupStatus, ExportRequest, ExportResponse};
use super::changes::{self, PastState, VersionSummary};
use super::history::{self, HistoryPoint, HistoryQuery, HistoryResponse, SavedState, VersionDifference};
use super::lineage::Lineage;
use super::load::GroupLoad;
use super::query::{
    self, ByteSelection, DeleteMarker, GroupStatistics, ListEntry, ListFrom, LocatedObject, ObjectPart, UploadEntry,
    UploadState, VersionEntry,
};
use super::record::{
    self, BucketEvent, BucketRecord, BucketSetting, ChunkSpan, DirectoryEntry, EventQueue, FeedCursor, PartRecord,
    QuotaShare, RepairEntry, UserRecord, VersionRecord, VersionSelector,
};
use super::replication::{
    ReplicationAudit, ReplicationBacklog, ReplicationDestination, ReplicationEntry, ReplicationQuery,
    ReplicationResponse,
};
use super::request::{request, requests};
use super::{Query, QueryResponse, lifecycle, undelete, usage};

type HashBytes = [u8; 32];

/// A page of a listing, and whether another follows.
#[derive(Debug)]
pub struct ListingPage<T> {
    pub entries: Vec<T>,
    pub more: bool,
}

/// A version, or the delete marker that was found instead. `settings` is `None` if the bucket is unknown or deleted.
#[derive(Debug)]
pub struct ObjectLookup {
    pub settings: Option<u64>,
    pub object: Option<Box<LocatedObject>>,
    pub marker: Option<DeleteMarker>,
}

/// A page of a version's parts, of which it has `total`.
#[derive(Debug)]
pub struct ObjectPartsPage {
    pub record: Box<VersionRecord>,
    pub page: ListingPage<ObjectPart>,
    pub total: u16,
}

/// A version with a page of its annotations. Without the version, the delete marker that was found instead, if any.
pub type AnnotationsLookup = Result<(Box<VersionRecord>, ListingPage<(String, LocatedObject)>), Option<DeleteMarker>>;

/// A bucket's settings. `epoch` is `None` if the bucket is unknown or deleted.
#[derive(Debug)]
pub struct BucketSettingValues {
    pub epoch: Option<u64>,
    pub values: Vec<(BucketSetting, Bytes)>,
}

impl BucketSettingValues {
    pub fn get(&self, requested: BucketSetting) -> Option<&Bytes> {
        self.values.iter().find(|(setting, _)| *setting == requested).map(|(_, value)| value)
    }
}

requests! { Query, QueryResponse, Query, identity, Some;
    Map {} -> Option<ClusterMap> { QueryResponse::Map(map) => map.map(|map| *map) }
    Pressure {} -> types::SpacePressure { QueryResponse::Pressure(pressure) => pressure }
    Level {} -> types::ClusterLevel { QueryResponse::Level(level) => level }
    Clock {} -> (UnixMillis, u64) { QueryResponse::Clock { time_ms, grace_ms } => (time_ms, grace_ms) }
    Statistics {} -> GroupStatistics { QueryResponse::Statistics(statistics) => statistics }
    Load {} -> GroupLoad { QueryResponse::Load(load) => load }
    SpaceUsage {} -> usage::SpaceUsage { QueryResponse::SpaceUsage(usage) => *usage }
    Backup {} -> BackupStatus { QueryResponse::Backup(status) => *status }
    BackupDestinations {} -> Vec<backup::BackupDestinationRecord> { QueryResponse::BackupDestinations(all) => all }
    UnfinishedRestore {} -> Option<backup::UnfinishedRestore> { QueryResponse::UnfinishedRestore(restore) => restore }
    AwaitedChunks { hashes: Vec<HashBytes> } -> Option<Vec<HashBytes>> { QueryResponse::AwaitedChunks(awaited) => awaited }

    UserByAccessKey { access_key: String } -> Option<Box<UserRecord>> { QueryResponse::User(user) => user }
    UserById { id: UserId } -> Option<Box<UserRecord>> { QueryResponse::User(user) => user }
    Users {} -> Vec<UserRecord> { QueryResponse::Users(users) => users }
    UserTable { known: u64 } -> Option<(u64, Box<query::UserTable>)> {
        QueryResponse::UserTable { epoch, table } => table.map(|table| (epoch, table))
    }
    UserEpoch { known: u64 } -> u64 { QueryResponse::UserTable { epoch, .. } => epoch }
    OfUser { user: UserId } -> (Option<QuotaShare>, u64) {
        QueryResponse::OfUser { share, open_uploads } => (share.map(|share| *share), open_uploads)
    }

    Directory { name: String } -> Option<DirectoryEntry> { QueryResponse::Directory(entry) => entry }
    DirectoryList { owner: Option<UserId>, prefix: String, after: Option<String>, limit: u32 } -> ListingPage<DirectoryEntry> {
        QueryResponse::DirectoryList { entries, more } => ListingPage { entries, more }
    }
    DirectoryUnfinished {} -> Vec<DirectoryEntry> { QueryResponse::DirectoryList { entries, .. } => entries }
    Bucket { bucket: BucketId } -> Option<(BucketRecord, u64)> { QueryResponse::Bucket(bucket) => bucket }
    BucketSettings { bucket: BucketId } -> BucketSettingValues {
        QueryResponse::BucketSettings { settings, values } => BucketSettingValues { epoch: settings, values }
    }
    BucketsWith { setting: BucketSetting } -> Vec<BucketId> { QueryResponse::Buckets(buckets) => buckets }
    SealedBuckets {} -> Vec<BucketId> { QueryResponse::SealedBuckets(buckets) => buckets }
    Usage { bucket: BucketId } -> Option<record::BucketUsage> { QueryResponse::Usage(usage) => usage }
    Bookmark { bucket: BucketId } -> Option<lifecycle::LifecycleBookmark> { QueryResponse::Bookmark(bookmark) => bookmark }

    Object { bucket: BucketId, key: String, which: VersionSelector, wanted: ByteSelection, limit: u32 } -> ObjectLookup {
        QueryResponse::Object { settings, object, marker } => ObjectLookup { settings, object, marker }
    }
    Chunks { manifest: ManifestId, offset: u64, limit: u32 } -> Vec<ChunkSpan> { QueryResponse::Chunks(spans) => spans }
    Shareable { manifest: ManifestId, range: std::ops::Range<u64> } -> Option<record::ShareableChunks> {
        QueryResponse::Shareable(found) => found.map(|found| *found)
    }
    ObjectParts { bucket: BucketId, key: String, which: VersionSelector, after: u16, limit: u32 } -> Option<ObjectPartsPage> {
        QueryResponse::ObjectParts { record, parts, more, total, .. } =>
            record.map(|record| ObjectPartsPage { record, page: ListingPage { entries: parts, more }, total })
    }
    Annotations {
        bucket: BucketId, key: String, which: VersionSelector, prefix: String, after: String, limit: u32, with_bytes: bool
    } -> AnnotationsLookup {
        QueryResponse::Annotations { record, marker, entries, more, .. } =>
            record.map(|record| (record, ListingPage { entries, more })).ok_or(marker)
    }
    List { bucket: BucketId, prefix: String, delimiter: Option<String>, from: ListFrom, limit: u32 } -> ListingPage<ListEntry> {
        QueryResponse::List { entries, more, .. } => ListingPage { entries, more }
    }
    Versions {
        bucket: BucketId, prefix: String, delimiter: Option<String>, from: ListFrom, after: Option<VersionSelector>, limit: u32
    } -> ListingPage<VersionEntry> { QueryResponse::Versions { entries, more, .. } => ListingPage { entries, more } }

    Upload { bucket: BucketId, key: String, upload: UploadId } -> UploadState { QueryResponse::Upload { upload, .. } => upload }
    Parts { bucket: BucketId, key: String, upload: UploadId, after: u16, limit: u32 } -> (UploadState, ListingPage<PartRecord>) {
        QueryResponse::Parts { upload, parts, more, .. } => (upload, ListingPage { entries: parts, more })
    }
    Uploads {
        bucket: BucketId, prefix: String, delimiter: Option<String>, from: ListFrom, after_upload: Option<UploadId>, limit: u32
    } -> ListingPage<UploadEntry> { QueryResponse::Uploads { entries, more, .. } => ListingPage { entries, more } }

    Referenced { hashes: Vec<HashBytes> } -> Vec<bool> { QueryResponse::Referenced(flags) => flags }
    Needed { hashes: Vec<HashBytes> } -> Vec<bool> { QueryResponse::Referenced(flags) => flags }
    Collectable { hashes: Vec<HashBytes> } -> (Vec<bool>, u64) { QueryResponse::Collectable { referenced, grace_ms } => (referenced, grace_ms) }
    References { after: Option<HashBytes>, limit: u32 } -> Vec<HashBytes> { QueryResponse::References(hashes) => hashes }
    Referrers { hashes: Vec<HashBytes>, limit: u32 } -> BTreeSet<ManifestId> { QueryResponse::Referrers(manifests) => manifests }
    PendingWrites {} -> u64 { QueryResponse::PendingWrites(count) => count }
    PendingChunks { limit: u32 } -> Vec<RepairEntry> { QueryResponse::Repairs(entries) => entries }
    Repairs { limit: u32 } -> Vec<RepairEntry> { QueryResponse::Repairs(entries) => entries }
    DueGarbage { now_ms: UnixMillis, grace_ms: u64, limit: u32 } -> (Vec<HashBytes>, u32) {
        QueryResponse::DueGarbage { hashes, limit } => (hashes, limit)
    }

    EventQueues {} -> Vec<(String, EventQueue)> { QueryResponse::EventQueues(queues) => queues }
    Events { target: String, limit: u32 } -> (EventQueue, Vec<BucketEvent>) { QueryResponse::Events { queue, events } => (queue, events) }
    Feeds { cursors: Vec<(BucketId, Option<FeedCursor>)>, limit: u32 } -> Vec<Option<(FeedCursor, Vec<BucketEvent>)>> { QueryResponse::Feeds(feeds) => feeds }
}

requests! { Query, QueryResponse, HistoryQuery, |query| Query::History(Box::new(query)), unwrap_history_response;
    Overview { bucket: BucketId } -> Option<history::BucketHistoryOverview> {
        HistoryResponse::Overview { settings, overview } => settings.map(|_| overview),
        HistoryResponse::Failed { settings: None, .. } => None
    }
    Diff {
        bucket: BucketId, from: Option<HistoryPoint>, to: HistoryPoint, prefix: String, after: Option<String>, limit: u32
    } -> (Vec<VersionDifference>, Option<String>) { HistoryResponse::Diff { entries, next, .. } => (entries, next) }
    DeletedBuckets { after: BucketId, limit: u16 } -> Vec<undelete::DeletedBucket> { HistoryResponse::DeletedBuckets(buckets) => buckets }
    DeletedBucket { bucket: BucketId } -> Option<(undelete::DeletedBucket, Vec<(BucketSetting, Bytes)>)> {
        HistoryResponse::DeletedBucket(found) => found
    }
    DefaultWindow {} -> u64 { HistoryResponse::DefaultWindow(window_ms) => window_ms }
    Saved { bucket: BucketId, after: Option<(String, u128)>, limit: u32 } -> ListingPage<SavedState> {
        HistoryResponse::Saved { entries, more, .. } => ListingPage { entries, more }
    }
    Activity { bucket: BucketId, from_s: u64, to_s: u64, bins: u32 } -> changes::BucketActivity {
        HistoryResponse::Activity { activity, .. } => activity
    }
    DeletedKeys {
        bucket: BucketId, prefix: String, delimiter: Option<String>, start: String, limit: u32
    } -> changes::DeletedKeys { HistoryResponse::DeletedKeys { page, .. } => page }
    Previous { bucket: BucketId, key: String } -> (Option<VersionSummary>, Option<PastState>) {
        HistoryResponse::Previous { current, previous, .. } => (current, previous)
    }
}

requests! { Query, QueryResponse, ReplicationQuery, |query| Query::Replication(Box::new(query)), unwrap_replication_response;
    Backlogs {} -> Vec<ReplicationBacklog> { ReplicationResponse::Backlogs(backlogs) => backlogs }
    Entries { bucket: BucketId, destination: ReplicationDestination, after: Option<(String, VersionId)>, limit: u32 } -> ListingPage<ReplicationEntry> {
        ReplicationResponse::Entries { entries, more } => ListingPage { entries, more }
    }
    Audits {} -> Vec<ReplicationAudit> { ReplicationResponse::Audits(audits) => audits }
}

requests! { Query, QueryResponse, ReplicationQuery, |query| Query::Replication(Box::new(query)), Some;
    LabeledVersions {
        bucket: BucketId, prefix: String, delimiter: Option<String>, from: ListFrom, after: Option<VersionSelector>, limit: u32
    } -> ListingPage<VersionEntry> { QueryResponse::Versions { entries, more, .. } => ListingPage { entries, more } }
    FindCopy { bucket: BucketId, key: String, lineage: Lineage } -> Option<Box<VersionRecord>> {
        QueryResponse::Versions { mut entries, .. } => match entries.pop() {
            Some(VersionEntry::Version { record, .. }) => Some(record),
            _ => None,
        }
    }
}

request!(Query, QueryResponse; ExportRequest, |request| Query::Export(Box::new(request)), Some, ExportResponse {
    QueryResponse::Export(response) => response
});

fn unwrap_history_response(response: QueryResponse) -> Option<HistoryResponse> {
    if let QueryResponse::History(response) = response { Some(*response) } else { None }
}

fn unwrap_replication_response(response: QueryResponse) -> Option<ReplicationResponse> {
    if let QueryResponse::Replication(response) = response { Some(*response) } else { None }
}
