//! Audits every reference of the cluster, as is necessary after a rollback of its metadata.

use std::time::Duration;

use cairn_storage_api::client::{Client, ServiceError};
use cairn_storage_api::cluster::tolerance;
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{ClusterMap, DiskState, GroupId, ROOT_GROUP};

use super::FillError;
use super::audit::ReferenceAudit;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Queues the needed chunks that may lack pieces for repair, so that the status counts them. Returns their number. Disks
/// sweep independently, so any number of pieces can be left. Without placement by ranges, all chunks are queued.
/// Retries until every metadata group has been checked.
pub async fn queue_all_incomplete_chunks(client: &Client) -> u64 {
    // The map that a node starts with may be a placeholder without groups.
    let groups: Vec<GroupId> = loop {
        match client.read(ROOT_GROUP, queries::Map {}).await {
            Ok(Some(map)) if client.map().epoch >= map.epoch => break map.metadata_groups().collect(),
            _ => tokio::time::sleep(RETRY_DELAY).await,
        }
    };
    let mut queued_count = 0;
    for group in groups {
        let mut progress = AuditProgress::default();
        loop {
            match queue_incomplete_chunks_of_group(client, group, &mut progress).await {
                Ok(true) => break,
                Ok(false) => tracing::debug!(%group, "the audit waits for disks that are down"),
                Err(error) => tracing::debug!(%group, %error, "failed to audit references; will retry"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        queued_count += progress.queued_count;
    }
    queued_count
}

#[derive(Default)]
struct AuditProgress {
    /// The first byte of the hashes that are next. A retry repeats only those.
    next_prefix: u8,
    queued_count: u64,
}

/// Continues the audit of a group, and returns whether it is finished.
async fn queue_incomplete_chunks_of_group(
    client: &Client,
    group: GroupId,
    progress: &mut AuditProgress,
) -> Result<bool, FillError> {
    let group_error = |error| FillError::Group(group, error);
    loop {
        // Skip the prefixes that no reference has.
        let after = progress.next_prefix.checked_sub(1).map(|previous| hash_with_prefix(previous, 0xff));
        let next = client.read(group, queries::References { after, limit: 1 }).await.map_err(group_error)?;
        let Some(&[prefix, ..]) = next.first() else { return Ok(true) };
        let map = client.map();
        let mut audit = ReferenceAudit::new(
            client,
            &map,
            group,
            vec![(0, hash_with_prefix(prefix, 0)..=hash_with_prefix(prefix, 0xff))],
        );
        let mut queued_count = 0;
        while let Some(page) = audit.next_incomplete_chunks().await? {
            if page.is_empty() {
                continue;
            }
            if may_need_down_disks(client, &map) {
                return Ok(false);
            }
            queued_count += page.len() as u64;
            let hashes = page.into_iter().map(|(_, hash)| hash).collect();
            let result = client.submit(group, Command::QueueRepair { hashes, known: Vec::new() }).await;
            result
                .map_err(group_error)?
                .map_err(|rejection| group_error(ServiceError::Refused(rejection.to_string())))?;
        }
        progress.queued_count += queued_count;
        let Some(next) = prefix.checked_add(1) else { return Ok(true) };
        progress.next_prefix = next;
    }
}

fn hash_with_prefix(prefix: u8, fill_byte: u8) -> [u8; 32] {
    std::array::from_fn(|at| if at == 0 { prefix } else { fill_byte })
}

/// Whether so many disks are down that intact chunks look unreadable, and would flood the repair queue.
fn may_need_down_disks(client: &Client, map: &ClusterMap) -> bool {
    map.disks.iter().any(|disk| disk.state != DiskState::Removed && !client.is_up(disk.id))
        && !tolerance::covers_all_chunks(map, |disk| client.is_up(disk))
}
