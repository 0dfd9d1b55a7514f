//! A difference between the two sides, with the command that removes it.

use cairn_gateway_admin_types::replication::{Divergence, DivergenceRemedy, ReplicaDifference};
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_api::meta::replication::{ReplicationChange, ReplicationConflict};

#[derive(Clone, Copy)]
pub(super) enum ReplicaFix {
    Resend(ReplicationChange),
    /// Holds the lineage of the target's version, if it has one.
    Supersede(Option<Lineage>),
}

pub(super) struct ReplicaFinding<'a> {
    pub(super) key: &'a str,
    /// The source's version; `None` if the source lacks the key.
    pub(super) original: Option<&'a VersionRecord>,
    /// Whether the finding holds only while `original` is the key's newest version.
    pub(super) only_if_newest: bool,
    pub(super) kind: Divergence,
    pub(super) detail: &'static str,
    pub(super) fix: ReplicaFix,
    pub(super) remedy: DivergenceRemedy,
}

impl<'a> ReplicaFinding<'a> {
    pub(super) fn missing_at_target(key: &'a str, original: &'a VersionRecord) -> Self {
        let (detail, change) = match original.is_delete_marker() {
            true => ("the target lacks this delete marker", ReplicationChange::DeleteMarker),
            false => ("the target lacks this version", ReplicationChange::Version),
        };
        Self { kind: Divergence::Missing, ..Self::stale_at_target(key, original, change, detail) }
    }

    pub(super) fn stale_at_target(
        key: &'a str,
        original: &'a VersionRecord,
        change: ReplicationChange,
        detail: &'static str,
    ) -> Self {
        let kind = Divergence::Changed;
        let fix = ReplicaFix::Resend(change);
        Self {
            key,
            original: Some(original),
            only_if_newest: false,
            kind,
            detail,
            fix,
            remedy: DivergenceRemedy::Resend,
        }
    }

    /// The target's state of the key is later than `original`, the source's newest version.
    pub(super) fn target_ahead(key: &'a str, original: Option<&'a VersionRecord>, fix: ReplicaFix) -> Self {
        let (kind, detail) = match original {
            Some(_) => (Divergence::Newer, "changed at the target after this version"),
            None => (Divergence::Extra, "only the target has this key"),
        };
        Self { key, original, only_if_newest: true, kind, detail, fix, remedy: DivergenceRemedy::Overwrite }
    }

    pub(super) fn to_conflict(&self, target_lineage: Option<Lineage>) -> ReplicationConflict {
        ReplicationConflict {
            key: self.key.to_owned(),
            version: self.original.map(|original| original.version),
            theirs: target_lineage,
        }
    }

    pub(super) fn to_difference(&self) -> ReplicaDifference {
        ReplicaDifference {
            kind: self.kind,
            key: self.key.to_owned(),
            version: self
                .original
                .map(|original| if original.null { "null".to_owned() } else { original.version.to_string() }),
            detail: self.detail.to_owned(),
            remedy: self.remedy,
        }
    }
}
