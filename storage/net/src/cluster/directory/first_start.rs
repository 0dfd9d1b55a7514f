//! A node's first start: creates its data directories and gives each an identity.

use std::path::PathBuf;

use cairn_storage_api::cluster::StartError;
use cairn_storage_base::durable;
use cairn_storage_base::types::{
    ClusterId, ClusterLevel, DiskId, GroupId, Incarnation, NodeId, ROOT_GROUP, ReplicaId, UpgradeLevels,
};

use super::{ClaimedDirectories, DirectoryInspection, FirstStartMode, LockedDirectory, lock_directory, sibling_at};
use crate::cluster::ballot::FormationBallot;
use crate::cluster::identity::{self, DirectoryContents, DiskIdentity, FoundingVoter, SiblingDisk};

/// Locks and takes over the directories for a node's first start, or resumes an interrupted first start.
pub(super) fn lock_dirs_and_write_new_identities(
    paths: &[PathBuf],
    inspection: &DirectoryInspection,
    mode: FirstStartMode,
    failures: u8,
) -> Result<ClaimedDirectories, StartError> {
    for (path, contents) in paths.iter().zip(&inspection.0) {
        if let DirectoryContents::Unreadable(reason) = contents {
            return Err(StartError::Directory { path: path.clone(), message: reason.clone() });
        }
    }
    let partial_identity = inspection.disk_identities().next();
    if let Some(partial_identity) =
        partial_identity.filter(|partial_identity| partial_identity.siblings.len() != paths.len())
    {
        return Err(StartError::FormationCutOff { expected: partial_identity.siblings.len(), given: paths.len() });
    }
    let mut locks = Vec::with_capacity(paths.len());
    for path in paths {
        durable::create_dir(path).map_err(|error| StartError::from_io(path, &error))?;
        locks.push(lock_directory(path)?);
    }
    let template =
        partial_identity.cloned().unwrap_or_else(|| new_node_identity(paths, mode, 2 * usize::from(failures) + 1));
    let unused = template.siblings.iter().map(|sibling| sibling.disk);
    let unused: Vec<DiskId> = unused.filter(|id| inspection.disk_identities().all(|disk| disk.disk != *id)).collect();
    let mut unused = unused.into_iter();
    let mut present = Vec::with_capacity(paths.len());
    for ((path, contents), lock) in paths.iter().zip(&inspection.0).zip(locks) {
        let identity = match (identity::inspect_directory(path)?, contents) {
            (DirectoryContents::Disk(identity), DirectoryContents::Disk(previous)) if identity == *previous => {
                *identity
            }
            (DirectoryContents::Empty, DirectoryContents::Empty | DirectoryContents::Missing) => {
                let Some(disk) = unused.next() else { return Err(StartError::Locked(path.clone())) };
                let identity = DiskIdentity { disk, ..template.clone() };
                identity.write(path).map_err(|error| StartError::from_io(path, &error))?;
                identity
            }
            // Another process got there first.
            _ => return Err(StartError::Locked(path.clone())),
        };
        present.push(LockedDirectory { path: path.clone(), identity, _lock: lock });
    }
    // The node has a cluster, so its ballot is obsolete.
    for path in paths {
        FormationBallot::remove_file(path).map_err(|error| StartError::from_io(path, &error))?;
    }
    // A joining node is complete at this point: it registers with the cluster once it runs.
    Ok(ClaimedDirectories {
        forming: present.iter().any(|directory| !directory.identity.formed),
        present,
        absent: Vec::new(),
    })
}

/// Creates the identity of a new node, including the initial voters if it forms a cluster.
fn new_node_identity(paths: &[PathBuf], mode: FirstStartMode, max_voters: usize) -> DiskIdentity {
    let siblings: Vec<SiblingDisk> = paths.iter().map(|path| sibling_at(DiskId::random(), path)).collect();
    let voters = |groups: u32| {
        (ROOT_GROUP.0..=groups)
            .flat_map(|group| siblings.iter().take(max_voters).map(move |sibling| (GroupId(group), sibling.disk)))
            .zip(1..)
            .map(|((group, disk), replica)| FoundingVoter { group, replica: ReplicaId(replica), disk })
            .collect()
    };
    let (cluster, formed, founders, level) = match mode {
        FirstStartMode::Cluster { groups } => (ClusterId::random(), false, voters(groups), ClusterLevel::NEWEST),
        // The node adopts its cluster's level before it starts a replica.
        FirstStartMode::Node(cluster) => (cluster, true, Vec::new(), ClusterLevel::V1),
    };
    DiskIdentity {
        cluster,
        disk: siblings.first().map(|sibling| sibling.disk).unwrap_or_default(),
        // Small enough for a JSON number, large enough to be unique without coordination.
        node: NodeId(rand::random::<u64>() >> 12),
        lives: Incarnation::history_with_new_incarnation(&[], 1),
        superseded: None,
        formed,
        siblings,
        founders,
        levels: UpgradeLevels::settled_at(level),
    }
}
