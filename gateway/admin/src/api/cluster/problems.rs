//! Adds diagnosed problems to the cluster status: `problems`, each disk's `path` and `reason` for being down, and their
//! effect on `health`.

use cairn_storage_api::cluster::diagnosis::{Facts, Problem};
use serde_json::{Value, json};

/// Adds the problems found in `facts` to `status`, and lowers its `health` accordingly. `own` is a problem of this
/// gateway itself, which makes the status `unavailable`.
pub(super) fn add(status: &mut Value, facts: &Facts<'_>, own: Option<Problem>) {
    for disk in status["disks"].as_array_mut().into_iter().flatten() {
        let id = disk["id"].as_str().and_then(|id| id.parse().ok());
        disk["path"] = json!(id.and_then(|id| facts.report(id)).map(|report| &report.path));
        disk["reason"] = json!(id.and_then(|id| facts.down_reason(id)));
    }
    let is_locked_out = own.is_some();
    let problems: Vec<Problem> = own.into_iter().chain(facts.problems()).collect();
    let is_full = problems.iter().any(|problem| problem.kind == "disk-full");
    if is_locked_out || facts.reports.iter().any(|report| report.conflict.is_some()) {
        status["health"] = "unavailable".into();
    } else if status["health"] == "healthy" && (is_full || facts.has_pending_changes()) {
        status["health"] = "degraded".into();
    }
    status["problems"] = json!(problems);
}
