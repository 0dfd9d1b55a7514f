//! Queues the versions that a comparison found missing or different at a destination. Needs cluster level 5.

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::lineage::{Lineage, Provenance};
use cairn_storage_api::meta::record::{VersionRecord, Versioning};
use cairn_storage_api::meta::replication::{Change, Configuration, Conflict, Destination, MAX_ENTRIES};
use cairn_storage_base::types::{BucketId, UserId, VersionId};

use super::super::lineage::{Field, restamp};
use super::super::{Applied, Applier, check_key, require};
use super::rules::selecting;
use crate::error::MetaError;
use crate::stored::replication::{Omission, Replicated};

/// A bucket's queues and rules, and the index of the queue that is being mended.
struct Resync {
    bucket: BucketId,
    replicated: Replicated,
    rules: Configuration,
    queue: usize,
    queued: u32,
}

impl Applier<'_> {
    /// Applies `ReplicationCommand::Resend`.
    pub(super) fn resend(
        &mut self,
        (bucket, destination): (BucketId, &Destination),
        versions: &[(String, VersionId, Change)],
    ) -> Applied<Outcome> {
        let mut resync = self.begin_resync(bucket, destination, versions.len())?;
        for (key, version, change) in versions {
            if let Some((_, record)) = self.load_by_id((bucket, key), *version)? {
                // At a destination that orders by arrival, an older version would cover the newest.
                let is_older = self.versions_of((bucket, key)).newest()?.is_some_and(|own| own.1.version != *version);
                self.queue_again(&mut resync, (key, &record), is_older || *change == Change::Metadata)?;
            }
        }
        self.finish_resync(&resync)
    }

    /// Applies `ReplicationCommand::Supersede`.
    pub(super) fn supersede(
        &mut self,
        (bucket, destination): (BucketId, &Destination),
        owner: UserId,
        conflicts: &[Conflict],
    ) -> Applied<Outcome> {
        conflicts.iter().try_for_each(|conflict| check_key(&conflict.key))?;
        let mut resync = self.begin_resync(bucket, destination, conflicts.len())?;
        for Conflict { key, version, theirs } in conflicts {
            let place = (bucket, key.as_str());
            let newest = self.versions_of(place).newest()?.map(|(_, record)| record.version);
            let version = match (*version, newest) {
                (Some(version), _) => version,
                (None, None)
                    if resync.rules.rule_for(destination, key, None).is_some_and(|rule| rule.delete_markers) =>
                {
                    self.mark_deleted(place, owner, Versioning::Enabled, None)?;
                    self.place
                }
                (None, _) => continue,
            };
            let Some((slot, mut record)) = self.load_by_id(place, version)? else { continue };
            let own = Lineage::of(&record);
            let copy = theirs.filter(|theirs| theirs.is_same_version(&own));
            let is_covered = copy.is_none() && newest.is_some_and(|newest| newest != version);
            if is_covered || selecting(&resync.rules, destination, (key, &record)).is_none() {
                continue;
            }
            if let Some(copy) = copy {
                Lineage { tags: own.tags.max(copy.tags), legal_hold: own.legal_hold.max(copy.legal_hold), ..own }
                    .store(&mut record);
                for (field, is_later) in
                    [(Field::Tags, copy.tags > own.tags), (Field::LegalHold, copy.legal_hold > own.legal_hold)]
                {
                    if is_later {
                        self.revise(&mut record, field, None);
                    }
                }
            } else {
                restamp(
                    &mut record,
                    theirs.map_or(own.stamp, |theirs| theirs.stamp.max(own.stamp)),
                    Provenance::Written,
                );
            }
            self.overlay.put(slot, &record)?;
            // The other destinations now have an outdated lineage.
            for other in resync.replicated.queues.iter().filter(|other| other.destination != *destination) {
                if selecting(&resync.rules, &other.destination, (key, &record)).is_some() {
                    self.omit(other.id, key, version, Omission::Skipped)?;
                }
            }
            self.queue_again(&mut resync, (key, &record), copy.is_some())?;
        }
        self.finish_resync(&resync)
    }

    /// `Rejection::SourceChanged` if no rule names the destination.
    fn begin_resync(&self, bucket: BucketId, destination: &Destination, count: usize) -> Applied<Resync> {
        require(self.check_bucket(bucket)? == Versioning::Enabled && count <= MAX_ENTRIES)?;
        let replicated = self.replicated(bucket)?.unwrap_or_default();
        let queue = replicated.queues.iter().position(|queue| queue.destination == *destination);
        let queue = queue.ok_or(Rejection::SourceChanged)?;
        Ok(Resync { bucket, replicated, rules: self.replication_rules(bucket)?, queue, queued: 0 })
    }

    fn queue_again(
        &mut self,
        resync: &mut Resync,
        (key, record): (&str, &VersionRecord),
        only_metadata: bool,
    ) -> Result<(), MetaError> {
        let queue = &mut resync.replicated.queues[resync.queue];
        let Some((rule, change)) = selecting(&resync.rules, &queue.destination, (key, record)) else { return Ok(()) };
        if only_metadata {
            self.enqueue(queue, (key, record), Change::Metadata, rule.storage_class.as_ref())?;
        } else {
            self.enqueue_whole(queue, (key, record), change, rule.storage_class.as_ref())?;
        }
        resync.queued += 1;
        self.update_status(&resync.replicated.queues, (resync.bucket, key), record.version)
    }

    fn finish_resync(&mut self, resync: &Resync) -> Applied<Outcome> {
        self.put_replicated(resync.bucket, &resync.replicated)?;
        Ok(Outcome::Progress { taken: resync.queued, more: false })
    }
}
