//! Ranks the holders of space, and words how to free it in the cluster's current state. No I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cairn_gateway_admin_types::usage::{SizeBound, SpaceHolder, SpaceKind};
use cairn_storage_api::cluster::diagnosis::{Facts, Problem};
use cairn_storage_api::cluster::space::{DiskSpace, Spaces};
use cairn_storage_api::meta::usage::{Measured, SpaceUsage};
use cairn_storage_base::types::{DiskState, Form, Level};

/// A holder is named as a cause unless another is more than this many times larger.
const MAX_RATIO: u64 = 4;
/// A disk's ballast and preallocated logs are not measured. Before other files are blamed, they are assumed to take as
/// many bytes as the reserve, within these bounds.
const MIN_OVERHEAD: u64 = 48 << 20;
const MAX_OVERHEAD: u64 = 128 << 20;

/// The sizes that the metadata groups and the disks have reported.
#[derive(Debug, Clone, Copy, Default)]
pub struct Measurement {
    pub usage: SpaceUsage,
    pub marked_chunks: Measured,
}

/// A file system with one or more disks or metadata directories. Sizes are in bytes.
#[derive(Default)]
struct FileSystem {
    used: u64,
    /// Chunks and metadata.
    own: u64,
    overhead: u64,
    is_nearly_full: bool,
}

impl FileSystem {
    fn add(&mut self, space: &DiskSpace, own: u64) {
        self.used = space.capacity.saturating_sub(space.free);
        self.own = self.own.saturating_add(own);
        self.overhead += space.reserve.clamp(MIN_OVERHEAD, MAX_OVERHEAD);
        self.is_nearly_full |= space.is_nearly_full();
    }

    fn other_files(&self) -> u64 {
        self.used.saturating_sub(self.own)
    }

    /// The other files that are unlikely to be Cairn's.
    fn foreign(&self) -> u64 {
        self.other_files().saturating_sub(self.overhead)
    }
}

/// The state of a cluster, as far as it decides how space can be freed.
pub struct Analysis<'a> {
    facts: Facts<'a>,
    collects_early: bool,
    is_backup_running: bool,
    /// The problem of the voters that keep early collection waiting.
    late_voters: Option<Problem>,
    file_systems: Vec<FileSystem>,
    chunk_bytes: u64,
    have_all_disks_reported: bool,
}

impl<'a> Analysis<'a> {
    pub fn new(facts: Facts<'a>, level: Level, is_backup_running: bool) -> Self {
        let spaces = Spaces::new(facts.overview, facts.reports);
        let (mut file_systems, mut have_all_disks_reported) = (BTreeMap::<_, FileSystem>::new(), true);
        for disk in facts.overview.map.disks.iter().filter(|disk| disk.state != DiskState::Removed) {
            let Some(space) = spaces.of(disk.id) else {
                have_all_disks_reported = false;
                continue;
            };
            let mut add =
                |to: &DiskSpace, own| file_systems.entry((disk.node, to.file_system)).or_default().add(to, own);
            if let Some(separate) = spaces.of_metadata(disk.id) {
                add(space, space.chunk_bytes);
                add(separate, space.metadata_bytes);
            } else {
                add(space, space.chunk_bytes.saturating_add(space.metadata_bytes));
            }
        }
        let (collects_early, file_systems) = (level >= Level::V6, file_systems.into_values().collect());
        let late_voters = facts.blocked_collection(level);
        let chunk_bytes = spaces.chunk_bytes();
        Self {
            facts,
            collects_early,
            is_backup_running,
            late_voters,
            file_systems,
            chunk_bytes,
            have_all_disks_reported,
        }
    }

    /// Returns every kind of data, with its size and the way to free it.
    pub fn holders(&self, measurement: &Measurement) -> Vec<SpaceHolder> {
        const UNKNOWN: (u64, SizeBound) = (0, SizeBound::Unknown);
        let Measurement { usage, marked_chunks } = measurement;
        let counted = |size: Measured| match size {
            Measured::UNKNOWN => UNKNOWN,
            Measured { bytes, is_partial } => (bytes, if is_partial { SizeBound::AtLeast } else { SizeBound::Exact }),
        };
        let current = usage.all_versions.bytes.saturating_sub(usage.old_versions.bytes);
        let objects = match (usage.all_versions.is_partial, usage.old_versions.is_partial) {
            (true, _) => UNKNOWN,
            (false, true) => (current, SizeBound::AtMost),
            (false, false) => (current, SizeBound::Exact),
        };
        let other_files = self.file_systems.iter().map(FileSystem::other_files).fold(0, u64::saturating_add);
        let sizes = [
            (SpaceKind::Objects, objects),
            (SpaceKind::OldVersions, counted(usage.old_versions)),
            (SpaceKind::History, counted(usage.history)),
            (SpaceKind::DeletedBuckets, counted(usage.deleted_buckets)),
            (SpaceKind::Uploads, counted(usage.uploads)),
            (SpaceKind::Garbage, counted(usage.garbage)),
            (SpaceKind::MarkedChunks, counted(*marked_chunks)),
            (
                SpaceKind::OtherFiles,
                if self.have_all_disks_reported { (other_files, SizeBound::AtMost) } else { UNKNOWN },
            ),
        ];
        let unreferenced = self.unreferenced(measurement);
        sizes
            .into_iter()
            .chain(unreferenced.map(|bytes| (SpaceKind::UnreferencedChunks, (bytes, SizeBound::AtLeast))))
            .map(|(kind, (bytes, bound))| SpaceHolder { kind, bytes, bound, action: self.action(kind).to_owned() })
            .collect()
    }

    /// Returns a lower bound of the chunks that nothing accounts for, before redundancy. The sizes are not measured at one
    /// instant, and encryption adds a little, so a small difference means nothing.
    fn unreferenced(&self, Measurement { usage, marked_chunks }: &Measurement) -> Option<u64> {
        let known = usage.all_versions + usage.history + usage.deleted_buckets + usage.uploads + usage.garbage;
        // Short chunks are stored as copies under every scheme.
        let copies = self.facts.overview.map.copies().max(1) as u64;
        let least = |bytes: u64| self.without_redundancy(bytes).min(bytes / copies);
        let bytes = least(self.chunk_bytes.saturating_sub(marked_chunks.bytes)).saturating_sub(known.bytes);
        (!known.is_partial && bytes > least(self.chunk_bytes) / MAX_RATIO).then_some(bytes)
    }

    fn without_redundancy(&self, bytes: u64) -> u64 {
        let map = &self.facts.overview.map;
        let (stored, data) = match map.layout.form_for(u32::MAX) {
            Form::Copies => (map.copies().max(1), 1),
            Form::Shards(scheme) => (scheme.width(), scheme.data()),
        };
        bytes / stored as u64 * data as u64
    }

    /// Returns sentences that name the main holders of space and the ways to free it, without any size, bucket or disk.
    /// `None` if nothing holds space.
    pub fn advice(&self, measurement: &Measurement) -> Option<String> {
        let (mut main, mut possible) = self.rank(self.holders(measurement));
        // Other files matter only on the file systems that lack space.
        if self.nearly_full().any(|it| it.foreign() > it.own / MAX_RATIO) {
            if self.nearly_full().all(|it| it.foreign() / MAX_RATIO > it.own) {
                (main, possible) = (Vec::new(), Vec::new());
            }
            let is_largest = self.nearly_full().any(|it| it.foreign() > it.own);
            main.insert(if is_largest { 0 } else { main.len() }, SpaceKind::OtherFiles);
        }
        let mut text = match (list(&main, "and"), list(&possible, "or")) {
            (Some(main), None) => format!("The space is mostly held by {main}."),
            (Some(main), Some(possible)) => format!("The space is held by {main}, and possibly by {possible}."),
            (None, possible) => format!("The space may be held by {}.", possible?),
        };
        for action in main.into_iter().chain(possible).map(|kind| self.action(kind)) {
            if !text.contains(action) {
                text = text + " " + action;
            }
        }
        Some(text)
    }

    /// Returns the problems that keep a nearly full disk from getting the space of deleted data back.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.nearly_full().next().is_none() {
            return problems;
        }
        if self.is_backup_running {
            problems.push(Problem::new(
                "collection-blocked",
                "Deleting objects frees no space while a backup is running.",
                "Let the backup finish, or stop it. An interrupted backup counts for five more minutes.",
            ));
        }
        problems.extend(self.late_voters.clone());
        problems
    }

    fn nearly_full(&self) -> impl Iterator<Item = &FileSystem> {
        self.file_systems.iter().filter(|it| it.is_nearly_full)
    }

    /// Returns the kinds of Cairn's own data that are known to be large, the largest first, and those that may be.
    fn rank(&self, mut holders: Vec<SpaceHolder>) -> (Vec<SpaceKind>, Vec<SpaceKind>) {
        let own = self.file_systems.iter().map(|it| it.own).fold(0, u64::saturating_add);
        let stored = if self.have_all_disks_reported { self.without_redundancy(own) } else { u64::MAX };
        let size = |holder: &SpaceHolder| match holder.kind {
            SpaceKind::MarkedChunks => self.without_redundancy(holder.bytes),
            _ => holder.bytes,
        };
        holders.retain(|holder| holder.kind != SpaceKind::OtherFiles && !holder.is_empty());
        holders.sort_by_key(|holder| Reverse(size(holder)));
        let threshold = holders.first().map_or(0, size).min(stored) / MAX_RATIO;
        let (mut main, mut possible) = (Vec::new(), Vec::new());
        for holder in &holders {
            match (holder.bound, size(holder) >= threshold) {
                // A kind that exceeds all stored data is shared or compressed, so deleting it may free nothing.
                _ if holders.len() > 1 && size(holder) > stored => possible.push(holder.kind),
                (SizeBound::Exact | SizeBound::AtLeast, true) => main.push(holder.kind),
                (SizeBound::Exact | SizeBound::AtMost, false) => {}
                _ => possible.push(holder.kind),
            }
        }
        (main, possible)
    }

    fn action(&self, kind: SpaceKind) -> &'static str {
        match kind {
            SpaceKind::Objects | SpaceKind::Unknown => "Delete objects, or add a disk.",
            SpaceKind::OldVersions => "Delete old versions by their ids, or expire them with a lifecycle rule.",
            SpaceKind::History => "Release history with `cairn snapshot delete` or a shorter `cairn history window`.",
            SpaceKind::DeletedBuckets => "Purge deleted buckets with `cairn bucket purge`.",
            SpaceKind::Uploads => "Abort unfinished uploads with `cairn rm --incomplete` or a lifecycle rule.",
            SpaceKind::OtherFiles => {
                "Remove other programs' files. Cairn's logs and ballast count too, as do deleted chunks without hole \
                 punching."
            }
            SpaceKind::Garbage if self.is_backup_running => "A running backup keeps the garbage until it ends.",
            SpaceKind::Garbage | SpaceKind::MarkedChunks | SpaceKind::UnreferencedChunks => {
                match (self.collects_early, self.late_voters.is_none()) {
                    (true, true) => {
                        "Garbage that no object or download uses is freed on nearly full disks, or by `cairn gc run --now`."
                    }
                    (true, false) => {
                        "Garbage is not freed early until the metadata voters that are down or lag are back."
                    }
                    (false, _) => "Garbage is freed after the grace time, or when needed after `cairn upgrade finish`.",
                }
            }
        }
    }
}

/// Joins the kinds' names as in "a, b and c".
fn list(kinds: &[SpaceKind], conjunction: &str) -> Option<String> {
    let labels: Vec<&str> = kinds.iter().map(|kind| kind.label()).collect();
    Some(match labels.split_last()? {
        (only, []) => (*only).to_owned(),
        (last, others) => format!("{} {conjunction} {last}", others.join(", ")),
    })
}
