//! Rebuilds a lost or damaged chunk index from the headers of the segments' records.
//!
//! The new index is built beside its final path and then renamed, so an interrupted rebuild leaves no partial index.
//! The rebuild of a missing index resumes at the next start, unless the list of segments has changed meanwhile.
//!
//! A record's bytes are read only where a crash may have torn them: in the two newest segments, around holes, and on a
//! file system that cannot punch holes. A bad block with an all-zero sector counts as an interrupted write, and its
//! copy is discarded, even if it is the only one.

use std::io;
use std::path::{Path, PathBuf};

use cairn_storage_base::durable;

use crate::ChunkStoreOptions;
use crate::error::ChunkError;
use crate::file::{RealSegmentDir, SegmentDir};
use crate::holes::test_hole_punching_with_file;
use crate::index::ChunkIndex;
use crate::recover::{ChunkStoreDir, PayloadCheck, ReplayReport, replay_segments_and_checkpoint};
use crate::segments::SegmentTable;

/// A file in a partial index that was begun while the store had no index. It lists the segments.
const RESUME_MARKER_FILE: &str = "RESUMABLE";

/// The default path of the chunk index of the disk at `disk`.
pub fn index_path(disk: &Path) -> PathBuf {
    disk.join("chunks/index")
}

/// Whether the disk has segments but no index at `index`, so that opening its store takes a seek for every chunk.
/// Returns false after an I/O error, which opening the store reports. Blocks the thread.
pub fn needs_index_rebuild(disk: &Path, index: &Path) -> bool {
    has_segments_but_no_index(index, &RealSegmentDir(disk.join("chunks/segments")))
}

pub fn has_segments_but_no_index(index: &Path, segments: &dyn SegmentDir) -> bool {
    index.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        && segments.list().is_ok_and(|numbers| !numbers.is_empty())
}

/// Rebuilds the index from the segments. The store must not be in use. Deleted chunks may reappear, which is harmless:
/// garbage collection deletes them again. All garbage marks are cleared.
pub fn rebuild_index(disk: &Path, options: ChunkStoreOptions) -> Result<ReplayReport, ChunkError> {
    rebuild_index_at(disk, &index_path(disk), options)
}

/// Like [`rebuild_index`], for an index in the directory `index`, whose parent must exist.
pub fn rebuild_index_at(disk: &Path, index: &Path, options: ChunkStoreOptions) -> Result<ReplayReport, ChunkError> {
    let root = disk.join("chunks");
    if !root.join("FORMAT").exists() {
        return Err(ChunkError::NotAStore { path: root, why: "there is no FORMAT file" });
    }
    let store = ChunkStoreDir::create_if_missing_and_lock(disk)?;
    require_parent_dir(index)?;
    discard_partial_index(index)?;
    rebuild_and_replace_index(&store, index, &store.open_segments(&options), &options)
}

/// Fails if the directory that holds `index` is missing. RocksDB would create it, and so hide an unmounted device.
pub fn require_parent_dir(index: &Path) -> Result<(), ChunkError> {
    let parent = index.parent().unwrap_or(index);
    parent.metadata().map(drop).map_err(ChunkError::io_mapper(format!("failed to access {}", parent.display())))
}

/// Removes the partial index of an interrupted rebuild, which any use of the store would make stale.
pub fn discard_partial_index(index: &Path) -> Result<(), ChunkError> {
    let partial = index.with_extension("new");
    // The marker goes first, so that a half-removed index is never resumed.
    remove_resume_marker(&partial)?;
    remove_dir_if_exists(&partial)
}

fn remove_resume_marker(partial: &Path) -> Result<(), ChunkError> {
    match std::fs::remove_file(partial.join(RESUME_MARKER_FILE)).and_then(|()| durable::sync_dir(partial)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(ChunkError::io_mapper(format!("failed to remove a file in {}", partial.display()))),
    }
}

/// Builds a new index, and puts it in the place of the one at `path`, if any. The report of a resumed rebuild covers
/// only the remaining segments.
pub fn rebuild_and_replace_index(
    store: &ChunkStoreDir,
    path: &Path,
    segments: &SegmentTable,
    options: &ChunkStoreOptions,
) -> Result<ReplayReport, ChunkError> {
    let old = path.with_extension("old");
    let new = path.with_extension("new");
    remove_dir_if_exists(&old)?;
    let mut numbers = segments.dir().list().map_err(ChunkError::io_mapper("failed to list the segment directory"))?;
    numbers.sort_unstable();
    let marker: Vec<u8> = numbers.into_iter().flat_map(u64::to_le_bytes).collect();
    if !std::fs::read(new.join(RESUME_MARKER_FILE)).is_ok_and(|saved| saved == marker) {
        discard_partial_index(path)?;
    }
    // Without hole punching, the torn records of earlier crashes remain in any segment.
    let payload_check = if test_hole_punching_with_file(&store.root) == Some(true) {
        PayloadCheck::PossiblyTorn
    } else {
        PayloadCheck::All
    };
    let build_result = ChunkIndex::open_or_create(&new, options).and_then(|index| {
        if !path.exists() {
            durable::write_atomic(&new.join(RESUME_MARKER_FILE), &marker, durable::PRIVATE_MODE)
                .map_err(ChunkError::io_mapper(format!("failed to create a file in {}", new.display())))?;
        }
        let report = replay_segments_and_checkpoint(&index, segments, options, payload_check)?.0;
        index.flush().map(|()| report)
    });
    // If the partial index itself has failed, the next attempt starts over.
    if matches!(build_result, Ok(_) | Err(ChunkError::Index(_))) {
        remove_resume_marker(&new)?;
    }
    let report = build_result?;
    let swap = |from: &Path, to: &Path| {
        durable::rename(from, to).map_err(ChunkError::io_mapper("failed to swap in the index"))
    };
    if path.exists() {
        // A crash after this rename leaves no index; the next start then rebuilds it from the segments.
        swap(path, &old)?;
    }
    swap(&new, path)?;
    remove_dir_if_exists(&old)?;
    Ok(report)
}

fn remove_dir_if_exists(path: &Path) -> Result<(), ChunkError> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(ChunkError::io_mapper(format!("failed to remove {}", path.display()))(error))
        }
        _ => Ok(()),
    }
}
