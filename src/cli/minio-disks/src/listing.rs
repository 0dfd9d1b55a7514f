//! Lists a bucket by merging the walks of all drives.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};

use anyhow::{Context, Result};
use parking_lot::Mutex;

use crate::deployment::{MinioDisks, unknown_versions};
use crate::version::StoredVersion;
use crate::walk::{DriveWalk, WalkFinding};

/// How many findings a drive may be ahead of the others.
const FINDINGS_AHEAD: usize = 256;
/// How many names all drives together sort in memory for one folder: about 20 MB with names of 60 bytes.
const NAMES_IN_MEMORY: usize = 200_000;
/// Keeps the number of temporary files low if there are many drives.
const MIN_NAMES_PER_DRIVE: usize = 5_000;

/// The keys of a bucket in byte order. Dropping it ends its threads.
pub struct KeyListing {
    disks: Arc<MinioDisks>,
    bucket: String,
    cursors: Vec<DriveCursor>,
    stray_files: Arc<Mutex<BTreeSet<String>>>,
    leftover_keys: Option<(u64, String)>,
}

/// The files in a bucket's directory that belong to no version.
pub struct UnservedFiles {
    /// The paths, below the bucket, of files that MinIO did not write. An empty path stands for those beyond a thousand.
    pub stray_files: BTreeSet<String>,
    /// The number of keys that too few drives have for MinIO to serve them, and the first of them. A drive that misses a
    /// deletion leaves such a key.
    pub leftover_keys: Option<(u64, String)>,
}

struct DriveCursor {
    set: usize,
    /// Ends with `None`, so that a thread which panicked does not pass for the end of the bucket.
    findings: Receiver<Result<Option<WalkFinding>>>,
    next: Option<WalkFinding>,
    /// The last key prefix that the drive could not read.
    unreadable_prefix: Option<String>,
}

impl DriveCursor {
    fn advance(&mut self) -> Result<Option<WalkFinding>> {
        let following = self.findings.recv().context("the listing of a drive stopped before its end")??;
        Ok(std::mem::replace(&mut self.next, following))
    }
}

impl KeyListing {
    /// Starts one thread for each drive. `bucket` may also be a folder of MinIO's own objects.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start(disks: Arc<MinioDisks>, bucket: &str) -> Result<Self> {
        let stray_files = Arc::<Mutex<_>>::default();
        let drive_count: usize = disks.sets.iter().map(|set| set.members.len()).sum();
        let mut cursors = Vec::new();
        for (set, member) in
            disks.sets.iter().enumerate().flat_map(|(index, set)| set.members.iter().map(move |member| (index, member)))
        {
            let walk = DriveWalk {
                drive: member.drive.clone(),
                bucket: bucket.to_owned(),
                temporary_directory: disks.temporary_directory.clone(),
                names_in_memory: (NAMES_IN_MEMORY / drive_count).max(MIN_NAMES_PER_DRIVE),
                stray_files: stray_files.clone(),
            };
            let (sender, findings) = sync_channel(FINDINGS_AHEAD);
            std::thread::Builder::new().name("minio-walk".to_owned()).spawn(move || {
                let result = walk.run(&mut |finding| sender.send(Ok(Some(finding))).is_ok());
                drop(sender.send(result.map(|()| None)));
            })?;
            cursors.push(DriveCursor { set, findings, next: None, unreadable_prefix: None });
        }
        cursors.iter_mut().try_for_each(|cursor| cursor.advance().map(drop))?;
        Ok(Self { disks, bucket: bucket.to_owned(), cursors, stray_files, leftover_keys: None })
    }

    /// Returns the next key with its versions, oldest first. A folder that too few drives can read counts as a key with
    /// an unreadable version.
    ///
    /// # Errors
    /// A temporary file cannot be used.
    pub fn next_key(&mut self) -> Result<Option<(String, Vec<StoredVersion>)>> {
        while let Some(key) = self.cursors.iter().filter_map(|cursor| Some(cursor.next.as_ref()?.name())).min() {
            let key = key.to_owned();
            let mut sets = Vec::new();
            let mut folder_failure = None;
            for cursor in &mut self.cursors {
                while cursor.next.as_ref().is_some_and(|finding| finding.name() == key) {
                    if let Some(WalkFinding::UnreadableFolder(prefix, cause)) = cursor.advance()? {
                        cursor.unreadable_prefix = Some(prefix);
                        folder_failure = Some(cause);
                    } else {
                        sets.push(cursor.set);
                    }
                }
            }
            let is_minority = |holders: &[usize]| 2 * holders.len() < self.disks.sets[holders[0]].width;
            let is_leftover = !sets.is_empty() && sets.chunk_by(usize::eq).all(is_minority);
            sets.dedup();
            let versions = match folder_failure.filter(|_| self.may_hide_keys(&key)) {
                Some(cause) => vec![unknown_versions(format!("the folder cannot be listed ({cause})"))],
                None => self.disks.read_versions_in_sets(&self.bucket, &key, &mut sets.into_iter()),
            };
            if !versions.is_empty() {
                return Ok(Some((key, versions)));
            }
            if is_leftover {
                self.leftover_keys.get_or_insert((0, key)).0 += 1;
            }
        }
        Ok(None)
    }

    /// Whether a write below `prefix` could be only on drives that are missing or cannot read that folder.
    fn may_hide_keys(&self, prefix: &str) -> bool {
        self.disks.sets.iter().enumerate().any(|(index, set)| {
            let has_failed = |cursor: &&DriveCursor| {
                cursor.set == index
                    && cursor.unreadable_prefix.as_ref().is_some_and(|failed| prefix.starts_with(failed))
            };
            self.cursors.iter().filter(has_failed).count() + set.missing_drives() > set.width / 2
        })
    }

    /// Call it at the end of the listing.
    pub fn into_unserved_files(self) -> UnservedFiles {
        UnservedFiles { stray_files: std::mem::take(&mut self.stray_files.lock()), leftover_keys: self.leftover_keys }
    }
}
