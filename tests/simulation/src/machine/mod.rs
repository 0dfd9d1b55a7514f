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

use cairn_storage_base::runtime::{self, FileSystemCapacity, Simulator};

struct MachineSimulator;

impl Simulator for MachineSimulator {
    fn spawn_thread(&self, body: Box<dyn FnOnce() + Send>) {
        threads::spawn(body);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        let max_delay_us = if rand::random_ratio(1, 200) { 20_000 } else { 200 };
        let delay = Duration::from_micros(rand::random_range(10..max_delay_us));
        scheduler::schedule(delay, Some(scheduler::current_process()), || threads::spawn(job));
    }

    fn waker(&self) -> Option<Waker> {
        threads::waker()
    }

    fn park(&self) {
        threads::park();
    }

    fn device_and_space(&self, path: &Path) -> io::Result<(u64, FileSystemCapacity)> {
        disk::find_by_path(path)?.file_system()
    }

    fn simulate_sync(&self, path: &Path, len: usize) -> io::Result<()> {
        disk::find_by_path(path)?.simulate_access(len)
    }

    fn set_database_size(&self, path: &Path, bytes: u64) {
        disk::find_by_path(path).expect("a mounted disk").database_bytes.store(bytes, Relaxed);
    }
}

/// Runs `scenario` on the clients' host, prints the result and ends the process.
pub fn run_scenario<F>(seed: u64, verbosity: u8, scenario: impl FnOnce() -> F + Send + 'static) -> !
where
    F: Future<Output = ()> + Send + 'static,
{
    journal::install(verbosity);
    runtime::install_simulator(&MachineSimulator);
    cairn_storage_net::simulated::install_network(&network::SimNetwork);
    cairn_storage_chunk::simulate_segments(disk::segment_dir);
    // On a new thread, no generator or hash map has been seeded yet.
    let thread = std::thread::Builder::new().stack_size(64 << 20).spawn(move || {
        interpose::enable_on_this_thread(seed);
        // Fix the origin of periodic timers before every host's boot time.
        cairn_storage_base::timer::until_next_tick(Duration::ZERO);
        let scenario = scenario();
        scheduler::start_process(scheduler::add_host("client".to_owned()), async {
            scenario.await;
            journal::finish(None)
        });
        scheduler::run_event_loop();
    });
    let _ = thread.expect("a thread").join();
    journal::finish(Some("every process waits forever".to_owned()))
}
