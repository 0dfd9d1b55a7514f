//! The lease on a bucket's queues, and the reports of its holder.

use std::cmp::Ordering;

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::replication::{
    MAX_QUEUE_ENTRIES, MAX_REMOTE_VERSION_LEN, REPLICATION_LEASE_MS, ReplicationChange, SendOutcome, SendReport,
};
use cairn_storage_base::types::{BucketId, VersionId};

use super::super::{ApplyResult, CommandApplier, add_saturating, require_valid, subtract_saturating};
use super::audit::DELETED_VERSION_SENTINEL;
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::stored::replication::{DestinationQueue, OmissionReason, QueuedEntry, SentVersion};

impl CommandApplier<'_> {
    /// Applies `ReplicationCommand::Serve`.
    pub(super) fn lease_queue_and_record_reports(
        &mut self,
        bucket: BucketId,
        server: u64,
        reports: &[SendReport],
    ) -> ApplyResult<CommandOutcome> {
        require_valid(reports.len() <= MAX_QUEUE_ENTRIES)?;
        self.require_live_bucket(bucket)?;
        let Some(mut replication) = self.load_replication_state(bucket)? else { return Ok(CommandOutcome::Done) };
        // Ignore a lease that ends too far ahead: the time was set back, and it would block others for too long.
        let lease_left_ms = replication.until_ms.saturating_sub(self.state.time_ms);
        if replication.server != server && (1..=REPLICATION_LEASE_MS).contains(&lease_left_ms) {
            return Err(Rejection::InUse.into());
        }

        (replication.server, replication.until_ms) = (server, self.state.time_ms.saturating_add(REPLICATION_LEASE_MS));
        let mut changed = Vec::new();
        for queue in &mut replication.queues {
            let entries = queue.entries;
            for report in reports {
                if report.id.destination == queue.destination && self.dequeue_or_update_from_report(queue, report)? {
                    changed.push(&report.id);
                }
            }
            if queue.entries < entries {
                self.update_bounds_and_maybe_compact(queue)?;
            }
        }
        for id in changed {
            self.update_replication_status(&replication.queues, ObjectRef::new(bucket, &id.key), id.version)?;
        }
        self.put_or_delete_replication_state(bucket, &replication)?;
        Ok(CommandOutcome::Done)
    }

    /// Records the result of one attempt. Returns `false` if its entry is gone, or must be sent again regardless.
    fn dequeue_or_update_from_report(
        &mut self,
        queue: &mut DestinationQueue,
        report: &SendReport,
    ) -> Result<bool, MetaError> {
        let key = report.id.key.as_str();
        let version = report.id.version;
        let db_key = queue.entry_key(&self.keys, key, version);
        let entry: Option<QueuedEntry> = self.overlay.load(&db_key)?;
        let matches_report = |entry: &QueuedEntry| (entry.first_revision..=entry.revision).contains(&report.revision);
        let Some(mut entry) = entry.filter(matches_report) else { return Ok(false) };
        let exists = self.load_version_or_marker_by_id(ObjectRef::new(queue.id.bucket, key), version)?.is_some();
        let is_metadata = entry.change == ReplicationChange::Metadata;
        // An existing version is never given up. Its metadata is, if the replica has been deleted.
        if report.sent == SendOutcome::Failed || report.sent == SendOutcome::Gone && exists && !is_metadata {
            add_saturating(&mut queue.failed, u64::from(!entry.failed));
            entry.failed = true;
            self.overlay.put(db_key, &entry)?;
            return Ok(true);
        }
        if let SendOutcome::Done { remote_version } | SendOutcome::Refused { remote_version, has_content: true } =
            &report.sent
            && exists
            && (!is_metadata || remote_version.is_some())
        {
            let id = remote_version.clone().filter(|id| id.len() <= MAX_REMOTE_VERSION_LEN);
            self.overlay.put(self.keys.sent_version(queue.id, key, version), &SentVersion(id))?;
        }
        match report.sent {
            SendOutcome::Refused { .. } if exists && report.revision == entry.revision => {
                self.record_omission(queue.id, key, version, OmissionReason::Refused)?
            }
            // The version changed during the attempt, so the destination may accept it now.
            SendOutcome::Refused { has_content: false, .. } if exists => return Ok(false),
            SendOutcome::Done { .. } => self.update_audit_after_delivery(queue, key, version, entry.change)?,
            _ => {}
        }
        if report.revision == entry.revision || !exists || entry.change == ReplicationChange::DeleteMarker {
            self.dequeue(queue, key, version, &entry);
            return Ok(true);
        }
        // The tags or the lock changed during the attempt.
        subtract_saturating(&mut queue.bytes, entry.size);
        subtract_saturating(&mut queue.failed, u64::from(entry.failed));
        let entry = QueuedEntry {
            change: ReplicationChange::Metadata,
            size: 0,
            first_revision: entry.revision,
            failed: false,
            ..entry
        };
        self.overlay.put(db_key, &entry)?;
        Ok(true)
    }

    /// Updates the audit for a version that has reached the destination.
    fn update_audit_after_delivery(
        &mut self,
        queue: &DestinationQueue,
        key: &str,
        version: VersionId,
        change: ReplicationChange,
    ) -> Result<(), MetaError> {
        self.update_queue_audit(queue.id, |audit| audit.has_sent |= change == ReplicationChange::Version)?;
        let newest =
            self.key_versions(ObjectRef::new(queue.id.bucket, key)).load_newest()?.map(|(_, record)| record.version);
        match newest.cmp(&Some(version)) {
            // It was deleted here while it was being sent.
            Ordering::Less => self.record_omission(queue.id, key, DELETED_VERSION_SENTINEL, OmissionReason::Skipped),
            Ordering::Equal if change != ReplicationChange::Metadata => {
                self.clear_omission(queue.id, key, DELETED_VERSION_SENTINEL)
            }
            _ => Ok(()),
        }
    }
}
