//! Overlaps a chunk's last copies or shards with its commit. [`cairn_storage_api::meta::pending`] has the protocol.

use std::collections::HashMap;
use std::time::Duration;

use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::pending::{Confirm, Fail, MAX_WRITES_PER_COMMAND};
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ClusterLevel, GroupId, ManifestId};
use futures::future::{BoxFuture, FutureExt, ready};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{ChunkSender, DescribedBody, WrittenChunk, pending_disks};

/// How long confirmations are collected for one command, which costs every voter an fsync.
const CONFIRM_DELAY: Duration = Duration::from_millis(500);
/// How long a response waits for a missing piece to be recorded. The node that lost it may have led the group.
const FAILURE_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The confirmations that have not been sent yet. Each entry has a task that removes it after [`CONFIRM_DELAY`].
pub(super) type PendingConfirmations = HashMap<GroupId, Vec<ManifestId>>;

/// The copies or shards of a stored body that are still in flight, if any. If this is dropped after the commit, the
/// group's leader queues a repair a few seconds later.
#[derive(Default)]
#[must_use]
pub struct PendingPieces(Option<Box<PendingWrite>>);

struct PendingWrite {
    writer: ChunkSender,
    manifest: ManifestId,
    chunk: WrittenChunk,
    deadline: Instant,
}

impl PendingPieces {
    /// Waits briefly for the pieces, and queues a repair if one is still missing. Call it between the commit and the
    /// response.
    pub fn wait_or_queue_repair(self) -> BoxFuture<'static, ()> {
        self.0.map_or_else(|| ready(()).boxed(), |write| write.wait_or_queue_repair().boxed())
    }
}

impl PendingWrite {
    async fn wait_or_queue_repair(self) {
        let Self { writer, manifest, mut chunk, deadline } = self;
        metrics::counter!("cairn_pending_writes_total").increment(1);
        if let Some(task) = chunk.background_task.take()
            && timeout_at(deadline, task).await.is_err()
        {
            writer.stragglers.lock().record_timeout(&pending_disks(std::slice::from_ref(&chunk)), Instant::now());
        }
        let placement = chunk.placement_if_still_durable(&writer.client.map(), writer.placement_fn);
        if placement.is_some_and(|placement| !placement.lacks_piece()) {
            writer.queue_confirmation(chunk.id.group, manifest);
        } else {
            // The object is committed either way. If this fails, the write expires.
            let _ = timeout(FAILURE_REPORT_TIMEOUT, writer.client.submit(chunk.id.group, Fail { manifest })).await;
        }
    }
}

impl ChunkSender {
    /// Like [`Self::await_stragglers_and_build_body`], but returns at once if the body has one chunk, and its missing pieces are expected
    /// soon. A longer body would gain too little.
    pub(crate) async fn build_body_deferring_stragglers(
        &self,
        mut chunks: Vec<WrittenChunk>,
        min_wait: Duration,
    ) -> Result<(DescribedBody, PendingPieces), S3Error> {
        let may_overlap =
            self.client.level() >= ClusterLevel::V6 && matches!(&chunks[..], [chunk] if is_completing(chunk));
        let wait = if may_overlap { self.straggler_timeout(&chunks) } else { Duration::ZERO };
        if wait.is_zero() {
            return Ok((self.await_stragglers_and_build_body(chunks, min_wait).await?, PendingPieces::default()));
        }
        let deadline = Instant::now() + wait.max(min_wait);
        let mut described = self.verify_chunks_and_build_body(&chunks).await?;
        let mut write = None;
        if let (NewBody::Chunks { id, is_pending, .. }, Some(chunk)) = (&mut described.body, chunks.pop()) {
            *is_pending = true;
            write = Some(Box::new(PendingWrite { writer: self.clone(), manifest: *id, chunk, deadline }));
        }
        Ok((described, PendingPieces(write)))
    }

    fn queue_confirmation(self, group: GroupId, manifest: ManifestId) {
        let mut confirmations = self.confirmations.lock();
        let batch = confirmations.entry(group).or_default();
        batch.push(manifest);
        if batch.len() == 1 {
            runtime::spawn(self.clone().send_confirmations(group));
        }
    }

    async fn send_confirmations(self, group: GroupId) {
        sleep(CONFIRM_DELAY).await;
        let batch = self.confirmations.lock().remove(&group).unwrap_or_default();
        for manifests in batch.chunks(MAX_WRITES_PER_COMMAND) {
            if let Err(error) = self.client.submit(group, Confirm { manifests: manifests.to_vec() }).await {
                tracing::debug!(%group, %error, "failed to confirm writes; repair will check them");
                return;
            }
        }
    }
}

/// Whether pieces are in flight, and will complete the chunk.
fn is_completing(chunk: &WrittenChunk) -> bool {
    let stored = chunk.stored_pieces.lock();
    let is_expected = |disk| chunk.pending_disks.contains(disk) || stored.iter().any(|(holder, _)| holder == disk);
    chunk.background_task.as_ref().is_some_and(|task| !task.is_finished())
        && chunk.assigned_disks.iter().all(is_expected)
}

#[cfg(test)]
#[path = "pending_test.rs"]
mod tests;
