//! Sends the versions of replicated buckets to other stores.
//!
//! A bucket's metadata group queues each version in the command that creates it. Any gateway may lease the bucket's
//! queue, send its entries and report the results. Delivery is at least once, and ordered within each object key.
//!
//! The tasks form a tree, so that ending one ends all below it: one for each metadata group (`group`), one for each
//! leased bucket (`session`), one for each of its destinations (`queue`), and one for each key in flight (`key`).
//!
//! # Copies
//!
//! - The target verifies each request against an MD5. Requests are path-style, and redirects are not followed.
//! - A copy keeps its parts, and its ETag unless it uses SSE-KMS or was appended to. An object without parts keeps a
//!   CRC, SHA-1 or SHA-256 checksum. Only a Cairn target keeps the modification time.
//! - The storage class is that of the rule when the version was queued. Without one it is the source's, or the target's
//!   default if the target lacks that class.
//! - A key with a `.` or `..` segment is sent only to Cairn, which is recognized by its `Server` header. Another store
//!   might resolve it to a different key.
//! - A new replica is not sent on, so two buckets can replicate to each other. At level 5, changes to its tags and lock
//!   are sent unless the rule disables `ReplicaModifications`; a default retention does not flow back.
//! - At level 5, a rule for existing objects also sends replicas. Each is first looked up with a HEAD, so a standby
//!   that `cairn import` filled gets no bytes twice. Copies that were imported below level 5 count as newer.
//! - A version that arrives beneath a newer one emits no event.
//!
//! # Failures
//!
//! A transfer fails after two minutes without progress, and has no total deadline. A failed change of tags or lock
//! holds back no content. A version that the target refuses for good (501, most 400s) leaves the queue; below level 5
//! it is retried hourly, and holds back its key. Entries of a bucket that `--replication-allow` no longer lists stay
//! queued, and so do those for a destination that lacks approval (`hold`). Only the lease holder knows a queue's
//! last error.

mod applied;
mod approval;
mod deliver;
mod deprecated;
mod entry;
mod failure;
mod gauges;
mod group;
mod hold;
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
use cairn_gateway_core::replication::{DestinationComparer, ReplicationTargets};
use cairn_storage_api::client::Client;
use cairn_storage_base::supervisor::tasks;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use self::link::TargetLink;
use self::route::SenderContext;
use self::verify::ReplicaVerifier;

/// Returns the list of `links` for the gateway's settings.
pub fn targets_from_links(links: &[TargetLink]) -> ReplicationTargets {
    ReplicationTargets::new(links.iter().map(|link| link.target.clone()).collect())
}

/// This process's sender. Dropping it aborts all transfers.
pub struct ReplicationSender {
    shutdown: CancellationToken,
    task: AbortOnDropHandle<()>,
    _verifier: Arc<dyn DestinationComparer>,
}

impl ReplicationSender {
    /// Starts sending to `links`. `client` is used for the queues only: objects are read through `gateway`'s
    /// authorization. Without links, the sender only exports the backlog's metrics and runs scans.
    pub fn start(gateway: Gateway, client: Client, links: Vec<TargetLink>) -> Self {
        let shutdown = CancellationToken::new();
        let links = links.into_iter().map(Arc::new).collect();
        let context =
            Arc::new(SenderContext { gateway, client, links, holder_id: rand::random(), shutdown: shutdown.clone() });
        let verifier = ReplicaVerifier::register(&context);
        Self {
            shutdown,
            _verifier: verifier,
            task: AbortOnDropHandle::new(tasks::REPLICATION_GROUPS.spawn(context, group::watch_all_groups)),
        }
    }

    /// Starts no more transfers, and gives those in flight `timeout` to finish and be reported. The rest stay queued.
    pub async fn shut_down(self, timeout: Duration) {
        self.shutdown.cancel();
        if tokio::time::timeout(timeout, self.task).await.is_err() {
            tracing::info!("interrupted replication for shutdown; unfinished transfers stay queued");
        }
    }
}
