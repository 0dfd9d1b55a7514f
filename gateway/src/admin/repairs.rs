//! Tells copies that are missing from copies in flight. A commit does not wait for the third copy, and queues the chunk for
//! repair: under steady writes the queues are never empty, though nothing is wrong. So the disks are asked.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage::client::Client;
use cairn_storage::meta::{Answer, Query};
use cairn_storage::placement;
use cairn_storage::types::{ChunkId, ClusterMap, DiskId, GroupId, now_ms};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

/// A queue of so many entries is a backlog, whatever is in it. No more than one answer of a group holds.
const BACKLOG: u32 = 8_192;
/// How long copies are waited for, and the rest before a disk is asked again.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(200);
/// An entry of this age is stuck even if all copies are there (one may be unreadable), in milliseconds.
const STUCK_MS: u64 = 60_000;

/// Whether all homes of all queued chunks have them, or get them within [`PATIENCE`].
pub async fn are_only_in_flight(client: &Client, map: &ClusterMap) -> bool {
    let groups = join_all(map.metadata_groups().map(|group| all_arrive(client, map, group)));
    timeout(PATIENCE, groups).await.is_ok_and(|arrived| !arrived.contains(&false))
}

async fn all_arrive(client: &Client, map: &ClusterMap, group: GroupId) -> bool {
    let Ok(Answer::Repairs(entries)) = client.query(group, Query::Repairs { limit: BACKLOG }).await else {
        return false;
    };
    let is_stuck = entries.first().is_some_and(|oldest| now_ms().saturating_sub(oldest.queued_ms) > STUCK_MS);
    if is_stuck || entries.len() >= BACKLOG as usize {
        return false;
    }
    let mut by_home: HashMap<DiskId, Vec<ChunkId>> = HashMap::new();
    for entry in entries {
        let chunk = ChunkId { group, hash: entry.hash };
        placement::homes(&chunk, map).into_iter().for_each(|home| by_home.entry(home).or_default().push(chunk));
    }
    !join_all(by_home.into_iter().map(|(home, chunks)| arrive_at(client, home, chunks))).await.contains(&false)
}

/// Waits until the disk has the chunks; `false` where it does not answer.
async fn arrive_at(client: &Client, home: DiskId, mut chunks: Vec<ChunkId>) -> bool {
    let Some(disk) = client.repair_disk(home) else { return false };
    loop {
        let Ok(mut stats) = disk.stat(chunks.clone()).await.map(Vec::into_iter) else { return false };
        chunks.retain(|_| stats.next().flatten().is_none());
        if chunks.is_empty() {
            return true;
        }
        sleep(PAUSE).await;
    }
}
