//! Exactly-once commands. A command's result is stored, to serve retries, for ten minutes after its operation was
//! issued, and older operations are rejected, so expired results are safe to delete. If the time is set back,
//! operations whose results may have been deleted are still rejected.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_base::types::OperationId;

use super::CommandApplier;
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::stored::StoredResult;

/// How long a command's result is kept to serve retries, in milliseconds after the operation was issued.
const RESULT_RETENTION_MS: u64 = 10 * 60 * 1000;

/// Stored command results expire a minute at a time, with one range deletion instead of a tombstone each.
const EXPIRY_STEP_MS: u64 = 60 * 1000;

impl CommandApplier<'_> {
    /// Returns the stored result of an operation that was already applied, or a rejection if the operation is so old
    /// that its result may have been deleted.
    pub(super) fn stored_result_or_too_old(
        &self,
        operation: OperationId,
    ) -> Result<Option<Result<CommandOutcome, Rejection>>, MetaError> {
        let oldest = self.state.time_ms.saturating_sub(RESULT_RETENTION_MS).max(self.state.results_purged_ms);
        if operation.issued_ms < oldest {
            return Ok(Some(Err(Rejection::OperationTooOld)));
        }
        let stored = self.overlay.load::<StoredResult>(&self.keys.operation_result(operation))?.map(|stored| stored.0);
        Ok(stored.map(|result| match result {
            Ok(CommandOutcome::VersionV1(record)) => Ok(CommandOutcome::Version(Box::new((*record).into()))),
            Ok(CommandOutcome::VersionV2(record)) => Ok(CommandOutcome::Version(Box::new((*record).into()))),
            result => result,
        }))
    }

    /// Stores the result for retries of the operation, and returns it.
    pub(super) fn store_result(
        &mut self,
        operation: OperationId,
        result: Result<CommandOutcome, Rejection>,
    ) -> Result<Result<CommandOutcome, Rejection>, MetaError> {
        self.state.newest_issued_ms = self.state.newest_issued_ms.max(operation.issued_ms);
        let stored = StoredResult(result);
        self.overlay.put(self.keys.operation_result(operation), &stored)?;
        Ok(stored.0)
    }

    /// Deletes expired command results, a whole minute at a time. Keeps the results of operations that are newer than
    /// any seen ten minutes ago, in case the clock has jumped.
    pub(super) fn delete_expired_results(&mut self) {
        let cutoff_ms = self.state.time_ms.saturating_sub(RESULT_RETENTION_MS);
        let safe_cutoff_ms = self.state.issued_ms[0].saturating_add(1);
        let to = (cutoff_ms - cutoff_ms % EXPIRY_STEP_MS).min(safe_cutoff_ms);
        let from = self.state.operations_from_ms;
        if to > from {
            self.overlay.delete_range(self.keys.operation_results(from, to));
            self.state.operations_from_ms = to;
            self.state.results_purged_ms = self.state.results_purged_ms.max(to);
        }
    }
}

#[cfg(test)]
#[path = "operations_test.rs"]
mod tests;
