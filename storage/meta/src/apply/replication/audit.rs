//! Records the changes that a destination will not get from its queue, and the results of comparisons with it. Needs
//! cluster level 5.

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::replication::{Destination, Verification};
use cairn_storage_base::types::{BucketId, VersionId};

use super::super::{Applied, Applier, decrease, increase};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::replication::QueueId;
use crate::stored::replication::{Omission, QueueAudit};

/// Stands for a version in the omission that means: the destination may show a version that was deleted here.
pub(super) const DELETED: VersionId = VersionId { log_index: 0, position: 0 };

impl Applier<'_> {
    pub(super) fn change_audit(
        &mut self,
        queue: QueueId,
        change: impl FnOnce(&mut QueueAudit),
    ) -> Result<(), MetaError> {
        let old = self.audit(queue)?;
        let mut new = old.clone();
        change(&mut new);
        if new == old || !self.keeps_lineage()? { Ok(()) } else { self.overlay.put(self.keys.queue_audit(queue), &new) }
    }

    fn audit(&self, queue: QueueId) -> Result<QueueAudit, MetaError> {
        Ok(self.overlay.load(&self.keys.queue_audit(queue))?.unwrap_or_default())
    }

    pub(super) fn omission(
        &self,
        queue: QueueId,
        key: &str,
        version: VersionId,
    ) -> Result<Option<Omission>, MetaError> {
        self.overlay.load(&self.keys.omission(queue, key, version))
    }

    /// Records that the destination lacks a version or a change of it, and that no entry will send it.
    pub(super) fn omit(
        &mut self,
        queue: QueueId,
        key: &str,
        version: VersionId,
        why: Omission,
    ) -> Result<(), MetaError> {
        if !self.keeps_lineage()? {
            return Ok(());
        }
        self.clear_omission(queue, key, version)?;
        self.overlay.put(self.keys.omission(queue, key, version), &why)?;
        self.change_audit(queue, |audit| {
            increase(audit.count_of(why), 1);
            increase(&mut audit.skips, 1);
        })
    }

    pub(super) fn clear_omission(&mut self, queue: QueueId, key: &str, version: VersionId) -> Result<(), MetaError> {
        let Some(why) = self.omission(queue, key, version)? else { return Ok(()) };
        self.overlay.delete(self.keys.omission(queue, key, version));
        self.change_audit(queue, |audit| decrease(audit.count_of(why), 1))
    }

    /// Applies `ReplicationCommand::Verified`.
    pub(super) fn record_verification(
        &mut self,
        (bucket, destination): (BucketId, &Destination),
        site: Option<SiteId>,
        (differences, skips): (u64, u64),
    ) -> Applied<Outcome> {
        let queue = self.queue_id(bucket, destination)?;
        let mut audit = self.audit(queue)?;
        if differences == 0 && skips == audit.skips && (audit.skipped, audit.refused) != (0, 0) {
            self.overlay.drop_range(self.keys.omissions(queue));
            (audit.skipped, audit.refused) = (0, 0);
        }
        audit.verified = Some((self.place, Verification { at_ms: self.timestamp_ms, differences }));
        (audit.target_site, audit.target_replaced, audit.restored) = (site, false, false);
        self.overlay.put(self.keys.queue_audit(queue), &audit)?;
        Ok(Outcome::Done)
    }

    /// Applies `ReplicationCommand::Observe`.
    pub(super) fn observe_site(
        &mut self,
        bucket: BucketId,
        destination: &Destination,
        site: SiteId,
    ) -> Applied<Outcome> {
        self.change_audit(self.queue_id(bucket, destination)?, |audit| {
            audit.target_replaced |= audit.target_site.replace(site).is_some_and(|known| known != site);
        })?;
        Ok(Outcome::Done)
    }

    /// `Rejection::SourceChanged` if no rule names the destination.
    fn queue_id(&self, bucket: BucketId, destination: &Destination) -> Applied<QueueId> {
        self.check_bucket(bucket)?;
        let queues = self.replicated(bucket)?.unwrap_or_default().queues;
        Ok(queues.iter().find(|queue| queue.destination == *destination).ok_or(Rejection::SourceChanged)?.id)
    }
}
