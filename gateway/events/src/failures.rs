//! Tracks the object keys whose events a target has failed to accept, and decides when to retry them. Does no I/O; the
//! caller supplies the time.

use std::collections::HashMap;
use std::time::Duration;

use cairn_gateway_outbound::CallFailureKind;
use cairn_storage_base::backoff::Backoff;
use tokio::time::Instant;

/// The object that an event is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct EventObjectKey {
    pub(crate) bucket: String,
    pub(crate) key: String,
}

/// Initial and maximum retry delay.
pub(crate) const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

struct KeyRetry {
    /// Start of the latest delivery round in which an event of this object key failed.
    round_started: Instant,
    delay: Duration,
}

#[derive(Default)]
pub(crate) struct KeyFailures(HashMap<EventObjectKey, KeyRetry>);

impl KeyFailures {
    /// Forgets the failures of object keys that have no pending events.
    pub(super) fn retain(&mut self, is_pending: impl Fn(&EventObjectKey) -> bool) {
        self.0.retain(|key, _| is_pending(key));
    }

    /// Returns the start of the latest delivery round in which an event of `key` failed.
    pub(super) fn last_failed_round(&self, key: &EventObjectKey) -> Option<Instant> {
        self.0.get(key).map(|failure| failure.round_started)
    }

    /// Returns whether the retry delay of `key` has passed.
    pub(super) fn is_retry_due(&self, key: &EventObjectKey, now: Instant) -> bool {
        self.0.get(key).is_none_or(|failure| now >= failure.round_started + failure.delay)
    }

    pub(super) fn forget(&mut self, key: &EventObjectKey) {
        self.0.remove(key);
    }

    /// Records that an event of `key` failed in the delivery round that started at `round_started`.
    pub(super) fn record_and_back_off(&mut self, key: EventObjectKey, kind: CallFailureKind, round_started: Instant) {
        let failure = self.0.entry(key).or_insert(KeyRetry { round_started, delay: Duration::ZERO });
        failure.round_started = round_started;
        // Throttling pauses all keys, and says nothing about this one.
        if kind != CallFailureKind::Throttled {
            failure.delay = RETRY_BACKOFF.next_delay(failure.delay);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of the first four minutes in which a key that always fails is tried.
    fn attempt_seconds(kind: CallFailureKind) -> Vec<u64> {
        let key = EventObjectKey { bucket: "bucket".to_owned(), key: "key".to_owned() };
        let start = Instant::now();
        let mut failures = KeyFailures::default();
        let is_tried = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let is_due = failures.is_retry_due(&key, now);
            if is_due {
                failures.record_and_back_off(key.clone(), kind, now);
            }
            is_due
        };
        (0..240).filter(is_tried).collect()
    }

    #[test]
    fn a_keys_delay_doubles_up_to_a_minute_unless_the_target_only_throttles() {
        assert_eq!(attempt_seconds(CallFailureKind::Temporary), [0, 1, 3, 7, 15, 31, 63, 123, 183]);
        assert_eq!(attempt_seconds(CallFailureKind::Throttled).len(), 240);
    }
}
