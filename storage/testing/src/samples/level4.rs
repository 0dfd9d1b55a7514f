//! A sample of each command, result, query and answer that cluster level 4 added. `storage/api/tests/levels_test.rs`
//! pins their encodings.

use bytes::Bytes;
use cairn_storage_api::meta::backup::{
    BackupCommand, BackupStatus, CompletedBackup, ExportAnswer, ExportRequest, ExportStep, Hold, PausedAt,
};
use cairn_storage_api::meta::command::Deletion;
use cairn_storage_api::meta::history::{
    Copied, CopyKey, Difference, HistoryAnswer, HistoryCommand, HistoryError, HistoryOutcome, HistoryQuery, Overview,
    PastRead, Point, SavedState, Schedule, Snapshot, SnapshotKind,
};
use cairn_storage_api::meta::query::{ListFrom, ObjectQuery, Wanted};
use cairn_storage_api::meta::record::{Label, Setting, VersionSelector};
use cairn_storage_api::meta::replication::{
    Backlog, Change, Configuration, Destination, DestinationForm, Entry, EntryId, FilterForm, ReplicaOf,
    ReplicationAnswer, ReplicationCommand, ReplicationQuery, Report, Rule, RuleForm, Sent, Status,
};
use cairn_storage_api::meta::{Answer, Command, Outcome, Query, Rejection};
use cairn_storage_base::types::{BucketId, ReplicaId, VersionId};

use super::{BUCKET, DISK, OWNER, version};

pub(super) const VERSION: VersionId = VersionId { log_index: 300, position: 2 };
const LATER: VersionId = VersionId { log_index: 301, position: 0 };
const PAUSED: PausedAt = PausedAt { replica: ReplicaId(3), disk: DISK, term: 4, index: 5 };

pub(super) fn destination() -> Destination {
    Destination { target: "t".into(), bucket: "b".into() }
}

pub(super) fn entry_id() -> EntryId {
    EntryId { destination: destination(), key: "k".into(), version: VERSION }
}

pub(super) fn replica() -> ReplicaOf {
    ReplicaOf { origin: format!("s/{VERSION}"), modified_ms: Some(9) }
}

fn schedule() -> Schedule {
    Schedule { name: "daily".into(), every_ms: 1_000, keep: 7 }
}

fn snapshot(kind: SnapshotKind) -> Snapshot {
    Snapshot { name: "s".into(), at_ms: 5, id: VERSION, kind, expires_ms: Some(6) }
}

fn configuration() -> Configuration {
    let rule = |(filter, named_by)| Rule {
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
        form: RuleForm {
            filter,
            destination: named_by,
            existing_objects: true,
            kms_objects: false,
            replica_modifications: filter == FilterForm::Tag,
            metrics: filter == FilterForm::Legacy,
        },
    };
    let forms = [
        (FilterForm::And, DestinationForm::Account),
        (FilterForm::Empty, DestinationForm::Implied),
        (FilterForm::Prefix, DestinationForm::Arn),
        (FilterForm::Tag, DestinationForm::Arn),
        (FilterForm::Legacy, DestinationForm::Arn),
    ];
    Configuration { role: "role".into(), rules: forms.map(rule).to_vec() }
}

pub fn commands() -> Vec<Command> {
    let (bucket, key, name) = (BUCKET, || "k".to_owned(), || "s".to_owned());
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
        HistoryCommand::CreateSnapshot { bucket, name: name(), at: Point::Time(5), kind, lifetime_ms: Some(6) },
        HistoryCommand::DeleteSnapshot { bucket, name: name() },
        HistoryCommand::SetWindow { bucket, window_ms: Some(8) },
        HistoryCommand::SetDefaultWindow { window_ms: 8 },
        HistoryCommand::PutSchedule { bucket, schedule: schedule() },
        HistoryCommand::DeleteSchedule { bucket, name: name() },
        HistoryCommand::Copy { source: BucketId(6), at: Point::Snapshot(name()), bucket, owner: OWNER, keys },
        HistoryCommand::Purge { bucket, key: key(), limit: 9 },
    ];
    let sent = [Sent::Done { remote_version: Some("r".into()) }, Sent::Failed, Sent::Gone];
    let reports = sent.map(|sent| Report { id: entry_id(), revision: LATER, sent }).to_vec();
    let replication = [
        ReplicationCommand::Serve { bucket, server: 1, reports },
        ReplicationCommand::Scan { bucket, limit: 9 },
        ReplicationCommand::Mark { bucket, key: key(), owner: OWNER, replica: replica() },
    ];
    let settings = [(Setting::Replication, configuration().encode()), (Setting::Fork, Bytes::from_static(b"fork"))];
    let statuses = [Status::Pending, Status::Completed, Status::Failed, Status::Replica { origin: replica().origin }];
    let labels = statuses.iter().map(Status::encode).chain([replica().encode()]);

    let mut commands = Vec::new();
    commands.extend(backup.map(Box::new).map(Command::Backup));
    commands.extend(history.map(Box::new).map(Command::History));
    commands.extend(replication.map(Box::new).map(Command::Replication));
    commands.extend(settings.map(|(setting, value)| Command::SetBucketSetting { bucket, setting, value: Some(value) }));
    commands.extend(labels.map(|value| Command::SetLabel {
        bucket,
        key: key(),
        version: VERSION,
        label: Label::Replication,
        expected: None,
        value: Some(value),
    }));
    commands
}

pub fn results() -> Vec<Result<Outcome, Rejection>> {
    let kinds = [SnapshotKind::Manual, SnapshotKind::Scheduled("daily".into()), SnapshotKind::Undo, SnapshotKind::Job];
    let copied = HistoryOutcome::Copied(vec![
        Ok(Copied::Written { version: VERSION, null: true, size: 3 }),
        Ok(Copied::Deleted(Deletion::Marked { version: VERSION, null: false })),
        Err(Rejection::SourceChanged),
    ]);
    let history = kinds.map(snapshot).map(HistoryOutcome::Snapshot).into_iter().chain([copied]);
    let outcomes = history.map(Box::new).map(Outcome::History).chain([Outcome::AlreadyReplicated(Some(VERSION))]);
    let errors = [
        HistoryError::NoSuchSnapshot,
        HistoryError::NoSuchSchedule,
        HistoryError::OutsideWindow { oldest_ms: Some(5) },
        HistoryError::HasSnapshots { count: 2 },
    ];
    outcomes.map(Ok).chain(errors.map(Rejection::History).map(Err)).collect()
}

pub fn queries() -> Vec<Query> {
    let (bucket, which, limit) = (BUCKET, VersionSelector::Id(VERSION), 9);
    let (key, prefix, after) = (|| "k".to_owned(), || "p".to_owned(), || "a".to_owned());
    let reads = [
        PastRead::Object(ObjectQuery { bucket, key: key(), which, wanted: Wanted::All, limit }),
        PastRead::ObjectParts { bucket, key: key(), which, after: 3, limit },
        PastRead::Annotations { bucket, key: key(), which, prefix: prefix(), after: after(), limit, with_bytes: true },
        PastRead::List { bucket, prefix: prefix(), delimiter: Some("/".into()), from: ListFrom::Start, limit },
        PastRead::Versions { bucket, prefix: prefix(), delimiter: None, from: ListFrom::AfterKey(after()), limit },
    ];
    let (from, to) = (Some(Point::Time(5)), Point::Now);
    let history = reads.map(|read| HistoryQuery::Read { point: Point::Time(5), read }).into_iter().chain([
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

pub fn answers() -> Vec<Answer> {
    let settings = Some(3);
    let overview = Overview {
        window_ms: Some(1),
        default_window_ms: 2,
        oldest_ms: Some(4),
        snapshots: vec![snapshot(SnapshotKind::Manual)],
        schedules: vec![schedule()],
        objects: 5,
        bytes: 6,
    };
    let difference = Difference { key: "k".into(), from: Some(Box::new(version())), to: None };
    let saved = SavedState { key: "k".into(), position: 1 << 64 | 2, record: Some(Box::new(version())) };
    let history = [
        HistoryAnswer::Overview { settings, overview },
        HistoryAnswer::Diff { settings, entries: vec![difference], next: Some("n".into()) },
        HistoryAnswer::DefaultWindow(8),
        HistoryAnswer::Failed { settings, error: HistoryError::NoSuchSnapshot },
        HistoryAnswer::Skipped { settings, after: "k".into() },
        HistoryAnswer::Saved { settings, entries: vec![saved], more: true },
    ];
    let backlog = Backlog {
        bucket: BUCKET,
        bucket_name: "n".into(),
        destination: destination(),
        entries: 1,
        bytes: 2,
        failed: 3,
        oldest_ms: Some(4),
        scanning: true,
    };
    let entries = [Change::Version, Change::DeleteMarker, Change::Metadata].map(|change| Entry {
        id: entry_id(),
        change,
        queued_ms: 5,
        revision: LATER,
        failed: true,
        remote_version: Some("r".into()),
        storage_class: Some("c".into()),
    });
    let replication = [
        ReplicationAnswer::Backlogs(vec![backlog]),
        ReplicationAnswer::Entries { entries: entries.to_vec(), more: true },
    ];
    let last_completed = Some(CompletedBackup { id: 3, name: "n".into(), time_ms: 4 });
    let export = [
        ExportAnswer::Paused(PAUSED),
        ExportAnswer::Done,
        ExportAnswer::Interrupted,
        ExportAnswer::Frame(Bytes::from_static(b"frame")),
        ExportAnswer::Pending,
        ExportAnswer::End,
        ExportAnswer::Failed("why".into()),
    ];

    let status = BackupStatus { holds: vec![Hold { id: 1, until_ms: 2 }], last_completed };
    let mut answers = vec![Answer::Backup(Box::new(status))];
    answers.extend(history.map(Box::new).map(Answer::History));
    answers.extend(replication.map(Box::new).map(Answer::Replication));
    answers.extend(export.map(Answer::Export));
    answers
}
