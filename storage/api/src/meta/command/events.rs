//! The removal of events from any position near the front of their queue.

use serde::{Deserialize, Serialize};

use crate::meta::record::EventId;

/// Like [`Command::ServeEvents`](super::Command::ServeEvents), but removes the named events from among the queue's oldest
/// 1,000, so that an event which keeps failing does not block those behind it. The others keep their order, and are
/// renumbered to close the gaps. An id that is not found is ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveEvents {
    pub target: String,
    /// A random id of the delivering process.
    pub server: u64,
    pub delivered: Vec<EventId>,
    /// Events that the target will never accept. They are counted as lost.
    pub refused: Vec<EventId>,
}
