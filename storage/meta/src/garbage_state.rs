//! The query for a group's state of early garbage collection.

use cairn_storage_api::meta::garbage::{GarbageState, MAX_MANIFESTS};
use cairn_storage_api::meta::query::Answer;
use cairn_storage_base::types::ManifestId;

use crate::error::MetaError;
use crate::overlay::Read;
use crate::stored::backup::Holds;
use crate::stored::{GroupState, ManifestHeader};
use crate::view::View;

/// Evaluates `GarbageQuery::State`.
pub(crate) fn evaluate(view: &View<'_>, manifests: &[ManifestId]) -> Result<Answer, MetaError> {
    if manifests.len() > MAX_MANIFESTS {
        return Ok(Answer::Invalid);
    }
    let state = view.load::<GroupState>(&view.keys.state())?.unwrap_or_default();
    let Holds(backups) = view.load(&view.keys.backup_holds())?.unwrap_or_default();
    let mut deleted = Vec::new();
    for id in manifests {
        if view.load::<ManifestHeader>(&view.keys.manifest(*id))?.is_some_and(|header| header.holders == 0) {
            deleted.push(*id);
        }
    }
    Ok(Answer::Garbage(Box::new(GarbageState {
        rounds: view.load(&view.keys.rounds())?.unwrap_or_default(),
        deleted_manifests: state.statistics.garbage_manifests,
        is_held_for_backup: backups.iter().any(|hold| hold.until_ms > state.time_ms),
        deleted,
    })))
}
