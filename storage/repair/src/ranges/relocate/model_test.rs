//! Exhaustive models of conversion and of forgetting a scheme. Each explores every order of its steps, and finds a lost
//! chunk once any guard is removed.
//!
//! In the model of conversion, a chunk has one copy on disk 0, and one shard on disk 1 stands for its whole stripe:
//! every step needs all pieces of a form. Touches within one tick of the clock cannot be told apart, like those within
//! a millisecond.

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::sync::Arc;

use cairn_storage_base::types::{
    ChunkId, DataLayout, DiskId, Epoch, ErasureScheme, GroupId, PlacementRow, PlacementTable, ShardTable, Slot,
    StorageForm,
};
use cairn_storage_chunk::ChunkStat;

use crate::plan::{GcVerdict, gc_verdict};

const GRACE: u8 = 2;
const CHUNK_LEN: u32 = 1 << 20;
const COPY: usize = 0;
const STRIPE: usize = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConversionGuard {
    ConfirmBeforeRelease,
    ConfirmTouches,
    ReleaseSparesTouched,
    OpeningCountsAsTouch,
    ConfirmChecksEpoch,
    ReleaseChecksEpoch,
    ReleaseChecksPlacement,
    TrialDecode,
    FenceBeforePut,
    FenceAfterPut,
    FenceSurvivesRestart,
    ConvertUnreferenced,
    WaitForEveryDisk,
}

/// A hasher that is fast without optimization.
#[derive(Default)]
struct FastHasher(u64);

impl Hasher for FastHasher {
    fn finish(&self) -> u64 {
        self.0 ^ self.0 >> 32
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u8(*byte));
    }

    fn write_u8(&mut self, value: u8) {
        self.0 = (self.0 ^ u64::from(value)).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
    }

    fn write_isize(&mut self, discriminant: isize) {
        self.write_u8(discriminant as u8);
    }
}

/// Returns a reachable state in which the chunk is lost, if there is one.
fn find_loss<S: Copy + Eq + Hash>(start: S, step: impl Fn(S, &mut Vec<S>), is_lost: impl Fn(&S) -> bool) -> Option<S> {
    let mut seen = HashSet::<S, BuildHasherDefault<FastHasher>>::default();
    let mut open = vec![start];
    let mut next = Vec::new();
    while let Some(state) = open.pop() {
        if is_lost(&state) {
            return Some(state);
        }
        step(state, &mut next);
        open.extend(next.drain(..).filter(|next| *next != state && seen.insert(*next)));
    }
    None
}

fn with_change<S>(mut state: S, change: impl FnOnce(&mut S)) -> S {
    change(&mut state);
    state
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ModelStoredPiece {
    touched: u8,
    /// The touch time that a crash leaves.
    synced: u8,
    marked: Option<u8>,
    /// False for shards that pass verification but do not decode.
    decodes: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct ModelDisk {
    piece: Option<ModelStoredPiece>,
    map: u8,
    opened: u8,
    /// Whether garbage collection has decided to delete the piece, and has yet to do it.
    is_sweeping: bool,
}

impl ModelDisk {
    fn touch(&mut self, now: u8) {
        if let Some(piece) = &mut self.piece {
            piece.touched = now;
            if piece.marked.take().is_some() {
                piece.synced = now;
            }
        }
    }

    fn put(&mut self, now: u8, decodes: bool) {
        self.piece.get_or_insert(ModelStoredPiece { touched: now, synced: now, marked: None, decodes });
        self.touch(now);
    }
}

/// The last step that a converter took. It may stop for good after any step, which is a crash of its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum ConverterStep {
    #[default]
    Idle,
    LookedUp(u8),
    Completed(u8),
    Confirmed(u8),
    Ended,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Conversion {
    now: u8,
    disks: [ModelDisk; 2],
    /// One converter for each version of the map.
    converters: [ConverterStep; 3],
    /// When the upload's put was acknowledged.
    uploaded: Option<u8>,
    is_referenced: bool,
    has_crashed: bool,
}

impl Conversion {
    /// Advances the clock. An upload whose put is too old cannot commit, and makes way for the next one.
    fn tick(self) -> Self {
        let now = self.now + 1;
        Self { now, uploaded: self.uploaded.filter(|at| now - at <= GRACE / 2), ..self }
    }
}

struct ConversionModel {
    removed_guard: Option<ConversionGuard>,
    /// For each version of the map: the chunk's assignment epoch, and the disk whose piece belongs there.
    maps: Vec<(Epoch, usize)>,
    last_tick: u8,
    has_faulty_codec: bool,
}

impl ConversionModel {
    /// The maps prescribe shards, then copies, then shards again.
    fn new(removed_guard: Option<ConversionGuard>, maps: u64, last_tick: u8) -> Self {
        let scheme = ErasureScheme::new(2, 1).unwrap();
        let chunk = ChunkId::from_content(GroupId(1), b"x");
        let table = |disks: &[u8]| {
            let slots = disks.iter().map(|disk| Slot { disk: DiskId([*disk; 16]), filling: false }).collect();
            Arc::new(PlacementTable::new(vec![PlacementRow { epoch: Epoch(1), slots, leaving: Vec::new() }]).unwrap())
        };
        let ids = [chunk, chunk.piece_id(StorageForm::Shards(scheme), 0).unwrap()];
        let describe = |epoch: u64| {
            let shards = Some(ShardTable { scheme, table: table(&[1, 2, 3]) });
            let (shards, retiring) = if epoch % 2 == 1 { (shards, None) } else { (None, shards) };
            let epoch = Epoch(epoch);
            let copies = Some(table(&[0]));
            let retiring = retiring.into_iter().collect();
            let layout = DataLayout { epoch, copies, shards, retiring, ..DataLayout::default() };
            let belongs = |disk: &usize| layout.belongs_on(&ids[*disk], CHUNK_LEN, DiskId([*disk as u8; 16]));
            let targets: Vec<usize> = [COPY, STRIPE].into_iter().filter(belongs).collect();
            assert_eq!(targets.len(), 1);
            (layout.assignment_epoch(&chunk), targets[0])
        };
        Self { removed_guard, maps: (1..=maps).map(describe).collect(), last_tick, has_faulty_codec: false }
    }

    fn has_guard(&self, guard: ConversionGuard) -> bool {
        self.removed_guard != Some(guard)
    }

    fn last_touch(&self, disk: ModelDisk) -> Option<u8> {
        Some(disk.piece?.touched.max(if self.has_guard(ConversionGuard::OpeningCountsAsTouch) {
            disk.opened
        } else {
            0
        }))
    }

    fn find_loss(&self, is_referenced: bool) -> Option<Conversion> {
        let mut start = Conversion { is_referenced, ..Conversion::default() };
        start.disks[COPY].put(0, true);
        let is_lost = |state: &Conversion| {
            state.is_referenced && !state.disks.iter().any(|disk| disk.piece.is_some_and(|piece| piece.decodes))
        };
        find_loss(start, |state, next| self.push_successors(state, next), is_lost)
    }

    fn push_successors(&self, state: Conversion, next: &mut Vec<Conversion>) {
        let now = state.now;
        if now < self.last_tick {
            next.push(state.tick());
        }
        if state.uploaded.is_some() {
            next.push(Conversion { is_referenced: true, uploaded: None, ..state });
        }
        for (at, disk) in state.disks.into_iter().enumerate() {
            let with_disk = |disk: ModelDisk| with_change(state, |state| state.disks[at] = disk);
            if usize::from(disk.map) + 1 < self.maps.len() {
                next.push(with_disk(ModelDisk { map: disk.map + 1, ..disk }));
            }
            // One upload at the start, which may be abandoned, and one after a piece could have been swept.
            if !state.is_referenced && state.uploaded.is_none() && (now == 0 || now >= 2 * GRACE) {
                next.push(Conversion {
                    uploaded: Some(now),
                    ..with_disk(with_change(disk, |disk| disk.put(now, true)))
                });
            }
            if !state.has_crashed && now < self.last_tick {
                let piece = disk.piece.map(|piece| ModelStoredPiece { touched: piece.synced, ..piece });
                let restarted = ModelDisk { piece, map: 0, opened: now + 1, is_sweeping: false };
                next.push(Conversion { has_crashed: true, ..with_disk(restarted).tick() });
            }
            next.push(with_disk(step_collector(disk, state.is_referenced, now)));
        }
        next.extend((0..self.maps.len()).filter_map(|version| self.step_converter(state, version)));
    }

    fn step_converter(&self, mut state: Conversion, version: usize) -> Option<Conversion> {
        let (epoch, target) = self.maps[version];
        let old = state.disks[1 - target];
        let new = state.disks[target];
        let now = state.now;
        let agrees = |disk: ModelDisk, guard| !self.has_guard(guard) || self.maps[usize::from(disk.map)].0 == epoch;
        state.converters[version] = match state.converters[version] {
            ConverterStep::Idle => ConverterStep::LookedUp(self.last_touch(old)?),
            ConverterStep::LookedUp(seen) => {
                let takes_put = target == COPY || self.maps[usize::from(new.map)].1 == STRIPE;
                // The put may fail, and a piece that exists is not put again.
                if new.piece.is_none() && old.piece.is_some() && takes_put {
                    state.disks[target].put(now, !self.has_faulty_codec);
                }
                ConverterStep::Completed(seen)
            }
            ConverterStep::Completed(seen) if !self.has_guard(ConversionGuard::ConfirmBeforeRelease) => {
                ConverterStep::Confirmed(seen)
            }
            ConverterStep::Completed(seen) => {
                let piece = new.piece.filter(|_| agrees(new, ConversionGuard::ConfirmChecksEpoch))?;
                if self.has_guard(ConversionGuard::ConfirmTouches) {
                    state.disks[target].touch(now);
                }
                if piece.decodes || !self.has_guard(ConversionGuard::TrialDecode) {
                    ConverterStep::Confirmed(seen)
                } else {
                    ConverterStep::Ended
                }
            }
            ConverterStep::Confirmed(seen) => {
                if agrees(old, ConversionGuard::ReleaseChecksEpoch)
                    && (self.maps[usize::from(old.map)].1 == target
                        || !self.has_guard(ConversionGuard::ReleaseChecksPlacement))
                    && (self.last_touch(old) == Some(seen) || !self.has_guard(ConversionGuard::ReleaseSparesTouched))
                {
                    state.disks[1 - target].piece = None;
                }
                ConverterStep::Ended
            }
            ConverterStep::Ended => return None,
        };
        Some(state)
    }
}

/// Takes one step of garbage collection.
fn step_collector(mut disk: ModelDisk, is_referenced: bool, now: u8) -> ModelDisk {
    if std::mem::take(&mut disk.is_sweeping) {
        disk.piece.take_if(|piece| piece.marked.is_some_and(|since| now - since >= GRACE));
    } else if let Some(piece) = &mut disk.piece {
        let touched_ms = piece.touched.into();
        let marked_ms = piece.marked.map(u64::from);
        let info = ChunkStat { len: CHUNK_LEN, stored_ms: 0, touched_ms, condemned_ms: marked_ms };
        match gc_verdict(&info, is_referenced, now.into(), GRACE.into()) {
            GcVerdict::Keep => {}
            GcVerdict::Touch => disk.touch(now),
            GcVerdict::Mark => piece.marked = Some(now),
            GcVerdict::Sweep => disk.is_sweeping = true,
        }
    }
    disk
}

#[test]
fn conversion_survives_garbage_collection_a_deduplicating_upload_and_a_crash_only_with_every_guard() {
    // Long enough to mark and sweep a piece, and then restart a disk.
    let loss = |removed_guard| ConversionModel::new(removed_guard, 1, 2 * GRACE + 1).find_loss(false);
    assert_eq!(loss(None), None);
    for guard in [
        ConversionGuard::ConfirmBeforeRelease,
        ConversionGuard::ConfirmTouches,
        ConversionGuard::ReleaseSparesTouched,
        ConversionGuard::OpeningCountsAsTouch,
    ] {
        assert!(loss(Some(guard)).is_some(), "{guard:?}");
    }
}

#[test]
fn conversion_survives_stale_maps_a_crash_and_a_change_back_only_with_every_guard() {
    let loss = |removed_guard| ConversionModel::new(removed_guard, 3, 1).find_loss(true);
    assert_eq!(loss(None), None);
    for guard in [
        ConversionGuard::ConfirmBeforeRelease,
        ConversionGuard::ConfirmChecksEpoch,
        ConversionGuard::ReleaseChecksEpoch,
    ] {
        assert!(loss(Some(guard)).is_some(), "{guard:?}");
    }
    // Equal epochs imply this check. It only protects against a faulty caller.
    assert_eq!(loss(Some(ConversionGuard::ReleaseChecksPlacement)), None);
}

#[test]
fn conversion_survives_a_faulty_codec_only_with_the_trial_decode() {
    let loss = |removed_guard| {
        ConversionModel { has_faulty_codec: true, ..ConversionModel::new(removed_guard, 1, 1) }.find_loss(true)
    };
    assert_eq!(loss(None), None);
    assert!(loss(Some(ConversionGuard::TrialDecode)).is_some());
}

/// The last step of a late writer's put of one shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum LatePutStep {
    #[default]
    Sent,
    Admitted,
    Stored,
    Acknowledged,
}

/// The last step of a disk's pass over the retiring scheme.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum RetirementPassStep {
    #[default]
    Waiting,
    FoundShard,
    FoundUnreadable,
    Reported,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct ShardHolder {
    put: LatePutStep,
    pass: RetirementPassStep,
    has_shard: bool,
    has_new_map: bool,
}

/// A writer with an old map stores a 2+1 stripe while that scheme retires. It needs all three shards to commit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct RetirementModel {
    disks: [ShardHolder; 3],
    is_committed: bool,
    is_converted: bool,
    is_forgotten: bool,
}

fn push_retirement_steps(
    state: RetirementModel,
    next: &mut Vec<RetirementModel>,
    removed_guard: Option<ConversionGuard>,
) {
    let has_guard = |guard| removed_guard != Some(guard);
    if state.disks.iter().all(|disk| disk.put == LatePutStep::Acknowledged) {
        next.push(RetirementModel { is_committed: true, ..state });
    }
    let reports = state.disks.iter().filter(|disk| disk.pass == RetirementPassStep::Reported).count();
    if reports >= if has_guard(ConversionGuard::WaitForEveryDisk) { 3 } else { 1 } {
        next.push(RetirementModel { is_forgotten: true, ..state });
    }
    let is_readable = state.disks.iter().filter(|disk| disk.has_shard).count() >= 2;
    for (at, disk) in state.disks.into_iter().enumerate() {
        let with_disk = |disk: ShardHolder| with_change(state, |state| state.disks[at] = disk);
        next.push(with_disk(ShardHolder { has_new_map: true, ..disk }));
        // A restart with the old map. The root group's leader keeps the report.
        let is_reported = disk.pass == RetirementPassStep::Reported;
        let has_new_map = is_reported && has_guard(ConversionGuard::FenceSurvivesRestart);
        next.push(with_disk(ShardHolder {
            has_new_map,
            pass: if is_reported { disk.pass } else { RetirementPassStep::Waiting },
            ..disk
        }));
        let passes = |guard| !disk.has_new_map || !has_guard(guard);
        match disk.put {
            LatePutStep::Sent if passes(ConversionGuard::FenceBeforePut) => {
                next.push(with_disk(ShardHolder { put: LatePutStep::Admitted, ..disk }))
            }
            LatePutStep::Admitted => {
                next.push(with_disk(ShardHolder { put: LatePutStep::Stored, has_shard: true, ..disk }))
            }
            LatePutStep::Stored if passes(ConversionGuard::FenceAfterPut) => {
                next.push(with_disk(ShardHolder { put: LatePutStep::Acknowledged, ..disk }))
            }
            _ => {}
        }
        let with_pass = |pass| with_disk(ShardHolder { pass, ..disk });
        next.push(match disk.pass {
            RetirementPassStep::Waiting if disk.has_new_map => {
                with_pass(if disk.has_shard { RetirementPassStep::FoundShard } else { RetirementPassStep::Reported })
            }
            RetirementPassStep::FoundShard
                if is_readable && (state.is_committed || has_guard(ConversionGuard::ConvertUnreferenced)) =>
            {
                RetirementModel {
                    is_converted: true,
                    ..with_disk(ShardHolder { pass: RetirementPassStep::Reported, has_shard: false, ..disk })
                }
            }
            RetirementPassStep::FoundShard => with_pass(RetirementPassStep::FoundUnreadable),
            RetirementPassStep::FoundUnreadable => {
                with_pass(if state.is_committed { RetirementPassStep::Waiting } else { RetirementPassStep::Reported })
            }
            _ => state,
        });
    }
}

#[test]
fn a_scheme_is_forgotten_safely_despite_a_late_writer_only_with_every_guard() {
    let is_lost = |state: &RetirementModel| state.is_committed && state.is_forgotten && !state.is_converted;
    let loss = |removed_guard| {
        find_loss(RetirementModel::default(), |state, next| push_retirement_steps(state, next, removed_guard), is_lost)
    };
    assert_eq!(loss(None), None);
    for guard in [
        ConversionGuard::FenceAfterPut,
        ConversionGuard::FenceSurvivesRestart,
        ConversionGuard::ConvertUnreferenced,
        ConversionGuard::WaitForEveryDisk,
    ] {
        assert!(loss(Some(guard)).is_some(), "{guard:?}");
    }
    // The check before the put only saves a write.
    assert_eq!(loss(Some(ConversionGuard::FenceBeforePut)), None);
}
