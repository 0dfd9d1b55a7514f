//! Keeps the tags that an object had when it was deleted or replaced, so that a Deny by tag goes on protecting its past
//! states. Rows do not have them if no live mark lies between the tagging and the deletion. Needs cluster level 5.
//!
//! A record has the key and the mark of a row, and is swept or purged with that row. As with rows, the first record at
//! or after a mark applies to it, so later writes to the key cannot displace it.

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
        if self.overlay.scan(&self.keys.last_tags_from(bucket, key, mark), 1)?.is_empty() {
            let tags = LastTags(record.attributes.label(Label::Tags).cloned());
            self.overlay.put(self.keys.last_tags(bucket, key, mark), &tags)?;
        }
        Ok(())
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

    /// Removes the record of the row at `mark`. The preceding `snapshot`, if any, gets it unless it has its own.
    pub(super) fn release_last_tags(
        &mut self,
        (bucket, key): Place<'_>,
        mark: Mark,
        snapshot: Option<Mark>,
    ) -> Result<(), MetaError> {
        let slot = self.keys.last_tags(bucket, key.as_bytes(), mark);
        let Some(tags) = self.overlay.load::<LastTags>(&slot)? else { return Ok(()) };
        self.overlay.delete(slot);
        match snapshot.map(|snapshot| self.keys.last_tags(bucket, key.as_bytes(), snapshot)) {
            Some(slot) if !self.overlay.contains(&slot)? => self.overlay.put(slot, &tags),
            _ => Ok(()),
        }
    }
}
