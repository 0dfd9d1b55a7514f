//! A sample of each command, result, query and response that cluster level 4 added. `storage/api/tests/levels_test.rs`
//! pins their encodings.

use bytes::Bytes;
use cairn_storage_api::meta::backup::{
    BackupCommand, BackupHold, BackupStatus, CompletedBackup, ExportRequest, ExportResponse, ExportStep, PausePosition,
};
use cairn_storage_api::meta::command::DeleteOutcome;
use cairn_storage_api::meta::history::{
    BucketHistoryOverview, BucketSnapshot, CopyKey, HistoryCommand, HistoryError, HistoryOutcome, HistoryPoint,
    HistoryQuery, HistoryResponse, KeyCopyOutcome, PastRead, SavedState, SnapshotKind, SnapshotSchedule,
    VersionDifference,
};
use cairn_storage_api::meta::query::{ByteSelection, ListFrom, ObjectQuery};
use cairn_storage_api::meta::record::{BucketSetting, VersionLabel, VersionSelector};
use cairn_storage_api::meta::replication::{
    DestinationSyntax, FilterSyntax, ReplicaProvenance, ReplicationBacklog, ReplicationChange, ReplicationCommand,
    ReplicationConfig, ReplicationDestination, ReplicationEntry, ReplicationEntryId, ReplicationQuery,
    ReplicationResponse, ReplicationRule, ReplicationStatus, RuleSyntax, SendOutcome, SendReport,
};
use cairn_storage_api::meta::{Command, CommandOutcome, Query, QueryResponse, Rejection};
use cairn_storage_base::types::{BucketId, ReplicaId, VersionId};

use super::{BUCKET, DISK, OWNER, version};

pub(super) const VERSION: VersionId = VersionId { log_index: 300, position: 2 };
const LATER: VersionId = VersionId { log_index: 301, position: 0 };
const PAUSED: PausePosition = PausePosition { replica: ReplicaId(3), disk: DISK, term: 4, index: 5 };

pub(super) fn destination() -> ReplicationDestination {
    ReplicationDestination { target: "t".into(), bucket: "b".into() }
}

pub(super) fn entry_id() -> ReplicationEntryId {
    ReplicationEntryId { destination: destination(), key: "k".into(), version: VERSION }
}

pub(super) fn replica() -> ReplicaProvenance {
    ReplicaProvenance { origin: format!("s/{VERSION}"), modified_ms: Some(9) }
}

fn schedule() -> SnapshotSchedule {
    SnapshotSchedule { name: "daily".into(), every_ms: 1_000, keep: 7 }
}

fn snapshot(kind: SnapshotKind) -> BucketSnapshot {
    BucketSnapshot { name: "s".into(), at_ms: 5, id: VERSION, kind, expires_ms: Some(6) }
}

fn configuration() -> ReplicationConfig {
    let rule = |(filter, named_by)| ReplicationRule {
        id: "r".into(),
        priority: 3,
        enabled: true,
        prefix: "p".into(),
        tags: vec![("k".into(), "v".into())],
        delete_markers: false,
        existing_objects: true,
        destination: destination(),
        storage_class: Some("c".into()),
        paused: false,
        extras: Vec::new(),
        form: RuleSyntax {
            filter,
            destination: named_by,
            existing_objects: true,
            kms_objects: false,
            replica_modifications: filter == FilterSyntax::Tag,
            metrics: filter == FilterSyntax::Legacy,
        },
    };
    let forms = [
        (FilterSyntax::And, DestinationSyntax::Account),
        (FilterSyntax::Empty, DestinationSyntax::Implied),
        (FilterSyntax::Prefix, DestinationSyntax::Arn),
        (FilterSyntax::Tag, DestinationSyntax::Arn),
        (FilterSyntax::Legacy, DestinationSyntax::Arn),
    ];
    ReplicationConfig { role: "role".into(), rules: forms.map(rule).to_vec() }
}

pub fn commands() -> Vec<Command> {
    let bucket = BUCKET;
    let key = || "k".to_owned();
    let name = || "s".to_owned();
    let backup = [
        BackupCommand::Hold { id: 1, lease_ms: 2, renew: true },
        BackupCommand::Release { id: 1 },
        BackupCommand::BeginLoad,
        BackupCommand::Load { frame: Bytes::from_static(b"frame") },
        BackupCommand::FinishLoad,
        BackupCommand::SetModified { bucket, key: key(), version: VERSION, modified_ms: 3 },
        BackupCommand::Complete { id: 1, name: name() },
    ];
    let keys = vec![CopyKey { key: key(), source: Some(VERSION), replaces: Some(LATER) }];
    let kind = SnapshotKind::Manual;
    let history = [
        HistoryCommand::CreateSnapshot { bucket, name: name(), at: HistoryPoint::Time(5), kind, lifetime_ms: Some(6) },
        HistoryCommand::DeleteSnapshot { bucket, name: name() },
        HistoryCommand::SetWindow { bucket, window_ms: Some(8) },
        HistoryCommand::SetDefaultWindow { window_ms: 8 },
        HistoryCommand::PutSchedule { bucket, schedule: schedule() },
        HistoryCommand::DeleteSchedule { bucket, name: name() },
        HistoryCommand::Copy { source: BucketId(6), at: HistoryPoint::Snapshot(name()), bucket, owner: OWNER, keys },
        HistoryCommand::Purge { bucket, key: key(), limit: 9 },
    ];
    let sent = [SendOutcome::Done { remote_version: Some("r".into()) }, SendOutcome::Failed, SendOutcome::Gone];
    let reports = sent.map(|sent| SendReport { id: entry_id(), revision: LATER, sent }).to_vec();
    let replication = [
        ReplicationCommand::Serve { bucket, server: 1, reports },
        ReplicationCommand::Scan { bucket, limit: 9 },
        ReplicationCommand::Mark { bucket, key: key(), owner: OWNER, replica: replica() },
    ];
    let settings =
        [(BucketSetting::Replication, configuration().encode()), (BucketSetting::Fork, Bytes::from_static(b"fork"))];
    let statuses = [
        ReplicationStatus::Pending,
        ReplicationStatus::Completed,
        ReplicationStatus::Failed,
        ReplicationStatus::Replica { origin: replica().origin },
    ];
    let labels = statuses.iter().map(ReplicationStatus::encode).chain([replica().encode()]);

    let mut commands = Vec::new();
    commands.extend(backup.map(Box::new).map(Command::Backup));
    commands.extend(history.map(Box::new).map(Command::History));
    commands.extend(replication.map(Box::new).map(Command::Replication));
    commands.extend(settings.map(|(setting, value)| Command::SetBucketSetting { bucket, setting, value: Some(value) }));
    commands.extend(labels.map(|value| Command::SetLabel {
        bucket,
        key: key(),
        version: VERSION,
        label: VersionLabel::Replication,
        expected: None,
        value: Some(value),
    }));
    commands
}

pub fn results() -> Vec<Result<CommandOutcome, Rejection>> {
    let kinds = [SnapshotKind::Manual, SnapshotKind::Scheduled("daily".into()), SnapshotKind::Undo, SnapshotKind::Job];
    let copied = HistoryOutcome::Copied(vec![
        Ok(KeyCopyOutcome::Written { version: VERSION, null: true, size: 3 }),
        Ok(KeyCopyOutcome::Deleted(DeleteOutcome::Marked { version: VERSION, null: false })),
        Err(Rejection::SourceChanged),
    ]);
    let history = kinds.map(snapshot).map(HistoryOutcome::Snapshot).into_iter().chain([copied]);
    let outcomes =
        history.map(Box::new).map(CommandOutcome::History).chain([CommandOutcome::AlreadyReplicated(Some(VERSION))]);
    let errors = [
        HistoryError::NoSuchSnapshot,
        HistoryError::NoSuchSchedule,
        HistoryError::OutsideWindow { oldest_ms: Some(5) },
        HistoryError::HasSnapshots { count: 2 },
    ];
    outcomes.map(Ok).chain(errors.map(Rejection::History).map(Err)).collect()
}

pub fn queries() -> Vec<Query> {
    let bucket = BUCKET;
    let which = VersionSelector::Id(VERSION);
    let limit = 9;
    let key = || "k".to_owned();
    let prefix = || "p".to_owned();
    let after = || "a".to_owned();
    let reads = [
        PastRead::Object(ObjectQuery { bucket, key: key(), which, wanted: ByteSelection::All, limit }),
        PastRead::ObjectParts { bucket, key: key(), which, after: 3, limit },
        PastRead::Annotations { bucket, key: key(), which, prefix: prefix(), after: after(), limit, with_bytes: true },
        PastRead::List { bucket, prefix: prefix(), delimiter: Some("/".into()), from: ListFrom::Start, limit },
        PastRead::Versions { bucket, prefix: prefix(), delimiter: None, from: ListFrom::AfterKey(after()), limit },
    ];
    let from = Some(HistoryPoint::Time(5));
    let to = HistoryPoint::Now;
    let history = reads.map(|read| HistoryQuery::Read { point: HistoryPoint::Time(5), read }).into_iter().chain([
        HistoryQuery::Overview { bucket },
        HistoryQuery::Diff { bucket, from, to, prefix: prefix(), after: Some(after()), limit },
        HistoryQuery::DefaultWindow,
        HistoryQuery::Saved { bucket, after: Some((key(), 1 << 64 | 2)), limit },
    ]);
    let replication = [
        ReplicationQuery::Backlogs,
        ReplicationQuery::Entries { bucket, destination: destination(), after: Some((key(), VERSION)), limit },
    ];
    let steps = [
        ExportStep::Pause { pause_ms: 3 },
        ExportStep::Open(PAUSED),
        ExportStep::Resume,
        ExportStep::Frame { replica: ReplicaId(3), disk: DISK, number: 4 },
    ];

    let mut queries = vec![Query::Backup];
    queries.extend(history.map(Box::new).map(Query::History));
    queries.extend(replication.map(Box::new).map(Query::Replication));
    queries.extend(steps.map(|step| Query::Export(Box::new(ExportRequest { id: 1, attempt: 2, step }))));
    queries
}

pub fn responses() -> Vec<QueryResponse> {
    let settings = Some(3);
    let overview = BucketHistoryOverview {
        window_ms: Some(1),
        default_window_ms: 2,
        oldest_ms: Some(4),
        snapshots: vec![snapshot(SnapshotKind::Manual)],
        schedules: vec![schedule()],
        objects: 5,
        bytes: 6,
    };
    let difference = VersionDifference { key: "k".into(), from: Some(Box::new(version())), to: None };
    let saved = SavedState { key: "k".into(), position: 1 << 64 | 2, record: Some(Box::new(version())) };
    let history = [
        HistoryResponse::Overview { settings, overview },
        HistoryResponse::Diff { settings, entries: vec![difference], next: Some("n".into()) },
        HistoryResponse::DefaultWindow(8),
        HistoryResponse::Failed { settings, error: HistoryError::NoSuchSnapshot },
        HistoryResponse::Skipped { settings, after: "k".into() },
        HistoryResponse::Saved { settings, entries: vec![saved], more: true },
    ];
    let backlog = ReplicationBacklog {
        bucket: BUCKET,
        bucket_name: "n".into(),
        destination: destination(),
        entries: 1,
        bytes: 2,
        failed: 3,
        oldest_ms: Some(4),
        scanning: true,
    };
    let entries =
        [ReplicationChange::Version, ReplicationChange::DeleteMarker, ReplicationChange::Metadata].map(|change| {
            ReplicationEntry {
                id: entry_id(),
                change,
                queued_ms: 5,
                revision: LATER,
                failed: true,
                remote_version: Some("r".into()),
                storage_class: Some("c".into()),
            }
        });
    let replication = [
        ReplicationResponse::Backlogs(vec![backlog]),
        ReplicationResponse::Entries { entries: entries.to_vec(), more: true },
    ];
    let last_completed = Some(CompletedBackup { id: 3, name: "n".into(), time_ms: 4 });
    let export = [
        ExportResponse::Paused(PAUSED),
        ExportResponse::Done,
        ExportResponse::Interrupted,
        ExportResponse::Frame(Bytes::from_static(b"frame")),
        ExportResponse::Pending,
        ExportResponse::End,
        ExportResponse::Failed("why".into()),
    ];

    let status = BackupStatus { holds: vec![BackupHold { id: 1, until_ms: 2 }], last_completed };
    let mut responses = vec![QueryResponse::Backup(Box::new(status))];
    responses.extend(history.map(Box::new).map(QueryResponse::History));
    responses.extend(replication.map(Box::new).map(QueryResponse::Replication));
    responses.extend(export.map(QueryResponse::Export));
    responses
}
