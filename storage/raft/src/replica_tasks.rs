//! The tasks that run beside one replica's openraft instance.

use std::sync::{Arc, OnceLock};

use cairn_storage_base::supervisor::{Panicked, StopReplica, Task};
use futures::future::BoxFuture;

/// Remembers the first panic among a replica's tasks. `group::upkeep` then stops the replica.
#[derive(Default)]
pub(crate) struct ReplicaTasks(Arc<OnceLock<Panicked>>);

impl ReplicaTasks {
    pub(crate) fn spawn(&self, task: Task<StopReplica>, body: BoxFuture<'static, ()>) {
        let first = self.0.clone();
        task.spawn(body, move |panicked| drop(first.set(panicked)));
    }

    pub(crate) fn panicked(&self) -> Option<&Panicked> {
        self.0.get()
    }
}
