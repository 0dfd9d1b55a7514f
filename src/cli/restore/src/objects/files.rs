//! Writes objects as local files. Anyone who could write to the bucket chose the keys, so no key may lead out of the
//! directory, by its own segments or through a symbolic link.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use cairn_cli_backup::task::blocking;
use cairn_storage::durable;
use futures::TryStreamExt;

use super::reader::{Object, Reader};

/// The longest file name on common file systems, in bytes.
const MAX_NAME_LEN: usize = 255;
pub const USE_STDOUT: &str = "read it with --key and `--to -`";

/// Returns the path of a key below the directory. An empty object whose key ends with `/` is a directory.
fn relative_path(key: &str, size: u64) -> Result<&Path> {
    let path = key.strip_suffix('/').filter(|_| size == 0).unwrap_or(key);
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && name.len() <= MAX_NAME_LEN && !name.contains('\0');
    ensure!(path.split('/').all(is_name), "its key is not a safe file name; {USE_STDOUT}");
    Ok(Path::new(path))
}

/// Returns whether the object would replace a file. Fails if it cannot be written below `directory`.
pub fn exists(directory: &Path, object: &Object) -> Result<bool> {
    let (mut path, mut is_file) = (PathBuf::from(directory), false);
    let mut names = relative_path(&object.key, object.record.size)?.iter().peekable();
    while let Some(name) = names.next() {
        path.push(name);
        let found = match path.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            found => found.with_context(|| format!("cannot examine {}", path.display()))?,
        };
        is_file = names.peek().is_none() && !object.key.ends_with('/');
        ensure!(!found.is_symlink(), "{} is a symbolic link", path.display());
        ensure!(is_file || found.is_dir(), "{} is not a directory", path.display());
        ensure!(!is_file || found.is_file(), "{} is not a regular file", path.display());
    }
    Ok(is_file)
}

/// Writes a file, which gets its name only when it is complete and synced. Call [`exists`] first.
pub async fn write(directory: &Path, reader: &Reader<'_>, object: &Object, replaces: bool) -> Result<()> {
    let path = directory.join(relative_path(&object.key, object.record.size)?);
    let is_folder = object.key.ends_with('/');
    let folder = path.parent().filter(|_| !is_folder).unwrap_or(&path).to_owned();
    let unwritable = || format!("cannot write in {}", folder.display());
    std::fs::create_dir_all(&folder).with_context(unwritable)?;
    if is_folder {
        return Ok(());
    }
    let file = tempfile::Builder::new().prefix(".cairn-restore-").tempfile_in(&folder).with_context(unwritable)?;
    let (file, temporary) = file.into_parts();
    let file = copy(reader, object, file).await?;
    file.set_modified(UNIX_EPOCH + Duration::from_millis(object.record.modified_ms))?;
    blocking(move || Ok(durable::sync_all(&file)?)).await?;
    let named = if replaces { temporary.persist(&path) } else { temporary.persist_noclobber(&path) };
    named.map_err(|failed| failed.error).with_context(|| format!("cannot create {}", path.display()))?;
    blocking(move || Ok(durable::sync_dir(&folder)?)).await
}

/// Writes an object's bytes to `output`, and returns that.
pub async fn copy<W: Write + Send + 'static>(reader: &Reader<'_>, object: &Object, mut output: W) -> Result<W> {
    let mut chunks = reader.read(object, &object.data);
    while let Some(pieces) = chunks.try_next().await? {
        let written = blocking(move || {
            pieces.iter().try_for_each(|piece| output.write_all(piece))?;
            output.flush()?;
            Ok(output)
        });
        output = written.await?;
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_leaves_the_directory_or_shares_its_path_is_refused() {
        for key in ["/a", "../a", "a/../../b", "a/..", "./a", "a//b", "/", "a//", "a\0", &"n".repeat(256)] {
            assert!(relative_path(key, 0).is_err(), "{key}");
        }
        assert!(relative_path("a/", 1).is_err());
        assert_eq!(relative_path("a/..b/", 0).unwrap(), Path::new("a/..b"));
    }
}
