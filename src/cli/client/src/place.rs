//! Path arguments: a local path, or a key or folder in a bucket.

use std::fmt;
use std::path::PathBuf;

pub use cairn_cli_common::place::{ParsedPath, parse_path_argument};
use cairn_cli_common::scope;

use crate::entry::split_folder_and_name;
use crate::s3::RemoteObject;

#[derive(Clone)]
pub enum ClientPath {
    Local(String),
    Remote(RemoteObject),
}

impl ClientPath {
    pub fn as_remote(&self) -> Option<&RemoteObject> {
        match self {
            Self::Local(_) => None,
            Self::Remote(object) => Some(object),
        }
    }

    /// Returns the local path, or the object key if the place is remote.
    pub fn path(&self) -> &str {
        match self {
            Self::Local(path) => path,
            Self::Remote(object) => &object.key,
        }
    }

    /// Returns the path for file system calls, with `.` in place of an empty path.
    pub fn local_path(&self) -> PathBuf {
        PathBuf::from(if self.path().is_empty() { "." } else { self.path() })
    }

    pub fn with_path(&self, path: &str) -> Self {
        match self {
            Self::Local(_) => Self::Local(path.to_owned()),
            Self::Remote(object) => Self::Remote(object.with_key(path)),
        }
    }

    pub fn is_written_as_folder(&self) -> bool {
        scope::is_folder(self.path())
    }

    /// Appends `/` unless the path has one or is empty, so that `photos` does not match `photos2/a`.
    pub fn with_trailing_slash(&self) -> Self {
        self.with_path(&scope::folder_prefix(self.path()))
    }

    /// Appends `name` without validation. A name from a store must pass through `local::check_path_and_create_parents` before it is written.
    pub fn join(&self, name: &str) -> Self {
        self.with_path(&format!("{}{name}", self.path()))
    }

    /// Returns the parent folder and the name within it.
    pub fn split_parent(&self) -> (Self, String) {
        let (folder, name) = split_folder_and_name(self.path());
        (self.with_path(folder), name.to_owned())
    }
}

impl fmt::Display for ClientPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(path) => path.fmt(formatter),
            Self::Remote(object) => object.fmt(formatter),
        }
    }
}
