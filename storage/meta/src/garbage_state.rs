//! The query for a group's state of early garbage collection.

use cairn_storage_api::meta::garbage::{GarbageState, MAX_MANIFESTS_PER_REQUEST};
use cairn_storage_api::meta::query::QueryResponse;
use cairn_storage_base::types::ManifestId;

use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::stored::backup::BackupHolds;
use crate::stored::{GroupState, ManifestHeader};
use crate::view::StateView;

/// Evaluates `GarbageQuery::State`.
pub(crate) fn query_garbage_state(view: &StateView<'_>, manifests: &[ManifestId]) -> Result<QueryResponse, MetaError> {
    if manifests.len() > MAX_MANIFESTS_PER_REQUEST {
        return Ok(QueryResponse::Invalid);
    }
    let state = view.load::<GroupState>(&view.keys.group_state())?.unwrap_or_default();
    let BackupHolds(backups) = view.load(&view.keys.backup_holds())?.unwrap_or_default();
    let mut deleted = Vec::new();
    for id in manifests {
        if view.load::<ManifestHeader>(&view.keys.manifest_header_key(*id))?.is_some_and(|header| header.holders == 0) {
            deleted.push(*id);
        }
    }
    Ok(QueryResponse::Garbage(Box::new(GarbageState {
        rounds: view.load(&view.keys.garbage_rounds())?.unwrap_or_default(),
        deleted_manifests: state.statistics.garbage_manifests,
        is_held_for_backup: backups.iter().any(|hold| hold.until_ms > state.time_ms),
        deleted,
    })))
}
