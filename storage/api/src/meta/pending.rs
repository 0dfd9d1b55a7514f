//! Pending writes: chunks that are committed while their last copies or shards are in flight. Needs cluster level 6.
//!
//! A gateway commits a body as soon as a quorum has fsynced it. The commit records a pending write, and queues no repair.
//! Before it responds, the gateway waits for the other pieces, and reports them with [`Fail`] if they do not arrive.
//! Otherwise it sends [`Confirm`] later, in a batch.
//!
//! The record covers a gateway that dies or is cut off in between. Leaders send [`Expire`] every [`PENDING_EXPIRY_INTERVAL`], and
//! the second one queues the repair. A lost confirmation thus costs only a check of the disks. The disks' own check of new
//! pieces cannot replace the record, because it skips the disks that are down or filling.

use std::time::Duration;

use cairn_storage_base::types::ManifestId;
use serde::{Deserialize, Serialize};

use super::commands::StepProgress;
use super::request::requests;
use super::{Command, CommandOutcome};

pub const PENDING_EXPIRY_INTERVAL: Duration = Duration::from_secs(4);
/// The most pending writes that one command resolves. Part of the format.
pub const MAX_WRITES_PER_COMMAND: usize = 1000;

/// Writes are named by their manifests, and unknown ones are skipped. Logs encode variants by position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PendingCommand {
    /// Removes writes whose assigned disks have all fsynced their pieces.
    Confirm { manifests: Vec<ManifestId> },
    /// Moves a write to the repair queue.
    Fail { manifest: ManifestId },
    /// Moves the writes of the previous generation to the repair queue. Once none is left, begins a new generation.
    Expire,
}

requests! { Command, CommandOutcome, PendingCommand, Command::Pending, Some;
    Confirm { manifests: Vec<ManifestId> } -> () { CommandOutcome::Done => () }
    Fail { manifest: ManifestId } -> () { CommandOutcome::Done => () }
    Expire {} -> StepProgress { CommandOutcome::Progress { taken, more } => StepProgress { taken, more } }
}
