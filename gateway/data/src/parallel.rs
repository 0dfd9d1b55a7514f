//! Runs two pieces of CPU-bound work at once.

use cairn_storage_base::runtime;

/// Runs `on_caller` on the calling thread and `on_new_thread` on a new one, and waits for both. Unlike a job of the
/// blocking pool, a scoped thread can borrow its input and never waits in a queue. Starting it takes about 0.1 ms. If
/// none can be started, or in a simulation, the caller runs both.
pub(crate) fn run_both_in_parallel(on_caller: &mut dyn FnMut(), on_new_thread: &mut (dyn FnMut() + Send)) {
    let has_run = std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().name("hash".to_owned());
        let is_started = !runtime::is_simulated() && builder.spawn_scoped(scope, &mut *on_new_thread).is_ok();
        on_caller();
        is_started
    });
    if !has_run {
        on_new_thread();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    #[test]
    fn both_sides_run_at_the_same_time_and_once() {
        let (sender, receiver) = mpsc::channel();
        super::run_both_in_parallel(&mut || receiver.recv_timeout(Duration::from_secs(5)).unwrap(), &mut || {
            sender.send(()).unwrap()
        });
        assert!(receiver.try_recv().is_err());
    }
}
