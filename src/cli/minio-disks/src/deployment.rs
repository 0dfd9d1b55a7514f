//! A deployment's drives, and the lookup of a key on them.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result, bail, ensure};

use crate::content::ContentReader;
use crate::drive::{Drive, FileStamp, SYSTEM_DIRECTORY};
use crate::layout::{DriveLayout, ErasureSet};
use crate::metadata::{self, DriveVersion, LEGACY_METADATA_FILE, METADATA_FILE, UnknownFormat, WrittenContent};
use crate::quorum::{ElectedVersion, VersionTally};
use crate::version::{RESTORE_DRIVES, ShardLocation, StoredObject, StoredVersion, VersionState};

/// Replaces the slash at the end of a key, in the name of its directory.
pub const TRAILING_SLASH: &str = "__XLDIR__";
/// Limits the objects in which MinIO keeps settings and identities, in bytes.
const MAX_SYSTEM_OBJECT_LEN: u64 = 8 << 20;
/// The version id of a key whose versions cannot be determined.
const UNKNOWN_VERSION_ID: &str = "unknown";
/// The format and version with which MinIO's MessagePack objects start.
pub const SYSTEM_OBJECT_HEADER: &[u8] = &[1, 0, 1, 0];

/// The data directories of one MinIO deployment.
#[derive(Clone)]
pub struct MinioDisks {
    pub(crate) sets: Vec<ErasureSet>,
    notes: Vec<String>,
    pool_list_failure: Option<String>,
    /// Where the names of a large folder are sorted.
    pub(crate) temporary_directory: PathBuf,
    has_random_etags: bool,
}

/// A version with the number that orders it among those of the same time.
type PositionedVersion = (StoredVersion, usize);

impl MinioDisks {
    /// Opens the drives of all pools, in any order. Listings may write to `temporary_directory`. With
    /// `has_random_etags`, as under `minio server --no-compat`, content may differ from its ETag.
    ///
    /// # Errors
    /// The directories are not those of one deployment in a known format, or too many of its drives are missing.
    pub fn open(directories: &[PathBuf], temporary_directory: PathBuf, has_random_etags: bool) -> Result<Self> {
        let DriveLayout { sets, notes } = DriveLayout::read(directories)?;
        let mut disks = Self { sets, notes, pool_list_failure: None, temporary_directory, has_random_etags };
        match disks.read_pool_list() {
            Ok(list) => {
                let note = disks.ensure_has_all_pools(&list)?;
                disks.notes.extend(note);
            }
            Err(error) => disks.pool_list_failure = Some(format!("cannot check that all pools are named: {error:#}")),
        }
        Ok(disks)
    }

    /// Describes the directories that are not used, and the drives that are missing.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    pub fn has_random_etags(&self) -> bool {
        self.has_random_etags
    }

    /// Returns the cause if the list of pools is unreadable, so that a whole pool may be missing.
    pub fn pool_list_failure(&self) -> Option<&str> {
        self.pool_list_failure.as_deref()
    }

    /// Returns each pool as if it were a deployment.
    pub(crate) fn split_into_pools(&self) -> Vec<Self> {
        let pools = self.sets.chunk_by(|set, next| set.pool == next.pool);
        pools.map(|sets| Self { sets: sets.to_vec(), ..self.clone() }).collect()
    }

    /// Returns the content of one of MinIO's own objects, if it exists.
    ///
    /// # Errors
    /// It cannot be read, or is too long.
    pub fn read_system_object(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let object = match self.read_versions(SYSTEM_DIRECTORY, key).pop().map(|version| version.state) {
            None | Some(VersionState::DeleteMarker) => return Ok(None),
            Some(VersionState::Unreadable(reason)) => bail!(reason),
            Some(VersionState::Object(object)) => object,
        };
        let size = object.size();
        ensure!(size <= MAX_SYSTEM_OBJECT_LEN, "it is longer than {MAX_SYSTEM_OBJECT_LEN} bytes");
        let mut reader = ContentReader::new(object, 0..size)?;
        let mut bytes = Vec::new();
        while let Some(block) = reader.read_next_block()? {
            bytes.extend(block);
        }
        Ok(Some(bytes))
    }

    /// Returns the versions of a key, oldest first. Whatever cannot be read is among them, as unreadable.
    pub fn read_versions(&self, bucket: &str, key: &str) -> Vec<StoredVersion> {
        self.read_versions_in_sets(bucket, key, &mut (0..self.sets.len()))
    }

    /// Like [`Self::read_versions`], if only these sets can have the key.
    pub(crate) fn read_versions_in_sets(
        &self,
        bucket: &str,
        key: &str,
        sets: &mut dyn Iterator<Item = usize>,
    ) -> Vec<StoredVersion> {
        let directory: Arc<str> = match key.strip_suffix('/') {
            Some(name) => format!("{bucket}/{name}{TRAILING_SLASH}").into(),
            None => format!("{bucket}/{key}").into(),
        };
        // A version is in two pools while it moves. The null version can also have been written to each.
        let mut versions_by_id: HashMap<String, PositionedVersion> = HashMap::new();
        let rank =
            |version: &StoredVersion| (version.modified_ns, !matches!(version.state, VersionState::Unreadable(_)));
        for (version, position) in
            sets.flat_map(|set| read_set_versions(&self.sets[set], &directory, self.has_random_etags))
        {
            if versions_by_id.get(&version.id).is_none_or(|(other, _)| rank(other) < rank(&version)) {
                versions_by_id.insert(version.id.clone(), (version, position));
            }
        }
        let mut versions: Vec<_> = versions_by_id.into_values().collect();
        // Versions that cannot be determined may include the newest.
        versions.sort_unstable_by_key(|(version, position)| {
            (version.id == UNKNOWN_VERSION_ID, version.modified_ns, *position)
        });
        versions.into_iter().map(|(version, _)| version).collect()
    }
}

/// Stands for all the versions of a key that cannot be read at all.
pub fn unknown_versions(reason: String) -> StoredVersion {
    StoredVersion { id: UNKNOWN_VERSION_ID.to_owned(), modified_ns: 0, state: VersionState::Unreadable(reason) }
}

fn read_set_versions(set: &ErasureSet, directory: &Arc<str>, may_have_random_etag: bool) -> Vec<PositionedVersion> {
    let mut tally = VersionTally::default();
    let mut stamps = vec![FileStamp::default(); set.members.len()];
    let mut silent_members = HashSet::new();
    let mut last_failure = None;
    for (index, member) in set.members.iter().enumerate() {
        match read_drive_versions(&member.drive, directory) {
            Ok(Some((versions, stamp))) => {
                tally.add_drive(index, versions);
                stamps[index] = stamp;
            }
            Ok(None) => {}
            Err(error) => {
                silent_members.insert(index);
                last_failure = Some((&member.drive, error));
            }
        }
        silent_members.extend(member.is_healing.then_some(index));
    }
    let cause = match &last_failure {
        Some((_, error)) if error.is::<UnknownFormat>() => UnknownFormat.to_string(),
        Some((drive, error)) => {
            format!("too few drives have its metadata ({}: {error:#}); {RESTORE_DRIVES}", drive.path.display())
        }
        None => format!("too few drives agree on it; {RESTORE_DRIVES}"),
    };
    if last_failure.is_some() && silent_members.len() + set.missing_drives() > set.width / 2 {
        return vec![(unknown_versions(cause), 0)];
    }
    let to_stored = |ElectedVersion { write, holders, attributes, position }| {
        let state = match (write.content, attributes) {
            (_, Some(attributes)) if attributes.is_purged => return None,
            (WrittenContent::UnknownFormat, _) => VersionState::Unreadable(UnknownFormat.to_string()),
            (_, None) => VersionState::Unreadable(cause.clone()),
            (WrittenContent::DeleteMarker, Some(_)) => VersionState::DeleteMarker,
            (WrittenContent::Object(layout), Some(attributes)) => {
                let mut shards = Vec::from_iter(holders.into_iter().filter_map(|holder| {
                    let member = &set.members[holder.member];
                    Some(ShardLocation {
                        drive: member.drive.clone(),
                        index: *layout.shard_of_slot.get(member.slot)?,
                        inline: holder.inline.map(|extent| (extent, stamps[holder.member])),
                    })
                }));
                shards.sort_unstable_by_key(|shard| shard.index);
                VersionState::Object(Arc::new(StoredObject {
                    directory: directory.clone(),
                    layout,
                    attributes,
                    shards,
                    may_have_random_etag,
                    verified: OnceLock::new(),
                }))
            }
        };
        Some((StoredVersion { id: write.id.to_version_id(), modified_ns: write.modified_ns, state }, position))
    };
    tally.elect(set.width, set.missing_drives(), &silent_members).into_iter().filter_map(to_stored).collect()
}

/// Returns `None` if the drive does not have the key.
fn read_drive_versions(drive: &Drive, directory: &str) -> Result<Option<(Vec<DriveVersion>, FileStamp)>> {
    let file = match drive.open_file(&format!("{directory}/{METADATA_FILE}")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            ensure!(drive.open_file(&format!("{directory}/{LEGACY_METADATA_FILE}")).is_err(), UnknownFormat);
            return Ok(None);
        }
        file => file.context(METADATA_FILE)?,
    };
    let stamp = FileStamp::of(&file)?;
    Ok(Some((metadata::read_versions(file).context(METADATA_FILE)?, stamp)))
}
