//! Arranges data directories into erasure sets, by the `format.json` of each.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use crate::drive::Drive;
use crate::message_pack::{self, field};

/// The file that identifies a drive.
const FORMAT_FILE: &str = ".minio.sys/format.json";
/// Records how MinIO refills a replaced drive. Since August 2024 it stays afterwards, marked as finished.
const HEALING_FILE: &str = ".minio.sys/buckets/.healing.bin";
/// Limits both files, in bytes.
const MAX_DRIVE_FILE_LEN: u64 = 1 << 20;
pub const MAX_SET_DRIVES: usize = 16;

/// The remedy for whatever only MinIO can read.
pub const IMPORT_OVER_S3: &str = "start MinIO, and import it from MinIO's URL";

/// The drives that share the shards of an object.
#[derive(Clone)]
pub struct ErasureSet {
    /// Counted from 0, in the order in which the directories were given.
    pub pool: usize,
    /// The number of drives, with those that are missing.
    pub width: usize,
    pub members: Vec<SetMember>,
}

#[derive(Clone)]
pub struct SetMember {
    pub drive: Arc<Drive>,
    /// The position of the drive in its set, as `format.json` lists it.
    pub slot: usize,
    /// Whether the drive was still being refilled, so that the lack of a file means nothing.
    pub is_healing: bool,
}

impl ErasureSet {
    pub fn missing_drives(&self) -> usize {
        self.width - self.members.len()
    }
}

/// The erasure sets of all pools.
pub struct DriveLayout {
    pub sets: Vec<ErasureSet>,
    /// Describes the directories that are not used, and the drives that are missing.
    pub notes: Vec<String>,
}

#[derive(Deserialize)]
struct FormatFile {
    version: String,
    format: String,
    #[serde(default)]
    id: String,
    #[serde(default)]
    xl: ErasureFormat,
}

#[derive(Deserialize, Default)]
struct ErasureFormat {
    version: String,
    /// The id of this drive.
    this: String,
    /// The ids of the drives of each set in this drive's pool.
    sets: Vec<Vec<String>>,
}

impl DriveLayout {
    /// # Errors
    /// The directories are not MinIO's, have an unknown format, belong to several deployments, or lack more than half
    /// of the drives of a set.
    pub fn read(directories: &[PathBuf]) -> Result<Self> {
        let mut notes = Vec::new();
        let mut drives: Vec<(Arc<Drive>, FormatFile)> = Vec::new();
        for path in directories {
            match open_formatted_drive(path) {
                Ok((drive, format)) => {
                    check_drive(path, &format, &drives).with_context(|| path.display().to_string())?;
                    drives.push((Arc::new(drive), format));
                }
                Err(error) => notes.push(format!("{} is not a usable drive of MinIO: {error:#}", path.display())),
            }
        }
        ensure!(!drives.is_empty(), "{}", notes.join("; "));
        let mut sets = Vec::new();
        let mut pools: Vec<&Vec<Vec<String>>> = Vec::new();
        for (first, FormatFile { xl, .. }) in &drives {
            if pools.contains(&&xl.sets) {
                continue;
            }
            pools.push(&xl.sets);
            for (number, ids) in (1..).zip(&xl.sets) {
                let in_pool = drives.iter().filter(|(_, other)| other.xl.sets == xl.sets);
                let members = in_pool.filter_map(|(drive, format)| {
                    let slot = ids.iter().position(|id| *id == format.xl.this)?;
                    Some(SetMember { drive: drive.clone(), slot, is_healing: is_healing(drive) })
                });
                let set = ErasureSet { pool: pools.len() - 1, width: ids.len(), members: members.collect() };
                let state = format!(
                    "erasure set {number} in the pool of {} has {} of its {} drives",
                    first.path.display(),
                    set.members.len(),
                    set.width
                );
                // With fewer, an object or a bucket's policy could be missed without any trace.
                ensure!(
                    set.missing_drives() <= set.width / 2,
                    "{state}, and needs {}; mount and name all of MinIO's drives{}",
                    set.width.div_ceil(2),
                    notes.iter().map(|note| format!("; {note}")).collect::<String>()
                );
                notes.extend((set.missing_drives() > 0).then_some(state));
                sets.push(set);
            }
        }
        Ok(Self { sets, notes })
    }
}

fn read_drive_file(drive: &Drive, path: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    drive.open_file(path)?.take(MAX_DRIVE_FILE_LEN).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn open_formatted_drive(path: &Path) -> Result<(Drive, FormatFile)> {
    let drive = Drive::open(path)?;
    let bytes = read_drive_file(&drive, FORMAT_FILE).context(FORMAT_FILE)?;
    Ok((drive, serde_json::from_slice(&bytes).context(FORMAT_FILE)?))
}

/// A record that cannot be read counts as that of an unfinished heal.
fn is_healing(drive: &Drive) -> bool {
    let is_finished = |record: rmpv::ValueRef<'_>| *field(&record, "Finished") == rmpv::ValueRef::Boolean(true);
    match read_drive_file(drive, HEALING_FILE) {
        Ok(bytes) => !message_pack::decode(&bytes).is_ok_and(is_finished),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

fn check_drive(path: &Path, format: &FormatFile, earlier_drives: &[(Arc<Drive>, FormatFile)]) -> Result<()> {
    match (format.version.as_str(), format.format.as_str(), format.xl.version.as_str()) {
        ("1", "xl" | "xl-single", "3") => {}
        (_, "fs", _) => bail!("it has the format of MinIO's FS mode, which cannot be read; {IMPORT_OVER_S3}"),
        _ => bail!("{FORMAT_FILE} names an unknown format; {IMPORT_OVER_S3}"),
    }
    let sets = &format.xl.sets;
    ensure!(
        sets.iter().all(|ids| (1..=MAX_SET_DRIVES).contains(&ids.len()))
            && sets.iter().flatten().filter(|id| **id == format.xl.this).count() == 1,
        "{FORMAT_FILE} is damaged; leave out {}",
        path.display()
    );
    for (other, other_format) in earlier_drives {
        let other = other.path.display();
        ensure!(other_format.id == format.id, "it belongs to another MinIO deployment than {other}");
        ensure!(other_format.xl.this != format.xl.this, "it is the same drive as {other}, or a copy of it");
    }
    Ok(())
}
