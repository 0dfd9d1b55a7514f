//! The size, identity and speed of a file system. All functions block the thread.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::SIMULATOR;

/// The space of a file system.
#[derive(Debug, Clone, Copy)]
pub struct FileSystemCapacity {
    pub capacity_bytes: u64,
    /// The bytes that this process may still write.
    pub free_bytes: u64,
    /// `None` if inodes are allocated on demand.
    pub free_inodes: Option<u64>,
}

/// Measures the file system that holds `path`.
pub fn file_system_space(path: &Path) -> io::Result<FileSystemCapacity> {
    if let Some(simulator) = SIMULATOR.get() {
        return Ok(simulator.device_and_space(path)?.1);
    }
    let stat = rustix::fs::statvfs(path)?;
    Ok(FileSystemCapacity {
        capacity_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        free_inodes: (stat.f_files > 0).then_some(stat.f_favail),
    })
}

/// Returns the device number of the file system that holds `path`.
pub fn device_number(path: &Path) -> io::Result<u64> {
    match SIMULATOR.get() {
        Some(simulator) => Ok(simulator.device_and_space(path)?.0),
        None => Ok(std::fs::metadata(path)?.dev()),
    }
}

/// Adds a simulated disk's latency and faults to a durable write to a real file. Does nothing outside a simulation.
#[inline]
pub fn simulate_sync(path: &Path, len: usize) -> io::Result<()> {
    SIMULATOR.get().map_or(Ok(()), |simulator| simulator.simulate_sync(path, len))
}
