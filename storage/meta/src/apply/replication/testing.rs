//! Helpers for the tests of replication.

use bytes::Bytes;
use cairn_storage_api::meta::command::{
    Command, CommandOutcome, DeleteOutcome, DeleteTarget, NewBody, Rejection, WriteCondition,
};
use cairn_storage_api::meta::query::{ByteSelection, Query, QueryResponse};
use cairn_storage_api::meta::record::{
    BucketSetting, EventAuthor, EventOrigin, VersionLabel, VersionRecord, VersionSelector,
};
use cairn_storage_api::meta::replication::{
    ReplicationBacklog, ReplicationCommand, ReplicationConfig, ReplicationDestination, ReplicationEntry,
    ReplicationQuery, ReplicationResponse, ReplicationRule, ReplicationStatus, RuleSyntax, SendOutcome, SendReport,
};
use cairn_storage_base::types::{ClusterLevel, UserId, VersionId};

use crate::testing::{self, BUCKET, GroupRig};

pub(super) const TAGS_LABEL: &[u8] = br#"[["k","v"]]"#;

pub(super) fn destination(target: &str) -> ReplicationDestination {
    ReplicationDestination { target: target.to_owned(), bucket: "copy".to_owned() }
}

/// Returns a rule for new versions and delete markers.
pub(super) fn rule(target: &str, prefix: &str) -> ReplicationRule {
    ReplicationRule {
        id: format!("{target} {prefix}"),
        priority: 0,
        enabled: true,
        prefix: prefix.to_owned(),
        tags: Vec::new(),
        delete_markers: true,
        existing_objects: false,
        destination: destination(target),
        storage_class: None,
        form: RuleSyntax::default(),
        paused: false,
        extras: Vec::new(),
    }
}

pub(super) fn new_send_report(entry: &ReplicationEntry, sent: SendOutcome) -> SendReport {
    SendReport { id: entry.id.clone(), revision: entry.revision, sent }
}

pub(super) fn success_report(entry: &ReplicationEntry) -> SendReport {
    new_send_report(entry, SendOutcome::Done { remote_version: Some(format!("remote {}", entry.id.version)) })
}

/// Returns the command that puts three bytes with these labels.
pub(super) fn labelled_put_command(rig: &mut GroupRig, key: &str, labels: Vec<(VersionLabel, Bytes)>) -> Command {
    let mut command =
        testing::put_command(key, NewBody::Inline { id: rig.next_manifest_id(), bytes: Bytes::from_static(b"abc") }, 3);
    let Command::PutObject { attributes, .. } = &mut command else { panic!("{command:?}") };
    attributes.labels = labels;
    command
}

/// A versioned bucket at the cluster level of replication.
pub(super) struct TestSourceBucket(pub GroupRig);

impl TestSourceBucket {
    pub fn new(rules: &[ReplicationRule]) -> Self {
        let mut source = Self(GroupRig::with_bucket());
        source.0.apply_command(Command::SetLevel { level: ClusterLevel::V4 }).unwrap();
        source.0.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
        source.configure(rules).unwrap();
        source
    }

    /// Puts the rules, or deletes the configuration if there are none.
    pub fn configure(&mut self, rules: &[ReplicationRule]) -> Result<u64, Rejection> {
        let value = ReplicationConfig { role: String::new(), rules: rules.to_vec() }.encode();
        self.0.set_setting(BucketSetting::Replication, (!rules.is_empty()).then_some(&value[..]))
    }

    pub fn put(&mut self, key: &str) -> VersionId {
        self.put_with(key, Vec::new())
    }

    pub fn put_with(&mut self, key: &str, labels: Vec<(VersionLabel, Bytes)>) -> VersionId {
        let command = labelled_put_command(&mut self.0, key, labels);
        match self.0.apply_command(command) {
            Ok(CommandOutcome::Version(record)) => record.version,
            other => panic!("{other:?}"),
        }
    }

    /// Deletes as a client or as a lifecycle does.
    pub fn delete(
        &mut self,
        key: &str,
        selector: VersionSelector,
        origin: EventOrigin,
    ) -> Result<DeleteOutcome, Rejection> {
        let target = DeleteTarget { key: key.into(), condition: WriteCondition::Always, modified_ms: None, size: None };
        let owner = UserId::default();
        let targets = vec![(target, selector)];
        let mut envelope =
            self.0.next_envelope(Command::DeleteVersions { bucket: BUCKET, owner, targets, bypass: false });
        let author = EventAuthor { way: origin, user: String::new(), address: String::new(), request: String::new() };
        envelope.author = Some(Box::new(author));
        match self.0.apply(vec![envelope]).remove(0) {
            Ok(CommandOutcome::Deletions(mut deletions)) if deletions.len() == 1 => deletions.remove(0),
            other => panic!("{other:?}"),
        }
    }

    /// Adds the tag of [`TAGS_LABEL`] to a version, or removes it.
    pub fn toggle_tag(&mut self, key: &str, version: VersionId) {
        let expected = self.record(key, version).unwrap().attributes.label(VersionLabel::Tags).cloned();
        let value = expected.is_none().then_some(Bytes::from_static(TAGS_LABEL));
        let label = VersionLabel::Tags;
        self.0
            .apply_command(Command::SetLabel { bucket: BUCKET, key: key.into(), version, label, expected, value })
            .unwrap();
    }

    pub fn record(&self, key: &str, version: VersionId) -> Option<VersionRecord> {
        let key = key.to_owned();
        let selector = VersionSelector::Id(version);
        match self.0.query(Query::Object {
            bucket: BUCKET,
            key,
            which: selector,
            wanted: ByteSelection::Nothing,
            limit: 0,
        }) {
            QueryResponse::Object { object, .. } => object.map(|object| object.record),
            other => panic!("{other:?}"),
        }
    }

    pub fn status(&self, key: &str, version: VersionId) -> Option<ReplicationStatus> {
        ReplicationStatus::from_attributes(&self.record(key, version).unwrap().attributes)
    }

    pub fn run(&mut self, command: ReplicationCommand) -> Result<CommandOutcome, Rejection> {
        self.0.apply_command(Command::Replication(Box::new(command)))
    }

    pub fn submit_reports(&mut self, reports: Vec<SendReport>) {
        assert_eq!(
            self.run(ReplicationCommand::Serve { bucket: BUCKET, server: 1, reports }),
            Ok(CommandOutcome::Done)
        );
    }

    /// Does one step of the scan, and returns whether more remain.
    pub fn scan_step(&mut self, limit: u32) -> bool {
        match self.run(ReplicationCommand::Scan { bucket: BUCKET, limit }) {
            Ok(CommandOutcome::Progress { taken, more }) if taken <= limit => more,
            other => panic!("{other:?}"),
        }
    }

    fn query_replication(&self, query: ReplicationQuery) -> ReplicationResponse {
        match self.0.query(Query::Replication(Box::new(query))) {
            QueryResponse::Replication(response) => *response,
            other => panic!("{other:?}"),
        }
    }

    pub fn backlogs(&self) -> Vec<ReplicationBacklog> {
        match self.query_replication(ReplicationQuery::Backlogs) {
            ReplicationResponse::Backlogs(backlogs) => backlogs,
            other => panic!("{other:?}"),
        }
    }

    pub fn queue_page(
        &self,
        target: &str,
        after: Option<&ReplicationEntry>,
        limit: u32,
    ) -> (Vec<ReplicationEntry>, bool) {
        let after = after.map(|entry| (entry.id.key.clone(), entry.id.version));
        match self.query_replication(ReplicationQuery::Entries {
            bucket: BUCKET,
            destination: destination(target),
            after,
            limit,
        }) {
            ReplicationResponse::Entries { entries, more } => (entries, more),
            other => panic!("{other:?}"),
        }
    }

    /// Returns all entries that are offered for a target, read in short pages.
    pub fn queue_entries(&self, target: &str) -> Vec<ReplicationEntry> {
        let mut entries: Vec<ReplicationEntry> = Vec::new();
        loop {
            let (page, more) = self.queue_page(target, entries.last(), 7);
            entries.extend(page);
            if !more {
                return entries;
            }
        }
    }
}
