//! Tests that the disks of a large node do not use up the memory and threads that they share.

use std::time::Duration;

use futures::future::join_all;
use tokio::task::JoinSet;

use crate::harness::{TestServer, eventually, seeded_body};
use crate::powercut::mount::MountedVolume;
use crate::powercut::volume::MemoryVolume;

const TIMEOUT: Duration = Duration::from_secs(60);
const BUCKET: &str = "many";
const OBJECT_LEN: usize = 20_000;
/// A fixed budget makes the limits independent of the machine.
const ARGUMENTS: [&str; 4] = ["--memory", "4GiB", "--metadata-groups", "1"];

async fn start_with_objects(disks: usize, objects: u64) -> TestServer {
    let server = TestServer::start(disks, &ARGUMENTS).await;
    put_objects(&server, objects).await;
    server
}

async fn put_objects(server: &TestServer, objects: u64) {
    let s3 = server.s3();
    s3.create_bucket(BUCKET).await;
    join_all((0..objects).map(async |key| s3.put(BUCKET, &key.to_string(), seeded_body(key, OBJECT_LEN)).await)).await;
    server.wait_for_healthy_pieces(3 * objects, TIMEOUT).await;
}

/// Counts the table files of all databases. Each flush of a memtable creates one.
fn count_table_files(server: &TestServer) -> usize {
    let databases = server.disks().iter().flat_map(|disk| [disk.join("meta/db"), disk.join("chunks/index")]);
    let files = databases.flat_map(|database| std::fs::read_dir(database).expect("a database")).flatten();
    files.filter(|file| file.path().extension().is_some_and(|extension| extension == "sst")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_few_writes_to_20_disks_flush_no_memtable() {
    assert_eq!(count_table_files(&start_with_objects(20, 20).await), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_72_disks_serve_without_flushing_and_survive_a_restart() {
    const OBJECTS: u64 = 100;
    let mut server = start_with_objects(72, OBJECTS).await;
    assert_eq!(count_table_files(&server), 0);
    assert!(server.terminate().await.success());
    server.restart().await;
    server.wait_for_healthy_pieces(3 * OBJECTS, TIMEOUT).await;
    let s3 = server.s3();
    for key in 0..OBJECTS {
        assert!(s3.get(BUCKET, &key.to_string()).await == Some(seeded_body(key, OBJECT_LEN)), "object {key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_metadata_is_written_while_chunk_reads_hang_on_20_disks() {
    const OBJECTS: u64 = 200;
    /// Above Tokio's default limit of 512, and below the 640 that these disks may occupy.
    const HUNG_READS: usize = 560;
    let mut server = TestServer::start(20, &ARGUMENTS).await;
    let paths: Vec<_> = server.disks().iter().map(|disk| disk.join("chunks/segments")).collect();
    let volumes: Option<Vec<_>> =
        paths.iter().map(|path| MountedVolume::mount(MemoryVolume::default(), path)).collect();
    let Some(volumes) = volumes else { return eprintln!("skipped: file systems cannot be mounted here") };
    put_objects(&server, OBJECTS).await;
    server.terminate().await;
    // Mounting again empties the page cache.
    let mounts = volumes.into_iter().zip(&paths).map(|(volume, path)| MountedVolume::mount(volume.unmount(), path));
    let volumes: Vec<_> = mounts.map(|mounted| mounted.expect("it could be mounted before")).collect();
    server.restart().await;

    let s3 = server.s3();
    let mut reads = JoinSet::new();
    let _hung: Vec<_> = volumes.iter().map(MountedVolume::hang_reads).collect();
    for key in (0..OBJECTS).cycle().take(800) {
        let s3 = s3.clone();
        reads.spawn(async move { s3.try_get(BUCKET, &key.to_string()).await });
    }
    for threads in [512, HUNG_READS] {
        eventually("the reads hang", TIMEOUT, async || server.count_threads_named("tokio") > threads).await;
        s3.put(BUCKET, "inline", seeded_body(0, 100)).await;
        assert_eq!(s3.list(BUCKET).await.len() as u64, OBJECTS + 1);
    }
}
