//! The data directories of a node: inspects and locks them, and assigns identities to new ones.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::StartError;
use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_api::cluster::report::OLD_COPY;
use cairn_storage_base::types::{
    ClusterId, ClusterMap, DiskId, DiskState, GroupId, Incarnation, Level, Levels, NodeId, ROOT_GROUP, ReplicaId,
};
use cairn_storage_base::{ballast, durable, runtime};
use rustix::fs::FlockOperation;

use super::ballot::Ballot;
use super::identity::{self, Found, Founder, Identity, Sibling};
use super::peers::SavedState;
use super::recovery::Recovery;

/// The lock file that gives one process exclusive use of a directory.
pub const LOCK_FILE: &str = "lock";
const NO_DIRECTORY: &str = "the directory does not exist";
const EMPTY: &str = "it is empty; is it mounted?";

/// A data directory, locked by this process until this value is dropped.
#[derive(Debug)]
pub struct Directory {
    pub path: PathBuf,
    pub identity: Identity,
    /// Held only for its lock.
    _lock: File,
}

impl Directory {
    /// Removes all but the current incarnation from the disk's identity. What other nodes remember of the earlier
    /// incarnations does not apply to the disk's new metadata.
    ///
    /// # Errors
    /// The identity cannot be written.
    pub fn begin_anew(&mut self) -> std::io::Result<()> {
        let lives = self.identity.lives.split_off(self.identity.lives.len().saturating_sub(1));
        self.identity.lives = lives;
        self.identity.write(&self.path)
    }
}

/// A configured data directory that cannot be used, with the reason.
#[derive(Debug)]
pub struct Absent {
    pub path: PathBuf,
    pub reason: String,
    pub kind: FailureKind,
}

/// The data directories of a node: the usable ones, which are locked, and the unusable ones.
#[derive(Debug)]
pub struct Claim {
    pub present: Vec<Directory>,
    pub absent: Vec<Absent>,
    /// Whether this node has yet to form the cluster, or to finish an interrupted formation. All directories are then
    /// present.
    pub forming: bool,
}

/// What a node does at startup if all its data directories are new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Founding {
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
pub fn survey(paths: &[PathBuf]) -> Result<Option<ClusterId>, StartError> {
    let seen = Inspection::of_paths(paths)?;
    Ok(seen.disks().next().map(|identity| identity.cluster))
}

/// Inspects and locks the directories, and assigns identities to new ones: at a first start, when a directory is added,
/// or when an empty one replaces a lost disk. Blocks on the file system.
///
/// # Errors
/// See [`StartError`]. If a directory is rejected, nothing but lock files has been written.
pub fn claim(paths: &[PathBuf], founding: Founding) -> Result<Claim, StartError> {
    claim_for_failures(paths, founding, 1)
}

/// Like [`claim`]. If a cluster is formed, its Raft groups get the voters to survive `failures` lost disks, or one on
/// each disk if there are too few.
///
/// # Errors
/// See [`claim`].
pub fn claim_for_failures(paths: &[PathBuf], founding: Founding, failures: u8) -> Result<Claim, StartError> {
    if paths.is_empty() {
        return Err(StartError::NoDirectory);
    }
    refuse_same_path(paths)?;
    // Inspect first without locks, so that rejected directories stay untouched, and again later under the locks.
    let seen = Inspection::of_paths(paths)?;
    if seen.is_formed() { open(paths, &seen) } else { form(paths, &seen, founding, failures) }
}

/// Returns the size in bytes of the file system that holds the directory, or would hold it once created.
pub fn capacity(path: &Path) -> Option<u64> {
    resolved(path).ancestors().find_map(|path| Some(runtime::file_system(path).ok()?.capacity_bytes))
}

fn refuse_same_path(paths: &[PathBuf]) -> Result<(), StartError> {
    let mut real: Vec<PathBuf> = Vec::new();
    for path in paths {
        let resolved = resolved(path);
        if real.contains(&resolved) {
            return Err(StartError::GivenTwice(path.clone()));
        }
        real.push(resolved);
    }
    Ok(())
}

/// Returns the path with symbolic links resolved. A path that does not exist is only made absolute.
pub fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.to_owned())
}

/// Whether a file system is mounted at the path, that is, whether the path is on another device than its parent.
fn is_mounted(path: &Path) -> bool {
    let device = |path: &Path| runtime::device(path).ok();
    let path = resolved(path);
    path.parent().is_some_and(|parent| device(&path).is_some() && device(&path) != device(parent))
}

fn sibling(disk: DiskId, path: &Path) -> Sibling {
    Sibling { disk, path: resolved(path), mounted: is_mounted(path) }
}

/// What was found at each data directory's path. All identities in it belong to one cluster, and no disk appears twice.
struct Inspection(Vec<Found>);

impl Inspection {
    fn of_paths(paths: &[PathBuf]) -> Result<Self, StartError> {
        let found = paths.iter().map(|path| identity::inspect(path)).collect::<Result<Vec<_>, _>>()?;
        let seen = Self(found);
        let mut known: Vec<(&Path, &Identity)> = Vec::new();
        for (path, identity) in seen.identities(paths) {
            if let Some((other, first)) = known.first()
                && first.cluster != identity.cluster
            {
                let (path, other) = (path.to_owned(), other.to_path_buf());
                let (found, expected) = (identity.cluster, first.cluster);
                return Err(StartError::OtherCluster { path, found, other, expected });
            }
            if let Some((other, _)) = known.iter().find(|(_, other)| other.disk == identity.disk) {
                let (path, other) = (path.to_owned(), other.to_path_buf());
                return Err(StartError::SameDisk { path, other, disk: identity.disk });
            }
            known.push((path, identity));
        }
        if let Some(newest) = seen.newest() {
            // Accept a disk moved from another node. Also accept one that the node's other disks no longer list while
            // the cluster map still does: only the root group or a recovery removes a disk.
            let map = SavedState::load(paths).map(|kept| kept.map).unwrap_or_default();
            let lost = Recovery::load(paths).map(|recovery| recovery.lost).unwrap_or_default();
            let is_in_use = |disk| map.disk(disk).is_some() && !is_removed(&map, disk);
            let left_out = |Identity { node, disk, .. }: &Identity| {
                *node == newest.node && (lost.contains(disk) || !newest.has_sibling(*disk) && !is_in_use(*disk))
            };
            if let Some((path, _)) = known.iter().find(|(_, identity)| left_out(identity)) {
                return Err(StartError::LeftOut(path.to_path_buf()));
            }
        }
        Ok(seen)
    }

    /// Returns the most recently written identity of the node that owns most of the disks.
    fn newest(&self) -> Option<&Identity> {
        let of_node = |node: NodeId| self.disks().filter(|identity| identity.node == node).count();
        self.disks().max_by_key(|identity| (of_node(identity.node), identity.node, identity.life().incarnation))
    }

    fn identities<'a>(&'a self, paths: &'a [PathBuf]) -> impl Iterator<Item = (&'a Path, &'a Identity)> {
        paths.iter().zip(&self.0).filter_map(|(path, found)| match found {
            Found::Disk(identity) => Some((path.as_path(), &**identity)),
            _ => None,
        })
    }

    fn disks(&self) -> impl Iterator<Item = &Identity> {
        self.0.iter().filter_map(|found| match found {
            Found::Disk(identity) => Some(&**identity),
            _ => None,
        })
    }

    fn is_formed(&self) -> bool {
        self.disks().any(|identity| identity.formed)
    }
}

/// What startup does with one data directory.
enum Plan {
    Absent(DiskFailure),
    Open,
    /// Create a new disk with this id.
    Make(DiskId),
}

/// Locks and takes over the directories of an existing cluster: opens the usable disks and creates new ones.
fn open(paths: &[PathBuf], seen: &Inspection) -> Result<Claim, StartError> {
    let Some(mut newest) = seen.newest().cloned() else { return Err(StartError::NoDirectory) };
    follow_shifted_disks(&mut newest.siblings, paths, seen)?;
    let mut siblings = newest.siblings.clone();
    let (map, remembered) = SavedState::load(paths).map(|kept| (kept.map, kept.places)).unwrap_or_default();
    // The disks that were last seen at a path and are in none of the directories now, the most recent last.
    let missing_at = |path: &Path| -> Vec<&Sibling> {
        let path = resolved(path);
        let is_missing = |sibling: &&Sibling| seen.disks().all(|identity| identity.disk != sibling.disk);
        newest.siblings.iter().filter(|sibling| sibling.path == path).filter(is_missing).collect()
    };
    let vacant = paths.iter().zip(&seen.0).filter(|(_, found)| matches!(found, Found::Empty | Found::Missing));
    let vacant: Vec<DiskId> = vacant.flat_map(|(path, _)| missing_at(path)).map(|sibling| sibling.disk).collect();
    let may_replace = has_majorities_without(&vacant, &map, &newest.founders);
    let is_old = |identity: &Identity| {
        remembered.iter().any(|place| place.disk == identity.disk && !place.life.was_lived(&identity.lives))
    };
    let mut plans = Vec::with_capacity(paths.len());
    for (path, found) in paths.iter().zip(&seen.0) {
        let plan = match found {
            Found::Disk(identity) => match &identity.superseded {
                Some(why) => Plan::Absent(FailureKind::StaleCopy.because(why)),
                None if is_old(identity) => Plan::Absent(FailureKind::StaleCopy.because(OLD_COPY)),
                None => Plan::Open,
            },
            Found::Unreadable(reason) => Plan::Absent(DiskFailure::of_system(reason)),
            Found::Missing | Found::Empty => match missing_at(path).last() {
                Some(_) if matches!(found, Found::Missing) => Plan::Absent(FailureKind::Missing.because(NO_DIRECTORY)),
                Some(last) if last.mounted && !is_mounted(path) => {
                    Plan::Absent(FailureKind::Missing.because("its file system is no longer mounted"))
                }
                Some(_) if !may_replace => Plan::Absent(FailureKind::Missing.because(EMPTY)),
                // The old disk stays in the node's list of disks, because its volume may only be mounted late. See
                // `node::replace` in the storage crate.
                Some(last) => {
                    tracing::warn!(path = %path.display(), old = %last.disk, "an empty directory becomes a new disk");
                    Plan::Make(DiskId::random())
                }
                None => Plan::Make(DiskId::random()),
            },
        };
        plans.push(plan);
    }

    // Update the list of the node's disks.
    for ((path, found), plan) in paths.iter().zip(&seen.0).zip(&plans) {
        let disk = match (found, plan) {
            (Found::Disk(identity), _) => identity.disk,
            (_, Plan::Make(disk)) => *disk,
            _ => continue,
        };
        siblings.retain(|sibling| sibling.disk != disk);
        siblings.push(sibling(disk, path));
    }
    let incarnation = seen.disks().map(|identity| identity.life().incarnation).max().unwrap_or(0).saturating_add(1);
    let levels = seen.disks().map(|identity| identity.levels).fold(newest.levels, Levels::merge);
    let identity = Identity { lives: Vec::new(), superseded: None, formed: true, siblings, levels, ..newest };

    let mut claim = Claim { present: Vec::new(), absent: Vec::new(), forming: false };
    for ((path, found), plan) in paths.iter().zip(&seen.0).zip(plans) {
        let opened = match (plan, found) {
            (Plan::Absent(reason), _) => Err(reason),
            (Plan::Make(disk), _) => {
                let lives = Incarnation::begin(&[], incarnation);
                create_disk(path, &Identity { disk, lives, ..identity.clone() })
            }
            (Plan::Open, Found::Disk(before)) => {
                let lives = Incarnation::begin(&before.lives, incarnation);
                let (disk, founders) = (before.disk, before.founders.clone());
                let now = Identity { disk, founders, lives, ..identity.clone() };
                open_disk(path, before, now)?
            }
            (Plan::Open, _) => Err(FailureKind::Unknown.because("the directory changed while it was being opened")),
        };
        match opened {
            Ok(directory) => claim.present.push(directory),
            Err(DiskFailure { kind, why }) => claim.absent.push(Absent { path: path.clone(), reason: why, kind }),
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
fn follow_shifted_disks(siblings: &mut Vec<Sibling>, paths: &[PathBuf], seen: &Inspection) -> Result<(), StartError> {
    let (mut displaced, mut vacated) = (Vec::new(), Vec::new());
    for (path, found) in paths.iter().zip(&seen.0) {
        let place = resolved(path);
        let Some(last) = siblings.iter().rfind(|sibling| sibling.path == place) else { continue };
        match (found, seen.identities(paths).find(|(_, identity)| identity.disk == last.disk)) {
            (Found::Disk(_), None) => displaced.push(last.disk),
            (Found::Empty | Found::Missing, Some((now_at, _))) => vacated.push((last.clone(), now_at)),
            _ => {}
        }
    }
    for (place, now_at) in vacated {
        if let Some(disk) = displaced.pop() {
            siblings.retain(|sibling| sibling.disk != disk);
            siblings.push(Sibling { disk, ..place });
        } else if place.mounted && !is_mounted(&place.path) {
            let message = format!(
                "its disk is now at {}, and nothing is mounted here; mount a file system, or start without this directory",
                now_at.display()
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
fn has_majorities_without(disks: &[DiskId], map: &ClusterMap, founders: &[Founder]) -> bool {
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
fn create_disk(path: &Path, identity: &Identity) -> Result<Directory, DiskFailure> {
    let made = durable::create_dir(path).map_err(|error| StartError::io(path, &error)).and_then(|()| {
        let lock = lock(path)?;
        match identity::inspect(path)? {
            Found::Empty => {}
            _ => return Err(StartError::Locked(path.to_owned())),
        }
        identity.write(path).map_err(|error| StartError::io(path, &error))?;
        Ok(Directory { path: path.to_owned(), identity: identity.clone(), _lock: lock })
    });
    made.map_err(DiskFailure::of_system)
}

/// Locks and takes over a directory that was absent at startup or disappeared since, if it holds one of this node's
/// disks. `taken` lists the disks in use. Blocks on the file system.
///
/// # Errors
/// Why the directory cannot be used. Nothing was changed, unless writing the new incarnation failed.
pub fn reclaim(path: &Path, cluster: ClusterId, node: NodeId, taken: &[DiskId]) -> Result<Directory, DiskFailure> {
    let identity = match identity::inspect(path).map_err(DiskFailure::of_system)? {
        Found::Disk(identity) => identity,
        Found::Missing => return Err(FailureKind::Missing.because(NO_DIRECTORY)),
        Found::Empty => return Err(FailureKind::Missing.because(EMPTY)),
        Found::Unreadable(reason) => return Err(DiskFailure::of_system(reason)),
    };
    if identity.cluster != cluster || identity.node != node {
        return Err(FailureKind::Missing.because("the directory belongs to another cluster or node"));
    }
    if let Some(why) = &identity.superseded {
        return Err(FailureKind::StaleCopy.because(why));
    }
    if taken.contains(&identity.disk) {
        return Err(FailureKind::Missing.because(format!("disk {} is in use already", identity.disk)));
    }
    let lives = Incarnation::begin(&identity.lives, 0);
    let now = Identity { lives, formed: true, ..(*identity).clone() };
    open_disk(path, &identity, now).map_err(DiskFailure::of_system)?
}

/// Like [`reclaim`].
///
/// # Errors
/// Only the text of the failure.
pub fn rejoin(path: &Path, cluster: ClusterId, node: NodeId, taken: &[DiskId]) -> Result<Directory, String> {
    reclaim(path, cluster, node, taken).map_err(|failure| failure.why)
}

/// Free space needed to write an identity file, including file system overhead, in bytes.
const IDENTITY_SPACE: u64 = 1 << 20;

/// Locks a disk's directory, checks that its identity is still `seen`, and replaces that with `now`. The inner error
/// means that only this disk is unusable; the outer error aborts the node's start.
fn open_disk(path: &Path, seen: &Identity, now: Identity) -> Result<Result<Directory, DiskFailure>, StartError> {
    let lock = match lock(path) {
        Ok(lock) => lock,
        Err(StartError::Directory { message, .. }) => return Ok(Err(DiskFailure::of_system(message))),
        Err(refused) => return Err(refused),
    };
    match identity::inspect(path)? {
        Found::Disk(identity) if *identity == *seen => {}
        _ => return Err(StartError::Locked(path.to_owned())),
    }
    // If this fails, the write reports the cause.
    let _ = ballast::release_if_short(path, 2 * IDENTITY_SPACE);
    Ok(match now.write(path) {
        Ok(()) => Ok(Directory { path: path.to_owned(), identity: now, _lock: lock }),
        Err(error) => Err(DiskFailure::of_system(error)),
    })
}

/// Locks and takes over the directories for a node's first start, or resumes an interrupted first start.
fn form(paths: &[PathBuf], seen: &Inspection, founding: Founding, failures: u8) -> Result<Claim, StartError> {
    for (path, found) in paths.iter().zip(&seen.0) {
        if let Found::Unreadable(reason) = found {
            return Err(StartError::Directory { path: path.clone(), message: reason.clone() });
        }
    }
    let begun = seen.disks().next();
    if let Some(begun) = begun.filter(|begun| begun.siblings.len() != paths.len()) {
        return Err(StartError::FormationCutOff { expected: begun.siblings.len(), given: paths.len() });
    }
    let mut locks = Vec::with_capacity(paths.len());
    for path in paths {
        durable::create_dir(path).map_err(|error| StartError::io(path, &error))?;
        locks.push(lock(path)?);
    }
    let template = begun.cloned().unwrap_or_else(|| found(paths, founding, 2 * usize::from(failures) + 1));
    let unused = template.siblings.iter().map(|sibling| sibling.disk);
    let unused: Vec<DiskId> = unused.filter(|id| seen.disks().all(|disk| disk.disk != *id)).collect();
    let mut unused = unused.into_iter();
    let mut present = Vec::with_capacity(paths.len());
    for ((path, found), lock) in paths.iter().zip(&seen.0).zip(locks) {
        let identity = match (identity::inspect(path)?, found) {
            (Found::Disk(identity), Found::Disk(before)) if identity == *before => *identity,
            (Found::Empty, Found::Empty | Found::Missing) => {
                let Some(disk) = unused.next() else { return Err(StartError::Locked(path.clone())) };
                let identity = Identity { disk, ..template.clone() };
                identity.write(path).map_err(|error| StartError::io(path, &error))?;
                identity
            }
            // Another process got there first.
            _ => return Err(StartError::Locked(path.clone())),
        };
        present.push(Directory { path: path.clone(), identity, _lock: lock });
    }
    // The node has a cluster, so its ballot is obsolete.
    for path in paths {
        Ballot::forget(path).map_err(|error| StartError::io(path, &error))?;
    }
    // A joining node is complete at this point: it registers with the cluster once it runs.
    Ok(Claim { forming: present.iter().any(|directory| !directory.identity.formed), present, absent: Vec::new() })
}

/// Creates the identity of a new node, including the initial voters if it forms a cluster.
fn found(paths: &[PathBuf], founding: Founding, max_voters: usize) -> Identity {
    let siblings: Vec<Sibling> = paths.iter().map(|path| sibling(DiskId::random(), path)).collect();
    let voters = |groups: u32| {
        (ROOT_GROUP.0..=groups)
            .flat_map(|group| siblings.iter().take(max_voters).map(move |sibling| (GroupId(group), sibling.disk)))
            .zip(1..)
            .map(|((group, disk), replica)| Founder { group, replica: ReplicaId(replica), disk })
            .collect()
    };
    let (cluster, formed, founders, level) = match founding {
        Founding::Cluster { groups } => (ClusterId::random(), false, voters(groups), Level::NEWEST),
        // The node adopts its cluster's level before it starts a replica.
        Founding::Node(cluster) => (cluster, true, Vec::new(), Level::V1),
    };
    Identity {
        cluster,
        disk: siblings.first().map(|sibling| sibling.disk).unwrap_or_default(),
        // Small enough for a JSON number, large enough to be unique without coordination.
        node: NodeId(rand::random::<u64>() >> 12),
        lives: Incarnation::begin(&[], 1),
        superseded: None,
        formed,
        siblings,
        founders,
        levels: Levels::at(level),
    }
}

/// Locks a data directory against other processes, until the returned file is closed.
///
/// # Errors
/// [`StartError::Locked`], or the lock file cannot be opened.
pub fn lock(directory: &Path) -> Result<File, StartError> {
    let path = directory.join(LOCK_FILE);
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(|error| StartError::io(&path, &error))?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(StartError::Locked(directory.to_owned())),
        Err(error) => Err(StartError::io(&path, &error.into())),
    }
}
