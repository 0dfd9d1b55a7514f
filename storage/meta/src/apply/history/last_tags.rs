//! Keeps the tags that an object had when it was deleted or replaced, so that a Deny by tag goes on protecting its past
//! states. Rows do not have them if no live mark lies between the tagging and the deletion. Needs cluster level 5.
//!
//! A record has the key and the mark of a row, and is swept or purged with that row. The records at or after a mark apply
//! to it. The first alone is not enough, because an object can be restored or copied onto itself, and tagged again.

use bytes::Bytes;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::record::{Label, VersionRecord};
use cairn_storage_base::types::Level;

use crate::apply::Applier;
use crate::apply::objects::Place;
use crate::error::MetaError;
use crate::history::timeline::Timeline;
use crate::overlay::Read;
use crate::schema::history::{Mark, row_mark};
use crate::stored;
use crate::stored::history::{LastTags, Row};

/// The most tag sets in a record. Beyond that it keeps the oldest ones, which later writes cannot displace, and the newest.
const MAX_TAG_SETS: usize = 8;

impl Applier<'_> {
    /// Records the tags of a current version that is about to be removed or replaced. Its row must have been saved.
    pub(in crate::apply) fn save_last_tags(&mut self, place: Place<'_>) -> Result<(), MetaError> {
        let (bucket, key) = (place.0, place.1.as_bytes());
        let mut timeline = Timeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
        timeline.advance();
        let Some(live) = timeline.newest_live() else { return Ok(()) };
        if self.level()? < Level::V5 {
            return Ok(());
        }
        let Some(record) = self.overlay.load::<VersionRecord>(&self.key_of(place))? else { return Ok(()) };
        if !self.has_new_tags(place, &record)? {
            return Ok(());
        }
        let rows = self.keys.rows_to(bucket, key).starting_at(self.keys.row(bucket, key, live).bytes);
        let Some((raw, _)) = self.overlay.scan(&rows, 1)?.pop() else { return Ok(()) };
        let mark = row_mark(&raw).ok_or_else(|| MetaError::corrupt("history row", &raw))?;
        self.add_last_tags(place, mark, vec![record.attributes.label(Label::Tags).cloned()])
    }

    fn add_last_tags(
        &mut self,
        (bucket, key): Place<'_>,
        mark: Mark,
        new: Vec<Option<Bytes>>,
    ) -> Result<(), MetaError> {
        let slot = self.keys.last_tags(bucket, key.as_bytes(), mark);
        let mut all = self.overlay.load::<LastTags>(&slot)?.map(|LastTags(all)| all).unwrap_or_default();
        for tags in new {
            if !all.contains(&tags) {
                all.truncate(MAX_TAG_SETS - 1);
                all.push(tags);
            }
        }
        self.overlay.put(slot, &LastTags(all))
    }

    /// Whether a version's tags were changed in place, or it has tags that the key's oldest saved version lacks.
    fn has_new_tags(&self, (bucket, key): Place<'_>, record: &VersionRecord) -> Result<bool, MetaError> {
        // The removal of all tags counts too, because a Deny may match the absence of a tag.
        if Lineage::of(record).tags.is_change() {
            return Ok(true);
        }
        let Some(tags) = record.attributes.label(Label::Tags) else { return Ok(false) };
        // The first row may be from before the key existed.
        let rows = self.overlay.scan(&self.keys.rows_to(bucket, key.as_bytes()), 2)?;
        for (raw, value) in &rows {
            if let Row(Some(oldest)) = stored::decode::<Row<VersionRecord>>(value, raw)? {
                return Ok(oldest.attributes.label(Label::Tags) != Some(tags));
            }
        }
        Ok(rows.len() > 1)
    }

    /// Removes the record of the row at `mark`. The preceding `snapshot`, if any, gets its tags.
    pub(super) fn release_last_tags(
        &mut self,
        (bucket, key): Place<'_>,
        mark: Mark,
        snapshot: Option<Mark>,
    ) -> Result<(), MetaError> {
        let slot = self.keys.last_tags(bucket, key.as_bytes(), mark);
        let Some(tags) = self.overlay.load::<LastTags>(&slot)? else { return Ok(()) };
        self.overlay.delete(slot);
        snapshot.map_or(Ok(()), |snapshot| self.add_last_tags((bucket, key), snapshot, tags.0))
    }
}
