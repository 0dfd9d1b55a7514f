//! Measures one metadata group as it grows: `make bench-rows`. See docs/reference/performance.md.
//!
//! A real node with one disk takes objects of one chunk through Raft; their chunks are not stored. During each
//! measurement its table files are evicted from the page cache again and again, so only the block cache holds rows.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cairn_storage::client::Client;
use cairn_storage::meta::query::{ByteSelection, ListFrom};
use cairn_storage::meta::record::VersionSelector;
use cairn_storage::meta::synthetic::SyntheticLoad;
use cairn_storage::meta::{CommandBatch, queries};
use cairn_storage::node::{Node, NodeOptions};
use cairn_storage::types::{BucketId, GroupId};
use futures::future::try_join_all;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const GROUP: GroupId = GroupId(1);
const BUCKET: BucketId = BucketId(1);
const SEED: u64 = 1;
const FIRST_ROWS: u64 = 1_000_000;
/// The block cache and the memtables together.
const CACHE_BYTES: usize = 384 << 20;
const LOADING_CLIENTS: usize = 2048;
const MEASURED_CLIENTS: usize = 256;
const WARM_UP: Duration = Duration::from_secs(3);
const MEASUREMENT: Duration = Duration::from_secs(5);
const EVICTION_INTERVAL: Duration = Duration::from_millis(250);
const LISTED_KEYS: u32 = 1000;

#[derive(Clone, Copy)]
enum Operation {
    NewKey,
    Overwrite,
    Lookup,
    Listing,
}

struct GrowingGroup {
    client: Client,
    load: Mutex<SyntheticLoad>,
    /// The keys that have been acknowledged, to within the clients in flight.
    rows: AtomicU64,
    metrics: PrometheusHandle,
}

impl GrowingGroup {
    async fn submit(&self, next: impl FnOnce(&mut SyntheticLoad) -> CommandBatch) -> Result<()> {
        let envelope = next(&mut self.load.lock()).envelopes.pop().context("an empty batch")?;
        self.client.submit(GROUP, envelope.command).await??;
        Ok(())
    }

    fn random_key(&self) -> String {
        SyntheticLoad::new(BUCKET, SEED).object_key(rand::random_range(1..=self.rows.load(Relaxed)))
    }

    async fn run_once(&self, operation: Operation) -> Result<()> {
        match operation {
            Operation::NewKey => {
                self.submit(|load| load.next_one_chunk_put_batch(1)).await?;
                self.rows.fetch_add(1, Relaxed);
            }
            Operation::Overwrite => self.submit(|load| load.next_overwrite_batch(1)).await?,
            Operation::Lookup => {
                let key = self.random_key();
                let wanted = ByteSelection::From(0);
                let query = queries::Object { bucket: BUCKET, key, which: VersionSelector::Current, wanted, limit: 1 };
                ensure!(self.client.read(GROUP, query).await?.object.is_some(), "an object is missing");
            }
            Operation::Listing => {
                let from = ListFrom::AfterKey(self.random_key());
                let query =
                    queries::List { bucket: BUCKET, prefix: String::new(), delimiter: None, from, limit: LISTED_KEYS };
                let page = self.client.read(GROUP, query).await?;
                ensure!(!page.more || page.entries.len() == LISTED_KEYS as usize, "a page is short");
            }
        }
        Ok(())
    }

    /// Has each client repeat the operation until `is_done`. Returns how many were completed.
    async fn run_until(&self, operation: Operation, clients: usize, is_done: impl Fn() -> bool) -> Result<u64> {
        let client = async || {
            let mut count = 0;
            while !is_done() {
                self.run_once(operation).await?;
                count += 1;
            }
            anyhow::Ok(count)
        };
        Ok(try_join_all((0..clients).map(|_| client())).await?.into_iter().sum())
    }

    /// Returns the blocks that were read for commands so far: before and inside apply.
    fn block_reads(&self) -> [f64; 2] {
        let text = self.metrics.render();
        ["preload", "apply"].map(|phase| {
            let name = format!("cairn_raft_block_reads_total{{phase=\"{phase}\"}} ");
            text.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap_or(0.0)
        })
    }

    async fn measure_and_print(&self, name: &str, operation: Operation) -> Result<()> {
        let started = Instant::now();
        self.run_until(operation, MEASURED_CLIENTS, || started.elapsed() >= WARM_UP).await?;
        let before = self.block_reads();
        let started = Instant::now();
        let count = self.run_until(operation, MEASURED_CLIENTS, || started.elapsed() >= MEASUREMENT).await? as f64;
        let rate = count / started.elapsed().as_secs_f64();
        let after = self.block_reads();
        let [preloaded, applied] = [0, 1].map(|phase| (after[phase] - before[phase]) / count);
        println!(
            "  {name:<12}{rate:>8.0}/s   block reads for each: {preloaded:.2} preloaded, {applied:.2} inside apply"
        );
        Ok(())
    }
}

/// Evicts the table files in `directory` from the page cache, and returns their size.
fn evict_table_files(directory: &Path) -> u64 {
    let paths = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let tables = paths.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    // A compaction may delete a file meanwhile.
    let evict = |path: PathBuf| {
        let file = std::fs::File::open(path).ok()?;
        fadvise(&file, 0, None, Advice::DontNeed).ok()?;
        Some(file.metadata().ok()?.len())
    };
    tables.filter_map(evict).sum()
}

async fn measure_without_page_cache(group: &GrowingGroup, database: &Path) -> Result<()> {
    let database = database.to_owned();
    let evictor = tokio::spawn(async move {
        loop {
            tokio::task::block_in_place(|| evict_table_files(&database));
            tokio::time::sleep(EVICTION_INTERVAL).await;
        }
    });
    // Reads come first, before the writes have added rows.
    group.measure_and_print("lookups", Operation::Lookup).await?;
    group.measure_and_print("listings", Operation::Listing).await?;
    group.measure_and_print("overwrites", Operation::Overwrite).await?;
    group.measure_and_print("new keys", Operation::NewKey).await?;
    ensure!(!evictor.is_finished(), "the eviction has panicked");
    evictor.abort();
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let max_rows: u64 = std::env::args().nth(1).and_then(|rows| rows.parse().ok()).context("usage: rows MAX_ROWS")?;
    let metrics = PrometheusBuilder::new().install_recorder()?;
    let directory = tempfile::tempdir()?;
    let options = NodeOptions {
        directories: vec![directory.path().to_owned()],
        rpc: "127.0.0.1:0".to_owned(),
        metadata_groups: 1,
        cache_bytes: CACHE_BYTES,
        ..NodeOptions::default()
    };
    let node = Node::start(options).await?;
    let load = Mutex::new(SyntheticLoad::new(BUCKET, SEED));
    let group = GrowingGroup { client: node.client(), load, rows: AtomicU64::new(0), metrics };
    group.submit(SyntheticLoad::bucket_creation_batch).await?;
    let database = directory.path().join("meta/db");
    for rows in
        std::iter::successors(Some(FIRST_ROWS), |rows| rows.checked_mul(10)).take_while(|rows| *rows <= max_rows)
    {
        let started = Instant::now();
        let loaded = group.run_until(Operation::NewKey, LOADING_CLIENTS, || group.rows.load(Relaxed) >= rows).await?;
        let rate = loaded as f64 / started.elapsed().as_secs_f64();
        let table_bytes = evict_table_files(&database);
        ensure!(table_bytes > 0, "no table file was evicted from {}", database.display());
        let size = group.client.read(GROUP, queries::Load {}).await?.size.unwrap_or_default().total_bytes;
        println!(
            "{rows} rows, loaded at {rate:.0}/s: {} bytes each, {} MiB of tables in all",
            size / rows,
            table_bytes >> 20
        );
        measure_without_page_cache(&group, &database).await?;
    }
    node.shutdown().await;
    Ok(())
}
