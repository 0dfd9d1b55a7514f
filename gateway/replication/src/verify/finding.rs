//! A difference between the two sides, with the command that removes it.

use cairn_gateway_admin_types::replication::{Divergence, Remedy, ReplicaDifference};
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_api::meta::replication::{Change, Conflict};

#[derive(Clone, Copy)]
pub(super) enum Fix {
    Resend(Change),
    /// Holds the lineage of the target's version, if it has one.
    Supersede(Option<Lineage>),
}

pub(super) struct Finding<'a> {
    pub(super) key: &'a str,
    /// The source's version; `None` if the source lacks the key.
    pub(super) own: Option<&'a VersionRecord>,
    /// Whether the finding holds only while `own` is the key's newest version.
    pub(super) is_of_newest: bool,
    pub(super) kind: Divergence,
    pub(super) detail: &'static str,
    pub(super) fix: Fix,
    pub(super) remedy: Remedy,
}

impl<'a> Finding<'a> {
    pub(super) fn missing(key: &'a str, own: &'a VersionRecord) -> Self {
        let (detail, change) = match own.is_delete_marker() {
            true => ("the target lacks this delete marker", Change::DeleteMarker),
            false => ("the target lacks this version", Change::Version),
        };
        Self { kind: Divergence::Missing, ..Self::changed(key, own, change, detail) }
    }

    pub(super) fn changed(key: &'a str, own: &'a VersionRecord, change: Change, detail: &'static str) -> Self {
        let (kind, fix) = (Divergence::Changed, Fix::Resend(change));
        Self { key, own: Some(own), is_of_newest: false, kind, detail, fix, remedy: Remedy::Resend }
    }

    /// The target's state of the key is later than `own`, the source's newest version.
    pub(super) fn ahead(key: &'a str, own: Option<&'a VersionRecord>, fix: Fix) -> Self {
        let (kind, detail) = match own {
            Some(_) => (Divergence::Newer, "changed at the target after this version"),
            None => (Divergence::Extra, "only the target has this key"),
        };
        Self { key, own, is_of_newest: true, kind, detail, fix, remedy: Remedy::Overwrite }
    }

    pub(super) fn conflict(&self, theirs: Option<Lineage>) -> Conflict {
        Conflict { key: self.key.to_owned(), version: self.own.map(|own| own.version), theirs }
    }

    pub(super) fn render(&self) -> ReplicaDifference {
        ReplicaDifference {
            kind: self.kind,
            key: self.key.to_owned(),
            version: self.own.map(|own| if own.null { "null".to_owned() } else { own.version.to_string() }),
            detail: self.detail.to_owned(),
            remedy: self.remedy,
        }
    }
}
