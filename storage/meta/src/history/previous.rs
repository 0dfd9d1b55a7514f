//! Finds the previous state of a key, and the deleted keys that history can restore.

use cairn_storage_api::meta::changes::{DeletedKeys, PastState, Summary};
use cairn_storage_api::meta::history::Point;
use cairn_storage_api::meta::record::VersionRecord;

use super::cursor::reach;
use super::diff::is_same_state;
use super::timeline::Timeline;
use crate::error::MetaError;
use crate::list::{Rules, common_prefix, text};
use crate::overlay::Read;
use crate::schema::history::{Mark, row_key, row_mark};
use crate::stored;
use crate::stored::history::{Row, StoredSnapshot};
use crate::view::View;

/// The number of keys and rows after which a page of deleted keys ends. Lower in tests.
const MAX_EXAMINED: usize = if cfg!(test) { 12 } else { 20_000 };
/// The most rows of one key that are searched for its previous state.
const MAX_ROWS: usize = 100_000;

/// A search through the rows of one bucket.
pub(super) struct Search<'a> {
    view: &'a View<'a>,
    timeline: &'a Timeline,
    /// Oldest first. Of those with one mark, the one that expires last comes last.
    snapshots: Vec<StoredSnapshot>,
    examined: usize,
}

impl<'a> Search<'a> {
    pub(super) fn new(view: &'a View<'a>, timeline: &'a Timeline) -> Result<Self, MetaError> {
        let range = view.keys.snapshots_of(timeline.bucket);
        let (mut snapshots, _) = view.load_range::<StoredSnapshot>(&range, usize::MAX)?;
        snapshots.sort_by_key(|stored| (stored.mark, stored.snapshot.expires_ms.unwrap_or(u64::MAX)));
        Ok(Self { view, timeline, snapshots, examined: 0 })
    }

    /// Evaluates `HistoryQuery::Previous`: returns the current and the previous state.
    pub(super) fn states(mut self, key: &[u8]) -> Result<(Option<Summary>, Option<PastState>), MetaError> {
        let current: Option<VersionRecord> = self.view.load(&self.view.keys.current(self.timeline.bucket, key))?;
        Ok((current.as_ref().map(Summary::from), self.previous(key, current.as_ref())?))
    }

    /// Evaluates `HistoryQuery::DeletedKeys`. The page begins at `start`, not at `rules.from`.
    pub(super) fn deleted_keys(mut self, rules: &Rules<'_>, start: &str) -> Result<DeletedKeys, MetaError> {
        let (view, keys, bucket) = (self.view, self.view.keys, rules.bucket);
        let start = keys.rows_to(bucket, start.as_bytes()).from;
        let mut rows = view.iter(&keys.rows_of(bucket, rules.prefix.as_bytes()).starting_at(start))?;
        let mut page = DeletedKeys::default();
        while let Some(raw) = rows.key() {
            let key = text(&row_key(raw).ok_or_else(|| MetaError::corrupt("history row", raw))?, raw)?;
            if self.examined >= MAX_EXAMINED {
                return Ok(DeletedKeys { next: Some(key), ..page });
            }
            self.examined += 1;
            let mut end = keys.rows_to(bucket, key.as_bytes()).to;
            if view.get(&keys.current(bucket, key.as_bytes()))?.is_none()
                && let Some(state) = self.previous(key.as_bytes(), None)?
            {
                if page.keys.len() + page.prefixes.len() == rules.limit {
                    return Ok(DeletedKeys { next: Some(key), ..page });
                }
                match common_prefix(key.as_bytes(), rules).and_then(|length| key.get(..length)) {
                    Some(prefix) => {
                        end = keys.rows_of(bucket, prefix.as_bytes()).to;
                        page.prefixes.push(prefix.to_owned());
                    }
                    None => page.keys.push((key, state)),
                }
            }
            reach(&mut rows, &end);
        }
        rows.status()?;
        Ok(page)
    }

    /// Returns the newest state of a key that differs from `current` and that a live mark shows.
    fn previous(&mut self, key: &[u8], current: Option<&VersionRecord>) -> Result<Option<PastState>, MetaError> {
        let (mut found, mut examined) = (None::<(Mark, PastState)>, 0);
        self.view.scan_back(&self.view.keys.rows_to(self.timeline.bucket, key), |raw, value| {
            let mark = row_mark(raw).ok_or_else(|| MetaError::corrupt("history row", raw))?;
            // A live mark shows the first row at or after it, so the next older row confirms or replaces a candidate.
            found.take_if(|(live, _)| *live <= mark);
            if found.is_some() || examined == MAX_ROWS {
                return Ok(false);
            }
            examined += 1;
            let Some((live, point)) = self.newest_live_until(mark) else { return Ok(false) };
            let Row(version) = stored::decode::<Row<VersionRecord>>(value, raw)?;
            if !is_same_state(version.as_ref(), current) {
                let (object, ended_s) = (version.as_ref().map(Summary::from), self.second_in_window(mark));
                found = Some((live, PastState { point, object, ended_s }));
            }
            Ok(true)
        })?;
        self.examined += examined;
        Ok(found.map(|(_, state)| state))
    }

    fn second_in_window(&self, mark: Mark) -> Option<u64> {
        let second = self.timeline.second_of(mark.tick);
        (self.timeline.oldest_ms()? / 1000 <= second).then_some(second)
    }

    /// Returns the newest live mark at or before `mark`, and its point.
    fn newest_live_until(&self, mark: Mark) -> Option<(Mark, Point)> {
        let of_second = |second| (Mark::start_of(self.timeline.tick_of(second)), Point::Time(second * 1000));
        let until = self.snapshots.partition_point(|stored| stored.mark <= mark);
        let snapshot = until.checked_sub(1).and_then(|last| self.snapshots.get(last));
        let snapshot = snapshot.map(|stored| (stored.mark, Point::Snapshot(stored.snapshot.name.clone())));
        self.second_in_window(mark).map(of_second).into_iter().chain(snapshot).max_by_key(|(mark, _)| *mark)
    }
}
