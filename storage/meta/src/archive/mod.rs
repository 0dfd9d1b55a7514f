//! The metadata in a backup: exports a group's state as frames, lists their chunks, and serves queries from them.
//!
//! An export omits the records that describe the cluster itself, and the manifests that only await garbage collection.
//! So every chunk that its frames list is needed by an object, an upload or a bucket's history: if one cannot be read,
//! data is lost. A group that loads the frames starts with an empty garbage queue.

mod dead;
mod export;
mod reader;
mod secrets;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::meta::backup::BackupCommand;
use cairn_storage_api::meta::command::{Command, CommandBatch, CommandEnvelope};
use cairn_storage_api::meta::query::{Query, QueryResponse};
use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_base::types::{ClusterLevel, GroupId, OperationId};
use rocksdb::{Cache, DB, Options};

pub use self::export::ExportReader;
pub use self::reader::ArchiveGroupReader;
pub use self::secrets::{StoredSecret, list_frame_secrets};
use crate::error::MetaError;
use crate::schema::{MetaCf, column_families};
use crate::store::GroupStore;
use crate::stored::backup::{BackupFrame, FrameChain, FrameContent};
use crate::stored::{self, ChunkPage, ManifestHeader, ManifestKind};

/// The block cache of an [`MetadataArchive`], in bytes.
const BLOCK_CACHE_BYTES: usize = 32 << 20;

/// Returns the chunks that one frame of an export lists, each as [`ChunkEntry::to_entry_with_stored_len`] describes it. A chunk may
/// appear several times, and in several frames.
///
/// # Errors
/// The frame is malformed, or was written by a newer release.
pub fn list_frame_chunks(frame: &[u8]) -> Result<Vec<ChunkEntry>, MetaError> {
    list_decoded_frame_chunks(&BackupFrame::decode(frame)?)
}

/// Returns whether a frame has a version, a delete marker or an inline body.
///
/// # Errors
/// As [`list_frame_chunks`].
pub fn frame_has_objects(frame: &[u8]) -> Result<bool, MetaError> {
    let FrameContent::Records(records) = BackupFrame::decode(frame)?.content else { return Ok(false) };
    Ok(records
        .iter()
        .any(|(cf, ..)| matches!(MetaCf::from_tag(*cf), Some(MetaCf::Current | MetaCf::Versions | MetaCf::Inline))))
}

/// Splits a frame into its head, which depends on all earlier frames, and its content, which is the same in every
/// export until its records change. Returns `None` if the head is malformed.
pub fn split_frame(frame: &[u8]) -> Option<(&[u8], &[u8])> {
    frame.split_at_checked(frame.len() - BackupFrame::encoded_content(frame)?.len())
}

/// A frame repeats a manifest's header before that manifest's first page in the frame.
fn list_decoded_frame_chunks(frame: &BackupFrame) -> Result<Vec<ChunkEntry>, MetaError> {
    let FrameContent::Records(records) = &frame.content else { return Ok(Vec::new()) };
    let mut chunks = Vec::new();
    let mut manifest: Option<(&[u8; 16], ManifestKind)> = None;
    for (_, key, value) in records.iter().filter(|(cf, ..)| *cf == MetaCf::Manifests as u8) {
        let (id, page_suffix) = key.split_first_chunk().ok_or_else(|| MetaError::corrupt("manifest key", key))?;
        if page_suffix.is_empty() {
            manifest = Some((id, stored::decode::<ManifestHeader>(value, key)?.kind));
            continue;
        }
        match manifest.as_ref().filter(|(current, _)| *current == id) {
            Some((_, ManifestKind::Chunks)) => {
                chunks.extend(
                    stored::decode::<ChunkPage>(value, key)?.0.iter().map(ChunkEntry::to_entry_with_stored_len),
                );
            }
            Some((_, ManifestKind::Parts { .. })) => {}
            None => return Err(MetaError::BadSnapshot("a manifest's page has no header")),
        }
    }
    Ok(chunks)
}

/// Lists the chunks of one group's frames, as [`list_frame_chunks`] does, and checks that the frames are a whole export.
#[derive(Debug, Default)]
pub struct ChunkScanner {
    chain: FrameChain,
    has_ended: bool,
}

impl ChunkScanner {
    /// Takes the next frame, and returns its chunks.
    ///
    /// # Errors
    /// As [`list_frame_chunks`], or the frame does not follow the previous one.
    pub fn verify_frame_and_list_chunks(&mut self, frame: &[u8]) -> Result<Vec<ChunkEntry>, MetaError> {
        list_decoded_frame_chunks(&self.decode_frame_and_advance_chain(frame)?)
    }

    /// Checks that the last frame of the export was pushed.
    ///
    /// # Errors
    /// [`MetaError::BadSnapshot`].
    pub fn require_last_frame_seen(&self) -> Result<(), MetaError> {
        if self.has_ended { Ok(()) } else { Err(MetaError::BadSnapshot("it is truncated")) }
    }

    fn decode_frame_and_advance_chain(&mut self, bytes: &[u8]) -> Result<BackupFrame, MetaError> {
        let frame = BackupFrame::decode(bytes)?;
        if self.has_ended || frame.after != self.chain {
            return Err(MetaError::BadSnapshot("a frame is missing, repeated or changed"));
        }
        self.chain.advance_past_frame(bytes);
        self.has_ended = matches!(frame.content, FrameContent::End(_));
        Ok(frame)
    }
}

/// A scratch database that serves queries from the groups of a backup. All calls block.
pub struct MetadataArchive {
    db: Arc<DB>,
}

impl MetadataArchive {
    /// Creates the database in `dir`, which the caller removes after dropping the archive.
    ///
    /// # Errors
    /// [`MetaError::Database`].
    pub fn open(dir: impl AsRef<Path>) -> Result<Self, MetaError> {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let families = column_families(&Cache::new_lru_cache(BLOCK_CACHE_BYTES));
        Ok(Self { db: Arc::new(DB::open_cf_with_opts(&options, dir, families)?) })
    }

    /// Replaces the state of `group` with the export in `frames`.
    ///
    /// # Errors
    /// The frames cannot be read, or are not one whole export of that group. The group is then empty.
    pub fn install_group(
        &self,
        group: GroupId,
        frames: impl IntoIterator<Item = std::io::Result<Vec<u8>>>,
    ) -> Result<(), MetaError> {
        let store = GroupStore::open(self.db.clone(), group)?;
        store.wipe()?;
        let load_result = restore_frames_into_store(&store, frames);
        if load_result.is_err() {
            store.wipe()?;
        }
        load_result
    }

    /// Evaluates a query against an installed group. Any other group is empty.
    ///
    /// # Errors
    /// The database failed, or a record is corrupt.
    pub fn query(&self, group: GroupId, query: &Query) -> Result<QueryResponse, MetaError> {
        GroupStore::open(self.db.clone(), group)?.query(query)
    }
}

/// Loads the frames with the commands that a restored cluster applies.
fn restore_frames_into_store(
    store: &GroupStore,
    frames: impl IntoIterator<Item = std::io::Result<Vec<u8>>>,
) -> Result<(), MetaError> {
    let mut index = 0;
    let mut run = |command: Command| -> Result<(), MetaError> {
        index += 1;
        let operation = OperationId { issued_ms: 0, random: index };
        let envelopes = vec![CommandEnvelope { operation, command, judged: Vec::new(), author: None }];
        let results = store.apply(&[(index, CommandBatch { stamped_ms: 0, envelopes })], &[])?;
        let is_accepted = results.iter().flatten().all(Result::is_ok);
        if is_accepted { Ok(()) } else { Err(MetaError::BadSnapshot("a frame is invalid or of another Raft group")) }
    };
    let backup = |command| Command::Backup(Box::new(command));
    run(Command::SetLevel { level: ClusterLevel::NEWEST })?;
    run(backup(BackupCommand::BeginLoad))?;
    let mut scanner = ChunkScanner::default();
    for frame in frames {
        let frame = Bytes::from(frame?);
        scanner.decode_frame_and_advance_chain(&frame)?;
        run(backup(BackupCommand::Load { frame }))?;
    }
    scanner.require_last_frame_seen()?;
    run(backup(BackupCommand::FinishLoad))
}

#[cfg(test)]
#[path = "archive_test.rs"]
mod tests;
