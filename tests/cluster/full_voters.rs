//! Voters that need space to catch up, on disks where freeing space needs a voter that has caught up.

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::time::{Duration, Instant};

use futures::StreamExt;
use tempfile::TempDir;

use super::TestCluster;
use crate::harness::{TmpfsDisk, admin, eventually, responds_ok, seeded_body};

const BUCKET: &str = "small";
const MIB: usize = 1 << 20;
/// The longest object that is stored in the metadata.
const INLINE_LEN: usize = 16 << 10;
const LARGE_LEN: usize = 4 * MIB;
const WRITERS: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(180);

/// Three nodes on small file systems. The fields are dropped in order.
struct SmallDiskCluster {
    cluster: TestCluster,
    disks: Vec<TmpfsDisk>,
    _directory: TempDir,
}

impl SmallDiskCluster {
    async fn start(sizes_mib: [u32; 3]) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mount = |(node, mib)| TmpfsDisk::mount(directory.path().join(format!("node{node}")), mib);
        let Some(disks) = sizes_mib.into_iter().enumerate().map(mount).collect::<Option<Vec<_>>>() else {
            eprintln!("skipped: file systems cannot be mounted here");
            return None;
        };
        // The default of the first disk, which the harness would otherwise lower.
        let reserve = format!("{}MiB", (sizes_mib[0] / 4).min(64));
        let directories = disks.iter().map(|disk| disk.0.clone()).collect();
        let cluster = TestCluster::start_in(directories, &["--reserve", &reserve]).await;
        cluster.s3().create_bucket(BUCKET).await;
        Some(Self { cluster, disks, _directory: directory })
    }

    fn free_mib(&self, node: usize) -> u64 {
        let space = rustix::fs::statvfs(&self.disks[node].0).expect("a file system");
        (space.f_bavail * space.f_frsize) >> 20
    }

    /// Saves an object, and retries as a client does. `StorageFull` is final.
    async fn put_with_retries(&self, key: &str, seed: u64, len: usize) {
        eventually("a write is acknowledged", TIMEOUT, async || {
            let result = self.cluster.s3().send("PUT", &format!("/{BUCKET}/{key}"), "", seeded_body(seed, len)).await;
            let Ok(response) = result else { return false };
            let status = response.status();
            let text = response.text().await.unwrap_or_default();
            assert!(!text.contains("StorageFull"), "{key}: {text}\n{}", self.problems_text().await);
            status.is_success()
        })
        .await;
    }

    async fn put_inline_objects(&self, numbers: Range<u64>, version: u64, writers: usize) {
        let save =
            async |number| self.put_with_retries(&format!("inline{number}"), version << 32 | number, INLINE_LEN).await;
        futures::stream::iter(numbers).for_each_concurrent(writers, save).await;
    }

    async fn problems_text(&self) -> String {
        self.cluster.status().await.unwrap_or_default()["problems"].to_string()
    }

    fn count_in_logs(&self, text: &str) -> usize {
        let logs = self.cluster.nodes.iter().map(|node| std::fs::read_to_string(node.log_path()).expect("a log"));
        logs.map(|log| log.matches(text).count()).sum()
    }

    /// Fills the first disk to its reserve with large objects, and then with small ones until its voter refuses entries.
    /// Returns the number of large objects.
    async fn fill_first_voters_disk(&self) -> u64 {
        const RESERVE_MIB: u64 = 50;
        let mut count = 0;
        while self.free_mib(0) > RESERVE_MIB + 1 {
            self.put_with_retries(&format!("large{count}"), count, LARGE_LEN).await;
            count += 1;
        }
        let mut inline_count = 0;
        while !self.problems_text().await.contains("voter-") {
            self.put_inline_objects(inline_count..inline_count + 50, 0, WRITERS).await;
            inline_count += 50;
            if self.free_mib(0) < RESERVE_MIB / 2 {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
        // Neither compactions nor the deletion of a few large objects free enough for these.
        self.put_inline_objects(inline_count..inline_count + 1_500, 0, WRITERS).await;
        count
    }

    async fn delete_large_objects(&self, count: u64) {
        for number in 0..count {
            let response = self.cluster.s3().send("DELETE", &format!("/{BUCKET}/large{number}"), "", Vec::new()).await;
            assert!(response.expect("a response").status().is_success());
        }
    }

    async fn are_voters_caught_up(&self) -> bool {
        let Some(status) = self.cluster.status().await else { return false };
        let groups = status["groups"].as_array().expect("the groups");
        !status["problems"].to_string().contains("voter-") && groups.iter().all(|group| group["changing"] == false)
    }

    async fn wait_until_writes_resume(&self) {
        eventually("writes resume", TIMEOUT, async || {
            let result =
                self.cluster.s3().send("PUT", &format!("/{BUCKET}/after"), "", seeded_body(1, LARGE_LEN)).await;
            result.is_ok_and(|response| response.status().is_success())
        })
        .await;
    }

    async fn wait_until_voters_catch_up(&self) {
        eventually("the voters keep up", TIMEOUT, || self.are_voters_caught_up()).await;
    }
}

/// Fills almost half of three disks with small objects. The last node misses `overwrites`, from `writers` clients.
async fn start_with_lagging_voter(overwrites: u64, writers: usize) -> Option<SmallDiskCluster> {
    let mut setup = SmallDiskCluster::start([400; 3]).await?;
    setup.put_inline_objects(0..(175 * MIB / INLINE_LEN) as u64, 0, WRITERS).await;
    setup.wait_until_voters_catch_up().await;
    setup.cluster.terminate(2).await;
    setup.put_inline_objects(0..overwrites, 1, writers).await;
    Some(setup)
}

/// Starts the last node, and checks that it catches up without filling its disk or repeating a snapshot.
async fn assert_catches_up(setup: &mut SmallDiskCluster) {
    setup.cluster.restart(2);
    let url = format!("http://127.0.0.1:{}/v1/health?caught-up", setup.cluster.nodes[2].rpc_port);
    eventually("the voter catches up", TIMEOUT, async || {
        for failure in ["will start over", "No space left"] {
            assert_eq!(setup.count_in_logs(failure), 0, "{failure}: {}", setup.problems_text().await);
        }
        responds_ok(&url).await && setup.are_voters_caught_up().await
    })
    .await;
    // The group now depends on that voter.
    setup.cluster.kill(0);
    setup.put_with_retries("after", 1, 10).await;
    assert!(setup.cluster.s3().get(BUCKET, "inline7").await == Some(seeded_body(1 << 32 | 7, INLINE_LEN)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_voter_whose_disk_cannot_hold_its_state_twice_catches_up_by_one_snapshot() {
    // One writer produces more entries than the log keeps.
    let Some(mut setup) = start_with_lagging_voter(4_800, 1).await else { return };
    assert_catches_up(&mut setup).await;
    assert_eq!(setup.count_in_logs("its replacement can use the space"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_voter_replays_a_long_log_without_filling_its_disk() {
    let Some(mut setup) = start_with_lagging_voter(3_600, WRITERS).await else { return };
    assert_catches_up(&mut setup).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_deleting_objects_frees_all_disks_while_one_voter_is_too_full_for_the_deletions() {
    let Some(setup) = SmallDiskCluster::start([200, 370, 370]).await else { return };
    let count = setup.fill_first_voters_disk().await;
    setup.delete_large_objects(count).await;
    let problems = setup.problems_text().await;
    for version in 0..80 {
        setup.put_with_retries("document", 1_000 + version, LARGE_LEN).await;
    }
    assert!(problems.contains("voter-needs-space") && !problems.contains("Bring"), "{problems}");
    setup.wait_until_voters_catch_up().await;
    assert!(setup.cluster.s3().get(BUCKET, "document").await == Some(seeded_body(1_079, LARGE_LEN)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_recover_continues_from_a_voter_that_lacks_swept_deletions_only_with_consent() {
    let Some(mut setup) = SmallDiskCluster::start([200, 370, 370]).await else { return };
    setup.put_with_retries("kept", 999, LARGE_LEN).await;
    setup.fill_first_voters_disk().await;
    setup.delete_large_objects(1).await;
    setup.cluster.try_cli(&["gc", "run", "--now", "--yes"]).await.expect("it does not wait for the full voter");
    (0..3).for_each(|node| setup.cluster.kill(node));
    setup.cluster.nodes.truncate(1);

    let remount = std::process::Command::new("mount").args(["-o", "remount,size=400m"]).arg(&setup.disks[0].0).status();
    assert!(remount.is_ok_and(|status| status.success()));
    let survivor = setup.cluster.nodes[0].directory.join("disk").display().to_string();
    let (code, output) = admin::run_cli(&["recover", &survivor, "--yes"]).await;
    assert!(code != 0 && output.contains("repeat this command with --accept-data-loss"), "{output}");
    let (code, output) = admin::run_cli(&["recover", &survivor, "--yes", "--accept-data-loss"]).await;
    assert!(code == 0 && output.contains("may come back unreadable"), "{output}");
    setup.cluster.restart(0);
    setup.cluster.wait_until_ready(TIMEOUT).await;
    assert!(setup.cluster.s3().get(BUCKET, "kept").await == Some(seeded_body(999, LARGE_LEN)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_recover_restores_service_when_one_voter_is_full_and_another_is_lost() {
    let Some(mut setup) = SmallDiskCluster::start([200, 370, 370]).await else { return };
    setup.put_with_retries("kept", 999, LARGE_LEN).await;
    let count = setup.fill_first_voters_disk().await;
    // The voter must not be able to catch up even with the space of its ballast.
    setup.put_inline_objects(1_000_000..1_001_500, 0, WRITERS).await;
    setup.cluster.kill(2);
    setup.cluster.nodes.truncate(2);
    let advice = format!("stop the node at {}, run `cairn recover", setup.cluster.addresses()[1]);
    eventually("the status explains the outage", TIMEOUT, async || {
        let _ = setup.cluster.s3().send("DELETE", &format!("/{BUCKET}/absent"), "", Vec::new()).await;
        let problems = setup.problems_text().await;
        problems.contains("too full to vote") && problems.contains(&advice)
    })
    .await;

    setup.cluster.kill(1);
    // Longer than the full voter remembers a single refusal.
    tokio::time::sleep(Duration::from_secs(6)).await;
    let survivor = setup.cluster.nodes[1].directory.join("disk").display().to_string();
    let (code, output) = admin::run_cli(&["recover", &survivor, "--yes"]).await;
    assert!(code == 0 && !output.contains(&setup.cluster.addresses()[0]), "{output}");
    setup.cluster.restart(1);
    setup.cluster.wait_until_ready(TIMEOUT).await;
    setup.delete_large_objects(count).await;
    setup.wait_until_writes_resume().await;
    setup.wait_until_voters_catch_up().await;
    assert!(setup.cluster.s3().get(BUCKET, "kept").await == Some(seeded_body(999, LARGE_LEN)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_recover_does_not_rely_on_a_nearly_full_voter_that_has_refused_nothing_yet() {
    const BELOW_RESERVE_MIB: u64 = 40;
    /// Longer than the pause between a node's attempts to reclaim space.
    const SETTLE_DELAY: Duration = Duration::from_secs(7);
    let Some(mut setup) = SmallDiskCluster::start([200, 370, 370]).await else { return };
    setup.put_with_retries("kept", 999, LARGE_LEN).await;
    // A disk below its reserve reclaims space from its databases, so take that too.
    let filler_path = setup.disks[0].0.join("filler");
    let mut filler = File::create(&filler_path).expect("a new file");
    let mut last_filled = Instant::now();
    while last_filled.elapsed() < SETTLE_DELAY {
        let excess_mib = setup.free_mib(0).saturating_sub(BELOW_RESERVE_MIB);
        if excess_mib > 0 {
            filler.write_all(&vec![1; excess_mib as usize * MIB]).expect("the filler fits");
            last_filled = Instant::now();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    drop(filler);
    assert!(!setup.problems_text().await.contains("voter-needs-space"));
    setup.cluster.kill(2);
    setup.cluster.nodes.truncate(2);
    setup.cluster.kill(1);

    let survivor = setup.cluster.nodes[1].directory.join("disk").display().to_string();
    let (code, output) = admin::run_cli(&["recover", &survivor, "--yes"]).await;
    assert!(code == 0 && output.contains("each will continue with a single voter"), "{output}");
    let (_, removed) = output.split_once("Permanently removed").expect("the lost node is removed");
    assert!(!removed.contains(&setup.cluster.addresses()[0]), "{output}");
    setup.cluster.restart(1);
    setup.cluster.wait_until_ready(TIMEOUT).await;
    assert!(setup.cluster.s3().get(BUCKET, "kept").await == Some(seeded_body(999, LARGE_LEN)));
    std::fs::remove_file(filler_path).expect("the filler exists");
    setup.wait_until_writes_resume().await;
    setup.wait_until_voters_catch_up().await;
}
