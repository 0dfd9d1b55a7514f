//! The context of the client request that a task works for: its id, which internal requests pass on to storage nodes,
//! and, while the request is traced, its [`RequestTimeline`].
//!
//! The context is task-local, so that the code below the gateway needs no parameter for it. A task that is spawned for a
//! request must [`inherit_context`] it.

mod timeline;

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tracing::{Instrument, Span};

use self::timeline::RequestTimeline;
pub use self::timeline::{DiskCall, TimeBreakdown, WaitPhase};
use crate::types::DiskId;

tokio::task_local! {
    static CURRENT: Option<TaskRequestContext>;
}

/// Identifies a client's request in responses and logs, as 16 upper-case hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId([u8; 16]);

impl RequestId {
    pub fn random() -> Self {
        let number = rand::random::<u64>();
        Self(std::array::from_fn(|at| b"0123456789ABCDEF"[((number >> (4 * at)) & 15) as usize]))
    }

    /// Returns `None` unless `text` is an id, so that a header cannot put other text into a log.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let is_valid = text.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'A'..=b'F'));
        text.try_into().ok().filter(|_| is_valid).map(Self)
    }

    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    /// Returns a span that adds this id to the log lines within it, at every log level.
    pub fn span(&self) -> Span {
        tracing::error_span!("request", request_id = %self)
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// The context of one request. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TaskRequestContext {
    pub id: RequestId,
    timeline: Option<Arc<Mutex<RequestTimeline>>>,
    failure: Arc<Mutex<RecordedFailure>>,
}

#[derive(Debug, Default)]
struct RecordedFailure {
    last_cause: Option<String>,
    is_caused_by_client: bool,
}

impl TaskRequestContext {
    /// Creates a context whose timers do nothing.
    pub fn new(id: RequestId) -> Self {
        Self { id, timeline: None, failure: Arc::default() }
    }

    /// Creates a context that records where the time since `started` goes.
    pub fn with_tracing(id: RequestId, started: Instant) -> Self {
        Self { timeline: Some(Arc::new(Mutex::new(RequestTimeline::new(started)))), ..Self::new(id) }
    }

    /// Makes this the current context while `future` is polled.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(Some(self.clone()), future)
    }

    /// Makes this the current context while `function` runs.
    pub fn enter<T>(&self, function: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(Some(self.clone()), function)
    }

    /// Starts timing a wait of this request.
    pub fn start_timer(&self, phase: WaitPhase) -> PhaseTimer {
        self.start_wait(phase, None)
    }

    /// Returns where the time has gone so far, if the request is traced.
    pub fn time_breakdown(&self) -> Option<TimeBreakdown> {
        Some(self.timeline.as_ref()?.lock().breakdown(Instant::now()))
    }

    /// Returns the last text given to [`record_failure_cause`].
    pub fn last_failure(&self) -> Option<String> {
        self.failure.lock().last_cause.clone()
    }

    /// Whether [`mark_client_caused`] was called.
    pub fn is_failure_caused_by_client(&self) -> bool {
        self.failure.lock().is_caused_by_client
    }

    fn start_wait(&self, phase: WaitPhase, disk: Option<DiskId>) -> PhaseTimer {
        PhaseTimer(self.timeline.clone().map(|timeline| {
            let wait_id = timeline.lock().begin_wait(phase, disk, Instant::now());
            (timeline, wait_id)
        }))
    }
}

/// Returns the id of the request that the current task works for.
pub fn current_request_id() -> Option<RequestId> {
    CURRENT.try_with(|context| Some(context.as_ref()?.id)).ok()?
}

/// Records why a step of the current request failed, such as a call to a group or a disk.
pub fn record_failure_cause(cause: fmt::Arguments<'_>) {
    update_failure(|failure| failure.last_cause = Some(cause.to_string()));
}

/// Records that the current request's server error is due to clients, as after a race between them or under a fault
/// rule. It then does not count against the cluster's health.
pub fn mark_client_caused() {
    update_failure(|failure| failure.is_caused_by_client = true);
}

fn update_failure(change: impl FnOnce(&mut RecordedFailure)) {
    // Background work has no request.
    let _ = CURRENT.try_with(|context| context.as_ref().map(|context| change(&mut context.failure.lock())));
}

/// Gives a future that is about to be spawned the current request's context and span.
pub fn inherit_context<F: Future>(future: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(CURRENT.try_with(Clone::clone).ok().flatten(), future.in_current_span())
}

/// Times one wait of a traced request, until it is dropped.
#[derive(Debug, Default)]
#[must_use = "the wait ends when this is dropped"]
pub struct PhaseTimer(Option<(Arc<Mutex<RequestTimeline>>, u64)>);

impl PhaseTimer {
    /// Starts timing a wait of the current request.
    pub fn start(phase: WaitPhase) -> Self {
        Self::for_current_request(phase, None)
    }

    /// Starts timing the current request's read or write of a chunk on `disk`.
    pub fn start_disk_call(disk: DiskId) -> Self {
        Self::for_current_request(WaitPhase::Chunks, Some(disk))
    }

    fn for_current_request(phase: WaitPhase, disk: Option<DiskId>) -> Self {
        CURRENT.try_with(|context| Some(context.as_ref()?.start_wait(phase, disk))).ok().flatten().unwrap_or_default()
    }
}

impl Drop for PhaseTimer {
    fn drop(&mut self) {
        if let Some((timeline, wait_id)) = &self.0 {
            timeline.lock().end_wait(*wait_id, Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_request_id_parses() {
        let id = RequestId::random();
        assert_eq!(RequestId::parse(id.as_str().as_bytes()), Some(id));
        for text in ["", "0123456789ABCDE", "0123456789ABCDEF0", "0123456789abcdef", "0123456789ABCD\n "] {
            assert_eq!(RequestId::parse(text.as_bytes()), None, "{text:?}");
        }
    }

    #[tokio::test]
    async fn a_spawned_task_has_the_context_only_if_it_inherits_it() {
        let context = TaskRequestContext::with_tracing(RequestId::random(), Instant::now());
        let call = |disk| async move {
            drop(PhaseTimer::start_disk_call(DiskId([disk; 16])));
            current_request_id()
        };
        assert_eq!(context.scope(async { tokio::spawn(call(1)).await.unwrap() }).await, None);
        assert_eq!(context.time_breakdown().unwrap().slowest_call, None);
        assert_eq!(
            context.scope(async { tokio::spawn(inherit_context(call(2))).await.unwrap() }).await,
            Some(context.id)
        );
        assert_eq!(context.time_breakdown().unwrap().slowest_call.unwrap().disk, DiskId([2; 16]));
    }
}
