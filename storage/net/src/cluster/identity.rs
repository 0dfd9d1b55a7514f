//! The identity file `cairn.json`: records a directory's cluster, node and disk, and the node's other disks.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use cairn_storage_api::cluster::StartError;
use cairn_storage_base::durable;
use cairn_storage_base::text_file::{self, TextFile, TextProblem};
use cairn_storage_base::types::{
    ClusterId, ClusterLevel, DiskId, GroupId, Incarnation, NodeId, ReplicaId, UpgradeLevels,
};
use serde::{Deserialize, Serialize};

/// The name of the identity file in a data directory.
pub const IDENTITY_FILE: &str = "cairn.json";
/// The newest format of the identity file that this release reads. It is written from cluster level 2 on, so that older
/// releases refuse the disk.
pub const IDENTITY_FORMAT_VERSION: u32 = 3;
/// The format that is written at cluster level 1.
const LEVEL_1_FORMAT: u32 = 2;
/// Maximum size of an identity file, in bytes.
const MAX_IDENTITY_FILE_LEN: u64 = 1 << 20;
const DESCRIPTION: &str =
    "a disk of a Cairn cluster: chunks/ holds object data, meta/ metadata; do not edit, do not copy";
/// Entries that version control, file managers and file systems leave in an otherwise empty directory.
const IGNORED_ENTRIES: &[&str] = &[
    ".gitkeep",
    ".keep",
    ".gitignore",
    ".placeholder",
    "lost+found",
    ".snapshot",
    ".zfs",
    ".directory",
    ".DS_Store",
    "._.DS_Store",
    ".localized",
    ".fseventsd",
    ".Spotlight-V100",
    ".TemporaryItems",
    ".Trashes",
    "Thumbs.db",
    "desktop.ini",
    "$RECYCLE.BIN",
    "System Volume Information",
];
/// The directory in which MinIO keeps its own metadata on each of its drives.
const MINIO_METADATA: &str = ".minio.sys";
const MINIO_REFUSAL: &str = "\
this directory holds MinIO's data (.minio.sys). Nothing was changed. To take it over, stop MinIO and start a single server with
  --import-minio on    (or CAIRN_IMPORT_MINIO=on)
Cairn then copies the buckets, users and policies into this directory, and leaves MinIO's files as they are.
Otherwise, start Cairn on empty directories, and copy the data from these directories or from a running MinIO:
  cairn import minio MINIO_DIRECTORY...
  CAIRN_SOURCE_ACCESS_KEY=... CAIRN_SOURCE_SECRET_KEY=... cairn import minio http://MINIO_HOST:9000
See docs/guide/migration.md";
/// The data directory within a volume that was taken over from MinIO.
pub const HIDDEN_DATA_DIRECTORY: &str = ".cairn.sys";

/// The identity of a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskIdentity {
    pub cluster: ClusterId,
    pub disk: DiskId,
    pub node: NodeId,
    /// The disk's recent incarnations, the current one last; never empty. They distinguish the disk from a stale copy.
    pub lives: Vec<Incarnation>,
    /// Why the disk must not be used, once it is known to be a stale copy.
    pub superseded: Option<String>,
    /// Whether the node has finished forming or joining the cluster. Until then, the node acknowledges no write.
    pub formed: bool,
    /// All disks of the node, including this one, in command-line order. If the identities of the node's disks disagree
    /// on this list, the identity with the highest incarnation wins.
    pub siblings: Vec<SiblingDisk>,
    /// The initial voters of all Raft groups, if this node formed the cluster.
    pub founders: Vec<FoundingVoter>,
    /// The required and active format versions (cluster levels), as last stored on this disk.
    pub levels: UpgradeLevels,
}

/// One of the node's disks, and the path at which it was last seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiblingDisk {
    pub disk: DiskId,
    pub path: PathBuf,
    /// Whether a file system was mounted at the path. If so, an empty mount point is not treated as a new disk.
    pub mounted: bool,
}

/// A voter that a Raft group got when the cluster was formed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundingVoter {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub disk: DiskId,
}

/// The JSON layout of the identity file, in formats 1 to 3. Format 1, of release 0.1.0, had only the current
/// incarnation.
#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format: u32,
    /// The cluster levels. Present from format 3 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    levels: Option<UpgradeLevels>,
    what: String,
    cluster: String,
    disk: String,
    node: u64,
    /// The current incarnation. Present in format 1 only.
    #[serde(default, skip_serializing)]
    incarnation: u64,
    #[serde(default)]
    lives: Vec<Incarnation>,
    #[serde(default)]
    superseded: Option<String>,
    formed: bool,
    siblings: Vec<SiblingV1>,
    founders: Vec<FounderV1>,
}

#[derive(Serialize, Deserialize)]
struct SiblingV1 {
    disk: String,
    path: PathBuf,
    mounted: bool,
}

#[derive(Serialize, Deserialize)]
struct FounderV1 {
    group: u32,
    replica: u64,
    disk: String,
}

/// The fields that can be read from an identity file before its format is known.
#[derive(Deserialize)]
struct IdentityFileHeader {
    format: u32,
    levels: Option<UpgradeLevels>,
}

/// What was found where a data directory was expected.
#[derive(Debug)]
pub enum DirectoryContents {
    /// There is nothing at this path.
    Missing,
    /// An empty directory, or one with only placeholders such as `.gitkeep` and the leftovers of a first start that was
    /// interrupted early.
    Empty,
    Disk(Box<DiskIdentity>),
    /// The directory cannot be read, or its identity file is damaged. Holds the reason.
    Unreadable(String),
}

/// Determines what a data directory contains, without changing anything.
///
/// # Errors
/// [`StartError::Foreign`], [`StartError::NewerFormat`], [`StartError::NewerLevel`], or [`StartError::Directory`] for
/// a volume of MinIO. Such a directory must not be modified.
pub fn inspect_directory(path: &Path) -> Result<DirectoryContents, StartError> {
    let entries = match std::fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(DirectoryContents::Missing),
        Err(error) => return Ok(DirectoryContents::Unreadable(error.to_string())),
    };
    let mut has_other_entries = false;
    let mut is_minio = false;
    let mut has_hidden_directory = false;
    for entry in entries {
        let name = match entry {
            Ok(entry) => entry.file_name(),
            Err(error) => return Ok(DirectoryContents::Unreadable(error.to_string())),
        };
        if name == IDENTITY_FILE {
            return read(path);
        }
        let name = name.to_string_lossy();
        has_other_entries |= !is_ignorable_entry(&name);
        is_minio |= name == MINIO_METADATA;
        has_hidden_directory |= name == HIDDEN_DATA_DIRECTORY;
    }
    if has_hidden_directory {
        let message = format!("Cairn's data is in its subdirectory {HIDDEN_DATA_DIRECTORY}; name that instead");
        return Err(StartError::Directory { path: path.to_owned(), message });
    }
    if is_minio {
        return Err(StartError::Directory { path: path.to_owned(), message: MINIO_REFUSAL.to_owned() });
    }
    if has_other_entries { Err(StartError::Foreign(path.to_owned())) } else { Ok(DirectoryContents::Empty) }
}

/// Whether a directory with this entry still counts as empty: `IGNORED_ENTRIES`, and files written before
/// `cairn.json`.
pub fn is_ignorable_entry(name: &str) -> bool {
    let is_own = name == super::directory::LOCK_FILE || name.starts_with(IDENTITY_FILE) || name.starts_with(".cairn");
    (is_own && name != HIDDEN_DATA_DIRECTORY)
        || IGNORED_ENTRIES.iter().any(|ignored| ignored.eq_ignore_ascii_case(name))
}

/// Reads and parses a directory's `cairn.json`. A missing file counts as unreadable.
pub fn read(directory: &Path) -> Result<DirectoryContents, StartError> {
    match read_bytes(directory) {
        Ok(bytes) => parse_identity_file(directory, &bytes),
        Err(error) => Ok(DirectoryContents::Unreadable(format!("{IDENTITY_FILE}: {error}"))),
    }
}

/// Returns the bytes of a directory's `cairn.json`. Fails if the file is too long to be an identity.
pub fn read_bytes(directory: &Path) -> std::io::Result<Vec<u8>> {
    match TextFile::read_bounded(&directory.join(IDENTITY_FILE), MAX_IDENTITY_FILE_LEN).map_err(|error| error.problem) {
        Ok(file) => Ok(file.bytes().to_vec()),
        Err(TextProblem::Io(error)) => Err(error),
        Err(problem) => Err(std::io::Error::other(problem)),
    }
}

/// Parses the bytes of an identity file, as returned by [`read_bytes`]. `directory` is used only in errors.
pub fn parse_identity_file(directory: &Path, bytes: &[u8]) -> Result<DirectoryContents, StartError> {
    let text = match text_file::decode(bytes) {
        Ok(text) => text,
        Err(problem) => return Ok(DirectoryContents::Unreadable(format!("{IDENTITY_FILE}: {problem}"))),
    };
    let bytes = text.as_bytes();
    match serde_json::from_slice::<IdentityFileHeader>(bytes) {
        Ok(IdentityFileHeader { format: IDENTITY_FORMAT_VERSION, levels: Some(levels) })
            if levels.required > ClusterLevel::NEWEST =>
        {
            return Err(StartError::NewerLevel { path: directory.to_owned(), level: levels.required });
        }
        Ok(IdentityFileHeader { format: 1..=IDENTITY_FORMAT_VERSION, .. }) => {}
        Ok(IdentityFileHeader { format, .. }) if format > IDENTITY_FORMAT_VERSION => {
            return Err(StartError::NewerFormat { path: directory.to_owned(), format, known: IDENTITY_FORMAT_VERSION });
        }
        Ok(IdentityFileHeader { format, .. }) => {
            return Ok(DirectoryContents::Unreadable(format!("{IDENTITY_FILE}: unknown format {format}")));
        }
        Err(error) => return Ok(DirectoryContents::Unreadable(format!("{IDENTITY_FILE}: {error}"))),
    }
    let parsed = serde_json::from_slice::<IdentityFile>(bytes).map_err(|error| error.to_string());
    Ok(match parsed.and_then(DiskIdentity::from_file) {
        Ok(identity) => DirectoryContents::Disk(Box::new(identity)),
        Err(error) => DirectoryContents::Unreadable(format!("{IDENTITY_FILE}: {error}")),
    })
}

impl DiskIdentity {
    /// Writes `cairn.json`, durably; only the owner can read it.
    ///
    /// # Errors
    /// The file cannot be written. It then has either the old or the new content.
    pub fn write(&self, directory: &Path) -> std::io::Result<()> {
        let levels = Some(self.levels).filter(|levels| levels.required > ClusterLevel::V1);
        let file = IdentityFile {
            format: if levels.is_some() { IDENTITY_FORMAT_VERSION } else { LEVEL_1_FORMAT },
            levels,
            what: DESCRIPTION.to_owned(),
            cluster: self.cluster.to_string(),
            disk: self.disk.to_string(),
            node: self.node.0,
            incarnation: 0,
            lives: self.lives.clone(),
            superseded: self.superseded.clone(),
            formed: self.formed,
            siblings: self
                .siblings
                .iter()
                .map(|SiblingDisk { disk, path, mounted }| SiblingV1 {
                    disk: disk.to_string(),
                    path: path.clone(),
                    mounted: *mounted,
                })
                .collect(),
            founders: self
                .founders
                .iter()
                .map(|founder| FounderV1 {
                    group: founder.group.0,
                    replica: founder.replica.0,
                    disk: founder.disk.to_string(),
                })
                .collect(),
        };
        let mut bytes = serde_json::to_vec_pretty(&file)?;
        bytes.push(b'\n');
        durable::write_atomic(&directory.join(IDENTITY_FILE), &bytes, 0o600)
    }

    /// Returns the Raft group and replica id of each voter that was placed on this disk when the cluster was formed.
    pub fn founding_replicas(&self) -> impl Iterator<Item = (GroupId, ReplicaId)> + '_ {
        self.founders.iter().filter(|founder| founder.disk == self.disk).map(|founder| (founder.group, founder.replica))
    }

    /// Whether `disk` is in this identity's list of the node's disks. The list dates from when the identity was
    /// written.
    pub fn has_sibling(&self, disk: DiskId) -> bool {
        self.siblings.iter().any(|sibling| sibling.disk == disk)
    }

    /// Returns the current incarnation.
    pub fn current_incarnation(&self) -> Incarnation {
        self.lives.last().copied().unwrap_or_default()
    }

    fn from_file(file: IdentityFile) -> Result<Self, String> {
        fn parse_id<T: FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, String> {
            text.parse().map_err(|error: T::Err| error.to_string())
        }
        let identity = Self {
            cluster: parse_id(&file.cluster)?,
            disk: parse_id(&file.disk)?,
            node: NodeId(file.node),
            lives: match file.format {
                1 => vec![Incarnation { incarnation: file.incarnation, instance: 0 }],
                _ => file.lives,
            },
            superseded: file.superseded,
            formed: file.formed,
            levels: match (file.format, file.levels) {
                (IDENTITY_FORMAT_VERSION, Some(levels))
                    if (ClusterLevel::V1..=levels.required).contains(&levels.active) =>
                {
                    levels
                }
                (IDENTITY_FORMAT_VERSION, _) => return Err("its cluster levels are missing or invalid".into()),
                _ => UpgradeLevels::settled_at(ClusterLevel::V1),
            },
            siblings: file
                .siblings
                .into_iter()
                .map(|SiblingV1 { disk, path, mounted }| {
                    Ok::<_, String>(SiblingDisk { disk: parse_id(&disk)?, path, mounted })
                })
                .collect::<Result<_, _>>()?,
            founders: file
                .founders
                .iter()
                .map(|founder| {
                    Ok::<_, String>(FoundingVoter {
                        group: GroupId(founder.group),
                        replica: ReplicaId(founder.replica),
                        disk: parse_id(&founder.disk)?,
                    })
                })
                .collect::<Result<_, _>>()?,
        };
        if identity.lives.is_empty() {
            return Err("the file lists no incarnations".into());
        }
        if identity.has_sibling(identity.disk) {
            Ok(identity)
        } else {
            Err("its own disk is missing from `siblings`".into())
        }
    }
}
