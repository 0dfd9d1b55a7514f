//! Event queues. An event is written atomically with the change it describes, and removed once delivered. Commands on a
//! bucket without notification rules or listeners carry no author, and cost nothing here.
//!
//! The events of one object key are sent in order, and no target delays another.

use std::collections::{BTreeMap, HashSet};

use cairn_storage_api::meta::command::{Command, DeleteTarget, Deletion, LockChange, Outcome, Rejection, RemoveEvents};
use cairn_storage_api::meta::history::{Copied, CopyKey, HistoryCommand, HistoryOutcome};
use cairn_storage_api::meta::notification::{self, Rule};
use cairn_storage_api::meta::record::{
    Author, ChangedAnnotation, Destination, ETag, Event, EventKind, EventQueue, Label, Origin, Setting, VersionRecord,
};
use cairn_storage_base::types::{BucketId, Level, VersionId};

use super::{Applied, Applier, increase, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::stored::{StoredBucket, StoredSetting};

/// The maximum number of events queued per notification target and Raft group; beyond it the oldest are dropped. Lower
/// in tests.
const MAX_EVENTS: u64 = if cfg!(test) { 2_000 } else { 100_000 };

/// The maximum age of a queued event below cluster level 7, in milliseconds. Each new event drops up to
/// `MAX_EXPIRED_PER_EVENT` expired events. From level 7 on, an event waits for as long as its queue has space.
const MAX_AGE_MS: u64 = if cfg!(test) { 60 * 60 * 1000 } else { 7 * 24 * 60 * 60 * 1000 };
const MAX_EXPIRED_PER_EVENT: u64 = 4;

/// The maximum number of delivered events that one command removes.
const MAX_DELIVERED: u64 = 1_000;

/// How long a process keeps the exclusive right to deliver a target's events, in milliseconds of state machine time.
const DELIVERY_LEASE_MS: u64 = 30 * 1000;

/// The change that a command made to one object key, as its event reports it.
struct Change<'a> {
    key: &'a str,
    kind: EventKind,
    object: Option<(u64, ETag)>,
    version: Option<VersionId>,
}

impl<'a> Change<'a> {
    /// Describes a change that results in `record`.
    fn of(key: &'a str, kind: EventKind, record: &VersionRecord) -> Self {
        let version = (!record.null).then_some(record.version);
        Self { key, kind, object: Some((record.size, record.etag)), version }
    }
}

/// Returns one change for each delete target that was deleted or got a delete marker.
fn removals<'c>(
    targets: impl Iterator<Item = &'c DeleteTarget>,
    deletions: &[Result<Deletion, Rejection>],
    way: Origin,
) -> Vec<Change<'c>> {
    let done = targets.zip(deletions).filter_map(|(target, deletion)| Some((target, *deletion.as_ref().ok()?)));
    done.filter_map(|(target, deletion)| removal(&target.key, deletion, way)).collect()
}

/// Describes a deletion; `None` if there was nothing to delete.
fn removal(key: &str, deletion: Deletion, way: Origin) -> Option<Change<'_>> {
    let (removed, marked) = match way {
        Origin::Lifecycle => (EventKind::ExpireDelete, EventKind::ExpireMark),
        _ => (EventKind::Delete, EventKind::Mark),
    };
    let (kind, version, null) = match deletion {
        Deletion::Removed { version, null, .. } => (removed, version, null),
        Deletion::Marked { version, null } => (marked, version, null),
        Deletion::Nothing => return None,
    };
    Some(Change { key, kind, object: None, version: (!null).then_some(version) })
}

impl Applier<'_> {
    /// Emits a command's events to the targets of the bucket's matching rules, and to the feed that the bucket's
    /// listeners read.
    pub(super) fn emit_events(
        &mut self,
        command: &Command,
        outcome: &Outcome,
        author: &Author,
    ) -> Result<(), MetaError> {
        let Some((bucket, changes)) = self.changes(command, outcome, author.way)? else { return Ok(()) };
        let setting = self.overlay.load(&self.keys.setting(bucket, Setting::Notification))?;
        let rules = setting.and_then(|StoredSetting(setting)| notification::decode(&setting)).unwrap_or_default();
        let mut feed = self.leased_feed(bucket)?;
        let Some(StoredBucket::Kept { record, .. }) = self.overlay.load(&self.keys.bucket(bucket))? else {
            return Ok(());
        };
        let (at_ms, place) = (self.timestamp_ms, self.place);
        for (ordinal, change) in (0..).zip(changes) {
            let by: Vec<&Rule> = match &change.kind {
                // One test event per target, regardless of its rules' filters.
                EventKind::Test => {
                    let targets: BTreeMap<_, _> = rules.iter().map(|rule| (&rule.target, rule)).collect();
                    targets.into_values().collect()
                }
                kind => rules.iter().find(|rule| rule.is_about(kind, change.key)).into_iter().collect(),
            };
            let event = |rule| Event {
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
            for rule in by {
                self.queue_event(&rule.target, &event(rule.id.clone()))?;
            }
            if let Some(feed) = &mut feed {
                self.add_to_feed(feed, &event(String::new()))?;
            }
        }
        Ok(())
    }

    /// Returns the bucket and the changes that a command made; `None` for commands that emit no events.
    fn changes<'c>(
        &self,
        command: &'c Command,
        outcome: &Outcome,
        way: Origin,
    ) -> Result<Option<(BucketId, Vec<Change<'c>>)>, MetaError> {
        Ok(match (command, outcome) {
            (Command::PutObject { bucket, key, .. }, Outcome::Version(record)) => {
                let kind = match way {
                    Origin::Form => EventKind::Post,
                    Origin::Copy => EventKind::Copy,
                    Origin::Request | Origin::Lifecycle => EventKind::Put,
                };
                Some((*bucket, vec![Change::of(key, kind, record)]))
            }
            (Command::AppendObject { bucket, key, .. }, Outcome::Version(record)) => {
                Some((*bucket, vec![Change::of(key, EventKind::Put, record)]))
            }
            (Command::CopyObject { bucket, key, .. }, Outcome::Version(record)) => {
                Some((*bucket, vec![Change::of(key, EventKind::Copy, record)]))
            }
            (Command::PutAnnotated(copy), Outcome::Version(record)) => {
                Some((copy.bucket, vec![Change::of(&copy.key, EventKind::Copy, record)]))
            }
            (Command::CopyChunks(copy), Outcome::Version(record)) => {
                Some((copy.put.bucket, vec![Change::of(&copy.put.key, EventKind::Copy, record)]))
            }
            (Command::SetAnnotation(set), Outcome::Version(record)) => {
                let content = set.content.as_ref().map(|content| (content.size, content.etag));
                let kind = if content.is_some() { EventKind::PutAnnotation } else { EventKind::DeleteAnnotation };
                let kind = kind(ChangedAnnotation { name: set.name.clone(), content });
                Some((set.bucket, vec![Change::of(&set.key, kind, record)]))
            }
            (Command::CompleteUpload { bucket, key, .. }, Outcome::Version(record)) => {
                Some((*bucket, vec![Change::of(key, EventKind::CompleteUpload, record)]))
            }
            (Command::RenameObject { bucket, source_key, key, .. }, Outcome::Version(record)) => {
                let gone = Change { key: source_key, kind: EventKind::Delete, object: None, version: None };
                Some((*bucket, vec![Change::of(key, EventKind::Copy, record), gone]))
            }
            (Command::DeleteVersions { bucket, targets, .. }, Outcome::Deletions(deletions)) => {
                Some((*bucket, removals(targets.iter().map(|(target, _)| target), deletions, way)))
            }
            (Command::ExpireVersions { bucket, targets, .. }, Outcome::Deletions(deletions)) => {
                Some((*bucket, removals(targets.iter().map(|(target, ..)| target), deletions, way)))
            }
            (Command::History(command), Outcome::History(outcome)) => match (&**command, &**outcome) {
                (HistoryCommand::Copy { bucket, keys, .. }, HistoryOutcome::Copied(results)) => {
                    Some((*bucket, self.copies(*bucket, keys, results)?))
                }
                _ => None,
            },
            (Command::SetLabel { bucket, key, version, label, value, .. }, _) => {
                let kind = match (label, value) {
                    (Label::Tags, Some(_)) => EventKind::PutTags,
                    (Label::Tags, None) => EventKind::DeleteTags,
                    (Label::Acl, _) => EventKind::PutAcl,
                    (Label::StorageClass, Some(class)) if way == Origin::Lifecycle => {
                        EventKind::Transition(Destination { class: String::from_utf8_lossy(class).into_owned() })
                    }
                    (
                        Label::Lock
                        | Label::Initiator
                        | Label::Encryption
                        | Label::StorageClass
                        | Label::Annotations
                        | Label::Replication
                        | Label::Lineage
                        | Label::Condition,
                        _,
                    ) => return Ok(None),
                };
                let seen = self.load_version((*bucket, key), *version)?;
                seen.map(|(_, record)| (*bucket, vec![Change::of(key, kind, &record)]))
            }
            (Command::SetLock { bucket, key, version, change: LockChange::Retention(_), .. }, _) => {
                let seen = self.load_version((*bucket, key), *version)?;
                seen.map(|(_, record)| (*bucket, vec![Change::of(key, EventKind::PutRetention, &record)]))
            }
            (Command::SetBucketSetting { bucket, setting: Setting::Notification, value: Some(_) }, _) => {
                let change = Change { key: "", kind: EventKind::Test, object: None, version: None };
                Some((*bucket, vec![change]))
            }
            _ => None,
        })
    }

    /// Returns one change for each key that a restore or a fork wrote or deleted.
    fn copies<'c>(
        &self,
        bucket: BucketId,
        keys: &'c [CopyKey],
        results: &[Result<Copied, Rejection>],
    ) -> Result<Vec<Change<'c>>, MetaError> {
        let mut changes = Vec::new();
        for (CopyKey { key, .. }, result) in keys.iter().zip(results) {
            changes.extend(match result {
                Ok(Copied::Written { version, .. }) => {
                    let written = self.load_version((bucket, key), *version)?;
                    written.map(|(_, record)| Change::of(key, EventKind::Copy, &record))
                }
                Ok(Copied::Deleted(deletion)) => removal(key, *deletion, Origin::Request),
                Err(_) => None,
            });
        }
        Ok(changes)
    }

    fn queue_event(&mut self, target: &str, event: &Event) -> Result<(), MetaError> {
        let slot = self.keys.event_queue(target);
        let mut queue: EventQueue = self.overlay.load(&slot)?.unwrap_or_default();
        self.overlay.put(self.keys.event(target, queue.next), event)?;
        increase(&mut queue.next, 1);
        let mut old = 0;
        while queue.waiting() > MAX_EVENTS || old < MAX_EXPIRED_PER_EVENT && self.is_old(target, queue.first)? {
            self.overlay.delete(self.keys.event(target, queue.first));
            increase(&mut queue.first, 1);
            increase(&mut queue.lost, 1);
            old += 1;
        }
        self.overlay.put(slot, &queue)
    }

    fn is_old(&self, target: &str, number: u64) -> Result<bool, MetaError> {
        let event: Option<Event> = self.overlay.load(&self.keys.event(target, number))?;
        // Use the steady time, so that a clock jump does not drop events.
        let oldest_ms = self.state.expiry_time_ms().saturating_sub(MAX_AGE_MS);
        Ok(event.is_some_and(|event| event.at_ms < oldest_ms) && self.level()? < Level::V7)
    }

    /// Applies `Command::ServeEvents`: takes or renews a target's delivery lease, and removes delivered events.
    pub(super) fn serve_events(&mut self, target: &str, server: u64, delivered: u64) -> Applied<Outcome> {
        let slot = self.keys.event_queue(target);
        let Some(mut queue) = self.overlay.load::<EventQueue>(&slot)? else { return Ok(Outcome::Done) };
        self.take_delivery_lease(&mut queue, server)?;
        let delivered = delivered.min(queue.next);
        require(delivered.saturating_sub(queue.first) <= MAX_DELIVERED)?;
        while queue.first < delivered {
            self.overlay.delete(self.keys.event(target, queue.first));
            increase(&mut queue.first, 1);
        }
        self.overlay.put(slot, &queue)?;
        Ok(Outcome::Done)
    }

    /// Applies `Command::RemoveEvents`.
    pub(super) fn remove_events(&mut self, removal: &RemoveEvents) -> Applied<Outcome> {
        let RemoveEvents { target, server, delivered, refused } = removal;
        require((delivered.len() + refused.len()) as u64 <= MAX_DELIVERED)?;
        let slot = self.keys.event_queue(target);
        let Some(mut queue) = self.overlay.load::<EventQueue>(&slot)? else { return Ok(Outcome::Done) };
        self.take_delivery_lease(&mut queue, *server)?;
        let mut to_remove: HashSet<_> = delivered.iter().chain(refused).collect();
        let refused: HashSet<_> = refused.iter().collect();
        let mut remaining = Vec::new();
        let end = queue.next.min(queue.first.saturating_add(MAX_DELIVERED));
        while queue.first < end && !to_remove.is_empty() {
            let key = self.keys.event(target, queue.first);
            match self.overlay.load::<Event>(&key)? {
                Some(event) if !to_remove.remove(&event.id()) => remaining.push(event),
                Some(event) if refused.contains(&event.id()) => increase(&mut queue.lost, 1),
                _ => {}
            }
            self.overlay.delete(key);
            increase(&mut queue.first, 1);
        }
        // An event's number never decreases, so a delayed `ServeEvents` cannot remove an undelivered event.
        for event in remaining.iter().rev() {
            queue.first -= 1;
            self.overlay.put(self.keys.event(target, queue.first), event)?;
        }
        self.overlay.put(slot, &queue)?;
        Ok(Outcome::Done)
    }

    /// Takes or renews the delivery lease in `queue`, unless another process holds it.
    fn take_delivery_lease(&self, queue: &mut EventQueue, server: u64) -> Applied<()> {
        // Ignore a lease that ends too far ahead: the time was set back, and it would block others for too long.
        let left = queue.until_ms.saturating_sub(self.state.time_ms);
        if queue.server != server && (1..=DELIVERY_LEASE_MS).contains(&left) {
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
