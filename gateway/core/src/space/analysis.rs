//! Ranks the holders of space, and words how to free it in the cluster's current state. No I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cairn_gateway_admin_types::usage::{SizeBound, SpaceHolder, SpaceKind};
use cairn_storage_api::cluster::diagnosis::{ClusterFacts, ClusterProblem};
use cairn_storage_api::cluster::space::{DiskSpace, SpaceByDisk};
use cairn_storage_api::meta::usage::{MeasuredBytes, SpaceUsage};
use cairn_storage_base::types::{ClusterLevel, DiskState, StorageForm};

/// A holder is named as a cause unless another is more than this many times larger.
const DOMINANCE_RATIO: u64 = 4;
/// A disk's ballast and preallocated logs are not measured. Before other files are blamed, they are assumed to take as
/// many bytes as the reserve, within these bounds.
const MIN_OVERHEAD_BYTES: u64 = 48 << 20;
const MAX_OVERHEAD_BYTES: u64 = 128 << 20;

/// The sizes that the metadata groups and the disks have reported.
#[derive(Debug, Clone, Copy, Default)]
pub struct SpaceMeasurement {
    pub usage: SpaceUsage,
    pub marked_chunks: MeasuredBytes,
}

/// A file system with one or more disks or metadata directories. Sizes are in bytes.
#[derive(Default)]
struct FileSystemUsage {
    used_bytes: u64,
    /// Chunks and metadata.
    cairn_bytes: u64,
    overhead_bytes: u64,
    is_nearly_full: bool,
}

impl FileSystemUsage {
    fn add_disk(&mut self, space: &DiskSpace, cairn_bytes: u64) {
        self.used_bytes = space.capacity.saturating_sub(space.free);
        self.cairn_bytes = self.cairn_bytes.saturating_add(cairn_bytes);
        self.overhead_bytes += space.reserve.clamp(MIN_OVERHEAD_BYTES, MAX_OVERHEAD_BYTES);
        self.is_nearly_full |= space.is_nearly_full();
    }

    fn other_file_bytes(&self) -> u64 {
        self.used_bytes.saturating_sub(self.cairn_bytes)
    }

    /// The other files that are unlikely to be Cairn's.
    fn foreign_bytes(&self) -> u64 {
        self.other_file_bytes().saturating_sub(self.overhead_bytes)
    }
}

/// The state of a cluster, as far as it decides how space can be freed.
pub struct SpaceAnalysis<'a> {
    facts: ClusterFacts<'a>,
    collects_early: bool,
    is_backup_running: bool,
    /// The problem of the voters that keep early collection waiting.
    late_voters_problem: Option<ClusterProblem>,
    file_systems: Vec<FileSystemUsage>,
    chunk_bytes: u64,
    have_all_disks_reported: bool,
}

impl<'a> SpaceAnalysis<'a> {
    pub fn new(facts: ClusterFacts<'a>, level: ClusterLevel, is_backup_running: bool) -> Self {
        let spaces = SpaceByDisk::new(facts.overview, facts.reports);
        let mut file_systems = BTreeMap::<_, FileSystemUsage>::new();
        let mut have_all_disks_reported = true;
        for disk in facts.overview.map.disks.iter().filter(|disk| disk.state != DiskState::Removed) {
            let Some(space) = spaces.disk_space(disk.id) else {
                have_all_disks_reported = false;
                continue;
            };
            let mut add = |disk_space: &DiskSpace, cairn_bytes| {
                file_systems.entry((disk.node, disk_space.file_system)).or_default().add_disk(disk_space, cairn_bytes)
            };
            if let Some(metadata_space) = spaces.metadata_space(disk.id) {
                add(space, space.chunk_bytes);
                add(metadata_space, space.metadata_bytes);
            } else {
                add(space, space.chunk_bytes.saturating_add(space.metadata_bytes));
            }
        }
        let collects_early = level >= ClusterLevel::V6;
        let file_systems = file_systems.into_values().collect();
        let late_voters_problem = facts.diagnose_blocked_collection(level);
        let chunk_bytes = spaces.chunk_bytes();
        Self {
            facts,
            collects_early,
            is_backup_running,
            late_voters_problem,
            file_systems,
            chunk_bytes,
            have_all_disks_reported,
        }
    }

    /// Returns every kind of data, with its size and the way to free it.
    pub fn space_holders(&self, measurement: &SpaceMeasurement) -> Vec<SpaceHolder> {
        const UNKNOWN: (u64, SizeBound) = (0, SizeBound::Unknown);
        let SpaceMeasurement { usage, marked_chunks } = measurement;
        let to_bounded_size = |size: MeasuredBytes| match size {
            MeasuredBytes::UNKNOWN => UNKNOWN,
            MeasuredBytes { bytes, is_partial } => {
                (bytes, if is_partial { SizeBound::AtLeast } else { SizeBound::Exact })
            }
        };
        let current = usage.all_versions.bytes.saturating_sub(usage.old_versions.bytes);
        let objects = match (usage.all_versions.is_partial, usage.old_versions.is_partial) {
            (true, _) => UNKNOWN,
            (false, true) => (current, SizeBound::AtMost),
            (false, false) => (current, SizeBound::Exact),
        };
        let other_files = self.file_systems.iter().map(FileSystemUsage::other_file_bytes).fold(0, u64::saturating_add);
        let sizes = [
            (SpaceKind::Objects, objects),
            (SpaceKind::OldVersions, to_bounded_size(usage.old_versions)),
            (SpaceKind::History, to_bounded_size(usage.history)),
            (SpaceKind::DeletedBuckets, to_bounded_size(usage.deleted_buckets)),
            (SpaceKind::Uploads, to_bounded_size(usage.uploads)),
            (SpaceKind::Garbage, to_bounded_size(usage.garbage)),
            (SpaceKind::MarkedChunks, to_bounded_size(*marked_chunks)),
            (
                SpaceKind::OtherFiles,
                if self.have_all_disks_reported { (other_files, SizeBound::AtMost) } else { UNKNOWN },
            ),
        ];
        let unreferenced = self.unreferenced_chunk_bytes(measurement);
        sizes
            .into_iter()
            .chain(unreferenced.map(|bytes| (SpaceKind::UnreferencedChunks, (bytes, SizeBound::AtLeast))))
            .map(|(kind, (bytes, bound))| SpaceHolder { kind, bytes, bound, action: self.remedy_for(kind).to_owned() })
            .collect()
    }

    /// Returns the entry for MinIO's files, which only the server that has them can measure.
    pub fn minio_files_holder(&self, bytes: u64) -> SpaceHolder {
        let kind = SpaceKind::MinioFiles;
        SpaceHolder { kind, bytes, bound: SizeBound::Exact, action: self.remedy_for(kind).to_owned() }
    }

    /// Returns a lower bound of the chunks that nothing accounts for, before redundancy. The sizes are not measured at one
    /// instant, and encryption adds a little, so a small difference means nothing.
    fn unreferenced_chunk_bytes(&self, SpaceMeasurement { usage, marked_chunks }: &SpaceMeasurement) -> Option<u64> {
        let accounted = usage.all_versions + usage.history + usage.deleted_buckets + usage.uploads + usage.garbage;
        // Short chunks are stored as copies under every scheme.
        let copies = self.facts.overview.map.achievable_copy_count().max(1) as u64;
        let min_logical_bytes = |bytes: u64| self.without_redundancy(bytes).min(bytes / copies);
        let bytes =
            min_logical_bytes(self.chunk_bytes.saturating_sub(marked_chunks.bytes)).saturating_sub(accounted.bytes);
        (!accounted.is_partial && bytes > min_logical_bytes(self.chunk_bytes) / DOMINANCE_RATIO).then_some(bytes)
    }

    fn without_redundancy(&self, bytes: u64) -> u64 {
        let map = &self.facts.overview.map;
        let (stored, data) = match map.layout.form_for(u32::MAX) {
            StorageForm::Copies => (map.achievable_copy_count().max(1), 1),
            StorageForm::Shards(scheme) => (scheme.width(), scheme.data_shards()),
        };
        bytes / stored as u64 * data as u64
    }

    /// Returns sentences that name the main holders of space and the ways to free it, without any size, bucket or disk.
    /// `None` if nothing holds space.
    pub fn advice(&self, measurement: &SpaceMeasurement) -> Option<String> {
        let (mut main, mut possible) = self.rank_holders(self.space_holders(measurement));
        // Other files matter only on the file systems that lack space.
        if self.nearly_full_file_systems().any(|usage| usage.foreign_bytes() > usage.cairn_bytes / DOMINANCE_RATIO) {
            if self.nearly_full_file_systems().all(|usage| usage.foreign_bytes() / DOMINANCE_RATIO > usage.cairn_bytes)
            {
                (main, possible) = (Vec::new(), Vec::new());
            }
            let is_largest = self.nearly_full_file_systems().any(|usage| usage.foreign_bytes() > usage.cairn_bytes);
            main.insert(if is_largest { 0 } else { main.len() }, SpaceKind::OtherFiles);
        }
        let mut text = match (join_labels(&main, "and"), join_labels(&possible, "or")) {
            (Some(main), None) => format!("The space is mostly held by {main}."),
            (Some(main), Some(possible)) => format!("The space is held by {main}, and possibly by {possible}."),
            (None, possible) => format!("The space may be held by {}.", possible?),
        };
        for action in main.into_iter().chain(possible).map(|kind| self.remedy_for(kind)) {
            if !text.contains(action) {
                text = text + " " + action;
            }
        }
        Some(text)
    }

    /// Returns the problems that keep a nearly full disk from getting the space of deleted data back.
    pub fn problems(&self) -> Vec<ClusterProblem> {
        let mut problems = Vec::new();
        if self.nearly_full_file_systems().next().is_none() {
            return problems;
        }
        if self.is_backup_running {
            problems.push(ClusterProblem::new(
                "collection-blocked",
                "Deleting objects frees no space while a backup is running.",
                "Let the backup finish, or stop it. An interrupted backup counts for five more minutes.",
            ));
        }
        problems.extend(self.late_voters_problem.clone());
        problems
    }

    fn nearly_full_file_systems(&self) -> impl Iterator<Item = &FileSystemUsage> {
        self.file_systems.iter().filter(|usage| usage.is_nearly_full)
    }

    /// Returns the kinds of Cairn's own data that are known to be large, the largest first, and those that may be.
    fn rank_holders(&self, mut holders: Vec<SpaceHolder>) -> (Vec<SpaceKind>, Vec<SpaceKind>) {
        let cairn_bytes = self.file_systems.iter().map(|usage| usage.cairn_bytes).fold(0, u64::saturating_add);
        let stored = if self.have_all_disks_reported { self.without_redundancy(cairn_bytes) } else { u64::MAX };
        let size = |holder: &SpaceHolder| match holder.kind {
            SpaceKind::MarkedChunks => self.without_redundancy(holder.bytes),
            _ => holder.bytes,
        };
        holders.retain(|holder| holder.kind != SpaceKind::OtherFiles && !holder.is_empty());
        holders.sort_by_key(|holder| Reverse(size(holder)));
        let threshold = holders.first().map_or(0, size).min(stored) / DOMINANCE_RATIO;
        let mut main = Vec::new();
        let mut possible = Vec::new();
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

    fn remedy_for(&self, kind: SpaceKind) -> &'static str {
        match kind {
            SpaceKind::Objects | SpaceKind::Unknown => "Delete objects, or add a disk.",
            SpaceKind::OldVersions => "Delete old versions by their ids, or expire them with a lifecycle rule.",
            SpaceKind::History => "Release history with `cairn snapshot delete` or a shorter `cairn history window`.",
            SpaceKind::DeletedBuckets => "Purge deleted buckets with `cairn bucket purge`.",
            SpaceKind::Uploads => "Abort unfinished uploads with `cairn rm --incomplete` or a lifecycle rule.",
            SpaceKind::OtherFiles => {
                "Remove other programs' files from the disks' file systems. This size includes Cairn's own logs and \
                 reserved space, which you must leave in place."
            }
            SpaceKind::MinioFiles => "Delete them once `cairn import verify` allows it; see docs/guide/migration.md.",
            SpaceKind::Garbage if self.is_backup_running => "A running backup keeps the garbage until it ends.",
            SpaceKind::Garbage | SpaceKind::MarkedChunks | SpaceKind::UnreferencedChunks => {
                match (self.collects_early, self.late_voters_problem.is_none()) {
                    (true, true) => {
                        "Garbage that no object or download uses is freed on nearly full disks, or by `cairn gc run --now`."
                    }
                    (true, false) => {
                        "Garbage is not freed early until the metadata voters that are down or lagging have caught up."
                    }
                    (false, _) => "Garbage is freed after the grace time, or when needed after `cairn upgrade finish`.",
                }
            }
        }
    }
}

/// Joins the kinds' names as in "a, b and c".
fn join_labels(kinds: &[SpaceKind], conjunction: &str) -> Option<String> {
    let labels: Vec<&str> = kinds.iter().map(|kind| kind.label()).collect();
    Some(match labels.split_last()? {
        (only, []) => (*only).to_owned(),
        (last, others) => format!("{} {conjunction} {last}", others.join(", ")),
    })
}
