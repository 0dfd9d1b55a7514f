//! This process's knowledge of each group's [rounds](cairn_storage_api::meta::garbage) of early garbage collection. It
//! may be stale: a commit with an old round is rejected, and then repeated.

use std::collections::HashMap;

use cairn_storage_api::client::{Client, ServiceError};
use cairn_storage_api::meta::garbage::{self, GarbageRounds, GarbageState};
use cairn_storage_base::types::{ClusterLevel, GroupId, ManifestId};
use parking_lot::RwLock;

pub(crate) struct GcRoundCache {
    client: Client,
    groups: RwLock<HashMap<GroupId, GarbageRounds>>,
}

impl GcRoundCache {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, groups: RwLock::default() }
    }

    pub(crate) fn cached_rounds(&self, group: GroupId) -> GarbageRounds {
        self.groups.read().get(&group).cloned().unwrap_or_default()
    }

    /// Queries a group's state, and which of `manifests` are deleted.
    pub(crate) async fn fetch_and_cache_state(
        &self,
        group: GroupId,
        manifests: Vec<ManifestId>,
    ) -> Result<GarbageState, ServiceError> {
        if self.client.level() < ClusterLevel::V6 {
            return Ok(GarbageState::default());
        }
        let state = self.client.read(group, garbage::State { manifests }).await?;
        // Not the maximum, because `cairn recover` can take a round back.
        self.groups.write().insert(group, state.rounds.clone());
        Ok(state)
    }
}
