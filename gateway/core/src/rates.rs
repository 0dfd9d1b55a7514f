//! Request rate limits per access key, and per address for anonymous requests. Callers pass in the time.
//!
//! This is the gateway's only rate limiter. It also limits logins, repeated warnings and anonymous bucket lookups.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The allowed burst: as many requests may arrive at once as the rate allows in this time.
const BURST_WINDOW: Duration = Duration::from_secs(2);

/// How much longer the burst may be for retries. A client that has waited as it was told would otherwise lose its turn to
/// new requests, and current AWS SDKs give up after two retries. They wait for at most five seconds, including up to one
/// by which the delay is rounded up.
const RETRY_ALLOWANCE: Duration = Duration::from_secs(4);

/// While retries run ahead of the rate, one turn in this many is kept for new requests. Otherwise a client that does not
/// mark its retries, such as curl, would get no turn at all.
const NEW_REQUEST_PERIOD: u32 = 4;

/// Maximum number of access keys and addresses tracked. When all entries are in use, new access keys share one limit,
/// and new addresses share another.
const MAX_TRACKED_KEYS: usize = 64 << 10;

/// How often idle access keys and addresses are evicted while the table is full.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);

/// The access key or address whose requests a rate limit counts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RateLimitKey {
    /// The access key of a request with a valid signature.
    Key(String),
    /// The address of an anonymous request.
    Address(IpAddr),
    OtherAddresses,
    OtherKeys,
}

#[derive(Clone, Copy)]
enum AttemptKind {
    New,
    Retry,
}

pub struct RequestRateLimiter {
    /// The time between two requests at the configured rate. `None` means no limit.
    interval: Option<Duration>,
    /// The allowed burst, as a time span at the configured rate.
    burst: Duration,
    /// If set, used turns come back all at once after this time, instead of one per `interval`.
    window: Option<Duration>,
    table: Mutex<RateTable>,
}

struct RateTable {
    schedules: HashMap<RateLimitKey, RateSchedule>,
    evicted_at: Instant,
    /// When the current window began, if the limiter has windows.
    window_start: Instant,
}

/// The turns that one access key or address has used.
struct RateSchedule {
    /// When its requests so far would have finished at the configured rate.
    busy_until: Instant,
    /// The time up to which retries have borrowed turns.
    borrowed_until: Instant,
    /// When a new request may next pass although its turn was borrowed.
    next_reserved_turn: Instant,
}

impl RequestRateLimiter {
    /// Allows `per_second` requests per second. 0 means no limit.
    pub(crate) fn per_second(per_second: u32) -> Self {
        let interval = (per_second > 0).then(|| Duration::from_secs(1) / per_second);
        let now = Instant::now();
        let table = Mutex::new(RateTable { schedules: HashMap::new(), evicted_at: now, window_start: now });
        Self { interval, burst: BURST_WINDOW, window: None, table }
    }

    /// Allows one request per `interval`, with bursts of `burst_size`.
    pub fn with_interval(interval: Duration, burst_size: u32) -> Self {
        Self { interval: Some(interval), burst: interval * burst_size, ..Self::per_second(0) }
    }

    /// Allows `count` requests, which must be at least one, per `window`. The first request after a window's end begins
    /// the next one.
    pub(crate) fn per_window(count: u32, window: Duration) -> Self {
        Self { window: Some(window), ..Self::with_interval(window / count, count) }
    }

    /// Counts a request against one limit that all callers share, and returns whether it is allowed.
    pub(crate) fn try_admit_shared(&self, now: Instant) -> bool {
        self.try_admit(now, || RateLimitKey::OtherAddresses).is_ok()
    }

    /// Counts a request.
    ///
    /// # Errors
    /// If the limit is exceeded, returns the time until the next request is allowed. The request is not counted.
    pub fn try_admit(&self, now: Instant, limit_key: impl FnOnce() -> RateLimitKey) -> Result<(), Duration> {
        self.try_admit_attempt(now, limit_key, AttemptKind::New)
    }

    /// Counts a repeated request, which may exceed the burst. Later requests make up for that, so the rate still holds.
    ///
    /// # Errors
    /// As for [`Self::try_admit`].
    pub fn try_admit_retry(&self, now: Instant, limit_key: impl FnOnce() -> RateLimitKey) -> Result<(), Duration> {
        self.try_admit_attempt(now, limit_key, AttemptKind::Retry)
    }

    fn try_admit_attempt(
        &self,
        now: Instant,
        limit_key: impl FnOnce() -> RateLimitKey,
        attempt: AttemptKind,
    ) -> Result<(), Duration> {
        let Some(interval) = self.interval else { return Ok(()) };
        let mut table = self.table.lock();
        // All requests of a window count as arriving at its start.
        let now = self.window.map_or(now, |window| table.advance_window(now, window));
        let limit_key = table.evict_idle_and_pick_key(limit_key(), now);
        let schedule = table.schedules.entry(limit_key).or_insert(RateSchedule {
            busy_until: now,
            borrowed_until: now,
            next_reserved_turn: now,
        });
        let busy_until = schedule.busy_until.max(now) + interval;
        let wait = busy_until.saturating_duration_since(now + self.burst.max(interval));
        match attempt {
            _ if wait.is_zero() => {}
            AttemptKind::Retry if wait <= RETRY_ALLOWANCE => schedule.borrowed_until = now + wait,
            AttemptKind::New if (schedule.next_reserved_turn..schedule.borrowed_until).contains(&now) => {
                schedule.next_reserved_turn = now + interval * NEW_REQUEST_PERIOD;
            }
            AttemptKind::New | AttemptKind::Retry => return Err(wait),
        }
        schedule.busy_until = busy_until;
        Ok(())
    }
}

impl RateTable {
    /// Begins a new window if the current one has ended, and returns the start of the window that contains `now`.
    fn advance_window(&mut self, now: Instant, window: Duration) -> Instant {
        if now.saturating_duration_since(self.window_start) >= window {
            self.window_start = now;
        }
        self.window_start
    }

    /// Returns the entry under which `limit_key` is counted: its own, or a shared overflow entry if the table is full.
    fn evict_idle_and_pick_key(&mut self, limit_key: RateLimitKey, now: Instant) -> RateLimitKey {
        if self.schedules.len() < MAX_TRACKED_KEYS || self.schedules.contains_key(&limit_key) {
            return limit_key;
        }
        if now.saturating_duration_since(self.evicted_at) >= EVICTION_INTERVAL {
            self.evicted_at = now;
            self.schedules.retain(|_, schedule| schedule.busy_until > now);
            if self.schedules.len() < MAX_TRACKED_KEYS {
                return limit_key;
            }
        }
        match limit_key {
            RateLimitKey::Key(_) | RateLimitKey::OtherKeys => RateLimitKey::OtherKeys,
            RateLimitKey::Address(_) | RateLimitKey::OtherAddresses => RateLimitKey::OtherAddresses,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn key(name: &str) -> RateLimitKey {
        RateLimitKey::Key(name.to_owned())
    }

    /// Returns how many of `count` simultaneous requests are allowed.
    fn count_allowed(limiter: &RequestRateLimiter, now: Instant, limit_key: &RateLimitKey, count: u32) -> usize {
        (0..count).filter(|_| limiter.try_admit(now, || limit_key.clone()).is_ok()).count()
    }

    #[test]
    fn a_two_second_burst_is_allowed_and_then_the_rate_applies() {
        let limiter = RequestRateLimiter::per_second(10);
        let now = Instant::now();
        assert_eq!(count_allowed(&limiter, now, &key("a"), 100), 20);
        assert_eq!(limiter.try_admit(now, || key("a")), Err(Duration::from_millis(100)));
        assert_eq!(count_allowed(&limiter, now, &key("b"), 100), 20, "each key has its own limit");
        assert_eq!(count_allowed(&limiter, now + Duration::from_secs(1), &key("a"), 100), 10);
        assert_eq!(count_allowed(&limiter, now + Duration::from_secs(60), &key("a"), 100), 20);
        assert_eq!(count_allowed(&RequestRateLimiter::per_second(0), now, &key("a"), 1_000), 1_000);
        let slow = RequestRateLimiter::with_interval(Duration::from_secs(6), 10);
        assert_eq!(count_allowed(&slow, now, &key("a"), 100), 10);
        assert_eq!(count_allowed(&slow, now + Duration::from_secs(60), &key("a"), 100), 10);
    }

    #[test]
    fn an_exhausted_window_refills_all_at_once_when_it_ends() {
        let limiter = RequestRateLimiter::per_window(50, Duration::from_secs(1));
        let start = limiter.table.lock().window_start;
        let allowed_at = |ms| (0..100).filter(|_| limiter.try_admit_shared(start + Duration::from_millis(ms))).count();
        assert_eq!([0, 500, 999, 1_000].map(allowed_at), [50, 0, 0, 50]);
        assert_eq!([60_700, 61_699, 61_700].map(allowed_at), [50, 0, 50], "idle time saves up no turns");
    }

    #[test]
    fn a_window_allows_the_same_requests_as_a_counter_that_is_reset() {
        let window = Duration::from_secs(1);
        let limiter = RequestRateLimiter::per_window(50, window);
        let mut now = limiter.table.lock().window_start;
        let mut reset_at = now;
        let mut count = 0;
        for step in 0..20_000_u64 {
            now += Duration::from_millis(if step % 331 == 0 { step % 2_500 } else { step * step % 23 });
            if now - reset_at >= window {
                reset_at = now;
                count = 0;
            }
            count += 1;
            assert_eq!(limiter.try_admit_shared(now), count <= 50, "step {step}");
        }
    }

    #[test]
    fn retries_get_a_longer_burst_but_no_higher_rate() {
        let limiter = RequestRateLimiter::per_second(10);
        let start = Instant::now();
        let retries_allowed = |now| (0..100).filter(|_| limiter.try_admit_retry(now, || key("a")).is_ok()).count();
        assert_eq!(count_allowed(&limiter, start, &key("a"), 100), 20);
        assert_eq!(retries_allowed(start), 40);
        assert_eq!(limiter.try_admit_retry(start, || key("a")), Err(Duration::from_millis(4_100)));
        assert_eq!(retries_allowed(start + Duration::from_secs(1)), 10);
    }

    #[test]
    fn endless_retries_leave_a_quarter_of_the_rate_to_new_requests() {
        let limiter = RequestRateLimiter::per_second(10);
        let start = Instant::now();
        while limiter.try_admit_retry(start, || key("a")).is_ok() {}
        let mut allowed_retries = 0;
        let mut allowed_new = 0;
        for now in (1..=10_000).map(|step| start + Duration::from_millis(10 * step)) {
            allowed_retries += u32::from(limiter.try_admit_retry(now, || key("a")).is_ok());
            allowed_new += u32::from(limiter.try_admit(now, || key("a")).is_ok());
        }
        assert_eq!((allowed_retries, allowed_new), (750, 250));
    }

    #[test]
    fn many_addresses_use_bounded_memory_and_do_not_affect_known_keys() {
        let limiter = RequestRateLimiter::per_second(1);
        let now = Instant::now();
        assert_eq!(count_allowed(&limiter, now, &key("a"), 1), 1);
        let address = |number: u32| RateLimitKey::Address(IpAddr::from(number.to_be_bytes()));
        let capacity = MAX_TRACKED_KEYS as u32;
        assert_eq!(
            (0..2 * capacity).filter(|number| limiter.try_admit(now, || address(*number)).is_ok()).count(),
            MAX_TRACKED_KEYS + 1
        );
        assert_eq!(count_allowed(&limiter, now, &key("a"), 5), 1, "the key is still tracked");
        assert!(limiter.table.lock().schedules.len() <= MAX_TRACKED_KEYS + 2);
        let later = now + Duration::from_secs(10);
        assert_eq!(count_allowed(&limiter, later, &address(3 * capacity), 5), 2, "idle holders are evicted");
        assert_eq!(limiter.table.lock().schedules.len(), 1);
    }
}
