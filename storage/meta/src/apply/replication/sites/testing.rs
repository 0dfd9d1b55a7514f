//! A site, and the steps by which gateways replicate, import, verify and resync between two of them.

use bytes::Bytes;
use cairn_storage_api::meta::backup::BackupCommand;
use cairn_storage_api::meta::command::{Command, CommandOutcome, LockChange, WriteCondition};
use cairn_storage_api::meta::lineage::{
    Lineage, LineageDifference, LineageSummary, ReplicaArrival, SiteId, compare_versions,
};
use cairn_storage_api::meta::query::{ListFrom, VersionEntry};
use cairn_storage_api::meta::record::{BucketSetting, VersionLabel, VersionLock, VersionRecord};
use cairn_storage_api::meta::replication::{
    ReplicaProvenance, ReplicatedMetadata, ReplicationAudit, ReplicationChange, ReplicationCommand,
    ReplicationConflict, ReplicationRule, SendOutcome,
};
use cairn_storage_api::meta::{TypedQuery, queries};
use cairn_storage_base::types::{ClusterLevel, UserId, VersionId};

use super::super::testing::{TestSourceBucket, destination, labelled_put_command, new_send_report, rule};
use crate::store::GroupStore;
use crate::testing::{BUCKET, GroupRig, create_bucket_command, fresh_store};

pub(super) const PEER: &str = "peer";

pub(super) struct TestSite {
    pub bucket: TestSourceBucket,
    pub name: String,
}

pub(super) fn version_lock(record: &VersionRecord) -> VersionLock {
    VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock))
}

/// Returns the number that a version was written with; zero for a delete marker.
pub(super) fn content_number(record: &VersionRecord) -> u8 {
    record.etag.md5[0]
}

/// Returns two sites that replicate to each other.
pub(super) fn replicating_pair() -> [TestSite; 2] {
    ["one", "two"].map(|name| {
        let mut site = TestSite::new(name.into(), fresh_store(), None);
        site.configure(|_| {});
        site
    })
}

impl TestSite {
    /// Creates a site without rules, or restores it from the frames of a backup.
    pub fn new(name: String, store: GroupStore, backup: Option<&[Vec<u8>]>) -> Self {
        let mut rig = GroupRig::from_store(store);
        rig.apply_command(Command::SetLevel { level: ClusterLevel::V5 }).unwrap();
        if let Some(frames) = backup {
            let frames = frames.iter().map(|frame| BackupCommand::Load { frame: Bytes::copy_from_slice(frame) });
            for step in [BackupCommand::BeginLoad].into_iter().chain(frames).chain([BackupCommand::FinishLoad]) {
                rig.apply_command(Command::Backup(Box::new(step))).unwrap();
            }
            // The rig's counter starts again, and its ids must differ from those of the restored bodies.
            rig.next_id = SiteId::from_name(&name).0 >> 1;
        } else {
            rig.apply_command(create_bucket_command(BUCKET)).unwrap();
            rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
            rig.set_setting(BucketSetting::ObjectLock, Some(b"{}")).unwrap();
        }
        Self { bucket: TestSourceBucket(rig), name }
    }

    pub fn id(&self) -> SiteId {
        SiteId::from_name(&self.name)
    }

    pub fn configure(&mut self, change: impl FnOnce(&mut ReplicationRule)) {
        let mut rule = rule(PEER, "");
        change(&mut rule);
        self.bucket.configure(&[rule]).unwrap();
    }

    pub fn read<Q: TypedQuery>(&self, query: Q) -> Q::Response {
        Q::decode(self.bucket.0.query(query.encode())).unwrap()
    }

    pub fn audit(&self) -> ReplicationAudit {
        self.read(queries::Audits {}).pop().unwrap()
    }

    /// Returns a key's versions and delete markers, newest first.
    pub fn versions(&self, key: &str) -> Vec<VersionRecord> {
        let prefix = key.to_owned();
        let from = ListFrom::Start;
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
        self.versions(key).iter().map(content_number).collect()
    }

    pub fn write(&mut self, key: &str, content: u8) -> VersionId {
        let command = self.put_command(key, content, Vec::new());
        let Ok(CommandOutcome::Version(record)) = self.bucket.0.apply_command(command) else {
            panic!("the write failed")
        };
        record.version
    }

    pub fn put_command(&mut self, key: &str, content: u8, labels: Vec<(VersionLabel, Bytes)>) -> Command {
        let mut command = labelled_put_command(&mut self.bucket.0, key, labels);
        let Command::PutObject { etag, .. } = &mut command else { panic!("{command:?}") };
        etag.md5 = [content; 16];
        command
    }

    pub fn set_lock(&mut self, key: &str, version: VersionId, change: LockChange) {
        self.bucket
            .0
            .apply_command(Command::SetLock { bucket: BUCKET, key: key.into(), version, change, bypass: true })
            .unwrap();
    }

    /// Stores a copy of a version of the site `from`, as a replica or as an import.
    pub fn receive_copy(&mut self, from: &str, key: &str, record: &VersionRecord, is_replica: bool) {
        let arrival = ReplicaArrival {
            modified_ms: record.modified_ms,
            lineage: Some(Lineage::from_record(record).with_default_site(SiteId::from_name(from))),
        };
        let replica =
            is_replica.then(|| ReplicaProvenance { origin: format!("{from}/{}", record.version), modified_ms: None });
        if record.is_delete_marker() {
            let key = key.to_owned();
            let owner = UserId::default();
            let condition = WriteCondition::Always;
            self.bucket
                .run(ReplicationCommand::ReceiveMarker { bucket: BUCKET, key, owner, condition, replica, arrival })
                .unwrap();
            return;
        }
        let mut attributes = record.attributes.clone();
        attributes.set_label(VersionLabel::Replication, replica.as_ref().map(ReplicaProvenance::encode));
        attributes.set_label(VersionLabel::Lineage, Some(arrival.encode()));
        let command = self.put_command(key, content_number(record), attributes.labels);
        self.bucket.0.apply_command(command).unwrap();
    }

    /// Carries out the requests that a sender makes for one entry. The merges are sent whatever the copy's revisions
    /// are, as delayed requests would be.
    pub fn deliver_entry(&mut self, from: &str, key: &str, record: &VersionRecord) {
        let source_lineage = Lineage::from_record(record);
        let Some(copy) = self.read(queries::FindCopy {
            bucket: BUCKET,
            key: key.into(),
            lineage: source_lineage.with_default_site(SiteId::from_name(from)),
        }) else {
            if source_lineage.site != Some(self.id()) {
                self.receive_copy(from, key, record, true);
            }
            return;
        };
        if record.is_delete_marker() {
            return;
        }
        let tags = |record: &VersionRecord| record.attributes.label(VersionLabel::Tags).cloned();
        for (revision, value) in [
            (source_lineage.tags, ReplicatedMetadata::Tags { expected: tags(&copy), value: tags(record) }),
            (source_lineage.legal_hold, ReplicatedMetadata::LegalHold(version_lock(record).legal_hold == Some(true))),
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
        let required = source_lineage.shared_retention(version_lock(record).retention);
        if let Some(stronger) =
            required.and_then(|required| required.strictest_if_copy_is_weaker(version_lock(&copy).retention))
        {
            self.set_lock(key, copy.version, LockChange::Retention(Some(stronger)));
        }
    }

    /// Sends up to `limit` entries, and returns what it sent. Unless `is_reported`, the responses are lost.
    pub fn send_entries(&mut self, to: &mut Self, limit: u32, is_reported: bool) -> Vec<(String, VersionRecord)> {
        let mut sent = Vec::new();
        let mut reports = Vec::new();
        for entry in self.bucket.queue_page(PEER, None, limit).0 {
            let version = self.versions(&entry.id.key).into_iter().find(|record| record.version == entry.id.version);
            reports.push(new_send_report(
                &entry,
                if version.is_some() { SendOutcome::Done { remote_version: None } } else { SendOutcome::Gone },
            ));
            let has_copy =
                |lineage| to.read(queries::FindCopy { bucket: BUCKET, key: entry.id.key.clone(), lineage }).is_some();
            let newest = self.versions(&entry.id.key).first().map(Lineage::from_record);
            let is_purged = newest.is_some_and(|newest| newest.site == Some(to.id()) && !has_copy(newest));
            if let Some(record) = version
                .filter(|record| !is_purged || has_copy(Lineage::from_record(record).with_default_site(self.id())))
            {
                to.deliver_entry(&self.name, &entry.id.key, &record);
                sent.push((entry.id.key, record));
            }
        }
        if is_reported && !reports.is_empty() {
            self.bucket.submit_reports(reports);
        }
        sent
    }

    pub fn drain_queue(&mut self, to: &mut Self) {
        while self.bucket.scan_step(1000) {}
        self.send_entries(to, 1000, true);
    }

    pub fn differences(&self, to: &Self, key: &str) -> Vec<LineageDifference> {
        let summarize =
            |site: &Self, record: &VersionRecord| LineageSummary::from_source_version(record, site.id(), true, 0);
        let source: Vec<_> = self.versions(key).iter().map(|record| summarize(self, record)).collect();
        let summarize_target = |record: &VersionRecord| LineageSummary {
            retention: version_lock(record).retention,
            ..summarize(to, record)
        };
        compare_versions(&source, &to.versions(key).iter().map(summarize_target).collect::<Vec<_>>(), to.id())
    }

    /// Mends what `to` lacks of a key. With `overwrite`, this site's state also replaces what is newer there.
    pub fn resync(&mut self, to: &mut Self, key: &str, overwrite: bool) {
        let differences = self.differences(to, key);
        if differences.is_empty() {
            return;
        }
        let local_versions = self.versions(key);
        let remote_versions = to.versions(key);
        let conflict = |source: usize, target: usize| ReplicationConflict {
            key: key.into(),
            version: local_versions.get(source).map(|record| record.version),
            theirs: remote_versions.get(target).map(|record| Lineage::from_record(record).with_default_site(to.id())),
        };
        let mut versions = Vec::new();
        let mut conflicts = Vec::new();
        for difference in differences {
            match difference {
                LineageDifference::Missing { source } => {
                    versions.push((key.into(), local_versions[source].version, ReplicationChange::Version))
                }
                LineageDifference::Stale { source } => {
                    versions.push((key.into(), local_versions[source].version, ReplicationChange::Metadata))
                }
                LineageDifference::ChangedAtTarget { source, target } => conflicts.push(conflict(source, target)),
                LineageDifference::Extra | LineageDifference::DeletedAtTarget => conflicts.push(conflict(0, 0)),
            }
        }
        self.bucket
            .run(ReplicationCommand::Resend { bucket: BUCKET, destination: destination(PEER), versions })
            .unwrap();
        if overwrite {
            let destination = destination(PEER);
            let owner = UserId::default();
            self.bucket.run(ReplicationCommand::Supersede { bucket: BUCKET, destination, owner, conflicts }).unwrap();
        }
        self.drain_queue(to);
    }
}
