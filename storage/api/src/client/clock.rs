//! Checks this process's clock against the cluster's.

use cairn_storage_base::types::{EARLIEST_SET_CLOCK_MS, ROOT_GROUP, now_ms};

use super::Client;
use crate::cluster::diagnosis::ClusterProblem;
use crate::meta::queries;

impl Client {
    /// Returns a problem if this machine's clock has not been set, while the cluster's has. The groups follow any other
    /// clock, but reject this one's commands as too old. Sends no query if the clock is set.
    pub async fn detect_unset_clock(&self) -> Option<ClusterProblem> {
        if now_ms() >= EARLIEST_SET_CLOCK_MS {
            return None;
        }
        let (cluster_ms, _) = self.read(ROOT_GROUP, queries::Clock {}).await.ok()?;
        (cluster_ms >= EARLIEST_SET_CLOCK_MS).then(|| {
            ClusterProblem::new(
                "clock-unset",
                "This machine's clock is years behind the stored data, so writes and signed requests fail.",
                "Set the clock, and keep it synchronized. No restart is needed.",
            )
        })
    }
}
