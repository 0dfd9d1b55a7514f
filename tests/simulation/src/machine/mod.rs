//! Simulated hosts: their processes, threads, clocks, disks and network. Computation takes no virtual time.

pub mod disk;
mod interpose;
pub mod journal;
pub mod network;
pub mod scheduler;
#[allow(dead_code, reason = "the chunk store's tests use the rest")]
#[path = "../../../../storage/chunk/src/sim.rs"]
pub mod segments;
mod threads;

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;
use std::time::Duration;

use cairn_storage_base::runtime::{self, FileSystem, Simulator};

struct Machine;

impl Simulator for Machine {
    fn spawn_thread(&self, body: Box<dyn FnOnce() + Send>) {
        threads::spawn(body);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        let longest = if rand::random_ratio(1, 200) { 20_000 } else { 200 };
        let delay = Duration::from_micros(rand::random_range(10..longest));
        scheduler::schedule(delay, Some(scheduler::current()), || threads::spawn(job));
    }

    fn waker(&self) -> Option<Waker> {
        threads::waker()
    }

    fn park(&self) {
        threads::park();
    }

    fn file_system(&self, path: &Path) -> io::Result<(u64, FileSystem)> {
        disk::at(path)?.file_system()
    }

    fn sync(&self, path: &Path, len: usize) -> io::Result<()> {
        disk::at(path)?.access(len)
    }

    fn set_database_size(&self, path: &Path, bytes: u64) {
        disk::at(path).expect("a mounted disk").database_bytes.store(bytes, Relaxed);
    }
}

/// Runs `scenario` on the clients' host, prints the result and ends the process.
pub fn run<F>(seed: u64, verbosity: u8, scenario: impl FnOnce() -> F + Send + 'static) -> !
where
    F: Future<Output = ()> + Send + 'static,
{
    journal::install(verbosity);
    runtime::simulate(&Machine);
    cairn_storage_net::simulated::install(&network::Network);
    cairn_storage_chunk::simulate_segments(disk::segment_dir);
    // On a new thread, no generator or hash map has been seeded yet.
    let thread = std::thread::Builder::new().stack_size(64 << 20).spawn(move || {
        interpose::begin(seed);
        // Fix the origin of periodic timers before every host's boot time.
        cairn_storage_base::timer::until_next(Duration::ZERO);
        let scenario = scenario();
        scheduler::start(scheduler::add_host("client".to_owned()), async {
            scenario.await;
            journal::finish(None)
        });
        scheduler::run();
    });
    let _ = thread.expect("a thread").join();
    journal::finish(Some("every process waits forever".to_owned()))
}
