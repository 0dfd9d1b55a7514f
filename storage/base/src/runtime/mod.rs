//! Threads, blocking calls and facts about the machine: what a [`Simulator`] replaces to run a whole cluster on one
//! thread. `storage/clippy.toml` bans the direct calls.
//!
//! Clocks and random numbers are used directly. The simulation's executable replaces them in the C library, where that
//! also reaches Tokio, openraft and the order of hash maps. So `cairn` contains no code that could seed a key.
//!
//! A simulated thread yields wherever it waits or does segment I/O, and must not hold a contended lock there.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "all other code calls these wrappers")]

mod blocking;
mod file_system;
mod task;
mod thread;

use std::io;
use std::path::Path;
use std::sync::OnceLock;
use std::task::Waker;

pub use self::blocking::{BlockingThreadLimit, chunk_readers_per_disk, index_readers_per_disk, max_blocking_threads};
pub use self::file_system::{FileSystemCapacity, device_number, file_system_space, simulate_sync};
pub use self::task::{BlockingTask, spawn, spawn_blocking};
pub use self::thread::{Condvar, ThreadHandle, block_on, spawn_thread};

/// The machine of a simulated process.
pub trait Simulator: Sync {
    /// Starts a thread, and runs it until it first waits.
    fn spawn_thread(&self, body: Box<dyn FnOnce() + Send>);
    /// Queues a job for the blocking pool.
    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>);
    /// Returns the waker of the calling thread, or `None` if the caller is a task, which cannot be parked.
    fn waker(&self) -> Option<Waker>;
    /// Suspends the calling thread until its waker is used.
    fn park(&self);
    /// Returns the device number and the space of the file system that holds `path`.
    fn device_and_space(&self, path: &Path) -> io::Result<(u64, FileSystemCapacity)>;
    /// Waits for as long as the disk that holds `path` takes to write and fsync `len` bytes.
    fn simulate_sync(&self, path: &Path, len: usize) -> io::Result<()>;
    /// Records that the metadata database at `path` takes `bytes` of its disk.
    fn set_database_size(&self, _path: &Path, _bytes: u64) {}
}

static SIMULATOR: OnceLock<&'static dyn Simulator> = OnceLock::new();

/// Hands this process over to a simulator. Only the first call has an effect.
pub fn install_simulator(simulator: &'static dyn Simulator) {
    SIMULATOR.get_or_init(|| simulator);
}

/// Whether a simulator runs this process.
#[inline]
pub fn is_simulated() -> bool {
    SIMULATOR.get().is_some()
}

/// Tells the simulator, if there is one, how many `bytes` of its disk the metadata database at `path` takes.
pub fn simulate_database_size(path: &Path, bytes: u64) {
    if let Some(simulator) = SIMULATOR.get() {
        simulator.set_database_size(path, bytes);
    }
}

/// Returns the number of CPUs that this process may use.
pub fn cpu_count() -> usize {
    if is_simulated() { 2 } else { std::thread::available_parallelism().map_or(1, usize::from) }
}
