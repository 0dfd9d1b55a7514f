//! Path resolution for commands that delete or overwrite recursively.
//!
//! A path names a folder or one key, never a bare prefix: `user1` does not cover `user10/a`.

use anyhow::{Result, bail};

/// The keys that a path covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// Every key with this prefix, which is empty or ends with `/`.
    Folder(String),
    /// Exactly this key.
    Key(String),
}

/// The keys that exist at a path, in any state that the command reads or changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Found {
    /// A key equals the path.
    pub key: bool,
    /// A key starts with [`folder_prefix`] of the path.
    pub folder: bool,
}

impl Scope {
    /// Resolves `path`, which is relative to its bucket. Returns `None` if it names nothing. `found` is ignored if
    /// the path [is written as a folder](is_folder).
    ///
    /// # Errors
    /// The path names both an object and a folder. The message ends with `for_key`, which tells how to select the
    /// object, such as "pass --exact".
    pub fn resolve(path: &str, found: Found, for_key: &str) -> Result<Option<Self>> {
        Ok(match found {
            _ if is_folder(path) => Some(Self::Folder(path.to_owned())),
            Found { key: true, folder: true } => bail!(
                "{path} is both an object and a folder, so nothing was changed; for the folder, write {path}/; for \
                 the object, {for_key}"
            ),
            Found { key: false, folder: true } => Some(Self::Folder(folder_prefix(path))),
            Found { key: true, folder: false } => Some(Self::Key(path.to_owned())),
            Found { key: false, folder: false } => None,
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
            Self::Key(own) => key == own,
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
            let scope = Scope::resolve("user1", Found { key, folder: !key }, "").unwrap().unwrap();
            for other in ["user1", "user1/a", "user10", "user10/a"] {
                assert_eq!(scope.contains(other), other == covered);
            }
        }
        assert_eq!(Scope::resolve("user", Found::default(), "").unwrap(), None);
    }

    #[test]
    fn an_object_beside_a_folder_of_its_name_is_ambiguous_without_a_slash() {
        let both = Found { key: true, folder: true };
        assert!(Scope::resolve("a", both, "").is_err());
        assert_eq!(Scope::resolve("a/", both, "").unwrap(), Some(Scope::Folder("a/".to_owned())));
    }
}
