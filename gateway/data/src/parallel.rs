//! Runs two pieces of CPU-bound work at once.

use cairn_storage_base::runtime;

/// Runs `here` on the calling thread and `aside` on a new one, and waits for both. Unlike a job of the blocking pool, a
/// scoped thread can borrow its input and never waits in a queue. Starting it takes about 0.1 ms. If none can be
/// started, or in a simulation, the caller runs both.
pub(crate) fn join(here: &mut dyn FnMut(), aside: &mut (dyn FnMut() + Send)) {
    let has_run = std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().name("hash".to_owned());
        let is_started = !runtime::is_simulated() && builder.spawn_scoped(scope, &mut *aside).is_ok();
        here();
        is_started
    });
    if !has_run {
        aside();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    #[test]
    fn both_sides_run_at_the_same_time_and_once() {
        let (sender, receiver) = mpsc::channel();
        super::join(&mut || receiver.recv_timeout(Duration::from_secs(5)).unwrap(), &mut || sender.send(()).unwrap());
        assert!(receiver.try_recv().is_err());
    }
}
