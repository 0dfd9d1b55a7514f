//! A target together with the client for it.

use cairn_gateway_core::replication::Target;
use cairn_gateway_remote::Store;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::failure::Failure;
use crate::recent::Recent;

/// Maximum concurrent requests to one target with a small body or none, and with a large body. The limits are separate,
/// so that small objects do not wait for large ones.
const SMALL_REQUESTS: usize = 64;
const LARGE_REQUESTS: usize = 8;

/// The largest body that counts as small, in bytes.
const MAX_SMALL_LEN: u64 = 256 << 10;

/// A target, its client, and the limits that all buckets of this process share for it.
pub struct Link {
    pub(crate) target: Target,
    pub(crate) store: Store,
    /// The protections that each destination bucket has been seen to apply.
    pub(crate) abilities: Recent,
    /// The optional properties of an upload that each destination bucket has rejected.
    pub(crate) limits: Recent,
    /// The entries that failed permanently, but cannot leave their queue below cluster level 5.
    pub(crate) postponed: Recent,
    small: Semaphore,
    large: Semaphore,
}

impl Link {
    /// `buckets` may use the target; see [`Target::buckets`].
    pub fn new(name: String, buckets: Vec<String>, store: Store) -> Self {
        let target = Target { name, endpoint: store.name(), buckets };
        let (abilities, limits, postponed) = Default::default();
        Self {
            target,
            store,
            abilities,
            limits,
            postponed,
            small: Semaphore::new(SMALL_REQUESTS),
            large: Semaphore::new(LARGE_REQUESTS),
        }
    }

    /// Waits until a request with a body of `len` bytes may be sent.
    pub(crate) async fn permit(&self, len: u64) -> Result<SemaphorePermit<'_>, Failure> {
        let permits = if len <= MAX_SMALL_LEN { &self.small } else { &self.large };
        permits.acquire().await.map_err(|_| Failure::LeaseLost)
    }
}
