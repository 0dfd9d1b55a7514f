//! Copies the metadata of every group, and collects the chunks that it references.

use anyhow::{Context, Result};
use cairn_gateway_admin_types::backup::Export;
use cairn_storage_base::types::{GroupId, Level};
use cairn_storage_meta::archive::ChunkScanner;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::session::Session;
use crate::progress::Progress;
use crate::repository::{
    Content, FrameWriter, GroupIndex, Needed, NeededKeys, Part, Repository, SeriesWriter, chunk_entry,
};
use crate::sort::Sorter;

/// Groups that are read at once. The frames of one group are read in sequence.
const PARALLEL_GROUPS: usize = 8;

struct Exporter<'a> {
    session: &'a Session,
    repository: &'a Repository,
    backup: &'a str,
    needed: Mutex<Needed>,
    keys: Mutex<NeededKeys>,
    parts: mpsc::Sender<Part>,
    progress: Progress,
}

/// The result of copying the metadata.
pub(super) struct Metadata {
    pub groups: Vec<GroupIndex>,
    /// The groups' chunks, whose owners are the groups' ids.
    pub needed: Needed,
    pub keys: NeededKeys,
}

pub(super) async fn copy(session: &Session, repository: &Repository, backup: &str, workers: usize) -> Result<Metadata> {
    let (parts, mut queue) = mpsc::channel(1);
    let export = async move {
        let progress = Progress::new("Copying metadata", None);
        let exporter =
            Exporter { session, repository, backup, needed: Mutex::default(), keys: Mutex::default(), parts, progress };
        let exports = stream::iter(&session.description.groups).map(|export| exporter.group(export));
        let mut groups: Vec<GroupIndex> = exports.buffer_unordered(PARALLEL_GROUPS).try_collect().await?;
        groups.sort_by_key(|group| group.group);
        // Ends the queue.
        drop(exporter.parts);
        let keys = exporter.keys.into_inner().without(&session.portable_key)?;
        anyhow::Ok(Metadata { groups, needed: exporter.needed.into_inner(), keys })
    };
    let store = stream::poll_fn(|context| queue.poll_recv(context))
        .map(anyhow::Ok)
        .try_for_each_concurrent(workers, |part| repository.write_part(part));
    Ok(tokio::try_join!(export, store)?.0)
}

impl Exporter<'_> {
    async fn group(&self, export: &Export) -> Result<GroupIndex> {
        let group = GroupId(export.group);
        let invalid = || format!("the metadata of group {group} is not valid");
        let (mut scanner, mut referenced) = (ChunkScanner::default(), Sorter::<36>::default());
        let is_shared = Level(self.session.description.level) >= Level::V5;
        let mut frames = FrameWriter::new(self.repository, self.backup, group, is_shared);
        for number in 0.. {
            let Some(frame) = self.session.frame(export, number).await? else { break };
            for entry in scanner.push(&frame).with_context(invalid)? {
                referenced.push(&[&entry.hash, &entry.len.to_be_bytes()])?;
            }
            self.keys.lock().add_frame(&frame).with_context(invalid)?;
            self.store(frames.push(&frame)?).await?;
            self.progress.add(frame.len() as u64);
        }
        scanner.finish().with_context(invalid)?;
        let (last, frames) = frames.finish()?;
        self.store(last).await?;

        let mut chunks = SeriesWriter::new(self.backup, group, Content::Chunks);
        for item in referenced.sorted()? {
            let item = item?;
            self.needed.lock().add(self.repository, &chunk_entry(&item)?, group.0)?;
            self.store(chunks.push(&item)?).await?;
        }
        let (last, chunks) = chunks.finish();
        self.store(last).await?;
        Ok(GroupIndex { group, frames, chunks })
    }

    async fn store(&self, parts: impl IntoIterator<Item = Part>) -> Result<()> {
        for part in parts {
            self.parts.send(part).await.ok().context("the destination stopped accepting metadata")?;
        }
        Ok(())
    }
}
