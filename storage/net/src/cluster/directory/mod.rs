//! The data directories of a node: inspects and locks them, and assigns identities to new ones.

mod first_start;

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::StartError;
use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_api::cluster::report::STALE_COPY_MESSAGE;
use cairn_storage_base::types::{
    ClusterId, ClusterMap, DiskId, DiskState, GroupId, Incarnation, NodeId, UpgradeLevels,
};
use cairn_storage_base::{ballast, durable, runtime};
use rustix::fs::FlockOperation;

use self::first_start::lock_dirs_and_write_new_identities;
use super::identity::{self, DirectoryContents, DiskIdentity, FoundingVoter, SiblingDisk};
use super::peers::SavedClusterState;
use super::recovery::RecoveryRecord;

/// The lock file that gives one process exclusive use of a directory.
pub const LOCK_FILE: &str = "lock";
const NO_DIRECTORY_REASON: &str = "the directory does not exist";
const EMPTY_DIRECTORY_REASON: &str = "it is empty; is it mounted?";

/// A data directory, locked by this process until this value is dropped.
#[derive(Debug)]
pub struct LockedDirectory {
    pub path: PathBuf,
    pub identity: DiskIdentity,
    /// Held only for its lock.
    _lock: File,
}

impl LockedDirectory {
    /// Removes all but the current incarnation from the disk's identity. What other nodes remember of the earlier
    /// incarnations does not apply to the disk's new metadata.
    ///
    /// # Errors
    /// The identity cannot be written.
    pub fn save_only_current_incarnation(&mut self) -> std::io::Result<()> {
        let lives = self.identity.lives.split_off(self.identity.lives.len().saturating_sub(1));
        self.identity.lives = lives;
        self.identity.write(&self.path)
    }
}

/// A configured data directory that cannot be used, with the reason.
#[derive(Debug)]
pub struct AbsentDirectory {
    pub path: PathBuf,
    pub reason: String,
    pub kind: DiskFailureKind,
}

/// The data directories of a node: the usable ones, which are locked, and the unusable ones.
#[derive(Debug)]
pub struct ClaimedDirectories {
    pub present: Vec<LockedDirectory>,
    pub absent: Vec<AbsentDirectory>,
    /// Whether this node has yet to form the cluster, or to finish an interrupted formation. All directories are then
    /// present.
    pub forming: bool,
}

/// What a node does at startup if all its data directories are new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstStartMode {
    /// Form a cluster with this many metadata groups besides the root group.
    Cluster { groups: u32 },
    /// Join this cluster as a new node.
    Node(ClusterId),
}

/// Returns the cluster that the directories belong to, if any. A cluster that this node only began to form counts,
/// because no other node will finish forming it. Writes nothing.
///
/// # Errors
/// One of the directories must not be used; see [`StartError`].
pub fn find_cluster_id(paths: &[PathBuf]) -> Result<Option<ClusterId>, StartError> {
    let inspection = DirectoryInspection::inspect_and_reject_conflicts(paths)?;
    Ok(inspection.disk_identities().next().map(|identity| identity.cluster))
}

/// Inspects and locks the directories, and assigns identities to new ones: at a first start, when a directory is added,
/// or when an empty one replaces a lost disk. Blocks on the file system.
///
/// # Errors
/// See [`StartError`]. If a directory is rejected, nothing but lock files has been written.
pub fn claim_directories(paths: &[PathBuf], mode: FirstStartMode) -> Result<ClaimedDirectories, StartError> {
    claim_with_failure_tolerance(paths, mode, 1)
}

/// Like [`claim_directories`]. If a cluster is formed, its Raft groups get the voters to survive `failures` lost disks, or one on
/// each disk if there are too few.
///
/// # Errors
/// See [`claim_directories`].
pub fn claim_with_failure_tolerance(
    paths: &[PathBuf],
    mode: FirstStartMode,
    failures: u8,
) -> Result<ClaimedDirectories, StartError> {
    if paths.is_empty() {
        return Err(StartError::NoDirectory);
    }
    reject_duplicate_paths(paths)?;
    // Inspect first without locks, so that rejected directories stay untouched, and again later under the locks.
    let inspection = DirectoryInspection::inspect_and_reject_conflicts(paths)?;
    if inspection.is_formed() {
        claim_dirs_of_formed_cluster(paths, &inspection)
    } else {
        lock_dirs_and_write_new_identities(paths, &inspection, mode, failures)
    }
}

/// Returns the size in bytes of the file system that holds the directory, or would hold it once created.
pub fn file_system_capacity(path: &Path) -> Option<u64> {
    resolve_path(path).ancestors().find_map(|path| Some(runtime::file_system_space(path).ok()?.capacity_bytes))
}

fn reject_duplicate_paths(paths: &[PathBuf]) -> Result<(), StartError> {
    let mut resolved_paths: Vec<PathBuf> = Vec::new();
    for path in paths {
        let resolved = resolve_path(path);
        if resolved_paths.contains(&resolved) {
            return Err(StartError::GivenTwice(path.clone()));
        }
        resolved_paths.push(resolved);
    }
    Ok(())
}

/// Returns the path with symbolic links resolved. A path that does not exist is only made absolute.
pub fn resolve_path(path: &Path) -> PathBuf {
    path.canonicalize().or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.to_owned())
}

/// Whether a file system is mounted at the path, that is, whether the path is on another device than its parent.
fn is_mount_point(path: &Path) -> bool {
    let device = |path: &Path| runtime::device_number(path).ok();
    let path = resolve_path(path);
    path.parent().is_some_and(|parent| device(&path).is_some() && device(&path) != device(parent))
}

fn sibling_at(disk: DiskId, path: &Path) -> SiblingDisk {
    SiblingDisk { disk, path: resolve_path(path), mounted: is_mount_point(path) }
}

/// What was found at each data directory's path. All identities in it belong to one cluster, and no disk appears twice.
struct DirectoryInspection(Vec<DirectoryContents>);

impl DirectoryInspection {
    fn inspect_and_reject_conflicts(paths: &[PathBuf]) -> Result<Self, StartError> {
        let found = paths.iter().map(|path| identity::inspect_directory(path)).collect::<Result<Vec<_>, _>>()?;
        let inspection = Self(found);
        let mut known: Vec<(&Path, &DiskIdentity)> = Vec::new();
        for (path, identity) in inspection.identities_with_paths(paths) {
            if let Some((other, first)) = known.first()
                && first.cluster != identity.cluster
            {
                let path = path.to_owned();
                let other = other.to_path_buf();
                let found = identity.cluster;
                let expected = first.cluster;
                return Err(StartError::OtherCluster { path, found, other, expected });
            }
            if let Some((other, _)) = known.iter().find(|(_, other)| other.disk == identity.disk) {
                let path = path.to_owned();
                let other = other.to_path_buf();
                return Err(StartError::SameDisk { path, other, disk: identity.disk });
            }
            known.push((path, identity));
        }
        if let Some(newest) = inspection.newest_identity() {
            // Accept a disk moved from another node. Also accept one that the node's other disks no longer list while
            // the cluster map still does: only the root group or a recovery removes a disk.
            let map = SavedClusterState::load(paths).map(|saved| saved.map).unwrap_or_default();
            let lost = RecoveryRecord::load(paths).map(|recovery| recovery.lost).unwrap_or_default();
            let is_in_use = |disk| map.disk(disk).is_some() && !is_removed(&map, disk);
            let is_left_out = |DiskIdentity { node, disk, .. }: &DiskIdentity| {
                *node == newest.node && (lost.contains(disk) || !newest.has_sibling(*disk) && !is_in_use(*disk))
            };
            if let Some((path, _)) = known.iter().find(|(_, identity)| is_left_out(identity)) {
                return Err(StartError::LeftOut(path.to_path_buf()));
            }
        }
        Ok(inspection)
    }

    /// Returns the most recently written identity of the node that owns most of the disks.
    fn newest_identity(&self) -> Option<&DiskIdentity> {
        let count_disks_of = |node: NodeId| self.disk_identities().filter(|identity| identity.node == node).count();
        self.disk_identities().max_by_key(|identity| {
            (count_disks_of(identity.node), identity.node, identity.current_incarnation().incarnation)
        })
    }

    fn identities_with_paths<'a>(&'a self, paths: &'a [PathBuf]) -> impl Iterator<Item = (&'a Path, &'a DiskIdentity)> {
        paths.iter().zip(&self.0).filter_map(|(path, contents)| match contents {
            DirectoryContents::Disk(identity) => Some((path.as_path(), &**identity)),
            _ => None,
        })
    }

    fn disk_identities(&self) -> impl Iterator<Item = &DiskIdentity> {
        self.0.iter().filter_map(|contents| match contents {
            DirectoryContents::Disk(identity) => Some(&**identity),
            _ => None,
        })
    }

    fn is_formed(&self) -> bool {
        self.disk_identities().any(|identity| identity.formed)
    }
}

/// What startup does with one data directory.
enum DirectoryPlan {
    Absent(DiskFailure),
    Open,
    /// Create a new disk with this id.
    Create(DiskId),
}

/// Locks and takes over the directories of an existing cluster: opens the usable disks and creates new ones.
fn claim_dirs_of_formed_cluster(
    paths: &[PathBuf],
    inspection: &DirectoryInspection,
) -> Result<ClaimedDirectories, StartError> {
    let Some(mut newest) = inspection.newest_identity().cloned() else { return Err(StartError::NoDirectory) };
    remap_shifted_disks(&mut newest.siblings, paths, inspection)?;
    let mut siblings = newest.siblings.clone();
    let (map, saved_places) = SavedClusterState::load(paths).map(|saved| (saved.map, saved.places)).unwrap_or_default();
    // The disks that were last seen at a path and are in none of the directories now, the most recent last.
    let missing_at = |path: &Path| -> Vec<&SiblingDisk> {
        let path = resolve_path(path);
        let is_missing =
            |sibling: &&SiblingDisk| inspection.disk_identities().all(|identity| identity.disk != sibling.disk);
        newest.siblings.iter().filter(|sibling| sibling.path == path).filter(is_missing).collect()
    };
    let vacant = paths
        .iter()
        .zip(&inspection.0)
        .filter(|(_, contents)| matches!(contents, DirectoryContents::Empty | DirectoryContents::Missing));
    let vacant: Vec<DiskId> = vacant.flat_map(|(path, _)| missing_at(path)).map(|sibling| sibling.disk).collect();
    let may_replace = has_majorities_without(&vacant, &map, &newest.founders);
    let is_stale_copy = |identity: &DiskIdentity| {
        saved_places.iter().any(|place| place.disk == identity.disk && !place.life.is_in_history(&identity.lives))
    };
    let mut plans = Vec::with_capacity(paths.len());
    for (path, contents) in paths.iter().zip(&inspection.0) {
        let plan = match contents {
            DirectoryContents::Disk(identity) => match &identity.superseded {
                Some(why) => DirectoryPlan::Absent(DiskFailureKind::StaleCopy.with_reason(why)),
                None if is_stale_copy(identity) => {
                    DirectoryPlan::Absent(DiskFailureKind::StaleCopy.with_reason(STALE_COPY_MESSAGE))
                }
                None => DirectoryPlan::Open,
            },
            DirectoryContents::Unreadable(reason) => DirectoryPlan::Absent(DiskFailure::from_system_error(reason)),
            DirectoryContents::Missing | DirectoryContents::Empty => match missing_at(path).last() {
                Some(_) if matches!(contents, DirectoryContents::Missing) => {
                    DirectoryPlan::Absent(DiskFailureKind::Missing.with_reason(NO_DIRECTORY_REASON))
                }
                Some(last) if last.mounted && !is_mount_point(path) => {
                    DirectoryPlan::Absent(DiskFailureKind::Missing.with_reason("its file system is no longer mounted"))
                }
                Some(_) if !may_replace => {
                    DirectoryPlan::Absent(DiskFailureKind::Missing.with_reason(EMPTY_DIRECTORY_REASON))
                }
                // The old disk stays in the node's list of disks, because its volume may only be mounted late. See
                // `node::replace` in the storage crate.
                Some(last) => {
                    tracing::warn!(path = %path.display(), old = %last.disk, "an empty directory becomes a new disk");
                    DirectoryPlan::Create(DiskId::random())
                }
                None => DirectoryPlan::Create(DiskId::random()),
            },
        };
        plans.push(plan);
    }

    // Update the list of the node's disks.
    for ((path, contents), plan) in paths.iter().zip(&inspection.0).zip(&plans) {
        let disk = match (contents, plan) {
            (DirectoryContents::Disk(identity), _) => identity.disk,
            (_, DirectoryPlan::Create(disk)) => *disk,
            _ => continue,
        };
        siblings.retain(|sibling| sibling.disk != disk);
        siblings.push(sibling_at(disk, path));
    }
    let incarnation = inspection
        .disk_identities()
        .map(|identity| identity.current_incarnation().incarnation)
        .max()
        .unwrap_or(0)
        .saturating_add(1);
    let levels =
        inspection.disk_identities().map(|identity| identity.levels).fold(newest.levels, UpgradeLevels::max_of_each);
    let identity = DiskIdentity { lives: Vec::new(), superseded: None, formed: true, siblings, levels, ..newest };

    let mut claim = ClaimedDirectories { present: Vec::new(), absent: Vec::new(), forming: false };
    for ((path, contents), plan) in paths.iter().zip(&inspection.0).zip(plans) {
        let opened = match (plan, contents) {
            (DirectoryPlan::Absent(reason), _) => Err(reason),
            (DirectoryPlan::Create(disk), _) => {
                let lives = Incarnation::history_with_new_incarnation(&[], incarnation);
                lock_empty_dir_and_write_identity(path, &DiskIdentity { disk, lives, ..identity.clone() })
            }
            (DirectoryPlan::Open, DirectoryContents::Disk(previous)) => {
                let lives = Incarnation::history_with_new_incarnation(&previous.lives, incarnation);
                let disk = previous.disk;
                let founders = previous.founders.clone();
                let updated = DiskIdentity { disk, founders, lives, ..identity.clone() };
                lock_dir_and_replace_identity(path, previous, updated)?
            }
            (DirectoryPlan::Open, _) => {
                Err(DiskFailureKind::Unknown.with_reason("the directory changed while it was being opened"))
            }
        };
        match opened {
            Ok(directory) => claim.present.push(directory),
            Err(DiskFailure { kind, why }) => {
                claim.absent.push(AbsentDirectory { path: path.clone(), reason: why, kind })
            }
        }
    }
    if claim.present.is_empty() {
        let reasons: Vec<_> = claim.absent.iter().map(|absent| absent.reason.as_str()).collect();
        return Err(StartError::NoDisk(reasons.join("; ")));
    }
    Ok(claim)
}

/// Handles disks that have moved into the places of missing ones, as when device names shift after a disk dies. Each
/// missing disk is from now on expected at a path that was vacated, so that a bare mount point is not taken for a new
/// directory, at this start or a later one.
fn remap_shifted_disks(
    siblings: &mut Vec<SiblingDisk>,
    paths: &[PathBuf],
    inspection: &DirectoryInspection,
) -> Result<(), StartError> {
    let mut displaced = Vec::new();
    let mut vacated = Vec::new();
    for (path, contents) in paths.iter().zip(&inspection.0) {
        let place = resolve_path(path);
        let Some(last) = siblings.iter().rfind(|sibling| sibling.path == place) else { continue };
        match (contents, inspection.identities_with_paths(paths).find(|(_, identity)| identity.disk == last.disk)) {
            (DirectoryContents::Disk(_), None) => displaced.push(last.disk),
            (DirectoryContents::Empty | DirectoryContents::Missing, Some((current_path, _))) => {
                vacated.push((last.clone(), current_path))
            }
            _ => {}
        }
    }
    for (place, current_path) in vacated {
        if let Some(disk) = displaced.pop() {
            siblings.retain(|sibling| sibling.disk != disk);
            siblings.push(SiblingDisk { disk, ..place });
        } else if place.mounted && !is_mount_point(&place.path) {
            let message = format!(
                "its disk is now at {}, and nothing is mounted here; mount a file system, or start without this directory",
                current_path.display()
            );
            return Err(StartError::Directory { path: place.path, message });
        }
    }
    Ok(())
}

fn is_removed(map: &ClusterMap, disk: DiskId) -> bool {
    map.disk(disk).is_some_and(|entry| entry.state == DiskState::Removed)
}

/// Whether every Raft group has a majority of voters without `disks`, according to the last known cluster map, or else
/// to the initial voters in `founders`. If not, the cluster cannot agree to replace these disks, so their directories
/// are left untouched until the volumes return.
fn has_majorities_without(disks: &[DiskId], map: &ClusterMap, founders: &[FoundingVoter]) -> bool {
    let mut voters: Vec<(GroupId, DiskId)> =
        map.groups.iter().flat_map(|group| group.replicas.iter().map(|(_, disk)| (group.id, *disk))).collect();
    if voters.is_empty() {
        voters.extend(founders.iter().map(|founder| (founder.group, founder.disk)));
    }
    voters.sort_unstable();
    voters
        .chunk_by(|left, right| left.0 == right.0)
        .all(|group| 2 * group.iter().filter(|(_, disk)| !disks.contains(disk)).count() > group.len())
}

/// Turns an empty directory into a disk: locks it and writes `identity` to it.
fn lock_empty_dir_and_write_identity(path: &Path, identity: &DiskIdentity) -> Result<LockedDirectory, DiskFailure> {
    let created = durable::create_dir(path).map_err(|error| StartError::from_io(path, &error)).and_then(|()| {
        let lock = lock_directory(path)?;
        match identity::inspect_directory(path)? {
            DirectoryContents::Empty => {}
            _ => return Err(StartError::Locked(path.to_owned())),
        }
        identity.write(path).map_err(|error| StartError::from_io(path, &error))?;
        Ok(LockedDirectory { path: path.to_owned(), identity: identity.clone(), _lock: lock })
    });
    created.map_err(DiskFailure::from_system_error)
}

/// Locks and takes over a directory that was absent at startup or disappeared since, if it holds one of this node's
/// disks. `disks_in_use` lists the disks in use. Blocks on the file system.
///
/// # Errors
/// Why the directory cannot be used. Nothing was changed, unless writing the new incarnation failed.
pub fn relock_and_start_new_incarnation(
    path: &Path,
    cluster: ClusterId,
    node: NodeId,
    disks_in_use: &[DiskId],
) -> Result<LockedDirectory, DiskFailure> {
    let identity = match identity::inspect_directory(path).map_err(DiskFailure::from_system_error)? {
        DirectoryContents::Disk(identity) => identity,
        DirectoryContents::Missing => return Err(DiskFailureKind::Missing.with_reason(NO_DIRECTORY_REASON)),
        DirectoryContents::Empty => return Err(DiskFailureKind::Missing.with_reason(EMPTY_DIRECTORY_REASON)),
        DirectoryContents::Unreadable(reason) => return Err(DiskFailure::from_system_error(reason)),
    };
    if identity.cluster != cluster || identity.node != node {
        return Err(DiskFailureKind::Missing.with_reason("the directory belongs to another cluster or node"));
    }
    if let Some(why) = &identity.superseded {
        return Err(DiskFailureKind::StaleCopy.with_reason(why));
    }
    if disks_in_use.contains(&identity.disk) {
        return Err(DiskFailureKind::Missing.with_reason(format!("disk {} is in use already", identity.disk)));
    }
    let lives = Incarnation::history_with_new_incarnation(&identity.lives, 0);
    let updated = DiskIdentity { lives, formed: true, ..(*identity).clone() };
    lock_dir_and_replace_identity(path, &identity, updated).map_err(DiskFailure::from_system_error)?
}

/// Like [`relock_and_start_new_incarnation`].
///
/// # Errors
/// Only the text of the failure.
pub fn rejoin_directory(
    path: &Path,
    cluster: ClusterId,
    node: NodeId,
    disks_in_use: &[DiskId],
) -> Result<LockedDirectory, String> {
    relock_and_start_new_incarnation(path, cluster, node, disks_in_use).map_err(|failure| failure.why)
}

/// Free space needed to write an identity file, including file system overhead, in bytes.
const IDENTITY_SPACE_BYTES: u64 = 1 << 20;

/// Locks a disk's directory, checks that its identity is still `expected`, and replaces that with `updated`. The inner error
/// means that only this disk is unusable; the outer error aborts the node's start.
fn lock_dir_and_replace_identity(
    path: &Path,
    expected: &DiskIdentity,
    updated: DiskIdentity,
) -> Result<Result<LockedDirectory, DiskFailure>, StartError> {
    let lock = match lock_directory(path) {
        Ok(lock) => lock,
        Err(StartError::Directory { message, .. }) => return Ok(Err(DiskFailure::from_system_error(message))),
        Err(fatal) => return Err(fatal),
    };
    match identity::inspect_directory(path)? {
        DirectoryContents::Disk(identity) if *identity == *expected => {}
        _ => return Err(StartError::Locked(path.to_owned())),
    }
    // If this fails, the write reports the cause.
    let _ = ballast::delete_ballast_if_space_short(path, 2 * IDENTITY_SPACE_BYTES);
    Ok(match updated.write(path) {
        Ok(()) => Ok(LockedDirectory { path: path.to_owned(), identity: updated, _lock: lock }),
        Err(error) => Err(DiskFailure::from_system_error(error)),
    })
}

/// Locks a data directory against other processes, until the returned file is closed.
///
/// # Errors
/// [`StartError::Locked`], or the lock file cannot be opened.
pub fn lock_directory(directory: &Path) -> Result<File, StartError> {
    let path = directory.join(LOCK_FILE);
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(|error| StartError::from_io(&path, &error))?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(StartError::Locked(directory.to_owned())),
        Err(error) => Err(StartError::from_io(&path, &error.into())),
    }
}
