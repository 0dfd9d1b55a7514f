//! The running tasks, and which of them are stuck or keep panicking.
//!
//! Time is counted in the watchdog's ticks. A poll therefore reads no clock, and a process that was suspended does not
//! find all of its tasks stuck.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Waker;
use std::time::Duration;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub(super) const WATCHDOG_INTERVAL: Duration = Duration::from_secs(2);
/// A task that has run for this long since its last panic has recovered.
pub(super) const STABLE_AFTER: Duration = Duration::from_secs(60);
/// How long one poll of a task, or one step of a thread, may take.
const MAX_BUSY_SECONDS: u64 = 60;
/// The number of panics in a row from which a task is reported.
const PANIC_REPORT_THRESHOLD: u32 = 3;

static NOW_SECONDS: AtomicU64 = AtomicU64::new(0);
static NEXT_ID: AtomicU64 = AtomicU64::new(0);
static RUNNING_TASKS: Mutex<BTreeMap<u64, Arc<RunningTask>>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy)]
pub(super) struct TaskDeclaration {
    pub name: &'static str,
    /// The longest time between two polls of a periodic task. `None` for a task that waits for events.
    pub max_idle_seconds: Option<u64>,
}

/// A task that does not do its job. It travels between nodes as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskProblem {
    pub task: String,
    /// The id of the disk, for one of its threads.
    pub disk: Option<String>,
    /// The last message of a task that keeps panicking. `None` if the task is stuck.
    pub panic: Option<String>,
    /// The time since the task's last progress.
    pub seconds: u64,
}

struct RunningTask {
    declaration: TaskDeclaration,
    disk: Option<String>,
    /// Twice the time of the last progress, plus one while the task is busy.
    progress: AtomicU64,
    /// The time and message of the last panic, once there were [`PANIC_REPORT_THRESHOLD`] in a row.
    last_panic: Mutex<Option<(u64, String)>>,
    waker: AtomicWaker,
}

impl RunningTask {
    fn problem_at(&self, now: u64) -> Option<TaskProblem> {
        let progress = self.progress.load(Relaxed);
        let seconds = now.saturating_sub(progress >> 1);
        let is_busy = progress & 1 == 1;
        let is_stuck = (is_busy && seconds > MAX_BUSY_SECONDS)
            || self.declaration.max_idle_seconds.is_some_and(|limit| seconds > limit);
        let panic = self.last_panic.lock().clone().filter(|(at, _)| now < at + STABLE_AFTER.as_secs());
        (is_stuck || panic.is_some()).then(|| TaskProblem {
            task: self.declaration.name.to_owned(),
            disk: self.disk.clone(),
            panic: panic.map(|(_, message)| message),
            seconds,
        })
    }
}

/// Lists a task as running until it is dropped.
pub(super) struct TaskRegistration {
    id: u64,
    entry: Arc<RunningTask>,
}

impl TaskRegistration {
    pub fn new(declaration: TaskDeclaration, disk: Option<String>) -> Self {
        let progress = AtomicU64::new(NOW_SECONDS.load(Relaxed) << 1);
        let entry = Arc::new(RunningTask {
            declaration,
            disk,
            progress,
            last_panic: Mutex::default(),
            waker: AtomicWaker::new(),
        });
        let id = NEXT_ID.fetch_add(1, Relaxed);
        RUNNING_TASKS.lock().insert(id, entry.clone());
        Self { id, entry }
    }

    pub fn name(&self) -> &'static str {
        self.entry.declaration.name
    }

    pub fn record_progress(&self, is_busy: bool) {
        self.entry.progress.store(NOW_SECONDS.load(Relaxed) << 1 | u64::from(is_busy), Relaxed);
    }

    pub fn set_waker(&self, waker: &Waker) {
        self.entry.waker.register(waker);
    }

    pub fn record_panics(&self, consecutive: u32, message: String) {
        *self.entry.last_panic.lock() =
            (consecutive >= PANIC_REPORT_THRESHOLD).then(|| (NOW_SECONDS.load(Relaxed), message));
    }
}

impl Drop for TaskRegistration {
    fn drop(&mut self) {
        RUNNING_TASKS.lock().remove(&self.id);
    }
}

/// Returns this process's tasks that are stuck or keep panicking, at most one for each name and disk.
pub fn task_problems() -> Vec<TaskProblem> {
    task_problems_if_idle_for(0)
}

/// Returns the problems that there will be if no task runs for `seconds`.
pub(super) fn task_problems_if_idle_for(seconds: u64) -> Vec<TaskProblem> {
    let now = NOW_SECONDS.load(Relaxed) + seconds;
    let mut problems: Vec<_> = RUNNING_TASKS.lock().values().filter_map(|entry| entry.problem_at(now)).collect();
    problems.sort_by(|left, right| (&left.task, &left.disk).cmp(&(&right.task, &right.disk)));
    problems.dedup_by(|left, right| (&left.task, &left.disk) == (&right.task, &right.disk));
    problems
}

pub(super) fn wake_tasks_named(name: &str) {
    let entries: Vec<_> =
        RUNNING_TASKS.lock().values().filter(|entry| entry.declaration.name == name).cloned().collect();
    entries.iter().for_each(|entry| entry.waker.wake());
}

/// Advances the time by one [`WATCHDOG_INTERVAL`], and reports the changes in `stuck`, the names of the stuck tasks.
pub(super) fn tick_and_report_stuck_tasks(stuck: &mut Vec<String>) {
    NOW_SECONDS.fetch_add(WATCHDOG_INTERVAL.as_secs(), Relaxed);
    let now_stuck = task_problems().into_iter().filter(|problem| problem.panic.is_none()).map(|problem| problem.task);
    let previously_stuck = std::mem::replace(stuck, now_stuck.collect());
    stuck.dedup();
    for task in stuck.iter().filter(|task| !previously_stuck.contains(task)) {
        tracing::error!(task, "a background task is stuck");
        metrics::gauge!("cairn_task_stuck", "task" => task.clone()).set(1);
    }
    for task in previously_stuck.iter().filter(|task| !stuck.contains(task)) {
        tracing::info!(task, "a background task is no longer stuck");
        metrics::gauge!("cairn_task_stuck", "task" => task.clone()).set(0);
    }
}
