//! The commands of early garbage collection. [`cairn_storage_api::meta::garbage`] has the protocol and its argument.

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::garbage::{GarbageCommand, MAX_MANIFESTS, Rounds, WAIT_ROUNDS};
use cairn_storage_base::types::{Level, ManifestId, UnixMillis};

use super::{Applied, Applier, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::stored::garbage::ReadHold;

/// The rounds in which a disk notices an unreferenced piece, waits, and deletes it.
const SWEEP_ROUNDS: u64 = WAIT_ROUNDS + 3;

impl Applier<'_> {
    pub(super) fn rounds(&self) -> Result<Rounds, MetaError> {
        Ok(self.overlay.load(&self.keys.rounds())?.unwrap_or_default())
    }

    /// Changes the record, and returns the current round. An unchanged record is not written, so that none exists
    /// below cluster level 6.
    fn change_rounds(&mut self, change: impl FnOnce(&mut Rounds)) -> Result<u64, MetaError> {
        let before = self.rounds()?;
        let mut rounds = before.clone();
        change(&mut rounds);
        if rounds != before {
            self.overlay.put(self.keys.rounds(), &rounds)?;
        }
        Ok(rounds.current)
    }

    /// Applies `Command::Garbage`.
    pub(super) fn garbage(&mut self, command: &GarbageCommand) -> Applied<Outcome> {
        match command {
            GarbageCommand::RequestRounds => {
                let current =
                    self.change_rounds(|rounds| rounds.wanted = rounds.current.saturating_add(WAIT_ROUNDS))?;
                Ok(Outcome::Round(current))
            }
            GarbageCommand::NextRound { current } => self.next_round(*current),
            GarbageCommand::RequestCollection => {
                let now = self.next_millisecond();
                self.change_rounds(|rounds| rounds.requested_ms = Some(now))?;
                Ok(Outcome::Done)
            }
            GarbageCommand::Collect { before_ms, limit } => self.collect_early(*before_ms, (*limit).max(1)),
            GarbageCommand::Hold { manifests } => self.hold_manifests(manifests),
            GarbageCommand::ExpectSweep => Ok(self.expect_sweep().map(|()| Outcome::Done)?),
        }
    }

    fn next_round(&mut self, current: u64) -> Applied<Outcome> {
        if self.rounds()?.current != current {
            return Err(Rejection::PreconditionFailed.into());
        }
        let now = self.next_millisecond();
        let log_index = self.place.log_index.saturating_sub(self.origin.version_base);
        Ok(Outcome::Round(self.change_rounds(|rounds| {
            (rounds.current, rounds.log_index) = (current.saturating_add(1), log_index);
            rounds.began_ms[0] = now;
            rounds.began_ms.rotate_left(1);
        })?))
    }

    /// Advances the group's time and returns it. It then separates earlier deletions from later ones, even while the
    /// leader's clock is behind.
    fn next_millisecond(&mut self) -> UnixMillis {
        self.state.time_ms = self.state.time_ms.saturating_add(1);
        self.state.high_ms = self.state.high_ms.max(self.state.time_ms);
        self.state.time_ms
    }

    /// Runs `change`. If the group's time goes back, so do the times of the rounds, or later deletions would seem to
    /// precede them.
    pub(super) fn change_time(&mut self, change: impl FnOnce(&mut Self)) -> Result<(), MetaError> {
        let before = self.state.time_ms;
        change(self);
        let now = self.state.time_ms;
        if now < before {
            self.change_rounds(|rounds| {
                rounds.began_ms.iter_mut().chain(&mut rounds.requested_ms).for_each(|time| *time = now.min(*time));
            })?;
        }
        Ok(())
    }

    fn collect_early(&mut self, before_ms: UnixMillis, limit: u32) -> Applied<Outcome> {
        if self.is_held_for_backup()? {
            return Ok(Outcome::Progress { taken: 0, more: false });
        }
        let (before_ms, mut left) = (before_ms.min(self.rounds()?.horizon_ms()), limit);
        let is_unfinished = before_ms > 0 && self.collect_manifests(before_ms - 1, &mut left)?;
        let more = self.redate_future_garbage()? || is_unfinished;
        if !more {
            self.change_rounds(|rounds| rounds.requested_ms = rounds.requested_ms.filter(|time| *time > before_ms))?;
        }
        Ok(Outcome::Progress { taken: limit - left, more })
    }

    /// Records that pieces will be deleted soon, so that writes to a full disk wait for their space.
    pub(super) fn expect_sweep(&mut self) -> Result<(), MetaError> {
        if self.level()? >= Level::V6 {
            self.change_rounds(|rounds| rounds.swept_by = rounds.current.saturating_add(SWEEP_ROUNDS))?;
        }
        Ok(())
    }

    fn hold_manifests(&mut self, manifests: &[ManifestId]) -> Applied<Outcome> {
        require(manifests.len() <= MAX_MANIFESTS)?;
        for id in manifests {
            if self.overlay.contains(&self.keys.manifest(*id))? {
                self.overlay.put(self.keys.read_hold(*id), &ReadHold(self.state.time_ms))?;
            }
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
#[path = "rounds_test.rs"]
mod tests;
