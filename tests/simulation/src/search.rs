//! Runs seeds in child processes, and sums up their results.

use std::collections::BTreeMap;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::arguments::SimulationArguments;
use crate::machine::journal::{OUTCOME_FILE, RunOutcome};
use crate::machine::segments::tempdir;
use crate::plan::HourLongFault;

/// The real time after which one of several seeds counts as deadlocked.
const SEED_TIMEOUT: Duration = Duration::from_secs(600);

/// Nodes send each other their paths, and a message's length decides when it arrives. So all paths are padded to this.
const PATH_LEN: usize = 64;

/// The counters of rare paths, which `--coverage` requires.
const RARE_PATH_COUNTERS: [&str; 34] = [
    "cairn_raft_snapshots_installed_total",
    "cairn_raft_lease_waits_total",
    "cairn_raft_recovery_floors_total",
    "writes resumed after deletions",
    "cairn_read_cache_hits_total",
    "cairn_reads_hedged_total",
    "cairn_degraded_reads_total",
    "cairn_disk_failures_total",
    "cairn_chunk_full_total",
    "cairn_pending_writes_total",
    "cairn_pending_writes_expired_total",
    "cairn_chunks_repaired_total",
    "cairn_chunks_moved_total",
    "cairn_chunks_converted_total",
    "cairn_chunks_dropped_total",
    "cairn_gc_early_sweeps_total",
    "cairn_gc_holds_total",
    "cairn_gc_retouches_total",
    "copies",
    "uploads of deleted contents",
    "slow uploads",
    "slow downloads of removed objects",
    "uploads resumed after their chunk was swept",
    "lost majorities recovered",
    "unsynced records in a power cut",
    "cairn_full_scans_total",
    "cairn_scrub_corrupt_total",
    "cairn_rpc_refused_total",
    "deletions of live pieces checked",
    "drained nodes removed",
    "groups at their inline limit",
    "groups pinned",
    "requests that had to succeed during a fault",
    "statuses checked",
];

#[derive(Default)]
struct SearchTotals {
    seeds: u64,
    failed: u64,
    counters: BTreeMap<String, u64>,
}

pub fn run(arguments: &SimulationArguments) -> ExitCode {
    let is_search = arguments.seeds.is_some() || arguments.time.is_some();
    let count = arguments.seeds.unwrap_or(if is_search { u64::MAX } else { 1 });
    let seeds = Mutex::new((0..count).map(|offset| arguments.seed.wrapping_add(offset)));
    let totals = Mutex::new(SearchTotals::default());
    let started = Instant::now();
    let next_seed = || {
        let is_late = arguments.time.is_some_and(|time| started.elapsed() >= time);
        seeds.lock().next().filter(|_| !(is_late || (arguments.fail_fast && totals.lock().failed > 0)))
    };
    let work = || {
        while let Some(seed) = next_seed() {
            let mut outcome = run_seed(seed, !is_search);
            if arguments.replay && outcome.violation.is_none() {
                let replay = run_with_cpu_hog(|| run_seed(seed, false));
                let mismatch = (replay.digest != outcome.digest).then(|| "the digest differs".to_owned());
                outcome.violation =
                    replay.violation.or(mismatch).map(|violation| format!("only in its replay: {violation}"));
            }
            totals.lock().record_outcome(seed, outcome);
        }
    };
    thread::scope(|scope| {
        (0..arguments.jobs.map_or_else(cpu_count, usize::from)).for_each(|_| drop(scope.spawn(work)))
    });
    let totals = totals.into_inner();
    if is_search {
        totals.counters.iter().for_each(|(name, count)| println!("{count:14} {name}"));
        println!("{} seeds in {:.0?}, {} failed", totals.seeds, started.elapsed(), totals.failed);
    }
    let required = match arguments.overrides.hour {
        true => HourLongFault::all().into_iter().map(HourLongFault::counter_name).collect(),
        false => RARE_PATH_COUNTERS.map(str::to_owned).to_vec(),
    };
    let is_missed = |name: &&String| arguments.coverage && totals.counters.get(*name).is_none_or(|count| *count == 0);
    let missed = required.iter().filter(is_missed).inspect(|name| println!("never reached: {name}")).count();
    if totals.seeds > 0 && totals.failed == 0 && missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

impl SearchTotals {
    fn record_outcome(&mut self, seed: u64, RunOutcome { violation, digest, virtual_seconds, counters }: RunOutcome) {
        match &violation {
            Some(violation) => println!("seed {seed} FAILED: {violation} (at {virtual_seconds} s)"),
            None => println!("seed {seed} passed: {virtual_seconds} virtual seconds, digest {digest:016x}"),
        }
        self.seeds += 1;
        self.failed += u64::from(violation.is_some());
        counters.into_iter().for_each(|(name, count)| *self.counters.entry(name).or_default() += count);
    }
}

fn run_seed(seed: u64, prints_history: bool) -> RunOutcome {
    let temporary = tempdir();
    let started = Instant::now();
    let parent = temporary.path().canonicalize().expect("a directory");
    let directory = parent.join("_".repeat(
        PATH_LEN.checked_sub(parent.as_os_str().len() + 1).expect("CAIRN_TEST_MEMORY or TMPDIR is under 50 bytes long")
            + 1,
    ));
    std::fs::create_dir(&directory).expect("a directory");
    // This path stays valid if the executable is rebuilt meanwhile.
    let mut command = Command::new("/proc/self/exe");
    command.args(std::env::args_os().skip(1)).args(["--child", &seed.to_string(), "--directory"]).arg(&directory);
    let mut child =
        command.stdout(if prints_history { Stdio::inherit() } else { Stdio::null() }).spawn().expect("a child");
    while !prints_history && child.try_wait().expect("a child").is_none() {
        if started.elapsed() > SEED_TIMEOUT {
            child.kill().expect("a child");
        }
        thread::park_timeout(Duration::from_millis(10));
    }
    let status = child.wait().expect("a child");
    let outcome =
        std::fs::read(directory.join(OUTCOME_FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let violation = Some(format!("no result after {:.0?}: {status}", started.elapsed()));
    outcome.unwrap_or(RunOutcome { violation, ..RunOutcome::default() })
}

fn cpu_count() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn run_with_cpu_hog<T>(work: impl FnOnce() -> T) -> T {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                std::hint::spin_loop()
            }
        });
        let result = work();
        is_done.store(true, Relaxed);
        result
    })
}
