//! Runs two pieces of CPU-bound work at once.

use std::sync::LazyLock;

use cairn_storage_base::runtime;
use rayon_core::{ThreadPool, ThreadPoolBuilder};

/// One thread for each CPU, started by the first use. Unlike a job of the blocking pool, their work can borrow its
/// input, and never queues behind disk I/O.
static HELPER_THREADS: LazyLock<Option<ThreadPool>> = LazyLock::new(|| {
    let builder = ThreadPoolBuilder::new().num_threads(runtime::cpu_count()).thread_name(|_| "hash".to_owned());
    builder.build().inspect_err(|error| tracing::warn!(%error, "failed to start threads; hashing serially")).ok()
});

/// Runs `on_caller` on the calling thread and `on_helper` on another, and waits for both. If no threads could be
/// started, or in a simulation, the caller runs both.
pub(crate) fn run_both_in_parallel(on_caller: &mut dyn FnMut(), on_helper: &mut (dyn FnMut() + Send)) {
    let helpers = if runtime::is_simulated() { None } else { HELPER_THREADS.as_ref() };
    let Some(helpers) = helpers else {
        on_caller();
        return on_helper();
    };
    helpers.in_place_scope(|scope| {
        scope.spawn(|_| on_helper());
        on_caller();
    });
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn both_sides_run_at_the_same_time_and_once() {
        let (sender, receiver) = mpsc::channel();
        run_both_in_parallel(&mut || receiver.recv_timeout(Duration::from_secs(5)).unwrap(), &mut || {
            sender.send(()).unwrap()
        });
        assert!(receiver.try_recv().is_err());
    }

    #[test]
    fn a_thousand_batches_start_no_more_threads_than_there_are_cpus() {
        let mut threads = HashSet::new();
        for _ in 0..1000 {
            run_both_in_parallel(&mut || (), &mut || threads.extend([std::thread::current().id()]));
        }
        assert!(threads.len() <= runtime::cpu_count() && !threads.contains(&std::thread::current().id()));
    }
}
