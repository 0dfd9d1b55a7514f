//! Query evaluation: dispatches each [`Query`] to the code that reads its result.

use std::collections::BTreeSet;

use cairn_storage_api::meta::garbage::GarbageQuery;
use cairn_storage_api::meta::query::{Answer, MAX_TABLE_LEN, Query, UploadState, UserTable, Wanted};
use cairn_storage_api::meta::record::{
    Cursor, DirectoryEntry, DirectoryState, EventQueue, Feed, MAX_FEEDS, PartRecord, RepairEntry, UserRecord,
};
use cairn_storage_base::types::{BucketId, GroupId, Level, ROOT_GROUP, UploadId, UserId};

use crate::error::MetaError;
use crate::list::MAX_ENTRIES;
use crate::list::{self, Rules};
use crate::overlay::Read;
use crate::schema::{
    Cf, KeyRange, bucket_in_setting_key, name_after, referenced_hash, referring_manifest, sealed_id, setting_in,
    target_of, timed, user_in,
};
use crate::stored::pending::{PendingCounts, PendingWrite};
use crate::stored::{self, GroupState, Stored, StoredRepair, StoredSetting, UploadCount, UploadHandle, UserEpoch};
use crate::view::View;
use crate::{read, versions};

/// The maximum number of chunk hashes in one query.
const MAX_HASHES: usize = 65_536;

/// Evaluates `query` against `view`, a view of `group`.
pub(crate) fn evaluate(view: &View<'_>, group: GroupId, query: &Query) -> Result<Answer, MetaError> {
    let root = group == ROOT_GROUP;
    match query {
        Query::Statistics => {
            let state: Option<GroupState> = view.load(&view.keys.state())?;
            Ok(Answer::Statistics(state.unwrap_or_default().statistics))
        }
        Query::Clock => {
            let state = view.load::<GroupState>(&view.keys.state())?.unwrap_or_default();
            Ok(Answer::Clock { time_ms: state.expiry_time_ms(), grace_ms: state.grace_ms })
        }
        Query::UnfinishedRestore => Ok(Answer::UnfinishedRestore(view.load(&view.keys.unfinished_restore())?)),
        Query::Level => Ok(Answer::Level(view.load(&view.keys.level())?.unwrap_or(Level::V1))),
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
            if root =>
        {
            evaluate_root_query(view, query)
        }
        _ if root => Ok(Answer::Invalid),
        _ => evaluate_bucket_query(view, query),
    }
}

/// Evaluates a query that reads only a few keys, and so needs no blocking thread; returns `None` for any other. Cheap
/// queries include the polls of an idle process, as long as they find nothing new.
pub(crate) fn evaluate_if_cheap<'a>(
    view: impl Fn() -> View<'a>,
    group: GroupId,
    query: &Query,
) -> Result<Option<Answer>, MetaError> {
    let ask = |query: &Query| evaluate(&view(), group, query);
    Ok(match *query {
        Query::UserTable { known } => Some(ask(&Query::UserEpoch { known })?)
            .filter(|answer| matches!(answer, Answer::UserTable { epoch, .. } if *epoch == known)),
        Query::Repairs { .. } if group != ROOT_GROUP => {
            let is_empty = matches!(ask(&Query::Statistics)?, Answer::Statistics(all) if all.queued_repairs == 0);
            is_empty.then_some(Answer::Repairs(Vec::new()))
        }
        Query::PendingChunks { .. } => {
            matches!(ask(&Query::PendingWrites)?, Answer::PendingWrites(0)).then_some(Answer::Repairs(Vec::new()))
        }
        Query::Garbage(GarbageQuery::State { ref manifests }) if manifests.is_empty() => Some(ask(query)?),
        _ => query.is_point().then(|| ask(query)).transpose()?,
    })
}

fn evaluate_root_query(view: &View<'_>, query: &Query) -> Result<Answer, MetaError> {
    Ok(match query {
        Query::Map => Answer::Map(view.load(&view.keys.map())?.map(Box::new)),
        Query::Pressure => Answer::Pressure(view.load(&view.keys.pressure())?.unwrap_or_default()),
        Query::UserByAccessKey { access_key } => match view.load(&view.keys.user_by_access_key(access_key))? {
            Some(id) => Answer::User(Some(Box::new(view.expect(&view.keys.user(id))?))),
            None => Answer::User(None),
        },
        Query::UserById { id } => Answer::User(view.load(&view.keys.user(*id))?.map(Box::new)),
        Query::Users => Answer::Users(users(view)?),
        Query::UserEpoch { .. } => {
            let UserEpoch(epoch) = view.load(&view.keys.user_epoch())?.unwrap_or_default();
            Answer::UserTable { epoch, table: None }
        }
        Query::UserTable { known } => {
            let UserEpoch(epoch) = view.load(&view.keys.user_epoch())?.unwrap_or_default();
            if epoch == *known {
                return Ok(Answer::UserTable { epoch, table: None });
            }
            match user_table(view, MAX_TABLE_LEN)? {
                Some(table) => Answer::UserTable { epoch, table: Some(Box::new(table)) },
                None => Answer::TooLarge,
            }
        }
        Query::Directory { name } => Answer::Directory(view.load(&view.keys.directory(name))?),
        Query::DirectoryList { owner, prefix, after, limit } => {
            directory_list(view, *owner, prefix, after.as_deref(), bounded(*limit))?
        }
        Query::DirectoryUnfinished => {
            let mut entries = Vec::new();
            let more = view.scan(&view.keys.all_directory_unfinished(), MAX_ENTRIES, |key, _| {
                let name = name_after(key, 0).ok_or_else(|| MetaError::corrupt("bucket name", key))?;
                entries.push(view.expect(&view.keys.directory(name))?);
                Ok(())
            })?;
            Answer::DirectoryList { entries, more }
        }
        _ => Answer::Invalid,
    })
}

/// Returns all users, sorted by name.
fn users(view: &View<'_>) -> Result<Vec<UserRecord>, MetaError> {
    let (ids, _) = view.load_range::<UserId>(&view.keys.users_by_name(), usize::MAX)?;
    ids.into_iter().map(|id| view.expect(&view.keys.user(id))).collect()
}

/// Returns the user table, or `None` if it exceeds `max_len` bytes. Counts the bytes that are sent: all records, plus
/// the user id that accompanies each rights record.
fn user_table(view: &View<'_>, max_len: usize) -> Result<Option<UserTable>, MetaError> {
    let mut table = UserTable::default();
    let (keys, mut budget) = (view.keys, max_len);
    let is_complete = each_within(view, &keys.users(), 0, &mut budget, |_, user| {
        table.users.push(user);
        Ok(())
    })? && each_within(view, &keys.all_rights(), size_of::<UserId>(), &mut budget, |key, rights| {
        let user = user_in(key).ok_or_else(|| MetaError::corrupt("user id", key))?;
        table.rights.push((user, rights));
        Ok(())
    })? && each_within(view, &keys.access_keys(), 0, &mut budget, |_, key| {
        table.keys.push(key);
        Ok(())
    })? && each_within(view, &keys.user_groups(), 0, &mut budget, |_, group| {
        table.groups.push(group);
        Ok(())
    })? && each_within(view, &keys.policies(), 0, &mut budget, |_, policy| {
        table.policies.push(policy);
        Ok(())
    })? && each_within(view, &keys.roles(), 0, &mut budget, |_, role| {
        table.roles.push(role);
        Ok(())
    })? && each_within(view, &keys.all_details(), 0, &mut budget, |_, details| {
        table.details.push(details);
        Ok(())
    })? && each_within(view, &keys.providers(), 0, &mut budget, |_, provider| {
        table.providers.push(provider);
        Ok(())
    })?;
    table.users.sort_unstable_by(|one: &UserRecord, other| one.name.cmp(&other.name));
    Ok(is_complete.then_some(table))
}

/// Passes each record in `range` to `each`, charging its length plus `overhead` bytes to `budget`. Returns whether all
/// records fit.
fn each_within<T: Stored>(
    view: &View<'_>,
    range: &KeyRange,
    overhead: usize,
    budget: &mut usize,
    mut each: impl FnMut(&[u8], T) -> Result<(), MetaError>,
) -> Result<bool, MetaError> {
    let mut iter = view.iter(range)?;
    while let Some((key, value)) = iter.item() {
        match budget.checked_sub(overhead + value.len()) {
            Some(left) => *budget = left,
            None => return Ok(false),
        }
        each(key, stored::decode(value, key)?)?;
        iter.next();
    }
    iter.status()?;
    Ok(true)
}

/// Lists active buckets by name: from the owner index if `owner` is given, otherwise from the directory itself.
fn directory_list(
    view: &View<'_>,
    owner: Option<UserId>,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Answer, MetaError> {
    let (range, from, skip) = match owner {
        Some(owner) => {
            (view.keys.directory_of(owner, prefix), after.map(|name| view.keys.directory_by_owner(owner, name)), 16)
        }
        None => (view.keys.directory_from(prefix), after.map(|name| view.keys.directory(name)), 0),
    };
    let range = range.starting_at(from.map_or_else(Vec::new, |key| [&key.bytes, &[0][..]].concat()));
    let mut entries: Vec<DirectoryEntry> = Vec::new();
    if limit == 0 || range.from >= range.to {
        return Ok(Answer::DirectoryList { entries, more: false });
    }
    let mut iter = view.iter(&range)?;
    while let Some(key) = iter.key() {
        let name = name_after(key, skip).ok_or_else(|| MetaError::corrupt("bucket name", key))?;
        let entry: DirectoryEntry = view.expect(&view.keys.directory(name))?;
        if entry.state == DirectoryState::Active {
            if entries.len() == limit {
                return Ok(Answer::DirectoryList { entries, more: true });
            }
            entries.push(entry);
        }
        iter.next();
    }
    iter.status()?;
    Ok(Answer::DirectoryList { entries, more: false })
}

fn evaluate_bucket_query(view: &View<'_>, query: &Query) -> Result<Answer, MetaError> {
    match query {
        Query::Bucket { bucket } => Ok(Answer::Bucket(view.bucket(*bucket)?)),
        Query::SpaceUsage => Ok(Answer::SpaceUsage(Box::new(crate::usage::measure(view)?))),
        Query::BucketSettings { bucket } => bucket_settings(view, *bucket),
        Query::Object { bucket, key, which, wanted, limit } => {
            let Some(settings) = view.cached_settings(*bucket)? else {
                return Ok(Answer::Object { settings: None, object: None, marker: None });
            };
            let object = read::object(view, (*bucket, key), *which, *wanted, bounded(*limit))?;
            let marker = match &object {
                Some(_) => None,
                None => versions::marker(view, (*bucket, key), *which)?,
            };
            Ok(Answer::Object { settings: Some(settings), object, marker })
        }
        Query::Versions { bucket, prefix, delimiter, from, after, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let rules = Rules { bucket: *bucket, prefix, delimiter, from, limit: bounded(*limit) };
            versions::list(view, &rules, *after)
        }
        Query::Chunks { manifest, offset, limit } => read::chunks(view, *manifest, *offset, bounded(*limit)),
        Query::Shareable { manifest, range } => {
            let found = crate::shareable::find(view, &view.keys, *manifest, range)?;
            Ok(Answer::Shareable(found.map(|(found, _)| Box::new(found))))
        }
        Query::ObjectParts { bucket, key, which, after, limit } => {
            read::object_parts(view, (*bucket, key), *which, *after, bounded(*limit))
        }
        Query::Annotations { bucket, key, which, prefix, after, limit, with_bytes } => {
            let wanted = if *with_bytes { (Wanted::All, 1) } else { (Wanted::Nothing, bounded(*limit)) };
            read::annotations(view, (*bucket, key), *which, (prefix, after), wanted)
        }
        Query::List { bucket, prefix, delimiter, from, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            list::objects(view, &Rules { bucket: *bucket, prefix, delimiter, from, limit: bounded(*limit) })
        }
        Query::Uploads { bucket, prefix, delimiter, from, after_upload, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let rules = Rules { bucket: *bucket, prefix, delimiter, from, limit: bounded(*limit) };
            list::uploads(view, &rules, *after_upload)
        }
        Query::Bookmark { bucket } => Ok(Answer::Bookmark(view.load(&view.keys.bookmark(*bucket))?)),
        Query::OfUser { user } => Ok(Answer::OfUser {
            share: view.load(&view.keys.share(*user))?.map(Box::new),
            open_uploads: view.load(&view.keys.user_upload_count(*user))?.map_or(0, |UploadCount(count)| count),
        }),
        Query::Usage { bucket } => Ok(Answer::Usage(view.load(&view.keys.usage(*bucket))?)),
        Query::Upload { bucket, key, upload } => {
            let settings = view.settings(*bucket)?;
            let upload = match settings {
                Some(_) => upload_state(view, *bucket, key, *upload)?,
                None => UploadState::Unknown,
            };
            Ok(Answer::Upload { settings, upload })
        }
        Query::Parts { bucket, key, upload, after, limit } => {
            let settings = view.settings(*bucket)?;
            let state = match settings {
                Some(_) => upload_state(view, *bucket, key, *upload)?,
                None => UploadState::Unknown,
            };
            let (parts, more) = match (&state, bounded(*limit)) {
                (UploadState::Open(_), limit @ 1..) => {
                    view.load_range::<PartRecord>(&view.keys.parts_of(*upload, *after), limit)?
                }
                _ => (Vec::new(), false),
            };
            Ok(Answer::Parts { settings, upload: state, parts, more })
        }
        Query::Referenced { hashes } => Ok(referenced(view, hashes)?.map_or(Answer::Invalid, Answer::Referenced)),
        Query::Collectable { hashes } => Ok(match referenced(view, hashes)? {
            Some(referenced) => {
                let state = view.load::<GroupState>(&view.keys.state())?.unwrap_or_default();
                Answer::Collectable { referenced, grace_ms: state.grace_for_disks() }
            }
            None => Answer::Invalid,
        }),
        Query::History(query) => crate::history::evaluate(view, query),
        Query::Replication(query) => crate::replication::evaluate(view, query),
        Query::Needed { hashes } => crate::needed::needed(view, hashes),
        Query::AwaitedChunks { hashes } if hashes.len() <= MAX_HASHES => awaited_chunks(view, hashes),
        Query::DueGarbage { now_ms, grace_ms, limit } => crate::due::due(view, *now_ms, *grace_ms, bounded(*limit)),
        Query::Garbage(GarbageQuery::Due { before_ms, limit }) => {
            crate::due::due_before(view, *before_ms, bounded(*limit))
        }
        Query::Garbage(GarbageQuery::State { manifests }) => crate::garbage_state::evaluate(view, manifests),
        Query::References { after, limit } => references(view, after.as_ref(), bounded(*limit)),
        Query::Referrers { hashes, limit } => referrers(view, hashes, bounded(*limit)),
        Query::PendingWrites => {
            let counts: PendingCounts = view.load(&view.keys.pending_counts())?.unwrap_or_default();
            Ok(Answer::PendingWrites(counts.current.saturating_add(counts.previous)))
        }
        Query::PendingChunks { limit } => pending_chunks(view, bounded(*limit)),
        Query::Repairs { limit } => repairs(view, bounded(*limit)),
        Query::BucketsWith { setting } => {
            let mut buckets = Vec::new();
            view.scan(&view.keys.all_settings(), usize::MAX, |key, _| {
                if setting_in(key) == Some(*setting) {
                    buckets.push(bucket_in_setting_key(key).ok_or_else(|| MetaError::corrupt("setting", key))?);
                }
                Ok(())
            })?;
            Ok(Answer::Buckets(buckets))
        }
        Query::EventQueues => {
            let mut queues = Vec::new();
            view.scan(&view.keys.event_queues(), MAX_ENTRIES, |key, value| {
                let target = target_of(key).ok_or_else(|| MetaError::corrupt("event target", key))?;
                queues.push((target.to_owned(), stored::decode(value, key)?));
                Ok(())
            })?;
            Ok(Answer::EventQueues(queues))
        }
        Query::Events { target, limit } => {
            let queue: EventQueue = view.load(&view.keys.event_queue(target))?.unwrap_or_default();
            // Start at the first live event, to avoid stepping over the tombstones of deleted ones.
            let (events, _) = view.load_range(&view.keys.events_from(target, queue.first), bounded(*limit))?;
            Ok(Answer::Events { queue, events })
        }
        Query::Feeds { cursors, limit } if cursors.len() <= MAX_FEEDS => feeds(view, cursors, bounded(*limit)),
        Query::SealedBuckets => {
            let mut buckets: Vec<BucketId> = Vec::new();
            view.scan(&view.keys.sealed_buckets(), MAX_ENTRIES, |key, _| {
                buckets.push(sealed_id(key).ok_or_else(|| MetaError::corrupt("sealed bucket", key))?);
                Ok(())
            })?;
            Ok(Answer::SealedBuckets(buckets))
        }
        _ => Ok(Answer::Invalid),
    }
}

/// Returns a bucket's settings. Most buckets have none, which takes a single lookup.
fn bucket_settings(view: &View<'_>, bucket: BucketId) -> Result<Answer, MetaError> {
    let settings = view.settings(bucket)?;
    let mut values = Vec::new();
    if settings.is_some_and(|epoch| epoch > 0) {
        view.scan(&view.keys.settings_of(bucket), usize::MAX, |key, value| {
            let setting = setting_in(key).ok_or_else(|| MetaError::corrupt("setting", key))?;
            let StoredSetting(value) = stored::decode(value, key)?;
            values.push((setting, value));
            Ok(())
        })?;
    }
    Ok(Answer::BucketSettings { settings, values })
}

fn bounded(limit: u32) -> usize {
    usize::try_from(limit).unwrap_or(MAX_ENTRIES).min(MAX_ENTRIES)
}

fn feeds(view: &View<'_>, cursors: &[(BucketId, Option<Cursor>)], mut left: usize) -> Result<Answer, MetaError> {
    let read = |&(bucket, cursor): &(BucketId, Option<Cursor>)| {
        let Some(Feed { began, first, next, .. }) = view.load(&view.keys.feed(bucket))? else { return Ok(None) };
        let from = cursor.unwrap_or(Cursor { began, next });
        if from.began != began || !(first..=next).contains(&from.next) {
            return Ok(None);
        }
        let events = (from.next..next).take(left).map(|number| view.expect(&view.keys.feed_event(bucket, number)));
        let events = events.collect::<Result<Vec<_>, MetaError>>()?;
        left -= events.len();
        Ok(Some((Cursor { began, next: from.next + events.len() as u64 }, events)))
    };
    cursors.iter().map(read).collect::<Result<_, _>>().map(Answer::Feeds)
}

fn upload_state(view: &View<'_>, bucket: BucketId, key: &str, upload: UploadId) -> Result<UploadState, MetaError> {
    let key = key.as_bytes();
    if let Some(handle) = view.load::<UploadHandle>(&view.keys.upload_handle(bucket, key, upload))? {
        let record = view.expect(&view.keys.upload(bucket, key, handle.initiated_ms, upload))?;
        return Ok(UploadState::Open(Box::new(record)));
    }
    let completed = view.load(&view.keys.completed(bucket, key, upload))?;
    Ok(completed.map_or(UploadState::Unknown, |completed| UploadState::Completed(Box::new(completed))))
}

/// Returns, for each chunk hash, whether a manifest references it; `None` if there are too many hashes.
fn referenced(view: &View<'_>, hashes: &[[u8; 32]]) -> Result<Option<Vec<bool>>, MetaError> {
    if hashes.len() > MAX_HASHES {
        return Ok(None);
    }
    let is_referenced = |hash| view.scan(&view.keys.references_to(hash), 0, |_, _| Ok(()));
    hashes.iter().map(is_referenced).collect::<Result<_, _>>().map(Some)
}

fn awaited_chunks(view: &View<'_>, hashes: &[[u8; 32]]) -> Result<Answer, MetaError> {
    if view.get(&view.keys.tracks_awaited_chunks())?.is_none() {
        return Ok(Answer::AwaitedChunks(None));
    }
    let mut awaited = Vec::new();
    for hash in hashes {
        awaited.extend(view.get(&view.keys.awaited_chunk(hash))?.map(|_| *hash));
    }
    Ok(Answer::AwaitedChunks(Some(awaited)))
}

fn references(view: &View<'_>, after: Option<&[u8; 32]>, limit: usize) -> Result<Answer, MetaError> {
    let mut hashes = Vec::new();
    let from = after.map_or_else(Vec::new, |after| view.keys.references_to(after).to);
    let mut iter = view.iter(&view.keys.all(Cf::References).starting_at(from))?;
    while let Some(key) = iter.key().filter(|_| hashes.len() < limit) {
        let hash = referenced_hash(key).ok_or_else(|| MetaError::corrupt("reference", key))?;
        hashes.push(hash);
        iter.seek(&view.keys.references_to(&hash).to);
    }
    iter.status()?;
    Ok(Answer::References(hashes))
}

fn referrers(view: &View<'_>, hashes: &[[u8; 32]], limit: usize) -> Result<Answer, MetaError> {
    if hashes.len() > MAX_HASHES {
        return Ok(Answer::Invalid);
    }
    let mut manifests = BTreeSet::new();
    for hash in hashes {
        view.scan(&view.keys.references_to(hash), limit.saturating_sub(manifests.len()), |key, _| {
            manifests.insert(referring_manifest(key).ok_or_else(|| MetaError::corrupt("reference", key))?);
            Ok(())
        })?;
    }
    Ok(Answer::Referrers(manifests))
}

fn pending_chunks(view: &View<'_>, limit: usize) -> Result<Answer, MetaError> {
    let counts: PendingCounts = view.load(&view.keys.pending_counts())?.unwrap_or_default();
    let mut entries = Vec::new();
    for generation in [counts.generation.wrapping_sub(1), counts.generation] {
        view.scan(&view.keys.pending_writes(generation), limit - entries.len(), |key, value| {
            let PendingWrite { hash, known } = stored::decode(value, key)?;
            entries.push(RepairEntry { hash, queued_ms: 0, known });
            Ok(())
        })?;
    }
    Ok(Answer::Repairs(entries))
}

fn repairs(view: &View<'_>, limit: usize) -> Result<Answer, MetaError> {
    let mut entries = Vec::new();
    view.scan(&view.keys.repairs(), limit, |key, _| {
        let (queued_ms, hash) = timed(key).ok_or_else(|| MetaError::corrupt("queued repair", key))?;
        let entry: StoredRepair = view.expect(&view.keys.repair(&hash))?;
        entries.push(RepairEntry { hash, queued_ms, known: entry.known });
        Ok(())
    })?;
    Ok(Answer::Repairs(entries))
}
