//! Maintains the lineage of versions: a key's stamps grow with its version ids, and every change of tags or legal hold
//! gets a later revision. Below cluster level 5, no lineage is stored.

use cairn_storage_api::meta::lineage::{Arrival, Lineage, Provenance, Revision, Stamp};
use cairn_storage_api::meta::record::{VersionRecord, Versioning};
use cairn_storage_base::types::{BucketId, Level, UnixMillis};

use super::Applier;
use crate::error::MetaError;
use crate::order::{KeyVersions, Position};
use crate::overlay::Overlay;

/// The metadata that can change after a version is written, and that is replicated.
#[derive(Clone, Copy)]
pub(super) enum Field {
    Tags,
    LegalHold,
    Retention,
}

impl<'a> Applier<'a> {
    pub(super) fn keeps_lineage(&self) -> Result<bool, MetaError> {
        Ok(self.level()? >= Level::V5)
    }

    pub(super) fn versions_of<'s>(&'s self, (bucket, key): (BucketId, &'s str)) -> KeyVersions<'s, Overlay<'a>> {
        KeyVersions { state: &self.overlay, keys: &self.keys, bucket, key }
    }

    /// Returns where an arriving version belongs.
    pub(super) fn position_of(
        &self,
        place: (BucketId, &str),
        versioning: Versioning,
        arrival: &Arrival,
    ) -> Result<Position, MetaError> {
        let lineage = arrival.lineage.filter(|_| versioning == Versioning::Enabled);
        lineage.map_or(Ok(Position::Newest), |lineage| self.versions_of(place).position(&lineage))
    }

    /// Gives a new version the time and the lineage of its original.
    pub(super) fn adopt(&self, record: &mut VersionRecord, arrival: &Arrival) {
        record.modified_ms = arrival.modified_ms.min(self.timestamp_ms);
        if let Some(lineage) = arrival.lineage {
            // The revisions must describe the values that are stored here, whatever the sender left out.
            let tags = Revision::of_tags(lineage.tags.time_ms(), &record.attributes);
            let legal_hold = Revision::of_legal_hold(lineage.legal_hold.time_ms(), &record.attributes);
            Lineage { tags, legal_hold, ..lineage }.store(record);
        }
    }

    /// Makes sure that the stamp of a version that is about to become the newest is the latest of its key. It is not if
    /// the key's newest version came from a clock that is ahead.
    pub(super) fn order_as_newest(
        &self,
        place: (BucketId, &str),
        versioning: Versioning,
        record: &mut VersionRecord,
    ) -> Result<(), MetaError> {
        if versioning == Versioning::Unversioned || !self.keeps_lineage()? {
            return Ok(());
        }
        let Some((_, newest)) = self.versions_of(place).newest()? else { return Ok(()) };
        let (own, covered) = (Lineage::of(record), Lineage::of(&newest).stamp);
        if own.stamp <= covered {
            Lineage { stamp: Stamp { time_ms: covered.time_ms.saturating_add(1), ..own.stamp }, ..own }.store(record);
        }
        Ok(())
    }

    /// Records that `field` of a version has just changed: here, or at another site at `changed_ms`.
    pub(super) fn revise(&self, record: &mut VersionRecord, field: Field, changed_ms: Option<UnixMillis>) {
        let mut lineage = Lineage::of(record);
        let after = |old: Revision| changed_ms.unwrap_or(self.timestamp_ms.max(old.time_ms().saturating_add(1)));
        match field {
            Field::Tags => lineage.tags = Revision::of_tags(after(lineage.tags), &record.attributes),
            Field::LegalHold => {
                lineage.legal_hold = Revision::of_legal_hold(after(lineage.legal_hold), &record.attributes);
            }
            Field::Retention => lineage.retention_changed = true,
        }
        lineage.store(record);
    }
}

/// Turns a version into a new one of this site that directly follows `stamp`. Its id and content stay.
pub(super) fn restamp(record: &mut VersionRecord, stamp: Stamp, provenance: Provenance) {
    let own = Lineage::of(record);
    record.attributes.clear_replication();
    Lineage { stamp: stamp.successor(own.stamp.digest), site: None, provenance, ..own }.store(record);
}
