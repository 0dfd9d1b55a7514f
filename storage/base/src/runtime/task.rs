//! Starting tasks and blocking calls.
//!
//! Tokio's task code is compiled again for each type of future, closure and result. These functions erase those types.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle};

use super::SIMULATOR;

type ErasedResult = Box<dyn Any + Send>;

/// Runs `future` on a new Tokio task.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_boxed(Box::pin(future))
}

/// Without the attribute, a crate would not reuse the instances that its dependencies have compiled.
#[inline(never)]
fn spawn_boxed<T: Send + 'static>(future: BoxFuture<'static, T>) -> JoinHandle<T> {
    tokio::spawn(future)
}

/// Runs `work` on Tokio's blocking pool.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BlockingTask<T> {
    BlockingTask { handle: spawn_erased_blocking(Box::new(|| Box::new(work()))), result: PhantomData }
}

fn spawn_erased_blocking(work: Box<dyn FnOnce() -> ErasedResult + Send>) -> JoinHandle<ErasedResult> {
    let Some(simulator) = SIMULATOR.get() else { return tokio::task::spawn_blocking(work) };
    let (sender, result) = oneshot::channel();
    simulator.spawn_blocking(Box::new(move || drop(sender.send(work()))));
    tokio::spawn(async move {
        match result.await {
            Ok(value) => value,
            // The simulated process was killed.
            Err(_) => std::future::pending().await,
        }
    })
}

/// The future of a call on the blocking pool. It fails if the call panics, or if the runtime shuts down before the call
/// starts. Dropping it does not cancel the call.
#[derive(Debug)]
pub struct BlockingTask<T> {
    handle: JoinHandle<ErasedResult>,
    result: PhantomData<fn() -> T>,
}

impl<T> BlockingTask<T> {
    pub fn is_finished(&self) -> bool {
        self.handle.is_finished()
    }
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.handle.poll_unpin(context).map_ok(|result| match result.downcast() {
            Ok(result) => *result,
            Err(_) => unreachable!("`spawn_blocking` boxed a value of this type"),
        })
    }
}
