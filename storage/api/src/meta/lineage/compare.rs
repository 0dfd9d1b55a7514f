//! Compares the versions that two sites have of one key. No I/O.

use std::collections::HashMap;

use cairn_storage_base::types::{UnixMillis, VersionId};

use super::{Lineage, Provenance, SiteId};
use crate::meta::record::{Label, Lock, Retention, VersionRecord};

/// A version or a delete marker, reduced for [`compare`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    pub lineage: Lineage,
    pub is_marker: bool,
    pub retention: Option<Retention>,
    /// Whether the target should have it. Ignored for the target's own versions.
    pub is_covered: bool,
}

impl Summary {
    /// Describes a version of the source, whose id is `site`. `is_covered` tells whether a rule selects it.
    pub fn of_source(record: &VersionRecord, site: SiteId, is_covered: bool, now_ms: UnixMillis) -> Self {
        let lineage = Lineage::of(record);
        let retention = Lock::decode(record.attributes.label(Label::Lock)).retention;
        Self {
            lineage: lineage.at(site),
            is_marker: record.is_delete_marker(),
            retention: lineage.shared_retention(retention).filter(|retention| retention.until_ms > now_ms),
            is_covered: is_covered && lineage.provenance != Provenance::Expiration,
        }
    }
}

/// One way in which the target differs from the source. The fields are indexes into their lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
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
pub fn compare(source: &[Summary], target: &[Summary], target_site: SiteId) -> Vec<Difference> {
    let mut by_id: HashMap<VersionId, Vec<usize>> = HashMap::new();
    for (index, copy) in target.iter().enumerate() {
        by_id.entry(copy.lineage.stamp.version).or_default().push(index);
    }
    let find = |own: &Summary| {
        let candidates = by_id.get(&own.lineage.stamp.version)?;
        candidates.iter().copied().find(|index| target[*index].lineage.is_same_version(&own.lineage))
    };
    let shows_object = |side: &[Summary]| side.first().is_some_and(|newest| !newest.is_marker);
    let is_visible = shows_object(source) || shows_object(target);
    let is_extra = match (source.first(), target.first()) {
        (Some(own), Some(theirs)) => find(own).map_or(theirs.lineage.stamp > own.lineage.stamp, |index| index > 0),
        (_, theirs) => theirs.is_some(),
    };

    let mut differences = Vec::from_iter((is_extra && is_visible).then_some(Difference::Extra));
    // If the target has deleted the newest version on purpose, an older one would take its place there.
    let is_purged = source.first().is_some_and(|own| own.lineage.site == Some(target_site) && find(own).is_none());
    let mut lacks_object = false;
    for (index, own) in source.iter().enumerate().rev().filter(|(_, own)| own.is_covered) {
        let decides_state = index == 0 && is_visible && !is_extra;
        match find(own) {
            Some(found) => {
                let copy = &target[found];
                let is_weaker = own.retention.is_some_and(|wanted| wanted.strengthen(copy.retention).is_some());
                let revisions =
                    [(own.lineage.tags, copy.lineage.tags), (own.lineage.legal_hold, copy.lineage.legal_hold)];
                if is_weaker || revisions.iter().any(|(ours, theirs)| ours.replaces(*theirs)) {
                    differences.push(Difference::Stale { source: index });
                }
                if revisions.iter().any(|(ours, theirs)| theirs.changes(*ours)) {
                    differences.push(Difference::ChangedAtTarget { source: index, target: found });
                }
            }
            None if is_purged || own.lineage.site == Some(target_site) => {
                differences.extend(decides_state.then_some(Difference::DeletedAtTarget));
            }
            None if !own.is_marker || lacks_object || decides_state => {
                lacks_object = true;
                differences.push(Difference::Missing { source: index });
            }
            None => {}
        }
    }
    differences
}
