use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use cairn_storage_api::client::{
    CommandResult, DiskError, DiskService, Disks, MetaService, RepairService, ServiceError,
};
use cairn_storage_api::meta::{Answer, Envelope, Outcome, Query};
use cairn_storage_api::status::{Listed, Overview, ScrubStatus, Stat, WalkStatus};
use cairn_storage_base::types::Epoch;
use cairn_storage_testing::fixtures::{cluster, disk};
use futures::future::{BoxFuture, FutureExt, ready};

use super::*;

/// Four nodes, of which the first three have a chunk, as seen by the fourth. It reports them as down until `heard_at`.
struct StartingNode {
    heard_at: Instant,
    /// The expiries after which a pending write reaches the repair queue.
    expiries_left: AtomicU64,
}

impl MetaService for StartingNode {
    fn command(&self, _: GroupId, envelope: Envelope) -> BoxFuture<'_, CommandResult> {
        assert_eq!(envelope.command, Command::Pending(pending::PendingCommand::Expire));
        self.expiries_left.fetch_sub(1, Relaxed);
        ready(Ok(Ok(Outcome::Progress { taken: 0, more: false }))).boxed()
    }

    fn query(&self, _: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        let pending_writes = self.expiries_left.load(Relaxed).min(1);
        let response = match query {
            Query::PendingWrites => Answer::PendingWrites(pending_writes),
            Query::Repairs { .. } if pending_writes > 0 => panic!("the repair queue was read too early"),
            Query::Repairs { .. } => Answer::Repairs(Vec::new()),
            Query::References { after: None, .. } => Answer::References(vec![[7; 32]]),
            Query::References { .. } => Answer::References(Vec::new()),
            Query::Needed { hashes } => Answer::Referenced(vec![true; hashes.len()]),
            Query::UnfinishedRestore => Answer::UnfinishedRestore(None),
            _ => Answer::Invalid,
        };
        ready(Ok(response)).boxed()
    }
}

impl Disks for StartingNode {
    fn map(&self) -> Arc<ClusterMap> {
        cluster(4).map
    }

    fn disk(&self, _: DiskId) -> Option<Arc<dyn DiskService>> {
        None
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        Some(Arc::new(Disk { has_chunk: id != disk(4) }))
    }

    fn is_up(&self, id: DiskId) -> bool {
        id == disk(4) || Instant::now() >= self.heard_at
    }

    fn overview(&self) -> BoxFuture<'_, Result<Overview, ServiceError>> {
        let mut overview = cluster(4);
        overview.nodes.iter_mut().for_each(|node| node.up = self.is_up(node.disks[0].id));
        ready(Ok(overview)).boxed()
    }
}

/// A disk that supports only lookups.
struct Disk {
    has_chunk: bool,
}

type Response<T> = BoxFuture<'static, Result<T, DiskError>>;

fn unsupported<T: Send + 'static>() -> Response<T> {
    ready(Err(DiskError::Refused("not a lookup".to_owned()))).boxed()
}

impl DiskService for Disk {
    fn put(&self, _: ChunkId, _: Vec<Bytes>) -> Response<()> {
        unsupported()
    }

    fn get(&self, _: ChunkId, _: Range<u32>) -> Response<Vec<Bytes>> {
        unsupported()
    }

    fn touch(&self, _: Vec<ChunkId>) -> Response<Vec<bool>> {
        unsupported()
    }
}

impl RepairService for Disk {
    fn stat(&self, ids: Vec<ChunkId>) -> Response<Vec<Option<Stat>>> {
        ready(Ok(vec![self.has_chunk.then_some(Stat { len: 1, stored_ms: 0 }); ids.len()])).boxed()
    }

    fn list(&self, _: Option<ChunkId>, _: u32) -> Response<Vec<Listed>> {
        unsupported()
    }

    fn scrub(&self, _: bool) -> Response<ScrubStatus> {
        unsupported()
    }

    fn walk(&self, _: bool) -> Response<WalkStatus> {
        unsupported()
    }

    fn verify(&self, _: ChunkId) -> Response<()> {
        unsupported()
    }

    fn hold(&self, _: ChunkId, _: Epoch) -> Response<()> {
        unsupported()
    }
}

/// Checks the removal of the first disk, through a node that hears from the others after `delay`. The group has a
/// pending write. Returns the warning or the refusal.
async fn check_removal(delay: Duration) -> Result<Option<String>, String> {
    let node = Arc::new(StartingNode { heard_at: Instant::now() + delay, expiries_left: 2.into() });
    let client = Client::new(node.clone(), node);
    let map = client.map();
    let mut new = ClusterMap::clone(&map);
    new.disks[0].state = DiskState::Removed;
    check(&client, &map, &new, false).await.map(|loss| loss.warning()).map_err(|error| error.message().to_owned())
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
    assert!(refusal.contains("would lose data: 1 chunks"), "{refusal}");
}
