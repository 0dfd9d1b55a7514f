//! A target together with the client for it.

use cairn_gateway_core::replication::ReplicationTarget;
use cairn_gateway_remote::RemoteStore;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::failure::ReplicationFailure;
use crate::recent::ExpiringSet;

/// Maximum concurrent requests to one target with a small body or none, and with a large body. The limits are separate,
/// so that small objects do not wait for large ones.
const MAX_SMALL_REQUESTS: usize = 64;
const MAX_LARGE_REQUESTS: usize = 8;

/// The largest body that counts as small, in bytes.
const MAX_SMALL_LEN: u64 = 256 << 10;

/// A target, its client, and the limits that all buckets of this process share for it.
pub struct TargetLink {
    pub(crate) target: ReplicationTarget,
    pub(crate) store: RemoteStore,
    /// The protections that each destination bucket has been seen to apply.
    pub(crate) known_protections: ExpiringSet,
    /// The optional properties of an upload that each destination bucket has rejected, and the queues
    /// whose destination has been queried for its site id.
    pub(crate) known_quirks: ExpiringSet,
    /// The entries that failed permanently, but cannot leave their queue below cluster level 5.
    pub(crate) postponed: ExpiringSet,
    small_permits: Semaphore,
    large_permits: Semaphore,
}

impl TargetLink {
    /// `buckets` may use the target; see [`ReplicationTarget::buckets`].
    pub fn new(name: String, buckets: Vec<String>, store: RemoteStore) -> Self {
        let target = ReplicationTarget { name, endpoint: store.endpoint(), buckets };
        let (known_protections, known_quirks, postponed) = Default::default();
        Self {
            target,
            store,
            known_protections,
            known_quirks,
            postponed,
            small_permits: Semaphore::new(MAX_SMALL_REQUESTS),
            large_permits: Semaphore::new(MAX_LARGE_REQUESTS),
        }
    }

    /// Waits until a request with a body of `len` bytes may be sent.
    pub(crate) async fn acquire_permit(&self, len: u64) -> Result<SemaphorePermit<'_>, ReplicationFailure> {
        let permits = if len <= MAX_SMALL_LEN { &self.small_permits } else { &self.large_permits };
        permits.acquire().await.map_err(|_| ReplicationFailure::LeaseLost)
    }
}
