//! Follows every record on every disk, and compares them with the chunks of acknowledged objects.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::Range;
use std::time::Duration;

use cairn_storage_chunk::SegmentDir;
use parking_lot::Mutex;

use super::oracle::{OracleChunkHash, PieceOracle, ShardCounts, parse_intact_record};
use crate::machine::disk::{HostDisk, SegmentChange};
use crate::machine::journal::{self, fail};
use crate::machine::scheduler::{HostId, now};

/// How many disks a complete chunk may lose, in each form that a plan chooses.
pub const FULL_TOLERANCE: usize = 2;
/// The longest time from an undisturbed node's decision to delete a piece until the piece is gone.
const DELETION_DELAY: Duration = Duration::from_secs(10);
const PAGE_LEN: usize = 4096;

struct PieceRecord {
    disk: &'static HostDisk,
    segment: u64,
    offset: u64,
    len: usize,
    chunk: OracleChunkHash,
    form: ShardCounts,
    index: usize,
    is_synced: bool,
    damaged_at: Option<Duration>,
}

struct PieceLedger {
    records: Vec<PieceRecord>,
    /// The chunks of each object that certainly exists, and since when.
    objects: BTreeMap<String, (Duration, Vec<OracleChunkHash>)>,
    /// The latest period in which each chunk could not be garbage. It also lasts while an object has the chunk.
    protected: BTreeMap<OracleChunkHash, Range<Duration>>,
    /// The latest period in which faults may have delayed each host's deletions.
    disturbed: BTreeMap<HostId, Range<Duration>>,
}

static LEDGER: Mutex<PieceLedger> = Mutex::new(PieceLedger {
    records: Vec::new(),
    objects: BTreeMap::new(),
    protected: BTreeMap::new(),
    disturbed: BTreeMap::new(),
});

impl PieceLedger {
    /// Returns how many failure domains a chunk may lose. `domain` returns that of each record that counts.
    fn tolerance(&self, chunk: &OracleChunkHash, domain: impl Fn(&PieceRecord) -> Option<usize>) -> Option<usize> {
        let mut pieces = PieceOracle::default();
        for record in self.records.iter().filter(|record| record.chunk == *chunk) {
            domain(record).into_iter().for_each(|domain| pieces.insert(domain, *chunk, record.form, record.index));
        }
        pieces.tolerated_disk_losses(chunk)
    }

    fn describe(&self, key: &str, chunk: &OracleChunkHash) -> String {
        let descriptions = self.records.iter().filter(|record| record.chunk == *chunk).map(PieceRecord::describe);
        format!("chunk {} of {key} has [{}]", hex::encode(&chunk[..4]), descriptions.collect::<Vec<_>>().join(", "))
    }

    fn erase_and_check(&mut self, position: usize) {
        let PieceRecord { chunk, disk, .. } = self.records[position];
        // The decision may predate a recent upload, or recent damage.
        let disturbance = self.disturbed.get(&disk.host).filter(|period| period.contains(&now()));
        let decided_at = disturbance.map_or(now(), |period| period.start).saturating_sub(DELETION_DELAY);
        let was_intact = |record: &PieceRecord| record.damaged_at.is_none_or(|at| at > decided_at);
        // Shards count by their index, because one may move to a disk that has yet to hand over another.
        let piece = |it: &PieceRecord| if it.form.1 == 0 { it.disk.number } else { it.form.0 << 16 | it.index };
        let domain = |record: &PieceRecord| was_intact(record).then(|| piece(record));
        let before = self.tolerance(&chunk, domain);
        let erased = self.records.remove(position);
        journal::print(2, format_args!("deleted chunk {}: {}", hex::encode(&chunk[..4]), erased.describe()));
        let owner = self.objects.iter().find(|(_, (_, chunks))| chunks.contains(&chunk));
        if let Some((key, _)) =
            owner.filter(|_| self.protected[&chunk].start < decided_at && erased.damaged_at.is_none())
        {
            journal::increment_counter("deletions of live pieces checked");
            if self.tolerance(&chunk, domain) < before.min(Some(FULL_TOLERANCE)) {
                fail!("deletion: without the {}, {}", erased.describe(), self.describe(key, &chunk));
            }
        }
    }
}

impl PieceRecord {
    fn describe(&self) -> String {
        let state = if self.damaged_at.is_some() { "damaged " } else { "" };
        let (data, parity) = self.form;
        let piece = if parity == 0 { "copy".to_owned() } else { format!("shard {} of {data}+{parity}", self.index) };
        format!("{state}{piece} on {}", self.disk.path.display())
    }

    fn read_bytes(&self) -> Option<Vec<u8>> {
        let mut bytes = vec![0; self.len.next_multiple_of(PAGE_LEN)];
        self.disk.segments().open(self.segment).ok()?.read_at(&mut bytes, self.offset).ok().map(|()| bytes)
    }
}

/// Records a change to a segment, and checks it if it deletes pieces.
pub fn observe_segment_change(disk: &'static HostDisk, segment: u64, change: SegmentChange<'_>) {
    let mut ledger = LEDGER.lock();
    let is_in_segment = |record: &PieceRecord| (record.disk.number, record.segment) == (disk.number, segment);
    match change {
        SegmentChange::Write(offset, bytes) => {
            let Some((chunk, form, index, len)) = parse_intact_record(bytes) else { return };
            let damaged_at = disk.segments().open(segment).is_err().then(now);
            let record = PieceRecord { disk, segment, offset, len, chunk, form, index, is_synced: false, damaged_at };
            journal::print(2, format_args!("stored chunk {}: {}", hex::encode(&chunk[..4]), record.describe()));
            ledger.records.push(record);
        }
        SegmentChange::Sync => {
            ledger.records.iter_mut().filter(|it| is_in_segment(it)).for_each(|it| it.is_synced = true)
        }
        SegmentChange::Erase(range) => {
            while let Some(index) = ledger.records.iter().position(|it| is_in_segment(it) && range.contains(&it.offset))
            {
                ledger.erase_and_check(index);
            }
        }
    }
}

/// Records an object whose upload has just been acknowledged, and checks that it is durable.
pub fn check_new_object(key: &str, body: &[u8], chunk_len: usize) {
    add_object(key, body, chunk_len, false);
}

/// Records a copy, and checks that its new chunks are durable. The others must exist, but may still await repair.
pub fn check_new_copy(key: &str, body: &[u8], chunk_len: usize) {
    add_object(key, body, chunk_len, true);
}

fn add_object(key: &str, body: &[u8], chunk_len: usize, is_copy: bool) {
    let mut ledger = LEDGER.lock();
    let chunks: Vec<OracleChunkHash> = body.chunks(chunk_len).map(|chunk| blake3::hash(chunk).into()).collect();
    for chunk in &chunks {
        let node_failures = usize::from(!is_copy || !ledger.protected.contains_key(chunk));
        if ledger.tolerance(chunk, |record| record.is_synced.then_some(record.disk.host)) < Some(node_failures) {
            fail!("durability: when it is acknowledged, {}", ledger.describe(key, chunk));
        }
        if !ledger.objects.values().any(|(_, live)| live.contains(chunk)) {
            extend_period(ledger.protected.entry(*chunk).or_default(), Duration::ZERO);
        }
    }
    ledger.objects.insert(key.to_owned(), (now(), chunks));
}

/// Records that an object may be gone from now on, and its chunks after `grace`.
pub fn release_object(key: &str, grace: Duration) {
    let mut ledger = LEDGER.lock();
    for chunk in ledger.objects.remove(key).into_iter().flat_map(|(_, chunks)| chunks) {
        ledger.protected.entry(chunk).or_default().end = now() + grace;
    }
}

/// Records that a fault may delay a host's deletions for `duration`.
pub fn record_disturbance(host: HostId, duration: Duration) {
    extend_period(LEDGER.lock().disturbed.entry(host).or_default(), duration + DELETION_DELAY);
}

/// Makes a period last for `duration` from now. One that has ended begins again.
fn extend_period(period: &mut Range<Duration>, duration: Duration) {
    let start = if period.contains(&now()) { period.start } else { now() };
    *period = start..period.end.max(now() + duration);
}

/// Describes a chunk, of an object older than `age`, that would not survive the loss of `failures` of these disks.
pub fn find_chunk_weaker_than(failures: usize, disks: &[&HostDisk], age: Duration) -> Option<String> {
    let ledger = LEDGER.lock();
    let is_counted =
        |it: &PieceRecord| it.damaged_at.is_none() && disks.iter().any(|disk| disk.number == it.disk.number);
    let is_weak = |chunk: &&OracleChunkHash| {
        ledger.tolerance(chunk, |it| is_counted(it).then_some(it.disk.number)) < Some(failures)
    };
    let mut objects = ledger.objects.iter().filter(|(_, (since, _))| *since + age <= now());
    objects.find_map(|(key, (_, chunks))| Some(ledger.describe(key, chunks.iter().find(is_weak)?)))
}

/// Describes a piece that takes space on one of these disks.
pub fn find_any_piece_on(disks: &[&HostDisk]) -> Option<String> {
    let ledger = LEDGER.lock();
    let mut records = ledger.records.iter().filter(|it| disks.iter().any(|disk| disk.number == it.disk.number));
    records
        .find(|record| record.read_bytes().is_some())
        .map(|record| ledger.describe("a deleted object", &record.chunk))
}

/// Returns how many disks the chunk with these bytes may lose, or `None` if it is not stored.
pub fn tolerance(chunk: &[u8]) -> Option<usize> {
    LEDGER.lock().tolerance(&blake3::hash(chunk).into(), |record| Some(record.disk.number))
}

/// Whether a host has written a piece that it has not fsynced yet.
pub fn has_unsynced_piece(host: HostId) -> bool {
    LEDGER.lock().records.iter().any(|record| record.disk.host == host && !record.is_synced)
}

/// Cuts a disk's power, and forgets the records that did not survive.
pub fn cut_power(disk: &HostDisk) {
    disk.cut_power();
    LEDGER.lock().records.retain_mut(|record| {
        if record.disk.number != disk.number || std::mem::replace(&mut record.is_synced, true) {
            return true;
        }
        journal::increment_counter("unsynced records in a power cut");
        record.read_bytes().is_some_and(|bytes| parse_intact_record(&bytes).is_some())
    });
}

/// Flips a bit in about half of a disk's pieces.
pub fn flip_bits(disk: &HostDisk) {
    for record in LEDGER.lock().records.iter_mut().filter(|it| it.disk.number == disk.number && rand::random()) {
        let Some(mut bytes) = record.read_bytes() else { continue };
        bytes[rand::random_range(record.len / 2..record.len)] ^= 1;
        let file = disk.segments().open(record.segment).expect("the segment was just read");
        file.write_at(&mut [IoSlice::new(&bytes)], record.offset).and_then(|()| file.sync()).expect("a write");
        record.damaged_at.get_or_insert(now());
    }
}

/// Deletes one of a disk's segment files.
pub fn delete_random_segment(disk: &HostDisk) {
    let segments = disk.segments();
    let Some(segment) = segments.list().expect("a listing").into_iter().min_by_key(|_| rand::random::<u32>()) else {
        return;
    };
    segments.remove(segment).and_then(|()| segments.sync()).expect("a deletion");
    for record in LEDGER.lock().records.iter_mut().filter(|it| (it.disk.number, it.segment) == (disk.number, segment)) {
        record.damaged_at.get_or_insert(now());
    }
}
