//! Measures a deployment, and tells whether it has changed.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};
use xxhash_rust::xxh64::Xxh64;

use crate::deployment::MinioDisks;
use crate::drive::Drive;
use crate::listing::KeyListing;
use crate::version::{StoredObject, StoredVersion, VersionState};

/// The folder of the objects that hold users, groups and policies.
pub const IDENTITY_FOLDER: &str = ".minio.sys/config/iam";
/// Deeper than any key.
const MAX_DEPTH: usize = 520;

/// The totals of all buckets.
#[derive(Debug, Clone, Default)]
pub struct DiskSurvey {
    pub keys: u64,
    /// The number of versions, with delete markers.
    pub versions: u64,
    /// The size of the objects, before compression and parity.
    pub bytes: u64,
    /// The length of the keys and headers of all versions.
    pub attribute_bytes: u64,
    /// A histogram of the parts, and of the objects that were uploaded whole.
    pub body_sizes: BTreeMap<BodySizeClass, BodyTotals>,
    /// Changes with any version, tag, lock, bucket setting or identity. It does not change if MinIO only starts or heals,
    /// or if the files are copied. Servers store it, so it must stay the same in later releases.
    pub fingerprint: u64,
}

/// Bodies whose lengths agree in their eight highest bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BodySizeClass {
    pub is_part: bool,
    min_len: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct BodyTotals {
    pub count: u64,
    pub bytes: u64,
}

impl DiskSurvey {
    /// Reads all metadata, and no content.
    ///
    /// # Errors
    /// A listing fails.
    pub fn take(disks: &Arc<MinioDisks>) -> Result<Self> {
        let mut survey = Self::default();
        let mut hasher = Xxh64::new(0);
        for bucket in disks.list_buckets()? {
            hash_text(&mut hasher, &bucket);
            for (subresource, document) in disks.read_bucket_settings(&bucket).unwrap_or_default().documents() {
                hash_text(&mut hasher, subresource);
                hash_text(&mut hasher, document);
            }
            let mut listing = KeyListing::start(disks.clone(), &bucket)?;
            while let Some((key, versions)) = listing.next_key()? {
                hash_key(&mut hasher, &key, &versions);
                survey.keys += 1;
                survey.versions += versions.len() as u64;
                for version in &versions {
                    survey.attribute_bytes += key.len() as u64;
                    if let VersionState::Object(object) = &version.state {
                        survey.add_object(object);
                    }
                }
            }
        }
        let mut identities = KeyListing::start(disks.clone(), IDENTITY_FOLDER)?;
        while let Some((key, versions)) = identities.next_key()? {
            // MinIO removes expired sessions by itself.
            if !key.starts_with("sts/") && key != "format.json" {
                hash_key(&mut hasher, &key, &versions);
            }
        }
        Ok(Self { fingerprint: hasher.digest(), ..survey })
    }

    fn add_object(&mut self, object: &StoredObject) {
        self.bytes = self.bytes.saturating_add(object.size());
        self.attribute_bytes +=
            object.headers().iter().map(|(name, value)| (name.len() + value.len()) as u64).sum::<u64>();
        let is_part = object.header_text("etag").contains('-');
        for len in object.part_sizes() {
            let low_bits = len.max(1).ilog2().saturating_sub(7);
            let totals =
                self.body_sizes.entry(BodySizeClass { is_part, min_len: len >> low_bits << low_bits }).or_default();
            *totals = BodyTotals { count: totals.count + 1, bytes: totals.bytes.saturating_add(len) };
        }
    }
}

fn hash_text(hasher: &mut Xxh64, text: impl AsRef<[u8]>) {
    hasher.update(&(text.as_ref().len() as u64).to_le_bytes());
    hasher.update(text.as_ref());
}

fn hash_key(hasher: &mut Xxh64, key: &str, versions: &[StoredVersion]) {
    hash_text(hasher, key);
    for version in versions {
        hash_text(hasher, &version.id);
        hasher.update(&version.modified_ns.to_le_bytes());
        if let VersionState::Object(object) = &version.state {
            for (name, value) in object.headers() {
                hash_text(hasher, name);
                hash_text(hasher, value);
            }
        }
    }
}

/// Returns a number that changes when MinIO starts, writes or deletes, and when a bucket's directory is removed. It
/// needs no scan, because every write passes through MinIO's temporary directory and every deletion through its trash.
pub fn activity_stamp(directories: &[PathBuf]) -> u64 {
    let mut hasher = Xxh64::new(0);
    for directory in directories {
        // The time of the drive's own directory would change with Cairn's files in it too.
        let entries = directory.read_dir().into_iter().flatten().flatten();
        let visible = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
        hasher.update(&(visible.count() as u64).to_le_bytes());
        for name in [".minio.sys/tmp", ".minio.sys/tmp/.trash"] {
            let modified = directory.join(name).metadata().map(|status| [status.mtime(), status.mtime_nsec()]);
            modified.unwrap_or_default().iter().for_each(|part| hasher.update(&part.to_le_bytes()));
        }
    }
    hasher.digest()
}

/// Returns the bytes that the entries of `directory` occupy, of those at its top that `is_counted` selects. Whatever
/// cannot be read counts as empty.
pub fn allocated_bytes(directory: &Path, is_counted: &dyn Fn(&str) -> bool) -> u64 {
    let top = Drive::open(directory).and_then(|drive| Ok(Dir::new(drive.open_directory("")?)?));
    let mut open_directories = Vec::from_iter(top);
    let mut bytes: u64 = 0;
    loop {
        let depth = open_directories.len();
        let Some(directory) = open_directories.last_mut() else { return bytes };
        let Some(Ok(entry)) = directory.read() else {
            open_directories.pop();
            continue;
        };
        let name = entry.file_name();
        if [c".", c".."].contains(&name) || (depth == 1 && !is_counted(&name.to_string_lossy())) {
            continue;
        }
        let Ok((len, child)) = measure_and_open(directory, name) else { continue };
        bytes = bytes.saturating_add(len);
        open_directories.extend(child.filter(|_| depth < MAX_DEPTH));
    }
}

/// Returns the bytes that an entry occupies, and opens it if it is a directory.
fn measure_and_open(parent: &Dir, name: &CStr) -> rustix::io::Result<(u64, Option<Dir>)> {
    let status = rustix::fs::statat(parent.fd()?, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let is_directory = FileType::from_raw_mode(status.st_mode) == FileType::Directory;
    let child = is_directory.then(|| Dir::new(rustix::fs::openat(parent.fd()?, name, flags, Mode::empty())?));
    Ok((u64::try_from(status.st_blocks).unwrap_or(0).saturating_mul(512), child.transpose()?))
}
