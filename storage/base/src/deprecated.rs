//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use zeroize::Zeroizing;

use crate::ballast::Ballast;
use crate::buffer::{ChunkAssembler, PooledBuffer};
use crate::descriptors::DescriptorLimits;
use crate::disk_share::{DiskCongested, DiskIo, DiskIoGuard, DiskScheduler};
use crate::placement::FailureTolerance;
use crate::queue::{FairSemaphore, SizeClass};
use crate::reload::ReloadTimer;
use crate::scrape::ScrapedGauges;
use crate::text_file::{TextFile, TextFileError};
use crate::types::{
    BucketStorageRule, ChunkId, ClusterGeneration, ClusterLevel, ClusterMap, ClusterSettings, DataLayout, DiskId,
    DiskState, Epoch, ErasureScheme, GcGrace, GenerationRelation, GenerationStamp, GroupEntry, GroupId, Incarnation,
    ManifestId, PlacementRow, PlacementTable, PressureChange, RecoveryEvent, ReplicaId, SpacePressure, StorageForm,
    UpgradeLevels,
};

impl Ballast {
    #[deprecated(note = "renamed to `resize_and_get_usable_space`")]
    pub fn keep(&self, free_space: u64) -> u64 {
        self.resize_and_get_usable_space(free_space)
    }
}

impl BucketStorageRule {
    #[deprecated(note = "renamed to `has_same_filter`")]
    pub fn has_filter_of(&self, other: &Self) -> bool {
        self.has_same_filter(other)
    }
}

impl ChunkAssembler {
    #[deprecated(note = "renamed to `max_memory_for`")]
    pub fn memory(len: usize) -> usize {
        Self::max_memory_for(len)
    }
}

impl ChunkId {
    #[deprecated(note = "renamed to `from_content`")]
    pub fn of(group: GroupId, bytes: &[u8]) -> Self {
        Self::from_content(group, bytes)
    }

    #[deprecated(note = "renamed to `piece_id`")]
    pub fn piece(self, form: StorageForm, position: usize) -> Option<Self> {
        self.piece_id(form, position)
    }

    #[deprecated(note = "renamed to `chunk_id`")]
    pub fn chunk(self) -> Self {
        self.chunk_id()
    }
}

impl ClusterGeneration {
    #[deprecated(note = "renamed to `with_recovery`")]
    pub fn next(&self, recovery: RecoveryEvent) -> Self {
        self.with_recovery(recovery)
    }

    #[deprecated(note = "renamed to `last_recovery`")]
    pub fn last(&self) -> Option<&RecoveryEvent> {
        self.last_recovery()
    }

    #[deprecated(note = "renamed to `has_lost_epoch`")]
    pub fn has_lost(&self, epoch: Epoch) -> bool {
        self.has_lost_epoch(epoch)
    }

    #[deprecated(note = "renamed to `compare_stamp`")]
    pub fn of_stamp(&self, stamp: GenerationStamp) -> GenerationRelation {
        self.compare_stamp(stamp)
    }

    #[deprecated(note = "renamed to `compare_peer`")]
    pub fn of(&self, other: &Self) -> GenerationRelation {
        self.compare_peer(other)
    }
}

impl ClusterMap {
    #[deprecated(note = "renamed to `outages_leave_under_two_nodes`")]
    pub fn lacks_second_node(&self) -> bool {
        self.outages_leave_under_two_nodes()
    }

    #[deprecated(note = "renamed to `out_disk_must_keep_pieces`")]
    pub fn pins_pieces_on(&self, disk: DiskId) -> bool {
        self.out_disk_must_keep_pieces(disk)
    }

    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(&self) -> ClusterLevel {
        self.required_level()
    }

    #[deprecated(note = "renamed to `achievable_copy_count`")]
    pub fn copies(&self) -> usize {
        self.achievable_copy_count()
    }

    #[deprecated(note = "renamed to `count_nodes_up_to_three`")]
    pub fn nodes_up_to_three(&self, states: &[DiskState]) -> usize {
        self.count_nodes_up_to_three(states)
    }

    #[deprecated(note = "renamed to `to_successor`")]
    pub fn succeeded_by(&self, new: Self) -> Option<Self> {
        self.to_successor(new)
    }

    #[deprecated(note = "renamed to `has_same_placement`")]
    pub fn places_like(&self, other: &Self) -> bool {
        self.has_same_placement(other)
    }
}

impl ClusterSettings {
    #[deprecated(note = "renamed to `differing_names`")]
    pub fn differing(&self, other: &Self) -> Vec<&'static str> {
        self.differing_names(other)
    }

    #[deprecated(note = "renamed to `with_fallback`")]
    pub fn or(&self, fallback: &Self) -> Self {
        self.with_fallback(fallback)
    }

    #[deprecated(note = "renamed to `with_defaults`")]
    pub fn whole(&self) -> Self {
        self.with_defaults()
    }
}

impl DataLayout {
    #[deprecated(note = "renamed to `tables_for_new_pieces`")]
    pub fn current_tables(&self) -> impl Iterator<Item = (StorageForm, &PlacementTable)> {
        self.tables_for_new_pieces()
    }

    #[deprecated(note = "renamed to `required_level`")]
    pub fn level(&self) -> ClusterLevel {
        self.required_level()
    }

    #[deprecated(note = "renamed to `target_copy_count`")]
    pub fn wanted_copies(&self) -> usize {
        self.target_copy_count()
    }

    #[deprecated(note = "renamed to `disk_share`")]
    pub fn share(&self, disk: DiskId) -> u16 {
        self.disk_share(disk)
    }
}

impl DescriptorLimits {
    #[deprecated(note = "renamed to `from_open_file_limit`")]
    pub fn plan(limit: usize, disks: usize, serves_s3: bool) -> Self {
        Self::from_open_file_limit(limit, disks, serves_s3)
    }

    #[deprecated(note = "renamed to `table_cache_options`")]
    pub fn table_cache(&self) -> (i32, i32) {
        self.table_cache_options()
    }
}

impl DiskScheduler {
    #[deprecated(note = "renamed to `run_io`")]
    pub async fn run<F: Future>(&self, io: DiskIo, work: impl FnOnce() -> F) -> Result<F::Output, DiskCongested> {
        self.run_io(io, work).await
    }

    #[deprecated(note = "renamed to `track_client_io`")]
    pub fn start_client(&self, io: DiskIo) -> DiskIoGuard<'_> {
        self.track_client_io(io)
    }
}

impl ErasureScheme {
    #[deprecated(note = "renamed to `data_shards`")]
    pub fn data(self) -> usize {
        self.data_shards()
    }

    #[deprecated(note = "renamed to `parity_shards`")]
    pub fn parity(self) -> usize {
        self.parity_shards()
    }

    #[deprecated(note = "renamed to `is_long_enough_to_shard`")]
    pub fn applies_to(self, stored_len: u32) -> bool {
        self.is_long_enough_to_shard(stored_len)
    }
}

impl FailureTolerance {
    #[deprecated(note = "renamed to `for_disks`")]
    pub fn of(map: &ClusterMap, disks: &[DiskId], needed: usize) -> Option<Self> {
        Self::for_disks(map, disks, needed)
    }

    #[deprecated(note = "renamed to `guaranteed`")]
    pub fn promised(map: &ClusterMap) -> Self {
        Self::guaranteed(map)
    }

    #[deprecated(note = "renamed to `meets_guarantee`")]
    pub fn keeps_promise(map: &ClusterMap, disks: &[DiskId], needed: usize) -> bool {
        Self::meets_guarantee(map, disks, needed)
    }

    #[deprecated(note = "renamed to `is_at_least`")]
    pub fn covers(self, other: Self) -> bool {
        self.is_at_least(other)
    }
}

impl FairSemaphore {
    #[deprecated(note = "renamed to `available_permits`")]
    pub fn available(&self) -> usize {
        self.available_permits()
    }
}

impl GcGrace {
    #[deprecated(note = "renamed to `effective`")]
    pub fn of(settings: &ClusterSettings, pressure: &SpacePressure) -> Self {
        Self::effective(settings, pressure)
    }

    #[deprecated(note = "renamed to `manifest_grace_ms`")]
    pub fn manifests_ms(self) -> u64 {
        self.manifest_grace_ms()
    }

    #[deprecated(note = "renamed to `chunk_grace_ms`")]
    pub fn chunks_ms(self) -> u64 {
        self.chunk_grace_ms()
    }

    #[deprecated(note = "renamed to `collect_interval`")]
    pub fn collect_every(self) -> Duration {
        self.collect_interval()
    }

    #[deprecated(note = "renamed to `scan_interval`")]
    pub fn walk_every(self) -> Duration {
        self.scan_interval()
    }

    #[deprecated(note = "renamed to `touch_interval_ms`")]
    pub fn touch_every_ms(self) -> u64 {
        self.touch_interval_ms()
    }
}

impl GroupEntry {
    #[deprecated(note = "renamed to `all_replicas`")]
    pub fn all(&self) -> impl Iterator<Item = (ReplicaId, DiskId)> + '_ {
        self.all_replicas()
    }
}

impl Incarnation {
    #[deprecated(note = "renamed to `history_with_new_incarnation`")]
    pub fn begin(history: &[Self], min_incarnation: u64) -> Vec<Self> {
        Self::history_with_new_incarnation(history, min_incarnation)
    }

    #[deprecated(note = "renamed to `matches`")]
    pub fn is(self, other: Self) -> bool {
        self.matches(other)
    }

    #[deprecated(note = "renamed to `is_in_history`")]
    pub fn was_lived(self, history: &[Self]) -> bool {
        self.is_in_history(history)
    }
}

impl ManifestId {
    #[deprecated(note = "renamed to `time_ordered`")]
    pub fn ascending(now_ms: u64) -> Self {
        Self::time_ordered(now_ms)
    }
}

impl PlacementRow {
    #[deprecated(note = "renamed to `assigned_and_leaving_disks`")]
    pub fn holders(&self) -> impl Iterator<Item = (DiskId, usize)> + '_ {
        self.assigned_and_leaving_disks()
    }

    #[deprecated(note = "renamed to `slot_of`")]
    pub fn position(&self, disk: DiskId) -> Option<usize> {
        self.slot_of(disk)
    }
}

impl PlacementTable {
    #[deprecated(note = "renamed to `row_number_of`")]
    pub fn number_of(&self, id: &ChunkId) -> usize {
        self.row_number_of(id)
    }
}

impl PooledBuffer {
    #[deprecated(note = "renamed to `from_pool`")]
    pub fn take() -> Self {
        Self::from_pool()
    }
}

impl ScrapedGauges {
    #[deprecated(note = "renamed to `set_gauge`")]
    pub fn gauge(&mut self, name: &'static str, labels: &[(&str, &dyn Display)], value: f64) {
        self.set_gauge(name, labels, value);
    }
}

impl SizeClass {
    #[deprecated(note = "renamed to `for_len`")]
    pub fn of(len: u64) -> Self {
        Self::for_len(len)
    }
}

impl SpacePressure {
    #[deprecated(note = "renamed to `with_change`")]
    pub fn changed(self, change: PressureChange) -> Option<Self> {
        self.with_change(change)
    }

    #[deprecated(note = "renamed to `is_triggered_by`")]
    pub fn is_caused_by(&self, capacity: u64, free: u64) -> bool {
        self.is_triggered_by(capacity, free)
    }
}

impl TextFile {
    #[deprecated(note = "renamed to `read_bounded`")]
    pub fn open(path: &Path, max_len: u64) -> Result<Self, TextFileError> {
        Self::read_bounded(path, max_len)
    }

    #[deprecated(note = "renamed to `require_private`")]
    pub fn private(self) -> Result<Self, TextFileError> {
        self.require_private()
    }

    #[deprecated(note = "renamed to `decode_text`")]
    pub fn text(&self) -> Result<Zeroizing<String>, TextFileError> {
        self.decode_text()
    }

    #[deprecated(note = "renamed to `decode_pem`")]
    pub fn pem(&self) -> Result<Zeroizing<String>, TextFileError> {
        self.decode_pem()
    }
}

impl UpgradeLevels {
    #[deprecated(note = "renamed to `max_of_each`")]
    pub fn merge(self, other: Self) -> Self {
        self.max_of_each(other)
    }

    #[deprecated(note = "renamed to `settled_at`")]
    pub const fn at(level: ClusterLevel) -> Self {
        Self::settled_at(level)
    }
}

impl ReloadTimer {
    #[deprecated(note = "renamed to `wait_for_poll_or_reload`")]
    pub async fn wait(&mut self) -> bool {
        self.wait_for_poll_or_reload().await
    }
}
