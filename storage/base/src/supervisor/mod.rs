//! The supervisor of a process's long-lived tasks and threads.
//!
//! [`tasks`] declares each one with the outcome of its panic. The outcome is the task's type, so no code can restart a
//! writer or a state machine in place. A task that returns has finished, and dropping its future cancels it.
//!
//! A task is *stuck* if one poll, or one step of a thread, does not end, or if a periodic task stops waking up. A loop
//! that keeps retrying is not stuck. openraft owns its tasks; `Replica::detect_unexpected_stop` detects their death.

pub mod faults;
mod registry;
pub mod tasks;

use std::any::Any;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::OnceLock;
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use self::faults::TaskFault;
use self::registry::{STABLE_AFTER, TaskDeclaration, TaskRegistration};
pub use self::registry::{TaskProblem, task_problems};
use crate::backoff::Backoff;
use crate::runtime::{self, ThreadHandle, spawn};

const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// The most characters of a panic's message that are reported.
const MAX_MESSAGE_CHARS: usize = 200;

/// The task starts again after a backoff. It must rebuild its state from its arguments.
pub enum RestartTask {}
/// The task's disk is taken out of service until the process restarts.
pub enum StopDisk {}
/// The task's Raft replica stops, and its group replaces it.
pub enum StopReplica {}
/// The process exits, so that its service manager restarts it.
pub enum ExitProcess {}

/// A kind of task, of which several may run at once.
pub struct SupervisedTask<OnPanic>(TaskDeclaration, PhantomData<OnPanic>);

/// The panic that ended a task.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the task {task} panicked: {message}")]
pub struct TaskPanic {
    task: &'static str,
    message: String,
}

static EXIT_HOOK: OnceLock<fn() -> !> = OnceLock::new();

thread_local! {
    static CURRENT_THREAD: RefCell<Option<TaskRegistration>> = const { RefCell::new(None) };
}

/// Starts looking for stuck tasks, and sets the function that ends the process. Without this call, the panic of an
/// [`ExitProcess`] task unwinds like any other.
///
/// # Errors
/// A thread cannot be created.
#[expect(clippy::disallowed_methods, reason = "the watchdog has its own thread, so that it outlasts a blocked runtime")]
pub fn start_watchdog(exit: fn() -> !) -> io::Result<()> {
    if EXIT_HOOK.set(exit).is_err() {
        return Ok(());
    }
    // `increase()` in an alert misses the first panic unless the series exists before it.
    for name in tasks::NAMES {
        metrics::counter!("cairn_task_panics_total", "task" => *name).increment(0);
        metrics::gauge!("cairn_task_stuck", "task" => *name).set(0);
    }
    tasks::WATCHDOG.spawn_thread(|| {
        let mut stuck = Vec::new();
        loop {
            std::thread::sleep(crate::timer::until_next_tick(registry::WATCHDOG_INTERVAL));
            mark_thread_idle();
            registry::tick_and_report_stuck_tasks(&mut stuck);
        }
    })
}

impl SupervisedTask<RestartTask> {
    /// Runs `task(state)` until it returns, and again after each panic.
    pub fn run<S, F>(self, state: S, task: impl Fn(S) -> F + Send + 'static) -> BoxFuture<'static, ()>
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        run_restarting_on_panic(self.0, Box::new(move || Box::pin(task(state.clone()))))
    }

    /// Like [`Self::run`], on a Tokio task of its own.
    pub fn spawn<S, F>(self, state: S, task: impl Fn(S) -> F + Send + 'static) -> JoinHandle<()>
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        spawn(self.run(state, task))
    }
}

impl SupervisedTask<StopReplica> {
    /// Spawns `task`, and calls `stop_replica` if it panics.
    pub fn spawn(self, task: BoxFuture<'static, ()>, stop_replica: impl FnOnce(TaskPanic) + Send + 'static) {
        spawn(Box::pin(async move { run_once(self.0, task).await.unwrap_or_else(stop_replica) }));
    }
}

impl SupervisedTask<StopDisk> {
    /// Runs `task` until it returns.
    ///
    /// # Errors
    /// It panicked, and the caller must stop its disk.
    pub fn run(self, task: BoxFuture<'_, ()>) -> BoxFuture<'_, Result<(), TaskPanic>> {
        run_once(self.0, task)
    }

    /// Runs `body` on a new thread, and calls `stop_disk` if it panics. `body` calls [`mark_thread_busy`] and [`mark_thread_idle`].
    ///
    /// # Errors
    /// The thread cannot be created.
    pub fn start_thread(
        self,
        disk: String,
        body: impl FnOnce() + Send + 'static,
        stop_disk: impl FnOnce(TaskPanic) + Send + 'static,
    ) -> io::Result<ThreadHandle> {
        spawn_thread(self.0, Some(disk), Box::new(body), Box::new(stop_disk))
    }

    /// Like [`Self::start_thread`], and returns the standard library's handle.
    ///
    /// # Errors
    /// The thread cannot be created, or is simulated.
    pub fn spawn_thread(
        self,
        disk: String,
        body: impl FnOnce() + Send + 'static,
        stop_disk: impl FnOnce(TaskPanic) + Send + 'static,
    ) -> io::Result<std::thread::JoinHandle<()>> {
        self.start_thread(disk, body, stop_disk)?.into_std_handle().ok_or_else(|| io::ErrorKind::Unsupported.into())
    }
}

impl SupervisedTask<ExitProcess> {
    /// Runs `task` until it returns, and ends the process if it panics.
    #[inline(never)]
    pub fn run(self, task: BoxFuture<'_, ()>) -> BoxFuture<'_, ()> {
        Box::pin(async move { run_once(self.0, task).await.unwrap_or_else(exit_process) })
    }

    /// Like [`Self::run`], on a Tokio task of its own.
    pub fn spawn(self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        spawn(self.run(task))
    }

    /// Runs `body` on a new thread, and ends the process if it panics.
    ///
    /// # Errors
    /// The thread cannot be created.
    pub fn spawn_thread(self, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        spawn_thread(self.0, None, Box::new(body), Box::new(exit_process)).map(drop)
    }
}

/// Records that this thread begins a step, which should end within a minute. Does nothing on an unsupervised thread.
pub fn mark_thread_busy() {
    set_thread_busy(true);
}

/// Records that this thread may now wait for any length of time.
pub fn mark_thread_idle() {
    set_thread_busy(false);
}

fn set_thread_busy(is_busy: bool) {
    CURRENT_THREAD.with_borrow(|current| {
        let Some(registration) = current else { return };
        registration.record_progress(is_busy);
        if faults::take_injected_fault_or_panic(registration.name()) == Some(TaskFault::Stall) {
            registration.record_progress(true);
            loop {
                std::thread::park();
            }
        }
    });
}

fn spawn_thread(
    declaration: TaskDeclaration,
    disk: Option<String>,
    body: Box<dyn FnOnce() + Send>,
    on_panic: Box<dyn FnOnce(TaskPanic) + Send>,
) -> io::Result<ThreadHandle> {
    // Simulated threads share their thread-local variables, and are killed by unwinding.
    if runtime::is_simulated() {
        return runtime::spawn_thread(declaration.name, body);
    }
    let supervised = move || {
        CURRENT_THREAD.set(Some(TaskRegistration::new(declaration, disk)));
        let result = catch_unwind(AssertUnwindSafe(body));
        CURRENT_THREAD.set(None);
        if let Err(payload) = result {
            on_panic(record_panic(declaration.name, &*payload));
        }
    };
    runtime::spawn_thread(declaration.name, Box::new(supervised))
}

#[inline(never)]
fn run_restarting_on_panic(
    declaration: TaskDeclaration,
    mut create_task: Box<dyn FnMut() -> BoxFuture<'static, ()> + Send>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let registration = TaskRegistration::new(declaration, None);
        let mut panics = 0u32;
        loop {
            let started = Instant::now();
            let create_task = &mut create_task;
            let Err(panicked) =
                run_task_catching_panic(&registration, Box::pin(async move { create_task().await })).await
            else {
                return;
            };
            panics = if started.elapsed() < STABLE_AFTER { panics.saturating_add(1) } else { 1 };
            let delay = RESTART_BACKOFF.nth_delay(panics - 1);
            tracing::error!(task = declaration.name, panics, "a background task panicked; restarting it");
            registration.record_panics(panics, panicked.message);
            sleep(delay).await;
        }
    })
}

#[inline(never)]
fn run_once(declaration: TaskDeclaration, task: BoxFuture<'_, ()>) -> BoxFuture<'_, Result<(), TaskPanic>> {
    Box::pin(async move { run_task_catching_panic(&TaskRegistration::new(declaration, None), task).await })
}

/// Polls `task` to its end, and records each poll.
async fn run_task_catching_panic(
    registration: &TaskRegistration,
    mut task: BoxFuture<'_, ()>,
) -> Result<(), TaskPanic> {
    let mut is_stalled = false;
    let supervised = poll_fn(|context| {
        if is_stalled {
            return Poll::Pending;
        }
        registration.set_waker(context.waker());
        registration.record_progress(true);
        let poll_result = catch_unwind(AssertUnwindSafe(|| {
            is_stalled = faults::take_injected_fault_or_panic(registration.name()) == Some(TaskFault::Stall);
            if is_stalled { Poll::Pending } else { task.as_mut().poll(context) }
        }));
        registration.record_progress(false);
        match poll_result {
            Ok(poll) => poll.map(Ok),
            Err(payload) => Poll::Ready(Err(record_panic(registration.name(), &*payload))),
        }
    });
    supervised.await
}

fn record_panic(task: &'static str, payload: &(dyn Any + Send)) -> TaskPanic {
    metrics::counter!("cairn_task_panics_total", "task" => task).increment(1);
    let message = payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref::<&str>().copied());
    let message = message.unwrap_or("no message").chars().take_while(|char| !char.is_control());
    TaskPanic { task, message: message.take(MAX_MESSAGE_CHARS).collect() }
}

fn exit_process(panicked: TaskPanic) {
    let Some(exit) = EXIT_HOOK.get() else { resume_unwind(Box::new(panicked.to_string())) };
    tracing::error!(task = panicked.task, "an essential task panicked; exiting");
    exit()
}

#[cfg(test)]
mod supervisor_test;
