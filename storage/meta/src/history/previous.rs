//! Finds the previous state of a key, and the deleted keys that history can restore.

use cairn_storage_api::meta::changes::{DeletedKeys, PastState, VersionSummary};
use cairn_storage_api::meta::history::HistoryPoint;
use cairn_storage_api::meta::record::VersionRecord;

use super::cursor::advance_to;
use super::diff::has_same_restorable_state;
use super::timeline::BucketTimeline;
use crate::error::MetaError;
use crate::list::{ListingParams, common_prefix_len, decode_key_text};
use crate::overlay::StateReader;
use crate::schema::history::{HistoryMark, parse_row_key, parse_row_mark};
use crate::stored;
use crate::stored::history::{HistoryRow, StoredSnapshot};
use crate::view::StateView;

/// The number of keys and rows after which a page of deleted keys ends. Lower in tests.
const MAX_EXAMINED_PER_PAGE: usize = if cfg!(test) { 12 } else { 20_000 };
/// The most rows of one key that are searched for its previous state.
const MAX_ROWS_PER_KEY: usize = 100_000;

/// A search through the rows of one bucket.
pub(super) struct PastStateSearch<'a> {
    view: &'a StateView<'a>,
    timeline: &'a BucketTimeline,
    /// Oldest first. Of those with one mark, the one that expires last comes last.
    snapshots: Vec<StoredSnapshot>,
    examined: usize,
}

impl<'a> PastStateSearch<'a> {
    pub(super) fn new(view: &'a StateView<'a>, timeline: &'a BucketTimeline) -> Result<Self, MetaError> {
        let range = view.keys.bucket_snapshots(timeline.bucket);
        let (mut snapshots, _) = view.load_range::<StoredSnapshot>(&range, usize::MAX)?;
        snapshots.sort_by_key(|stored| (stored.mark, stored.snapshot.expires_ms.unwrap_or(u64::MAX)));
        Ok(Self { view, timeline, snapshots, examined: 0 })
    }

    /// Evaluates `HistoryQuery::Previous`: returns the current and the previous state.
    pub(super) fn current_and_previous(
        mut self,
        key: &[u8],
    ) -> Result<(Option<VersionSummary>, Option<PastState>), MetaError> {
        let current: Option<VersionRecord> =
            self.view.load(&self.view.keys.current_version(self.timeline.bucket, key))?;
        Ok((current.as_ref().map(VersionSummary::from), self.find_previous_state(key, current.as_ref())?))
    }

    /// Evaluates `HistoryQuery::DeletedKeys`. The page begins at `start`, not at `params.from`.
    pub(super) fn list_deleted_keys(
        mut self,
        params: &ListingParams<'_>,
        start: &str,
    ) -> Result<DeletedKeys, MetaError> {
        let view = self.view;
        let keys = self.view.keys;
        let bucket = params.bucket;
        let start = keys.rows_for_key(bucket, start.as_bytes()).from;
        let mut rows = view.iter(&keys.rows_with_prefix(bucket, params.prefix.as_bytes()).starting_at(start))?;
        let mut page = DeletedKeys::default();
        while let Some(raw) = rows.key() {
            let key = decode_key_text(&parse_row_key(raw).ok_or_else(|| MetaError::corrupt("history row", raw))?, raw)?;
            if self.examined >= MAX_EXAMINED_PER_PAGE {
                return Ok(DeletedKeys { next: Some(key), ..page });
            }
            self.examined += 1;
            let mut end = keys.rows_for_key(bucket, key.as_bytes()).to;
            if view.get(&keys.current_version(bucket, key.as_bytes()))?.is_none()
                && let Some(state) = self.find_previous_state(key.as_bytes(), None)?
            {
                if page.keys.len() + page.prefixes.len() == params.limit {
                    return Ok(DeletedKeys { next: Some(key), ..page });
                }
                match common_prefix_len(key.as_bytes(), params).and_then(|length| key.get(..length)) {
                    Some(prefix) => {
                        end = keys.rows_with_prefix(bucket, prefix.as_bytes()).to;
                        page.prefixes.push(prefix.to_owned());
                    }
                    None => page.keys.push((key, state)),
                }
            }
            advance_to(&mut rows, &end);
        }
        rows.status()?;
        Ok(page)
    }

    /// Returns the newest state of a key that differs from `current` and that a live mark shows.
    fn find_previous_state(
        &mut self,
        key: &[u8],
        current: Option<&VersionRecord>,
    ) -> Result<Option<PastState>, MetaError> {
        let mut candidate = None::<(HistoryMark, PastState)>;
        let mut examined = 0;
        self.view.scan_back(&self.view.keys.rows_for_key(self.timeline.bucket, key), |raw, value| {
            let mark = parse_row_mark(raw).ok_or_else(|| MetaError::corrupt("history row", raw))?;
            // A live mark shows the first row at or after it, so the next older row confirms or replaces a candidate.
            candidate.take_if(|(live_mark, _)| *live_mark <= mark);
            if candidate.is_some() || examined == MAX_ROWS_PER_KEY {
                return Ok(false);
            }
            examined += 1;
            let Some((live_mark, point)) = self.newest_live_mark_until(mark) else { return Ok(false) };
            let HistoryRow(version) = stored::decode::<HistoryRow<VersionRecord>>(value, raw)?;
            if !has_same_restorable_state(version.as_ref(), current) {
                let object = version.as_ref().map(VersionSummary::from);
                let ended_s = self.second_in_window(mark);
                candidate = Some((live_mark, PastState { point, object, ended_s }));
            }
            Ok(true)
        })?;
        self.examined += examined;
        Ok(candidate.map(|(_, state)| state))
    }

    fn second_in_window(&self, mark: HistoryMark) -> Option<u64> {
        let second = self.timeline.tick_to_second(mark.tick);
        (self.timeline.oldest_readable_ms()? / 1000 <= second).then_some(second)
    }

    /// Returns the newest live mark at or before `mark`, and its point.
    fn newest_live_mark_until(&self, mark: HistoryMark) -> Option<(HistoryMark, HistoryPoint)> {
        let point_for_second = |second| {
            (HistoryMark::start_of_tick(self.timeline.second_to_tick(second)), HistoryPoint::Time(second * 1000))
        };
        let until = self.snapshots.partition_point(|stored| stored.mark <= mark);
        let snapshot = until.checked_sub(1).and_then(|last| self.snapshots.get(last));
        let snapshot = snapshot.map(|stored| (stored.mark, HistoryPoint::Snapshot(stored.snapshot.name.clone())));
        self.second_in_window(mark).map(point_for_second).into_iter().chain(snapshot).max_by_key(|(mark, _)| *mark)
    }
}
