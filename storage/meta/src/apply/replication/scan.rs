//! The background work of replication, in bounded steps: queues existing versions, and empties retired queues.
//!
//! A destination may order a key's versions by arrival, so they must be sent oldest first. The scan therefore goes
//! through a key newest first, and no entry of the key is offered until it is done. Versions beneath one that was sent
//! already are queued only for a destination that orders by stamp, and below cluster level 5 not at all.

use std::cmp::Reverse;

use cairn_storage_api::meta::command::Outcome;
use cairn_storage_api::meta::record::{Label, VersionRecord};
use cairn_storage_api::meta::replication::{Change, Configuration, MAX_ENTRIES};
use cairn_storage_base::types::BucketId;

use super::super::{Applied, Applier};
use super::rules::{is_replica, selecting};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::{current_key, versioned_key};
use crate::stored;
use crate::stored::replication::{Omission, Queue, QueuedEntry, Replicated, ScanCursor};

impl Applier<'_> {
    /// Applies `ReplicationCommand::Scan`: does one step of one queue's work.
    pub(super) fn scan_for_replication(&mut self, bucket: BucketId, limit: u32) -> Applied<Outcome> {
        self.check_bucket(bucket)?;
        let Some(mut replicated) = self.replicated(bucket)? else {
            return Ok(Outcome::Progress { taken: 0, more: false });
        };
        let limit = (limit as usize).clamp(1, MAX_ENTRIES);
        let taken = match replicated.retired.pop() {
            Some(queue) => self.empty_retired(&mut replicated, queue, limit)?,
            None => self.queue_existing(&mut replicated.queues, limit)?,
        };
        self.put_replicated(bucket, &replicated)?;
        let more = !replicated.retired.is_empty() || replicated.queues.iter().any(|queue| queue.scan.is_some());
        Ok(Outcome::Progress { taken: u32::try_from(taken).unwrap_or(u32::MAX), more })
    }

    /// Removes up to `limit` entries of a retired queue, and puts the queue back unless that empties it.
    fn empty_retired(
        &mut self,
        replicated: &mut Replicated,
        mut queue: Queue,
        limit: usize,
    ) -> Result<usize, MetaError> {
        let entries = self.first_entries(&queue, limit)?;
        for (key, version, entry) in &entries {
            self.dequeue(&mut queue, (key, *version), entry);
            self.update_status(&replicated.queues, (queue.id.bucket, key), *version)?;
        }
        if queue.entries == 0 || entries.is_empty() {
            self.overlay.drop_range(self.keys.queue_records(queue.id));
        } else {
            self.update_bounds(&mut queue)?;
            replicated.retired.push(queue);
        }
        Ok(entries.len())
    }

    /// Examines up to `limit` versions for the first queue that is being scanned.
    fn queue_existing(&mut self, queues: &mut [Queue], limit: usize) -> Result<usize, MetaError> {
        let Some((queue, mut cursor)) = queues.iter_mut().find_map(|queue| queue.scan.take().map(|at| (queue, at)))
        else {
            return Ok(0);
        };
        let bucket = queue.id.bucket;
        let rules = self.replication_rules(bucket)?;
        let mut versions = self.versions_from(bucket, &cursor, limit + 1)?;
        let more = versions.len() > limit;
        versions.truncate(limit);
        let mut queued = Vec::new();
        // Whether the destination has a newer version of the cursor's key.
        let mut is_beneath = self.is_sent_or_offered(queue, &cursor)?;
        for (key, record) in &versions {
            if *key < cursor.key {
                continue;
            }
            let was_sent = self.was_sent(queue, key, record.version)?;
            if was_sent && !self.keeps_lineage()? {
                cursor = ScanCursor { key: format!("{key}\0"), examined: None };
                continue;
            }
            is_beneath = was_sent || is_beneath && *key == cursor.key;
            if (!was_sent || self.omission(queue.id, key, record.version)?.is_some())
                && self.queue_if_existing(queue, &rules, (key, record), is_beneath)?
            {
                queued.push((key, record.version));
            }
            cursor = ScanCursor { key: key.clone(), examined: Some(record.version) };
        }
        if is_beneath && !self.is_sent_or_offered(queue, &cursor)? {
            // The next step could not tell that the key's remaining versions lie beneath one that was sent.
            cursor = ScanCursor { key: format!("{}\0", cursor.key), examined: None };
        }
        queue.scan = more.then_some(cursor);
        for (key, version) in queued {
            self.update_status(queues, (bucket, key), version)?;
        }
        Ok(versions.len())
    }

    /// Whether the last examined version was sent, or is queued as `Change::Metadata`. Never below level 5.
    fn is_sent_or_offered(&self, queue: &Queue, ScanCursor { key, examined }: &ScanCursor) -> Result<bool, MetaError> {
        let Some(version) = *examined else { return Ok(false) };
        let entry: Option<QueuedEntry> = self.overlay.load(&queue.entry(&self.keys, key, version))?;
        Ok(self.keeps_lineage()?
            && (entry.is_some_and(|entry| entry.change == Change::Metadata) || self.was_sent(queue, key, version)?))
    }

    /// Queues a version if a rule for existing objects covers it. Returns whether it added an entry.
    fn queue_if_existing(
        &mut self,
        queue: &mut Queue,
        rules: &Configuration,
        (key, record): (&str, &VersionRecord),
        is_beneath: bool,
    ) -> Result<bool, MetaError> {
        let slot = queue.entry(&self.keys, key, record.version);
        if let Some(entry) = self.overlay.load::<QueuedEntry>(&slot)? {
            // An attempt may be in flight since before the scan. It must be repeated after the older versions.
            self.overlay.put(slot, &QueuedEntry { first_revision: self.place, revision: self.place, ..entry })?;
            return Ok(false);
        }
        let rule = rules.rule_for(&queue.destination, key, record.attributes.label(Label::Tags));
        if !rule.is_some_and(|rule| rule.existing_objects) || is_replica(record) && !self.keeps_lineage()? {
            return Ok(false);
        }
        let Some((rule, change)) = selecting(rules, &queue.destination, (key, record)) else {
            if !record.is_delete_marker() {
                self.omit(queue.id, key, record.version, Omission::Skipped)?;
            }
            return Ok(false);
        };
        // The destination may be the replica's source, which has lost it.
        let change = if is_beneath || is_replica(record) { Change::Metadata } else { change };
        self.enqueue(queue, (key, record), change, rule.storage_class.as_ref())?;
        Ok(true)
    }

    /// Returns the next `limit` versions and delete markers after `cursor`, by key and then newest first.
    fn versions_from(
        &self,
        bucket: BucketId,
        cursor: &ScanCursor,
        limit: usize,
    ) -> Result<Vec<(String, VersionRecord)>, MetaError> {
        let key = cursor.key.as_bytes();
        let current = self.keys.current_of(bucket, b"").starting_at(self.keys.current(bucket, key).bytes);
        let others = self.keys.versions_of(bucket, b"").starting_at(match cursor.examined {
            Some(version) => [&self.keys.version(bucket, key, version).bytes[..], &[0]].concat(),
            None => self.keys.versions_to(bucket, key).from,
        });
        let mut versions = Vec::new();
        // One more of the current versions, since the first may have been examined.
        for (range, limit, is_current) in [(current, limit + 1, true), (others, limit, false)] {
            for (raw, value) in self.overlay.scan(&range, limit)? {
                let key = if is_current { current_key(&raw) } else { versioned_key(&raw) };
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
