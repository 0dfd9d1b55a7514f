//! The facts, besides its queue, that decide whether a destination is up to date. Needs cluster level 5.

use cairn_storage_base::types::{BucketId, UnixMillis};
use serde::{Deserialize, Serialize};

use super::ReplicationDestination;
use crate::meta::lineage::SiteId;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationAudit {
    pub bucket: BucketId,
    pub destination: ReplicationDestination,
    /// The changes that a rule selects but that were not queued: those under a disabled rule, versions with a customer
    /// key, and permanent deletes that changed a key's current state.
    pub skipped: u64,
    /// The entries that the destination refused for good.
    pub refused: u64,
    /// Grows whenever a change is skipped or refused.
    pub skips: u64,
    /// Whether all rules for the destination are disabled.
    pub disabled: bool,
    pub paused: bool,
    /// Whether this cluster was restored from a backup since the last verification.
    pub restored: bool,
    /// Whether the destination has ever received an object from this queue.
    pub has_sent: bool,
    pub target_site: Option<SiteId>,
    /// Whether the destination's site id has changed since the last verification.
    pub target_replaced: bool,
    pub verified: Option<ReplicationVerification>,
}

/// The result of the last complete comparison with a destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationVerification {
    pub at_ms: UnixMillis,
    pub differences: u64,
}
