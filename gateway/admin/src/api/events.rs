//! Event queue sizes per target for the cluster status: `[{"target", "waiting", "lost"}]`, summed over all Raft groups
//! that respond. `lost` counts the events that were dropped because a queue was full.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_storage_api::meta::{Answer, Query};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

/// How long to wait for each Raft group to report its event queues.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn waiting(gateway: &Gateway, pass: Pass) -> Value {
    let client = gateway.client(pass);
    let map = client.map();
    let asked = map.metadata_groups().map(|group| timeout(GROUP_TIMEOUT, client.query(group, Query::EventQueues)));
    let mut targets: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for answer in join_all(asked).await {
        let Ok(Ok(Answer::EventQueues(queues))) = answer else { continue };
        for (target, queue) in queues {
            let (waiting, lost) = targets.entry(target).or_default();
            *waiting += queue.waiting();
            *lost += queue.lost;
        }
    }
    let shown = |(target, (waiting, lost))| json!({ "target": target, "waiting": waiting, "lost": lost });
    targets.into_iter().map(shown).collect()
}
