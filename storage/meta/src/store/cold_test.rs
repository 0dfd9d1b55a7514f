//! Counts the blocks that commands and queries read when nothing is cached.

use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_base::types::UserId;
use rocksdb::perf::{PerfContext, PerfMetric};

use super::*;
use crate::testing::{
    BUCKET, GroupRig, complete_upload_command, create_bucket_command, delete_objects_command, dump_records, memory_db,
};

const ROWS: u16 = 300;

fn key(number: u16) -> String {
    format!("{number:0500}")
}

fn filled_rig() -> GroupRig {
    let mut rig = GroupRig::from_store(GroupStore::open(memory_db(), GroupId(1)).unwrap());
    rig.apply_command(create_bucket_command(BUCKET)).unwrap();
    for number in 0..ROWS {
        rig.put_chunked_object(&key(number), &[1; 8]);
    }
    rig
}

/// Moves the rows into new table files, whose data blocks are not cached.
fn flush(rig: &GroupRig) {
    for cf in MetaCf::ALL {
        let family = cf_handle(&rig.store.db, cf).unwrap();
        // A compaction would replace the blocks that a prefetch has cached.
        #[expect(clippy::disallowed_methods, reason = "no write fails in this test")]
        rig.store.db.set_options_cf(&family, &[("disable_auto_compactions", "true")]).unwrap();
        rig.store.db.flush_cf(&family).unwrap();
    }
}

fn count_perf_metric(metric: PerfMetric, work: impl FnOnce()) -> u64 {
    let mut counters = PerfContext::default();
    counters.reset();
    work();
    counters.metric(metric)
}

fn block_reads(work: impl FnOnce()) -> u64 {
    count_perf_metric(PerfMetric::BlockReadCount, work)
}

fn delete_range(numbers: std::ops::Range<u16>) -> Command {
    let keys: Vec<_> = numbers.map(key).collect();
    let keys: Vec<_> = keys.iter().map(String::as_str).collect();
    let Command::DeleteObjects { bucket, targets } = delete_objects_command(&keys) else { unreachable!() };
    let targets = targets.into_iter().map(|target| (target, VersionSelector::Current)).collect();
    Command::DeleteVersions { bucket, owner: UserId::default(), targets, bypass: false }
}

fn delete_all(_: &mut GroupRig) -> Command {
    delete_range(0..ROWS)
}

fn prefetch(rig: &mut GroupRig, command: Command) {
    let batch = CommandBatch { stamped_ms: rig.now, envelopes: vec![rig.next_envelope(command)] };
    rig.store.prefetch(&batch, &AtomicBool::new(false));
}

fn collect_command(rig: &mut GroupRig) -> Command {
    let command = delete_all(rig);
    rig.apply_command(command).unwrap();
    Command::CollectGarbage { limit: 10_000, grace_ms: 0 }
}

fn complete_with_one_part(rig: &mut GroupRig) -> Command {
    let upload = rig.start_upload("parts");
    let parts: Vec<_> = (1..=ROWS).map(|number| rig.upload_part("parts", upload, number, &[1; 8])).collect();
    complete_upload_command("parts", upload, vec![parts[0]], rig.next_manifest_id(), 8)
}

fn abort_command(rig: &mut GroupRig) -> Command {
    let Command::CompleteUpload { bucket, key, upload, .. } = complete_with_one_part(rig) else { unreachable!() };
    Command::AbortUpload { bucket, key, upload }
}

#[test]
fn a_prefetch_changes_nothing_and_leaves_apply_no_block_to_read() {
    for prepare in [delete_all, collect_command, complete_with_one_part, abort_command] {
        let mut rig = filled_rig();
        let command = prepare(&mut rig);
        assert!(command.needs_prefetch());
        let batch = CommandBatch { stamped_ms: rig.now, envelopes: vec![rig.next_envelope(command)] };
        let before = dump_records(&rig.store);
        rig.store.prefetch(&batch, &AtomicBool::new(false));
        assert!(dump_records(&rig.store) == before);
        flush(&rig);
        assert_eq!(block_reads(|| rig.store.prefetch(&batch, &AtomicBool::new(true))), 0);
        assert!(block_reads(|| rig.store.prefetch(&batch, &AtomicBool::new(false))) > 5);
        assert_eq!(block_reads(|| assert!(rig.apply(batch.envelopes)[0].is_ok())), 0);
    }
}

#[test]
fn the_prefetch_of_a_cached_delete_looks_up_few_of_its_rows() {
    let mut rig = filled_rig();
    let prefetched = count_perf_metric(PerfMetric::GetFromMemtableCount, || prefetch(&mut rig, delete_range(0..ROWS)));
    let applied = count_perf_metric(PerfMetric::GetFromMemtableCount, || {
        assert!(rig.apply_command(delete_range(0..ROWS)).is_ok())
    });
    assert!(prefetched < applied / 8, "{prefetched} of {applied}");
}

#[test]
fn a_partly_cached_delete_is_prefetched_completely() {
    for cached in [0..ROWS * 3 / 4, ROWS / 4..ROWS] {
        let mut rig = filled_rig();
        flush(&rig);
        prefetch(&mut rig, delete_range(cached));
        assert!(block_reads(|| prefetch(&mut rig, delete_range(0..ROWS))) > 0);
        assert_eq!(block_reads(|| assert!(rig.apply_command(delete_range(0..ROWS)).is_ok())), 0);
    }
}

#[test]
fn a_cancelled_query_reads_no_further_row_and_returns_no_partial_result() {
    let rig = filled_rig();
    let cancelled = AtomicBool::new(false);
    flush(&rig);
    let view = rig.store.view().with_cancellation(&cancelled);
    let mut rows = 0;
    let scan = view.scan(&view.keys.whole_family_range(MetaCf::Current), usize::MAX, |_, _| {
        rows += 1;
        cancelled.store(rows >= 3, Ordering::Relaxed);
        Ok(())
    });
    assert!(scan.is_err() && rows == 3);
    let query = Query::References { after: None, limit: 1000 };
    assert_eq!(block_reads(|| assert_eq!(rig.store.query_cancellable(&query, &cancelled).unwrap(), None)), 0);
    assert!(block_reads(|| drop(rig.query(query))) > 0);
}
