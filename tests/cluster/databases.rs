//! Tests that damage the nodes' RocksDB files while clients are active.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::TestCluster;
use super::workload::KeyWorkload;
use crate::harness::eventually;
use crate::metadata_damage::{assert_readable, corrupt_inline_body, corrupt_object_record, put_inline_objects};

const TIMEOUT: Duration = Duration::from_secs(180);

async fn wait_until_fsck_is_clean(cluster: &TestCluster) {
    eventually("fsck --verify is clean", TIMEOUT, async || cluster.run_cli(&["fsck", "--verify"]).await.0 == 0).await;
}

/// The table and blob files of a disk's metadata and of its chunk index.
fn database_files(disk: &Path) -> Vec<PathBuf> {
    let entries =
        ["meta/db", "chunks/index"].into_iter().flat_map(|name| fs::read_dir(disk.join(name)).expect("a database"));
    let mut files: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.retain(|path| path.extension().is_some_and(|kind| kind == "sst" || kind == "blob"));
    files.sort();
    files
}

/// Flips bits in the RocksDB files of a node, or deletes one. Half of the time the node is restarted meanwhile.
pub async fn damage_database_files(cluster: &mut TestCluster, node: usize, should_delete: bool, rng: &mut StdRng) {
    // The scan flushes the write-ahead log, so recent records are in the files.
    wait_until_fsck_is_clean(cluster).await;
    let should_restart = rng.random();
    if should_restart {
        cluster.kill(node);
    }
    let files = database_files(&cluster.nodes[node].random_disk(rng));
    let count = if should_delete { 1 } else { rng.random_range(1..=4) };
    for path in files.choose_multiple(rng, count) {
        println!("  {} is {}", path.display(), if should_delete { "deleted" } else { "damaged" });
        // A compaction may have removed it just now.
        let Ok(file) = File::options().read(true).write(true).open(path) else { continue };
        let length = file.metadata().expect("its length").len();
        if should_delete {
            let _ = fs::remove_file(path);
        } else if length > 0 {
            let offset = rng.random_range(0..length);
            let mut byte = [0];
            file.read_exact_at(&mut byte, offset).expect("a byte is read");
            file.write_all_at(&[byte[0] ^ 1 << rng.random_range(0..8)], offset).expect("a byte is written");
        }
    }
    if should_restart {
        cluster.restart(node);
    }
    wait_until_fsck_is_clean(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_nodes_that_are_all_damaged_repair_each_other_under_load() {
    let mut cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    put_inline_objects(&cluster.s3()).await;
    let workload = KeyWorkload::start(cluster.s3(), 9).await;
    wait_until_fsck_is_clean(&cluster).await;
    for (node, number) in [10, 220, 430].into_iter().enumerate() {
        let disk = cluster.nodes[node].directory.join("disk");
        corrupt_inline_body(&disk, number + 1);
        corrupt_object_record(&disk, number);
    }
    let (code, report) = cluster.run_cli(&["fsck", "--verify"]).await;
    assert!(code == 1 && report.contains("damaged metadata"), "{report}");
    wait_until_fsck_is_clean(&cluster).await;
    workload.stop_and_verify().await;
    assert!(cluster.nodes.iter().all(|node| !node.directory.join("disk/meta.lost").exists()));
    // Any two nodes have everything.
    cluster.kill(0);
    assert_readable(&cluster.s3(), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_chunk_index_is_rebuilt_from_the_segments() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("indexed").await;
    s3.put("indexed", "key", crate::harness::seeded_body(1, 1 << 20)).await;
    cluster.wait_until_healthy(TIMEOUT).await;
    cluster.terminate(1).await;
    let disk = cluster.nodes[1].directory.join("disk");
    let tables: Vec<_> =
        database_files(&disk).into_iter().filter(|path| path.starts_with(disk.join("chunks"))).collect();
    assert!(!tables.is_empty());
    for path in tables {
        File::options().write(true).open(path).and_then(|file| file.write_all_at(b"rot", 20)).expect("it is damaged");
    }
    cluster.restart(1);
    wait_until_fsck_is_clean(&cluster).await;
    cluster.nodes[1].wait_for_log("the damaged chunk index was rebuilt").await;
}
