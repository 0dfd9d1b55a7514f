//! Detects that a file system which holds a watched directory, or a part of it, has been unmounted. The bare mount
//! point would otherwise look like a directory whose files were deleted.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use cairn_storage_base::text_file::TextFile;

/// Maximum size of the mount table, in bytes.
const MAX_MOUNT_TABLE_LEN: u64 = 64 << 20;

/// The mount points that have been seen at, above or below a directory.
#[derive(Default)]
pub struct MountTracker {
    /// For each mount point, the folder that it holds, relative to the directory; empty for the whole directory.
    known_mounts: BTreeMap<PathBuf, PathBuf>,
}

impl MountTracker {
    /// Records the current mount points of `directory`, and returns those seen earlier that are gone, each with its
    /// folder. Finds nothing on a system without a mount table.
    pub fn refresh_and_find_unmounted(&mut self, directory: &Path) -> Vec<(PathBuf, PathBuf)> {
        let table = TextFile::read_bounded(Path::new("/proc/self/mounts"), MAX_MOUNT_TABLE_LEN);
        let lines = table.iter().flat_map(|table| table.bytes().split(|byte| *byte == b'\n'));
        let mount_points: Vec<PathBuf> =
            lines.filter_map(|line| line.split(|byte| *byte == b' ').nth(1)).map(unescape_mount_path).collect();
        if let Ok(directory) = directory.canonicalize() {
            for point in &mount_points {
                let whole = directory.starts_with(point).then_some(Path::new(""));
                if let Some(folder) = whole.or(point.strip_prefix(&directory).ok()) {
                    self.known_mounts.insert(point.clone(), folder.to_owned());
                }
            }
        }
        let missing_mounts = self.known_mounts.iter().filter(|(point, _)| !mount_points.contains(point));
        missing_mounts.map(|(point, folder)| (point.clone(), folder.clone())).collect()
    }
}

/// Decodes the mount table's octal escapes, such as `\040` for a space.
fn unescape_mount_path(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(part.len().min(3));
        path.extend(std::str::from_utf8(digits).ok().and_then(|digits| u8::from_str_radix(digits, 8).ok()));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}
