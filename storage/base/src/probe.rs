//! Disk health probe: writes a page, fsyncs it, and reads it back with direct I/O. A cached read would succeed even on
//! a hung disk.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::direct::DirectReader;
use crate::{durable, runtime};

const PROBE_FILE: &str = "probe";
/// The minimum interval between probes. Well under a second, so that a call every second always probes, even if late.
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_LEN: usize = 4096;

/// The probe of one disk.
pub struct DiskProbe {
    path: PathBuf,
    state: Mutex<ProbeState>,
}

#[derive(Default)]
struct ProbeState {
    files: Option<(File, DirectReader)>,
    last_run: Option<Instant>,
    count: u64,
}

impl DiskProbe {
    pub fn new(directory: &Path) -> Self {
        Self { path: directory.join(PROBE_FILE), state: Mutex::default() }
    }

    /// Probes the disk, and blocks until the disk responds, which may be never. A full disk, or a probe file that
    /// cannot be opened, counts as success.
    ///
    /// # Errors
    /// The write or read failed, or the data read back differs.
    pub fn write_and_verify_if_due(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.last_run.is_some_and(|last| last.elapsed() < MIN_PROBE_INTERVAL) {
            return Ok(());
        }
        state.last_run = Some(Instant::now());
        state.count += 1;
        let page = state.count.to_be_bytes().repeat(PROBE_LEN / 8);
        let files = match state.files.take() {
            Some(files) => files,
            // A failure to open says nothing about the disk's health.
            None => match open_probe_files(&self.path) {
                Ok(files) => files,
                Err(_) => return Ok(()),
            },
        };
        match runtime::simulate_sync(&self.path, PROBE_LEN).and_then(|()| write_and_verify(&files, &page)) {
            Ok(()) => {
                state.files = Some(files);
                Ok(())
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn open_probe_files(path: &Path) -> io::Result<(File, DirectReader)> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(durable::PRIVATE_MODE).open(path)?;
    Ok((file, DirectReader::open(path)?))
}

fn write_and_verify((file, direct): &(File, DirectReader), page: &[u8]) -> io::Result<()> {
    file.write_all_at(page, 0)?;
    durable::sync_data(file)?;
    let mut read_back = vec![0; page.len()];
    direct.read_exact_at(&mut read_back, 0)?;
    if read_back == page {
        Ok(())
    } else {
        Err(io::Error::other("the disk probe read back different data than it wrote"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probe_passes_on_a_working_disk_and_ignores_a_missing_directory() {
        let dir = tempfile::tempdir().unwrap();
        let probe = DiskProbe::new(dir.path());
        probe.write_and_verify_if_due().unwrap();
        assert_eq!(std::fs::metadata(dir.path().join(PROBE_FILE)).unwrap().len(), PROBE_LEN as u64);
        DiskProbe::new(&dir.path().join("gone")).write_and_verify_if_due().unwrap();
    }
}
