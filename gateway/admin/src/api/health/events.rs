//! The event queues of each target, summed over the Raft groups that respond.

use std::collections::BTreeMap;

use cairn_gateway_admin_types::status::EventQueue;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use futures::future::join_all;
use tokio::time::timeout;

use super::GROUP_TIMEOUT;

pub async fn sum_event_queues(client: &Client) -> Vec<EventQueue> {
    let map = client.map();
    let reads = map.metadata_groups().map(|group| timeout(GROUP_TIMEOUT, client.read(group, queries::EventQueues {})));
    let mut targets: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for response in join_all(reads).await {
        let Ok(Ok(queues)) = response else { continue };
        for (target, queue) in queues {
            let (waiting, lost) = targets.entry(target).or_default();
            *waiting += queue.waiting_count();
            *lost += queue.lost;
        }
    }
    targets.into_iter().map(|(target, (waiting, lost))| EventQueue { target, waiting, lost }).collect()
}
