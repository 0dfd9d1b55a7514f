//! Event queues. An event is written atomically with the change it describes, and removed once delivered. Commands on a
//! bucket without notification rules or listeners carry no author, and cost nothing here.
//!
//! The events of one object key are sent in order, and no target delays another.

use std::collections::{BTreeMap, HashSet};

use cairn_storage_api::meta::command::{
    Command, CommandOutcome, DeleteOutcome, DeleteTarget, LockChange, Rejection, RemoveEvents,
};
use cairn_storage_api::meta::history::{CopyKey, HistoryCommand, HistoryOutcome, KeyCopyOutcome};
use cairn_storage_api::meta::notification::{self, NotificationRule};
use cairn_storage_api::meta::record::{
    BucketEvent, BucketSetting, ChangedAnnotation, ETag, EventAuthor, EventKind, EventOrigin, EventQueue,
    TransitionTarget, VersionLabel, VersionRecord,
};
use cairn_storage_base::types::{BucketId, ClusterLevel, VersionId};

use super::{ApplyResult, CommandApplier, add_saturating, require_valid};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::stored::{StoredBucket, StoredSetting};

/// The maximum number of events queued per notification target and Raft group; beyond it the oldest are dropped. Lower
/// in tests.
const MAX_QUEUED_EVENTS: u64 = if cfg!(test) { 2_000 } else { 100_000 };

/// The maximum age of a queued event below cluster level 7, in milliseconds. Each new event drops up to
/// `MAX_EXPIRED_PER_EVENT` expired events. From level 7 on, an event waits for as long as its queue has space.
const MAX_EVENT_AGE_MS: u64 = if cfg!(test) { 60 * 60 * 1000 } else { 7 * 24 * 60 * 60 * 1000 };
const MAX_EXPIRED_PER_EVENT: u64 = 4;

/// The maximum number of delivered events that one command removes.
const MAX_REMOVED_PER_COMMAND: u64 = 1_000;

/// How long a process keeps the exclusive right to deliver a target's events, in milliseconds of state machine time.
const DELIVERY_LEASE_MS: u64 = 30 * 1000;

/// The change that a command made to one object key, as its event reports it.
struct ObjectChange<'a> {
    key: &'a str,
    kind: EventKind,
    object: Option<(u64, ETag)>,
    version: Option<VersionId>,
}

impl<'a> ObjectChange<'a> {
    /// Describes a change that results in `record`.
    fn from_record(key: &'a str, kind: EventKind, record: &VersionRecord) -> Self {
        let version = (!record.null).then_some(record.version);
        Self { key, kind, object: Some((record.size, record.etag)), version }
    }
}

/// Returns one change for each delete target that was deleted or got a delete marker.
fn changes_for_deletes<'c>(
    targets: impl Iterator<Item = &'c DeleteTarget>,
    deletions: &[Result<DeleteOutcome, Rejection>],
    origin: EventOrigin,
) -> Vec<ObjectChange<'c>> {
    let applied = targets.zip(deletions).filter_map(|(target, deletion)| Some((target, *deletion.as_ref().ok()?)));
    applied.filter_map(|(target, deletion)| change_for_delete(&target.key, deletion, origin)).collect()
}

/// Describes a deletion; `None` if there was nothing to delete.
fn change_for_delete(key: &str, deletion: DeleteOutcome, origin: EventOrigin) -> Option<ObjectChange<'_>> {
    let (removed, marked) = match origin {
        EventOrigin::Lifecycle => (EventKind::ExpireDelete, EventKind::ExpireMark),
        _ => (EventKind::Delete, EventKind::Mark),
    };
    let (kind, version, null) = match deletion {
        DeleteOutcome::Removed { version, null, .. } => (removed, version, null),
        DeleteOutcome::Marked { version, null } => (marked, version, null),
        DeleteOutcome::Nothing => return None,
    };
    Some(ObjectChange { key, kind, object: None, version: (!null).then_some(version) })
}

impl CommandApplier<'_> {
    /// Emits a command's events to the targets of the bucket's matching rules, and to the feed that the bucket's
    /// listeners read.
    pub(super) fn emit_events(
        &mut self,
        command: &Command,
        outcome: &CommandOutcome,
        author: &EventAuthor,
    ) -> Result<(), MetaError> {
        let Some((bucket, changes)) = self.changes_for_command(command, outcome, author.way)? else { return Ok(()) };
        let setting = self.overlay.load(&self.keys.setting(bucket, BucketSetting::Notification))?;
        let rules = setting
            .and_then(|StoredSetting(setting)| notification::decode_notification_rules(&setting))
            .unwrap_or_default();
        let mut feed = self.load_leased_feed(bucket)?;
        let Some(StoredBucket::Present { record, .. }) = self.overlay.load(&self.keys.bucket(bucket))? else {
            return Ok(());
        };
        let at_ms = self.timestamp_ms;
        let place = self.log_position;
        for (ordinal, change) in (0..).zip(changes) {
            let matching_rules: Vec<&NotificationRule> = match &change.kind {
                // One test event per target, regardless of its rules' filters.
                EventKind::Test => {
                    let targets: BTreeMap<_, _> = rules.iter().map(|rule| (&rule.target, rule)).collect();
                    targets.into_values().collect()
                }
                kind => rules.iter().find(|rule| rule.matches_event(kind, change.key)).into_iter().collect(),
            };
            let event = |rule| BucketEvent {
                kind: change.kind.clone(),
                at_ms,
                place,
                ordinal,
                bucket: record.name.clone(),
                owner: record.owner,
                region: record.region.clone(),
                key: change.key.to_owned(),
                object: change.object,
                version: change.version,
                rule,
                author: author.clone(),
            };
            for rule in matching_rules {
                self.queue_event_and_trim_oldest(&rule.target, &event(rule.id.clone()))?;
            }
            if let Some(feed) = &mut feed {
                self.append_to_feed_and_trim(feed, &event(String::new()))?;
            }
        }
        Ok(())
    }

    /// Returns the bucket and the changes that a command made; `None` for commands that emit no events.
    fn changes_for_command<'c>(
        &self,
        command: &'c Command,
        outcome: &CommandOutcome,
        origin: EventOrigin,
    ) -> Result<Option<(BucketId, Vec<ObjectChange<'c>>)>, MetaError> {
        Ok(match (command, outcome) {
            (Command::PutObject { bucket, key, .. }, CommandOutcome::Version(record)) => {
                let kind = match origin {
                    EventOrigin::Form => EventKind::Post,
                    EventOrigin::Copy => EventKind::Copy,
                    EventOrigin::Request | EventOrigin::Lifecycle => EventKind::Put,
                };
                Some((*bucket, vec![ObjectChange::from_record(key, kind, record)]))
            }
            (Command::AppendObject { bucket, key, .. }, CommandOutcome::Version(record)) => {
                Some((*bucket, vec![ObjectChange::from_record(key, EventKind::Put, record)]))
            }
            (Command::CopyObject { bucket, key, .. }, CommandOutcome::Version(record)) => {
                Some((*bucket, vec![ObjectChange::from_record(key, EventKind::Copy, record)]))
            }
            (Command::PutAnnotated(copy), CommandOutcome::Version(record)) => {
                Some((copy.bucket, vec![ObjectChange::from_record(&copy.key, EventKind::Copy, record)]))
            }
            (Command::CopyChunks(copy), CommandOutcome::Version(record)) => {
                Some((copy.put.bucket, vec![ObjectChange::from_record(&copy.put.key, EventKind::Copy, record)]))
            }
            (Command::SetAnnotation(set), CommandOutcome::Version(record)) => {
                let content = set.content.as_ref().map(|content| (content.size, content.etag));
                let kind = if content.is_some() { EventKind::PutAnnotation } else { EventKind::DeleteAnnotation };
                let kind = kind(ChangedAnnotation { name: set.name.clone(), content });
                Some((set.bucket, vec![ObjectChange::from_record(&set.key, kind, record)]))
            }
            (Command::CompleteUpload { bucket, key, .. }, CommandOutcome::Version(record)) => {
                Some((*bucket, vec![ObjectChange::from_record(key, EventKind::CompleteUpload, record)]))
            }
            (Command::CompleteImport(import), CommandOutcome::Version(record)) if import.replacement.is_none() => {
                Some((import.bucket, vec![ObjectChange::from_record(&import.key, EventKind::CompleteUpload, record)]))
            }
            (Command::RenameObject { bucket, source_key, key, .. }, CommandOutcome::Version(record)) => {
                let source_removal =
                    ObjectChange { key: source_key, kind: EventKind::Delete, object: None, version: None };
                Some((*bucket, vec![ObjectChange::from_record(key, EventKind::Copy, record), source_removal]))
            }
            (Command::DeleteVersions { bucket, targets, .. }, CommandOutcome::Deletions(deletions)) => {
                Some((*bucket, changes_for_deletes(targets.iter().map(|(target, _)| target), deletions, origin)))
            }
            (Command::ExpireVersions { bucket, targets, .. }, CommandOutcome::Deletions(deletions)) => {
                Some((*bucket, changes_for_deletes(targets.iter().map(|(target, ..)| target), deletions, origin)))
            }
            (Command::History(command), CommandOutcome::History(outcome)) => match (&**command, &**outcome) {
                (HistoryCommand::Copy { bucket, keys, .. }, HistoryOutcome::Copied(results)) => {
                    Some((*bucket, self.changes_for_copies(*bucket, keys, results)?))
                }
                _ => None,
            },
            (Command::SetLabel { bucket, key, version, label, value, .. }, _) => {
                let kind = match (label, value) {
                    (VersionLabel::Tags, Some(_)) => EventKind::PutTags,
                    (VersionLabel::Tags, None) => EventKind::DeleteTags,
                    (VersionLabel::Acl, _) => EventKind::PutAcl,
                    (VersionLabel::StorageClass, Some(class)) if origin == EventOrigin::Lifecycle => {
                        EventKind::Transition(TransitionTarget { class: String::from_utf8_lossy(class).into_owned() })
                    }
                    (
                        VersionLabel::Lock
                        | VersionLabel::Initiator
                        | VersionLabel::Encryption
                        | VersionLabel::StorageClass
                        | VersionLabel::Annotations
                        | VersionLabel::Replication
                        | VersionLabel::Lineage
                        | VersionLabel::Condition
                        | VersionLabel::Replaces
                        | VersionLabel::ForeignETag,
                        _,
                    ) => return Ok(None),
                };
                let loaded = self.load_non_marker_version(ObjectRef::new(*bucket, key), *version)?;
                loaded.map(|(_, record)| (*bucket, vec![ObjectChange::from_record(key, kind, &record)]))
            }
            (Command::SetLock { bucket, key, version, change: LockChange::Retention(_), .. }, _) => {
                let loaded = self.load_non_marker_version(ObjectRef::new(*bucket, key), *version)?;
                loaded.map(|(_, record)| {
                    (*bucket, vec![ObjectChange::from_record(key, EventKind::PutRetention, &record)])
                })
            }
            (Command::SetBucketSetting { bucket, setting: BucketSetting::Notification, value: Some(_) }, _) => {
                let change = ObjectChange { key: "", kind: EventKind::Test, object: None, version: None };
                Some((*bucket, vec![change]))
            }
            _ => None,
        })
    }

    /// Returns one change for each key that a restore or a fork wrote or deleted.
    fn changes_for_copies<'c>(
        &self,
        bucket: BucketId,
        keys: &'c [CopyKey],
        results: &[Result<KeyCopyOutcome, Rejection>],
    ) -> Result<Vec<ObjectChange<'c>>, MetaError> {
        let mut changes = Vec::new();
        for (CopyKey { key, .. }, result) in keys.iter().zip(results) {
            changes.extend(match result {
                Ok(KeyCopyOutcome::Written { version, .. }) => {
                    let written = self.load_non_marker_version(ObjectRef::new(bucket, key), *version)?;
                    written.map(|(_, record)| ObjectChange::from_record(key, EventKind::Copy, &record))
                }
                Ok(KeyCopyOutcome::Deleted(deletion)) => change_for_delete(key, *deletion, EventOrigin::Request),
                Err(_) => None,
            });
        }
        Ok(changes)
    }

    fn queue_event_and_trim_oldest(&mut self, target: &str, event: &BucketEvent) -> Result<(), MetaError> {
        let db_key = self.keys.event_queue(target);
        let mut queue: EventQueue = self.overlay.load(&db_key)?.unwrap_or_default();
        self.overlay.put(self.keys.event(target, queue.next), event)?;
        add_saturating(&mut queue.next, 1);
        let mut dropped = 0;
        while queue.waiting_count() > MAX_QUEUED_EVENTS
            || dropped < MAX_EXPIRED_PER_EVENT && self.is_event_expired(target, queue.first)?
        {
            self.overlay.delete(self.keys.event(target, queue.first));
            add_saturating(&mut queue.first, 1);
            add_saturating(&mut queue.lost, 1);
            dropped += 1;
        }
        self.overlay.put(db_key, &queue)
    }

    fn is_event_expired(&self, target: &str, number: u64) -> Result<bool, MetaError> {
        let event: Option<BucketEvent> = self.overlay.load(&self.keys.event(target, number))?;
        // Use the steady time, so that a clock jump does not drop events.
        let oldest_ms = self.state.expiry_time_ms().saturating_sub(MAX_EVENT_AGE_MS);
        Ok(event.is_some_and(|event| event.at_ms < oldest_ms) && self.committed_level()? < ClusterLevel::V7)
    }

    /// Applies `Command::ServeEvents`: takes or renews a target's delivery lease, and removes delivered events.
    pub(super) fn lease_and_trim_events(
        &mut self,
        target: &str,
        server: u64,
        delivered: u64,
    ) -> ApplyResult<CommandOutcome> {
        let db_key = self.keys.event_queue(target);
        let Some(mut queue) = self.overlay.load::<EventQueue>(&db_key)? else { return Ok(CommandOutcome::Done) };
        self.take_delivery_lease(&mut queue, server)?;
        let delivered = delivered.min(queue.next);
        require_valid(delivered.saturating_sub(queue.first) <= MAX_REMOVED_PER_COMMAND)?;
        while queue.first < delivered {
            self.overlay.delete(self.keys.event(target, queue.first));
            add_saturating(&mut queue.first, 1);
        }
        self.overlay.put(db_key, &queue)?;
        Ok(CommandOutcome::Done)
    }

    /// Applies `Command::RemoveEvents`.
    pub(super) fn lease_queue_and_remove_events(&mut self, removal: &RemoveEvents) -> ApplyResult<CommandOutcome> {
        let RemoveEvents { target, server, delivered, refused } = removal;
        require_valid((delivered.len() + refused.len()) as u64 <= MAX_REMOVED_PER_COMMAND)?;
        let db_key = self.keys.event_queue(target);
        let Some(mut queue) = self.overlay.load::<EventQueue>(&db_key)? else { return Ok(CommandOutcome::Done) };
        self.take_delivery_lease(&mut queue, *server)?;
        let mut to_remove: HashSet<_> = delivered.iter().chain(refused).collect();
        let refused: HashSet<_> = refused.iter().collect();
        let mut remaining = Vec::new();
        let end = queue.next.min(queue.first.saturating_add(MAX_REMOVED_PER_COMMAND));
        while queue.first < end && !to_remove.is_empty() {
            let key = self.keys.event(target, queue.first);
            match self.overlay.load::<BucketEvent>(&key)? {
                Some(event) if !to_remove.remove(&event.id()) => remaining.push(event),
                Some(event) if refused.contains(&event.id()) => add_saturating(&mut queue.lost, 1),
                _ => {}
            }
            self.overlay.delete(key);
            add_saturating(&mut queue.first, 1);
        }
        // An event's number never decreases, so a delayed `ServeEvents` cannot remove an undelivered event.
        for event in remaining.iter().rev() {
            queue.first -= 1;
            self.overlay.put(self.keys.event(target, queue.first), event)?;
        }
        self.overlay.put(db_key, &queue)?;
        Ok(CommandOutcome::Done)
    }

    /// Takes or renews the delivery lease in `queue`, unless another process holds it.
    fn take_delivery_lease(&self, queue: &mut EventQueue, server: u64) -> ApplyResult<()> {
        // Ignore a lease that ends too far ahead: the time was set back, and it would block others for too long.
        let lease_left_ms = queue.until_ms.saturating_sub(self.state.time_ms);
        if queue.server != server && (1..=DELIVERY_LEASE_MS).contains(&lease_left_ms) {
            return Err(Rejection::InUse.into());
        }
        queue.server = server;
        queue.until_ms = self.state.time_ms.saturating_add(DELIVERY_LEASE_MS);
        Ok(())
    }
}

#[cfg(test)]
#[path = "events_test.rs"]
mod tests;
