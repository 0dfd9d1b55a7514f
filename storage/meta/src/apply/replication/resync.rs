//! Queues the versions that a comparison found missing or different at a destination. Needs cluster level 5.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::lineage::{Lineage, StampProvenance};
use cairn_storage_api::meta::record::{VersionRecord, Versioning};
use cairn_storage_api::meta::replication::{
    MAX_QUEUE_ENTRIES, ReplicationChange, ReplicationConfig, ReplicationConflict, ReplicationDestination,
};
use cairn_storage_base::types::{BucketId, UserId, VersionId};

use super::super::lineage::{ReplicatedField, restamp_after};
use super::super::{ApplyResult, CommandApplier, check_object_key, require_valid};
use super::rules::find_sending_rule;
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::stored::replication::{BucketReplication, OmissionReason};

/// A bucket's queues and rules, and the index of the queue that is being mended.
struct ResyncBatch {
    bucket: BucketId,
    replication: BucketReplication,
    rules: ReplicationConfig,
    queue_index: usize,
    queued_count: u32,
}

impl CommandApplier<'_> {
    /// Applies `ReplicationCommand::Resend`.
    pub(super) fn queue_versions_for_resend(
        &mut self,
        bucket: BucketId,
        destination: &ReplicationDestination,
        versions: &[(String, VersionId, ReplicationChange)],
    ) -> ApplyResult<CommandOutcome> {
        let mut resync = self.load_resync_batch(bucket, destination, versions.len())?;
        for (key, version, change) in versions {
            if let Some((_, record)) = self.load_version_or_marker_by_id(ObjectRef::new(bucket, key), *version)? {
                // At a destination that orders by arrival, an older version would cover the newest.
                let is_older = self
                    .key_versions(ObjectRef::new(bucket, key))
                    .load_newest()?
                    .is_some_and(|newest| newest.1.version != *version);
                self.requeue_version_if_rule_matches(
                    &mut resync,
                    key,
                    &record,
                    is_older || *change == ReplicationChange::Metadata,
                )?;
            }
        }
        self.save_resync_batch(&resync)
    }

    /// Applies `ReplicationCommand::Supersede`.
    pub(super) fn restamp_and_requeue_conflicts(
        &mut self,
        bucket: BucketId,
        destination: &ReplicationDestination,
        owner: UserId,
        conflicts: &[ReplicationConflict],
    ) -> ApplyResult<CommandOutcome> {
        conflicts.iter().try_for_each(|conflict| check_object_key(&conflict.key))?;
        let mut resync = self.load_resync_batch(bucket, destination, conflicts.len())?;
        for ReplicationConflict { key, version, theirs: remote } in conflicts {
            let object = ObjectRef::new(bucket, key.as_str());
            let newest = self.key_versions(object).load_newest()?.map(|(_, record)| record.version);
            let version = match (*version, newest) {
                (Some(version), _) => version,
                (None, None)
                    if resync
                        .rules
                        .top_matching_rule(destination, key, None)
                        .is_some_and(|rule| rule.delete_markers) =>
                {
                    self.hide_behind_delete_marker(object, owner, Versioning::Enabled, None)?;
                    self.log_position
                }
                (None, _) => continue,
            };
            let Some((db_key, mut record)) = self.load_version_or_marker_by_id(object, version)? else { continue };
            let local = Lineage::from_record(&record);
            let copy = remote.filter(|remote| remote.is_same_version(&local));
            let is_covered = copy.is_none() && newest.is_some_and(|newest| newest != version);
            if is_covered || find_sending_rule(&resync.rules, destination, key, &record).is_none() {
                continue;
            }
            if let Some(copy) = copy {
                Lineage { tags: local.tags.max(copy.tags), legal_hold: local.legal_hold.max(copy.legal_hold), ..local }
                    .set_as_label_on(&mut record);
                for (field, is_later) in [
                    (ReplicatedField::Tags, copy.tags > local.tags),
                    (ReplicatedField::LegalHold, copy.legal_hold > local.legal_hold),
                ] {
                    if is_later {
                        self.stamp_field_change_in_lineage(&mut record, field, None);
                    }
                }
            } else {
                restamp_after(
                    &mut record,
                    remote.map_or(local.stamp, |remote| remote.stamp.max(local.stamp)),
                    StampProvenance::Written,
                );
            }
            self.overlay.put(db_key, &record)?;
            // The other destinations now have an outdated lineage.
            for other in resync.replication.queues.iter().filter(|other| other.destination != *destination) {
                if find_sending_rule(&resync.rules, &other.destination, key, &record).is_some() {
                    self.record_omission(other.id, key, version, OmissionReason::Skipped)?;
                }
            }
            self.requeue_version_if_rule_matches(&mut resync, key, &record, copy.is_some())?;
        }
        self.save_resync_batch(&resync)
    }

    /// `Rejection::SourceChanged` if no rule names the destination.
    fn load_resync_batch(
        &self,
        bucket: BucketId,
        destination: &ReplicationDestination,
        count: usize,
    ) -> ApplyResult<ResyncBatch> {
        require_valid(self.require_live_bucket(bucket)? == Versioning::Enabled && count <= MAX_QUEUE_ENTRIES)?;
        let replication = self.load_replication_state(bucket)?.unwrap_or_default();
        let queue_index = replication.queues.iter().position(|queue_index| queue_index.destination == *destination);
        let queue_index = queue_index.ok_or(Rejection::SourceChanged)?;
        Ok(ResyncBatch {
            bucket,
            replication,
            rules: self.load_replication_rules(bucket)?,
            queue_index,
            queued_count: 0,
        })
    }

    fn requeue_version_if_rule_matches(
        &mut self,
        resync: &mut ResyncBatch,
        key: &str,
        record: &VersionRecord,
        only_metadata: bool,
    ) -> Result<(), MetaError> {
        let queue = &mut resync.replication.queues[resync.queue_index];
        let Some((rule, change)) = find_sending_rule(&resync.rules, &queue.destination, key, record) else {
            return Ok(());
        };
        if only_metadata {
            self.enqueue_or_bump_revision(
                queue,
                key,
                record,
                ReplicationChange::Metadata,
                rule.storage_class.as_ref(),
            )?;
        } else {
            self.enqueue_whole_version(queue, key, record, change, rule.storage_class.as_ref())?;
        }
        resync.queued_count += 1;
        self.update_replication_status(&resync.replication.queues, ObjectRef::new(resync.bucket, key), record.version)
    }

    fn save_resync_batch(&mut self, resync: &ResyncBatch) -> ApplyResult<CommandOutcome> {
        self.put_or_delete_replication_state(resync.bucket, &resync.replication)?;
        Ok(CommandOutcome::Progress { taken: resync.queued_count, more: false })
    }
}
