//! Saves the state of a key before it changes, and purges a key from history.
//!
//! A snapshot, and each second of the window, shows every key as it was then, whatever is changed or collected later.
//! Only a purge alters it.

use cairn_storage_api::meta::command::Outcome;
use cairn_storage_api::meta::record::Amount;

use crate::apply::ledger::{Change, Holding};
use crate::apply::objects::Place;
use crate::apply::quota::held;
use crate::apply::{Applied, Applier, check_key, decrease, increase};
use crate::error::MetaError;
use crate::history::timeline::Timeline;
use crate::overlay::Read;
use crate::schema::history::{Mark, row_mark};
use crate::schema::{Cf, Key};
use crate::stored::history::{EncodedRow, History, Row};
use crate::stored::{self, Flag, VersionHead};

/// The most rows that one command purges.
const MAX_PURGED: u32 = 10_000;

impl Applier<'_> {
    /// Saves the current version of a key if history needs it, before the version at `slot` changes in place or moves.
    pub(in crate::apply) fn save_before_change(&mut self, place: Place<'_>, slot: &Key) -> Result<(), MetaError> {
        if slot.cf == Cf::Current
            && let Some((timeline, mark)) = self.unsaved(place)?
            && let Some(head) = self.save_row(timeline, place, mark, true)?
        {
            self.hold_content(&head.body, head.annotations)?;
        }
        Ok(())
    }

    /// Saves the current version of a key, or its absence, if history needs it. Returns whether it saved a version, in
    /// which case the row needs a reference to its content: the caller adds one or passes on its own.
    pub(in crate::apply) fn save_before_replacing(
        &mut self,
        place: Place<'_>,
        exists: bool,
    ) -> Result<bool, MetaError> {
        let is_saved = match self.unsaved(place)? {
            Some((timeline, mark)) => self.save_row(timeline, place, mark, exists)?.is_some(),
            None => false,
        };
        if exists {
            self.save_last_tags(place)?;
        }
        Ok(is_saved)
    }

    /// Whether history would save the key's current version if that changed now.
    pub(in crate::apply) fn would_save(&self, place: Place<'_>) -> Result<bool, MetaError> {
        Ok(self.unsaved(place)?.is_some())
    }

    /// Returns the newest live mark, if a key has not changed since then.
    fn unsaved(&self, (bucket, key): Place<'_>) -> Result<Option<(Timeline, Mark)>, MetaError> {
        let mut timeline = Timeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
        timeline.advance();
        Ok(match timeline.newest_live() {
            Some(mark) if self.first_row(&timeline.history, (bucket, key), mark)?.is_none() => Some((timeline, mark)),
            _ => None,
        })
    }

    /// Returns a key's first row at or after `mark`. Usually no later mark has rows, and then it needs no iterator.
    pub(super) fn first_row(
        &self,
        history: &History,
        (bucket, key): Place<'_>,
        mark: Mark,
    ) -> Result<Option<EncodedRow>, MetaError> {
        if history.top < mark {
            return Ok(None);
        }
        let slot = self.keys.row(bucket, key.as_bytes(), mark);
        let row = self.overlay.load(&slot)?;
        if row.is_some() || history.top == mark {
            return Ok(row);
        }
        let later = self.keys.rows_to(bucket, key.as_bytes()).starting_at(slot.bytes);
        self.overlay.scan(&later, 1)?.pop().map(|(raw, value)| stored::decode(&value, &raw)).transpose()
    }

    /// Writes the row of a key's current version, or of its absence unless `exists`. Returns the saved version.
    fn save_row(
        &mut self,
        mut timeline: Timeline,
        place: Place<'_>,
        mark: Mark,
        exists: bool,
    ) -> Result<Option<VersionHead>, MetaError> {
        let slot = self.key_of(place);
        let encoded = if exists { self.overlay.get(&slot)? } else { None };
        let head = encoded.as_ref().map(|bytes| stored::decode::<VersionHead>(bytes, &slot.bytes)).transpose()?;
        self.put_row(place, mark, &EncodedRow(encoded.unwrap_or_default()))?;
        if head.is_none() {
            self.record_gap(place)?;
        }
        let history = &mut timeline.history;
        history.top = history.top.max(mark);
        if history.newest_snapshot != Some(mark) {
            history.sweep_from(mark);
        }
        if let Some(head) = &head {
            self.count_row(history, place, Change::Hold, head)?;
        }
        self.put_timeline(&timeline)?;
        Ok(head)
    }

    pub(super) fn put_row(&mut self, (bucket, key): Place<'_>, mark: Mark, row: &EncodedRow) -> Result<(), MetaError> {
        self.overlay.put(self.keys.row(bucket, key.as_bytes(), mark), row)?;
        self.overlay.put(self.keys.row_index(bucket, mark, key.as_bytes()), &Flag)
    }

    pub(super) fn delete_row(&mut self, (bucket, key): Place<'_>, mark: Mark) {
        self.overlay.delete(self.keys.row(bucket, key.as_bytes(), mark));
        self.overlay.delete(self.keys.row_index(bucket, mark, key.as_bytes()));
    }

    /// Releases the version of a deleted row.
    pub(super) fn release_row(
        &mut self,
        history: &mut History,
        place: Place<'_>,
        head: &VersionHead,
    ) -> Result<(), MetaError> {
        self.count_row(history, place, Change::Release, head)?;
        self.release_content(&head.body, head.annotations)
    }

    /// Adjusts usage for a saved version. It counts toward quotas with its bytes, but not as an object.
    fn count_row(
        &mut self,
        history: &mut History,
        place: Place<'_>,
        change: Change,
        head: &VersionHead,
    ) -> Result<(), MetaError> {
        let Amount { objects, bytes } = held(head);
        let adjust = if change == Change::Hold { increase } else { decrease };
        adjust(&mut history.objects, objects);
        adjust(&mut history.bytes, bytes);
        self.count_holding(place, change, Holding::row(head))
    }

    /// Applies `HistoryCommand::Purge`. Rows go oldest first, and the last one that a command reaches stays as a row of
    /// absence if there is a later version, so that no earlier mark falls through to that.
    pub(super) fn purge_key(&mut self, place: Place<'_>, limit: u32) -> Applied<Outcome> {
        check_key(place.1)?;
        let mut timeline = self.timeline(place.0)?;
        let limit = limit.clamp(1, MAX_PURGED);
        // The first row may be the one that the previous command left.
        let rows = self.overlay.scan(&self.keys.rows_to(place.0, place.1.as_bytes()), limit as usize + 2)?;
        let (mut taken, mut last, mut more) = (0, None, false);
        for (examined, (raw, value)) in (0..).zip(rows) {
            if taken == limit || examined > limit {
                more = true;
                break;
            }
            let mark = row_mark(&raw).ok_or_else(|| MetaError::corrupt("history row", &raw))?;
            self.delete_row(place, mark);
            self.release_last_tags(place, mark, None)?;
            self.move_gap(place, mark, None)?;
            if let Row(Some(head)) = stored::decode::<Row<VersionHead>>(&value, &raw)? {
                self.release_row(&mut timeline.history, place, &head)?;
                taken += 1;
            }
            last = Some(mark);
        }
        let exists = self.overlay.contains(&self.key_of(place))?;
        if let Some(mark) = last {
            if more || exists {
                self.put_row(place, mark, &EncodedRow::default())?;
            }
            self.put_timeline(&timeline)?;
        }
        if !more && exists {
            // Otherwise the marks since the key's last change would still show it, and save it again when it changes.
            self.save_before_replacing(place, false)?;
        }
        Ok(Outcome::Progress { taken, more })
    }
}
