//! Totals the space usage of all metadata groups and disks. One that does not respond makes a total partial.

use std::ops::Add;
use std::time::Duration;

use cairn_storage_base::types::{BucketId, ClusterLevel, DiskState, GroupId};
use futures::future::join_all;
use tokio::time::timeout;

use super::{Client, ServiceError};
use crate::meta::queries;
use crate::meta::usage::{MeasuredBytes, SpaceUsage};

const USAGE_QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The most deleted buckets of a group that are counted at cluster level 5.
const MAX_DELETED_BUCKETS: u16 = 1000;

/// Returns the usage of the whole cluster. Each group reads thousands of records for it, so do not call it per request.
pub async fn measure_cluster_usage(client: &Client) -> SpaceUsage {
    let map = client.map();
    let groups =
        join_all(map.metadata_groups().map(|group| timeout(USAGE_QUERY_TIMEOUT, measure_group_usage(client, group))))
            .await;
    let groups = groups.into_iter().map(|usage| usage.ok().and_then(Result::ok).unwrap_or(SpaceUsage::UNKNOWN));
    groups.reduce(Add::add).unwrap_or(SpaceUsage::UNKNOWN)
}

/// Returns the size of the deleted objects whose manifests await collection. Costs as much as [`measure_cluster_usage`].
pub async fn measure_garbage(client: &Client) -> MeasuredBytes {
    measure_cluster_usage(client).await.garbage
}

/// Returns the size of the copies and shards that the disks' last scans left marked for deletion.
pub async fn measure_marked_chunks(client: &Client) -> MeasuredBytes {
    let map = client.map();
    let disks = map.disks.iter().filter(|disk| disk.state != DiskState::Removed).map(|disk| async move {
        let service = client.repair_service(disk.id).filter(|_| client.is_up(disk.id))?;
        let scan = timeout(USAGE_QUERY_TIMEOUT, service.walk(false)).await.ok()?.ok()?;
        Some(MeasuredBytes { bytes: scan.condemned_bytes, is_partial: scan.finished_ms.is_none() && scan.chunks > 0 })
    });
    join_all(disks)
        .await
        .into_iter()
        .fold(MeasuredBytes::default(), |sum, disk| sum + disk.unwrap_or(MeasuredBytes::UNKNOWN))
}

async fn measure_group_usage(client: &Client, group: GroupId) -> Result<SpaceUsage, ServiceError> {
    if client.level() >= ClusterLevel::V6 {
        return client.read(group, queries::SpaceUsage {}).await;
    }
    let statistics = client.read(group, queries::Statistics {}).await?;
    let mut deleted_buckets = MeasuredBytes::default();
    if client.level() >= ClusterLevel::V5 {
        let query = queries::DeletedBuckets { after: BucketId(0), limit: MAX_DELETED_BUCKETS };
        let page = client.read(group, query).await?;
        deleted_buckets.is_partial = page.len() == usize::from(MAX_DELETED_BUCKETS);
        deleted_buckets.bytes = page.iter().map(|bucket| bucket.bytes).fold(0, u64::saturating_add);
    }
    let unknown_if_any = |count: u64| MeasuredBytes { bytes: 0, is_partial: count > 0 };
    Ok(SpaceUsage {
        all_versions: MeasuredBytes::exact(statistics.object_bytes),
        old_versions: unknown_if_any(statistics.object_bytes),
        history: unknown_if_any(statistics.buckets),
        deleted_buckets,
        uploads: unknown_if_any(statistics.open_uploads),
        garbage: unknown_if_any(statistics.garbage_manifests),
    })
}
