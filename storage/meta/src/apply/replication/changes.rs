//! Queues the changes that commands make to objects, and keeps lifecycles from removing queued versions.

use cairn_storage_api::meta::command::{Command, DeleteTarget, Deletion, Outcome, Rejection};
use cairn_storage_api::meta::history::{Copied, HistoryCommand, HistoryOutcome};
use cairn_storage_api::meta::lineage::Arrival;
use cairn_storage_api::meta::record::{Attributes, Label, VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::{Change, Configuration, ReplicaOf, Status};
use cairn_storage_base::types::{BucketId, UnixMillis, VersionId};

use super::super::lineage::Field;
use super::super::objects::Place;
use super::super::{Applied, Applier};
use super::rules::{is_in_scope, is_replica, selecting};
use crate::error::MetaError;
use crate::stored::replication::{Omission, Queue};

/// What a command did to one of its keys.
#[derive(Clone, Copy)]
enum KeyChange {
    /// It added this version or delete marker.
    Added(VersionId),
    Removed(VersionId),
}

impl KeyChange {
    fn of(deletion: Deletion) -> Option<Self> {
        match deletion {
            Deletion::Nothing => None,
            Deletion::Removed { version, .. } => Some(Self::Removed(version)),
            Deletion::Marked { version, .. } => Some(Self::Added(version)),
        }
    }
}

impl Applier<'_> {
    /// Applies a command that writes one version, and then marks that as a replica or queues it.
    pub(super) fn write_version(
        &mut self,
        command: &Command,
        place: Place<'_>,
        attributes: &Attributes,
    ) -> Applied<Outcome> {
        let replica = ReplicaOf::of(attributes);
        if let Some(arrival) = Arrival::of(attributes) {
            return self.receive_object(command, place, (replica.as_ref(), &arrival));
        }
        if let Some(replica) = replica {
            return self.receive_version(command, place, &replica);
        }
        let mut outcome = self.command(command)?;
        let Outcome::Version(record) = &mut outcome else { return Ok(outcome) };
        // A new version never inherits a status.
        let mut is_changed = record.attributes.label(Label::Replication).is_some();
        if is_changed {
            record.attributes.set_label(Label::Replication, None);
        }
        if let Some(mut replicated) = self.replicated(place.0)? {
            let rules = self.replication_rules(place.0)?;
            if self.queue_new(&mut replicated.queues, &rules, (place.1, record))? {
                self.put_replicated(place.0, &replicated)?;
                record.attributes.set_label(Label::Replication, Some(Status::Pending.encode()));
                is_changed = true;
            }
        }
        if is_changed {
            self.overlay.put(self.key_of(place), &**record)?;
        }
        Ok(outcome)
    }

    /// Queues a new version or delete marker for each destination whose rules cover it. Returns whether any does.
    fn queue_new(
        &mut self,
        queues: &mut [Queue],
        rules: &Configuration,
        version: (&str, &VersionRecord),
    ) -> Result<bool, MetaError> {
        let mut is_queued = false;
        for queue in queues {
            if let Some((rule, change)) = selecting(rules, &queue.destination, version) {
                self.enqueue(queue, version, change, rule.storage_class.as_ref())?;
                is_queued = true;
            } else if is_in_scope(rules, &queue.destination, version) {
                self.omit(queue.id, version.0, version.1.version, Omission::Skipped)?;
            }
        }
        Ok(is_queued)
    }

    /// Applies a command that changes `field` of a version, and queues the change. `changed_ms` is its time at the site
    /// where it was made, if that is another.
    pub(super) fn change_metadata(
        &mut self,
        command: &Command,
        (place, version): (Place<'_>, VersionId),
        field: Field,
        changed_ms: Option<UnixMillis>,
    ) -> Applied<Outcome> {
        let before = if self.keeps_lineage()? { self.load_version(place, version)? } else { None };
        let outcome = self.command(command)?;
        if let Some((_, before)) = before
            && let Some((slot, mut record)) = self.load_version(place, version)?
        {
            // Two sites that may not read each other's retentions would otherwise send this back and forth.
            if matches!(field, Field::Retention) && before == record {
                return Ok(outcome);
            }
            // A source below level 5 sends its changes undated. They must not count as later than its own values.
            let may_be_forwarded =
                changed_ms.is_none() && is_replica(&record) && record.attributes.label(Label::Lineage).is_none();
            if !may_be_forwarded || before != record && self.replicated(place.0)?.is_some() {
                self.revise(&mut record, field, changed_ms);
                self.overlay.put(slot, &record)?;
            }
        }
        self.queue_metadata(place, version)?;
        Ok(outcome)
    }

    /// Queues a change of a version's tags or lock for the destinations that have the version or wait for it. The new
    /// tags may also bring the version under a rule. It is then sent whole only if it is current, because it may become
    /// the newest version at the destination.
    pub(super) fn queue_metadata(&mut self, place: Place<'_>, version: VersionId) -> Result<(), MetaError> {
        let Some(mut replicated) = self.replicated(place.0)? else { return Ok(()) };
        let Some((slot, record)) = self.load_by_id(place, version)? else { return Ok(()) };
        let (rules, key, is_current) = (self.replication_rules(place.0)?, place.1, slot == self.key_of(place));
        let mut is_queued = false;
        for queue in &mut replicated.queues {
            let is_enabled = rules.enabled(&queue.destination).any(|rule| key.starts_with(&rule.prefix));
            let was_sent = self.was_sent(queue, key, version)?;
            let rule = selecting(&rules, &queue.destination, (key, &record)).map(|(rule, _)| rule);
            // The `ReplicaModifications` element is accepted only as disabled.
            if is_replica(&record) && rule.is_some_and(|rule| rule.form.replica_modifications) {
                continue;
            }
            if was_sent && is_enabled || self.overlay.contains(&queue.entry(&self.keys, key, version))? {
                self.enqueue(queue, (key, &record), Change::Metadata, None)?;
                is_queued = true;
            } else if is_current && !was_sent && !is_replica(&record) {
                is_queued |= self.queue_new(std::slice::from_mut(queue), &rules, (key, &record))?;
            } else if rule.is_some() && self.keeps_lineage()? {
                // The destination may have the version from an earlier queue, from an import, or as its original.
                self.enqueue(queue, (key, &record), Change::Metadata, None)?;
                is_queued = true;
            } else if is_in_scope(&rules, &queue.destination, (key, &record)) {
                self.omit(queue.id, key, version, Omission::Skipped)?;
            }
        }
        if is_queued {
            self.update_status(&replicated.queues, place, version)?;
            self.put_replicated(place.0, &replicated)?;
        }
        Ok(())
    }

    /// Queues the versions and delete markers that a command on many keys added.
    pub(super) fn queue_key_changes(&mut self, command: &Command, outcome: &Outcome) -> Result<(), MetaError> {
        match (command, outcome) {
            (Command::DeleteVersions { bucket, targets, .. }, Outcome::Deletions(deletions)) => {
                let changes = targets.iter().zip(deletions).filter_map(|((target, _), deletion)| {
                    Some((target.key.as_str(), KeyChange::of(*deletion.as_ref().ok()?)?))
                });
                self.apply_key_changes(*bucket, changes)
            }
            (Command::History(command), Outcome::History(outcome)) => {
                let (HistoryCommand::Copy { bucket, keys, .. }, HistoryOutcome::Copied(results)) =
                    (&**command, &**outcome)
                else {
                    return Ok(());
                };
                let changes = keys.iter().zip(results).filter_map(|(copy, result)| {
                    let change = match result.as_ref().ok()? {
                        Copied::Written { version, .. } => KeyChange::Added(*version),
                        Copied::Deleted(deletion) => KeyChange::of(*deletion)?,
                    };
                    Some((copy.key.as_str(), change))
                });
                self.apply_key_changes(*bucket, changes)
            }
            _ => Ok(()),
        }
    }

    /// Queues the newest version or delete marker of a key.
    pub(super) fn queue_added(&mut self, (bucket, key): Place<'_>, version: VersionId) -> Result<(), MetaError> {
        self.apply_key_changes(bucket, [(key, KeyChange::Added(version))].into_iter())
    }

    fn apply_key_changes<'k>(
        &mut self,
        bucket: BucketId,
        changes: impl Iterator<Item = (&'k str, KeyChange)>,
    ) -> Result<(), MetaError> {
        let Some(mut replicated) = self.replicated(bucket)? else { return Ok(()) };
        let rules = self.replication_rules(bucket)?;
        let mut is_queued = false;
        for (key, change) in changes {
            match change {
                KeyChange::Added(version) => {
                    if let Some((_, record)) = self.load_by_id((bucket, key), version)?
                        && self.queue_new(&mut replicated.queues, &rules, (key, &record))?
                    {
                        self.update_status(&replicated.queues, (bucket, key), version)?;
                        is_queued = true;
                    }
                }
                // As in S3, a permanent delete is not replicated. An entry stays until its sender finds the version gone.
                KeyChange::Removed(version) => {
                    for queue in &replicated.queues {
                        self.overlay.delete(self.keys.sent_version(queue.id, key, version));
                        self.clear_omission(queue.id, key, version)?;
                    }
                }
            }
        }
        if is_queued { self.put_replicated(bucket, &replicated) } else { Ok(()) }
    }

    /// Applies a lifecycle's delete command, except to versions that are queued or that a scan has yet to examine,
    /// which get `Rejection::InUse`. As in S3, the delete markers that it adds are not replicated.
    pub(super) fn expire_unless_queued(&mut self, bucket: BucketId, command: &Command) -> Applied<Outcome> {
        let targets: Vec<(&DeleteTarget, VersionSelector)> = match command {
            Command::DeleteVersions { targets, .. } => targets.iter().map(|(target, which)| (target, *which)).collect(),
            Command::ExpireVersions { targets, .. } => targets.iter().map(|(one, which, _)| (one, *which)).collect(),
            _ => return self.command(command),
        };
        let Some(replicated) = self.replicated(bucket)? else { return self.expire(command, bucket, &targets) };
        let is_queued = |(target, which): &(&DeleteTarget, VersionSelector)| {
            self.is_queued(&replicated.queues, (bucket, &target.key), *which)
        };
        let spared = targets.iter().map(is_queued).collect::<Result<Vec<bool>, _>>()?;
        let mut rest = command.clone();
        match &mut rest {
            Command::DeleteVersions { targets, .. } => remove_spared(targets, &spared),
            Command::ExpireVersions { targets, .. } => remove_spared(targets, &spared),
            _ => {}
        }
        let mut results = match self.expire(&rest, bucket, &targets)? {
            Outcome::Deletions(results) => results.into_iter(),
            outcome => return Ok(outcome),
        };
        let result = |is_spared: &bool| if *is_spared { Some(Err(Rejection::InUse)) } else { results.next() };
        let deletions: Vec<_> = spared.iter().filter_map(result).collect();
        let removed = targets.iter().zip(&deletions).filter_map(|((target, _), deletion)| match deletion {
            Ok(Deletion::Removed { version, .. }) => Some((target.key.as_str(), KeyChange::Removed(*version))),
            _ => None,
        });
        self.apply_key_changes(bucket, removed)?;
        Ok(Outcome::Deletions(deletions))
    }

    fn is_queued(&self, queues: &[Queue], place: Place<'_>, which: VersionSelector) -> Result<bool, MetaError> {
        let Some((_, record)) = self.load_version_or_marker(place, which)? else { return Ok(false) };
        for queue in queues {
            let awaits_scan = queue.scan.as_ref().is_some_and(|cursor| cursor.key.as_str() <= place.1);
            if awaits_scan || self.overlay.contains(&queue.entry(&self.keys, place.1, record.version))? {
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
