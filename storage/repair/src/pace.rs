//! A node's limits on the traffic and the memory of repair. Each disk limits repair's use of its time; see
//! [`cairn_storage_base::disk_share`].

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::window::{Pool, Window};

/// Factors applied to the rate after a chunk was copied slowly, and after one was copied at normal speed.
const DECREASE_FACTOR: f64 = 0.7;
const INCREASE_FACTOR: f64 = 1.05;
/// Copying a chunk counts as slow if it takes more than this many times as long as the fastest copy of similar size.
const SLOW_FACTOR: f64 = 3.0;
/// Factor by which the remembered fastest time grows with each copy, because disks get slower as they wear and fill up.
const BEST_DECAY: f64 = 1.002;
/// The window over which the repair speed is reported.
const WINDOW: Duration = Duration::from_secs(60);

pub struct Pace {
    /// The minimum and maximum rate, in bytes per second.
    floor: f64,
    ceiling: f64,
    state: Mutex<State>,
    memory: Pool,
}

struct State {
    /// The current rate, in bytes per second.
    rate: f64,
    /// When copying the next chunk may begin.
    next: Instant,
    /// At index `n`, the duration in seconds of the fastest copy of up to `2^n` bytes.
    best: [Option<f64>; 33],
    /// Recent repairs: their time and number of chunks.
    settled: VecDeque<(Instant, u64)>,
}

impl Pace {
    /// Creates a rate limiter that starts at `ceiling`. Both rates are in bytes per second.
    pub fn new(floor: u64, ceiling: u64) -> Self {
        let (floor, ceiling) = (floor.min(ceiling).max(1) as f64, ceiling.max(1) as f64);
        let state = State { rate: ceiling, next: Instant::now(), best: [None; 33], settled: VecDeque::new() };
        Self { floor, ceiling, state: Mutex::new(state), memory: Pool::new() }
    }

    /// Creates the window for one task's transfers.
    pub(crate) fn window(&self) -> Window<'_> {
        Window::new(&self.memory)
    }

    /// Waits until the rate limit allows copying a chunk of `len` bytes.
    pub async fn take(&self, len: u32) {
        let begins = {
            let mut state = self.state.lock();
            let begins = state.next.max(Instant::now());
            state.next = begins + Duration::from_secs_f64(f64::from(len) / state.rate);
            begins
        };
        if begins > Instant::now() {
            tokio::time::sleep_until(begins).await;
        }
    }

    /// Adjusts the rate after copying a chunk of `len` bytes, according to how long that took. For callers that
    /// embed this limiter: Cairn's own tasks leave the rate at the ceiling.
    pub fn made(&self, len: u32, took: Duration) {
        let mut state = self.state.lock();
        let took = took.as_secs_f64();
        let class = (u32::BITS - len.leading_zeros()) as usize;
        let best = state.best[class].map_or(took, |best| (best * BEST_DECAY).min(took));
        state.best[class] = Some(best);
        let rate = state.rate * if took > best * SLOW_FACTOR { DECREASE_FACTOR } else { INCREASE_FACTOR };
        state.rate = rate.clamp(self.floor, self.ceiling);
    }

    /// Counts chunks that were repaired or moved to their assigned disks, for [`Pace::per_minute`].
    pub fn settled(&self, chunks: u64) {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.forget(now);
        match state.settled.back_mut() {
            Some((at, count)) if now.duration_since(*at) < Duration::from_secs(1) => *count += chunks,
            _ => state.settled.push_back((now, chunks)),
        }
    }

    /// Returns the number of chunks repaired or moved in the last minute.
    pub fn per_minute(&self) -> u64 {
        let mut state = self.state.lock();
        state.forget(Instant::now());
        state.settled.iter().map(|(_, count)| count).sum()
    }
}

impl State {
    fn forget(&mut self, now: Instant) {
        while self.settled.front().is_some_and(|(at, _)| now.duration_since(*at) > WINDOW) {
            self.settled.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u32 = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn it_is_not_faster_than_the_ceiling_and_not_slower_than_the_floor() {
        let pace = Pace::new(u64::from(MIB), 8 * u64::from(MIB));
        let begun = Instant::now();
        for _ in 0..17 {
            pace.take(MIB).await;
        }
        assert_eq!(begun.elapsed().as_secs(), 2);
        pace.made(MIB, Duration::from_millis(10));
        for _ in 0..100 {
            pace.made(MIB, Duration::from_millis(90));
        }
        pace.take(MIB).await;
        let begun = Instant::now();
        for _ in 0..3 {
            pace.take(MIB).await;
        }
        assert_eq!(begun.elapsed().as_secs(), 3);
        // Durations are compared only within a size class.
        for _ in 0..100 {
            pace.made(8 * MIB, Duration::from_millis(90));
        }
        pace.take(MIB).await;
        let begun = Instant::now();
        for _ in 0..8 {
            pace.take(MIB).await;
        }
        assert_eq!(begun.elapsed().as_secs(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_speed_is_that_of_the_last_minute() {
        let pace = Pace::new(1, 1);
        pace.settled(5);
        tokio::time::advance(Duration::from_secs(40)).await;
        pace.settled(2);
        assert_eq!(pace.per_minute(), 7);
        tokio::time::advance(Duration::from_secs(30)).await;
        assert_eq!(pace.per_minute(), 2);
    }
}
