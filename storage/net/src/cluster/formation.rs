//! Recognizes a cluster that was formed by mistake: by a member of another cluster that lost its directories and has no
//! `--join`.
//!
//! Only a *provisional* cluster can be a mistake. That is a node which formed a cluster alone, until a second node joins
//! or a day passes without a claim to its address. Every other cluster is *established*, and no outsider can stop it.

use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::report::AddressConflict;
use cairn_storage_base::types::{ClusterId, DiskId, NodeId, ROOT_GROUP, UnixMillis};
use cairn_storage_base::{durable, text_file};
use serde::{Deserialize, Serialize};

use crate::wire::RoutingView;

/// The file that holds the [`FormationRecord`]. Earlier releases ignore names that start like the identity file's.
const FORMATION_FILE: &str = "cairn.json.formation";
const FORMATION_FORMAT_VERSION: u32 = 1;

/// A node's own assessment of its cluster. It travels as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FormationStatus {
    Established,
    /// Established by `cairn restore`, possibly in place of a cluster that still runs.
    Restored,
    Provisional,
    /// Another cluster claims the address of a provisional one, which therefore refuses writes.
    Mistaken(AddressConflict),
    /// The node's release, or the one that formed its cluster, makes no such assessment.
    Unknown,
}

impl FormationStatus {
    pub fn is_established(&self) -> bool {
        matches!(self, Self::Established | Self::Restored)
    }
}

/// The stored part of a [`FormationStatus`]. A greater record supersedes a lesser one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FormationRecord {
    ProvisionalUntil(UnixMillis),
    Established,
    Restored,
}

#[derive(Serialize, Deserialize)]
struct FormationFile {
    format: u32,
    cluster: String,
    record: FormationRecord,
}

impl FormationRecord {
    /// Stands for a missing or unreadable record, as in the directories of an earlier release.
    pub const MISSING: Self = Self::ProvisionalUntil(0);

    /// Returns the newest record of `cluster`. Blocks on the file system.
    pub fn load(directories: &[PathBuf], cluster: ClusterId) -> Self {
        let read = |directory: &PathBuf| {
            let file: FormationFile =
                serde_json::from_str(&text_file::read(&directory.join(FORMATION_FILE)).ok()?).ok()?;
            (file.format == FORMATION_FORMAT_VERSION && file.cluster == cluster.to_string()).then_some(file.record)
        };
        directories.iter().filter_map(read).max().unwrap_or(Self::MISSING)
    }

    /// Writes the record durably. Blocks on the file system.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(self, directory: &Path, cluster: ClusterId) -> std::io::Result<()> {
        let bytes = serde_json::to_vec(&FormationFile {
            format: FORMATION_FORMAT_VERSION,
            cluster: cluster.to_string(),
            record: self,
        })?;
        durable::write_atomic(&directory.join(FORMATION_FILE), &bytes, durable::PRIVATE_MODE)
    }
}

/// Another cluster's claim to the address of a one-node cluster.
#[derive(Debug, Clone)]
pub struct AddressClaim {
    pub conflict: AddressConflict,
    /// Whether the claimant works without that member. Otherwise it may be the remains of an abandoned cluster.
    pub has_majority: bool,
}

impl AddressClaim {
    /// Returns the claim that `view`, received from `caller`, makes on the node of `cluster` at `address`.
    pub fn from_view(cluster: ClusterId, address: &str, caller: &str, view: &RoutingView) -> Option<Self> {
        let map = &view.map;
        if map.cluster == cluster || map.nodes.len() < 2 {
            return None;
        }
        let expected = map.nodes.iter().find(|node| node.address == address)?.id;
        let conflict = AddressConflict { cluster: map.cluster, caller: caller.to_owned(), expected };
        Some(Self { conflict, has_majority: has_root_majority(view, Some(expected)) })
    }
}

/// Whether most voters of the root group are up, not counting those on the node `excluded_node`.
pub fn has_root_majority(view: &RoutingView, excluded_node: Option<NodeId>) -> bool {
    let is_up =
        |id: DiskId| view.up.contains(&id) && view.map.disk(id).is_some_and(|disk| Some(disk.node) != excluded_node);
    let Some(root) = view.map.group(ROOT_GROUP) else { return false };
    2 * root.replicas.iter().filter(|(_, disk)| is_up(*disk)).count() > root.replicas.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_record_of_the_own_cluster_and_a_known_format_is_loaded() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let paths = directories.each_ref().map(|directory| directory.path().to_owned());
        let own = ClusterId([1; 16]);
        FormationRecord::ProvisionalUntil(7).save(&paths[0], own).unwrap();
        FormationRecord::Established.save(&paths[1], own).unwrap();
        assert_eq!(FormationRecord::load(&paths, own), FormationRecord::Established);
        assert_eq!(FormationRecord::load(&paths, ClusterId([2; 16])), FormationRecord::MISSING);

        let newer = format!(r#"{{"format":2,"cluster":"{own}","record":"established"}}"#);
        durable::write_atomic(&paths[1].join(FORMATION_FILE), newer.as_bytes(), durable::PRIVATE_MODE).unwrap();
        assert_eq!(FormationRecord::load(&paths, own), FormationRecord::ProvisionalUntil(7));
    }
}
