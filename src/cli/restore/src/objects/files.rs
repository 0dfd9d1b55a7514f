//! Writes objects as local files. Anyone who could write to the bucket chose the keys, so no key may lead out of the
//! directory, by its own segments or through a symbolic link.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use cairn_cli_backup::task::run_blocking;
use cairn_storage::durable;
use futures::TryStreamExt;

use super::reader::{BackupObject, BackupObjectReader};

/// The longest file name on common file systems, in bytes.
const MAX_FILE_NAME_LEN: usize = 255;
pub const USE_STDOUT_ADVICE: &str = "read it with --key and `--to -`";

/// Returns the path of a key below the directory. An empty object whose key ends with `/` is a directory.
fn safe_relative_path(key: &str, size: u64) -> Result<&Path> {
    let path = key.strip_suffix('/').filter(|_| size == 0).unwrap_or(key);
    let is_name =
        |name: &str| !matches!(name, "" | "." | "..") && name.len() <= MAX_FILE_NAME_LEN && !name.contains('\0');
    ensure!(path.split('/').all(is_name), "its key is not a safe file name; {USE_STDOUT_ADVICE}");
    Ok(Path::new(path))
}

/// Returns whether the object would replace a file. Fails if it cannot be written below `directory`.
pub fn would_replace_file(directory: &Path, object: &BackupObject) -> Result<bool> {
    let mut path = PathBuf::from(directory);
    let mut is_file = false;
    let mut names = safe_relative_path(&object.key, object.record.size)?.iter().peekable();
    while let Some(name) = names.next() {
        path.push(name);
        let metadata = match path.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            metadata => metadata.with_context(|| format!("cannot examine {}", path.display()))?,
        };
        is_file = names.peek().is_none() && !object.key.ends_with('/');
        ensure!(!metadata.is_symlink(), "{} is a symbolic link", path.display());
        ensure!(is_file || metadata.is_dir(), "{} is not a directory", path.display());
        ensure!(!is_file || metadata.is_file(), "{} is not a regular file", path.display());
    }
    Ok(is_file)
}

/// Writes a file, which gets its name only when it is complete and synced. Call [`would_replace_file`] first.
pub async fn write_object_file(
    directory: &Path,
    reader: &BackupObjectReader<'_>,
    object: &BackupObject,
    replaces: bool,
) -> Result<()> {
    let path = directory.join(safe_relative_path(&object.key, object.record.size)?);
    let is_folder = object.key.ends_with('/');
    let folder = path.parent().filter(|_| !is_folder).unwrap_or(&path).to_owned();
    let error_context = || format!("cannot write in {}", folder.display());
    std::fs::create_dir_all(&folder).with_context(error_context)?;
    if is_folder {
        return Ok(());
    }
    let file = tempfile::Builder::new().prefix(".cairn-restore-").tempfile_in(&folder).with_context(error_context)?;
    let (file, temporary) = file.into_parts();
    let file = copy_to_writer(reader, object, file).await?;
    file.set_modified(UNIX_EPOCH + Duration::from_millis(object.record.modified_ms))?;
    run_blocking(move || Ok(durable::sync_all(&file)?)).await?;
    let persist_result = if replaces { temporary.persist(&path) } else { temporary.persist_noclobber(&path) };
    persist_result.map_err(|error| error.error).with_context(|| format!("cannot create {}", path.display()))?;
    run_blocking(move || Ok(durable::sync_dir(&folder)?)).await
}

/// Writes an object's bytes to `output`, and returns that.
pub async fn copy_to_writer<W: Write + Send + 'static>(
    reader: &BackupObjectReader<'_>,
    object: &BackupObject,
    mut output: W,
) -> Result<W> {
    let mut chunks = reader.stream_plaintext(object, &object.data);
    while let Some(buffers) = chunks.try_next().await? {
        let write_task = run_blocking(move || {
            buffers.iter().try_for_each(|buffer| output.write_all(buffer))?;
            output.flush()?;
            Ok(output)
        });
        output = write_task.await?;
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_leaves_the_directory_or_shares_its_path_is_refused() {
        for key in ["/a", "../a", "a/../../b", "a/..", "./a", "a//b", "/", "a//", "a\0", &"n".repeat(256)] {
            assert!(safe_relative_path(key, 0).is_err(), "{key}");
        }
        assert!(safe_relative_path("a/", 1).is_err());
        assert_eq!(safe_relative_path("a/..b/", 0).unwrap(), Path::new("a/..b"));
    }
}
