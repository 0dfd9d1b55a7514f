//! The background work of replication, in bounded steps: queues existing versions, and empties retired queues.
//!
//! A destination may order a key's versions by arrival, so they must be sent oldest first. The scan therefore goes
//! through a key newest first, and no entry of the key is offered until it is done. Versions beneath one that was sent
//! already are queued only for a destination that orders by stamp, and below cluster level 5 not at all.

use std::cmp::Reverse;

use cairn_storage_api::meta::command::CommandOutcome;
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord};
use cairn_storage_api::meta::replication::{MAX_QUEUE_ENTRIES, ReplicationChange, ReplicationConfig};
use cairn_storage_base::types::BucketId;

use super::super::{ApplyResult, CommandApplier};
use super::rules::{find_sending_rule, is_replica};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::{parse_current_key, parse_noncurrent_key};
use crate::stored;
use crate::stored::replication::{
    BucketReplication, DestinationQueue, OmissionReason, QueuedEntry, ReplicationScanCursor,
};

impl CommandApplier<'_> {
    /// Applies `ReplicationCommand::Scan`: does one step of one queue's work.
    pub(super) fn drain_retired_or_queue_existing(
        &mut self,
        bucket: BucketId,
        limit: u32,
    ) -> ApplyResult<CommandOutcome> {
        self.require_live_bucket(bucket)?;
        let Some(mut replication) = self.load_replication_state(bucket)? else {
            return Ok(CommandOutcome::Progress { taken: 0, more: false });
        };
        let limit = (limit as usize).clamp(1, MAX_QUEUE_ENTRIES);
        let taken = match replication.retired.pop() {
            Some(queue) => self.discard_retired_queue_entries(&mut replication, queue, limit)?,
            None => self.queue_existing_versions(&mut replication.queues, limit)?,
        };
        self.put_or_delete_replication_state(bucket, &replication)?;
        let more = !replication.retired.is_empty() || replication.queues.iter().any(|queue| queue.scan.is_some());
        Ok(CommandOutcome::Progress { taken: u32::try_from(taken).unwrap_or(u32::MAX), more })
    }

    /// Removes up to `limit` entries of a retired queue, and puts the queue back unless that empties it.
    fn discard_retired_queue_entries(
        &mut self,
        replication: &mut BucketReplication,
        mut queue: DestinationQueue,
        limit: usize,
    ) -> Result<usize, MetaError> {
        let entries = self.first_queue_entries(&queue, limit)?;
        for (key, version, entry) in &entries {
            self.dequeue(&mut queue, key, *version, entry);
            self.update_replication_status(&replication.queues, ObjectRef::new(queue.id.bucket, key), *version)?;
        }
        if queue.entries == 0 || entries.is_empty() {
            self.overlay.delete_range(self.keys.queue_records(queue.id));
        } else {
            self.update_bounds_and_maybe_compact(&mut queue)?;
            replication.retired.push(queue);
        }
        Ok(entries.len())
    }

    /// Examines up to `limit` versions for the first queue that is being scanned.
    fn queue_existing_versions(&mut self, queues: &mut [DestinationQueue], limit: usize) -> Result<usize, MetaError> {
        let Some((queue, mut cursor)) =
            queues.iter_mut().find_map(|queue| queue.scan.take().map(|scan_cursor| (queue, scan_cursor)))
        else {
            return Ok(0);
        };
        let bucket = queue.id.bucket;
        let rules = self.load_replication_rules(bucket)?;
        let mut versions = self.load_versions_after(bucket, &cursor, limit + 1)?;
        let more = versions.len() > limit;
        versions.truncate(limit);
        let mut queued = Vec::new();
        // Whether the destination has a newer version of the cursor's key.
        let mut is_beneath = self.is_sent_or_queued_as_metadata(queue, &cursor)?;
        for (key, record) in &versions {
            if *key < cursor.key {
                continue;
            }
            let was_sent = self.was_sent(queue, key, record.version)?;
            if was_sent && !self.is_lineage_enabled()? {
                cursor = ReplicationScanCursor { key: format!("{key}\0"), examined: None };
                continue;
            }
            is_beneath = was_sent || is_beneath && *key == cursor.key;
            if (!was_sent || self.load_omission(queue.id, key, record.version)?.is_some())
                && self.queue_existing_if_covered(queue, &rules, key, record, is_beneath)?
            {
                queued.push((key, record.version));
            }
            cursor = ReplicationScanCursor { key: key.clone(), examined: Some(record.version) };
        }
        if is_beneath && !self.is_sent_or_queued_as_metadata(queue, &cursor)? {
            // The next step could not tell that the key's remaining versions lie beneath one that was sent.
            cursor = ReplicationScanCursor { key: format!("{}\0", cursor.key), examined: None };
        }
        queue.scan = more.then_some(cursor);
        for (key, version) in queued {
            self.update_replication_status(queues, ObjectRef::new(bucket, key), version)?;
        }
        Ok(versions.len())
    }

    /// Whether the last examined version was sent, or is queued as `ReplicationChange::Metadata`. Never below level 5.
    fn is_sent_or_queued_as_metadata(
        &self,
        queue: &DestinationQueue,
        ReplicationScanCursor { key, examined }: &ReplicationScanCursor,
    ) -> Result<bool, MetaError> {
        let Some(version) = *examined else { return Ok(false) };
        let entry: Option<QueuedEntry> = self.overlay.load(&queue.entry_key(&self.keys, key, version))?;
        Ok(self.is_lineage_enabled()?
            && (entry.is_some_and(|entry| entry.change == ReplicationChange::Metadata)
                || self.was_sent(queue, key, version)?))
    }

    /// Queues a version if a rule for existing objects covers it. Returns whether it added an entry.
    fn queue_existing_if_covered(
        &mut self,
        queue: &mut DestinationQueue,
        rules: &ReplicationConfig,
        key: &str,
        record: &VersionRecord,
        is_beneath: bool,
    ) -> Result<bool, MetaError> {
        let db_key = queue.entry_key(&self.keys, key, record.version);
        if let Some(entry) = self.overlay.load::<QueuedEntry>(&db_key)? {
            // An attempt may be in flight since before the scan. It must be repeated after the older versions.
            self.overlay.put(
                db_key,
                &QueuedEntry { first_revision: self.log_position, revision: self.log_position, ..entry },
            )?;
            return Ok(false);
        }
        let rule = rules.top_matching_rule(&queue.destination, key, record.attributes.label(VersionLabel::Tags));
        if !rule.is_some_and(|rule| rule.existing_objects) || is_replica(record) && !self.is_lineage_enabled()? {
            return Ok(false);
        }
        let Some((rule, change)) = find_sending_rule(rules, &queue.destination, key, record) else {
            if !record.is_delete_marker() {
                self.record_omission(queue.id, key, record.version, OmissionReason::Skipped)?;
            }
            return Ok(false);
        };
        // The destination may be the replica's source, which has lost it.
        let change = if is_beneath || is_replica(record) { ReplicationChange::Metadata } else { change };
        self.enqueue_or_bump_revision(queue, key, record, change, rule.storage_class.as_ref())?;
        Ok(true)
    }

    /// Returns the next `limit` versions and delete markers after `cursor`, by key and then newest first.
    fn load_versions_after(
        &self,
        bucket: BucketId,
        cursor: &ReplicationScanCursor,
        limit: usize,
    ) -> Result<Vec<(String, VersionRecord)>, MetaError> {
        let key = cursor.key.as_bytes();
        let current =
            self.keys.current_with_prefix(bucket, b"").starting_at(self.keys.current_version(bucket, key).bytes);
        let noncurrent = self.keys.noncurrent_with_prefix(bucket, b"").starting_at(match cursor.examined {
            Some(version) => [&self.keys.noncurrent_version(bucket, key, version).bytes[..], &[0]].concat(),
            None => self.keys.noncurrent_for_key(bucket, key).from,
        });
        let mut versions = Vec::new();
        // One more of the current versions, since the first may have been examined.
        for (range, limit, is_current) in [(current, limit + 1, true), (noncurrent, limit, false)] {
            for (raw, value) in self.overlay.scan(&range, limit)? {
                let key = if is_current { parse_current_key(&raw) } else { parse_noncurrent_key(&raw) };
                let key = key.and_then(|key| String::from_utf8(key.into_owned()).ok());
                let key = key.ok_or_else(|| MetaError::corrupt("key", &raw))?;
                let record: VersionRecord = stored::decode(&value, &raw)?;
                if key != cursor.key || cursor.examined.is_none_or(|examined| record.version < examined) {
                    versions.push((key, record));
                }
            }
        }
        versions.sort_by(|one, other| (&one.0, Reverse(one.1.version)).cmp(&(&other.0, Reverse(other.1.version))));
        versions.truncate(limit);
        Ok(versions)
    }
}
