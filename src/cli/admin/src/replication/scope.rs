//! Selects replicated buckets and their destinations.

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::backup::ReplicationReport;
use cairn_gateway_admin_types::routes;

/// How often the state is requested while some metadata group does not respond.
const MAX_STATE_ATTEMPTS: usize = 5;

#[derive(Debug, Clone, Default)]
pub struct ReplicationScope {
    /// Empty for all buckets that have rules.
    pub buckets: Vec<String>,
    pub target: Option<String>,
    /// Selects only the destinations that have their source's name.
    pub same_name: bool,
}

impl ReplicationScope {
    /// Returns the state of replication, with only the selected queues.
    ///
    /// # Errors
    /// A metadata group does not respond, or a named bucket has no rule.
    pub async fn fetch_state(&self, endpoint: &AdminEndpoint) -> Result<ReplicationReport> {
        let mut state = endpoint.call(routes::replication()).await?;
        for _ in 1..MAX_STATE_ATTEMPTS {
            if !state.complete {
                state = endpoint.call(routes::replication()).await?;
            }
        }
        ensure!(state.complete, "some metadata groups do not respond; see `cairn status`");
        if let Some(name) = &self.target {
            let is_known = state.targets.iter().any(|entry| entry.name == *name)
                || state.buckets.iter().any(|entry| entry.target == *name);
            ensure!(is_known, "there is no target {name} in --replication-target, and no rule names it");
        }
        state.buckets.retain(|queue| {
            let is_named = self.buckets.is_empty() || self.buckets.contains(&queue.bucket);
            is_named
                && (!self.same_name || queue.destination == queue.bucket)
                && self.target.as_ref().is_none_or(|target| *target == queue.target)
        });
        for bucket in &self.buckets {
            let has_rules = state.buckets.iter().any(|queue| queue.bucket == *bucket);
            ensure!(has_rules, "the bucket {bucket} does not exist or has no replication rule{}", self.target_clause());
        }
        Ok(state)
    }

    pub(super) fn target_clause(&self) -> String {
        self.target.as_ref().map(|target| format!(" for the target {target}")).unwrap_or_default()
    }
}
