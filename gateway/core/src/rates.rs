//! Request rate limits per access key, and per address for anonymous requests. Callers pass in the time.
//!
//! This is the gateway's only rate limiter. It also limits logins, repeated warnings and anonymous bucket lookups.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The allowed burst: as many requests may arrive at once as the rate allows in this time.
const BURST: Duration = Duration::from_secs(2);

/// How much longer the burst may be for retries. A client that has waited as it was told would otherwise lose its turn to
/// new requests, and current AWS SDKs give up after two retries. They wait for at most five seconds, including up to one
/// by which the delay is rounded up.
const RETRY_ALLOWANCE: Duration = Duration::from_secs(4);

/// While retries run ahead of the rate, one turn in this many is kept for new requests. Otherwise a client that does not
/// mark its retries, such as curl, would get no turn at all.
const NEW_REQUEST_PERIOD: u32 = 4;

/// Maximum number of access keys and addresses tracked. When all entries are in use, new access keys share one limit,
/// and new addresses share another.
const MAX_HOLDERS: usize = 64 << 10;

/// How often idle access keys and addresses are evicted while the table is full.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The access key or address whose requests a rate limit counts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Holder {
    /// The access key of a request with a valid signature.
    Key(String),
    /// The address of an anonymous request.
    Address(IpAddr),
    OtherAddresses,
    OtherKeys,
}

#[derive(Clone, Copy)]
enum Attempt {
    New,
    Retry,
}

pub struct Rates {
    /// The time between two requests at the configured rate. `None` means no limit.
    interval: Option<Duration>,
    /// The allowed burst, as a time span at the configured rate.
    burst: Duration,
    /// If set, used turns come back all at once after this time, instead of one per `interval`.
    window: Option<Duration>,
    busy: Mutex<Busy>,
}

struct Busy {
    schedules: HashMap<Holder, Schedule>,
    swept: Instant,
    /// When the current window began, if the limiter has windows.
    window_start: Instant,
}

/// The turns that one access key or address has used.
struct Schedule {
    /// When its requests so far would have finished at the configured rate.
    busy_until: Instant,
    /// The time up to which retries have borrowed turns.
    borrowed_until: Instant,
    /// When a new request may next pass although its turn was borrowed.
    next_reserved_turn: Instant,
}

impl Rates {
    /// Allows `per_second` requests per second. 0 means no limit.
    pub(crate) fn new(per_second: u32) -> Self {
        let interval = (per_second > 0).then(|| Duration::from_secs(1) / per_second);
        let now = Instant::now();
        let busy = Mutex::new(Busy { schedules: HashMap::new(), swept: now, window_start: now });
        Self { interval, burst: BURST, window: None, busy }
    }

    /// Allows one request per `interval`, with bursts of `burst_size`.
    pub fn every(interval: Duration, burst_size: u32) -> Self {
        Self { interval: Some(interval), burst: interval * burst_size, ..Self::new(0) }
    }

    /// Allows `count` requests, which must be at least one, per `window`. The first request after a window's end begins
    /// the next one.
    pub(crate) fn per_window(count: u32, window: Duration) -> Self {
        Self { window: Some(window), ..Self::every(window / count, count) }
    }

    /// Counts a request against one limit that all callers share, and returns whether it is allowed.
    pub(crate) fn try_admit_shared(&self, now: Instant) -> bool {
        self.take(now, || Holder::OtherAddresses).is_ok()
    }

    /// Counts a request.
    ///
    /// # Errors
    /// If the limit is exceeded, returns the time until the next request is allowed. The request is not counted.
    pub fn take(&self, now: Instant, holder: impl FnOnce() -> Holder) -> Result<(), Duration> {
        self.take_turn(now, holder, Attempt::New)
    }

    /// Counts a repeated request, which may exceed the burst. Later requests make up for that, so the rate still holds.
    ///
    /// # Errors
    /// As for [`Self::take`].
    pub fn take_for_retry(&self, now: Instant, holder: impl FnOnce() -> Holder) -> Result<(), Duration> {
        self.take_turn(now, holder, Attempt::Retry)
    }

    fn take_turn(&self, now: Instant, holder: impl FnOnce() -> Holder, attempt: Attempt) -> Result<(), Duration> {
        let Some(interval) = self.interval else { return Ok(()) };
        let mut busy = self.busy.lock();
        // All requests of a window count as arriving at its start.
        let now = self.window.map_or(now, |window| busy.advance_window(now, window));
        let holder = busy.known(holder(), now);
        let schedule = busy.schedules.entry(holder).or_insert(Schedule {
            busy_until: now,
            borrowed_until: now,
            next_reserved_turn: now,
        });
        let next = schedule.busy_until.max(now) + interval;
        let wait = next.saturating_duration_since(now + self.burst.max(interval));
        match attempt {
            _ if wait.is_zero() => {}
            Attempt::Retry if wait <= RETRY_ALLOWANCE => schedule.borrowed_until = now + wait,
            Attempt::New if (schedule.next_reserved_turn..schedule.borrowed_until).contains(&now) => {
                schedule.next_reserved_turn = now + interval * NEW_REQUEST_PERIOD;
            }
            Attempt::New | Attempt::Retry => return Err(wait),
        }
        schedule.busy_until = next;
        Ok(())
    }
}

impl Busy {
    /// Begins a new window if the current one has ended, and returns the start of the window that contains `now`.
    fn advance_window(&mut self, now: Instant, window: Duration) -> Instant {
        if now.saturating_duration_since(self.window_start) >= window {
            self.window_start = now;
        }
        self.window_start
    }

    /// Returns the entry under which `holder` is counted: its own, or a shared overflow entry if the table is full.
    fn known(&mut self, holder: Holder, now: Instant) -> Holder {
        if self.schedules.len() < MAX_HOLDERS || self.schedules.contains_key(&holder) {
            return holder;
        }
        if now.saturating_duration_since(self.swept) >= SWEEP_INTERVAL {
            self.swept = now;
            self.schedules.retain(|_, schedule| schedule.busy_until > now);
            if self.schedules.len() < MAX_HOLDERS {
                return holder;
            }
        }
        match holder {
            Holder::Key(_) | Holder::OtherKeys => Holder::OtherKeys,
            Holder::Address(_) | Holder::OtherAddresses => Holder::OtherAddresses,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn key(name: &str) -> Holder {
        Holder::Key(name.to_owned())
    }

    /// Returns how many of `count` simultaneous requests are allowed.
    fn count_allowed(rates: &Rates, now: Instant, holder: &Holder, count: u32) -> usize {
        (0..count).filter(|_| rates.take(now, || holder.clone()).is_ok()).count()
    }

    #[test]
    fn a_two_second_burst_is_allowed_and_then_the_rate_applies() {
        let (rates, now) = (Rates::new(10), Instant::now());
        assert_eq!(count_allowed(&rates, now, &key("a"), 100), 20);
        assert_eq!(rates.take(now, || key("a")), Err(Duration::from_millis(100)));
        assert_eq!(count_allowed(&rates, now, &key("b"), 100), 20, "each key has its own limit");
        assert_eq!(count_allowed(&rates, now + Duration::from_secs(1), &key("a"), 100), 10);
        assert_eq!(count_allowed(&rates, now + Duration::from_secs(60), &key("a"), 100), 20);
        assert_eq!(count_allowed(&Rates::new(0), now, &key("a"), 1_000), 1_000);
        let slow = Rates::every(Duration::from_secs(6), 10);
        assert_eq!(count_allowed(&slow, now, &key("a"), 100), 10);
        assert_eq!(count_allowed(&slow, now + Duration::from_secs(60), &key("a"), 100), 10);
    }

    #[test]
    fn an_exhausted_window_refills_all_at_once_when_it_ends() {
        let rates = Rates::per_window(50, Duration::from_secs(1));
        let start = rates.busy.lock().window_start;
        let allowed_at = |ms| (0..100).filter(|_| rates.try_admit_shared(start + Duration::from_millis(ms))).count();
        assert_eq!([0, 500, 999, 1_000].map(allowed_at), [50, 0, 0, 50]);
        assert_eq!([60_700, 61_699, 61_700].map(allowed_at), [50, 0, 50], "idle time saves up no turns");
    }

    #[test]
    fn a_window_allows_the_same_requests_as_a_counter_that_is_reset() {
        let window = Duration::from_secs(1);
        let rates = Rates::per_window(50, window);
        let mut now = rates.busy.lock().window_start;
        let mut reset_at = now;
        let mut count = 0;
        for step in 0..20_000_u64 {
            now += Duration::from_millis(if step % 331 == 0 { step % 2_500 } else { step * step % 23 });
            if now - reset_at >= window {
                reset_at = now;
                count = 0;
            }
            count += 1;
            assert_eq!(rates.try_admit_shared(now), count <= 50, "step {step}");
        }
    }

    #[test]
    fn retries_get_a_longer_burst_but_no_higher_rate() {
        let rates = Rates::new(10);
        let start = Instant::now();
        let retries_allowed = |now| (0..100).filter(|_| rates.take_for_retry(now, || key("a")).is_ok()).count();
        assert_eq!(count_allowed(&rates, start, &key("a"), 100), 20);
        assert_eq!(retries_allowed(start), 40);
        assert_eq!(rates.take_for_retry(start, || key("a")), Err(Duration::from_millis(4_100)));
        assert_eq!(retries_allowed(start + Duration::from_secs(1)), 10);
    }

    #[test]
    fn endless_retries_leave_a_quarter_of_the_rate_to_new_requests() {
        let rates = Rates::new(10);
        let start = Instant::now();
        while rates.take_for_retry(start, || key("a")).is_ok() {}
        let mut allowed_retries = 0;
        let mut allowed_new = 0;
        for now in (1..=10_000).map(|step| start + Duration::from_millis(10 * step)) {
            allowed_retries += u32::from(rates.take_for_retry(now, || key("a")).is_ok());
            allowed_new += u32::from(rates.take(now, || key("a")).is_ok());
        }
        assert_eq!((allowed_retries, allowed_new), (750, 250));
    }

    #[test]
    fn many_addresses_use_bounded_memory_and_do_not_affect_known_keys() {
        let (rates, now) = (Rates::new(1), Instant::now());
        assert_eq!(count_allowed(&rates, now, &key("a"), 1), 1);
        let address = |number: u32| Holder::Address(IpAddr::from(number.to_be_bytes()));
        let crowd = MAX_HOLDERS as u32;
        assert_eq!(
            (0..2 * crowd).filter(|number| rates.take(now, || address(*number)).is_ok()).count(),
            MAX_HOLDERS + 1
        );
        assert_eq!(count_allowed(&rates, now, &key("a"), 5), 1, "the key is still tracked");
        assert!(rates.busy.lock().schedules.len() <= MAX_HOLDERS + 2);
        let later = now + Duration::from_secs(10);
        assert_eq!(count_allowed(&rates, later, &address(3 * crowd), 5), 2, "idle holders are evicted");
        assert_eq!(rates.busy.lock().schedules.len(), 1);
    }
}
