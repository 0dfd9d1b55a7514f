//! This process's knowledge of each group's [rounds](cairn_storage_api::meta::garbage) of early garbage collection. It may
//! be stale: a commit with an old round is rejected, and then repeated.

use std::collections::HashMap;

use cairn_storage_api::client::{Client, ServiceError};
use cairn_storage_api::meta::garbage::{self, GarbageState, Rounds};
use cairn_storage_base::types::{GroupId, Level, ManifestId};
use parking_lot::RwLock;

pub(crate) struct KnownRounds {
    client: Client,
    groups: RwLock<HashMap<GroupId, Rounds>>,
}

impl KnownRounds {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, groups: RwLock::default() }
    }

    pub(crate) fn of(&self, group: GroupId) -> Rounds {
        self.groups.read().get(&group).cloned().unwrap_or_default()
    }

    /// Queries a group's state, and which of `manifests` are deleted.
    pub(crate) async fn fetch(&self, group: GroupId, manifests: Vec<ManifestId>) -> Result<GarbageState, ServiceError> {
        if self.client.level() < Level::V6 {
            return Ok(GarbageState::default());
        }
        let state = self.client.read(group, garbage::State { manifests }).await?;
        // Not the maximum, because `cairn recover` can take a round back.
        self.groups.write().insert(group, state.rounds.clone());
        Ok(state)
    }
}
