//! Reads of bucket history. `apply/history` writes it.
//!
//! A *mark* is a moment of a bucket. The start of every second within the history window is a *live* mark, and so is
//! each snapshot. Before a key's current version changes, its state is saved as a *row* under the newest live mark,
//! unless the key has a row at or after that mark. So a key's state at a live mark is its first row at or after that
//! mark or, without one, its entry in `Cf::Current`.

mod activity;
mod cursor;
mod deleted_buckets;
mod diff;
pub(crate) mod gaps;
mod last_tags;
mod list;
mod previous;
pub(crate) mod timeline;

use cairn_storage_api::meta::history::{HistoryAnswer, HistoryError, HistoryQuery, Overview, PastRead, Point};
use cairn_storage_api::meta::query::{Answer, ListEntry, ListFrom, ObjectQuery, VersionEntry, Wanted};
use cairn_storage_api::meta::record::{Label, VersionRecord, VersionSelector};
use cairn_storage_base::types::BucketId;

use self::cursor::Cursor;
use self::list::Listing;
use self::previous::Search;
use self::timeline::{Now, Timeline};
use crate::error::MetaError;
use crate::list::{MAX_ENTRIES, Rules};
use crate::overlay::Read;
use crate::read;
use crate::schema::history::Mark;
use crate::stored::GroupState;
use crate::stored::history::{DefaultWindow, Schedules, StoredSnapshot};
use crate::view::View;

/// How far the present may be ahead of a group's last log entry, in milliseconds. A group has an entry every minute.
const IDLE_MS: u64 = 2 * 60 * 1000;

pub(crate) fn evaluate(view: &View<'_>, query: &HistoryQuery) -> Result<Answer, MetaError> {
    let answer = match query {
        HistoryQuery::Read { point, read } => return read_at(view, point, read),
        HistoryQuery::DeletedBuckets { after, limit } => deleted_buckets::list(view, *after, *limit)?,
        HistoryQuery::DeletedBucket { bucket } => deleted_buckets::get(view, *bucket)?,
        HistoryQuery::DefaultWindow => {
            let default: Option<DefaultWindow> = view.load(&view.keys.default_window())?;
            HistoryAnswer::DefaultWindow(default.unwrap_or_default().window_ms)
        }
        HistoryQuery::Overview { bucket } => match timeline(view, *bucket)? {
            Some((settings, timeline)) => {
                HistoryAnswer::Overview { settings: Some(settings), overview: overview(view, &timeline)? }
            }
            None => HistoryAnswer::Overview { settings: None, overview: Overview::default() },
        },
        HistoryQuery::LastTags { bucket, key, point } => last_tags::read(view, *bucket, key, point)?,
        HistoryQuery::Saved { bucket, after, limit } => {
            let settings = view.settings(*bucket)?;
            let (entries, more) = list::saved(view, *bucket, after.as_ref(), (*limit as usize).clamp(1, MAX_ENTRIES))?;
            HistoryAnswer::Saved { settings, entries, more }
        }
        HistoryQuery::Activity { bucket, from_s, to_s, bins } => {
            let (settings, activity) =
                with_timeline(view, *bucket, |timeline| activity::sum(view, timeline, *from_s..*to_s, *bins))?;
            HistoryAnswer::Activity { settings, activity }
        }
        HistoryQuery::DeletedKeys { bucket, prefix, delimiter, start, limit } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let limit = (*limit as usize).clamp(1, MAX_ENTRIES);
            let rules = Rules { bucket: *bucket, prefix, delimiter, from: &ListFrom::Start, limit };
            let (settings, page) =
                with_timeline(view, *bucket, |timeline| Search::new(view, timeline)?.deleted_keys(&rules, start))?;
            HistoryAnswer::DeletedKeys { settings, page }
        }
        HistoryQuery::Previous { bucket, key } => {
            let (settings, (current, previous)) =
                with_timeline(view, *bucket, |timeline| Search::new(view, timeline)?.states(key.as_bytes()))?;
            HistoryAnswer::Previous { settings, current, previous }
        }
        HistoryQuery::Diff { bucket, from, to, prefix, after, limit } => match timeline(view, *bucket)? {
            Some((settings, timeline)) => {
                let settings = Some(settings);
                let from = from.as_ref().map(|from| timeline.resolve(view, &view.keys, from)).transpose()?;
                let page = diff::Page { bucket: *bucket, prefix, after: after.as_deref(), limit: *limit as usize };
                match (from.transpose(), timeline.resolve(view, &view.keys, to)?) {
                    (Err(error), _) | (_, Err(error)) => HistoryAnswer::Failed { settings, error },
                    (Ok(from), Ok(to)) => {
                        let (entries, next) = match from {
                            Some(from) => diff::between(view, &page, from, to)?,
                            None => diff::everything(view, &page, to)?,
                        };
                        HistoryAnswer::Diff { settings, entries, next }
                    }
                }
            }
            None => HistoryAnswer::Diff { settings: None, entries: Vec::new(), next: None },
        },
    };
    Ok(Answer::History(Box::new(answer)))
}

/// Returns a bucket's settings epoch and timeline; `None` if the bucket is unknown or deleted.
fn timeline(view: &View<'_>, bucket: BucketId) -> Result<Option<(u64, Timeline)>, MetaError> {
    let Some((record, settings)) = view.bucket(bucket)? else { return Ok(None) };
    let state = view.load::<GroupState>(&view.keys.state())?.unwrap_or_default();
    let latest_ms = state.stamped_ms.max(state.time_ms).saturating_add(IDLE_MS);
    let now = Now { latest_ms, expiry_ms: state.expiry_time_ms() };
    Ok(Some((settings, Timeline::load(view, &view.keys, bucket, now)?.created_at(record.created_ms))))
}

/// Returns a bucket's settings epoch and the result of `read`, or an empty result if the bucket is unknown or deleted.
fn with_timeline<T: Default>(
    view: &View<'_>,
    bucket: BucketId,
    read: impl FnOnce(&Timeline) -> Result<T, MetaError>,
) -> Result<(Option<u64>, T), MetaError> {
    let Some((settings, timeline)) = timeline(view, bucket)? else { return Ok((None, T::default())) };
    Ok((Some(settings), read(&timeline)?))
}

fn overview(view: &View<'_>, timeline: &Timeline) -> Result<Overview, MetaError> {
    let Timeline { bucket, history, default, .. } = timeline;
    let (mut snapshots, _) = view.load_range::<StoredSnapshot>(&view.keys.snapshots_of(*bucket), usize::MAX)?;
    snapshots.sort_by_key(|stored| (stored.mark, stored.snapshot.id));
    let Schedules(schedules) = view.load(&view.keys.schedules(*bucket))?.unwrap_or_default();
    Ok(Overview {
        window_ms: history.window_ms,
        default_window_ms: default.window_ms,
        oldest_ms: timeline.oldest_ms(),
        snapshots: snapshots.into_iter().map(|stored| stored.snapshot).collect(),
        schedules: schedules.into_iter().map(|(schedule, _)| schedule).collect(),
        objects: history.objects,
        bytes: history.bytes,
    })
}

fn read_at(view: &View<'_>, point: &Point, read: &PastRead) -> Result<Answer, MetaError> {
    let (PastRead::Object(ObjectQuery { bucket, .. })
    | PastRead::ObjectParts { bucket, .. }
    | PastRead::Annotations { bucket, .. }
    | PastRead::List { bucket, .. }
    | PastRead::Versions { bucket, .. }) = *read;
    // An unknown bucket reads as empty, as it does in the present.
    let (settings, mark) = match timeline(view, bucket)? {
        Some((settings, timeline)) => match timeline.resolve(view, &view.keys, point)? {
            Ok(mark) => (Some(settings), mark),
            Err(error) => return Ok(failed(settings, error)),
        },
        None => (None, None),
    };
    let bounded = |limit: &u32| (*limit as usize).min(MAX_ENTRIES);
    match read {
        PastRead::Object(ObjectQuery { key, which, wanted, limit, .. }) => {
            let record = version(view, (bucket, key), mark, *which)?;
            let object = record.map(|record| read::object_of(view, record, *wanted, bounded(limit))).transpose()?;
            Ok(Answer::Object { settings, object, marker: None })
        }
        PastRead::ObjectParts { key, which, after, limit, .. } => {
            read::parts_of(view, settings, version(view, (bucket, key), mark, *which)?, *after, bounded(limit))
        }
        PastRead::Annotations { key, which, prefix, after, limit, with_bytes, .. } => {
            let wanted = if *with_bytes { (Wanted::All, 1) } else { (Wanted::Nothing, bounded(limit)) };
            let record = version(view, (bucket, key), mark, *which)?;
            read::annotations_of(view, settings, (record, None), (prefix, after), wanted)
        }
        PastRead::List { prefix, delimiter, from, limit, .. }
        | PastRead::Versions { prefix, delimiter, from, limit, .. } => {
            let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
            let rules = Rules { bucket, prefix, delimiter, from, limit: bounded(limit) };
            let (entries, more) = match list::objects(view, &rules, mark)? {
                Listing::Page(entries, more) => (entries, more),
                Listing::Skipped(after) => {
                    return Ok(Answer::History(Box::new(HistoryAnswer::Skipped { settings, after })));
                }
            };
            if matches!(read, PastRead::List { .. }) {
                return Ok(Answer::List { settings, entries, more });
            }
            let entries = entries.into_iter().map(|entry| match entry {
                ListEntry::Key(key, record) => VersionEntry::Version { key, record: Box::new(record), is_latest: true },
                ListEntry::CommonPrefix(prefix) => VersionEntry::CommonPrefix(prefix),
            });
            Ok(Answer::Versions { settings, entries: entries.collect(), more })
        }
    }
}

fn failed(settings: u64, error: HistoryError) -> Answer {
    Answer::History(Box::new(HistoryAnswer::Failed { settings: Some(settings), error }))
}

/// Returns the version that a key had at `mark` (now, if `None`), provided that `which` selects it.
fn version(
    view: &View<'_>,
    (bucket, key): (BucketId, &str),
    mark: Option<Mark>,
    which: VersionSelector,
) -> Result<Option<VersionRecord>, MetaError> {
    let mut rows = view.iter(&view.keys.rows_to(bucket, key.as_bytes()))?;
    let record = Cursor::state_of(view, &mut rows, (bucket, key), mark)?;
    let mut record = record.filter(|record| match which {
        VersionSelector::Current => true,
        VersionSelector::Null => record.null,
        VersionSelector::Id(version) => record.version == version,
        VersionSelector::Noncurrent(_) => false,
    });
    if let Some(record) = &mut record {
        // History does not track this label, so its value may be from any later time.
        record.attributes.set_label(Label::Replication, None);
    }
    Ok(record)
}
