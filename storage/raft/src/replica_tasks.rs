//! The tasks that run beside one replica's openraft instance.

use std::sync::{Arc, OnceLock};

use cairn_storage_base::supervisor::{StopReplica, SupervisedTask, TaskPanic};
use futures::future::BoxFuture;

/// Remembers the first panic among a replica's tasks. `group::upkeep` then stops the replica.
#[derive(Default)]
pub(crate) struct ReplicaTasks(Arc<OnceLock<TaskPanic>>);

impl ReplicaTasks {
    pub(crate) fn spawn(&self, task: SupervisedTask<StopReplica>, body: BoxFuture<'static, ()>) {
        let first_panic = self.0.clone();
        task.spawn(body, move |panicked| drop(first_panic.set(panicked)));
    }

    pub(crate) fn first_panic(&self) -> Option<&TaskPanic> {
        self.0.get()
    }
}
