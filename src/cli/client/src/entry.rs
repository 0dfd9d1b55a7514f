//! An entry of a listing: a file, an object, a folder, a delete marker or an upload.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListedEntryKind {
    /// An object or a local file.
    Object,
    Folder,
    DeleteMarker,
    Upload,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListedEntry {
    pub kind: ListedEntryKind,
    /// The path relative to the listed folder. A folder's name ends with `/`.
    pub name: String,
    pub size: u64,
    pub modified: SystemTime,
    /// The object's ETag or, for a local file, its fingerprint from [`crate::local::file_fingerprint`].
    pub etag: Option<String>,
    /// The version ID or upload ID.
    pub id: Option<String>,
    pub latest: bool,
}

impl ListedEntry {
    pub fn new(kind: ListedEntryKind, name: String) -> Self {
        Self { kind, name, size: 0, modified: SystemTime::UNIX_EPOCH, etag: None, id: None, latest: true }
    }

    /// Whether this version or delete marker was written while versioning was off or suspended.
    pub fn is_null_version(&self) -> bool {
        self.id.as_deref() == Some("null")
    }

    /// Whether this is an empty object that represents a folder, as web consoles create.
    pub fn is_folder_marker(&self) -> bool {
        self.size == 0 && split_folder_and_name(&self.name).1.is_empty()
    }
}

/// Splits a path into its folder, including the trailing `/`, and its last component.
pub fn split_folder_and_name(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}
