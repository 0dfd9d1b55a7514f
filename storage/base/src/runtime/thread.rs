//! Starting threads and blocking them.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::MutexGuard;
use tokio::sync::{Notify, oneshot};

use super::{SIMULATOR, is_simulated};

/// Blocks a thread, never a task, until `future` completes.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let Some(simulator) = SIMULATOR.get() else { return futures::executor::block_on(future) };
    let mut future = pin!(future);
    loop {
        let waker = simulator.waker();
        match future.as_mut().poll(&mut Context::from_waker(waker.as_ref().unwrap_or(Waker::noop()))) {
            Poll::Ready(value) => return value,
            Poll::Pending => simulator.park(),
        }
    }
}

/// The handle of a thread. Dropping it detaches the thread.
#[derive(Debug)]
pub struct ThreadHandle(ThreadKind);

#[derive(Debug)]
enum ThreadKind {
    System(std::thread::JoinHandle<()>),
    /// Closed when the thread ends.
    Simulated(oneshot::Receiver<()>),
}

/// Runs `body` on a new thread.
pub fn spawn_thread(name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<ThreadHandle> {
    let Some(simulator) = SIMULATOR.get() else {
        return Ok(ThreadHandle(ThreadKind::System(std::thread::Builder::new().name(name.to_owned()).spawn(body)?)));
    };
    let (running, ended) = oneshot::channel();
    simulator.spawn_thread(Box::new(move || {
        body();
        drop(running);
    }));
    Ok(ThreadHandle(ThreadKind::Simulated(ended)))
}

impl ThreadHandle {
    pub(crate) fn into_std_handle(self) -> Option<std::thread::JoinHandle<()>> {
        if let ThreadKind::System(handle) = self.0 { Some(handle) } else { None }
    }

    /// Waits for the thread to end, unless it is the caller. Fails if it panicked.
    pub fn join(self) -> std::thread::Result<()> {
        match self.0 {
            ThreadKind::System(handle) if handle.thread().id() != std::thread::current().id() => handle.join()?,
            ThreadKind::Simulated(ended) if SIMULATOR.get().is_some_and(|simulator| simulator.waker().is_some()) => {
                drop(block_on(ended))
            }
            ThreadKind::System(_) | ThreadKind::Simulated(_) => {}
        }
        Ok(())
    }
}

/// A condition variable. A wait may end without a notification.
#[derive(Default)]
pub struct Condvar {
    system: parking_lot::Condvar,
    simulated: Notify,
}

impl Condvar {
    #[inline]
    pub fn notify_one(&self) {
        if is_simulated() {
            self.simulated.notify_waiters();
        } else {
            self.system.notify_one();
        }
    }

    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        if is_simulated() {
            MutexGuard::unlocked(guard, || block_on(self.simulated.notified()));
        } else {
            self.system.wait(guard);
        }
    }

    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, timeout: Duration) {
        if is_simulated() {
            let _ = MutexGuard::unlocked(guard, || block_on(tokio::time::timeout(timeout, self.simulated.notified())));
        } else {
            self.system.wait_for(guard, timeout);
        }
    }
}
