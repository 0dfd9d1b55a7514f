use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use cairn_storage_api::client::{
    ClusterDisks, CommandResult, DiskError, DiskService, MetaService, RepairService, ServiceError,
};
use cairn_storage_api::meta::{CommandEnvelope, CommandOutcome, Query, QueryResponse};
use cairn_storage_api::status::{ChunkCopyStat, ClusterOverview, ListedChunk, ScanStatus, ScrubStatus};
use cairn_storage_base::types::Epoch;
use cairn_storage_testing::fixtures::{disk_id, healthy_cluster};
use futures::future::{BoxFuture, FutureExt, ready};

use super::*;

/// Four nodes, of which the first three have a chunk, as seen by the fourth. It reports them as down until `heartbeats_at`.
struct StartingNode {
    heartbeats_at: Instant,
    /// The expiries after which a pending write reaches the repair queue.
    expiries_left: AtomicU64,
}

impl MetaService for StartingNode {
    fn command(&self, _: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        assert_eq!(envelope.command, Command::Pending(pending::PendingCommand::Expire));
        self.expiries_left.fetch_sub(1, Relaxed);
        ready(Ok(Ok(CommandOutcome::Progress { taken: 0, more: false }))).boxed()
    }

    fn query(&self, _: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        let pending_writes = self.expiries_left.load(Relaxed).min(1);
        let response = match query {
            Query::PendingWrites => QueryResponse::PendingWrites(pending_writes),
            Query::Repairs { .. } if pending_writes > 0 => panic!("the repair queue was read too early"),
            Query::Repairs { .. } => QueryResponse::Repairs(Vec::new()),
            Query::References { after: None, .. } => QueryResponse::References(vec![[7; 32]]),
            Query::References { .. } => QueryResponse::References(Vec::new()),
            Query::Needed { hashes } => QueryResponse::Referenced(vec![true; hashes.len()]),
            Query::UnfinishedRestore => QueryResponse::UnfinishedRestore(None),
            _ => QueryResponse::Invalid,
        };
        ready(Ok(response)).boxed()
    }
}

impl ClusterDisks for StartingNode {
    fn map(&self) -> Arc<ClusterMap> {
        healthy_cluster(4).map
    }

    fn disk(&self, _: DiskId) -> Option<Arc<dyn DiskService>> {
        None
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        Some(Arc::new(LookupOnlyDisk { has_chunk: id != disk_id(4) }))
    }

    fn is_up(&self, id: DiskId) -> bool {
        id == disk_id(4) || Instant::now() >= self.heartbeats_at
    }

    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview, ServiceError>> {
        let mut overview = healthy_cluster(4);
        overview.nodes.iter_mut().for_each(|node| node.up = self.is_up(node.disks[0].id));
        ready(Ok(overview)).boxed()
    }
}

/// A disk that supports only lookups.
struct LookupOnlyDisk {
    has_chunk: bool,
}

type DiskFuture<T> = BoxFuture<'static, Result<T, DiskError>>;

fn unsupported<T: Send + 'static>() -> DiskFuture<T> {
    ready(Err(DiskError::Refused("not a lookup".to_owned()))).boxed()
}

impl DiskService for LookupOnlyDisk {
    fn put(&self, _: ChunkId, _: Vec<Bytes>) -> DiskFuture<()> {
        unsupported()
    }

    fn get(&self, _: ChunkId, _: Range<u32>) -> DiskFuture<Vec<Bytes>> {
        unsupported()
    }

    fn touch(&self, _: Vec<ChunkId>) -> DiskFuture<Vec<bool>> {
        unsupported()
    }
}

impl RepairService for LookupOnlyDisk {
    fn stat(&self, ids: Vec<ChunkId>) -> DiskFuture<Vec<Option<ChunkCopyStat>>> {
        ready(Ok(vec![self.has_chunk.then_some(ChunkCopyStat { len: 1, stored_ms: 0 }); ids.len()])).boxed()
    }

    fn list(&self, _: Option<ChunkId>, _: u32) -> DiskFuture<Vec<ListedChunk>> {
        unsupported()
    }

    fn scrub(&self, _: bool) -> DiskFuture<ScrubStatus> {
        unsupported()
    }

    fn walk(&self, _: bool) -> DiskFuture<ScanStatus> {
        unsupported()
    }

    fn verify(&self, _: ChunkId) -> DiskFuture<()> {
        unsupported()
    }

    fn hold(&self, _: ChunkId, _: Epoch) -> DiskFuture<()> {
        unsupported()
    }
}

/// Checks the removal of the first disk, through a node that hears from the others after `delay`. The group has a
/// pending write. Returns the warning or the refusal.
async fn check_removal(delay: Duration) -> Result<Option<String>, String> {
    let node = Arc::new(StartingNode { heartbeats_at: Instant::now() + delay, expiries_left: 2.into() });
    let client = Client::new(node.clone(), node);
    let map = client.map();
    let mut new_map = ClusterMap::clone(&map);
    new_map.disks[0].state = DiskState::Removed;
    check_removal_and_assess_loss(&client, &map, &new_map, false)
        .await
        .map(|loss| loss.warning())
        .map_err(|error| error.message().to_owned())
}

#[tokio::test(start_paused = true)]
async fn a_removal_waits_for_a_starting_node_to_hear_from_the_others() {
    let start = Instant::now();
    assert_eq!((check_removal(Duration::ZERO).await, start.elapsed()), (Ok(None), Duration::ZERO));
    assert_eq!(check_removal(Duration::from_millis(1200)).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_removal_is_refused_if_the_other_disks_stay_down() {
    let refusal = check_removal(Duration::from_secs(5)).await.unwrap_err();
    assert!(refusal.contains("would lose data: 1 chunk cannot"), "{refusal}");
}
