//! Voters that need space to catch up, on disks where freeing space needs a voter that has caught up.

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::time::{Duration, Instant};

use futures::StreamExt;
use tempfile::TempDir;

use super::Cluster;
use crate::harness::{SmallDisk, admin, body, eventually, responds_ok};

const BUCKET: &str = "small";
const MIB: usize = 1 << 20;
/// The longest object that is stored in the metadata.
const INLINE_LEN: usize = 16 << 10;
const LARGE_LEN: usize = 4 * MIB;
const WRITERS: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(180);

/// Three nodes on small file systems. The fields are dropped in order.
struct SmallCluster {
    cluster: Cluster,
    disks: Vec<SmallDisk>,
    _directory: TempDir,
}

impl SmallCluster {
    async fn start(sizes_mib: [u32; 3]) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mount = |(node, mib)| SmallDisk::mount(directory.path().join(format!("node{node}")), mib);
        let Some(disks) = sizes_mib.into_iter().enumerate().map(mount).collect::<Option<Vec<_>>>() else {
            eprintln!("skipped: file systems cannot be mounted here");
            return None;
        };
        // The default of the first disk, which the harness would otherwise lower.
        let reserve = format!("{}MiB", (sizes_mib[0] / 4).min(64));
        let directories = disks.iter().map(|disk| disk.0.clone()).collect();
        let cluster = Cluster::start_in(directories, &["--reserve", &reserve]).await;
        cluster.s3().create_bucket(BUCKET).await;
        Some(Self { cluster, disks, _directory: directory })
    }

    fn free_mib(&self, node: usize) -> u64 {
        let space = rustix::fs::statvfs(&self.disks[node].0).expect("a file system");
        (space.f_bavail * space.f_frsize) >> 20
    }

    /// Saves an object, and retries as a client does. `StorageFull` is final.
    async fn save(&self, key: &str, seed: u64, len: usize) {
        eventually("a write is acknowledged", TIMEOUT, async || {
            let sent = self.cluster.s3().send("PUT", &format!("/{BUCKET}/{key}"), "", body(seed, len)).await;
            let Ok(response) = sent else { return false };
            let status = response.status();
            let text = response.text().await.unwrap_or_default();
            assert!(!text.contains("StorageFull"), "{key}: {text}\n{}", self.problems().await);
            status.is_success()
        })
        .await;
    }

    async fn save_inline(&self, numbers: Range<u64>, version: u64, writers: usize) {
        let save = async |number| self.save(&format!("inline{number}"), version << 32 | number, INLINE_LEN).await;
        futures::stream::iter(numbers).for_each_concurrent(writers, save).await;
    }

    async fn problems(&self) -> String {
        self.cluster.status().await.unwrap_or_default()["problems"].to_string()
    }

    fn count_in_logs(&self, text: &str) -> usize {
        let logs = self.cluster.nodes.iter().map(|node| std::fs::read_to_string(node.log_path()).expect("a log"));
        logs.map(|log| log.matches(text).count()).sum()
    }

    /// Fills the first disk to its reserve with large objects, and then with small ones until its voter refuses entries.
    /// Returns the number of large objects.
    async fn starve_first_voter(&self) -> u64 {
        const RESERVE_MIB: u64 = 50;
        let mut count = 0;
        while self.free_mib(0) > RESERVE_MIB + 1 {
            self.save(&format!("large{count}"), count, LARGE_LEN).await;
            count += 1;
        }
        let mut inline_count = 0;
        while !self.problems().await.contains("voter-") {
            self.save_inline(inline_count..inline_count + 50, 0, WRITERS).await;
            inline_count += 50;
            if self.free_mib(0) < RESERVE_MIB / 2 {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
        // Neither compactions nor the deletion of a few large objects free enough for these.
        self.save_inline(inline_count..inline_count + 1_500, 0, WRITERS).await;
        count
    }

    async fn delete_large(&self, count: u64) {
        for number in 0..count {
            let response = self.cluster.s3().send("DELETE", &format!("/{BUCKET}/large{number}"), "", Vec::new()).await;
            assert!(response.expect("a response").status().is_success());
        }
    }

    async fn do_voters_keep_up(&self) -> bool {
        let Some(status) = self.cluster.status().await else { return false };
        let groups = status["groups"].as_array().expect("the groups");
        !status["problems"].to_string().contains("voter-") && groups.iter().all(|group| group["changing"] == false)
    }

    async fn wait_until_writes_resume(&self) {
        eventually("writes resume", TIMEOUT, async || {
            let sent = self.cluster.s3().send("PUT", &format!("/{BUCKET}/after"), "", body(1, LARGE_LEN)).await;
            sent.is_ok_and(|response| response.status().is_success())
        })
        .await;
    }

    async fn wait_until_voters_keep_up(&self) {
        eventually("the voters keep up", TIMEOUT, || self.do_voters_keep_up()).await;
    }
}

/// Fills almost half of three disks with small objects. The last node misses `overwrites`, from `writers` clients.
async fn miss_overwrites(overwrites: u64, writers: usize) -> Option<SmallCluster> {
    let mut small = SmallCluster::start([400; 3]).await?;
    small.save_inline(0..(175 * MIB / INLINE_LEN) as u64, 0, WRITERS).await;
    small.wait_until_voters_keep_up().await;
    small.cluster.terminate(2).await;
    small.save_inline(0..overwrites, 1, writers).await;
    Some(small)
}

/// Starts the last node, and checks that it catches up without filling its disk or repeating a snapshot.
async fn assert_catches_up(small: &mut SmallCluster) {
    small.cluster.restart(2);
    let url = format!("http://127.0.0.1:{}/v1/health?caught-up", small.cluster.nodes[2].rpc_port);
    eventually("the voter catches up", TIMEOUT, async || {
        for failure in ["will start over", "No space left"] {
            assert_eq!(small.count_in_logs(failure), 0, "{failure}: {}", small.problems().await);
        }
        responds_ok(&url).await && small.do_voters_keep_up().await
    })
    .await;
    // The group now depends on that voter.
    small.cluster.kill(0);
    small.save("after", 1, 10).await;
    assert!(small.cluster.s3().get(BUCKET, "inline7").await == Some(body(1 << 32 | 7, INLINE_LEN)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_voter_whose_disk_cannot_hold_its_state_twice_catches_up_by_one_snapshot() {
    // One writer produces more entries than the log keeps.
    let Some(mut small) = miss_overwrites(4_800, 1).await else { return };
    assert_catches_up(&mut small).await;
    assert_eq!(small.count_in_logs("its replacement can use the space"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_voter_replays_a_long_log_without_filling_its_disk() {
    let Some(mut small) = miss_overwrites(3_600, WRITERS).await else { return };
    assert_catches_up(&mut small).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_deleting_objects_frees_all_disks_while_one_voter_is_too_full_for_the_deletions() {
    let Some(small) = SmallCluster::start([200, 370, 370]).await else { return };
    let count = small.starve_first_voter().await;
    small.delete_large(count).await;
    let problems = small.problems().await;
    for version in 0..80 {
        small.save("document", 1_000 + version, LARGE_LEN).await;
    }
    assert!(problems.contains("voter-needs-space") && !problems.contains("Bring"), "{problems}");
    small.wait_until_voters_keep_up().await;
    assert!(small.cluster.s3().get(BUCKET, "document").await == Some(body(1_079, LARGE_LEN)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_recover_continues_from_a_voter_that_lacks_swept_deletions_only_with_consent() {
    let Some(mut small) = SmallCluster::start([200, 370, 370]).await else { return };
    small.save("kept", 999, LARGE_LEN).await;
    small.starve_first_voter().await;
    small.delete_large(1).await;
    small.cluster.command(&["gc", "run", "--now", "--yes"]).await.expect("it does not wait for the full voter");
    (0..3).for_each(|node| small.cluster.kill(node));
    small.cluster.nodes.truncate(1);

    let grown = std::process::Command::new("mount").args(["-o", "remount,size=400m"]).arg(&small.disks[0].0).status();
    assert!(grown.is_ok_and(|status| status.success()));
    let survivor = small.cluster.nodes[0].directory.join("disk").display().to_string();
    let (code, output) = admin::run(&["recover", &survivor, "--yes"]).await;
    assert!(code != 0 && output.contains("repeat this command with --accept-data-loss"), "{output}");
    let (code, output) = admin::run(&["recover", &survivor, "--yes", "--accept-data-loss"]).await;
    assert!(code == 0 && output.contains("may come back unreadable"), "{output}");
    small.cluster.restart(0);
    small.cluster.wait_until_ready(TIMEOUT).await;
    assert!(small.cluster.s3().get(BUCKET, "kept").await == Some(body(999, LARGE_LEN)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_recover_restores_service_when_one_voter_is_full_and_another_is_lost() {
    let Some(mut small) = SmallCluster::start([200, 370, 370]).await else { return };
    small.save("kept", 999, LARGE_LEN).await;
    let count = small.starve_first_voter().await;
    // The voter must not be able to catch up even with the space of its ballast.
    small.save_inline(1_000_000..1_001_500, 0, WRITERS).await;
    small.cluster.kill(2);
    small.cluster.nodes.truncate(2);
    let advice = format!("stop the node at {}, run `cairn recover", small.cluster.addresses()[1]);
    eventually("the status explains the outage", TIMEOUT, async || {
        let _ = small.cluster.s3().send("DELETE", &format!("/{BUCKET}/absent"), "", Vec::new()).await;
        let problems = small.problems().await;
        problems.contains("too full to vote") && problems.contains(&advice)
    })
    .await;

    small.cluster.kill(1);
    // Longer than the full voter remembers a single refusal.
    tokio::time::sleep(Duration::from_secs(6)).await;
    let survivor = small.cluster.nodes[1].directory.join("disk").display().to_string();
    let (code, output) = admin::run(&["recover", &survivor, "--yes"]).await;
    assert!(code == 0 && !output.contains(&small.cluster.addresses()[0]), "{output}");
    small.cluster.restart(1);
    small.cluster.wait_until_ready(TIMEOUT).await;
    small.delete_large(count).await;
    small.wait_until_writes_resume().await;
    small.wait_until_voters_keep_up().await;
    assert!(small.cluster.s3().get(BUCKET, "kept").await == Some(body(999, LARGE_LEN)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_recover_does_not_rely_on_a_nearly_full_voter_that_has_refused_nothing_yet() {
    const BELOW_RESERVE_MIB: u64 = 40;
    /// Longer than the pause between a node's attempts to reclaim space.
    const SETTLING_TIME: Duration = Duration::from_secs(7);
    let Some(mut small) = SmallCluster::start([200, 370, 370]).await else { return };
    small.save("kept", 999, LARGE_LEN).await;
    // A disk below its reserve reclaims space from its databases, so take that too.
    let filler_path = small.disks[0].0.join("filler");
    let mut filler = File::create(&filler_path).expect("a new file");
    let mut last_filled = Instant::now();
    while last_filled.elapsed() < SETTLING_TIME {
        let excess_mib = small.free_mib(0).saturating_sub(BELOW_RESERVE_MIB);
        if excess_mib > 0 {
            filler.write_all(&vec![1; excess_mib as usize * MIB]).expect("the filler fits");
            last_filled = Instant::now();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    drop(filler);
    assert!(!small.problems().await.contains("voter-needs-space"));
    small.cluster.kill(2);
    small.cluster.nodes.truncate(2);
    small.cluster.kill(1);

    let survivor = small.cluster.nodes[1].directory.join("disk").display().to_string();
    let (code, output) = admin::run(&["recover", &survivor, "--yes"]).await;
    assert!(code == 0 && output.contains("each will continue with a single voter"), "{output}");
    let (_, removed) = output.split_once("Permanently removed").expect("the lost node is removed");
    assert!(!removed.contains(&small.cluster.addresses()[0]), "{output}");
    small.cluster.restart(1);
    small.cluster.wait_until_ready(TIMEOUT).await;
    assert!(small.cluster.s3().get(BUCKET, "kept").await == Some(body(999, LARGE_LEN)));
    std::fs::remove_file(filler_path).expect("the filler exists");
    small.wait_until_writes_resume().await;
    small.wait_until_voters_keep_up().await;
}
