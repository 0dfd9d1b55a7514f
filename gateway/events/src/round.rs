//! The state of one delivery round, which sends one batch of a queue's events.

use std::collections::HashMap;
use std::time::Duration;

use cairn_gateway_outbound::{CallFailure, CallFailureKind};
use cairn_storage_api::meta::record::EventId;
use tokio::time::Instant;

use crate::failures::{EventObjectKey, KeyFailures};

/// If the events of this many object keys fail in a round and none succeeds, the target is considered down.
pub(crate) const DOWN_THRESHOLD: usize = 3;

/// Why an event may leave its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventDisposition {
    Delivered,
    Refused,
}

/// The results that carry over from one round to the next.
#[derive(Default)]
pub(crate) struct DeliveryProgress {
    /// Events that need no further attempt, but are still queued.
    pub finished: HashMap<EventId, EventDisposition>,
    pub failures: KeyFailures,
    /// Whether the last round ended early because the target appeared to be down.
    pub was_down: bool,
}

/// An event that failed and stays queued.
pub(crate) struct FailedEvent {
    pub key: EventObjectKey,
    pub failure: CallFailure,
    /// Whether the key had not failed in an earlier round.
    pub is_first_failure: bool,
}

pub(crate) struct DeliveryRound<'a> {
    started: Instant,
    pub progress: &'a mut DeliveryProgress,
    pub failed: Vec<FailedEvent>,
    /// Whether the target has accepted or refused an event.
    pub has_progressed: bool,
}

impl<'a> DeliveryRound<'a> {
    pub(crate) fn new(started: Instant, progress: &'a mut DeliveryProgress) -> Self {
        Self { started, progress, failed: Vec::new(), has_progressed: false }
    }

    pub(crate) fn finish_event(&mut self, key: &EventObjectKey, id: EventId, disposition: EventDisposition) {
        self.has_progressed = true;
        self.progress.failures.forget(key);
        self.progress.finished.insert(id, disposition);
    }

    pub(crate) fn fail_event(&mut self, key: EventObjectKey, failure: CallFailure) {
        let is_first_failure = self.progress.failures.last_failed_round(&key).is_none();
        self.progress.failures.record_and_back_off(key.clone(), failure.kind, self.started);
        self.failed.push(FailedEvent { key, failure, is_first_failure });
    }

    /// Returns whether to send no more events in this round, because the target throttles or accepts none.
    pub(crate) fn should_end(&self) -> bool {
        self.throttling_failure().is_some() || !self.has_progressed && self.failed.len() >= DOWN_THRESHOLD
    }

    /// Object keys that failed in earlier rounds are no evidence that the target is down.
    pub(crate) fn is_target_down(&self) -> bool {
        !self.has_progressed && self.failed.iter().filter(|event| event.is_first_failure).count() >= DOWN_THRESHOLD
    }

    /// Returns the failure that shows the target to be throttling or down, if it is.
    pub(crate) fn target_failure(&self) -> Option<&CallFailure> {
        self.throttling_failure()
            .or_else(|| self.failed.last().filter(|_| self.is_target_down()).map(|event| &event.failure))
    }

    pub(crate) fn throttling_failure(&self) -> Option<&CallFailure> {
        let failures = self.failed.iter().map(|event| &event.failure);
        let throttled = failures.filter(|failure| failure.kind == CallFailureKind::Throttled);
        throttled.max_by_key(|failure| failure.retry_after.unwrap_or(Duration::ZERO))
    }
}
