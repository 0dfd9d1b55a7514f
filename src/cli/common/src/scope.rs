//! Path resolution for commands that delete or overwrite recursively.
//!
//! A path names a folder or one key, never a bare prefix: `user1` does not cover `user10/a`.

use anyhow::{Result, bail};

/// The keys that a path covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyOrFolder {
    /// Every key with this prefix, which is empty or ends with `/`.
    Folder(String),
    /// Exactly this key.
    Key(String),
}

/// The keys that exist at a path, in any state that the command reads or changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PathMatches {
    /// A key equals the path.
    pub is_key: bool,
    /// A key starts with [`folder_prefix`] of the path.
    pub is_folder: bool,
}

impl KeyOrFolder {
    /// Resolves `path`, which is relative to its bucket. Returns `None` if it names nothing. `path_matches` is ignored if
    /// the path [is written as a folder](is_folder).
    ///
    /// # Errors
    /// The path names both an object and a folder. The message ends with `key_advice`, which tells how to select the
    /// object, such as "pass --exact".
    pub fn resolve(path: &str, path_matches: PathMatches, key_advice: &str) -> Result<Option<Self>> {
        Ok(match path_matches {
            _ if is_folder(path) => Some(Self::Folder(path.to_owned())),
            PathMatches { is_key: true, is_folder: true } => bail!(
                "{path} is both an object and a folder, so nothing was changed; for the folder, write {path}/; for \
                 the object, {key_advice}"
            ),
            PathMatches { is_key: false, is_folder: true } => Some(Self::Folder(folder_prefix(path))),
            PathMatches { is_key: true, is_folder: false } => Some(Self::Key(path.to_owned())),
            PathMatches { is_key: false, is_folder: false } => None,
        })
    }

    /// Returns the folder's prefix, or the key.
    pub fn path(&self) -> &str {
        match self {
            Self::Folder(path) | Self::Key(path) => path,
        }
    }

    pub fn contains(&self, key: &str) -> bool {
        match self {
            Self::Folder(prefix) => key.starts_with(prefix),
            Self::Key(exact_key) => key == exact_key,
        }
    }
}

/// Returns whether `path` can only be a folder: it is empty or ends with `/`.
pub fn is_folder(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}

/// Returns the prefix of the keys in the folder `path`.
pub fn folder_prefix(path: &str) -> String {
    if is_folder(path) { path.to_owned() } else { format!("{path}/") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_never_covers_a_sibling_that_starts_with_it() {
        for (key, covered) in [(true, "user1"), (false, "user1/a")] {
            let scope =
                KeyOrFolder::resolve("user1", PathMatches { is_key: key, is_folder: !key }, "").unwrap().unwrap();
            for other in ["user1", "user1/a", "user10", "user10/a"] {
                assert_eq!(scope.contains(other), other == covered);
            }
        }
        assert_eq!(KeyOrFolder::resolve("user", PathMatches::default(), "").unwrap(), None);
    }

    #[test]
    fn an_object_beside_a_folder_of_its_name_is_ambiguous_without_a_slash() {
        let both = PathMatches { is_key: true, is_folder: true };
        assert!(KeyOrFolder::resolve("a", both, "").is_err());
        assert_eq!(KeyOrFolder::resolve("a/", both, "").unwrap(), Some(KeyOrFolder::Folder("a/".to_owned())));
    }
}
