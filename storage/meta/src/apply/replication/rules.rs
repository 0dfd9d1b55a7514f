//! Loads and changes a bucket's replication rules, and decides which versions they cover.

use bytes::Bytes;
use cairn_storage_api::meta::command::Rejection;
use cairn_storage_api::meta::record::{Label, VersionRecord};
use cairn_storage_api::meta::replication::{
    Change, Configuration, Destination, MAX_DESTINATIONS, MAX_RULES, Rule, Status, has_customer_key,
};
use cairn_storage_base::types::BucketId;

use super::super::{Applied, Applier, require};
use crate::error::MetaError;
use crate::schema::replication::QueueId;
use crate::stored::replication::{Queue, ScanCursor};

/// The most queues of one bucket, including those of removed destinations that still have entries.
const MAX_QUEUES: usize = 4 * MAX_DESTINATIONS;

pub(super) fn is_replica(record: &VersionRecord) -> bool {
    matches!(Status::of(&record.attributes), Some(Status::Replica { .. }))
}

/// Whether a rule for `destination` selects a version or a delete marker, even if it is disabled or cannot send it.
pub(super) fn is_in_scope(
    rules: &Configuration,
    destination: &Destination,
    (key, record): (&str, &VersionRecord),
) -> bool {
    let tags = record.attributes.label(Label::Tags);
    let matches = |rule: &&Rule| rule.destination == *destination && rule.matches(key, tags);
    let rule = rules
        .rule_for(destination, key, tags)
        .or_else(|| rules.rules.iter().filter(matches).max_by_key(|rule| rule.priority));
    rule.is_some_and(|rule| rule.delete_markers || !record.is_delete_marker())
}

/// Returns the rule by which a version or a delete marker can be sent to `destination`, and the kind of its entry.
pub(super) fn selecting<'a>(
    rules: &'a Configuration,
    destination: &Destination,
    (key, record): (&str, &VersionRecord),
) -> Option<(&'a Rule, Change)> {
    let attributes = &record.attributes;
    if has_customer_key(attributes) {
        return None;
    }
    let rule = rules.rule_for(destination, key, attributes.label(Label::Tags))?;
    match record.is_delete_marker() {
        true => rule.delete_markers.then_some((rule, Change::DeleteMarker)),
        false => Some((rule, Change::Version)),
    }
}

impl Applier<'_> {
    /// Returns a bucket's rules, which are empty if it has no configuration.
    pub(super) fn replication_rules(&self, bucket: BucketId) -> Result<Configuration, MetaError> {
        crate::replication::rules(&self.overlay, &self.keys, bucket)
    }

    /// Creates and retires queues for new rules, before `value` replaces the stored ones. A destination whose rules
    /// have changed, and include existing objects, is scanned from the start.
    ///
    /// `Rejection::LimitExceeded` if a destination is added while too many removed ones still have entries.
    pub(in super::super) fn change_replication_rules(
        &mut self,
        bucket: BucketId,
        value: Option<&Bytes>,
    ) -> Applied<()> {
        let new = match value {
            Some(value) => {
                Configuration::decode(value).filter(|new| !new.rules.is_empty()).ok_or(Rejection::Invalid)?
            }
            None => Configuration::default(),
        };
        self.check_level(new.level())?;
        let mut added = new.destinations();
        require(new.rules.len() <= MAX_RULES && added.len() <= MAX_DESTINATIONS)?;
        let old = self.replication_rules(bucket)?;
        let mut replicated = self.replicated(bucket)?.unwrap_or_default();
        let (mut queues, removed): (Vec<_>, Vec<_>) =
            replicated.queues.into_iter().partition(|queue| added.remove(&queue.destination));
        let (empty, retired): (Vec<_>, Vec<_>) = removed.into_iter().partition(|queue| queue.entries == 0);
        replicated.retired.extend(retired);
        if queues.len() + added.len() + replicated.retired.len() > MAX_QUEUES {
            return Err(Rejection::LimitExceeded.into());
        }

        for queue in empty {
            self.overlay.drop_range(self.keys.queue_records(queue.id));
        }
        for (number, destination) in (0..).zip(added) {
            let id = QueueId { bucket, created: self.place, number };
            // A restore discards the old queues, and puts their rules back disabled.
            let is_restored = self.origin.version_base > 0 && new.enabled(destination).next().is_none();
            self.change_audit(id, |audit| audit.restored = is_restored)?;
            queues.push(Queue::new(id, destination.clone()));
        }
        for queue in &mut queues {
            let destination = &queue.destination;
            if !new.enabled(destination).any(|rule| rule.existing_objects) {
                queue.scan = None;
            } else if !new.enabled(destination).map(selection).eq(old.enabled(destination).map(selection)) {
                queue.scan = Some(ScanCursor::default());
            }
        }
        replicated.queues = queues;
        Ok(self.put_replicated(bucket, &replicated)?)
    }
}

/// The parts of a rule that decide which versions it selects.
fn selection(rule: &Rule) -> impl PartialEq + '_ {
    (rule.priority, &rule.prefix, &rule.tags, rule.delete_markers, rule.existing_objects)
}
