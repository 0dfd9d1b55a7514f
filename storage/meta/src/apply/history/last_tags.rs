//! Keeps the tags that an object had when it was deleted or replaced, so that a Deny by tag goes on protecting its past
//! states. Rows do not have them if no live mark lies between the tagging and the deletion. Needs cluster level 5.
//!
//! A record has the key and the mark of a row, and is swept or purged with that row. The records at or after a mark apply
//! to it. The first alone is not enough, because an object can be restored or copied onto itself, and tagged again.

use bytes::Bytes;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord};
use cairn_storage_base::types::ClusterLevel;

use crate::apply::CommandApplier;
use crate::error::MetaError;
use crate::history::timeline::BucketTimeline;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::history::{HistoryMark, parse_row_mark};
use crate::stored;
use crate::stored::history::{HistoryRow, LastTags};

/// The most tag sets in a record. Beyond that it keeps the oldest ones, which later writes cannot displace, and the newest.
const MAX_TAG_SETS: usize = 8;

impl CommandApplier<'_> {
    /// Records the tags of a current version that is about to be removed or replaced. Its row must have been saved.
    pub(in crate::apply) fn save_last_tags_if_changed(&mut self, object: ObjectRef<'_>) -> Result<(), MetaError> {
        let bucket = object.bucket;
        let key = object.key.as_bytes();
        let mut timeline = BucketTimeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
        timeline.advance_clock();
        let Some(live_mark) = timeline.newest_live_mark() else { return Ok(()) };
        if self.committed_level()? < ClusterLevel::V5 {
            return Ok(());
        }
        let Some(record) = self.overlay.load::<VersionRecord>(&self.current_version_key(object))? else {
            return Ok(());
        };
        if !self.has_new_tags(object, &record)? {
            return Ok(());
        }
        let rows = self.keys.rows_for_key(bucket, key).starting_at(self.keys.history_row(bucket, key, live_mark).bytes);
        let Some((raw, _)) = self.overlay.scan(&rows, 1)?.pop() else { return Ok(()) };
        let mark = parse_row_mark(&raw).ok_or_else(|| MetaError::corrupt("history row", &raw))?;
        self.add_last_tags(object, mark, vec![record.attributes.label(VersionLabel::Tags).cloned()])
    }

    fn add_last_tags(
        &mut self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        mark: HistoryMark,
        new_sets: Vec<Option<Bytes>>,
    ) -> Result<(), MetaError> {
        let db_key = self.keys.last_tags(bucket, key.as_bytes(), mark);
        let mut tag_sets =
            self.overlay.load::<LastTags>(&db_key)?.map(|LastTags(tag_sets)| tag_sets).unwrap_or_default();
        for tags in new_sets {
            if !tag_sets.contains(&tags) {
                tag_sets.truncate(MAX_TAG_SETS - 1);
                tag_sets.push(tags);
            }
        }
        self.overlay.put(db_key, &LastTags(tag_sets))
    }

    /// Whether a version's tags were changed in place, or it has tags that the key's oldest saved version lacks.
    fn has_new_tags(
        &self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        record: &VersionRecord,
    ) -> Result<bool, MetaError> {
        // The removal of all tags counts too, because a Deny may match the absence of a tag.
        if Lineage::from_record(record).tags.is_changed_since_write() {
            return Ok(true);
        }
        let Some(tags) = record.attributes.label(VersionLabel::Tags) else { return Ok(false) };
        // The first row may be from before the key existed.
        let rows = self.overlay.scan(&self.keys.rows_for_key(bucket, key.as_bytes()), 2)?;
        for (raw, value) in &rows {
            if let HistoryRow(Some(oldest)) = stored::decode::<HistoryRow<VersionRecord>>(value, raw)? {
                return Ok(oldest.attributes.label(VersionLabel::Tags) != Some(tags));
            }
        }
        Ok(rows.len() > 1)
    }

    /// Removes the record of the row at `mark`. The preceding `snapshot`, if any, gets its tags.
    pub(super) fn move_or_delete_last_tags(
        &mut self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        mark: HistoryMark,
        snapshot: Option<HistoryMark>,
    ) -> Result<(), MetaError> {
        let db_key = self.keys.last_tags(bucket, key.as_bytes(), mark);
        let Some(tags) = self.overlay.load::<LastTags>(&db_key)? else { return Ok(()) };
        self.overlay.delete(db_key);
        snapshot.map_or(Ok(()), |snapshot| self.add_last_tags(ObjectRef::new(bucket, key), snapshot, tags.0))
    }
}
