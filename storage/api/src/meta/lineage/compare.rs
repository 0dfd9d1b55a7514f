//! Compares the versions that two sites have of one key. No I/O.

use std::collections::HashMap;

use cairn_storage_base::types::{UnixMillis, VersionId};

use super::{Lineage, SiteId, StampProvenance};
use crate::meta::record::{Retention, VersionLabel, VersionLock, VersionRecord};

/// A version or a delete marker, reduced for [`compare_versions`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LineageSummary {
    pub lineage: Lineage,
    pub is_marker: bool,
    pub retention: Option<Retention>,
    /// Whether the target should have it. Ignored for the target's own versions.
    pub is_covered: bool,
}

impl LineageSummary {
    /// Describes a version of the source, whose id is `site`. `is_covered` tells whether a rule selects it.
    pub fn from_source_version(record: &VersionRecord, site: SiteId, is_covered: bool, now_ms: UnixMillis) -> Self {
        let lineage = Lineage::from_record(record);
        let retention = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock)).retention;
        Self {
            lineage: lineage.with_default_site(site),
            is_marker: record.is_delete_marker(),
            retention: lineage.shared_retention(retention).filter(|retention| retention.until_ms > now_ms),
            is_covered: is_covered && lineage.provenance != StampProvenance::Expiration,
        }
    }
}

/// One way in which the target differs from the source. The fields are indexes into their lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineageDifference {
    /// The target lacks the version. `Resend` mends it.
    Missing { source: usize },
    /// The copy has older tags, an older legal hold or a weaker retention. `Resend` of the metadata mends it.
    Stale { source: usize },
    /// The copy's tags or legal hold changed later than the source's. `Supersede` of this version reverts that.
    ChangedAtTarget { source: usize, target: usize },
    /// The target's newest version covers the source's newest, or the source lacks the key. `Supersede` hides it.
    Extra,
    /// The source's newest version was written at the target, and then permanently deleted there. `Supersede` brings
    /// it back.
    DeletedAtTarget,
}

/// Compares all versions of a key, newest first in both lists. Noncurrent versions that only the target has are no
/// difference, and neither are delete markers that hide nothing.
pub fn compare_versions(
    source: &[LineageSummary],
    target: &[LineageSummary],
    target_site: SiteId,
) -> Vec<LineageDifference> {
    let mut by_id: HashMap<VersionId, Vec<usize>> = HashMap::new();
    for (index, copy) in target.iter().enumerate() {
        by_id.entry(copy.lineage.stamp.version).or_default().push(index);
    }
    let find_copy = |source_version: &LineageSummary| {
        let candidates = by_id.get(&source_version.lineage.stamp.version)?;
        candidates.iter().copied().find(|index| target[*index].lineage.is_same_version(&source_version.lineage))
    };
    let shows_object = |side: &[LineageSummary]| side.first().is_some_and(|newest| !newest.is_marker);
    let is_visible = shows_object(source) || shows_object(target);
    let is_extra = match (source.first(), target.first()) {
        (Some(source_version), Some(at_target)) => {
            find_copy(source_version).map_or(at_target.lineage.stamp > source_version.lineage.stamp, |index| index > 0)
        }
        (_, at_target) => at_target.is_some(),
    };

    let mut differences = Vec::from_iter((is_extra && is_visible).then_some(LineageDifference::Extra));
    // If the target has deleted the newest version on purpose, an older one would take its place there.
    let is_purged = source.first().is_some_and(|source_version| {
        source_version.lineage.site == Some(target_site) && find_copy(source_version).is_none()
    });
    let mut lacks_object = false;
    for (index, source_version) in
        source.iter().enumerate().rev().filter(|(_, source_version)| source_version.is_covered)
    {
        let decides_state = index == 0 && is_visible && !is_extra;
        match find_copy(source_version) {
            Some(target_index) => {
                let copy = &target[target_index];
                let is_weaker = source_version
                    .retention
                    .is_some_and(|required| required.strictest_if_copy_is_weaker(copy.retention).is_some());
                let revisions = [
                    (source_version.lineage.tags, copy.lineage.tags),
                    (source_version.lineage.legal_hold, copy.lineage.legal_hold),
                ];
                if is_weaker || revisions.iter().any(|(at_source, at_target)| at_source.supersedes(*at_target)) {
                    differences.push(LineageDifference::Stale { source: index });
                }
                if revisions.iter().any(|(at_source, at_target)| at_target.is_later_change_than(*at_source)) {
                    differences.push(LineageDifference::ChangedAtTarget { source: index, target: target_index });
                }
            }
            None if is_purged || source_version.lineage.site == Some(target_site) => {
                differences.extend(decides_state.then_some(LineageDifference::DeletedAtTarget));
            }
            None if !source_version.is_marker || lacks_object || decides_state => {
                lacks_object = true;
                differences.push(LineageDifference::Missing { source: index });
            }
            None => {}
        }
    }
    differences
}
