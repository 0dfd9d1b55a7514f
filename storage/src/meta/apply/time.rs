//! The state machine's time: what of the leaders' clocks is believed. What is judged to be past is judged by it, and by
//! nothing else.
//!
//! One stamp moves it forward by at most [`STEP_MS`]: a clock that was wrong for one command does not let a day pass. A
//! group gets a command at least every minute, so that only a clock that jumps, or a cluster that was off, comes to feel
//! the bound; then the time follows command by command, and until it has caught up things merely count as younger.
//! Up to where it has been before ([`GroupState::high_ms`]) it follows at once, and an hour on.
//!
//! It goes back where it is further ahead of a leader than the clocks of one cluster may be apart: somebody's clock was
//! ahead then, and everybody else's commands would be refused as too old until the real time has caught up. Going back
//! makes nothing pass; what garbage was queued under later times counts anew then, and once more from each leap after that.
//!
//! What ends retentions, and what lifecycles go by, is slower ([`GroupState::judging_ms`]): the steady time, which no clock can
//! turn far. It goes towards the time above, twice as far as time has passed since the stamp before at most, and of that a
//! minute counts at most. So a clock that leaps ahead ends nothing earlier than by as long as it is ahead, and two minutes;
//! and where a cluster was off, as much later as it was off, until it has been on for as long again, or a person resets the
//! clock. Where the clock is behind, the clock counts. A new group takes any clock for its first hour: the first one may not
//! have been set yet.
//!
//! An operation that is repeated must not take effect twice, whatever the clocks do between. So no result is forgotten
//! before ten minutes have passed without a leap: of which an entry counts a minute at most, and a clock that goes back
//! counts them anew. What was forgotten nobody repeats any more.
//!
//! [`GroupState::high_ms`]: super::super::stored::GroupState::high_ms
//! [`GroupState::judging_ms`]: super::super::stored::GroupState::judging_ms

use super::{Applier, GroupState};
use crate::types::UnixMillis;

/// How far one stamp moves the time forward, in milliseconds.
pub(super) const STEP_MS: u64 = 60 * 60 * 1000;
/// How far two clocks of a cluster may be apart, in milliseconds: nodes refuse each other past five minutes.
pub(super) const SKEW_MS: u64 = 6 * 60 * 1000;
/// How much time one stamp lets pass for what must not be forgotten, in milliseconds.
const CALM_STEP_MS: u64 = 60 * 1000;
/// How far the steady time goes for each millisecond that has passed, at most.
const CATCH_UP: u64 = 2;
/// September 2020: whose clock says less has not set it yet.
const FIRST_MS: UnixMillis = 1_600_000_000_000;

impl GroupState {
    /// The grace time that disks are told, in milliseconds. It is endless while the time catches up with the stamps: a commit
    /// that was held up for long would not be refused as too old then, so its chunks must stay.
    pub(in crate::meta) fn grace_for_disks(&self) -> u64 {
        if self.stamped_ms.saturating_sub(self.time_ms) > SKEW_MS { u64::MAX } else { self.grace_ms }
    }
}

impl Applier<'_> {
    /// Takes the stamp of an entry.
    pub(super) fn take_stamp(&mut self, stamped_ms: UnixMillis) {
        let passed_ms = self.count_calm(stamped_ms);
        let state = &mut self.state;
        let now = state.time_ms;
        if now < FIRST_MS || state.new_for_ms > 0 && stamped_ms > now {
            state.time_ms = now.max(stamped_ms);
        } else if stamped_ms > now {
            state.time_ms = stamped_ms.min(now.max(state.high_ms).saturating_add(STEP_MS));
        } else if stamped_ms >= FIRST_MS && now - stamped_ms > SKEW_MS {
            self.set_back(stamped_ms);
        }
        self.note_leap(now);
        self.go_on_steadily(passed_ms);
        self.state.high_ms = self.state.high_ms.max(self.state.time_ms);
        self.stamped_ms = stamped_ms;
        // What is made while clocks are behind is not old when they are right again.
        self.noted_ms = stamped_ms.max(self.state.time_ms).max(self.state.steady_ms);
    }

    /// `Command::ResetClock`: the leader's clock is right, for a person says so.
    pub(super) fn reset_clock(&mut self) {
        if self.stamped_ms < self.state.time_ms {
            self.set_back(self.stamped_ms);
        }
        let before = self.state.time_ms;
        self.state.time_ms = self.stamped_ms;
        self.note_leap(before);
        self.state.high_ms = self.stamped_ms;
        self.state.steady_ms = self.stamped_ms;
        self.noted_ms = self.stamped_ms;
    }

    fn go_on_steadily(&mut self, passed_ms: u64) {
        let state = &mut self.state;
        state.new_for_ms = state.new_for_ms.saturating_sub(passed_ms);
        let most = if state.new_for_ms > 0 { u64::MAX } else { passed_ms * CATCH_UP };
        let steady = state.steady_ms;
        state.steady_ms = state.time_ms.clamp(steady.saturating_sub(most), steady.saturating_add(most));
    }

    /// Counts the time that passes without a leap. Answers how much of it is new.
    fn count_calm(&mut self, stamped_ms: UnixMillis) -> u64 {
        let state = &mut self.state;
        if state.stamped_ms.saturating_sub(stamped_ms) > SKEW_MS {
            state.issued_ms = Default::default();
            state.newest_issued_ms = state.newest_issued_ms.min(stamped_ms);
            state.stamped_ms = stamped_ms;
        }
        let passed_ms = stamped_ms.saturating_sub(state.stamped_ms).min(CALM_STEP_MS);
        state.calm_ms += passed_ms;
        state.stamped_ms = state.stamped_ms.max(stamped_ms);
        if state.calm_ms >= CALM_STEP_MS {
            state.calm_ms -= CALM_STEP_MS;
            state.issued_ms.rotate_left(1);
            state.issued_ms[9] = state.newest_issued_ms;
        }
        passed_ms
    }

    /// What was made to count anew (`garbage`) has not become older by a leap: it counts from there.
    fn note_leap(&mut self, before: UnixMillis) {
        let state = &mut self.state;
        let counts = before < state.brought_ms.saturating_add(state.grace_ms);
        if counts && state.time_ms.saturating_sub(before) > SKEW_MS {
            state.brought_ms = state.time_ms;
        }
    }

    /// Turns the time back. Garbage that was queued under a later time counts anew (`garbage`); completed uploads are
    /// remembered until then.
    fn set_back(&mut self, to: UnixMillis) {
        let state = &mut self.state;
        // What was issued later and forgotten came from a clock that was ahead.
        state.forgotten_ms = state.forgotten_ms.min(to);
        state.operations_from_ms = state.operations_from_ms.min(state.forgotten_ms);
        state.garbage_from_ms = state.garbage_from_ms.min(to);
        state.completed_from_ms = state.completed_from_ms.min(to);
        state.brought_ms = state.brought_ms.min(to);
        state.time_ms = to;
    }
}

#[cfg(test)]
#[path = "time_test.rs"]
mod tests;
