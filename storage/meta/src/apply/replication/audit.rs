//! Records the changes that a destination will not get from its queue, and the results of comparisons with it. Needs
//! cluster level 5.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::replication::{ReplicationDestination, ReplicationVerification};
use cairn_storage_base::types::{BucketId, VersionId};

use super::super::{ApplyResult, CommandApplier, add_saturating, subtract_saturating};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::replication::ReplicationQueueId;
use crate::stored::replication::{OmissionReason, QueueAudit};

/// Stands for a version in the omission that means: the destination may show a version that was deleted here.
pub(super) const DELETED_VERSION_SENTINEL: VersionId = VersionId { log_index: 0, position: 0 };

impl CommandApplier<'_> {
    pub(super) fn update_queue_audit(
        &mut self,
        queue: ReplicationQueueId,
        change: impl FnOnce(&mut QueueAudit),
    ) -> Result<(), MetaError> {
        let old = self.load_queue_audit(queue)?;
        let mut new = old.clone();
        change(&mut new);
        if new == old || !self.is_lineage_enabled()? {
            Ok(())
        } else {
            self.overlay.put(self.keys.queue_audit_key(queue), &new)
        }
    }

    fn load_queue_audit(&self, queue: ReplicationQueueId) -> Result<QueueAudit, MetaError> {
        Ok(self.overlay.load(&self.keys.queue_audit_key(queue))?.unwrap_or_default())
    }

    pub(super) fn load_omission(
        &self,
        queue: ReplicationQueueId,
        key: &str,
        version: VersionId,
    ) -> Result<Option<OmissionReason>, MetaError> {
        self.overlay.load(&self.keys.omission(queue, key, version))
    }

    /// Records that the destination lacks a version or a change of it, and that no entry will send it.
    pub(super) fn record_omission(
        &mut self,
        queue: ReplicationQueueId,
        key: &str,
        version: VersionId,
        reason: OmissionReason,
    ) -> Result<(), MetaError> {
        if !self.is_lineage_enabled()? {
            return Ok(());
        }
        self.clear_omission(queue, key, version)?;
        self.overlay.put(self.keys.omission(queue, key, version), &reason)?;
        self.update_queue_audit(queue, |audit| {
            add_saturating(audit.counter_mut(reason), 1);
            add_saturating(&mut audit.skips, 1);
        })
    }

    pub(super) fn clear_omission(
        &mut self,
        queue: ReplicationQueueId,
        key: &str,
        version: VersionId,
    ) -> Result<(), MetaError> {
        let Some(reason) = self.load_omission(queue, key, version)? else { return Ok(()) };
        self.overlay.delete(self.keys.omission(queue, key, version));
        self.update_queue_audit(queue, |audit| subtract_saturating(audit.counter_mut(reason), 1))
    }

    /// Applies `ReplicationCommand::Verified`.
    pub(super) fn record_verification(
        &mut self,
        bucket: BucketId,
        destination: &ReplicationDestination,
        site: Option<SiteId>,
        differences: u64,
        skips: u64,
    ) -> ApplyResult<CommandOutcome> {
        let queue = self.require_queue_id(bucket, destination)?;
        let mut audit = self.load_queue_audit(queue)?;
        if differences == 0 && skips == audit.skips && (audit.skipped, audit.refused) != (0, 0) {
            self.overlay.delete_range(self.keys.omissions(queue));
            (audit.skipped, audit.refused) = (0, 0);
        }
        audit.verified = Some((self.log_position, ReplicationVerification { at_ms: self.timestamp_ms, differences }));
        (audit.target_site, audit.target_replaced, audit.restored) = (site, false, false);
        self.overlay.put(self.keys.queue_audit_key(queue), &audit)?;
        Ok(CommandOutcome::Done)
    }

    /// Applies `ReplicationCommand::Observe`.
    pub(super) fn record_destination_site(
        &mut self,
        bucket: BucketId,
        destination: &ReplicationDestination,
        site: SiteId,
    ) -> ApplyResult<CommandOutcome> {
        self.update_queue_audit(self.require_queue_id(bucket, destination)?, |audit| {
            audit.target_replaced |= audit.target_site.replace(site).is_some_and(|known_site| known_site != site);
        })?;
        Ok(CommandOutcome::Done)
    }

    /// `Rejection::SourceChanged` if no rule names the destination.
    fn require_queue_id(
        &self,
        bucket: BucketId,
        destination: &ReplicationDestination,
    ) -> ApplyResult<ReplicationQueueId> {
        self.require_live_bucket(bucket)?;
        let queues = self.load_replication_state(bucket)?.unwrap_or_default().queues;
        Ok(queues.iter().find(|queue| queue.destination == *destination).ok_or(Rejection::SourceChanged)?.id)
    }
}
