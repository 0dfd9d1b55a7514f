//! Sends the versions of replicated buckets to other stores.
//!
//! A bucket's metadata group queues each version in the command that creates it. Any gateway may lease the bucket's
//! queue, send its entries and report the results. Delivery is at least once, and ordered within each object key.
//!
//! The tasks form a tree, so that ending one ends all below it: one for each metadata group (`group`), one for each
//! leased bucket (`session`), one for each of its destinations (`queue`), and one for each key in flight (`key`).

mod applied;
mod deliver;
mod entry;
mod failure;
mod gauges;
mod group;
mod key;
mod lease;
mod link;
mod lookup;
mod metadata;
mod overtaking;
mod preflight;
mod queue;
mod recent;
mod route;
mod schedule;
mod session;
mod source;
mod upload;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::replication::{Comparer, Targets};
use cairn_storage_api::client::Client;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use self::link::Link;
use self::route::Shared;
use self::verify::Verifier;

/// Returns the list of `links` for the gateway's settings.
pub fn targets(links: &[Link]) -> Targets {
    Targets::new(links.iter().map(|link| link.target.clone()).collect())
}

/// This process's sender. Dropping it aborts all transfers.
pub struct Sender {
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
    _verifier: Arc<dyn Comparer>,
}

impl Sender {
    /// Starts sending to `links`. `client` is used for the queues only: objects are read through `gateway`'s
    /// authorization. Without links, the sender only exports the backlog's metrics and runs scans.
    pub fn start(gateway: Gateway, client: Client, links: Vec<Link>) -> Self {
        let stop = CancellationToken::new();
        let links = links.into_iter().map(Arc::new).collect();
        let shared = Arc::new(Shared { gateway, client, links, server: rand::random(), stop: stop.clone() });
        let verifier = Verifier::register(&shared);
        Self { stop, _verifier: verifier, task: AbortOnDropHandle::new(tokio::spawn(group::follow_all(shared))) }
    }

    /// Starts no more transfers, and gives those in flight `timeout` to finish and be reported. The rest stay queued.
    pub async fn finish(self, timeout: Duration) {
        self.stop.cancel();
        if tokio::time::timeout(timeout, self.task).await.is_err() {
            tracing::info!("interrupted replication for shutdown; unfinished transfers stay queued");
        }
    }
}
