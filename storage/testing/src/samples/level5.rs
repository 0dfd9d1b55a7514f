//! A sample of each command, result, query and response that cluster level 5 added. `storage/api/tests/levels_test.rs`
//! pins their encodings.

use bytes::Bytes;
use cairn_storage_api::meta::backup::{self, BackupCommand};
use cairn_storage_api::meta::changes::{BucketActivity, ChangeCountBin, DeletedKeys, PastState, VersionSummary};
use cairn_storage_api::meta::command::WriteCondition;
use cairn_storage_api::meta::history::{HistoryCommand, HistoryPoint, HistoryQuery, HistoryResponse};
use cairn_storage_api::meta::lineage::{LabelRevision, Lineage, ReplicaArrival, SiteId, StampProvenance, VersionStamp};
use cairn_storage_api::meta::query::ListFrom;
use cairn_storage_api::meta::record::{BucketSetting, DirectoryEntry, DirectoryState, VersionSelector};
use cairn_storage_api::meta::replication::{
    ReplicatedMetadata, ReplicationAudit, ReplicationChange, ReplicationCommand, ReplicationConflict, ReplicationQuery,
    ReplicationResponse, ReplicationVerification, SendOutcome, SendReport,
};
use cairn_storage_api::meta::undelete::DeletedBucket;
use cairn_storage_api::meta::{Command, CommandOutcome, Query, QueryResponse, Rejection, RootCommand};
use cairn_storage_base::types::GroupId;

use super::level4::{VERSION, destination, entry_id, replica};
use super::{BUCKET, ETAG, OWNER, bucket, directory_entry};

const SITE: SiteId = SiteId(11);
const OLD: Bytes = Bytes::from_static(b"old");
const NEW: Bytes = Bytes::from_static(b"new");

fn lineage(provenance: StampProvenance) -> Lineage {
    let stamp = VersionStamp { time_ms: 3, version: VERSION, step: 4, digest: 5 };
    let tags = LabelRevision::default();
    let legal_hold = LabelRevision::default();
    Lineage { stamp, site: Some(SITE), provenance, tags, legal_hold, retention_changed: true }
}

fn undeleting_directory_entry() -> DirectoryEntry {
    DirectoryEntry { state: DirectoryState::Undeleting { incarnation: 3 }, ..directory_entry() }
}

fn replication_commands() -> Vec<ReplicationCommand> {
    let bucket = BUCKET;
    let version = VERSION;
    let owner = OWNER;
    let key = || "k".to_owned();
    let sent = SendOutcome::Refused { remote_version: Some("r".into()), has_content: true };
    let arrival = ReplicaArrival { modified_ms: 6, lineage: Some(lineage(StampProvenance::Expiration)) };
    let conflicts = vec![ReplicationConflict {
        key: key(),
        version: Some(version),
        theirs: Some(lineage(StampProvenance::Estimated)),
    }];
    let merge =
        |value| ReplicationCommand::Merge { bucket, key: key(), version, revision: LabelRevision::default(), value };
    let condition = WriteCondition::Always;
    let lineage = lineage(StampProvenance::Written);
    let versions = vec![(key(), version, ReplicationChange::Metadata)];
    vec![
        ReplicationCommand::Serve {
            bucket,
            server: 1,
            reports: vec![SendReport { id: entry_id(), revision: version, sent }],
        },
        ReplicationCommand::ReceiveMarker { bucket, key: key(), owner, condition, replica: Some(replica()), arrival },
        merge(ReplicatedMetadata::Tags { expected: Some(OLD), value: Some(NEW) }),
        merge(ReplicatedMetadata::LegalHold(true)),
        ReplicationCommand::RestoreLineage { bucket, key: key(), version, modified_ms: 6, lineage },
        ReplicationCommand::Resend { bucket, destination: destination(), versions },
        ReplicationCommand::Supersede { bucket, destination: destination(), owner, conflicts },
        ReplicationCommand::Verified { bucket, destination: destination(), site: Some(SITE), differences: 2, skips: 3 },
        ReplicationCommand::Observe { bucket, destination: destination(), site: SITE },
    ]
}

pub fn commands() -> Vec<Command> {
    let backup = BackupCommand::RecordDestination { location: [0xab; 32], name: "n".into(), lost_chunks: 4 };
    let root = [
        RootCommand::ReclaimBucket { bucket: bucket(), group: GroupId(2), incarnation: 3 },
        RootCommand::SettleBucket { entry: undeleting_directory_entry(), keep: true },
    ];
    let history = [
        HistoryCommand::Undelete { bucket: BUCKET, incarnation: 3, name: "n".into(), owner: OWNER },
        HistoryCommand::DiscardDeleted { bucket: BUCKET, incarnation: 3 },
        HistoryCommand::ResealDeleted { bucket: BUCKET, old: OLD, new: NEW },
    ];

    let mut commands = vec![Command::Backup(Box::new(backup))];
    commands.extend(root.map(Command::Root));
    commands.extend(history.map(Box::new).map(Command::History));
    commands.extend(replication_commands().into_iter().map(Box::new).map(Command::Replication));
    commands
}

pub fn results() -> Vec<Result<CommandOutcome, Rejection>> {
    vec![
        Ok(CommandOutcome::Directory(undeleting_directory_entry())),
        Err(Rejection::BucketTaken(Box::new(undeleting_directory_entry()))),
    ]
}

pub fn queries() -> Vec<Query> {
    let bucket = BUCKET;
    let limit = 9;
    let from = ListFrom::AfterKey("a".into());
    let after = Some(VersionSelector::Id(VERSION));
    let key = || "k".to_owned();
    let prefix = || "p".to_owned();
    let delimiter = || Some("/".to_owned());
    let history = [
        HistoryQuery::Activity { bucket, from_s: 1, to_s: 2, bins: 3 },
        HistoryQuery::DeletedKeys { bucket, prefix: prefix(), delimiter: delimiter(), start: key(), limit },
        HistoryQuery::Previous { bucket, key: key() },
        HistoryQuery::LastTags { bucket, key: key(), point: HistoryPoint::Time(5) },
        HistoryQuery::DeletedBuckets { after: bucket, limit: 9 },
        HistoryQuery::DeletedBucket { bucket },
    ];
    let replication = [
        ReplicationQuery::Audits,
        ReplicationQuery::LabeledVersions { bucket, prefix: prefix(), delimiter: delimiter(), from, after, limit },
        ReplicationQuery::FindCopy { bucket, key: key(), lineage: lineage(StampProvenance::Written) },
    ];

    let mut queries = vec![Query::BackupDestinations];
    queries.extend(history.map(Box::new).map(Query::History));
    queries.extend(replication.map(Box::new).map(Query::Replication));
    queries
}

pub fn responses() -> Vec<QueryResponse> {
    let settings = Some(3);
    let object = Some(VersionSummary { size: 1, etag: ETAG, modified_ms: 2 });
    let bins = vec![ChangeCountBin { writes: 5, deletes: 6, first_delete_s: Some(7) }];
    let activity = BucketActivity { from_s: 1, to_s: 2, step_s: 4, bins, counted_from_s: Some(8) };
    let state = PastState { point: HistoryPoint::Time(5), object, ended_s: Some(6) };
    let page =
        DeletedKeys { keys: vec![("k".into(), state.clone())], prefixes: vec!["p".into()], next: Some("n".into()) };
    let deleted = DeletedBucket {
        record: bucket(),
        incarnation: 1,
        deleted_ms: 2,
        expires_ms: 3,
        emptied_ms: Some(4),
        later_writes: 5,
        objects: 6,
        bytes: 7,
    };
    let history = [
        HistoryResponse::Activity { settings, activity },
        HistoryResponse::DeletedKeys { settings, page },
        HistoryResponse::Previous { settings, current: object, previous: Some(state) },
        HistoryResponse::LastTags { settings, labels: vec![Some(OLD), None] },
        HistoryResponse::DeletedBuckets(vec![deleted.clone()]),
        HistoryResponse::DeletedBucket(Some((deleted, vec![(BucketSetting::Keys, OLD)]))),
    ];
    let audit = ReplicationAudit {
        bucket: BUCKET,
        destination: destination(),
        skipped: 1,
        refused: 2,
        skips: 3,
        disabled: true,
        paused: false,
        restored: true,
        has_sent: false,
        target_site: Some(SITE),
        target_replaced: true,
        verified: Some(ReplicationVerification { at_ms: 4, differences: 5 }),
    };
    let repository =
        backup::BackupDestinationRecord { location: [0xab; 32], name: "n".into(), time_ms: 3, lost_chunks: 4 };

    let mut responses = vec![QueryResponse::BackupDestinations(vec![repository])];
    responses.extend(history.map(Box::new).map(QueryResponse::History));
    responses.push(QueryResponse::Replication(Box::new(ReplicationResponse::Audits(vec![audit]))));
    responses
}
