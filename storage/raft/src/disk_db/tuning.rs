//! RocksDB options of the metadata database, sized from the disk's reserve and the memory budget.

use std::ops::RangeInclusive;

use cairn_storage_base::{descriptors, memory, runtime};
use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, Options, WriteBufferManager};

use super::{LOG_FAMILY, STATE_FAMILY};

/// RocksDB's default numbers of level 0 files at which it slows writes down, and stops them.
const LEVEL0_SLOWDOWN_FILES: i32 = 20;
const LEVEL0_STOP_FILES: i32 = 36;
/// A read may search every level 0 file, and they must all fit the limit on open files.
const MAX_FILE_FACTOR: usize = 4;

/// Returns the factor by which the memory budget shrinks memtables, and so multiplies the level 0 files.
pub(super) fn level0_file_factor() -> i32 {
    const FULL_BYTES: usize = 16 << 20;
    (FULL_BYTES / memory::scale_memtable_size(FULL_BYTES)).min(MAX_FILE_FACTOR) as i32
}

/// Returns the options of all column families: Raft's own, and then those of `state_machines`.
///
/// A database runs one compaction at a time, and the other families' level 0 files pile up meanwhile. RocksDB's limits
/// count those files whatever their size, so they grow by `file_factor`. Otherwise, under a small budget, one long
/// compaction would stop all writes until commands time out.
pub(super) fn all_family_options(
    cache: &Cache,
    state_machines: Vec<(&'static str, Options)>,
    reserve: u64,
    file_factor: i32,
) -> Vec<(&'static str, Options)> {
    let mut families = vec![
        ("default", family_options(cache, 1 << 20)),
        (LOG_FAMILY, log_options(cache, reserve, file_factor)),
        (STATE_FAMILY, family_options(cache, 2 << 20)),
    ];
    families.extend(state_machines);
    for (_, options) in &mut families {
        bound_compactions(options, reserve);
        options.set_level_zero_slowdown_writes_trigger(LEVEL0_SLOWDOWN_FILES * file_factor);
        options.set_level_zero_stop_writes_trigger(LEVEL0_STOP_FILES * file_factor);
    }
    families
}

pub(super) fn database_options(write_buffers: &WriteBufferManager, reserve: u64) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_write_buffer_manager(write_buffers);
    options.set_paranoid_checks(true);
    // After a crash the write-ahead log is good up to some point, which is at or after the last fsync.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_track_and_verify_wals_in_manifest(true);
    // Only with this option is an error of the write-ahead log final. Otherwise RocksDB recovers from a lack of space by
    // itself: it retries the fsync and flushes one family after another, and does not open after a crash between two.
    // An unsynced write survives a kill only after `flush_wal`.
    options.set_manual_wal_flush(true);
    options.set_max_total_wal_size(clamped_fraction(reserve, 4, 8 << 20..=256 << 20));
    // Write table and blob files to the disk as they grow, not in one burst that the log's fsyncs would queue behind.
    // This only starts writeback: each file is still fsynced at its end.
    options.set_bytes_per_sync(1 << 20);
    // Concurrent compactions would each need their own free space, so one is divided between threads instead.
    options.set_max_background_jobs(2);
    options.set_max_subcompactions(threads_per_compaction(runtime::cpu_count()));
    let (open_files, shard_bits) = descriptors::installed_limits().table_cache_options();
    options.set_max_open_files(open_files);
    options.set_table_cache_num_shard_bits(shard_bits);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    options.set_stats_dump_period_sec(0);
    options
}

/// Leaves three quarters of the CPUs to requests.
fn threads_per_compaction(cpus: usize) -> u32 {
    (cpus / 4).clamp(1, 8) as u32
}

fn family_options(cache: &Cache, write_buffer: usize) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_format_version(5);
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(memory::scale_memtable_size(write_buffer));
    // Log entries are purged too soon for compression to pay off.
    options.set_compression_type(DBCompressionType::None);
    options
}

/// Returns the options of the Raft log's column family. Log entries outlive any memtable, so a large memtable saves no
/// writes. It only exhausts the process's write buffer budget, after which RocksDB flushes column families oldest
/// first, however small, at several fsyncs each.
fn log_options(cache: &Cache, reserve: u64, file_factor: i32) -> Options {
    let mut options = family_options(cache, clamped_fraction(reserve, 16, 4 << 20..=8 << 20) as usize);
    options.set_max_write_buffer_number(3);
    // Each compaction rewrites the whole log, so let more files accumulate first if the reserve allows it.
    options.set_level_zero_file_num_compaction_trigger(clamped_fraction(reserve, 32 << 20, 4..=8) as i32 * file_factor);
    options
}

/// Limits a compaction's temporary output to half of the reserve, so that it cannot take the last free space from
/// writers.
fn bound_compactions(options: &mut Options, reserve: u64) {
    options.set_target_file_size_base(clamped_fraction(reserve, 32, 2 << 20..=64 << 20));
    options.set_blob_file_size(clamped_fraction(reserve, 8, 2 << 20..=64 << 20));
    options.set_max_bytes_for_level_base(base_level_bytes(reserve));
    options.set_max_compaction_bytes(max_compaction_bytes(reserve));
}

fn base_level_bytes(reserve: u64) -> u64 {
    clamped_fraction(reserve, 8, 16 << 20..=256 << 20)
}

fn max_compaction_bytes(reserve: u64) -> u64 {
    clamped_fraction(reserve, 4, 32 << 20..=1600 << 20)
}

/// Returns the maximum bytes of table files that one compaction reads, not counting level 0.
pub(crate) fn largest_compaction_bytes(reserve: u64) -> u64 {
    base_level_bytes(reserve) + max_compaction_bytes(reserve)
}

fn clamped_fraction(reserve: u64, divisor: u64, bounds: RangeInclusive<u64>) -> u64 {
    (reserve / divisor).clamp(*bounds.start(), *bounds.end())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use rocksdb::{CompactionDecision, DB};

    use super::*;

    const MEMTABLE_BYTES: usize = 64 << 10;
    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Returns how many log files can be flushed during another family's compaction before writes are delayed.
    fn files_until_writes_slow_down(file_factor: i32) -> u64 {
        let dir = tempfile::tempdir().unwrap();
        let cache = Cache::new_lru_cache(1 << 20);
        let (started, has_started) = mpsc::channel();
        let (finish, may_finish) = mpsc::channel::<()>();
        let mut slow = Options::default();
        slow.set_compaction_filter("wait", move |_: u32, _: &[u8], _: &[u8]| {
            let _ = started.send(());
            let _ = may_finish.recv_timeout(TIMEOUT);
            CompactionDecision::Keep
        });
        let mut options = database_options(&WriteBufferManager::new_write_buffer_manager(64 << 20, false), 1 << 30);
        options.set_env(&rocksdb::Env::mem_env().unwrap());
        let mut families = all_family_options(&cache, vec![("slow", slow)], 1 << 30, file_factor);
        families.iter_mut().for_each(|(_, options)| options.set_write_buffer_size(MEMTABLE_BYTES));
        let db = DB::open_cf_with_opts(&options, dir.path(), families).unwrap();
        let slow = db.cf_handle("slow").unwrap();
        let log = db.cf_handle(LOG_FAMILY).unwrap();
        db.put_cf(&slow, b"key", b"value").unwrap();
        let property = |name: &str| db.property_int_value_cf(&log, name).unwrap().unwrap();
        std::thread::scope(|scope| {
            let _finish = finish;
            // An automatic compaction may only move its files, without running the filter.
            scope.spawn(|| db.compact_range_cf(&db.cf_handle("slow").unwrap(), None::<&[u8]>, None::<&[u8]>));
            has_started.recv_timeout(TIMEOUT).unwrap();
            // An explicit flush would wait instead of causing the delay.
            while property("rocksdb.actual-delayed-write-rate") == 0 {
                db.put_cf(&log, b"key", vec![0; 2 * MEMTABLE_BYTES]).unwrap();
                while property("rocksdb.num-immutable-mem-table") > 0 {
                    std::thread::yield_now();
                }
            }
            property("rocksdb.num-files-at-level0")
        })
    }

    #[test]
    fn a_larger_machine_compacts_on_more_threads() {
        assert_eq!([1, 2, 8, 16, 256].map(threads_per_compaction), [1, 1, 2, 4, 8]);
    }

    #[test]
    fn smaller_memtables_may_flush_more_often_during_a_long_compaction() {
        assert_eq!(files_until_writes_slow_down(1), 20);
        assert_eq!(files_until_writes_slow_down(4), 80);
    }
}
