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

use super::interpose::{CLOCKS, Clocks, NEXT_TIMER, ON_IDLE};

/// The wall time at which a simulation begins: 2030-01-01.
const START_SECONDS: u64 = 1_893_456_000;

pub type HostId = usize;
type Job = Box<dyn FnOnce() + Send>;

/// One run of a host's only process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pid {
    pub host: HostId,
    run: u32,
}

#[derive(Default)]
pub struct Host {
    pub name: String,
    pub clock_error_ms: i64,
    /// A host without power sends no resets.
    pub is_off: bool,
    uptime_at_start: Duration,
    run: u32,
    /// Taken while the process runs.
    runtime: Option<Runtime>,
    next_timer: Option<Duration>,
    /// The events that wait for the end of a pause.
    paused: Option<Vec<Job>>,
}

struct State {
    hosts: Vec<Host>,
    events: BTreeMap<(Duration, u64), (Option<Pid>, Job)>,
    scheduled: u64,
}

static STATE: Mutex<State> = Mutex::new(State { hosts: Vec::new(), events: BTreeMap::new(), scheduled: 0 });

thread_local! {
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static CURRENT: Cell<Pid> = const { Cell::new(Pid { host: 0, run: 0 }) };
    static DIGEST: Cell<u64> = const { Cell::new(0) };
}

/// Returns the virtual time since the start.
pub fn now() -> Duration {
    NOW.get()
}

pub fn current() -> Pid {
    CURRENT.get()
}

/// Returns the process that runs on a host.
pub fn process(id: HostId) -> Pid {
    Pid { host: id, run: host(id).run }
}

/// Adds an event to the digest of the run, and returns the digest.
pub fn record(event: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (DIGEST.get(), now(), current().host, event).hash(&mut hasher);
    DIGEST.set(hasher.finish());
    DIGEST.get()
}

pub fn add_host(name: String) -> HostId {
    let uptime_at_start = Duration::from_micros(rand::random_range(0..60_000_000));
    let hosts = &mut STATE.lock().hosts;
    hosts.push(Host { name, uptime_at_start, ..Host::default() });
    hosts.len() - 1
}

/// Locks the scheduler, so use one host per statement.
pub fn host(id: HostId) -> MappedMutexGuard<'static, Host> {
    MutexGuard::map(STATE.lock(), |state| &mut state.hosts[id])
}

impl Host {
    /// Whether another host has a process that is not paused.
    pub fn is_running(&self) -> bool {
        self.runtime.is_some() && self.paused.is_none()
    }
}

impl Pid {
    pub fn is_alive(self) -> bool {
        host(self.host).run == self.run
    }

    pub fn is_paused(self) -> bool {
        host(self.host).paused.is_some()
    }
}

/// Runs `job` after `delay`, in a process or outside all. The job of a dead process is dropped.
pub fn schedule(delay: Duration, process: Option<Pid>, job: impl FnOnce() + Send + 'static) {
    let state = &mut *STATE.lock();
    state.scheduled += 1;
    state.events.insert((now() + delay, state.scheduled), (process, Box::new(job)));
}

/// Sleeps without Tokio's rounding to milliseconds.
pub async fn delay(time: Duration) {
    let (sender, elapsed) = oneshot::channel::<()>();
    schedule(time, Some(current()), || drop(sender));
    let _ = elapsed.await;
}

/// Starts a process in place of the host's current one.
pub fn start(id: HostId, main: impl Future<Output = ()> + Send + 'static) {
    kill(id);
    schedule(Duration::ZERO, None, move || {
        enter(id);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.spawn(main);
        let mut host = host(id);
        (host.runtime, host.next_timer, host.is_off) = (Some(runtime), Some(now()), false);
    });
}

/// Kills the host's process as soon as the caller waits.
pub fn kill(id: HostId) {
    schedule(Duration::ZERO, None, move || {
        enter(id);
        let mut host = host(id);
        (host.run, host.next_timer) = (host.run + 1, None);
        let (runtime, held) = (host.runtime.take(), host.paused.take());
        drop(host);
        // Queued jobs hold the process's databases open.
        let is_own = |_: &_, (pid, _): &mut (Option<Pid>, Job)| *pid == Some(current());
        let queued = || STATE.lock().events.extract_if(.., is_own).collect::<Vec<_>>();
        let handle = runtime.as_ref().map(|runtime| runtime.handle().clone());
        drop(runtime);
        let _context = handle.as_ref().map(|handle| handle.enter());
        drop((held, queued()));
    });
}

pub fn pause(id: HostId) {
    host(id).paused.get_or_insert_default();
}

/// Ends a pause. What arrived meanwhile is handled before the overdue timers, or after them.
pub fn resume(id: HostId) {
    let mut host = host(id);
    let (held, pid) = (host.paused.take(), Pid { host: id, run: host.run });
    drop(host);
    let delay = Duration::from_micros(rand::random_range(0..2));
    schedule(delay, Some(pid), || held.into_iter().flatten().for_each(|job| job()));
}

/// Passes a result to its callback, or `None` if it is dropped first.
pub struct Reply<T>(Option<Box<dyn FnOnce(Option<T>) + Send>>);

impl<T> Reply<T> {
    pub fn new(deliver: impl FnOnce(Option<T>) + Send + 'static) -> Self {
        Self(Some(Box::new(deliver)))
    }

    pub fn send(mut self, value: T) {
        self.0.take().expect("an unused reply")(Some(value));
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(|deliver| deliver(None));
    }
}

/// Runs `task` in another process, over a link that never fails. Returns `None` if that process dies.
pub async fn call<T: Send + 'static>(process: Pid, task: impl Future<Output = T> + Send + 'static) -> Option<T> {
    const LATENCY: Duration = Duration::from_micros(100);
    let ((sender, result), caller) = (oneshot::channel(), current());
    let reply = Reply::new(move |value| schedule(LATENCY, Some(caller), || drop(sender.send(value))));
    schedule(LATENCY, Some(process), || drop(tokio::spawn(async { reply.send(task.await) })));
    result.await.ok()?
}

/// Runs events and timers until there are none.
pub fn run() {
    while let Some((process, job)) = next() {
        let Some(pid) = process else {
            job();
            continue;
        };
        if !pid.is_alive() {
            continue;
        }
        if let Some(held) = &mut host(pid.host).paused {
            held.push(job);
            continue;
        }
        run_until_idle(pid.host, job);
    }
}

/// Advances the time to the next event or timer, and returns it.
fn next() -> Option<(Option<Pid>, Job)> {
    let State { hosts, events, .. } = &mut *STATE.lock();
    let running = hosts.iter().enumerate().filter(|(_, host)| host.paused.is_none());
    let timer = running.filter_map(|(id, host)| Some((host.next_timer?.max(now()), id, host.run))).min();
    if let Some((at, host, run)) = timer.filter(|(at, ..)| events.keys().next().is_none_or(|(event, _)| at < event)) {
        NOW.set(at);
        return Some((Some(Pid { host, run }), Box::new(|| ())));
    }
    let ((at, _), event) = events.pop_first()?;
    NOW.set(at);
    Some(event)
}

fn enter(id: HostId) {
    let host = host(id);
    let start_ms = (START_SECONDS * 1000).saturating_add_signed(host.clock_error_ms);
    CLOCKS.set(Some(Clocks { monotonic: host.uptime_at_start + now(), wall: Duration::from_millis(start_ms) + now() }));
    CURRENT.set(Pid { host: id, run: host.run });
}

fn run_until_idle(id: HostId, job: Job) {
    enter(id);
    record(());
    let Some(runtime) = host(id).runtime.take() else { return };
    let mut job = Some(job);
    runtime.block_on(poll_fn(|context| {
        if let Some(job) = job.take() {
            job();
            ON_IDLE.set(Some(context.waker().clone()));
        }
        if ON_IDLE.with_borrow(Option::is_some) { Poll::Pending } else { Poll::Ready(()) }
    }));
    let mut host = host(id);
    (host.runtime, host.next_timer) = (Some(runtime), NEXT_TIMER.get().map(|left| now() + left));
}
