//! Lets the admin commands of `docker exec` use the root keys that the container's server has saved.
//!
//! The server records its address and directories, but no secret, so a command gets the keys only if its user may read
//! them. The record is valid while the server holds a lock on it: afterwards, another program may have the port.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cairn_cli_common::image::{CONTAINER_SERVER, ContainerServer};
use cairn_storage::cluster::secret;
use rustix::fs::{FlockOperation, Mode, OFlags, flock};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::directories::survey;

/// Locations of the record, in order of preference. The second is writable under a read-only root file system.
const RECORD_DIRECTORIES: [&str; 2] = ["/tmp", "/dev/shm"];
const RECORD_FILE_NAME: &str = ".cairn-server";
const MAX_RECORD_LEN: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
struct ContainerServerRecord {
    url: String,
    directories: Vec<PathBuf>,
    certificate: Option<PathBuf>,
}

/// Records this server, until the returned file is closed. Does nothing outside the image, or in a second server.
pub fn record_server_if_in_image(directories: &[PathBuf], certificate: Option<PathBuf>) -> Option<File> {
    let url = super::health::recorded_origin()?.to_owned();
    let directories = directories.iter().filter_map(|path| std::path::absolute(path).ok()).collect();
    let record = ContainerServerRecord { url, directories, certificate };
    let result = write_locked_record(RECORD_DIRECTORIES[0], &record)
        .or_else(|_| write_locked_record(RECORD_DIRECTORIES[1], &record));
    result.inspect_err(|error| tracing::warn!(%error, "failed to record the server in /tmp; commands need keys")).ok()
}

fn write_locked_record(directory: &str, record: &ContainerServerRecord) -> Result<File> {
    let mut file = NamedTempFile::new_in(directory)?;
    flock(&file, FlockOperation::NonBlockingLockExclusive)?;
    rustix::fs::fchmod(&file, Mode::from_raw_mode(0o644))?;
    file.write_all(&serde_json::to_vec(record)?)?;
    Ok(file.persist(Path::new(directory).join(RECORD_FILE_NAME))?)
}

/// Makes the container's running server known to the admin commands. Must precede parsing, which sets their endpoint.
pub fn discover_and_set_container_server() {
    let live_record =
        super::runs_in_image().then(|| RECORD_DIRECTORIES.into_iter().find_map(read_live_record)).flatten();
    let Some((ContainerServerRecord { url, directories, certificate }, user)) = live_record else { return };
    let keys = Box::new(move || {
        // Anyone can write a record, so it may lead only to the keys of its owner.
        let read = move |directory: &Path| {
            directory
                .join(secret::ROOT_CREDENTIALS_FILE)
                .metadata()
                .ok()
                .filter(|file| user == 0 || file.uid() == user)?;
            secret::load_root_credentials(directory)
        };
        let keys = survey::map_with_timeout(&directories, read).into_iter().find_map(Option::flatten).with_context(|| {
            format!(
                "cannot read the keys of this container's server, which runs as user {user}: use `docker exec --user \
                 {user}`, or set CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY"
            )
        })?;
        Ok((keys.access_key, keys.secret_key.to_string()))
    });
    drop(CONTAINER_SERVER.set(ContainerServer { url, certificate, keys }));
}

/// Returns a valid record and its owner.
fn read_live_record(directory: &str) -> Option<(ContainerServerRecord, u32)> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(Path::new(directory).join(RECORD_FILE_NAME), flags, Mode::empty()).ok()?);
    if flock(&file, FlockOperation::NonBlockingLockShared) != Err(Errno::WOULDBLOCK) {
        return None;
    }
    let owner = file.metadata().ok()?.uid();
    Some((serde_json::from_reader(std::io::Read::take(file, MAX_RECORD_LEN)).ok()?, owner))
}
