//! The lease on a bucket's queues, and the reports of its holder.

use std::cmp::Ordering;

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::replication::{Change, LEASE_MS, MAX_ENTRIES, MAX_REMOTE_VERSION_LEN, Report, Sent};
use cairn_storage_base::types::{BucketId, VersionId};

use super::super::{Applied, Applier, decrease, increase, require};
use super::audit::DELETED;
use crate::error::MetaError;
use crate::overlay::Read;
use crate::stored::replication::{Omission, Queue, QueuedEntry, SentVersion};

impl Applier<'_> {
    /// Applies `ReplicationCommand::Serve`.
    pub(super) fn serve_replication(&mut self, bucket: BucketId, server: u64, reports: &[Report]) -> Applied<Outcome> {
        require(reports.len() <= MAX_ENTRIES)?;
        self.check_bucket(bucket)?;
        let Some(mut replicated) = self.replicated(bucket)? else { return Ok(Outcome::Done) };
        // Ignore a lease that ends too far ahead: the time was set back, and it would block others for too long.
        let left = replicated.until_ms.saturating_sub(self.state.time_ms);
        if replicated.server != server && (1..=LEASE_MS).contains(&left) {
            return Err(Rejection::InUse.into());
        }

        (replicated.server, replicated.until_ms) = (server, self.state.time_ms.saturating_add(LEASE_MS));
        let mut changed = Vec::new();
        for queue in &mut replicated.queues {
            let entries = queue.entries;
            for report in reports {
                if report.id.destination == queue.destination && self.record_report(queue, report)? {
                    changed.push(&report.id);
                }
            }
            if queue.entries < entries {
                self.update_bounds(queue)?;
            }
        }
        for id in changed {
            self.update_status(&replicated.queues, (bucket, &id.key), id.version)?;
        }
        self.put_replicated(bucket, &replicated)?;
        Ok(Outcome::Done)
    }

    /// Records the result of one attempt. Returns `false` if its entry is gone, or must be sent again regardless.
    fn record_report(&mut self, queue: &mut Queue, report: &Report) -> Result<bool, MetaError> {
        let (key, version) = (report.id.key.as_str(), report.id.version);
        let slot = queue.entry(&self.keys, key, version);
        let entry: Option<QueuedEntry> = self.overlay.load(&slot)?;
        let is_about = |entry: &QueuedEntry| (entry.first_revision..=entry.revision).contains(&report.revision);
        let Some(mut entry) = entry.filter(is_about) else { return Ok(false) };
        let exists = self.load_by_id((queue.id.bucket, key), version)?.is_some();
        let is_metadata = entry.change == Change::Metadata;
        // An existing version is never given up. Its metadata is, if the replica has been deleted.
        if report.sent == Sent::Failed || report.sent == Sent::Gone && exists && !is_metadata {
            increase(&mut queue.failed, u64::from(!entry.failed));
            entry.failed = true;
            self.overlay.put(slot, &entry)?;
            return Ok(true);
        }
        if let Sent::Done { remote_version } | Sent::Refused { remote_version, has_content: true } = &report.sent
            && exists
            && (!is_metadata || remote_version.is_some())
        {
            let id = remote_version.clone().filter(|id| id.len() <= MAX_REMOTE_VERSION_LEN);
            self.overlay.put(self.keys.sent_version(queue.id, key, version), &SentVersion(id))?;
        }
        match report.sent {
            Sent::Refused { .. } if exists && report.revision == entry.revision => {
                self.omit(queue.id, key, version, Omission::Refused)?
            }
            // The version changed during the attempt, so the destination may accept it now.
            Sent::Refused { has_content: false, .. } if exists => return Ok(false),
            Sent::Done { .. } => self.record_delivery(queue, (key, version), entry.change)?,
            _ => {}
        }
        if report.revision == entry.revision || !exists || entry.change == Change::DeleteMarker {
            self.dequeue(queue, (key, version), &entry);
            return Ok(true);
        }
        // The tags or the lock changed during the attempt.
        decrease(&mut queue.bytes, entry.size);
        decrease(&mut queue.failed, u64::from(entry.failed));
        let entry =
            QueuedEntry { change: Change::Metadata, size: 0, first_revision: entry.revision, failed: false, ..entry };
        self.overlay.put(slot, &entry)?;
        Ok(true)
    }

    /// Updates the audit for a version that has reached the destination.
    fn record_delivery(
        &mut self,
        queue: &Queue,
        (key, version): (&str, VersionId),
        change: Change,
    ) -> Result<(), MetaError> {
        self.change_audit(queue.id, |audit| audit.has_sent |= change == Change::Version)?;
        let newest = self.versions_of((queue.id.bucket, key)).newest()?.map(|(_, record)| record.version);
        match newest.cmp(&Some(version)) {
            // It was deleted here while it was being sent.
            Ordering::Less => self.omit(queue.id, key, DELETED, Omission::Skipped),
            Ordering::Equal if change != Change::Metadata => self.clear_omission(queue.id, key, DELETED),
            _ => Ok(()),
        }
    }
}
