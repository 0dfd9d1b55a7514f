//! The stages of a node's start, which its process reports to clients.

use std::sync::Arc;

/// The current step of a starting node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartStage {
    /// Local work, which ends by itself.
    Opening,
    /// Waiting for the other nodes of `bootstrap_expect`.
    Forming,
    /// Waiting for a response from the `join` addresses.
    Joining,
    /// Waiting for free space on any disk.
    DisksFull,
    /// Waiting for the metadata groups to elect leaders.
    NoMajority,
}

/// Is called when a stage begins, and possibly again while it lasts.
pub type StartStageObserver = Arc<dyn Fn(StartStage) + Send + Sync>;

impl StartStage {
    /// Whether the stage depends on other processes or on the operator, and so may never end.
    pub fn may_wait_forever(self) -> bool {
        self != Self::Opening
    }

    /// Describes the stage to callers that are not authenticated, so without addresses, paths or counts.
    pub fn description(self) -> &'static str {
        match self {
            Self::Opening => "It is opening its disks.",
            Self::Forming => {
                "It is waiting for other nodes to form the cluster. Start as many as --bootstrap-expect requires. Its log \
                 names those that do not respond."
            }
            Self::Joining => {
                "It is waiting for a member of its cluster at the --join addresses. Its log has the errors."
            }
            Self::DisksFull => "It is waiting for free space on its disks. Its log names them.",
            Self::NoMajority => {
                "It is waiting for a majority of the metadata voters. Start the other nodes, and mount all disks."
            }
        }
    }
}
