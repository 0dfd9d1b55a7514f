//! Estimates the space that objects will take on each disk of a new single server. Pure.
//!
//! Chunks follow the rules of the write path, without compression or deduplication. The sizes of database rows are
//! measured; `tests/clients/migration/test_minio_space.py` checks them.

use cairn_storage_api::cluster::growth::{AUTOMATIC_INLINE_LIMIT_BYTES, INLINE_DIVISOR_OF_DISK};
use cairn_storage_api::cluster::space::weight_for_capacity;
use cairn_storage_balance::{match_copies_to_parity, with_initial_tables};
use cairn_storage_base::ballast;
use cairn_storage_base::shard::shard_len;
use cairn_storage_base::types::{
    ClusterMap, DataLayout, DiskEntry, DiskId, DiskState, MAX_INLINE_LEN, MAX_INLINE_LEN_AT_LIMIT, NodeEntry, NodeId,
    StorageForm,
};
use cairn_storage_chunk::record_len;
use cairn_storage_raft::RaftSettings;

/// The bytes that a voter stores for a version besides its key, headers and body, and for each chunk.
const VOTER_BYTES_PER_VERSION: f64 = 300.0;
const VOTER_BYTES_PER_CHUNK: f64 = 200.0;
/// The bytes of a piece's rows in its disk's index.
const INDEX_BYTES_PER_PIECE: f64 = 200.0;
/// The bytes that RocksDB preallocates for a disk's two databases: a write-ahead log and a manifest for each.
const PREALLOCATED_BYTES: u64 = 2 * (18 + 4) * (1 << 20);

/// A disk of a server that has not started yet.
#[derive(Debug, Clone, Copy)]
pub struct PlannedDisk {
    /// Equal for disks that share a file system.
    pub file_system: u64,
    pub capacity_bytes: u64,
    pub reserve_bytes: u64,
}

/// Request bodies of one length.
#[derive(Debug, Clone, Copy)]
pub struct PlannedBodies {
    pub len: u64,
    pub count: u64,
    /// Whether they are parts of multipart uploads, which are never inline.
    pub are_parts: bool,
}

/// The objects that a new server is to store.
#[derive(Debug, Clone, Default)]
pub struct PlannedObjects {
    pub bodies: Vec<PlannedBodies>,
    /// The number of versions, with delete markers.
    pub versions: u64,
    /// The length of all their keys and headers.
    pub attribute_bytes: u64,
}

/// Returns the bytes that each disk needs besides its reserve. `layout` has the operator's settings, and no tables.
pub fn estimate_footprints(
    disks: &[PlannedDisk],
    layout: DataLayout,
    chunk_size: u64,
    objects: &PlannedObjects,
) -> Vec<u64> {
    // Voters begin on the first disks, and move only to disks that have space.
    let (voters, others) = disks.split_at(disks.len().min(2 * usize::from(layout.failures) + 1));
    let map = first_map(disks, layout);
    let share_within_limit = (inline_limit(voters, others) as f64 / inline_bytes(objects).max(1.0)).min(1.0);
    // A current version has two rows.
    let mut voter_bytes = objects.versions as f64 * VOTER_BYTES_PER_VERSION + 2.0 * objects.attribute_bytes as f64;
    // The bytes of one piece of every chunk, in each form.
    let (mut copy_bytes, mut shard_bytes) = (0.0, 0.0);
    for bodies in &objects.bodies {
        let inline_share = match bodies.len {
            _ if !bodies.may_be_inline() => 0.0,
            len if len <= MAX_INLINE_LEN_AT_LIMIT as u64 => 1.0,
            _ => share_within_limit,
        };
        voter_bytes += bodies.count as f64 * inline_share * bodies.len as f64;
        let rest = bodies.len % chunk_size;
        for (len, per_body) in [(chunk_size as u32, bodies.len / chunk_size), (rest as u32, u64::from(rest > 0))] {
            let chunks = bodies.count as f64 * (1.0 - inline_share) * per_body as f64;
            let (total, piece_len) = match map.layout.form_for(len) {
                StorageForm::Copies => (&mut copy_bytes, len),
                StorageForm::Shards(scheme) => (&mut shard_bytes, shard_len(scheme, len)),
            };
            *total += chunks * (record_len(piece_len) as f64 + INDEX_BYTES_PER_PIECE);
            voter_bytes += chunks * VOTER_BYTES_PER_CHUNK;
        }
    }
    let footprint = |(index, (disk, entry)): (usize, (&PlannedDisk, &DiskEntry))| {
        let piece_bytes = map.layout.tables_for_new_pieces().map(|(form, table)| {
            let rows = table.rows().iter().filter(|row| row.slot_of(entry.id).is_some()).count();
            (if form == StorageForm::Copies { copy_bytes } else { shard_bytes }) * rows as f64
                / table.rows().len() as f64
        });
        let log_bytes = voter_log_bytes(disk, voter_bytes as u64);
        let voter_bytes = if index < voters.len() { voter_bytes + log_bytes as f64 } else { 0.0 };
        let fixed_bytes = ballast::target_len(disk.reserve_bytes) + PREALLOCATED_BYTES;
        (piece_bytes.sum::<f64>() + voter_bytes + fixed_bytes as f64) as u64
    };
    disks.iter().zip(&map.disks).enumerate().map(footprint).collect()
}

impl PlannedBodies {
    fn may_be_inline(&self) -> bool {
        !self.are_parts && self.len <= MAX_INLINE_LEN as u64
    }
}

fn inline_bytes(objects: &PlannedObjects) -> f64 {
    objects
        .bodies
        .iter()
        .filter(|bodies| bodies.may_be_inline())
        .map(|bodies| bodies.count as f64 * bodies.len as f64)
        .sum()
}

/// Returns the automatic `inline-limit`, in bytes.
fn inline_limit(voters: &[PlannedDisk], others: &[PlannedDisk]) -> u64 {
    let can_spread = others.iter().any(|disk| voters.iter().all(|voter| voter.file_system != disk.file_system));
    let limits = voters.iter().filter(|_| can_spread).map(|voter| voter.capacity_bytes / INLINE_DIVISOR_OF_DISK);
    limits.fold(AUTOMATIC_INLINE_LIMIT_BYTES, u64::min)
}

/// Returns the bytes of a voter's Raft log and write-ahead log, through which its `state_bytes` pass. On a tight disk, the
/// Raft logs of all groups together shrink to less than the limit of one.
fn voter_log_bytes(disk: &PlannedDisk, state_bytes: u64) -> u64 {
    let limit = RaftSettings::default().log_bytes + disk.reserve_bytes / 4;
    state_bytes.saturating_mul(2).min(limit)
}

/// Returns the map with which the server will form its cluster.
fn first_map(disks: &[PlannedDisk], layout: DataLayout) -> ClusterMap {
    let node = NodeEntry { id: NodeId(1), address: String::new(), rack: String::new() };
    let disks = disks.iter().zip(1u128..).map(|(disk, number)| DiskEntry {
        id: DiskId(number.to_be_bytes()),
        node: node.id,
        weight: weight_for_capacity(disk.capacity_bytes),
        state: DiskState::Active,
    });
    let disks = disks.collect();
    let mut map =
        with_initial_tables(ClusterMap { disks, nodes: vec![node], layout: layout.clone(), ..ClusterMap::default() });
    match_copies_to_parity(&mut map);
    with_initial_tables(ClusterMap { layout: DataLayout { extra_copies: map.layout.extra_copies, ..layout }, ..map })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// Returns the space that 100 GiB of bodies take on each of these disks, in percent of their length.
    fn percentages(capacities_gib: &[u64], form: &str, len: u64, chunk_size: u64) -> Vec<u64> {
        let disk = |(gib, file_system)| PlannedDisk { file_system, capacity_bytes: gib * GIB, reserve_bytes: 8 << 20 };
        let disks = Vec::from_iter(capacities_gib.iter().zip(0..).map(disk));
        let bodies = vec![PlannedBodies { len, count: 100 * GIB / len, are_parts: false }];
        let objects = PlannedObjects { bodies, ..PlannedObjects::default() };
        let layout = DataLayout { redundancy: form.parse().unwrap(), ..DataLayout::default() };
        estimate_footprints(&disks, layout, chunk_size, &objects).into_iter().map(|bytes| bytes / GIB).collect()
    }

    #[test]
    fn short_chunks_count_as_copies() {
        for (disk_count, form, len, chunk_size, expected) in [
            (1, "copies", 8 << 20, 8 << 20, 100),
            (2, "copies", 8 << 20, 8 << 20, 200),
            (6, "copies", 8 << 20, 8 << 20, 300),
            (6, "4+2", 8 << 20, 8 << 20, 150),
            (6, "4+2", 200 << 10, 8 << 20, 306),
            (6, "4+2", 8 << 20, 200 << 10, 306),
            (6, "4+2", 1200 << 10, 1 << 20, 174),
            (6, "3+3", 100 << 10, 8 << 20, 416),
        ] {
            let total: u64 = percentages(&vec![1000; disk_count], form, len, chunk_size).iter().sum();
            assert!(total.abs_diff(expected) <= disk_count as u64, "{total}% for {len} bytes at {form}");
        }
    }

    #[test]
    fn small_objects_stay_on_the_voters_up_to_the_inline_limit() {
        // Beyond a sixteenth of a disk, three copies of a page each are spread over four disks.
        let [first, _, third, other] = percentages(&[800; 4], "copies", 2 << 10, 8 << 20)[..] else { panic!() };
        assert!(
            (125..140).contains(&first) && first.abs_diff(third) <= 2 && (75..82).contains(&other),
            "{first} {other}"
        );
        assert_eq!(percentages(&[800; 4], "copies", 1 << 10, 8 << 20), [100, 100, 100, 0]);
    }
}
