//! A node's limits on the traffic and the memory of repair. Each disk limits repair's use of its time; see
//! [`cairn_storage_base::disk_share`].

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::transfer_budget::{NodeRepairBudget, RepairTaskBudget};

/// Factors applied to the rate after a chunk was copied slowly, and after one was copied at normal speed.
const DECREASE_FACTOR: f64 = 0.7;
const INCREASE_FACTOR: f64 = 1.05;
/// Copying a chunk counts as slow if it takes more than this many times as long as the fastest copy of similar size.
const SLOW_FACTOR: f64 = 3.0;
/// Factor by which the remembered fastest time grows with each copy, because disks get slower as they wear and fill up.
const FASTEST_TIME_DECAY: f64 = 1.002;
/// The window over which the repair speed is reported.
const REPORT_WINDOW: Duration = Duration::from_secs(60);

pub struct RepairLimiter {
    /// The minimum and maximum rate, in bytes per second.
    min_rate: f64,
    max_rate: f64,
    state: Mutex<LimiterState>,
    memory: NodeRepairBudget,
}

struct LimiterState {
    /// The current rate, in bytes per second.
    rate: f64,
    /// When copying the next chunk may begin.
    next_start: Instant,
    /// At index `n`, the duration in seconds of the fastest copy of up to `2^n` bytes.
    fastest_secs: [Option<f64>; 33],
    /// Recent repairs: their time and number of chunks.
    recent_repairs: VecDeque<(Instant, u64)>,
}

impl RepairLimiter {
    /// Creates a rate limiter that starts at `max_rate`. Both rates are in bytes per second.
    pub fn new(min_rate: u64, max_rate: u64) -> Self {
        let min_rate = min_rate.min(max_rate).max(1) as f64;
        let max_rate = max_rate.max(1) as f64;
        let state = LimiterState {
            rate: max_rate,
            next_start: Instant::now(),
            fastest_secs: [None; 33],
            recent_repairs: VecDeque::new(),
        };
        Self { min_rate, max_rate, state: Mutex::new(state), memory: NodeRepairBudget::new() }
    }

    /// Creates the window for one task's transfers.
    pub(crate) fn new_task_budget(&self) -> RepairTaskBudget<'_> {
        RepairTaskBudget::new(&self.memory)
    }

    /// Waits until the rate limit allows copying a chunk of `len` bytes.
    pub async fn throttle(&self, len: u32) {
        let start_at = {
            let mut state = self.state.lock();
            let start_at = state.next_start.max(Instant::now());
            state.next_start = start_at + Duration::from_secs_f64(f64::from(len) / state.rate);
            start_at
        };
        if start_at > Instant::now() {
            tokio::time::sleep_until(start_at).await;
        }
    }

    /// Adjusts the rate after copying a chunk of `len` bytes, according to how long that took. For callers that
    /// embed this limiter: Cairn's own tasks leave the rate at the ceiling.
    pub fn adapt_rate(&self, len: u32, elapsed: Duration) {
        let mut state = self.state.lock();
        let elapsed = elapsed.as_secs_f64();
        let class = (u32::BITS - len.leading_zeros()) as usize;
        let fastest = state.fastest_secs[class].map_or(elapsed, |fastest| (fastest * FASTEST_TIME_DECAY).min(elapsed));
        state.fastest_secs[class] = Some(fastest);
        let rate = state.rate * if elapsed > fastest * SLOW_FACTOR { DECREASE_FACTOR } else { INCREASE_FACTOR };
        state.rate = rate.clamp(self.min_rate, self.max_rate);
    }

    /// Counts chunks that were repaired or moved to their assigned disks, for [`RepairLimiter::repaired_last_minute`].
    pub fn record_repaired(&self, chunks: u64) {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.forget_old_repairs(now);
        match state.recent_repairs.back_mut() {
            Some((at, count)) if now.duration_since(*at) < Duration::from_secs(1) => *count += chunks,
            _ => state.recent_repairs.push_back((now, chunks)),
        }
    }

    /// Returns the number of chunks repaired or moved in the last minute.
    pub fn repaired_last_minute(&self) -> u64 {
        let mut state = self.state.lock();
        state.forget_old_repairs(Instant::now());
        state.recent_repairs.iter().map(|(_, count)| count).sum()
    }
}

impl LimiterState {
    fn forget_old_repairs(&mut self, now: Instant) {
        while self.recent_repairs.front().is_some_and(|(at, _)| now.duration_since(*at) > REPORT_WINDOW) {
            self.recent_repairs.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u32 = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn the_rate_stays_between_its_minimum_and_maximum() {
        let limiter = RepairLimiter::new(u64::from(MIB), 8 * u64::from(MIB));
        let started = Instant::now();
        for _ in 0..17 {
            limiter.throttle(MIB).await;
        }
        assert_eq!(started.elapsed().as_secs(), 2);
        limiter.adapt_rate(MIB, Duration::from_millis(10));
        for _ in 0..100 {
            limiter.adapt_rate(MIB, Duration::from_millis(90));
        }
        limiter.throttle(MIB).await;
        let started = Instant::now();
        for _ in 0..3 {
            limiter.throttle(MIB).await;
        }
        assert_eq!(started.elapsed().as_secs(), 3);
        // Durations are compared only within a size class.
        for _ in 0..100 {
            limiter.adapt_rate(8 * MIB, Duration::from_millis(90));
        }
        limiter.throttle(MIB).await;
        let started = Instant::now();
        for _ in 0..8 {
            limiter.throttle(MIB).await;
        }
        assert_eq!(started.elapsed().as_secs(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_repair_count_covers_the_last_minute() {
        let limiter = RepairLimiter::new(1, 1);
        limiter.record_repaired(5);
        tokio::time::advance(Duration::from_secs(40)).await;
        limiter.record_repaired(2);
        assert_eq!(limiter.repaired_last_minute(), 7);
        tokio::time::advance(Duration::from_secs(30)).await;
        assert_eq!(limiter.repaired_last_minute(), 2);
    }
}
