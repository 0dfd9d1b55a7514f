//! Queues the changes that commands make to objects, and keeps lifecycles from removing queued versions.

use cairn_storage_api::meta::command::{Command, CommandOutcome, DeleteOutcome, DeleteTarget, Rejection};
use cairn_storage_api::meta::history::{HistoryCommand, HistoryOutcome, KeyCopyOutcome};
use cairn_storage_api::meta::lineage::ReplicaArrival;
use cairn_storage_api::meta::record::{ObjectAttributes, VersionLabel, VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::{
    ReplicaProvenance, ReplicationChange, ReplicationConfig, ReplicationStatus,
};
use cairn_storage_base::types::{BucketId, UnixMillis, VersionId};

use super::super::lineage::ReplicatedField;
use super::super::{ApplyResult, CommandApplier};
use super::rules::{find_sending_rule, is_in_rule_scope, is_replica};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::stored::replication::{DestinationQueue, OmissionReason};

/// What a command did to one of its keys.
#[derive(Clone, Copy)]
enum VersionDelta {
    /// It added this version or delete marker.
    Added(VersionId),
    Removed(VersionId),
}

impl VersionDelta {
    fn from_deletion(deletion: DeleteOutcome) -> Option<Self> {
        match deletion {
            DeleteOutcome::Nothing => None,
            DeleteOutcome::Removed { version, .. } => Some(Self::Removed(version)),
            DeleteOutcome::Marked { version, .. } => Some(Self::Added(version)),
        }
    }
}

impl CommandApplier<'_> {
    /// Applies a command that writes one version, and then marks that as a replica or queues it.
    pub(super) fn write_version_and_queue_or_mark(
        &mut self,
        command: &Command,
        object: ObjectRef<'_>,
        attributes: &ObjectAttributes,
    ) -> ApplyResult<CommandOutcome> {
        let replica = ReplicaProvenance::from_attributes(attributes);
        if let Some(arrival) = ReplicaArrival::from_attributes(attributes) {
            return self.store_arrival_unless_present(command, object, replica.as_ref(), &arrival);
        }
        if let Some(replica) = replica {
            return self.store_replica_unless_repeated(command, object, &replica);
        }
        let mut outcome = self.apply_command(command)?;
        let CommandOutcome::Version(record) = &mut outcome else { return Ok(outcome) };
        // A new version never inherits a status.
        let mut is_changed = record.attributes.label(VersionLabel::Replication).is_some();
        if is_changed {
            record.attributes.set_label(VersionLabel::Replication, None);
        }
        if let Some(mut replication) = self.load_replication_state(object.bucket)? {
            let rules = self.load_replication_rules(object.bucket)?;
            if self.queue_for_matching_destinations(&mut replication.queues, &rules, object.key, record)? {
                self.put_or_delete_replication_state(object.bucket, &replication)?;
                record.attributes.set_label(VersionLabel::Replication, Some(ReplicationStatus::Pending.encode()));
                is_changed = true;
            }
        }
        if is_changed {
            self.overlay.put(self.current_version_key(object), &**record)?;
        }
        Ok(outcome)
    }

    /// Queues a new version or delete marker for each destination whose rules cover it. Returns whether any does.
    fn queue_for_matching_destinations(
        &mut self,
        queues: &mut [DestinationQueue],
        rules: &ReplicationConfig,
        key: &str,
        record: &VersionRecord,
    ) -> Result<bool, MetaError> {
        let mut is_queued = false;
        for queue in queues {
            if let Some((rule, change)) = find_sending_rule(rules, &queue.destination, key, record) {
                self.enqueue_or_bump_revision(queue, key, record, change, rule.storage_class.as_ref())?;
                is_queued = true;
            } else if is_in_rule_scope(rules, &queue.destination, key, record) {
                self.record_omission(queue.id, key, record.version, OmissionReason::Skipped)?;
            }
        }
        Ok(is_queued)
    }

    /// Applies a command that changes `field` of a version, and queues the change. `changed_ms` is its time at the site
    /// where it was made, if that is another.
    pub(super) fn change_metadata_and_queue_send(
        &mut self,
        command: &Command,
        object: ObjectRef<'_>,
        version: VersionId,
        field: ReplicatedField,
        changed_ms: Option<UnixMillis>,
    ) -> ApplyResult<CommandOutcome> {
        let before = if self.is_lineage_enabled()? { self.load_non_marker_version(object, version)? } else { None };
        let outcome = self.apply_command(command)?;
        if let Some((_, before)) = before
            && let Some((db_key, mut record)) = self.load_non_marker_version(object, version)?
        {
            // Two sites that may not read each other's retentions would otherwise send this back and forth.
            if matches!(field, ReplicatedField::Retention) && before == record {
                return Ok(outcome);
            }
            // A source below level 5 sends its changes undated. They must not count as later than its own values.
            let may_be_forwarded =
                changed_ms.is_none() && is_replica(&record) && record.attributes.label(VersionLabel::Lineage).is_none();
            if !may_be_forwarded || before != record && self.load_replication_state(object.bucket)?.is_some() {
                self.stamp_field_change_in_lineage(&mut record, field, changed_ms);
                self.overlay.put(db_key, &record)?;
            }
        }
        self.queue_metadata_change(object, version)?;
        Ok(outcome)
    }

    /// Queues a change of a version's tags or lock for the destinations that have the version or wait for it. The new
    /// tags may also bring the version under a rule. It is then sent whole only if it is current, because it may become
    /// the newest version at the destination.
    pub(super) fn queue_metadata_change(&mut self, object: ObjectRef<'_>, version: VersionId) -> Result<(), MetaError> {
        let Some(mut replication) = self.load_replication_state(object.bucket)? else { return Ok(()) };
        let Some((db_key, record)) = self.load_version_or_marker_by_id(object, version)? else { return Ok(()) };
        let rules = self.load_replication_rules(object.bucket)?;
        let key = object.key;
        let is_current = db_key == self.current_version_key(object);
        let mut is_queued = false;
        for queue in &mut replication.queues {
            let is_enabled = rules.enabled_rules(&queue.destination).any(|rule| key.starts_with(&rule.prefix));
            let was_sent = self.was_sent(queue, key, version)?;
            let rule = find_sending_rule(&rules, &queue.destination, key, &record).map(|(rule, _)| rule);
            // The `ReplicaModifications` element is accepted only as disabled.
            if is_replica(&record) && rule.is_some_and(|rule| rule.form.replica_modifications) {
                continue;
            }
            if was_sent && is_enabled || self.overlay.contains(&queue.entry_key(&self.keys, key, version))? {
                self.enqueue_or_bump_revision(queue, key, &record, ReplicationChange::Metadata, None)?;
                is_queued = true;
            } else if is_current && !was_sent && !is_replica(&record) {
                is_queued |= self.queue_for_matching_destinations(std::slice::from_mut(queue), &rules, key, &record)?;
            } else if rule.is_some() && self.is_lineage_enabled()? {
                // The destination may have the version from an earlier queue, from an import, or as its original.
                self.enqueue_or_bump_revision(queue, key, &record, ReplicationChange::Metadata, None)?;
                is_queued = true;
            } else if is_in_rule_scope(&rules, &queue.destination, key, &record) {
                self.record_omission(queue.id, key, version, OmissionReason::Skipped)?;
            }
        }
        if is_queued {
            self.update_replication_status(&replication.queues, object, version)?;
            self.put_or_delete_replication_state(object.bucket, &replication)?;
        }
        Ok(())
    }

    /// Queues the versions and delete markers that a command on many keys added.
    pub(super) fn queue_key_changes(&mut self, command: &Command, outcome: &CommandOutcome) -> Result<(), MetaError> {
        match (command, outcome) {
            (Command::DeleteVersions { bucket, targets, .. }, CommandOutcome::Deletions(deletions)) => {
                let changes = targets.iter().zip(deletions).filter_map(|((target, _), deletion)| {
                    Some((target.key.as_str(), VersionDelta::from_deletion(*deletion.as_ref().ok()?)?))
                });
                self.queue_added_and_forget_removed(*bucket, changes)
            }
            (Command::History(command), CommandOutcome::History(outcome)) => {
                let (HistoryCommand::Copy { bucket, keys, .. }, HistoryOutcome::Copied(results)) =
                    (&**command, &**outcome)
                else {
                    return Ok(());
                };
                let changes = keys.iter().zip(results).filter_map(|(copy, result)| {
                    let change = match result.as_ref().ok()? {
                        KeyCopyOutcome::Written { version, .. } => VersionDelta::Added(*version),
                        KeyCopyOutcome::Deleted(deletion) => VersionDelta::from_deletion(*deletion)?,
                    };
                    Some((copy.key.as_str(), change))
                });
                self.queue_added_and_forget_removed(*bucket, changes)
            }
            _ => Ok(()),
        }
    }

    /// Queues the newest version or delete marker of a key.
    pub(super) fn queue_added_version(
        &mut self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        version: VersionId,
    ) -> Result<(), MetaError> {
        self.queue_added_and_forget_removed(bucket, [(key, VersionDelta::Added(version))].into_iter())
    }

    fn queue_added_and_forget_removed<'k>(
        &mut self,
        bucket: BucketId,
        changes: impl Iterator<Item = (&'k str, VersionDelta)>,
    ) -> Result<(), MetaError> {
        let Some(mut replication) = self.load_replication_state(bucket)? else { return Ok(()) };
        let rules = self.load_replication_rules(bucket)?;
        let mut is_queued = false;
        for (key, change) in changes {
            match change {
                VersionDelta::Added(version) => {
                    if let Some((_, record)) =
                        self.load_version_or_marker_by_id(ObjectRef::new(bucket, key), version)?
                        && self.queue_for_matching_destinations(&mut replication.queues, &rules, key, &record)?
                    {
                        self.update_replication_status(&replication.queues, ObjectRef::new(bucket, key), version)?;
                        is_queued = true;
                    }
                }
                // As in S3, a permanent delete is not replicated. An entry stays until its sender finds the version gone.
                VersionDelta::Removed(version) => {
                    for queue in &replication.queues {
                        self.overlay.delete(self.keys.sent_version(queue.id, key, version));
                        self.clear_omission(queue.id, key, version)?;
                    }
                }
            }
        }
        if is_queued { self.put_or_delete_replication_state(bucket, &replication) } else { Ok(()) }
    }

    /// Applies a lifecycle's delete command, except to versions that are queued or that a scan has yet to examine,
    /// which get `Rejection::InUse`. As in S3, the delete markers that it adds are not replicated.
    pub(super) fn expire_unless_queued(&mut self, bucket: BucketId, command: &Command) -> ApplyResult<CommandOutcome> {
        let targets: Vec<(&DeleteTarget, VersionSelector)> = match command {
            Command::DeleteVersions { targets, .. } => {
                targets.iter().map(|(target, selector)| (target, *selector)).collect()
            }
            Command::ExpireVersions { targets, .. } => {
                targets.iter().map(|(delete_target, selector, _)| (delete_target, *selector)).collect()
            }
            _ => return self.apply_command(command),
        };
        let Some(replication) = self.load_replication_state(bucket)? else {
            return self.expire_and_restamp_markers(command, bucket, &targets);
        };
        let is_queued = |(target, selector): &(&DeleteTarget, VersionSelector)| {
            self.is_awaiting_replication(&replication.queues, ObjectRef::new(bucket, &target.key), *selector)
        };
        let spared = targets.iter().map(is_queued).collect::<Result<Vec<bool>, _>>()?;
        let mut remaining_command = command.clone();
        match &mut remaining_command {
            Command::DeleteVersions { targets, .. } => remove_spared(targets, &spared),
            Command::ExpireVersions { targets, .. } => remove_spared(targets, &spared),
            _ => {}
        }
        let mut results = match self.expire_and_restamp_markers(&remaining_command, bucket, &targets)? {
            CommandOutcome::Deletions(results) => results.into_iter(),
            outcome => return Ok(outcome),
        };
        let result = |is_spared: &bool| if *is_spared { Some(Err(Rejection::InUse)) } else { results.next() };
        let deletions: Vec<_> = spared.iter().filter_map(result).collect();
        let removed = targets.iter().zip(&deletions).filter_map(|((target, _), deletion)| match deletion {
            Ok(DeleteOutcome::Removed { version, .. }) => Some((target.key.as_str(), VersionDelta::Removed(*version))),
            _ => None,
        });
        self.queue_added_and_forget_removed(bucket, removed)?;
        Ok(CommandOutcome::Deletions(deletions))
    }

    fn is_awaiting_replication(
        &self,
        queues: &[DestinationQueue],
        object: ObjectRef<'_>,
        selector: VersionSelector,
    ) -> Result<bool, MetaError> {
        let Some((_, record)) = self.load_version_or_marker(object, selector)? else { return Ok(false) };
        for queue in queues {
            let awaits_scan = queue.scan.as_ref().is_some_and(|cursor| cursor.key.as_str() <= object.key);
            if awaits_scan || self.overlay.contains(&queue.entry_key(&self.keys, object.key, record.version))? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn remove_spared<T>(targets: &mut Vec<T>, spared: &[bool]) {
    let mut spared = spared.iter();
    targets.retain(|_| spared.next() != Some(&true));
}
