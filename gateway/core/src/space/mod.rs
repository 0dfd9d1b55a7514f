//! Finds which kinds of data hold the disks' space, for the health report and for `StorageFull`. This module measures
//! and caches, and `analysis` draws the conclusions.

mod analysis;
#[cfg(test)]
mod space_test;

use std::time::Duration;

use cairn_storage_api::client::{Client, backup, usage};
use cairn_storage_api::cluster::diagnosis::ClusterFacts;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

pub use self::analysis::{SpaceAnalysis, SpaceMeasurement};

/// How long a result is reused. It grows with the cluster, because each gateway measures for itself.
const MIN_CACHE_TTL: Duration = Duration::from_secs(5);
const CACHE_TTL_PER_NODE: Duration = Duration::from_millis(250);
/// The longest delay of a `StorageFull` response.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(3);

type SharedComputation<T> = Shared<BoxFuture<'static, T>>;

/// A computation that concurrent and later callers share. It survives the cancellation of the caller that started it.
struct CachedComputation<T>(Mutex<Option<(Instant, SharedComputation<T>)>>);

impl<T> Default for CachedComputation<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> CachedComputation<T> {
    fn get_or_start(&self, ttl: Duration, start: impl FnOnce() -> BoxFuture<'static, T>) -> SharedComputation<T> {
        let mut cached = self.0.lock();
        cached.take_if(|(started, _)| started.elapsed() >= ttl);
        cached.get_or_insert_with(|| (Instant::now(), start().shared())).1.clone()
    }
}

/// A gateway's recent findings about the use of space.
#[derive(Default)]
pub struct SpaceCache {
    measurement: CachedComputation<SpaceMeasurement>,
    explanation: CachedComputation<Option<String>>,
    minio_files: Mutex<Option<MinioFiles>>,
    import_warnings: Mutex<Vec<String>>,
}

/// The files of the MinIO whose volumes this server has taken over.
#[derive(Debug, Clone, Copy)]
pub struct MinioFiles {
    /// The space that they hold on all volumes.
    pub bytes: u64,
    /// Whether they differ from what was imported.
    pub has_changed: bool,
    /// The failures of the import, each of which left something only in these files.
    pub accepted_failures: u64,
}

impl SpaceCache {
    /// Returns `None` unless the server has taken over such files, and has measured them.
    pub fn minio_files(&self) -> Option<MinioFiles> {
        *self.minio_files.lock()
    }

    pub fn set_minio_files(&self, files: MinioFiles) {
        *self.minio_files.lock() = Some(files);
    }

    /// Describes the progress and the findings of the check of objects that were imported from those files.
    pub fn import_warnings(&self) -> Vec<String> {
        self.import_warnings.lock().clone()
    }

    pub fn set_import_warnings(&self, warnings: Vec<String>) {
        *self.import_warnings.lock() = warnings;
    }

    /// Returns a recent measurement.
    pub fn get_or_measure(&self, client: &Client) -> BoxFuture<'static, SpaceMeasurement> {
        self.measurement.get_or_start(cache_ttl(client), || measure_space(client.clone()).boxed()).boxed()
    }

    /// Returns the message for `StorageFull`, or `None` if the cause is unknown. Any client that may write sees it, so it
    /// names kinds of data, but no sizes, buckets or disks.
    pub(crate) fn storage_full_message(&self, client: &Client) -> BoxFuture<'static, Option<String>> {
        self.explanation
            .get_or_start(cache_ttl(client), || {
                build_storage_full_message(client.clone(), self.get_or_measure(client)).boxed()
            })
            .boxed()
    }
}

fn cache_ttl(client: &Client) -> Duration {
    MIN_CACHE_TTL.max(CACHE_TTL_PER_NODE * client.map().nodes.len() as u32)
}

async fn measure_space(client: Client) -> SpaceMeasurement {
    let (usage, marked_chunks) =
        tokio::join!(usage::measure_cluster_usage(&client), usage::measure_marked_chunks(&client));
    SpaceMeasurement { usage, marked_chunks }
}

async fn build_storage_full_message(
    client: Client,
    measurement: BoxFuture<'static, SpaceMeasurement>,
) -> Option<String> {
    let queries = async {
        tokio::join!(measurement, client.fetch_overview(), client.node_reports(), backup::fetch_backup_status(&client))
    };
    let (measurement, overview, reports, backup) = timeout(EXPLAIN_TIMEOUT, queries).await.ok()?;
    let facts = ClusterFacts { overview: &overview.ok()?, reports: &reports, unavailable: &[] };
    let is_backup_running = backup.is_ok_and(|backup| !backup.holds.is_empty());
    let advice = SpaceAnalysis::new(facts, client.level(), is_backup_running).advice(&measurement)?;
    Some(format!("There is not enough free space for new data. {advice} `cairn status` shows the sizes."))
}
