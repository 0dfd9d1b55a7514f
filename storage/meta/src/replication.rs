//! Evaluates replication queries.

use cairn_storage_api::meta::query::Answer;
use cairn_storage_api::meta::replication::{
    Backlog, Change, Destination, Entry, EntryId, MAX_ENTRIES, ReplicationAnswer, ReplicationQuery,
};
use cairn_storage_base::types::{BucketId, VersionId};

use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::replication::entry_in;
use crate::stored;
use crate::stored::replication::{Queue, QueuedEntry, Replicated, SentVersion};
use crate::view::View;

pub(crate) fn evaluate(view: &View<'_>, query: &ReplicationQuery) -> Result<Answer, MetaError> {
    let answer = match query {
        ReplicationQuery::Backlogs => ReplicationAnswer::Backlogs(backlogs(view)?),
        ReplicationQuery::Entries { bucket, destination, after, limit } => {
            let (entries, more) = match queue_of(view, *bucket, destination)? {
                Some(queue) => entries(view, &queue, after.as_ref(), MAX_ENTRIES.min(*limit as usize))?,
                None => (Vec::new(), false),
            };
            ReplicationAnswer::Entries { entries, more }
        }
    };
    Ok(Answer::Replication(Box::new(answer)))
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
