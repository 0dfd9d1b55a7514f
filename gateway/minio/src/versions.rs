//! Counts noncurrent versions and delete markers for `mc admin info`. Raft groups keep no such counters, so this scans
//! the versioned buckets, within a time limit.

use std::time::Duration;

use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::{ListFrom, VersionEntry};
use cairn_storage_api::meta::record::{BucketSetting, VersionSelector};
use cairn_storage_base::types::{BucketId, GroupId};
use futures::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// How long a scan may take, including the wait for [`SCAN_PERMIT`].
const SCAN_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of versions per query.
const PAGE_SIZE: u32 = 1000;

/// Lets one scan run at a time.
static SCAN_PERMIT: Semaphore = Semaphore::const_new(1);

/// The result of a scan. The counts are lower bounds unless `is_complete`.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct VersionCounts {
    /// Versions with data that are not the latest of their key.
    pub noncurrent: u64,
    pub delete_markers: u64,
    pub is_complete: bool,
}

/// Scans all buckets whose versioning is enabled or suspended.
pub(super) async fn count_versions(client: &Client) -> VersionCounts {
    let mut counts = VersionCounts::default();
    let scanned = timeout(SCAN_TIMEOUT, try_count_versions_in_all_groups(client, &mut counts)).await;
    VersionCounts { is_complete: scanned == Ok(true), ..counts }
}

/// Returns whether all Raft groups responded.
async fn try_count_versions_in_all_groups(client: &Client, counts: &mut VersionCounts) -> bool {
    let _permit = SCAN_PERMIT.acquire().await;
    let groups: Vec<GroupId> = client.map().metadata_groups().collect();
    let queries =
        groups.iter().map(|group| client.read(*group, queries::BucketsWith { setting: BucketSetting::Versioning }));
    let responses = join_all(queries).await;
    let mut is_complete = true;
    for (group, response) in groups.into_iter().zip(responses) {
        let Ok(buckets) = response else {
            is_complete = false;
            continue;
        };
        for bucket in buckets {
            is_complete &= try_count_versions_in_bucket(client, group, bucket, counts).await;
        }
    }
    is_complete
}

/// Returns whether the scan reached the end of the bucket.
async fn try_count_versions_in_bucket(
    client: &Client,
    group: GroupId,
    bucket: BucketId,
    counts: &mut VersionCounts,
) -> bool {
    let mut next = Some((ListFrom::Start, None));
    while let Some((from, after)) = next.take() {
        let query = queries::Versions { bucket, prefix: String::new(), delimiter: None, from, after, limit: PAGE_SIZE };
        let Ok(ListingPage { entries, more }) = client.read(group, query).await else { return false };
        for entry in entries {
            let VersionEntry::Version { key, record, is_latest } = entry else { continue };
            counts.delete_markers += u64::from(record.is_delete_marker());
            counts.noncurrent += u64::from(!record.is_delete_marker() && !is_latest);
            next = Some((ListFrom::AfterKey(key), Some(VersionSelector::Id(record.version))));
        }
        if !more {
            return true;
        }
    }
    false
}
