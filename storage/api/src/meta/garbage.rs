//! Early garbage collection (cluster level 6), which frees deleted data within a minute, without trusting any clock.
//!
//! While something is to be collected, a group's leader divides the log into numbered *rounds*. It begins the next one
//! when [`MIN_ROUND_DURATION`] has passed and every voter has stored the entry that began the current one, or its floor.
//!
//! - An upload learns the round *before* it writes or touches its chunks, and commits them with that number. The commit
//!   is rejected more than [`MAX_COMMIT_AGE_ROUNDS`] later. This is the *fence*.
//! - A disk notes some unreferenced pieces as candidates, and *then* learns the round. [`REMOVAL_DELAY_ROUNDS`] later it queries
//!   their references again, and deletes those that have none and were not written or touched since it noted them.
//!
//! # Why no live chunk is deleted
//! Let the disk learn round `c`, and let a commit rely on a piece that the disk deletes.
//! - A commit before the second query is seen by that query, and the piece stays.
//! - A commit after it is applied in round `c + 5` or later, so it carries round `c + 3` or later. That round began after
//!   the piece was noted, so the upload's write or touch came later still. It either preceded the deletion and prevented
//!   it, or followed it and did not find the old piece.
//!
//! `cairn recover` continues only from a voter's log that lacks at most the latest round. An accepted commit then
//! carries at least `c + 2`, while at most `c + 1` had ever begun when the piece was noted, so the argument holds. The
//! deletions that left the piece unreferenced precede round `c + 1`, so no such recovery undoes them. Salvaging a
//! damaged log, or recovering from a former voter, can go further back, to objects whose chunks are gone.
//!
//! # Voters without space
//! A full voter cannot store the entry, and may get space only from a sweep. From cluster level 7, it stores the entry's
//! id instead, as its *recovery floor*, and `cairn recover` refuses a log that ends below its floor. So when a round
//! begins, every voter has durably stored the previous round's entry or a floor that requires it, and any log that
//! `recover` accepts has that entry. A floor only rises, and needs no clearing: it has no effect once the log has passed
//! it. A voter whose state was deleted needs none. A voter that is down stores neither, so the rounds wait for it.
//!
//! The voter keeps its state and its vote. If it is the only survivor, the operator may accept the loss and recover from
//! it, as from a salvaged log.
//!
//! # Other events
//! Candidates exist only in memory, so a restart of the disk starts over. A commit in a format before level 6 counts as
//! round 0. Moving a piece touches its replacement, which passes the protection on.
//!
//! # Why transfers succeed
//! Only this part depends on time. A deleted manifest and a candidate each wait for four whole rounds. Meanwhile,
//! gateways hold the manifests of their downloads, and touch the chunks of their uploads. A rejected commit is repeated
//! after another touch.

use std::time::Duration;

use cairn_storage_base::types::{ManifestId, UnixMillis};
use serde::{Deserialize, Serialize};

use super::commands::StepProgress;
use super::request::requests;
use super::{Command, CommandOutcome, Query, QueryResponse};

/// The shortest duration of a round.
pub const MIN_ROUND_DURATION: Duration = Duration::from_secs(4);
/// For how many further rounds a commit is accepted. Part of the format.
pub const MAX_COMMIT_AGE_ROUNDS: u64 = 2;
/// How many rounds must begin before a deleted manifest or a candidate piece is removed. Part of the format.
pub const REMOVAL_DELAY_ROUNDS: u64 = MAX_COMMIT_AGE_ROUNDS + 3;
/// The most manifests in one command or query.
pub const MAX_MANIFESTS_PER_REQUEST: usize = 1000;

/// A group's state of early collection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GarbageRounds {
    pub current: u64,
    /// The index of the log entry that began the current round.
    pub log_index: u64,
    /// The leader begins rounds up to this one.
    pub wanted: u64,
    /// By this round, nearly full disks should have deleted their unused pieces. Until then, writes wait for space.
    pub swept_by: u64,
    /// The group's time when each of the latest rounds began, oldest first. Manifests that were deleted later are never
    /// dated earlier.
    pub began_ms: [UnixMillis; REMOVAL_DELAY_ROUNDS as usize],
    /// Set until the manifests that are dated before this time have been collected, at an operator's request.
    pub requested_ms: Option<UnixMillis>,
}

impl GarbageRounds {
    /// Whether rounds are passing, so that transfers must renew their protection.
    pub fn is_active(&self) -> bool {
        self.current < self.wanted
    }

    /// Whether chunks that were written or touched after `round` began may still be committed.
    pub fn accepts_commit_from(&self, round: u64) -> bool {
        self.current.checked_sub(round).is_some_and(|age| age <= MAX_COMMIT_AGE_ROUNDS)
    }

    /// The manifests that are dated before this time may be collected.
    pub fn horizon_ms(&self) -> UnixMillis {
        self.began_ms[0]
    }
}

/// Logs encode variants by position, so add new ones at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GarbageCommand {
    /// Requests [`REMOVAL_DELAY_ROUNDS`] more rounds from the leader. Returns the current one.
    RequestRounds,
    /// Begins the round after `current`, or fails with `Rejection::PreconditionFailed` if that is not the current one.
    /// The sender must know that every voter has stored [`GarbageRounds::log_index`], or that floor.
    NextRound { current: u64 },
    /// Requests that the leader collect all manifests that were deleted so far; see [`GarbageRounds::requested_ms`].
    RequestCollection,
    /// Removes at most `limit` chunk references of the oldest deleted manifests that are dated before both `before_ms`
    /// and [`GarbageRounds::horizon_ms`]. Removes none during a backup.
    Collect { before_ms: UnixMillis, limit: u32 },
    /// Makes manifests that are being read count as deleted no earlier than now. Skips those that are gone.
    Hold { manifests: Vec<ManifestId> },
    /// Announces that a disk has candidates which no upload seems to use; see [`GarbageRounds::swept_by`].
    ExpectSweep,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GarbageQuery {
    /// Returns the [`GarbageState`].
    State { manifests: Vec<ManifestId> },
    /// Like [`Query::DueGarbage`], for [`GarbageCommand::Collect`].
    Due { before_ms: UnixMillis, limit: u32 },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GarbageState {
    pub rounds: GarbageRounds,
    /// The number of deleted manifests that await collection.
    pub deleted_manifests: u64,
    /// Whether a running backup keeps all of them.
    pub is_held_for_backup: bool,
    /// Those of the query's manifests that are deleted.
    pub deleted: Vec<ManifestId>,
}

impl GarbageState {
    /// Whether further rounds may free the space of deleted objects.
    pub fn more_rounds_may_free_space(&self) -> bool {
        self.deleted_manifests > 0 && !self.is_held_for_backup || self.rounds.current < self.rounds.swept_by
    }
}

requests! { Command, CommandOutcome, GarbageCommand, Command::Garbage, Some;
    RequestRounds {} -> u64 { CommandOutcome::Round(round) => round }
    NextRound { current: u64 } -> u64 { CommandOutcome::Round(round) => round }
    ExpectSweep {} -> () { CommandOutcome::Done => () }
    RequestCollection {} -> () { CommandOutcome::Done => () }
    Collect { before_ms: UnixMillis, limit: u32 } -> StepProgress { CommandOutcome::Progress { taken, more } => StepProgress { taken, more } }
    Hold { manifests: Vec<ManifestId> } -> () { CommandOutcome::Done => () }
}

requests! { Query, QueryResponse, GarbageQuery, Query::Garbage, Some;
    State { manifests: Vec<ManifestId> } -> GarbageState { QueryResponse::Garbage(state) => *state }
    Due { before_ms: UnixMillis, limit: u32 } -> (Vec<[u8; 32]>, u32) { QueryResponse::DueGarbage { hashes, limit } => (hashes, limit) }
}
