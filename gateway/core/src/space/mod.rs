//! Finds which kinds of data hold the disks' space, for the health report and for `StorageFull`. This module measures
//! and caches, and `analysis` draws the conclusions.

mod analysis;
#[cfg(test)]
mod space_test;

use std::time::Duration;

use cairn_storage_api::client::{Client, backup, usage};
use cairn_storage_api::cluster::diagnosis::Facts;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

pub use self::analysis::{Analysis, Measurement};

/// How long a result is reused. It grows with the cluster, because each gateway measures for itself.
const MIN_LIFETIME: Duration = Duration::from_secs(5);
const LIFETIME_PER_NODE: Duration = Duration::from_millis(250);
/// The longest delay of a `StorageFull` response.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(3);

type Computation<T> = Shared<BoxFuture<'static, T>>;

/// A computation that concurrent and later callers share. It survives the cancellation of the caller that started it.
struct Recent<T>(Mutex<Option<(Instant, Computation<T>)>>);

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> Recent<T> {
    fn get(&self, lifetime: Duration, start: impl FnOnce() -> BoxFuture<'static, T>) -> Computation<T> {
        let mut slot = self.0.lock();
        slot.take_if(|(started, _)| started.elapsed() >= lifetime);
        slot.get_or_insert_with(|| (Instant::now(), start().shared())).1.clone()
    }
}

/// A gateway's recent findings about the use of space.
#[derive(Default)]
pub struct SpaceCache {
    measurement: Recent<Measurement>,
    explanation: Recent<Option<String>>,
}

impl SpaceCache {
    /// Returns a recent measurement.
    pub fn measurement(&self, client: &Client) -> BoxFuture<'static, Measurement> {
        self.measurement.get(lifetime(client), || measure(client.clone()).boxed()).boxed()
    }

    /// Returns the message for `StorageFull`, or `None` if the cause is unknown. Any client that may write sees it, so it
    /// names kinds of data, but no sizes, buckets or disks.
    pub(crate) fn explain_full(&self, client: &Client) -> BoxFuture<'static, Option<String>> {
        self.explanation.get(lifetime(client), || explain(client.clone(), self.measurement(client)).boxed()).boxed()
    }
}

fn lifetime(client: &Client) -> Duration {
    MIN_LIFETIME.max(LIFETIME_PER_NODE * client.map().nodes.len() as u32)
}

async fn measure(client: Client) -> Measurement {
    let (usage, marked_chunks) = tokio::join!(usage::measure(&client), usage::marked_chunks(&client));
    Measurement { usage, marked_chunks }
}

async fn explain(client: Client, measurement: BoxFuture<'static, Measurement>) -> Option<String> {
    let all = async { tokio::join!(measurement, client.overview(), client.reports(), backup::status(&client)) };
    let (measurement, overview, reports, backup) = timeout(EXPLAIN_TIMEOUT, all).await.ok()?;
    let facts = Facts { overview: &overview.ok()?, reports: &reports, unavailable: &[] };
    let is_backup_running = backup.is_ok_and(|backup| !backup.holds.is_empty());
    let advice = Analysis::new(facts, client.level(), is_backup_running).advice(&measurement)?;
    Some(format!("There is not enough free space for new data. {advice} `cairn status` shows the sizes."))
}
