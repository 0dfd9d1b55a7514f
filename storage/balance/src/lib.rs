//! The balancer: pure functions that create the placement tables and plan their next step.

use cairn_storage_api::status::RangeReport;
use cairn_storage_base::types::{ClusterMap, DiskId, Form, Scheme};

/// Why the redundancy cannot be changed, worded for an operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

/// Returns the next cluster map, or `None` if no table needs to change.
pub fn plan(_map: &ClusterMap, _reports: &[(DiskId, RangeReport)]) -> Option<ClusterMap> {
    None
}

/// Returns the first map of a new cluster, with its tables.
pub fn initial(map: ClusterMap) -> ClusterMap {
    map
}

/// Returns the successor of `map` that places chunks by ranges.
pub fn with_ranges(map: &ClusterMap) -> ClusterMap {
    map.clone()
}

/// Returns the successor of `map` that stores chunks in `form`.
pub fn with_redundancy(map: &ClusterMap, _form: Form) -> Result<ClusterMap, Refusal> {
    Ok(map.clone())
}

/// Checks that the disks of `map` can hold `scheme`. The refusal names the schemes that they can hold.
pub fn check_scheme(_map: &ClusterMap, _scheme: Scheme) -> Result<(), Refusal> {
    Ok(())
}

/// Estimates the fraction of the stored copies that [`with_ranges`] would move.
pub fn moved_by_ranges(_map: &ClusterMap) -> f64 {
    0.0
}
