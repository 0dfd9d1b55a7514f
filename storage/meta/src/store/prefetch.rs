//! Loads the rows of a command into the caches before it is proposed.

use std::sync::atomic::AtomicBool;

use cairn_storage_api::meta::{Command, CommandBatch, CommandEnvelope};

use super::GroupStore;
use crate::apply::CommandApplier;
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::stored::backup::LoadProgress;
use crate::view::StateView;

/// The log index of a prefetch. Like that of a new entry, it follows those of all stored versions.
const PREFETCH_LOG_INDEX: u64 = 1 << 56;
/// A sample has one of this many targets. If uncached targets are scattered at random, apply meets fewer than five of
/// them on average. It is prime, so that it rarely matches a period in the keys.
const SAMPLE_STRIDE: usize = 13;

impl GroupStore {
    /// Loads the rows that `batch` needs into the caches, by applying it to a view and discarding the result. Does not
    /// delay applies. Blocks on the database, until `cancelled` is set or a read fails.
    ///
    /// That takes as much CPU time as the apply, so a bulk delete skips it if a sample of its targets is cached.
    pub fn prefetch(&self, batch: &CommandBatch, cancelled: &AtomicBool) {
        let view = || self.view().with_cancellation(cancelled);
        // The sample must load nothing, or an interrupted prefetch would seem finished when it is repeated.
        if sample_bulk_delete(batch)
            .is_none_or(|sample| self.dry_run_batch_to_warm_cache(&view().memory_only(), &sample).is_err())
        {
            // The apply meets the same failure, and handles it.
            let _ = self.dry_run_batch_to_warm_cache(&view(), batch);
        }
    }

    fn dry_run_batch_to_warm_cache(&self, view: &StateView<'_>, batch: &CommandBatch) -> Result<(), MetaError> {
        // A partly loaded backup is inconsistent, and rejects commands anyway.
        if let None | Some(LoadProgress { is_finished: true, .. }) = view.load(&view.keys.load_progress_key())?
            && let Some(state) = view.load(&view.keys.group_state())?
        {
            CommandApplier::new(view.scratch_overlay(), view.keys, self.group, state)
                .apply_entry(PREFETCH_LOG_INDEX, batch)?;
        }
        Ok(())
    }
}

/// Reduces a bulk delete to evenly spaced targets. They include the last one, which a prefetch loads last.
///
/// Lifecycle deletes are not sampled: no client waits for them.
fn sample_bulk_delete(batch: &CommandBatch) -> Option<CommandBatch> {
    let [CommandEnvelope { operation, command, judged, author }] = batch.envelopes.as_slice() else { return None };
    let &Command::DeleteVersions { bucket, owner, ref targets, bypass } = command else { return None };
    let targets = targets.chunks(SAMPLE_STRIDE).filter_map(<[_]>::last).cloned().collect();
    let command = Command::DeleteVersions { bucket, owner, targets, bypass };
    let envelope = CommandEnvelope { operation: *operation, command, judged: judged.clone(), author: author.clone() };
    Some(CommandBatch { stamped_ms: batch.stamped_ms, envelopes: vec![envelope] })
}
