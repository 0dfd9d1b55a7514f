//! Query evaluation: dispatches each [`Query`] to the code that reads its result.

use std::collections::BTreeSet;

use cairn_storage_api::meta::garbage::GarbageQuery;
use cairn_storage_api::meta::query::{ByteSelection, MAX_USER_TABLE_LEN, Query, QueryResponse, UploadState, UserTable};
use cairn_storage_api::meta::record::{
    DirectoryEntry, DirectoryState, EventFeed, EventQueue, FeedCursor, MAX_FEEDS, PartRecord, RepairEntry, UserRecord,
};
use cairn_storage_base::types::{BucketId, ClusterLevel, GroupId, ROOT_GROUP, UploadId, UserId};

use crate::error::MetaError;
use crate::list::MAX_RESULT_ENTRIES;
use crate::list::{self, ListingParams};
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::{
    KeyRange, MetaCf, parse_bucket_id, parse_event_target, parse_referenced_hash, parse_referring_manifest,
    parse_setting_bucket, parse_setting_kind, parse_time_and_id, parse_trailing_name, parse_user_id,
};
use crate::stored::pending::{PendingCounts, StoredPendingWrite};
use crate::stored::{self, GroupState, StoredRepair, StoredSetting, StoredValue, UploadCount, UploadHandle, UserEpoch};
use crate::view::StateView;
use crate::{read, versions};

/// The maximum number of chunk hashes in one query.
const MAX_HASHES_PER_QUERY: usize = 65_536;

/// Evaluates `query` against `view`, a view of `group`.
pub(crate) fn evaluate_query(view: &StateView<'_>, group: GroupId, query: &Query) -> Result<QueryResponse, MetaError> {
    let is_root_group = group == ROOT_GROUP;
    match query {
        Query::Statistics => {
            let state: Option<GroupState> = view.load(&view.keys.group_state())?;
            Ok(QueryResponse::Statistics(state.unwrap_or_default().statistics))
        }
        Query::Clock => {
            let state = view.load::<GroupState>(&view.keys.group_state())?.unwrap_or_default();
            Ok(QueryResponse::Clock { time_ms: state.expiry_time_ms(), grace_ms: state.grace_ms })
        }
        Query::UnfinishedRestore => Ok(QueryResponse::UnfinishedRestore(view.load(&view.keys.unfinished_restore())?)),
        Query::Level => Ok(QueryResponse::Level(view.load(&view.keys.cluster_level())?.unwrap_or(ClusterLevel::V1))),
        Query::Map
        | Query::Pressure
        | Query::UserByAccessKey { .. }
        | Query::UserById { .. }
        | Query::Users
        | Query::Directory { .. }
        | Query::DirectoryList { .. }
        | Query::DirectoryUnfinished
        | Query::UserTable { .. }
        | Query::UserEpoch { .. }
            if is_root_group =>
        {
            evaluate_root_query(view, query)
        }
        _ if is_root_group => Ok(QueryResponse::Invalid),
        _ => evaluate_non_root_query(view, query),
    }
}

/// Evaluates a query that reads only a few keys, and so needs no blocking thread; returns `None` for any other. Cheap
/// queries include the polls of an idle process, as long as they find nothing new.
pub(crate) fn evaluate_if_cheap<'a>(
    view: impl Fn() -> StateView<'a>,
    group: GroupId,
    query: &Query,
) -> Result<Option<QueryResponse>, MetaError> {
    let run_query = |query: &Query| evaluate_query(&view(), group, query);
    Ok(match *query {
        Query::UserTable { known } => Some(run_query(&Query::UserEpoch { known })?)
            .filter(|response| matches!(response, QueryResponse::UserTable { epoch, .. } if *epoch == known)),
        Query::Repairs { .. } if group != ROOT_GROUP => {
            let is_empty = matches!(run_query(&Query::Statistics)?, QueryResponse::Statistics(statistics) if statistics.queued_repairs == 0);
            is_empty.then_some(QueryResponse::Repairs(Vec::new()))
        }
        Query::PendingChunks { .. } => matches!(run_query(&Query::PendingWrites)?, QueryResponse::PendingWrites(0))
            .then_some(QueryResponse::Repairs(Vec::new())),
        Query::Garbage(GarbageQuery::State { ref manifests }) if manifests.is_empty() => Some(run_query(query)?),
        _ => query.is_point_lookup().then(|| run_query(query)).transpose()?,
    })
}

fn evaluate_root_query(view: &StateView<'_>, query: &Query) -> Result<QueryResponse, MetaError> {
    Ok(match query {
        Query::Map => QueryResponse::Map(view.load(&view.keys.cluster_map())?.map(Box::new)),
        Query::Pressure => QueryResponse::Pressure(view.load(&view.keys.space_pressure_key())?.unwrap_or_default()),
        Query::UserByAccessKey { access_key } => match view.load(&view.keys.user_by_access_key_db_key(access_key))? {
            Some(id) => QueryResponse::User(Some(Box::new(view.load_required(&view.keys.user(id))?))),
            None => QueryResponse::User(None),
        },
        Query::UserById { id } => QueryResponse::User(view.load(&view.keys.user(*id))?.map(Box::new)),
        Query::Users => QueryResponse::Users(list_users(view)?),
        Query::UserEpoch { .. } => {
            let UserEpoch(epoch) = view.load(&view.keys.user_epoch())?.unwrap_or_default();
            QueryResponse::UserTable { epoch, table: None }
        }
        Query::UserTable { known } => {
            let UserEpoch(epoch) = view.load(&view.keys.user_epoch())?.unwrap_or_default();
            if epoch == *known {
                return Ok(QueryResponse::UserTable { epoch, table: None });
            }
            match load_user_table_if_fits(view, MAX_USER_TABLE_LEN)? {
                Some(table) => QueryResponse::UserTable { epoch, table: Some(Box::new(table)) },
                None => QueryResponse::TooLarge,
            }
        }
        Query::Directory { name } => QueryResponse::Directory(view.load(&view.keys.directory_entry(name))?),
        Query::DirectoryList { owner, prefix, after, limit } => {
            list_active_buckets(view, *owner, prefix, after.as_deref(), clamp_limit(*limit))?
        }
        Query::DirectoryUnfinished => {
            let mut entries = Vec::new();
            let more = view.scan(&view.keys.all_directory_unfinished(), MAX_RESULT_ENTRIES, |key, _| {
                let name = parse_trailing_name(key, 0).ok_or_else(|| MetaError::corrupt("bucket name", key))?;
                entries.push(view.load_required(&view.keys.directory_entry(name))?);
                Ok(())
            })?;
            QueryResponse::DirectoryList { entries, more }
        }
        _ => QueryResponse::Invalid,
    })
}

/// Returns all users, sorted by name.
fn list_users(view: &StateView<'_>) -> Result<Vec<UserRecord>, MetaError> {
    let (ids, _) = view.load_range::<UserId>(&view.keys.users_by_name(), usize::MAX)?;
    ids.into_iter().map(|id| view.load_required(&view.keys.user(id))).collect()
}

/// Returns the user table, or `None` if it exceeds `max_len` bytes. Counts the bytes that are sent: all records, plus
/// the user id that accompanies each rights record.
fn load_user_table_if_fits(view: &StateView<'_>, max_len: usize) -> Result<Option<UserTable>, MetaError> {
    let mut table = UserTable::default();
    let keys = view.keys;
    let mut budget = max_len;
    let is_complete =
        scan_within_budget(view, &keys.users(), 0, &mut budget, |_, user| {
            table.users.push(user);
            Ok(())
        })? && scan_within_budget(view, &keys.all_rights(), size_of::<UserId>(), &mut budget, |key, rights| {
            let user = parse_user_id(key).ok_or_else(|| MetaError::corrupt("user id", key))?;
            table.rights.push((user, rights));
            Ok(())
        })? && scan_within_budget(view, &keys.access_keys(), 0, &mut budget, |_, key| {
            table.keys.push(key);
            Ok(())
        })? && scan_within_budget(view, &keys.iam_groups(), 0, &mut budget, |_, group| {
            table.groups.push(group);
            Ok(())
        })? && scan_within_budget(view, &keys.policies(), 0, &mut budget, |_, policy| {
            table.policies.push(policy);
            Ok(())
        })? && scan_within_budget(view, &keys.roles(), 0, &mut budget, |_, role| {
            table.roles.push(role);
            Ok(())
        })? && scan_within_budget(view, &keys.all_entity_details(), 0, &mut budget, |_, details| {
            table.details.push(details);
            Ok(())
        })? && scan_within_budget(view, &keys.providers(), 0, &mut budget, |_, provider| {
            table.providers.push(provider);
            Ok(())
        })?;
    table.users.sort_unstable_by(|one: &UserRecord, other| one.name.cmp(&other.name));
    Ok(is_complete.then_some(table))
}

/// Passes each record in `range` to `visit`, charging its length plus `overhead` bytes to `budget`. Returns whether all
/// records fit.
fn scan_within_budget<T: StoredValue>(
    view: &StateView<'_>,
    range: &KeyRange,
    overhead: usize,
    budget: &mut usize,
    mut visit: impl FnMut(&[u8], T) -> Result<(), MetaError>,
) -> Result<bool, MetaError> {
    let mut iter = view.iter(range)?;
    while let Some((key, value)) = iter.item() {
        match budget.checked_sub(overhead + value.len()) {
            Some(remaining) => *budget = remaining,
            None => return Ok(false),
        }
        visit(key, stored::decode(value, key)?)?;
        iter.next();
    }
    iter.status()?;
    Ok(true)
}

/// Lists active buckets by name: from the owner index if `owner` is given, otherwise from the directory itself.
fn list_active_buckets(
    view: &StateView<'_>,
    owner: Option<UserId>,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<QueryResponse, MetaError> {
    let (range, from, skip) = match owner {
        Some(owner) => (
            view.keys.owner_directory(owner, prefix),
            after.map(|name| view.keys.directory_by_owner_key(owner, name)),
            16,
        ),
        None => (view.keys.directory_with_prefix(prefix), after.map(|name| view.keys.directory_entry(name)), 0),
    };
    let range = range.starting_at(from.map_or_else(Vec::new, |key| [&key.bytes, &[0][..]].concat()));
    let mut entries: Vec<DirectoryEntry> = Vec::new();
    if limit == 0 || range.from >= range.to {
        return Ok(QueryResponse::DirectoryList { entries, more: false });
    }
    let mut iter = view.iter(&range)?;
    while let Some(key) = iter.key() {
        let name = parse_trailing_name(key, skip).ok_or_else(|| MetaError::corrupt("bucket name", key))?;
        let entry: DirectoryEntry = view.load_required(&view.keys.directory_entry(name))?;
        if entry.state == DirectoryState::Active {
            if entries.len() == limit {
                return Ok(QueryResponse::DirectoryList { entries, more: true });
            }
            entries.push(entry);
        }
        iter.next();
    }
    iter.status()?;
    Ok(QueryResponse::DirectoryList { entries, more: false })
}

fn evaluate_non_root_query(view: &StateView<'_>, query: &Query) -> Result<QueryResponse, MetaError> {
    match query {
        Query::Bucket { bucket } => Ok(QueryResponse::Bucket(view.load_live_bucket(*bucket)?)),
        Query::SpaceUsage => Ok(QueryResponse::SpaceUsage(Box::new(crate::usage::measure_space_usage(view)?))),
        Query::BucketSettings { bucket } => query_bucket_settings(view, *bucket),
        Query::Object { bucket, key, which: selector, wanted: requested, limit } => {
            let Some(settings) = view.cached_settings_epoch(*bucket)? else {
                return Ok(QueryResponse::Object { settings: None, object: None, marker: None });
            };
            let object = read::load_and_locate_object(
                view,
                ObjectRef::new(*bucket, key),
                *selector,
                *requested,
                clamp_limit(*limit),
            )?;
            let marker = match &object {
                Some(_) => None,
                None => versions::find_delete_marker(view, ObjectRef::new(*bucket, key), *selector)?,
            };
            Ok(QueryResponse::Object { settings: Some(settings), object, marker })
        }
        Query::Versions { bucket, prefix, delimiter, from, after, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let params = ListingParams { bucket: *bucket, prefix, delimiter, from, limit: clamp_limit(*limit) };
            versions::list_versions(view, &params, *after)
        }
        Query::Chunks { manifest, offset, limit } => read::query_chunks(view, *manifest, *offset, clamp_limit(*limit)),
        Query::Shareable { manifest, range } => {
            let shareable = crate::shareable::find_shareable_chunks(view, &view.keys, *manifest, range)?;
            Ok(QueryResponse::Shareable(shareable.map(|(shareable, _)| Box::new(shareable))))
        }
        Query::ObjectParts { bucket, key, which: selector, after, limit } => {
            read::query_object_parts(view, ObjectRef::new(*bucket, key), *selector, *after, clamp_limit(*limit))
        }
        Query::Annotations { bucket, key, which: selector, prefix, after, limit, with_bytes } => {
            let (requested, limit) =
                if *with_bytes { (ByteSelection::All, 1) } else { (ByteSelection::Nothing, clamp_limit(*limit)) };
            let listing = read::AnnotationListing { prefix, after, requested, limit };
            read::query_annotations(view, ObjectRef::new(*bucket, key), *selector, listing)
        }
        Query::List { bucket, prefix, delimiter, from, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            list::list_objects(
                view,
                &ListingParams { bucket: *bucket, prefix, delimiter, from, limit: clamp_limit(*limit) },
            )
        }
        Query::Uploads { bucket, prefix, delimiter, from, after_upload, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let params = ListingParams { bucket: *bucket, prefix, delimiter, from, limit: clamp_limit(*limit) };
            list::list_uploads(view, &params, *after_upload)
        }
        Query::Bookmark { bucket } => Ok(QueryResponse::Bookmark(view.load(&view.keys.lifecycle_bookmark(*bucket))?)),
        Query::OfUser { user } => Ok(QueryResponse::OfUser {
            share: view.load(&view.keys.quota_share(*user))?.map(Box::new),
            open_uploads: view.load(&view.keys.user_upload_count_key(*user))?.map_or(0, |UploadCount(count)| count),
        }),
        Query::Usage { bucket } => Ok(QueryResponse::Usage(view.load(&view.keys.bucket_usage(*bucket))?)),
        Query::Upload { bucket, key, upload } => {
            let settings = view.settings_epoch(*bucket)?;
            let upload = match settings {
                Some(_) => load_upload_state(view, *bucket, key, *upload)?,
                None => UploadState::Unknown,
            };
            Ok(QueryResponse::Upload { settings, upload })
        }
        Query::Parts { bucket, key, upload, after, limit } => {
            let settings = view.settings_epoch(*bucket)?;
            let state = match settings {
                Some(_) => load_upload_state(view, *bucket, key, *upload)?,
                None => UploadState::Unknown,
            };
            let (parts, more) = match (&state, clamp_limit(*limit)) {
                (UploadState::Open(_), limit @ 1..) => {
                    view.load_range::<PartRecord>(&view.keys.parts_after(*upload, *after), limit)?
                }
                _ => (Vec::new(), false),
            };
            Ok(QueryResponse::Parts { settings, upload: state, parts, more })
        }
        Query::Referenced { hashes } => {
            Ok(check_referenced(view, hashes)?.map_or(QueryResponse::Invalid, QueryResponse::Referenced))
        }
        Query::Collectable { hashes } => Ok(match check_referenced(view, hashes)? {
            Some(referenced) => {
                let state = view.load::<GroupState>(&view.keys.group_state())?.unwrap_or_default();
                QueryResponse::Collectable { referenced, grace_ms: state.chunk_grace_ms() }
            }
            None => QueryResponse::Invalid,
        }),
        Query::History(query) => crate::history::evaluate_history_query(view, query),
        Query::Replication(query) => crate::replication::evaluate_replication_query(view, query),
        Query::Needed { hashes } => crate::needed::query_needed_chunks(view, hashes),
        Query::AwaitedChunks { hashes } if hashes.len() <= MAX_HASHES_PER_QUERY => query_awaited_chunks(view, hashes),
        Query::DueGarbage { now_ms, grace_ms, limit } => {
            crate::due::list_due_chunks(view, *now_ms, *grace_ms, clamp_limit(*limit))
        }
        Query::Garbage(GarbageQuery::Due { before_ms, limit }) => {
            crate::due::list_chunks_due_before(view, *before_ms, clamp_limit(*limit))
        }
        Query::Garbage(GarbageQuery::State { manifests }) => crate::garbage_state::query_garbage_state(view, manifests),
        Query::References { after, limit } => list_referenced_chunks(view, after.as_ref(), clamp_limit(*limit)),
        Query::Referrers { hashes, limit } => list_referring_manifests(view, hashes, clamp_limit(*limit)),
        Query::PendingWrites => {
            let counts: PendingCounts = view.load(&view.keys.pending_counts())?.unwrap_or_default();
            Ok(QueryResponse::PendingWrites(counts.current.saturating_add(counts.previous)))
        }
        Query::PendingChunks { limit } => list_pending_chunks(view, clamp_limit(*limit)),
        Query::Repairs { limit } => list_queued_repairs(view, clamp_limit(*limit)),
        Query::BucketsWith { setting } => {
            let mut buckets = Vec::new();
            view.scan(&view.keys.all_settings(), usize::MAX, |key, _| {
                if parse_setting_kind(key) == Some(*setting) {
                    buckets.push(parse_setting_bucket(key).ok_or_else(|| MetaError::corrupt("setting", key))?);
                }
                Ok(())
            })?;
            Ok(QueryResponse::Buckets(buckets))
        }
        Query::EventQueues => {
            let mut queues = Vec::new();
            view.scan(&view.keys.event_queues(), MAX_RESULT_ENTRIES, |key, value| {
                let target = parse_event_target(key).ok_or_else(|| MetaError::corrupt("event target", key))?;
                queues.push((target.to_owned(), stored::decode(value, key)?));
                Ok(())
            })?;
            Ok(QueryResponse::EventQueues(queues))
        }
        Query::Events { target, limit } => {
            let queue: EventQueue = view.load(&view.keys.event_queue(target))?.unwrap_or_default();
            // Start at the first live event, to avoid stepping over the tombstones of deleted ones.
            let (events, _) = view.load_range(&view.keys.events_from(target, queue.first), clamp_limit(*limit))?;
            Ok(QueryResponse::Events { queue, events })
        }
        Query::Feeds { cursors, limit } if cursors.len() <= MAX_FEEDS => read_feeds(view, cursors, clamp_limit(*limit)),
        Query::SealedBuckets => {
            let mut buckets: Vec<BucketId> = Vec::new();
            view.scan(&view.keys.buckets_to_purge(), MAX_RESULT_ENTRIES, |key, _| {
                buckets.push(parse_bucket_id(key).ok_or_else(|| MetaError::corrupt("sealed bucket", key))?);
                Ok(())
            })?;
            Ok(QueryResponse::SealedBuckets(buckets))
        }
        _ => Ok(QueryResponse::Invalid),
    }
}

/// Returns a bucket's settings. Most buckets have none, which takes a single lookup.
fn query_bucket_settings(view: &StateView<'_>, bucket: BucketId) -> Result<QueryResponse, MetaError> {
    let settings = view.settings_epoch(bucket)?;
    let mut values = Vec::new();
    if settings.is_some_and(|epoch| epoch > 0) {
        view.scan(&view.keys.settings_of(bucket), usize::MAX, |key, value| {
            let setting = parse_setting_kind(key).ok_or_else(|| MetaError::corrupt("setting", key))?;
            let StoredSetting(value) = stored::decode(value, key)?;
            values.push((setting, value));
            Ok(())
        })?;
    }
    Ok(QueryResponse::BucketSettings { settings, values })
}

fn clamp_limit(limit: u32) -> usize {
    usize::try_from(limit).unwrap_or(MAX_RESULT_ENTRIES).min(MAX_RESULT_ENTRIES)
}

fn read_feeds(
    view: &StateView<'_>,
    cursors: &[(BucketId, Option<FeedCursor>)],
    mut remaining: usize,
) -> Result<QueryResponse, MetaError> {
    let read = |&(bucket, cursor): &(BucketId, Option<FeedCursor>)| {
        let Some(EventFeed { began, first, next, .. }) = view.load(&view.keys.feed(bucket))? else { return Ok(None) };
        let from = cursor.unwrap_or(FeedCursor { began, next });
        if from.began != began || !(first..=next).contains(&from.next) {
            return Ok(None);
        }
        let events =
            (from.next..next).take(remaining).map(|number| view.load_required(&view.keys.feed_event(bucket, number)));
        let events = events.collect::<Result<Vec<_>, MetaError>>()?;
        remaining -= events.len();
        Ok(Some((FeedCursor { began, next: from.next + events.len() as u64 }, events)))
    };
    cursors.iter().map(read).collect::<Result<_, _>>().map(QueryResponse::Feeds)
}

fn load_upload_state(
    view: &StateView<'_>,
    bucket: BucketId,
    key: &str,
    upload: UploadId,
) -> Result<UploadState, MetaError> {
    let key = key.as_bytes();
    if let Some(handle) = view.load::<UploadHandle>(&view.keys.upload_initiation_time_key(bucket, key, upload))? {
        let record = view.load_required(&view.keys.upload_record_key(bucket, key, handle.initiated_ms, upload))?;
        return Ok(UploadState::Open(Box::new(record)));
    }
    let completed = view.load(&view.keys.completed_upload(bucket, key, upload))?;
    Ok(completed.map_or(UploadState::Unknown, |completed| UploadState::Completed(Box::new(completed))))
}

/// Returns, for each chunk hash, whether a manifest references it; `None` if there are too many hashes.
fn check_referenced(view: &StateView<'_>, hashes: &[[u8; 32]]) -> Result<Option<Vec<bool>>, MetaError> {
    if hashes.len() > MAX_HASHES_PER_QUERY {
        return Ok(None);
    }
    let is_referenced = |hash| view.scan(&view.keys.references_to(hash), 0, |_, _| Ok(()));
    hashes.iter().map(is_referenced).collect::<Result<_, _>>().map(Some)
}

fn query_awaited_chunks(view: &StateView<'_>, hashes: &[[u8; 32]]) -> Result<QueryResponse, MetaError> {
    if view.get(&view.keys.awaited_tracking_flag_key())?.is_none() {
        return Ok(QueryResponse::AwaitedChunks(None));
    }
    let mut awaited = Vec::new();
    for hash in hashes {
        awaited.extend(view.get(&view.keys.awaited_chunk(hash))?.map(|_| *hash));
    }
    Ok(QueryResponse::AwaitedChunks(Some(awaited)))
}

fn list_referenced_chunks(
    view: &StateView<'_>,
    after: Option<&[u8; 32]>,
    limit: usize,
) -> Result<QueryResponse, MetaError> {
    let mut hashes = Vec::new();
    let from = after.map_or_else(Vec::new, |after| view.keys.references_to(after).to);
    let mut iter = view.iter(&view.keys.whole_family_range(MetaCf::References).starting_at(from))?;
    while let Some(key) = iter.key().filter(|_| hashes.len() < limit) {
        let hash = parse_referenced_hash(key).ok_or_else(|| MetaError::corrupt("reference", key))?;
        hashes.push(hash);
        iter.seek(&view.keys.references_to(&hash).to);
    }
    iter.status()?;
    Ok(QueryResponse::References(hashes))
}

fn list_referring_manifests(
    view: &StateView<'_>,
    hashes: &[[u8; 32]],
    limit: usize,
) -> Result<QueryResponse, MetaError> {
    if hashes.len() > MAX_HASHES_PER_QUERY {
        return Ok(QueryResponse::Invalid);
    }
    let mut manifests = BTreeSet::new();
    for hash in hashes {
        view.scan(&view.keys.references_to(hash), limit.saturating_sub(manifests.len()), |key, _| {
            manifests.insert(parse_referring_manifest(key).ok_or_else(|| MetaError::corrupt("reference", key))?);
            Ok(())
        })?;
    }
    Ok(QueryResponse::Referrers(manifests))
}

fn list_pending_chunks(view: &StateView<'_>, limit: usize) -> Result<QueryResponse, MetaError> {
    let counts: PendingCounts = view.load(&view.keys.pending_counts())?.unwrap_or_default();
    let mut entries = Vec::new();
    for generation in [counts.generation.wrapping_sub(1), counts.generation] {
        view.scan(&view.keys.pending_writes(generation), limit - entries.len(), |key, value| {
            let StoredPendingWrite { hash, known } = stored::decode(value, key)?;
            entries.push(RepairEntry { hash, queued_ms: 0, known });
            Ok(())
        })?;
    }
    Ok(QueryResponse::Repairs(entries))
}

fn list_queued_repairs(view: &StateView<'_>, limit: usize) -> Result<QueryResponse, MetaError> {
    let mut entries = Vec::new();
    view.scan(&view.keys.repair_queue(), limit, |key, _| {
        let (queued_ms, hash) = parse_time_and_id(key).ok_or_else(|| MetaError::corrupt("queued repair", key))?;
        let entry: StoredRepair = view.load_required(&view.keys.repair_entry_key(&hash))?;
        entries.push(RepairEntry { hash, queued_ms, known: entry.known });
        Ok(())
    })?;
    Ok(QueryResponse::Repairs(entries))
}
