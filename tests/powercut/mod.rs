//! Simulates power cuts underneath the whole process, including its chunk stores and RocksDB instances. Unsynced pages
//! and directory entries may be lost, but no acknowledged write may be.

pub mod mount;
pub mod spindle;
pub mod volume;

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use self::mount::MountedVolume;
use self::volume::MemoryVolume;
use crate::crash::{WRITERS, WriteJournal, verify_journal, verify_listing, write_until_failure};
use crate::harness::TestServer;

/// Returns the number of rounds, which `CAIRN_POWER_CUTS` overrides.
fn round_count() -> u64 {
    std::env::var("CAIRN_POWER_CUTS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(3)
}

/// `CAIRN_POWER_CUT_SEED` repeats a run.
fn seed() -> u64 {
    std::env::var("CAIRN_POWER_CUT_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(11)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_loses_nothing_that_was_acknowledged() {
    let mut rng = StdRng::seed_from_u64(seed());
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mount_point = directory.path().join("power");
    let disks: Vec<_> = (1..=3).map(|number| mount_point.join(format!("disk{number}"))).collect();
    let Some(mut mounted) = MountedVolume::mount(MemoryVolume::default(), &mount_point) else {
        eprintln!("skipped: file systems cannot be mounted here");
        return;
    };
    let mut server = TestServer::start_on(directory, disks, &["--gc-grace", "20s", "--chunk-size", "1MiB"]).await;
    server.s3().create_bucket("crash").await;
    let mut journals: Vec<WriteJournal> = vec![WriteJournal::new(); WRITERS as usize];
    for round in 0..round_count() {
        let writers = journals.into_iter().enumerate().map(|(writer, journal)| {
            let seed = rng.random();
            tokio::spawn(write_until_failure(server.s3(), seed, writer as u64, journal))
        });
        let writers: Vec<_> = writers.collect();
        tokio::time::sleep(Duration::from_millis(rng.random_range(100..3_000))).await;
        let surviving = mounted.cut_power(&mut rng);
        server.kill();
        journals = Vec::new();
        for writer in writers {
            journals.push(writer.await.expect("the writer ends when the server does"));
        }
        mounted.replace_volume(surviving);
        server.restart().await;
        for journal in &mut journals {
            verify_journal(&server.s3(), journal, round).await;
        }
        verify_listing(&server.s3(), &journals, round).await;
    }
    server.kill();
    mounted.unmount();
}
