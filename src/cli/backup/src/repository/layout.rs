//! The names of the objects in a repository. They are associated data of the encryption, and so can never change.

use cairn_storage_base::types::{GroupId, UnixMillis};

pub(super) const HEADER_NAMES: [&str; 2] = ["cairn-backup.json", "cairn-backup.copy.json"];
/// One index for each complete backup.
pub(super) const BACKUPS_DIR: &str = "backups";
/// One directory for each backup, with the frames and the chunk list of each group.
pub(super) const METADATA_DIR: &str = "metadata";
/// The chunks of all backups, in up to 256 directories.
pub(super) const CHUNKS_DIR: &str = "chunks";
/// The metadata that backups share, in up to 256 directories.
pub(super) const BLOCKS_DIR: &str = "blocks";
pub(super) const LOCKS_DIR: &str = "locks";
/// Files that are being written. Only a repository in a directory has it.
pub(super) const TEMP_DIR: &str = "tmp";

/// The keyed hash under which a chunk is stored.
pub(super) type ChunkName = [u8; 32];

/// The two series that a backup stores for each group.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SeriesKind {
    Frames,
    Chunks,
}

pub(super) fn index_path(backup: &str) -> String {
    format!("{BACKUPS_DIR}/{backup}")
}

pub(super) fn metadata_dir(backup: &str) -> String {
    format!("{METADATA_DIR}/{backup}")
}

/// Returns the common prefix of the parts of a series.
pub(super) fn series_prefix(backup: &str, group: GroupId, content: SeriesKind) -> String {
    let content = match content {
        SeriesKind::Frames => "frames",
        SeriesKind::Chunks => "chunks",
    };
    format!("{}/{group}-{content}", metadata_dir(backup))
}

pub(super) fn part_path(series: &str, number: u64) -> String {
    format!("{series}-{number}")
}

pub(super) fn chunk_path(name: &ChunkName) -> String {
    hashed_path(CHUNKS_DIR, name)
}

/// Returns the name of an object below `top_dir`, which is [`CHUNKS_DIR`] or [`BLOCKS_DIR`].
pub(super) fn hashed_path(top_dir: &str, name: &ChunkName) -> String {
    let [first, rest @ ..] = name;
    format!("{top_dir}/{first:02x}/{}", hex::encode(rest))
}

/// The inverse of [`hashed_path`]; `None` for any other object.
pub(super) fn parse_hashed_path(top_dir: &str, object: &str) -> Option<ChunkName> {
    let mut name = [0; 32];
    hex::decode_to_slice(object.strip_prefix(top_dir)?.replace('/', ""), &mut name).ok()?;
    (hashed_path(top_dir, &name) == object).then_some(name)
}

/// Returns a new name such as `20261227T101500Z-1f4c09`. Names sort by time: the suffix is the milliseconds and a
/// random number.
pub(crate) fn new_backup_name(time_ms: UnixMillis) -> String {
    let second = super::index::format_time(time_ms).replace(['-', ':'], "");
    format!("{second}-{:03x}{:03x}", time_ms % 1000, rand::random_range(0..1u32 << 12))
}

pub(super) fn is_backup_name(name: &str) -> bool {
    const SHAPE: &[u8] = b"########T######Z-xxxxxx";
    let matches_shape = |(byte, shape): (u8, &u8)| match shape {
        b'#' => byte.is_ascii_digit(),
        b'x' => byte.is_ascii_hexdigit(),
        _ => byte == *shape,
    };
    name.len() == SHAPE.len() && name.bytes().zip(SHAPE).all(matches_shape)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_names_sort_by_time_and_cannot_leave_their_directory() {
        let names = [0, 9, 10, 999, 1000, 1_798_366_500_500, u64::MAX].map(new_backup_name);
        assert!(names.is_sorted() && names.iter().all(|name| is_backup_name(name)), "{names:?}");
        assert!(names[5].starts_with("20261227T101500Z-1f4"), "{}", names[5]);
        assert!(!["", "..", "20261227T101500Z-../../", "20261227T101500Z"].into_iter().any(is_backup_name));
    }

    #[test]
    fn only_the_exact_name_of_a_chunk_parses() {
        let object = chunk_path(&[0xab; 32]);
        assert_eq!(parse_hashed_path(CHUNKS_DIR, &object), Some([0xab; 32]));
        for other in [object.replace("ab", "AB"), object.replacen("ab/", "a/b", 1), format!("{object}.bak")] {
            assert_eq!(parse_hashed_path(CHUNKS_DIR, &other), None);
        }
    }
}
