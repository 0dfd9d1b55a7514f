//! Reads of bucket history. `apply/history` writes it.
//!
//! A *mark* is a moment of a bucket. The start of every second within the history window is a *live* mark, and so is
//! each snapshot. Before a key's current version changes, its state is saved as a *row* under the newest live mark,
//! unless the key has a row at or after that mark. So a key's state at a live mark is its first row at or after that
//! mark or, without one, its entry in `MetaCf::Current`.

mod activity;
mod cursor;
mod deleted_buckets;
mod diff;
pub(crate) mod gaps;
mod last_tags;
mod list;
mod previous;
pub(crate) mod timeline;

use cairn_storage_api::meta::history::{
    BucketHistoryOverview, HistoryError, HistoryPoint, HistoryQuery, HistoryResponse, PastRead,
};
use cairn_storage_api::meta::query::{ByteSelection, ListEntry, ListFrom, ObjectQuery, QueryResponse, VersionEntry};
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord, VersionSelector};
use cairn_storage_base::types::BucketId;

use self::cursor::HistoryCursor;
use self::list::PastListing;
use self::previous::PastStateSearch;
use self::timeline::{BucketTimeline, HistoryClock};
use crate::error::MetaError;
use crate::list::{ListingParams, MAX_RESULT_ENTRIES};
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::read;
use crate::schema::history::HistoryMark;
use crate::stored::GroupState;
use crate::stored::history::{DefaultWindow, StoredSchedules, StoredSnapshot};
use crate::view::StateView;

/// How far the present may be ahead of a group's last log entry, in milliseconds. A group has an entry every minute.
const MAX_IDLE_MS: u64 = 2 * 60 * 1000;

pub(crate) fn evaluate_history_query(view: &StateView<'_>, query: &HistoryQuery) -> Result<QueryResponse, MetaError> {
    let response = match query {
        HistoryQuery::Read { point, read } => return evaluate_read_at_point(view, point, read),
        HistoryQuery::DeletedBuckets { after, limit } => deleted_buckets::list_deleted_buckets(view, *after, *limit)?,
        HistoryQuery::DeletedBucket { bucket } => deleted_buckets::get_deleted_bucket(view, *bucket)?,
        HistoryQuery::DefaultWindow => {
            let default: Option<DefaultWindow> = view.load(&view.keys.default_window())?;
            HistoryResponse::DefaultWindow(default.unwrap_or_default().window_ms)
        }
        HistoryQuery::Overview { bucket } => match load_settings_epoch_and_timeline(view, *bucket)? {
            Some((settings, timeline)) => {
                HistoryResponse::Overview { settings: Some(settings), overview: build_overview(view, &timeline)? }
            }
            None => HistoryResponse::Overview { settings: None, overview: BucketHistoryOverview::default() },
        },
        HistoryQuery::LastTags { bucket, key, point } => last_tags::read_last_tags(view, *bucket, key, point)?,
        HistoryQuery::Saved { bucket, after, limit } => {
            let settings = view.settings_epoch(*bucket)?;
            let (entries, more) =
                list::list_saved_states(view, *bucket, after.as_ref(), (*limit as usize).clamp(1, MAX_RESULT_ENTRIES))?;
            HistoryResponse::Saved { settings, entries, more }
        }
        HistoryQuery::Activity { bucket, from_s, to_s, bins } => {
            let (settings, activity) = with_timeline(view, *bucket, |timeline| {
                activity::build_activity_histogram(view, timeline, *from_s..*to_s, *bins)
            })?;
            HistoryResponse::Activity { settings, activity }
        }
        HistoryQuery::DeletedKeys { bucket, prefix, delimiter, start, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let limit = (*limit as usize).clamp(1, MAX_RESULT_ENTRIES);
            let params = ListingParams { bucket: *bucket, prefix, delimiter, from: &ListFrom::Start, limit };
            let (settings, page) = with_timeline(view, *bucket, |timeline| {
                PastStateSearch::new(view, timeline)?.list_deleted_keys(&params, start)
            })?;
            HistoryResponse::DeletedKeys { settings, page }
        }
        HistoryQuery::Previous { bucket, key } => {
            let (settings, (current, previous)) = with_timeline(view, *bucket, |timeline| {
                PastStateSearch::new(view, timeline)?.current_and_previous(key.as_bytes())
            })?;
            HistoryResponse::Previous { settings, current, previous }
        }
        HistoryQuery::Diff { bucket, from, to, prefix, after, limit } => {
            match load_settings_epoch_and_timeline(view, *bucket)? {
                Some((settings, timeline)) => {
                    let settings = Some(settings);
                    let from =
                        from.as_ref().map(|from| timeline.resolve_point_to_mark(view, &view.keys, from)).transpose()?;
                    let page = diff::DiffPageRequest {
                        bucket: *bucket,
                        prefix,
                        after: after.as_deref(),
                        limit: *limit as usize,
                    };
                    match (from.transpose(), timeline.resolve_point_to_mark(view, &view.keys, to)?) {
                        (Err(error), _) | (_, Err(error)) => HistoryResponse::Failed { settings, error },
                        (Ok(from), Ok(to)) => {
                            let (entries, next) = match from {
                                Some(from) => diff::diff_between_marks(view, &page, from, to)?,
                                None => diff::diff_from_empty(view, &page, to)?,
                            };
                            HistoryResponse::Diff { settings, entries, next }
                        }
                    }
                }
                None => HistoryResponse::Diff { settings: None, entries: Vec::new(), next: None },
            }
        }
    };
    Ok(QueryResponse::History(Box::new(response)))
}

/// Returns a bucket's settings epoch and timeline; `None` if the bucket is unknown or deleted.
fn load_settings_epoch_and_timeline(
    view: &StateView<'_>,
    bucket: BucketId,
) -> Result<Option<(u64, BucketTimeline)>, MetaError> {
    let Some((record, settings)) = view.load_live_bucket(bucket)? else { return Ok(None) };
    let state = view.load::<GroupState>(&view.keys.group_state())?.unwrap_or_default();
    let latest_ms = state.stamped_ms.max(state.time_ms).saturating_add(MAX_IDLE_MS);
    let now = HistoryClock { latest_ms, expiry_ms: state.expiry_time_ms() };
    Ok(Some((settings, BucketTimeline::load(view, &view.keys, bucket, now)?.with_creation_time(record.created_ms))))
}

/// Returns a bucket's settings epoch and the result of `read`, or an empty result if the bucket is unknown or deleted.
fn with_timeline<T: Default>(
    view: &StateView<'_>,
    bucket: BucketId,
    read: impl FnOnce(&BucketTimeline) -> Result<T, MetaError>,
) -> Result<(Option<u64>, T), MetaError> {
    let Some((settings, timeline)) = load_settings_epoch_and_timeline(view, bucket)? else {
        return Ok((None, T::default()));
    };
    Ok((Some(settings), read(&timeline)?))
}

fn build_overview(view: &StateView<'_>, timeline: &BucketTimeline) -> Result<BucketHistoryOverview, MetaError> {
    let BucketTimeline { bucket, history, default_window: default, .. } = timeline;
    let (mut snapshots, _) = view.load_range::<StoredSnapshot>(&view.keys.bucket_snapshots(*bucket), usize::MAX)?;
    snapshots.sort_by_key(|stored| (stored.mark, stored.snapshot.id));
    let StoredSchedules(schedules) = view.load(&view.keys.schedules(*bucket))?.unwrap_or_default();
    Ok(BucketHistoryOverview {
        window_ms: history.window_ms,
        default_window_ms: default.window_ms,
        oldest_ms: timeline.oldest_readable_ms(),
        snapshots: snapshots.into_iter().map(|stored| stored.snapshot).collect(),
        schedules: schedules.into_iter().map(|(schedule, _)| schedule).collect(),
        objects: history.objects,
        bytes: history.bytes,
    })
}

fn evaluate_read_at_point(
    view: &StateView<'_>,
    point: &HistoryPoint,
    read: &PastRead,
) -> Result<QueryResponse, MetaError> {
    let (PastRead::Object(ObjectQuery { bucket, .. })
    | PastRead::ObjectParts { bucket, .. }
    | PastRead::Annotations { bucket, .. }
    | PastRead::List { bucket, .. }
    | PastRead::Versions { bucket, .. }) = *read;
    // An unknown bucket reads as empty, as it does in the present.
    let (settings, mark) = match load_settings_epoch_and_timeline(view, bucket)? {
        Some((settings, timeline)) => match timeline.resolve_point_to_mark(view, &view.keys, point)? {
            Ok(mark) => (Some(settings), mark),
            Err(error) => return Ok(failure_response(settings, error)),
        },
        None => (None, None),
    };
    let clamp_limit = |limit: &u32| (*limit as usize).min(MAX_RESULT_ENTRIES);
    match read {
        PastRead::Object(ObjectQuery { key, which: selector, wanted: requested, limit, .. }) => {
            let record = load_version_at(view, ObjectRef::new(bucket, key), mark, *selector)?;
            let object = record
                .map(|record| read::with_located_bytes(view, record, *requested, clamp_limit(limit)))
                .transpose()?;
            Ok(QueryResponse::Object { settings, object, marker: None })
        }
        PastRead::ObjectParts { key, which: selector, after, limit, .. } => read::list_object_parts(
            view,
            settings,
            load_version_at(view, ObjectRef::new(bucket, key), mark, *selector)?,
            *after,
            clamp_limit(limit),
        ),
        PastRead::Annotations { key, which: selector, prefix, after, limit, with_bytes, .. } => {
            let (requested, limit) =
                if *with_bytes { (ByteSelection::All, 1) } else { (ByteSelection::Nothing, clamp_limit(limit)) };
            let listing = read::AnnotationListing { prefix, after, requested, limit };
            let record = load_version_at(view, ObjectRef::new(bucket, key), mark, *selector)?;
            read::list_annotations(view, settings, record, None, listing)
        }
        PastRead::List { prefix, delimiter, from, limit, .. }
        | PastRead::Versions { prefix, delimiter, from, limit, .. } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let params = ListingParams { bucket, prefix, delimiter, from, limit: clamp_limit(limit) };
            let (entries, more) = match list::list_objects_at(view, &params, mark)? {
                PastListing::Page(entries, more) => (entries, more),
                PastListing::Skipped(after) => {
                    return Ok(QueryResponse::History(Box::new(HistoryResponse::Skipped { settings, after })));
                }
            };
            if matches!(read, PastRead::List { .. }) {
                return Ok(QueryResponse::List { settings, entries, more });
            }
            let entries = entries.into_iter().map(|entry| match entry {
                ListEntry::Key(key, record) => VersionEntry::Version { key, record: Box::new(record), is_latest: true },
                ListEntry::CommonPrefix(prefix) => VersionEntry::CommonPrefix(prefix),
            });
            Ok(QueryResponse::Versions { settings, entries: entries.collect(), more })
        }
    }
}

fn failure_response(settings: u64, error: HistoryError) -> QueryResponse {
    QueryResponse::History(Box::new(HistoryResponse::Failed { settings: Some(settings), error }))
}

/// Returns the version that a key had at `mark` (now, if `None`), provided that `selector` selects it.
fn load_version_at(
    view: &StateView<'_>,
    ObjectRef { bucket, key }: ObjectRef<'_>,
    mark: Option<HistoryMark>,
    selector: VersionSelector,
) -> Result<Option<VersionRecord>, MetaError> {
    let mut rows = view.iter(&view.keys.rows_for_key(bucket, key.as_bytes()))?;
    let record = HistoryCursor::load_state_at(view, &mut rows, ObjectRef::new(bucket, key), mark)?;
    let mut record = record.filter(|record| match selector {
        VersionSelector::Current => true,
        VersionSelector::Null => record.null,
        VersionSelector::Id(version) => record.version == version,
        VersionSelector::Noncurrent(_) => false,
    });
    if let Some(record) = &mut record {
        // History does not track this label, so its value may be from any later time.
        record.attributes.set_label(VersionLabel::Replication, None);
    }
    Ok(record)
}
