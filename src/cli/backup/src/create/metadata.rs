//! Copies the metadata of every group, and collects the chunks that it references.

use anyhow::{Context, Result};
use cairn_gateway_admin_types::backup::GroupExportSource;
use cairn_storage_base::types::{ClusterLevel, GroupId};
use cairn_storage_meta::archive::ChunkScanner;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::session::BackupSessionClient;
use crate::progress::ByteProgress;
use crate::repository::{
    BackupFrameWriter, BackupGroupIndex, NeededChunkSet, NeededKeys, Repository, SeriesKind, SeriesPart, SeriesWriter,
    decode_chunk_entry,
};
use crate::sort::ExternalSorter;

/// Groups that are read at once. The frames of one group are read in sequence.
const PARALLEL_GROUPS: usize = 8;

struct MetadataExporter<'a> {
    session: &'a BackupSessionClient,
    repository: &'a Repository,
    backup: &'a str,
    needed: Mutex<NeededChunkSet>,
    keys: Mutex<NeededKeys>,
    parts: mpsc::Sender<SeriesPart>,
    progress: ByteProgress,
}

/// The result of copying the metadata.
pub(super) struct CopiedMetadata {
    pub groups: Vec<BackupGroupIndex>,
    /// The groups' chunks, whose owners are the groups' ids.
    pub needed: NeededChunkSet,
    pub keys: NeededKeys,
}

pub(super) async fn copy_all_groups(
    session: &BackupSessionClient,
    repository: &Repository,
    backup: &str,
    workers: usize,
) -> Result<CopiedMetadata> {
    let (parts, mut queue) = mpsc::channel(1);
    let export = async move {
        let progress = ByteProgress::new("Copying metadata", None);
        let exporter = MetadataExporter {
            session,
            repository,
            backup,
            needed: Mutex::default(),
            keys: Mutex::default(),
            parts,
            progress,
        };
        let exports = stream::iter(&session.description.groups).map(|export| exporter.export_group(export));
        let mut groups: Vec<BackupGroupIndex> = exports.buffer_unordered(PARALLEL_GROUPS).try_collect().await?;
        groups.sort_by_key(|group| group.group);
        // Ends the queue.
        drop(exporter.parts);
        let keys = exporter.keys.into_inner().without_portable_key(&session.portable_key)?;
        anyhow::Ok(CopiedMetadata { groups, needed: exporter.needed.into_inner(), keys })
    };
    let store = stream::poll_fn(|context| queue.poll_recv(context))
        .map(anyhow::Ok)
        .try_for_each_concurrent(workers, |part| repository.write_part_unless_stored(part));
    Ok(tokio::try_join!(export, store)?.0)
}

impl MetadataExporter<'_> {
    async fn export_group(&self, export: &GroupExportSource) -> Result<BackupGroupIndex> {
        let group = GroupId(export.group);
        let error_context = || format!("the metadata of group {group} is not valid");
        let mut scanner = ChunkScanner::default();
        let mut referenced = ExternalSorter::<36>::default();
        let is_shared = ClusterLevel(self.session.description.level) >= ClusterLevel::V5;
        let mut frames = BackupFrameWriter::new(self.repository, self.backup, group, is_shared);
        for number in 0.. {
            let Some(frame) = self.session.fetch_frame(export, number).await? else { break };
            for entry in scanner.verify_frame_and_list_chunks(&frame).with_context(error_context)? {
                referenced.push(&[&entry.hash, &entry.len.to_be_bytes()])?;
            }
            self.keys.lock().add_keys_from_frame(&frame).with_context(error_context)?;
            self.enqueue_parts(frames.push_and_take_parts(&frame)?).await?;
            self.progress.add_bytes(frame.len() as u64);
        }
        scanner.require_last_frame_seen().with_context(error_context)?;
        let (last, frames) = frames.finish()?;
        self.enqueue_parts(last).await?;

        let mut chunks = SeriesWriter::new(self.backup, group, SeriesKind::Chunks);
        for item in referenced.iter_sorted()? {
            let item = item?;
            self.needed.lock().add(self.repository, &decode_chunk_entry(&item)?, group.0)?;
            self.enqueue_parts(chunks.push_and_take_full_part(&item)?).await?;
        }
        let (last, chunks) = chunks.finish();
        self.enqueue_parts(last).await?;
        Ok(BackupGroupIndex { group, frames, chunks })
    }

    async fn enqueue_parts(&self, parts: impl IntoIterator<Item = SeriesPart>) -> Result<()> {
        for part in parts {
            self.parts.send(part).await.ok().context("the destination stopped accepting metadata")?;
        }
        Ok(())
    }
}
