//! Threads as coroutines, so that blocking code runs unchanged on the simulation's one thread. A task of the process
//! resumes each one, and a kill unwinds it.

#![expect(unsafe_code, reason = "a coroutine yields through a thread-local pointer")]

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::ptr::NonNull;
use std::task::{Poll, Waker};

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

const STACK_BYTES: usize = 2 << 20;

thread_local! {
    /// The running coroutine's yielder and waker.
    static YIELDER: Cell<Option<NonNull<Yielder<(), ()>>>> = const { Cell::new(None) };
    static WAKER: RefCell<Option<Waker>> = const { RefCell::new(None) };
    static FREE_STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

struct CoroutineThread(Option<Coroutine<(), (), ()>>);

// SAFETY: all runtimes are polled and dropped on the thread that creates the coroutines.
unsafe impl Send for CoroutineThread {}

impl CoroutineThread {
    fn resume(&mut self, waker: &Waker) -> Poll<()> {
        let outer = (YIELDER.take(), WAKER.replace(Some(waker.clone())));
        let finished = self.0.take_if(|coroutine| coroutine.resume(()) == CoroutineResult::Return(()));
        YIELDER.set(outer.0);
        WAKER.set(outer.1);
        let Some(finished) = finished else { return Poll::Pending };
        FREE_STACKS.with_borrow_mut(|free| free.push(finished.into_stack()));
        Poll::Ready(())
    }
}

/// Runs `body` until it first waits, and continues it in a task.
pub fn spawn(body: Box<dyn FnOnce() + Send>) {
    let stack =
        FREE_STACKS.with_borrow_mut(Vec::pop).unwrap_or_else(|| DefaultStack::new(STACK_BYTES).expect("a stack"));
    let mut thread = CoroutineThread(Some(Coroutine::with_stack(stack, |yielder, ()| {
        YIELDER.set(Some(yielder.into()));
        body();
    })));
    if thread.resume(Waker::noop()).is_pending() {
        tokio::spawn(poll_fn(move |context| thread.resume(context.waker())));
    }
}

pub fn waker() -> Option<Waker> {
    WAKER.with_borrow(Option::clone)
}

pub fn park() {
    let yielder = YIELDER.get().expect("only a thread may block, never a task");
    // SAFETY: the pointer is set only while its coroutine runs, and the yielder lives as long as that coroutine.
    unsafe { yielder.as_ref() }.suspend(());
    YIELDER.set(Some(yielder));
}
