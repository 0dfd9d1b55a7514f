//! A site, and the steps by which gateways replicate, import, verify and resync between two of them.

use bytes::Bytes;
use cairn_storage_api::meta::backup::BackupCommand;
use cairn_storage_api::meta::command::{Command, LockChange, Outcome, WriteCondition};
use cairn_storage_api::meta::lineage::{Arrival, Difference, Lineage, SiteId, Summary, compare};
use cairn_storage_api::meta::query::{ListFrom, VersionEntry};
use cairn_storage_api::meta::record::{Label, Lock, Setting, VersionRecord};
use cairn_storage_api::meta::replication::{
    Audit, Change, Conflict, Metadata, ReplicaOf, ReplicationCommand, Rule, Sent,
};
use cairn_storage_api::meta::{TypedQuery, queries};
use cairn_storage_base::types::{Level, UserId, VersionId};

use super::super::testing::{Source, destination, put_labelled, report, rule};
use crate::store::GroupStore;
use crate::testing::{BUCKET, Rig, create_bucket, fresh_store};

pub(super) const PEER: &str = "peer";

pub(super) struct Site {
    pub bucket: Source,
    pub name: String,
}

pub(super) fn lock(record: &VersionRecord) -> Lock {
    Lock::decode(record.attributes.label(Label::Lock))
}

/// Returns the number that a version was written with; zero for a delete marker.
pub(super) fn content(record: &VersionRecord) -> u8 {
    record.etag.md5[0]
}

/// Returns two sites that replicate to each other.
pub(super) fn pair() -> [Site; 2] {
    ["one", "two"].map(|name| {
        let mut site = Site::new(name.into(), fresh_store(), None);
        site.configure(|_| {});
        site
    })
}

impl Site {
    /// Creates a site without rules, or restores it from the frames of a backup.
    pub fn new(name: String, store: GroupStore, backup: Option<&[Vec<u8>]>) -> Self {
        let mut rig = Rig::over(store);
        rig.run(Command::SetLevel { level: Level::V5 }).unwrap();
        if let Some(frames) = backup {
            let frames = frames.iter().map(|frame| BackupCommand::Load { frame: Bytes::copy_from_slice(frame) });
            for step in [BackupCommand::BeginLoad].into_iter().chain(frames).chain([BackupCommand::FinishLoad]) {
                rig.run(Command::Backup(Box::new(step))).unwrap();
            }
            // The rig's counter starts again, and its ids must differ from those of the restored bodies.
            rig.next_id = SiteId::named(&name).0 >> 1;
        } else {
            rig.run(create_bucket(BUCKET)).unwrap();
            rig.set(Setting::Versioning, Some(b"Enabled")).unwrap();
            rig.set(Setting::ObjectLock, Some(b"{}")).unwrap();
        }
        Self { bucket: Source(rig), name }
    }

    pub fn id(&self) -> SiteId {
        SiteId::named(&self.name)
    }

    pub fn configure(&mut self, change: impl FnOnce(&mut Rule)) {
        let mut rule = rule(PEER, "");
        change(&mut rule);
        self.bucket.configure(&[rule]).unwrap();
    }

    pub fn read<Q: TypedQuery>(&self, query: Q) -> Q::Response {
        Q::decode(self.bucket.0.ask(query.encode())).unwrap()
    }

    pub fn audit(&self) -> Audit {
        self.read(queries::Audits {}).pop().unwrap()
    }

    /// Returns a key's versions and delete markers, newest first.
    pub fn versions(&self, key: &str) -> Vec<VersionRecord> {
        let (prefix, from) = (key.to_owned(), ListFrom::Start);
        let page = self.read(queries::LabeledVersions {
            bucket: BUCKET,
            prefix,
            delimiter: None,
            from,
            after: None,
            limit: 1000,
        });
        let record = |entry| if let VersionEntry::Version { record, .. } = entry { Some(*record) } else { None };
        page.entries.into_iter().filter_map(record).collect()
    }

    pub fn contents(&self, key: &str) -> Vec<u8> {
        self.versions(key).iter().map(content).collect()
    }

    pub fn write(&mut self, key: &str, content: u8) -> VersionId {
        let command = self.put(key, content, Vec::new());
        let Ok(Outcome::Version(record)) = self.bucket.0.run(command) else { panic!("the write failed") };
        record.version
    }

    pub fn put(&mut self, key: &str, content: u8, labels: Vec<(Label, Bytes)>) -> Command {
        let mut command = put_labelled(&mut self.bucket.0, key, labels);
        let Command::PutObject { etag, .. } = &mut command else { panic!("{command:?}") };
        etag.md5 = [content; 16];
        command
    }

    pub fn set_lock(&mut self, key: &str, version: VersionId, change: LockChange) {
        self.bucket.0.run(Command::SetLock { bucket: BUCKET, key: key.into(), version, change, bypass: true }).unwrap();
    }

    /// Stores a copy of a version of the site `from`, as a replica or as an import.
    pub fn receive(&mut self, from: &str, key: &str, record: &VersionRecord, is_replica: bool) {
        let arrival =
            Arrival { modified_ms: record.modified_ms, lineage: Some(Lineage::of(record).at(SiteId::named(from))) };
        let replica = is_replica.then(|| ReplicaOf { origin: format!("{from}/{}", record.version), modified_ms: None });
        if record.is_delete_marker() {
            let (key, owner, condition) = (key.to_owned(), UserId::default(), WriteCondition::Always);
            self.bucket
                .run(ReplicationCommand::ReceiveMarker { bucket: BUCKET, key, owner, condition, replica, arrival })
                .unwrap();
            return;
        }
        let mut attributes = record.attributes.clone();
        attributes.set_label(Label::Replication, replica.as_ref().map(ReplicaOf::encode));
        attributes.set_label(Label::Lineage, Some(arrival.encode()));
        let command = self.put(key, content(record), attributes.labels);
        self.bucket.0.run(command).unwrap();
    }

    /// Carries out the requests that a sender makes for one entry. The merges are sent whatever the copy's revisions
    /// are, as delayed requests would be.
    pub fn deliver(&mut self, from: &str, key: &str, record: &VersionRecord) {
        let own = Lineage::of(record);
        let Some(copy) =
            self.read(queries::FindCopy { bucket: BUCKET, key: key.into(), lineage: own.at(SiteId::named(from)) })
        else {
            if own.site != Some(self.id()) {
                self.receive(from, key, record, true);
            }
            return;
        };
        if record.is_delete_marker() {
            return;
        }
        let tags = |record: &VersionRecord| record.attributes.label(Label::Tags).cloned();
        for (revision, value) in [
            (own.tags, Metadata::Tags { expected: tags(&copy), value: tags(record) }),
            (own.legal_hold, Metadata::LegalHold(lock(record).legal_hold == Some(true))),
        ] {
            self.bucket
                .run(ReplicationCommand::Merge {
                    bucket: BUCKET,
                    key: key.into(),
                    version: copy.version,
                    revision,
                    value,
                })
                .unwrap();
        }
        let wanted = own.shared_retention(lock(record).retention);
        if let Some(stronger) = wanted.and_then(|wanted| wanted.strengthen(lock(&copy).retention)) {
            self.set_lock(key, copy.version, LockChange::Retention(Some(stronger)));
        }
    }

    /// Sends up to `limit` entries, and returns what it sent. Unless `is_reported`, the responses are lost.
    pub fn send(&mut self, to: &mut Self, limit: u32, is_reported: bool) -> Vec<(String, VersionRecord)> {
        let (mut sent, mut reports) = (Vec::new(), Vec::new());
        for entry in self.bucket.page(PEER, None, limit).0 {
            let found = self.versions(&entry.id.key).into_iter().find(|record| record.version == entry.id.version);
            reports
                .push(report(&entry, if found.is_some() { Sent::Done { remote_version: None } } else { Sent::Gone }));
            let has =
                |lineage| to.read(queries::FindCopy { bucket: BUCKET, key: entry.id.key.clone(), lineage }).is_some();
            let newest = self.versions(&entry.id.key).first().map(Lineage::of);
            let is_purged = newest.is_some_and(|newest| newest.site == Some(to.id()) && !has(newest));
            if let Some(record) = found.filter(|record| !is_purged || has(Lineage::of(record).at(self.id()))) {
                to.deliver(&self.name, &entry.id.key, &record);
                sent.push((entry.id.key, record));
            }
        }
        if is_reported && !reports.is_empty() {
            self.bucket.serve(reports);
        }
        sent
    }

    pub fn drain(&mut self, to: &mut Self) {
        while self.bucket.scan(1000) {}
        self.send(to, 1000, true);
    }

    pub fn differences(&self, to: &Self, key: &str) -> Vec<Difference> {
        let own = |site: &Self, record: &VersionRecord| Summary::of_source(record, site.id(), true, 0);
        let source: Vec<_> = self.versions(key).iter().map(|record| own(self, record)).collect();
        let listed = |record: &VersionRecord| Summary { retention: lock(record).retention, ..own(to, record) };
        compare(&source, &to.versions(key).iter().map(listed).collect::<Vec<_>>(), to.id())
    }

    /// Mends what `to` lacks of a key. With `overwrite`, this site's state also replaces what is newer there.
    pub fn resync(&mut self, to: &mut Self, key: &str, overwrite: bool) {
        let differences = self.differences(to, key);
        if differences.is_empty() {
            return;
        }
        let (own, theirs) = (self.versions(key), to.versions(key));
        let conflict = |source: usize, target: usize| Conflict {
            key: key.into(),
            version: own.get(source).map(|record| record.version),
            theirs: theirs.get(target).map(|record| Lineage::of(record).at(to.id())),
        };
        let (mut versions, mut conflicts) = (Vec::new(), Vec::new());
        for difference in differences {
            match difference {
                Difference::Missing { source } => versions.push((key.into(), own[source].version, Change::Version)),
                Difference::Stale { source } => versions.push((key.into(), own[source].version, Change::Metadata)),
                Difference::ChangedAtTarget { source, target } => conflicts.push(conflict(source, target)),
                Difference::Extra | Difference::DeletedAtTarget => conflicts.push(conflict(0, 0)),
            }
        }
        self.bucket
            .run(ReplicationCommand::Resend { bucket: BUCKET, destination: destination(PEER), versions })
            .unwrap();
        if overwrite {
            let (destination, owner) = (destination(PEER), UserId::default());
            self.bucket.run(ReplicationCommand::Supersede { bucket: BUCKET, destination, owner, conflicts }).unwrap();
        }
        self.drain(to);
    }
}
