//! The follower's side of a pipeline: puts appends back in order.

use std::io;
use std::time::Duration;

use super::flow::{PipelinedAppendBudget, wait_for_log};
use crate::group::message::{AppendReplyV1, AppendV1};
use crate::group::replica::Replica;

/// How long an append waits for those that it has overtaken.
const REORDER_TIMEOUT: Duration = Duration::from_secs(1);

impl Replica {
    /// Handles an append once the entries before it have arrived, durable or not. If they are late or the budget is used
    /// up, the reply is a conflict, after which the leader sends the entries again.
    pub(crate) async fn append_in_order(
        &self,
        append: AppendV1,
        budget: &PipelinedAppendBudget,
    ) -> io::Result<AppendReplyV1> {
        let Some(_memory) = budget.try_reserve(append.entries_len()) else { return Ok(AppendReplyV1::Conflict) };
        let previous = append.prev_log_id();
        if self.log.last_log_id() < previous {
            let arrived = wait_for_log(self.raft.data_metrics(), |last| last >= previous);
            // openraft checks for a gap either way.
            let _ = tokio::time::timeout(REORDER_TIMEOUT, arrived).await;
        }
        Ok(self.handle_append(append.into_request()?).await?.into())
    }
}

#[cfg(test)]
#[path = "receive_test.rs"]
mod tests;
