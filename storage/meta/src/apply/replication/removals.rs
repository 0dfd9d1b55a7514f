//! Keeps permanent deletes and expirations, which are not replicated, from disturbing the order of a key's versions.
//! Needs cluster level 5.
//!
//! A version is not sent back to the bucket that wrote and permanently deleted it, unless that bucket was re-created or
//! restored since. If it is its key's newest, the older versions are withheld too. `resync --overwrite-target` sends
//! it, and a second resync sends those from other sites. With rules in both directions, permanently deleting the newest
//! version at either site is an undo, which the next resync from that site carries over.

use std::collections::BTreeMap;

use cairn_storage_api::meta::command::{Command, DeleteTarget, Deletion, Outcome};
use cairn_storage_api::meta::lineage::{Lineage, Provenance, Stamp};
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::{Change, Status};
use cairn_storage_base::types::{BucketId, VersionId};

use super::super::lineage::restamp;
use super::super::objects::Place;
use super::super::{Applied, Applier};
use super::audit::DELETED;
use super::rules::is_in_scope;
use crate::error::MetaError;
use crate::overlay::Read;
use crate::stored::replication::{Omission, Queue, QueuedEntry};

impl Applier<'_> {
    /// Applies a client's `Command::DeleteVersions`.
    pub(super) fn delete_for_client(
        &mut self,
        command: &Command,
        bucket: BucketId,
        targets: &[(DeleteTarget, VersionSelector)],
    ) -> Applied<Outcome> {
        let mut named = BTreeMap::new();
        if self.replicated(bucket)?.is_some() && self.keeps_lineage()? {
            for (index, (target, which)) in
                targets.iter().enumerate().filter(|(_, one)| one.1 != VersionSelector::Current)
            {
                named.extend(self.load_version_or_marker((bucket, &target.key), *which)?.map(|found| (index, found.1)));
            }
        }
        let outcome = self.command(command)?;
        if let Outcome::Deletions(results) = &outcome {
            let mut removed: BTreeMap<&str, Vec<VersionRecord>> = BTreeMap::new();
            for (index, record) in named {
                if let Some(Ok(Deletion::Removed { .. })) = results.get(index) {
                    removed.entry(&targets[index].0.key).or_default().push(record);
                }
            }
            for (key, records) in removed {
                self.record_removals((bucket, key), &records)?;
            }
        }
        self.queue_key_changes(command, &outcome)?;
        Ok(outcome)
    }

    /// Counts the removal of versions as skipped where a destination may still show one of them. An uncovered version
    /// gets a stamp after theirs, so that it can be sent again, and so that they cannot cover it by coming back.
    fn record_removals(&mut self, place: Place<'_>, removed: &[VersionRecord]) -> Result<(), MetaError> {
        let (Some(mut replicated), key) = (self.replicated(place.0)?, place.1) else { return Ok(()) };
        let rules = self.replication_rules(place.0)?;
        let mut affected = Vec::new();
        for queue in &replicated.queues {
            let mut is_affected = self.omission(queue.id, key, DELETED)?.is_some();
            for record in removed {
                is_affected |=
                    is_in_scope(&rules, &queue.destination, (key, record)) && self.may_have(queue, key, record)?;
            }
            affected.extend(is_affected.then(|| queue.clone()));
        }
        let latest = removed.iter().map(|record| (record.version, Lineage::of(record).stamp)).max();
        let Some((latest, stamp)) = latest.filter(|_| !affected.is_empty()) else { return Ok(()) };
        match self.versions_of(place).newest()? {
            Some((slot, mut uncovered)) if uncovered.version < latest => {
                let stamp = stamp.max(Lineage::of(&uncovered).stamp);
                restamp(&mut uncovered, stamp, Provenance::Written);
                self.overlay.put(slot, &uncovered)?;
                for queue in &mut replicated.queues {
                    self.overlay.delete(self.keys.sent_version(queue.id, key, uncovered.version));
                    if self.overlay.contains(&queue.entry(&self.keys, key, uncovered.version))? {
                        let change = if uncovered.is_delete_marker() { Change::DeleteMarker } else { Change::Version };
                        self.enqueue_whole(queue, (key, &uncovered), change, None)?;
                    } else if is_in_scope(&rules, &queue.destination, (key, &uncovered)) {
                        self.omit(queue.id, key, uncovered.version, Omission::Skipped)?;
                    }
                }
                self.update_status(&replicated.queues, place, uncovered.version)?;
                self.put_replicated(place.0, &replicated)?;
            }
            Some((_, newest)) => {
                for queue in affected {
                    if self.is_undelivered(&queue, key, newest.version)? {
                        self.omit(queue.id, key, DELETED, Omission::Skipped)?;
                    }
                }
            }
            None => {
                let last = removed.iter().find(|record| record.version == latest);
                for queue in affected {
                    // A delivered delete marker goes on hiding the key at the destination.
                    if !(last.is_some_and(VersionRecord::is_delete_marker) && self.was_sent(&queue, key, latest)?) {
                        self.omit(queue.id, key, DELETED, Omission::Skipped)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether a queue's destination may have a version.
    fn may_have(&self, queue: &Queue, key: &str, record: &VersionRecord) -> Result<bool, MetaError> {
        let lineage = Lineage::of(record);
        if lineage.site.is_some() || lineage.stamp.step > 0 || self.was_sent(queue, key, record.version)? {
            return Ok(true);
        }
        // An earlier queue may have sent it, and a delete marker has no status that would show that.
        let has_status = record.is_delete_marker() || Status::of(&record.attributes).is_some();
        Ok(has_status && !self.is_undelivered(queue, key, record.version)?)
    }

    fn is_undelivered(&self, queue: &Queue, key: &str, version: VersionId) -> Result<bool, MetaError> {
        let entry: Option<QueuedEntry> = self.overlay.load(&queue.entry(&self.keys, key, version))?;
        Ok(entry.is_some_and(|entry| entry.change != Change::Metadata)
            || self.omission(queue.id, key, version)?.is_some())
    }

    /// Applies a lifecycle's delete command. Its delete markers directly follow the versions that they hide, so every
    /// site gives them the same stamp, and they never cover a write that is still on its way.
    pub(super) fn expire(
        &mut self,
        command: &Command,
        bucket: BucketId,
        targets: &[(&DeleteTarget, VersionSelector)],
    ) -> Applied<Outcome> {
        let mut hidden: Vec<(&str, Stamp)> = Vec::new();
        if self.keeps_lineage()? {
            for (target, which) in targets.iter().filter(|(_, which)| *which == VersionSelector::Current) {
                let current = self.load_version_or_marker((bucket, &target.key), *which)?;
                hidden.extend(current.map(|(_, record)| (target.key.as_str(), Lineage::of(&record).stamp)));
            }
        }
        let outcome = self.command(command)?;
        for (key, stamp) in hidden {
            if let Some((slot, mut marker)) = self.load_by_id((bucket, key), self.place)? {
                restamp(&mut marker, stamp, Provenance::Expiration);
                self.overlay.put(slot, &marker)?;
            }
        }
        Ok(outcome)
    }
}
