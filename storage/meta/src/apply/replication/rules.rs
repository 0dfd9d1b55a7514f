//! Loads and changes a bucket's replication rules, and decides which versions they cover.

use bytes::Bytes;
use cairn_storage_api::meta::command::Rejection;
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord};
use cairn_storage_api::meta::replication::{
    MAX_DESTINATIONS, MAX_REPLICATION_RULES, ReplicationChange, ReplicationConfig, ReplicationDestination,
    ReplicationRule, ReplicationStatus, has_customer_key,
};
use cairn_storage_base::types::BucketId;

use super::super::{ApplyResult, CommandApplier, require_valid};
use crate::error::MetaError;
use crate::schema::replication::ReplicationQueueId;
use crate::stored::replication::{DestinationQueue, ReplicationScanCursor};

/// The most queues of one bucket, including those of removed destinations that still have entries.
const MAX_QUEUES: usize = 4 * MAX_DESTINATIONS;

pub(super) fn is_replica(record: &VersionRecord) -> bool {
    matches!(ReplicationStatus::from_attributes(&record.attributes), Some(ReplicationStatus::Replica { .. }))
}

/// Whether a rule for `destination` selects a version or a delete marker, even if it is disabled or cannot send it.
pub(super) fn is_in_rule_scope(
    rules: &ReplicationConfig,
    destination: &ReplicationDestination,
    key: &str,
    record: &VersionRecord,
) -> bool {
    let tags = record.attributes.label(VersionLabel::Tags);
    let matches = |rule: &&ReplicationRule| rule.destination == *destination && rule.matches(key, tags);
    let rule = rules
        .top_matching_rule(destination, key, tags)
        .or_else(|| rules.rules.iter().filter(matches).max_by_key(|rule| rule.priority));
    rule.is_some_and(|rule| rule.delete_markers || !record.is_delete_marker())
}

/// Returns the rule by which a version or a delete marker can be sent to `destination`, and the kind of its entry.
pub(super) fn find_sending_rule<'a>(
    rules: &'a ReplicationConfig,
    destination: &ReplicationDestination,
    key: &str,
    record: &VersionRecord,
) -> Option<(&'a ReplicationRule, ReplicationChange)> {
    let attributes = &record.attributes;
    if has_customer_key(attributes) {
        return None;
    }
    let rule = rules.top_matching_rule(destination, key, attributes.label(VersionLabel::Tags))?;
    match record.is_delete_marker() {
        true => rule.delete_markers.then_some((rule, ReplicationChange::DeleteMarker)),
        false => Some((rule, ReplicationChange::Version)),
    }
}

impl CommandApplier<'_> {
    /// Returns a bucket's rules, which are empty if it has no configuration.
    pub(super) fn load_replication_rules(&self, bucket: BucketId) -> Result<ReplicationConfig, MetaError> {
        crate::replication::load_replication_config(&self.overlay, &self.keys, bucket)
    }

    /// Creates and retires queues for new rules, before `value` replaces the stored ones. A destination whose rules
    /// have changed, and include existing objects, is scanned from the start.
    ///
    /// `Rejection::LimitExceeded` if a destination is added while too many removed ones still have entries.
    pub(in super::super) fn reconcile_queues_with_new_rules(
        &mut self,
        bucket: BucketId,
        value: Option<&Bytes>,
    ) -> ApplyResult<()> {
        let new_config = match value {
            Some(value) => ReplicationConfig::decode(value)
                .filter(|new_config| !new_config.rules.is_empty())
                .ok_or(Rejection::Invalid)?,
            None => ReplicationConfig::default(),
        };
        self.require_committed_level(new_config.required_level())?;
        let mut added = new_config.destinations();
        require_valid(new_config.rules.len() <= MAX_REPLICATION_RULES && added.len() <= MAX_DESTINATIONS)?;
        let old_config = self.load_replication_rules(bucket)?;
        let mut replication = self.load_replication_state(bucket)?.unwrap_or_default();
        let (mut queues, removed): (Vec<_>, Vec<_>) =
            replication.queues.into_iter().partition(|queue| added.remove(&queue.destination));
        let (empty, retired): (Vec<_>, Vec<_>) = removed.into_iter().partition(|queue| queue.entries == 0);
        replication.retired.extend(retired);
        if queues.len() + added.len() + replication.retired.len() > MAX_QUEUES {
            return Err(Rejection::LimitExceeded.into());
        }

        for queue in empty {
            self.overlay.delete_range(self.keys.queue_records(queue.id));
        }
        for (number, destination) in (0..).zip(added) {
            let id = ReplicationQueueId { bucket, created: self.log_position, number };
            // A restore discards the old queues, and puts their rules back disabled.
            let is_restored =
                self.restore_state.version_base > 0 && new_config.enabled_rules(destination).next().is_none();
            self.update_queue_audit(id, |audit| audit.restored = is_restored)?;
            queues.push(DestinationQueue::new(id, destination.clone()));
        }
        for queue in &mut queues {
            let destination = &queue.destination;
            if !new_config.enabled_rules(destination).any(|rule| rule.existing_objects) {
                queue.scan = None;
            } else if !new_config
                .enabled_rules(destination)
                .map(rule_selection_key)
                .eq(old_config.enabled_rules(destination).map(rule_selection_key))
            {
                queue.scan = Some(ReplicationScanCursor::default());
            }
        }
        replication.queues = queues;
        Ok(self.put_or_delete_replication_state(bucket, &replication)?)
    }
}

/// The parts of a rule that decide which versions it selects.
fn rule_selection_key(rule: &ReplicationRule) -> impl PartialEq + '_ {
    (rule.priority, &rule.prefix, &rule.tags, rule.delete_markers, rule.existing_objects)
}
