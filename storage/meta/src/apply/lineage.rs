//! Maintains the lineage of versions: a key's stamps grow with its version ids, and every change of tags or legal hold
//! gets a later revision. Below cluster level 5, no lineage is stored.

use cairn_storage_api::meta::lineage::{LabelRevision, Lineage, ReplicaArrival, StampProvenance, VersionStamp};
use cairn_storage_api::meta::record::{VersionRecord, Versioning};
use cairn_storage_base::types::{ClusterLevel, UnixMillis};

use super::CommandApplier;
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::order::{KeyVersions, VersionPosition};
use crate::overlay::WriteOverlay;

/// The metadata that can change after a version is written, and that is replicated.
#[derive(Clone, Copy)]
pub(super) enum ReplicatedField {
    Tags,
    LegalHold,
    Retention,
}

impl<'a> CommandApplier<'a> {
    pub(super) fn is_lineage_enabled(&self) -> Result<bool, MetaError> {
        Ok(self.committed_level()? >= ClusterLevel::V5)
    }

    pub(super) fn key_versions<'s>(
        &'s self,
        ObjectRef { bucket, key }: ObjectRef<'s>,
    ) -> KeyVersions<'s, WriteOverlay<'a>> {
        KeyVersions { reader: &self.overlay, keys: &self.keys, bucket, key }
    }

    /// Returns where an arriving version belongs.
    pub(super) fn find_arrival_position(
        &self,
        object: ObjectRef<'_>,
        versioning: Versioning,
        arrival: &ReplicaArrival,
    ) -> Result<VersionPosition, MetaError> {
        let lineage = arrival.lineage.filter(|_| versioning == Versioning::Enabled);
        lineage.map_or(Ok(VersionPosition::Newest), |lineage| {
            self.key_versions(object).find_existing_or_insert_position(&lineage)
        })
    }

    /// Gives a new version the time and the lineage of its original.
    pub(super) fn adopt_arrival_lineage(&self, record: &mut VersionRecord, arrival: &ReplicaArrival) {
        record.modified_ms = arrival.modified_ms.min(self.timestamp_ms);
        if let Some(lineage) = arrival.lineage {
            // The revisions must describe the values that are stored here, whatever the sender left out.
            let tags = LabelRevision::for_tags(lineage.tags.time_ms(), &record.attributes);
            let legal_hold = LabelRevision::for_legal_hold(lineage.legal_hold.time_ms(), &record.attributes);
            Lineage { tags, legal_hold, ..lineage }.set_as_label_on(record);
        }
    }

    /// Makes sure that the stamp of a version that is about to become the newest is the latest of its key. It is not if
    /// the key's newest version came from a clock that is ahead.
    pub(super) fn bump_stamp_past_newest_version(
        &self,
        object: ObjectRef<'_>,
        versioning: Versioning,
        record: &mut VersionRecord,
    ) -> Result<(), MetaError> {
        if versioning == Versioning::Unversioned || !self.is_lineage_enabled()? {
            return Ok(());
        }
        let Some((_, newest)) = self.key_versions(object).load_newest()? else { return Ok(()) };
        let lineage = Lineage::from_record(record);
        let covered_stamp = Lineage::from_record(&newest).stamp;
        if lineage.stamp <= covered_stamp {
            Lineage {
                stamp: VersionStamp { time_ms: covered_stamp.time_ms.saturating_add(1), ..lineage.stamp },
                ..lineage
            }
            .set_as_label_on(record);
        }
        Ok(())
    }

    /// Records that `field` of a version has just changed: here, or at another site at `changed_ms`.
    pub(super) fn stamp_field_change_in_lineage(
        &self,
        record: &mut VersionRecord,
        field: ReplicatedField,
        changed_ms: Option<UnixMillis>,
    ) {
        let mut lineage = Lineage::from_record(record);
        let next_time =
            |old: LabelRevision| changed_ms.unwrap_or(self.timestamp_ms.max(old.time_ms().saturating_add(1)));
        match field {
            ReplicatedField::Tags => {
                lineage.tags = LabelRevision::for_tags(next_time(lineage.tags), &record.attributes)
            }
            ReplicatedField::LegalHold => {
                lineage.legal_hold = LabelRevision::for_legal_hold(next_time(lineage.legal_hold), &record.attributes);
            }
            ReplicatedField::Retention => lineage.retention_changed = true,
        }
        lineage.set_as_label_on(record);
    }
}

/// Turns a version into a new one of this site that directly follows `stamp`. Its id and content stay.
pub(super) fn restamp_after(record: &mut VersionRecord, stamp: VersionStamp, provenance: StampProvenance) {
    let lineage = Lineage::from_record(record);
    record.attributes.clear_replication();
    Lineage { stamp: stamp.successor(lineage.stamp.digest), site: None, provenance, ..lineage }.set_as_label_on(record);
}
