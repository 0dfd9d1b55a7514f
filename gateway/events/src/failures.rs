//! Tracks the object keys whose events a target fails to accept, and decides when to retry and when to drop an event.
//! Does no I/O; the caller supplies the time.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage_base::backoff::Backoff;
use tokio::time::Instant;

/// A bucket name and an object key in that bucket.
pub(crate) type Key = (String, String);

/// Initial and maximum retry delay.
pub(crate) const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Failed attempts after which an event is dropped, if the target accepts the events of other object keys meanwhile.
/// `TRIES` takes about an hour. `TRIES_WHEN_BLOCKING` takes a few minutes, and applies if the event blocks the queue.
const TRIES: u32 = 60;
const TRIES_WHEN_BLOCKING: u32 = 10;

struct Failure {
    /// Start of the first (`since`) and of the latest (`last`) delivery round in which an event of this object key
    /// failed.
    since: Instant,
    last: Instant,
    pause: Duration,
    /// How often this object key's events failed while the target accepted those of other keys.
    isolated_failures: u32,
}

#[derive(Default)]
pub(crate) struct Failures {
    keys: HashMap<Key, Failure>,
    /// When the target last accepted an event.
    taken: Option<Instant>,
}

impl Failures {
    /// Forgets the failures of object keys that have no pending events, according to `waits`.
    pub(super) fn keep(&mut self, waits: impl Fn(&Key) -> bool) {
        self.keys.retain(|key, _| waits(key));
    }

    /// Returns the start of the latest delivery round in which an event of `key` failed.
    pub(super) fn last(&self, key: &Key) -> Option<Instant> {
        self.keys.get(key).map(|failure| failure.last)
    }

    /// Returns whether the retry delay of `key` has passed.
    pub(super) fn is_due(&self, key: &Key, now: Instant) -> bool {
        self.keys.get(key).is_none_or(|failure| now >= failure.last + failure.pause)
    }

    pub(super) fn take(&mut self, key: &Key, now: Instant) {
        self.keys.remove(key);
        self.taken = Some(now);
    }

    /// Records that the target accepted nothing in the round started at `begun`. The target may be down, so its earlier
    /// successes no longer show that a failure is specific to one object key.
    pub(super) fn record_outage(&mut self, begun: Instant) {
        self.keys.values_mut().for_each(|failure| failure.since = begun);
    }

    /// Records that an event of `key` failed in the delivery round started at `begun`, and returns whether to drop its
    /// event. `is_blocking` means that the event blocks the queue: nothing else can be sent until it is resolved.
    pub(super) fn fail(&mut self, key: &Key, begun: Instant, is_blocking: bool) -> bool {
        let new = Failure { since: begun, last: begun, pause: Duration::ZERO, isolated_failures: 0 };
        let failure = self.keys.entry(key.clone()).or_insert(new);
        let (since, tries) = if is_blocking { (failure.since, TRIES_WHEN_BLOCKING) } else { (failure.last, TRIES) };
        let is_alone = self.taken.is_some_and(|taken| taken >= since);
        failure.isolated_failures += u32::from(is_alone);
        failure.last = begun;
        let is_over = is_alone && failure.isolated_failures >= tries;
        // After dropping an event, try the key's next event immediately.
        failure.pause = if is_over { Duration::ZERO } else { BACKOFF.after(failure.pause) };
        is_over
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn key(name: &str) -> Key {
        ("bucket".to_owned(), name.to_owned())
    }

    /// Returns the seconds until an event is dropped, if within a day. Other keys succeed up to second `until`.
    fn seconds_until_dropped(until: u64, is_blocking: bool) -> Option<u64> {
        let (start, mut failures) = (Instant::now(), Failures::default());
        (0..24 * 60 * 60).find(|second| {
            let now = start + Duration::from_secs(*second);
            if *second <= until {
                failures.take(&key("other"), now);
            }
            failures.is_due(&key("k"), now) && failures.fail(&key("k"), now, is_blocking)
        })
    }

    #[test]
    fn an_event_is_dropped_only_while_other_keys_succeed() {
        assert!((3_000..4_000).contains(&seconds_until_dropped(u64::MAX, false).unwrap()));
        assert_eq!(seconds_until_dropped(600, false), None);
        assert!((200..300).contains(&seconds_until_dropped(0, true).unwrap()));
    }

    #[test]
    fn successes_before_an_outage_count_against_no_key() {
        let (start, mut failures) = (Instant::now(), Failures::default());
        failures.take(&key("other"), start);
        assert!(!failures.fail(&key("k"), start, false));
        failures.record_outage(start + Duration::from_secs(1));
        for minute in 1..1_000 {
            assert!(!failures.fail(&key("k"), start + minute * BACKOFF.max, true));
        }
        failures.take(&key("k"), start);
        assert!(failures.is_due(&key("k"), start) && failures.last(&key("k")).is_none());
    }
}
