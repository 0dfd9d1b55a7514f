//! Virtual time, and the processes that run in it.
//!
//! Each process has its own Tokio runtime: a kill drops it, and a pause stops polling it. Time jumps to the next event
//! or timer. Processes wake each other only through [`schedule`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::task::Poll;
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use super::interpose::{CLOCKS, HostClocks, NEXT_TIMER, ON_IDLE};

/// The wall time at which a simulation begins: 2030-01-01.
const START_SECONDS: u64 = 1_893_456_000;

pub type HostId = usize;
type ScheduledJob = Box<dyn FnOnce() + Send>;

/// One run of a host's only process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SimPid {
    pub host: HostId,
    incarnation: u32,
}

#[derive(Default)]
pub struct SimHost {
    pub name: String,
    pub clock_error_ms: i64,
    /// A host without power sends no resets.
    pub is_off: bool,
    uptime_at_start: Duration,
    incarnation: u32,
    /// Taken while the process runs.
    runtime: Option<Runtime>,
    next_timer: Option<Duration>,
    /// The events that wait for the end of a pause.
    deferred_jobs: Option<Vec<ScheduledJob>>,
}

struct SchedulerState {
    hosts: Vec<SimHost>,
    events: BTreeMap<(Duration, u64), (Option<SimPid>, ScheduledJob)>,
    scheduled_count: u64,
}

static STATE: Mutex<SchedulerState> =
    Mutex::new(SchedulerState { hosts: Vec::new(), events: BTreeMap::new(), scheduled_count: 0 });

thread_local! {
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static CURRENT: Cell<SimPid> = const { Cell::new(SimPid { host: 0, incarnation: 0 }) };
    static DIGEST: Cell<u64> = const { Cell::new(0) };
}

/// Returns the virtual time since the start.
pub fn now() -> Duration {
    NOW.get()
}

pub fn current_process() -> SimPid {
    CURRENT.get()
}

/// Returns the process that runs on a host.
pub fn process_on(id: HostId) -> SimPid {
    SimPid { host: id, incarnation: lock_host(id).incarnation }
}

/// Adds an event to the digest of the run, and returns the digest.
pub fn add_to_digest(event: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (DIGEST.get(), now(), current_process().host, event).hash(&mut hasher);
    DIGEST.set(hasher.finish());
    DIGEST.get()
}

pub fn add_host(name: String) -> HostId {
    let uptime_at_start = Duration::from_micros(rand::random_range(0..60_000_000));
    let hosts = &mut STATE.lock().hosts;
    hosts.push(SimHost { name, uptime_at_start, ..SimHost::default() });
    hosts.len() - 1
}

/// Locks the scheduler, so use one host per statement.
pub fn lock_host(id: HostId) -> MappedMutexGuard<'static, SimHost> {
    MutexGuard::map(STATE.lock(), |state| &mut state.hosts[id])
}

impl SimHost {
    /// Whether another host has a process that is not paused.
    pub fn is_running(&self) -> bool {
        self.runtime.is_some() && self.deferred_jobs.is_none()
    }
}

impl SimPid {
    pub fn is_alive(self) -> bool {
        lock_host(self.host).incarnation == self.incarnation
    }

    pub fn is_paused(self) -> bool {
        lock_host(self.host).deferred_jobs.is_some()
    }
}

/// Runs `job` after `delay`, in a process or outside all. The job of a dead process is dropped.
pub fn schedule(delay: Duration, process: Option<SimPid>, job: impl FnOnce() + Send + 'static) {
    let state = &mut *STATE.lock();
    state.scheduled_count += 1;
    state.events.insert((now() + delay, state.scheduled_count), (process, Box::new(job)));
}

/// Sleeps without Tokio's rounding to milliseconds.
pub async fn sleep_exactly(time: Duration) {
    let (sender, elapsed) = oneshot::channel::<()>();
    schedule(time, Some(current_process()), || drop(sender));
    let _ = elapsed.await;
}

/// Starts a process in place of the host's current one.
pub fn start_process(id: HostId, main: impl Future<Output = ()> + Send + 'static) {
    kill(id);
    schedule(Duration::ZERO, None, move || {
        switch_to_host(id);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.spawn(main);
        let mut host = lock_host(id);
        (host.runtime, host.next_timer, host.is_off) = (Some(runtime), Some(now()), false);
    });
}

/// Kills the host's process as soon as the caller waits.
pub fn kill(id: HostId) {
    schedule(Duration::ZERO, None, move || {
        switch_to_host(id);
        let mut host = lock_host(id);
        (host.incarnation, host.next_timer) = (host.incarnation + 1, None);
        let runtime = host.runtime.take();
        let deferred = host.deferred_jobs.take();
        drop(host);
        // Queued jobs hold the process's databases open.
        let is_own = |_: &_, (pid, _): &mut (Option<SimPid>, ScheduledJob)| *pid == Some(current_process());
        let queued = || STATE.lock().events.extract_if(.., is_own).collect::<Vec<_>>();
        let handle = runtime.as_ref().map(|runtime| runtime.handle().clone());
        drop(runtime);
        let _context = handle.as_ref().map(|handle| handle.enter());
        drop((deferred, queued()));
    });
}

pub fn pause(id: HostId) {
    lock_host(id).deferred_jobs.get_or_insert_default();
}

/// Ends a pause. What arrived meanwhile is handled before the overdue timers, or after them.
pub fn resume(id: HostId) {
    let mut host = lock_host(id);
    let deferred = host.deferred_jobs.take();
    let pid = SimPid { host: id, incarnation: host.incarnation };
    drop(host);
    let delay = Duration::from_micros(rand::random_range(0..2));
    schedule(delay, Some(pid), || deferred.into_iter().flatten().for_each(|job| job()));
}

/// Passes a result to its callback, or `None` if it is dropped first.
pub struct ReplyOnDrop<T>(Option<Box<dyn FnOnce(Option<T>) + Send>>);

impl<T> ReplyOnDrop<T> {
    pub fn new(deliver: impl FnOnce(Option<T>) + Send + 'static) -> Self {
        Self(Some(Box::new(deliver)))
    }

    pub fn send(mut self, value: T) {
        self.0.take().expect("an unused reply")(Some(value));
    }
}

impl<T> Drop for ReplyOnDrop<T> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(|deliver| deliver(None));
    }
}

/// Runs `task` in another process, over a link that never fails. Returns `None` if that process dies.
pub async fn run_in_process<T: Send + 'static>(
    process: SimPid,
    task: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    const LATENCY: Duration = Duration::from_micros(100);
    let (sender, result) = oneshot::channel();
    let caller = current_process();
    let reply = ReplyOnDrop::new(move |value| schedule(LATENCY, Some(caller), || drop(sender.send(value))));
    schedule(LATENCY, Some(process), || drop(tokio::spawn(async { reply.send(task.await) })));
    result.await.ok()?
}

/// Runs events and timers until there are none.
pub fn run_event_loop() {
    while let Some((process, job)) = advance_to_next_event() {
        let Some(pid) = process else {
            job();
            continue;
        };
        if !pid.is_alive() {
            continue;
        }
        if let Some(deferred) = &mut lock_host(pid.host).deferred_jobs {
            deferred.push(job);
            continue;
        }
        run_until_idle(pid.host, job);
    }
}

/// Advances the time to the next event or timer, and returns it.
fn advance_to_next_event() -> Option<(Option<SimPid>, ScheduledJob)> {
    let SchedulerState { hosts, events, .. } = &mut *STATE.lock();
    let running = hosts.iter().enumerate().filter(|(_, host)| host.deferred_jobs.is_none());
    let timer = running.filter_map(|(id, host)| Some((host.next_timer?.max(now()), id, host.incarnation))).min();
    if let Some((at, host, incarnation)) =
        timer.filter(|(at, ..)| events.keys().next().is_none_or(|(event, _)| at < event))
    {
        NOW.set(at);
        return Some((Some(SimPid { host, incarnation }), Box::new(|| ())));
    }
    let ((at, _), event) = events.pop_first()?;
    NOW.set(at);
    Some(event)
}

fn switch_to_host(id: HostId) {
    let host = lock_host(id);
    let start_ms = (START_SECONDS * 1000).saturating_add_signed(host.clock_error_ms);
    CLOCKS.set(Some(HostClocks {
        monotonic: host.uptime_at_start + now(),
        wall: Duration::from_millis(start_ms) + now(),
    }));
    CURRENT.set(SimPid { host: id, incarnation: host.incarnation });
}

fn run_until_idle(id: HostId, job: ScheduledJob) {
    switch_to_host(id);
    add_to_digest(());
    let Some(runtime) = lock_host(id).runtime.take() else { return };
    let mut job = Some(job);
    runtime.block_on(poll_fn(|context| {
        if let Some(job) = job.take() {
            job();
            ON_IDLE.set(Some(context.waker().clone()));
        }
        if ON_IDLE.with_borrow(Option::is_some) { Poll::Pending } else { Poll::Ready(()) }
    }));
    let mut host = lock_host(id);
    (host.runtime, host.next_timer) = (Some(runtime), NEXT_TIMER.get().map(|remaining| now() + remaining));
}
