//! The commands of early garbage collection. [`cairn_storage_api::meta::garbage`] has the protocol and its argument.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::garbage::{
    GarbageCommand, GarbageRounds, MAX_MANIFESTS_PER_REQUEST, REMOVAL_DELAY_ROUNDS,
};
use cairn_storage_base::types::{ClusterLevel, ManifestId, UnixMillis};

use super::{ApplyResult, CommandApplier, require_valid};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::stored::garbage::ReadHold;

/// The rounds in which a disk notices an unreferenced piece, waits, and deletes it.
const SWEEP_ROUNDS: u64 = REMOVAL_DELAY_ROUNDS + 3;

impl CommandApplier<'_> {
    pub(super) fn load_garbage_rounds(&self) -> Result<GarbageRounds, MetaError> {
        Ok(self.overlay.load(&self.keys.garbage_rounds())?.unwrap_or_default())
    }

    /// Changes the record, and returns the current round. An unchanged record is not written, so that none exists
    /// below cluster level 6.
    fn update_garbage_rounds(&mut self, change: impl FnOnce(&mut GarbageRounds)) -> Result<u64, MetaError> {
        let before = self.load_garbage_rounds()?;
        let mut rounds = before.clone();
        change(&mut rounds);
        if rounds != before {
            self.overlay.put(self.keys.garbage_rounds(), &rounds)?;
        }
        Ok(rounds.current)
    }

    /// Applies `Command::Garbage`.
    pub(super) fn apply_garbage_command(&mut self, command: &GarbageCommand) -> ApplyResult<CommandOutcome> {
        match command {
            GarbageCommand::RequestRounds => {
                let current = self.update_garbage_rounds(|rounds| {
                    rounds.wanted = rounds.current.saturating_add(REMOVAL_DELAY_ROUNDS)
                })?;
                Ok(CommandOutcome::Round(current))
            }
            GarbageCommand::NextRound { current } => self.begin_next_garbage_round(*current),
            GarbageCommand::RequestCollection => {
                let now = self.advance_one_millisecond();
                self.update_garbage_rounds(|rounds| rounds.requested_ms = Some(now))?;
                Ok(CommandOutcome::Done)
            }
            GarbageCommand::Collect { before_ms, limit } => self.collect_garbage_early(*before_ms, (*limit).max(1)),
            GarbageCommand::Hold { manifests } => self.hold_manifests(manifests),
            GarbageCommand::ExpectSweep => Ok(self.record_upcoming_sweep().map(|()| CommandOutcome::Done)?),
        }
    }

    fn begin_next_garbage_round(&mut self, current: u64) -> ApplyResult<CommandOutcome> {
        if self.load_garbage_rounds()?.current != current {
            return Err(Rejection::PreconditionFailed.into());
        }
        let now = self.advance_one_millisecond();
        let log_index = self.log_position.log_index.saturating_sub(self.restore_state.version_base);
        Ok(CommandOutcome::Round(self.update_garbage_rounds(|rounds| {
            (rounds.current, rounds.log_index) = (current.saturating_add(1), log_index);
            rounds.began_ms[0] = now;
            rounds.began_ms.rotate_left(1);
        })?))
    }

    /// Advances the group's time and returns it. It then separates earlier deletions from later ones, even while the
    /// leader's clock is behind.
    fn advance_one_millisecond(&mut self) -> UnixMillis {
        self.state.time_ms = self.state.time_ms.saturating_add(1);
        self.state.max_time_ms = self.state.max_time_ms.max(self.state.time_ms);
        self.state.time_ms
    }

    /// Runs `change`. If the group's time goes back, so do the times of the rounds, or later deletions would seem to
    /// precede them.
    pub(super) fn change_time_and_clamp_rounds(&mut self, change: impl FnOnce(&mut Self)) -> Result<(), MetaError> {
        let before = self.state.time_ms;
        change(self);
        let now = self.state.time_ms;
        if now < before {
            self.update_garbage_rounds(|rounds| {
                rounds.began_ms.iter_mut().chain(&mut rounds.requested_ms).for_each(|time| *time = now.min(*time));
            })?;
        }
        Ok(())
    }

    fn collect_garbage_early(&mut self, before_ms: UnixMillis, limit: u32) -> ApplyResult<CommandOutcome> {
        if self.prune_holds_and_check_any_active()? {
            return Ok(CommandOutcome::Progress { taken: 0, more: false });
        }
        let before_ms = before_ms.min(self.load_garbage_rounds()?.horizon_ms());
        let mut remaining = limit;
        let is_unfinished = before_ms > 0 && self.remove_garbage_manifests(before_ms - 1, &mut remaining)?;
        let more = self.redate_future_garbage()? || is_unfinished;
        if !more {
            self.update_garbage_rounds(|rounds| {
                rounds.requested_ms = rounds.requested_ms.filter(|time| *time > before_ms)
            })?;
        }
        Ok(CommandOutcome::Progress { taken: limit - remaining, more })
    }

    /// Records that pieces will be deleted soon, so that writes to a full disk wait for their space.
    pub(super) fn record_upcoming_sweep(&mut self) -> Result<(), MetaError> {
        if self.committed_level()? >= ClusterLevel::V6 {
            self.update_garbage_rounds(|rounds| rounds.swept_by = rounds.current.saturating_add(SWEEP_ROUNDS))?;
        }
        Ok(())
    }

    fn hold_manifests(&mut self, manifests: &[ManifestId]) -> ApplyResult<CommandOutcome> {
        require_valid(manifests.len() <= MAX_MANIFESTS_PER_REQUEST)?;
        for id in manifests {
            if self.overlay.contains(&self.keys.manifest_header_key(*id))? {
                self.overlay.put(self.keys.read_hold_key(*id), &ReadHold(self.state.time_ms))?;
            }
        }
        Ok(CommandOutcome::Done)
    }
}

#[cfg(test)]
#[path = "rounds_test.rs"]
mod tests;
