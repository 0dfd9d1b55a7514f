//! Keeps permanent deletes and expirations, which are not replicated, from disturbing the order of a key's versions.
//! Needs cluster level 5.
//!
//! A version is not sent back to the bucket that wrote and permanently deleted it, unless that bucket was re-created or
//! restored since. If it is its key's newest, the older versions are withheld too. `resync --overwrite-target` sends
//! it, and a second resync sends those from other sites. With rules in both directions, permanently deleting the newest
//! version at either site is an undo, which the next resync from that site carries over.

use std::collections::BTreeMap;

use cairn_storage_api::meta::command::{Command, CommandOutcome, DeleteOutcome, DeleteTarget};
use cairn_storage_api::meta::lineage::{Lineage, StampProvenance, VersionStamp};
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::{ReplicationChange, ReplicationStatus};
use cairn_storage_base::types::{BucketId, VersionId};

use super::super::lineage::restamp_after;
use super::super::{ApplyResult, CommandApplier};
use super::audit::DELETED_VERSION_SENTINEL;
use super::rules::is_in_rule_scope;
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::stored::replication::{DestinationQueue, OmissionReason, QueuedEntry};

impl CommandApplier<'_> {
    /// Applies a client's `Command::DeleteVersions`.
    pub(super) fn apply_delete_and_queue_replication(
        &mut self,
        command: &Command,
        bucket: BucketId,
        targets: &[(DeleteTarget, VersionSelector)],
    ) -> ApplyResult<CommandOutcome> {
        let mut named_versions = BTreeMap::new();
        if self.load_replication_state(bucket)?.is_some() && self.is_lineage_enabled()? {
            for (index, (target, selector)) in
                targets.iter().enumerate().filter(|(_, indexed)| indexed.1 != VersionSelector::Current)
            {
                named_versions.extend(
                    self.load_version_or_marker(ObjectRef::new(bucket, &target.key), *selector)?
                        .map(|loaded| (index, loaded.1)),
                );
            }
        }
        let outcome = self.apply_command(command)?;
        if let CommandOutcome::Deletions(results) = &outcome {
            let mut removed: BTreeMap<&str, Vec<VersionRecord>> = BTreeMap::new();
            for (index, record) in named_versions {
                if let Some(Ok(DeleteOutcome::Removed { .. })) = results.get(index) {
                    removed.entry(&targets[index].0.key).or_default().push(record);
                }
            }
            for (key, records) in removed {
                self.record_skipped_deletes_and_restamp(ObjectRef::new(bucket, key), &records)?;
            }
        }
        self.queue_key_changes(command, &outcome)?;
        Ok(outcome)
    }

    /// Counts the removal of versions as skipped where a destination may still show one of them. An uncovered version
    /// gets a stamp after theirs, so that it can be sent again, and so that they cannot cover it by coming back.
    fn record_skipped_deletes_and_restamp(
        &mut self,
        object: ObjectRef<'_>,
        removed: &[VersionRecord],
    ) -> Result<(), MetaError> {
        let (Some(mut replication), key) = (self.load_replication_state(object.bucket)?, object.key) else {
            return Ok(());
        };
        let rules = self.load_replication_rules(object.bucket)?;
        let mut affected = Vec::new();
        for queue in &replication.queues {
            let mut is_affected = self.load_omission(queue.id, key, DELETED_VERSION_SENTINEL)?.is_some();
            for record in removed {
                is_affected |= is_in_rule_scope(&rules, &queue.destination, key, record)
                    && self.may_destination_have(queue, key, record)?;
            }
            affected.extend(is_affected.then(|| queue.clone()));
        }
        let latest = removed.iter().map(|record| (record.version, Lineage::from_record(record).stamp)).max();
        let Some((latest, stamp)) = latest.filter(|_| !affected.is_empty()) else { return Ok(()) };
        match self.key_versions(object).load_newest()? {
            Some((db_key, mut uncovered)) if uncovered.version < latest => {
                let stamp = stamp.max(Lineage::from_record(&uncovered).stamp);
                restamp_after(&mut uncovered, stamp, StampProvenance::Written);
                self.overlay.put(db_key, &uncovered)?;
                for queue in &mut replication.queues {
                    self.overlay.delete(self.keys.sent_version(queue.id, key, uncovered.version));
                    if self.overlay.contains(&queue.entry_key(&self.keys, key, uncovered.version))? {
                        let change = if uncovered.is_delete_marker() {
                            ReplicationChange::DeleteMarker
                        } else {
                            ReplicationChange::Version
                        };
                        self.enqueue_whole_version(queue, key, &uncovered, change, None)?;
                    } else if is_in_rule_scope(&rules, &queue.destination, key, &uncovered) {
                        self.record_omission(queue.id, key, uncovered.version, OmissionReason::Skipped)?;
                    }
                }
                self.update_replication_status(&replication.queues, object, uncovered.version)?;
                self.put_or_delete_replication_state(object.bucket, &replication)?;
            }
            Some((_, newest)) => {
                for queue in affected {
                    if self.is_undelivered(&queue, key, newest.version)? {
                        self.record_omission(queue.id, key, DELETED_VERSION_SENTINEL, OmissionReason::Skipped)?;
                    }
                }
            }
            None => {
                let last = removed.iter().find(|record| record.version == latest);
                for queue in affected {
                    // A delivered delete marker goes on hiding the key at the destination.
                    if !(last.is_some_and(VersionRecord::is_delete_marker) && self.was_sent(&queue, key, latest)?) {
                        self.record_omission(queue.id, key, DELETED_VERSION_SENTINEL, OmissionReason::Skipped)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether a queue's destination may have a version.
    fn may_destination_have(
        &self,
        queue: &DestinationQueue,
        key: &str,
        record: &VersionRecord,
    ) -> Result<bool, MetaError> {
        let lineage = Lineage::from_record(record);
        if lineage.site.is_some() || lineage.stamp.step > 0 || self.was_sent(queue, key, record.version)? {
            return Ok(true);
        }
        // An earlier queue may have sent it, and a delete marker has no status that would show that.
        let has_status = record.is_delete_marker() || ReplicationStatus::from_attributes(&record.attributes).is_some();
        Ok(has_status && !self.is_undelivered(queue, key, record.version)?)
    }

    fn is_undelivered(&self, queue: &DestinationQueue, key: &str, version: VersionId) -> Result<bool, MetaError> {
        let entry: Option<QueuedEntry> = self.overlay.load(&queue.entry_key(&self.keys, key, version))?;
        Ok(entry.is_some_and(|entry| entry.change != ReplicationChange::Metadata)
            || self.load_omission(queue.id, key, version)?.is_some())
    }

    /// Applies a lifecycle's delete command. Its delete markers directly follow the versions that they hide, so every
    /// site gives them the same stamp, and they never cover a write that is still on its way.
    pub(super) fn expire_and_restamp_markers(
        &mut self,
        command: &Command,
        bucket: BucketId,
        targets: &[(&DeleteTarget, VersionSelector)],
    ) -> ApplyResult<CommandOutcome> {
        let mut hidden_stamps: Vec<(&str, VersionStamp)> = Vec::new();
        if self.is_lineage_enabled()? {
            for (target, selector) in targets.iter().filter(|(_, selector)| *selector == VersionSelector::Current) {
                let current = self.load_version_or_marker(ObjectRef::new(bucket, &target.key), *selector)?;
                hidden_stamps
                    .extend(current.map(|(_, record)| (target.key.as_str(), Lineage::from_record(&record).stamp)));
            }
        }
        let outcome = self.apply_command(command)?;
        for (key, stamp) in hidden_stamps {
            if let Some((db_key, mut marker)) =
                self.load_version_or_marker_by_id(ObjectRef::new(bucket, key), self.log_position)?
            {
                restamp_after(&mut marker, stamp, StampProvenance::Expiration);
                self.overlay.put(db_key, &marker)?;
            }
        }
        Ok(outcome)
    }
}
