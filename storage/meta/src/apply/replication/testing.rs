//! Helpers for the tests of replication.

use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, DeleteTarget, Deletion, NewBody, Outcome, Rejection, WriteCondition};
use cairn_storage_api::meta::query::{Answer, Query, Wanted};
use cairn_storage_api::meta::record::{Author, Label, Origin, Setting, VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::{
    Backlog, Configuration, Destination, Entry, ReplicationAnswer, ReplicationCommand, ReplicationQuery, Report, Rule,
    RuleForm, Sent, Status,
};
use cairn_storage_base::types::{Level, UserId, VersionId};

use crate::testing::{self, BUCKET, Rig};

pub(super) const TAGGED: &[u8] = br#"[["k","v"]]"#;

pub(super) fn destination(target: &str) -> Destination {
    Destination { target: target.to_owned(), bucket: "copy".to_owned() }
}

/// Returns a rule for new versions and delete markers.
pub(super) fn rule(target: &str, prefix: &str) -> Rule {
    Rule {
        id: format!("{target} {prefix}"),
        priority: 0,
        enabled: true,
        prefix: prefix.to_owned(),
        tags: Vec::new(),
        delete_markers: true,
        existing_objects: false,
        destination: destination(target),
        storage_class: None,
        form: RuleForm::default(),
        paused: false,
        extras: Vec::new(),
    }
}

pub(super) fn report(entry: &Entry, sent: Sent) -> Report {
    Report { id: entry.id.clone(), revision: entry.revision, sent }
}

pub(super) fn done(entry: &Entry) -> Report {
    report(entry, Sent::Done { remote_version: Some(format!("remote {}", entry.id.version)) })
}

/// Returns the command that puts three bytes with these labels.
pub(super) fn put_labelled(rig: &mut Rig, key: &str, labels: Vec<(Label, Bytes)>) -> Command {
    let mut command = testing::put(key, NewBody::Inline { id: rig.id(), bytes: Bytes::from_static(b"abc") }, 3);
    let Command::PutObject { attributes, .. } = &mut command else { panic!("{command:?}") };
    attributes.labels = labels;
    command
}

/// A versioned bucket at the cluster level of replication.
pub(super) struct Source(pub Rig);

impl Source {
    pub fn new(rules: &[Rule]) -> Self {
        let mut source = Self(Rig::with_bucket());
        source.0.run(Command::SetLevel { level: Level::V4 }).unwrap();
        source.0.set(Setting::Versioning, Some(b"Enabled")).unwrap();
        source.configure(rules).unwrap();
        source
    }

    /// Puts the rules, or deletes the configuration if there are none.
    pub fn configure(&mut self, rules: &[Rule]) -> Result<u64, Rejection> {
        let value = Configuration { role: String::new(), rules: rules.to_vec() }.encode();
        self.0.set(Setting::Replication, (!rules.is_empty()).then_some(&value[..]))
    }

    pub fn put(&mut self, key: &str) -> VersionId {
        self.put_with(key, Vec::new())
    }

    pub fn put_with(&mut self, key: &str, labels: Vec<(Label, Bytes)>) -> VersionId {
        let command = put_labelled(&mut self.0, key, labels);
        match self.0.run(command) {
            Ok(Outcome::Version(record)) => record.version,
            other => panic!("{other:?}"),
        }
    }

    /// Deletes as a client or as a lifecycle does.
    pub fn delete(&mut self, key: &str, which: VersionSelector, way: Origin) -> Result<Deletion, Rejection> {
        let target = DeleteTarget { key: key.into(), condition: WriteCondition::Always, modified_ms: None, size: None };
        let (owner, targets) = (UserId::default(), vec![(target, which)]);
        let mut envelope = self.0.envelope(Command::DeleteVersions { bucket: BUCKET, owner, targets, bypass: false });
        let author = Author { way, user: String::new(), address: String::new(), request: String::new() };
        envelope.author = Some(Box::new(author));
        match self.0.apply(vec![envelope]).remove(0) {
            Ok(Outcome::Deletions(mut deletions)) if deletions.len() == 1 => deletions.remove(0),
            other => panic!("{other:?}"),
        }
    }

    /// Adds the tag of [`TAGGED`] to a version, or removes it.
    pub fn toggle_tag(&mut self, key: &str, version: VersionId) {
        let expected = self.record(key, version).unwrap().attributes.label(Label::Tags).cloned();
        let value = expected.is_none().then_some(Bytes::from_static(TAGGED));
        let label = Label::Tags;
        self.0.run(Command::SetLabel { bucket: BUCKET, key: key.into(), version, label, expected, value }).unwrap();
    }

    pub fn record(&self, key: &str, version: VersionId) -> Option<VersionRecord> {
        let (key, which) = (key.to_owned(), VersionSelector::Id(version));
        match self.0.ask(Query::Object { bucket: BUCKET, key, which, wanted: Wanted::Nothing, limit: 0 }) {
            Answer::Object { object, .. } => object.map(|object| object.record),
            other => panic!("{other:?}"),
        }
    }

    pub fn status(&self, key: &str, version: VersionId) -> Option<Status> {
        Status::of(&self.record(key, version).unwrap().attributes)
    }

    pub fn run(&mut self, command: ReplicationCommand) -> Result<Outcome, Rejection> {
        self.0.run(Command::Replication(Box::new(command)))
    }

    pub fn serve(&mut self, reports: Vec<Report>) {
        assert_eq!(self.run(ReplicationCommand::Serve { bucket: BUCKET, server: 1, reports }), Ok(Outcome::Done));
    }

    /// Does one step of the scan, and returns whether more remain.
    pub fn scan(&mut self, limit: u32) -> bool {
        match self.run(ReplicationCommand::Scan { bucket: BUCKET, limit }) {
            Ok(Outcome::Progress { taken, more }) if taken <= limit => more,
            other => panic!("{other:?}"),
        }
    }

    fn ask(&self, query: ReplicationQuery) -> ReplicationAnswer {
        match self.0.ask(Query::Replication(Box::new(query))) {
            Answer::Replication(answer) => *answer,
            other => panic!("{other:?}"),
        }
    }

    pub fn backlogs(&self) -> Vec<Backlog> {
        match self.ask(ReplicationQuery::Backlogs) {
            ReplicationAnswer::Backlogs(backlogs) => backlogs,
            other => panic!("{other:?}"),
        }
    }

    pub fn page(&self, target: &str, after: Option<&Entry>, limit: u32) -> (Vec<Entry>, bool) {
        let after = after.map(|entry| (entry.id.key.clone(), entry.id.version));
        match self.ask(ReplicationQuery::Entries { bucket: BUCKET, destination: destination(target), after, limit }) {
            ReplicationAnswer::Entries { entries, more } => (entries, more),
            other => panic!("{other:?}"),
        }
    }

    /// Returns all entries that are offered for a target, read in short pages.
    pub fn entries(&self, target: &str) -> Vec<Entry> {
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let (page, more) = self.page(target, entries.last(), 7);
            entries.extend(page);
            if !more {
                return entries;
            }
        }
    }
}
