//! The power-cut drill. Under writes, each round injects a pair of faults, and then cuts the power underneath the whole
//! process. Unsynced pages and directory entries may be lost, but no acknowledged write may be.
//!
//! The rounds run in series, each on a new server and with the next seed. `CAIRN_FAULT_SEED` sets the first seed, and
//! `CAIRN_POWER_CUTS` the number of rounds.

mod drill;
mod faults;
pub mod file;
mod load;
pub mod mount;
mod narrow_windows;
mod plan;
pub mod spindle;
pub mod volume;

use cairn_storage_testing::default_or_full;
use futures::StreamExt;

use self::mount::can_mount_volumes;
use crate::harness::env_number;

/// A round mostly waits for the server's timers.
const CONCURRENT_SERIES: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_after_two_faults_loses_nothing_that_was_acknowledged() {
    if !can_mount_volumes() {
        eprintln!("skipped: file systems cannot be mounted here");
        return;
    }
    let first_seed = env_number("CAIRN_FAULT_SEED").unwrap_or(31);
    let rounds = env_number("CAIRN_POWER_CUTS").unwrap_or(default_or_full(3, 200));
    let series_len = default_or_full(1, 5);
    let all_series = (0..rounds.div_ceil(series_len)).map(|index| async move {
        let seed = first_seed + index;
        let result = tokio::spawn(drill::run_series(seed, series_len.min(rounds - index * series_len))).await;
        result.err().map(|error| format!("seed {seed}: {error}"))
    });
    let results: Vec<_> = futures::stream::iter(all_series).buffer_unordered(CONCURRENT_SERIES).collect().await;
    let failures: Vec<String> = results.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{} series failed:\n{}", failures.len(), failures.join("\n"));
}
