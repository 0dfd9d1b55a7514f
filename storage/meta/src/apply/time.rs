//! The state machine's time, derived from the leaders' timestamps while tolerating wrong clocks. It is the only basis
//! for deciding what has expired.
//!
//! One timestamp advances the time by at most [`MAX_TIME_STEP_MS`], so a clock that is wrong for one command cannot make a day
//! pass. A group receives a command at least every minute, so the limit matters only after a clock jump or cluster
//! downtime. The time then catches up command by command, and meanwhile records merely look younger. The time advances
//! immediately to any value it has reached before ([`GroupState::max_time_ms`]), plus an hour.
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
//! [`GroupState::max_time_ms`]: super::super::stored::GroupState::max_time_ms
//! [`GroupState::expiry_time_ms`]: super::super::stored::GroupState::expiry_time_ms

use cairn_storage_base::types::{EARLIEST_SET_CLOCK_MS, UnixMillis};

use super::CommandApplier;
pub(super) use crate::stored::MAX_CLOCK_SKEW_MS;

/// The maximum that one timestamp advances the group's time, in milliseconds.
pub(super) const MAX_TIME_STEP_MS: u64 = 60 * 60 * 1000;
/// The maximum that one timestamp counts toward the expiry of the command results stored for retries, in milliseconds.
const MAX_EXPIRY_STEP_MS: u64 = 60 * 1000;
/// The maximum milliseconds that the steady time (used for retention and lifecycle expiration) moves per elapsed
/// millisecond.
const STEADY_CATCH_UP_FACTOR: u64 = 2;

impl CommandApplier<'_> {
    /// Updates the group's time from a log entry's timestamp.
    pub(super) fn update_time_from_log_stamp(&mut self, stamped_ms: UnixMillis) {
        let elapsed_ms = self.record_elapsed_time(stamped_ms);
        let state = &mut self.state;
        let now = state.time_ms;
        if now < EARLIEST_SET_CLOCK_MS || state.new_period_left_ms > 0 && stamped_ms > now {
            state.time_ms = now.max(stamped_ms);
        } else if stamped_ms > now {
            state.time_ms = stamped_ms.min(now.max(state.max_time_ms).saturating_add(MAX_TIME_STEP_MS));
        } else if stamped_ms >= EARLIEST_SET_CLOCK_MS && now - stamped_ms > MAX_CLOCK_SKEW_MS {
            self.set_time_back(stamped_ms);
        }
        self.restart_grace_if_time_jumped(now);
        self.slew_steady_time(elapsed_ms);
        self.state.max_time_ms = self.state.max_time_ms.max(self.state.time_ms);
        self.leader_time_ms = stamped_ms;
        // Records created while clocks are behind must not look old once the clocks are corrected.
        self.timestamp_ms = stamped_ms.max(self.state.time_ms).max(self.state.steady_ms);
    }

    /// Applies `Command::ResetClock`: trusts the leader's clock, because an operator has confirmed it.
    pub(super) fn reset_clock(&mut self) {
        if self.leader_time_ms < self.state.time_ms {
            self.set_time_back(self.leader_time_ms);
        }
        let before_ms = self.state.time_ms;
        self.state.time_ms = self.leader_time_ms;
        self.restart_grace_if_time_jumped(before_ms);
        self.state.max_time_ms = self.leader_time_ms;
        self.state.steady_ms = self.leader_time_ms;
        self.timestamp_ms = self.leader_time_ms;
    }

    fn slew_steady_time(&mut self, elapsed_ms: u64) {
        let state = &mut self.state;
        state.new_period_left_ms = state.new_period_left_ms.saturating_sub(elapsed_ms);
        let max_step_ms = if state.new_period_left_ms > 0 { u64::MAX } else { elapsed_ms * STEADY_CATCH_UP_FACTOR };
        let steady = state.steady_ms;
        state.steady_ms = state.time_ms.clamp(steady.saturating_sub(max_step_ms), steady.saturating_add(max_step_ms));
    }

    /// Accounts for time that passes without a clock jump. Returns the newly elapsed milliseconds.
    fn record_elapsed_time(&mut self, stamped_ms: UnixMillis) -> u64 {
        let state = &mut self.state;
        if state.stamped_ms.saturating_sub(stamped_ms) > MAX_CLOCK_SKEW_MS {
            state.issued_ms = Default::default();
            state.newest_issued_ms = state.newest_issued_ms.min(stamped_ms);
            state.stamped_ms = stamped_ms;
        }
        let elapsed_ms = stamped_ms.saturating_sub(state.stamped_ms).min(MAX_EXPIRY_STEP_MS);
        state.jump_free_ms += elapsed_ms;
        state.stamped_ms = state.stamped_ms.max(stamped_ms);
        if state.jump_free_ms >= MAX_EXPIRY_STEP_MS {
            state.jump_free_ms -= MAX_EXPIRY_STEP_MS;
            state.issued_ms.rotate_left(1);
            state.issued_ms[9] = state.newest_issued_ms;
        }
        elapsed_ms
    }

    /// Restarts the grace period of re-dated garbage (see the `garbage` module) after the time jumps forward, so that
    /// the jump does not count toward that period.
    fn restart_grace_if_time_jumped(&mut self, before_ms: UnixMillis) {
        let state = &mut self.state;
        let is_within_grace = before_ms < state.redated_ms.saturating_add(state.grace_ms);
        if is_within_grace && state.time_ms.saturating_sub(before_ms) > MAX_CLOCK_SKEW_MS {
            state.redated_ms = state.time_ms;
        }
    }

    /// Sets the group's time back. Garbage queued at a later time restarts its grace period (see the `garbage` module);
    /// completed uploads stay until their original expiry.
    fn set_time_back(&mut self, target_ms: UnixMillis) {
        let state = &mut self.state;
        // Deleted results of operations issued after `target_ms` came from a clock that was ahead.
        state.results_purged_ms = state.results_purged_ms.min(target_ms);
        state.operations_from_ms = state.operations_from_ms.min(state.results_purged_ms);
        state.garbage_from_ms = state.garbage_from_ms.min(target_ms);
        state.completed_from_ms = state.completed_from_ms.min(target_ms);
        state.redated_ms = state.redated_ms.min(target_ms);
        state.time_ms = target_ms;
    }
}

#[cfg(test)]
#[path = "time_test.rs"]
mod tests;
