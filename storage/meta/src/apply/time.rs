//! The state machine's time, derived from the leaders' timestamps while tolerating wrong clocks. It is the only basis
//! for deciding what has expired.
//!
//! One timestamp advances the time by at most [`STEP_MS`], so a clock that is wrong for one command cannot make a day
//! pass. A group receives a command at least every minute, so the limit matters only after a clock jump or cluster
//! downtime. The time then catches up command by command, and meanwhile records merely look younger. The time advances
//! immediately to any value it has reached before ([`GroupState::high_ms`]), plus an hour.
//!
//! The time goes back if it is ahead of a leader's clock by more than the allowed skew. Some clock must have been fast,
//! and without going back all commands from correct clocks would be rejected as too old until real time caught up.
//! Going back expires nothing. Garbage queued at later times restarts its grace period when the time goes back, and
//! again at each later forward jump.
//!
//! Retention and lifecycle expiration use the slower steady time ([`GroupState::expiry_time_ms`]), which no clock can
//! move far. The steady time approaches the main time by at most twice the interval since the previous timestamp,
//! counting at most a minute per entry. So a clock that jumps ahead expires things early by no more than the time it
//! stays wrong, plus two minutes. After downtime, expiry is late by the downtime, until the cluster has run as long
//! again or an operator resets the clock. If the clock is behind the steady time, the clock is used. A new group
//! accepts any clock for its first hour, because the first one may not have been set yet.
//!
//! A retried operation must not take effect twice, whatever the clocks do in between. So command results are kept until
//! ten minutes have passed without a jump: an entry counts for at most a minute, and a clock that goes back restarts
//! the count. By then no client retries the operation.
//!
//! [`GroupState::high_ms`]: super::super::stored::GroupState::high_ms
//! [`GroupState::expiry_time_ms`]: super::super::stored::GroupState::expiry_time_ms

use cairn_storage_base::types::{EARLIEST_SET_CLOCK_MS, UnixMillis};

use super::{Applier, GroupState};

/// The maximum that one timestamp advances the group's time, in milliseconds.
pub(super) const STEP_MS: u64 = 60 * 60 * 1000;
/// The maximum clock skew in a cluster, in milliseconds. Nodes reject each other beyond five minutes.
pub(super) const SKEW_MS: u64 = 6 * 60 * 1000;
/// The maximum that one timestamp counts toward the expiry of the command results stored for retries, in milliseconds.
const MAX_EXPIRY_STEP_MS: u64 = 60 * 1000;
/// The maximum milliseconds that the steady time (used for retention and lifecycle expiration) moves per elapsed
/// millisecond.
const CATCH_UP: u64 = 2;

impl GroupState {
    /// Returns how long disks must keep a chunk marked as garbage before deleting it, in milliseconds. This is infinite
    /// while the group's time lags behind the leader's timestamps, because a long-delayed commit would then not be
    /// rejected as too old, so its chunks must stay.
    pub(crate) fn grace_for_disks(&self) -> u64 {
        if self.stamped_ms.saturating_sub(self.time_ms) > SKEW_MS { u64::MAX } else { self.grace_ms }
    }
}

impl Applier<'_> {
    /// Updates the group's time from a log entry's timestamp.
    pub(super) fn advance_time(&mut self, stamped_ms: UnixMillis) {
        let passed_ms = self.count_elapsed(stamped_ms);
        let state = &mut self.state;
        let now = state.time_ms;
        if now < EARLIEST_SET_CLOCK_MS || state.new_for_ms > 0 && stamped_ms > now {
            state.time_ms = now.max(stamped_ms);
        } else if stamped_ms > now {
            state.time_ms = stamped_ms.min(now.max(state.high_ms).saturating_add(STEP_MS));
        } else if stamped_ms >= EARLIEST_SET_CLOCK_MS && now - stamped_ms > SKEW_MS {
            self.set_back(stamped_ms);
        }
        self.handle_forward_jump(now);
        self.advance_steady_time(passed_ms);
        self.state.high_ms = self.state.high_ms.max(self.state.time_ms);
        self.stamped_ms = stamped_ms;
        // Records created while clocks are behind must not look old once the clocks are corrected.
        self.timestamp_ms = stamped_ms.max(self.state.time_ms).max(self.state.steady_ms);
    }

    /// Applies `Command::ResetClock`: trusts the leader's clock, because an operator has confirmed it.
    pub(super) fn reset_clock(&mut self) {
        if self.stamped_ms < self.state.time_ms {
            self.set_back(self.stamped_ms);
        }
        let before = self.state.time_ms;
        self.state.time_ms = self.stamped_ms;
        self.handle_forward_jump(before);
        self.state.high_ms = self.stamped_ms;
        self.state.steady_ms = self.stamped_ms;
        self.timestamp_ms = self.stamped_ms;
    }

    fn advance_steady_time(&mut self, passed_ms: u64) {
        let state = &mut self.state;
        state.new_for_ms = state.new_for_ms.saturating_sub(passed_ms);
        let most = if state.new_for_ms > 0 { u64::MAX } else { passed_ms * CATCH_UP };
        let steady = state.steady_ms;
        state.steady_ms = state.time_ms.clamp(steady.saturating_sub(most), steady.saturating_add(most));
    }

    /// Accounts for time that passes without a clock jump. Returns the newly elapsed milliseconds.
    fn count_elapsed(&mut self, stamped_ms: UnixMillis) -> u64 {
        let state = &mut self.state;
        if state.stamped_ms.saturating_sub(stamped_ms) > SKEW_MS {
            state.issued_ms = Default::default();
            state.newest_issued_ms = state.newest_issued_ms.min(stamped_ms);
            state.stamped_ms = stamped_ms;
        }
        let passed_ms = stamped_ms.saturating_sub(state.stamped_ms).min(MAX_EXPIRY_STEP_MS);
        state.calm_ms += passed_ms;
        state.stamped_ms = state.stamped_ms.max(stamped_ms);
        if state.calm_ms >= MAX_EXPIRY_STEP_MS {
            state.calm_ms -= MAX_EXPIRY_STEP_MS;
            state.issued_ms.rotate_left(1);
            state.issued_ms[9] = state.newest_issued_ms;
        }
        passed_ms
    }

    /// Restarts the grace period of re-dated garbage (see the `garbage` module) after the time jumps forward, so that
    /// the jump does not count toward that period.
    fn handle_forward_jump(&mut self, before: UnixMillis) {
        let state = &mut self.state;
        let counts = before < state.brought_ms.saturating_add(state.grace_ms);
        if counts && state.time_ms.saturating_sub(before) > SKEW_MS {
            state.brought_ms = state.time_ms;
        }
    }

    /// Sets the group's time back. Garbage queued at a later time restarts its grace period (see the `garbage` module);
    /// completed uploads stay until their original expiry.
    fn set_back(&mut self, to: UnixMillis) {
        let state = &mut self.state;
        // Deleted results of operations issued after `to` came from a clock that was ahead.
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
