//! Evaluates replication queries.

use cairn_storage_api::meta::query::{QueryResponse, VersionEntry};
use cairn_storage_api::meta::record::{BucketSetting, ObjectAttributes, VersionLabel, VersionRecord};
use cairn_storage_api::meta::replication::{
    MAX_QUEUE_ENTRIES, ReplicationAudit, ReplicationBacklog, ReplicationChange, ReplicationConfig,
    ReplicationDestination, ReplicationEntry, ReplicationEntryId, ReplicationQuery, ReplicationResponse,
};
use cairn_storage_base::types::{BucketId, VersionId};

use crate::error::MetaError;
use crate::list::ListingParams;
use crate::order::{KeyVersions, VersionPosition};
use crate::overlay::StateReader;
use crate::schema::KeyBuilder;
use crate::schema::replication::parse_queue_entry_key;
use crate::stored::backup::VersionBase;
use crate::stored::replication::{BucketReplication, DestinationQueue, QueueAudit, QueuedEntry, SentVersion};
use crate::stored::{self, StoredSetting};
use crate::versions;
use crate::view::StateView;

pub(crate) fn evaluate_replication_query(
    view: &StateView<'_>,
    query: &ReplicationQuery,
) -> Result<QueryResponse, MetaError> {
    let response = match query {
        ReplicationQuery::Backlogs => ReplicationResponse::Backlogs(list_backlogs(view)?),
        ReplicationQuery::Entries { bucket, destination, after, limit } => {
            let (entries, more) = match find_queue(view, *bucket, destination)? {
                Some(queue) if !load_replication_config(view, &view.keys, *bucket)?.is_paused(destination) => {
                    list_queue_entries(view, &queue, after.as_ref(), MAX_QUEUE_ENTRIES.min(*limit as usize))?
                }
                _ => (Vec::new(), false),
            };
            ReplicationResponse::Entries { entries, more }
        }
        ReplicationQuery::Audits => ReplicationResponse::Audits(list_audits(view)?),
        ReplicationQuery::LabeledVersions { bucket, prefix, delimiter, from, after, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let params = ListingParams {
                bucket: *bucket,
                prefix,
                delimiter,
                from,
                limit: MAX_QUEUE_ENTRIES.min(*limit as usize),
            };
            return versions::list_versions_with(view, &params, *after, |value, key| {
                stored::decode(value, key).map(trim_to_replication_labels)
            });
        }
        ReplicationQuery::FindCopy { bucket, key, lineage } => {
            let settings = view.settings_epoch(*bucket)?;
            let mut entries = Vec::new();
            let versions = KeyVersions { reader: view, keys: &view.keys, bucket: *bucket, key };
            if let VersionPosition::Present(record) = versions.find_existing_or_insert_position(lineage)? {
                let is_latest = versions.load_newest()?.is_some_and(|(_, newest)| newest.version == record.version);
                entries.push(VersionEntry::Version { key: key.clone(), record, is_latest });
            }
            return Ok(QueryResponse::Versions { settings, entries, more: false });
        }
    };
    Ok(QueryResponse::Replication(Box::new(response)))
}

/// Returns a bucket's rules, which are empty if it has no configuration.
pub(crate) fn load_replication_config(
    reader: &impl StateReader,
    keys: &KeyBuilder,
    bucket: BucketId,
) -> Result<ReplicationConfig, MetaError> {
    let db_key = keys.setting(bucket, BucketSetting::Replication);
    let Some(StoredSetting(value)) = reader.load(&db_key)? else { return Ok(ReplicationConfig::default()) };
    ReplicationConfig::decode(&value).ok_or_else(|| MetaError::corrupt("replication rules", &db_key.bytes))
}

/// Reduces a version to what `ReplicationQuery::LabeledVersions` returns.
fn trim_to_replication_labels(record: VersionRecord) -> VersionRecord {
    let mut labels = record.attributes.labels;
    labels.retain_mut(|(label, value)| match label {
        VersionLabel::Tags
        | VersionLabel::Lock
        | VersionLabel::StorageClass
        | VersionLabel::Replication
        | VersionLabel::Lineage => true,
        VersionLabel::Encryption => {
            value.truncate(2);
            true
        }
        VersionLabel::Acl
        | VersionLabel::Initiator
        | VersionLabel::Annotations
        | VersionLabel::Condition
        | VersionLabel::Replaces
        | VersionLabel::ForeignETag => false,
    });
    VersionRecord { attributes: ObjectAttributes { labels, ..ObjectAttributes::default() }, ..record }
}

fn list_audits(view: &StateView<'_>) -> Result<Vec<ReplicationAudit>, MetaError> {
    // Each restore raises the base above all earlier log positions.
    let base = view.load(&view.keys.version_base())?.map_or(0, |VersionBase(base)| base);
    let mut audits = Vec::new();
    view.scan(&view.keys.all_replication_states(), usize::MAX, |key, value| {
        for DestinationQueue { id, destination, .. } in stored::decode::<BucketReplication>(value, key)?.queues {
            if view.load_live_bucket(id.bucket)?.is_none() {
                break;
            }
            let rules = load_replication_config(view, &view.keys, id.bucket)?;
            let QueueAudit { skipped, refused, skips, restored, has_sent, target_site, target_replaced, verified } =
                view.load(&view.keys.queue_audit_key(id))?.unwrap_or_default();
            let disabled = rules.enabled_rules(&destination).next().is_none();
            audits.push(ReplicationAudit {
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
fn list_backlogs(view: &StateView<'_>) -> Result<Vec<ReplicationBacklog>, MetaError> {
    let mut backlogs = Vec::new();
    view.scan(&view.keys.all_replication_states(), usize::MAX, |key, value| {
        let BucketReplication { queues, retired, .. } = stored::decode(value, key)?;
        let Some(bucket) = queues.first().or(retired.first()).map(|queue| queue.id.bucket) else { return Ok(()) };
        let Some((record, _)) = view.load_live_bucket(bucket)? else { return Ok(()) };
        let backlog = |queue: &DestinationQueue| ReplicationBacklog {
            bucket,
            bucket_name: record.name.clone(),
            destination: queue.destination.clone(),
            entries: queue.entries,
            bytes: queue.bytes,
            failed: queue.failed,
            oldest_ms: queue.oldest.map(|(queued_ms, _)| queued_ms),
            scanning: queue.scan.is_some(),
        };
        let mut bucket_backlogs: Vec<ReplicationBacklog> = queues.iter().map(backlog).collect();
        for queue in retired {
            match bucket_backlogs.iter_mut().find(|listed| listed.destination == queue.destination) {
                Some(listed) => listed.scanning = true,
                None => bucket_backlogs.push(ReplicationBacklog {
                    scanning: true,
                    ..backlog(&DestinationQueue::new(queue.id, queue.destination))
                }),
            }
        }
        backlogs.append(&mut bucket_backlogs);
        Ok(())
    })?;
    Ok(backlogs)
}

fn find_queue(
    view: &StateView<'_>,
    bucket: BucketId,
    destination: &ReplicationDestination,
) -> Result<Option<DestinationQueue>, MetaError> {
    if view.load_live_bucket(bucket)?.is_none() {
        return Ok(None);
    }
    let replication: BucketReplication = view.load(&view.keys.replication_state(bucket))?.unwrap_or_default();
    Ok(replication.queues.into_iter().find(|queue| queue.destination == *destination))
}

/// Returns a page of a queue's entries, and whether more follow.
fn list_queue_entries(
    view: &StateView<'_>,
    queue: &DestinationQueue,
    after: Option<&(String, VersionId)>,
    limit: usize,
) -> Result<(Vec<ReplicationEntry>, bool), MetaError> {
    let keys = &view.keys;
    let Some(mut range) = queue.entries_range(keys) else { return Ok((Vec::new(), false)) };
    if let Some((key, version)) = after {
        range = range.starting_at([&queue.entry_key(keys, key, *version).bytes[..], &[0]].concat());
    }
    if let Some(cursor) = &queue.scan {
        // The scan may still queue older versions of this key and the following ones, which must be sent first.
        range.to = queue.entry_key(keys, &cursor.key, VersionId::default()).bytes;
    }
    if range.from >= range.to {
        return Ok((Vec::new(), false));
    }
    let mut entries = Vec::new();
    let more = view.scan(&range, limit, |raw, value| {
        let (key, version) = parse_queue_entry_key(raw).ok_or_else(|| MetaError::corrupt("replication entry", raw))?;
        let QueuedEntry { change, age: (queued_ms, _), revision, failed, storage_class, .. } =
            stored::decode(value, raw)?;
        let sent: Option<SentVersion> = match change {
            ReplicationChange::Metadata => view.load(&keys.sent_version(queue.id, &key, version))?,
            ReplicationChange::Version | ReplicationChange::DeleteMarker => None,
        };
        let id = ReplicationEntryId { destination: queue.destination.clone(), key, version };
        let remote_version = sent.and_then(|sent| sent.0);
        entries.push(ReplicationEntry { id, change, queued_ms, revision, failed, remote_version, storage_class });
        Ok(())
    })?;
    Ok((entries, more))
}
