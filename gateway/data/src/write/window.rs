//! Sizes the bytes that a gateway writes at once by the rate at which its disks have stored them. Pure.
//!
//! The upload pool can hold far more than slow disks or a slow link store in a few seconds, and a node refuses a chunk
//! that has waited so long for its memory. The rest therefore queues in the gateway.

use tokio::time::Instant;

/// The smallest window, in bytes. A larger one charges each chunk less, so that no semaphore has to be resized.
pub(super) const BASE_WINDOW_BYTES: usize = 256 << 20;
/// The window holds what the disks store in this time.
const WINDOW_SECS: f64 = 1.0;

pub(super) struct WriteWindow {
    max_bytes: usize,
    /// The bytes stored up to `updated_at`, decaying exponentially over [`WINDOW_SECS`].
    recent_bytes: f64,
    updated_at: Instant,
}

impl WriteWindow {
    /// The window may grow to half of the upload pool. The other half receives the next chunks meanwhile.
    pub(super) fn for_upload_pool(pool_bytes: usize, now: Instant) -> Self {
        Self { max_bytes: (pool_bytes / 2).max(BASE_WINDOW_BYTES), recent_bytes: 0.0, updated_at: now }
    }

    fn recent_bytes_at(&self, now: Instant) -> f64 {
        self.recent_bytes * (-(now - self.updated_at).as_secs_f64() / WINDOW_SECS).exp()
    }

    pub(super) fn record_stored(&mut self, bytes: u32, now: Instant) {
        self.recent_bytes = self.recent_bytes_at(now) + f64::from(bytes);
        self.updated_at = now;
    }

    /// Returns the permits that `bytes` take from a limit that is sized for [`BASE_WINDOW_BYTES`].
    pub(super) fn permits_for(&self, bytes: u32, now: Instant) -> u32 {
        let window = (self.recent_bytes_at(now) as usize).clamp(BASE_WINDOW_BYTES, self.max_bytes);
        (u64::from(bytes) * BASE_WINDOW_BYTES as u64).div_ceil(window as u64) as u32
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const CHUNK_LEN: u32 = 8 << 20;

    /// Returns how many chunks fit after ten seconds at `mib_per_second`, and then a `pause`.
    fn chunks_in_window(pool_mib: usize, mib_per_second: u32, pause: Duration) -> usize {
        let mut now = Instant::now();
        let mut window = WriteWindow::for_upload_pool(pool_mib << 20, now);
        for _ in 0..10 * mib_per_second / 8 {
            now += Duration::from_secs(8) / mib_per_second;
            window.record_stored(CHUNK_LEN, now);
        }
        BASE_WINDOW_BYTES / window.permits_for(CHUNK_LEN, now + pause) as usize
    }

    #[test]
    fn the_window_holds_one_second_of_writes_within_its_base_and_half_of_the_pool() {
        let chunks = |pool_mib, mib_per_second| chunks_in_window(pool_mib, mib_per_second, Duration::ZERO);
        assert_eq!([100, 800, 12_000].map(|rate| chunks(4096, rate)), [32, 100, 256]);
        assert_eq!(chunks(256, 12_000), 32);
        assert_eq!(chunks_in_window(4096, 12_000, Duration::from_secs(4)), 32);
    }
}
