//! Evaluates replication queries.

use cairn_storage_api::meta::query::{Answer, VersionEntry};
use cairn_storage_api::meta::record::{Attributes, Label, Setting, VersionRecord};
use cairn_storage_api::meta::replication::{
    Audit, Backlog, Change, Configuration, Destination, Entry, EntryId, MAX_ENTRIES, ReplicationAnswer,
    ReplicationQuery,
};
use cairn_storage_base::types::{BucketId, VersionId};

use crate::error::MetaError;
use crate::list::Rules;
use crate::order::{KeyVersions, Position};
use crate::overlay::Read;
use crate::schema::Keys;
use crate::schema::replication::entry_in;
use crate::stored::backup::VersionBase;
use crate::stored::replication::{Queue, QueueAudit, QueuedEntry, Replicated, SentVersion};
use crate::stored::{self, StoredSetting};
use crate::versions;
use crate::view::View;

pub(crate) fn evaluate(view: &View<'_>, query: &ReplicationQuery) -> Result<Answer, MetaError> {
    let answer = match query {
        ReplicationQuery::Backlogs => ReplicationAnswer::Backlogs(backlogs(view)?),
        ReplicationQuery::Entries { bucket, destination, after, limit } => {
            let (entries, more) = match queue_of(view, *bucket, destination)? {
                Some(queue) if !rules(view, &view.keys, *bucket)?.is_paused(destination) => {
                    entries(view, &queue, after.as_ref(), MAX_ENTRIES.min(*limit as usize))?
                }
                _ => (Vec::new(), false),
            };
            ReplicationAnswer::Entries { entries, more }
        }
        ReplicationQuery::Audits => ReplicationAnswer::Audits(audits(view)?),
        ReplicationQuery::LabeledVersions { bucket, prefix, delimiter, from, after, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let rules = Rules { bucket: *bucket, prefix, delimiter, from, limit: MAX_ENTRIES.min(*limit as usize) };
            return versions::list_with(view, &rules, *after, |value, key| stored::decode(value, key).map(reduced));
        }
        ReplicationQuery::FindCopy { bucket, key, lineage } => {
            let (settings, mut entries) = (view.settings(*bucket)?, Vec::new());
            let versions = KeyVersions { state: view, keys: &view.keys, bucket: *bucket, key };
            if let Position::Present(record) = versions.position(lineage)? {
                let is_latest = versions.newest()?.is_some_and(|(_, newest)| newest.version == record.version);
                entries.push(VersionEntry::Version { key: key.clone(), record, is_latest });
            }
            return Ok(Answer::Versions { settings, entries, more: false });
        }
    };
    Ok(Answer::Replication(Box::new(answer)))
}

/// Returns a bucket's rules, which are empty if it has no configuration.
pub(crate) fn rules(state: &impl Read, keys: &Keys, bucket: BucketId) -> Result<Configuration, MetaError> {
    let slot = keys.setting(bucket, Setting::Replication);
    let Some(StoredSetting(value)) = state.load(&slot)? else { return Ok(Configuration::default()) };
    Configuration::decode(&value).ok_or_else(|| MetaError::corrupt("replication rules", &slot.bytes))
}

/// Reduces a version to what `ReplicationQuery::LabeledVersions` returns.
fn reduced(record: VersionRecord) -> VersionRecord {
    let mut labels = record.attributes.labels;
    labels.retain_mut(|(label, value)| match label {
        Label::Tags | Label::Lock | Label::StorageClass | Label::Replication | Label::Lineage => true,
        Label::Encryption => {
            value.truncate(2);
            true
        }
        Label::Acl | Label::Initiator | Label::Annotations | Label::Condition => false,
    });
    VersionRecord { attributes: Attributes { labels, ..Attributes::default() }, ..record }
}

fn audits(view: &View<'_>) -> Result<Vec<Audit>, MetaError> {
    // Each restore raises the base above all earlier log positions.
    let base = view.load(&view.keys.version_base())?.map_or(0, |VersionBase(base)| base);
    let mut audits = Vec::new();
    view.scan(&view.keys.all_replicated(), usize::MAX, |key, value| {
        for Queue { id, destination, .. } in stored::decode::<Replicated>(value, key)?.queues {
            if view.bucket(id.bucket)?.is_none() {
                break;
            }
            let rules = rules(view, &view.keys, id.bucket)?;
            let QueueAudit { skipped, refused, skips, restored, has_sent, target_site, target_replaced, verified } =
                view.load(&view.keys.queue_audit(id))?.unwrap_or_default();
            let disabled = rules.enabled(&destination).next().is_none();
            audits.push(Audit {
                bucket: id.bucket,
                skipped,
                refused,
                skips,
                disabled,
                paused: rules.is_paused(&destination),
                restored: restored || verified.map_or(id.created, |(position, _)| position).log_index < base,
                has_sent,
                target_site,
                target_replaced,
                verified: verified.map(|(_, verification)| verification),
                destination,
            });
        }
        Ok(())
    })?;
    Ok(audits)
}

/// Reads one record for each replicated bucket, however long its queues are.
fn backlogs(view: &View<'_>) -> Result<Vec<Backlog>, MetaError> {
    let mut backlogs = Vec::new();
    view.scan(&view.keys.all_replicated(), usize::MAX, |key, value| {
        let Replicated { queues, retired, .. } = stored::decode(value, key)?;
        let Some(bucket) = queues.first().or(retired.first()).map(|queue| queue.id.bucket) else { return Ok(()) };
        let Some((record, _)) = view.bucket(bucket)? else { return Ok(()) };
        let backlog = |queue: &Queue| Backlog {
            bucket,
            bucket_name: record.name.clone(),
            destination: queue.destination.clone(),
            entries: queue.entries,
            bytes: queue.bytes,
            failed: queue.failed,
            oldest_ms: queue.oldest.map(|(queued_ms, _)| queued_ms),
            scanning: queue.scan.is_some(),
        };
        let mut own: Vec<Backlog> = queues.iter().map(backlog).collect();
        for queue in retired {
            match own.iter_mut().find(|listed| listed.destination == queue.destination) {
                Some(listed) => listed.scanning = true,
                None => own.push(Backlog { scanning: true, ..backlog(&Queue::new(queue.id, queue.destination)) }),
            }
        }
        backlogs.append(&mut own);
        Ok(())
    })?;
    Ok(backlogs)
}

fn queue_of(view: &View<'_>, bucket: BucketId, destination: &Destination) -> Result<Option<Queue>, MetaError> {
    if view.bucket(bucket)?.is_none() {
        return Ok(None);
    }
    let replicated: Replicated = view.load(&view.keys.replicated(bucket))?.unwrap_or_default();
    Ok(replicated.queues.into_iter().find(|queue| queue.destination == *destination))
}

/// Returns a page of a queue's entries, and whether more follow.
fn entries(
    view: &View<'_>,
    queue: &Queue,
    after: Option<&(String, VersionId)>,
    limit: usize,
) -> Result<(Vec<Entry>, bool), MetaError> {
    let keys = &view.keys;
    let Some(mut range) = queue.range(keys) else { return Ok((Vec::new(), false)) };
    if let Some((key, version)) = after {
        range = range.starting_at([&queue.entry(keys, key, *version).bytes[..], &[0]].concat());
    }
    if let Some(cursor) = &queue.scan {
        // The scan may still queue older versions of this key and the following ones, which must be sent first.
        range.to = queue.entry(keys, &cursor.key, VersionId::default()).bytes;
    }
    if range.from >= range.to {
        return Ok((Vec::new(), false));
    }
    let mut entries = Vec::new();
    let more = view.scan(&range, limit, |raw, value| {
        let (key, version) = entry_in(raw).ok_or_else(|| MetaError::corrupt("replication entry", raw))?;
        let QueuedEntry { change, age: (queued_ms, _), revision, failed, storage_class, .. } =
            stored::decode(value, raw)?;
        let sent: Option<SentVersion> = match change {
            Change::Metadata => view.load(&keys.sent_version(queue.id, &key, version))?,
            Change::Version | Change::DeleteMarker => None,
        };
        let (id, remote_version) =
            (EntryId { destination: queue.destination.clone(), key, version }, sent.and_then(|sent| sent.0));
        entries.push(Entry { id, change, queued_ms, revision, failed, remote_version, storage_class });
        Ok(())
    })?;
    Ok((entries, more))
}
