//! Removes the past states of a key from all snapshots and from the window.

use cairn_gateway_admin_types::history::{PurgeKeyRequest, PurgeStep};
use cairn_gateway_core::gate::history::{self, HistoryAction};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{S3Error, invalid_argument};
use cairn_storage_api::meta::commands;
use cairn_storage_api::meta::commands::StepProgress;

use super::input;
use super::step::{StepDeadline, history_rejection_to_s3, submit_history_command};

/// The most past states that one command removes.
const STATES_PER_COMMAND: u32 = 1_000;

pub async fn run_purge_step(gateway: &Gateway, mut request: GatewayRequest) -> Result<PurgeStep, S3Error> {
    let access = history::authorize_history_action(gateway, &request, HistoryAction::Purge).await?;
    let PurgeKeyRequest { key } = input::read_json_body(gateway, &mut request, r#"{"key"}"#).await?;
    request.trail.record_bucket_and_key(&request.bucket, &key);
    input::check_key_len("key", &key)?;
    if key.is_empty() {
        return Err(invalid_argument("`key` must not be empty."));
    }
    history::check_key_deletion_not_denied(&access, &key).await?;
    let deadline = StepDeadline::start();
    let mut removed = 0_u64;
    loop {
        let command = |bucket| commands::Purge { bucket, key: key.clone(), limit: STATES_PER_COMMAND };
        let StepProgress { taken: step_removed, more } =
            submit_history_command(&access, command).await?.map_err(history_rejection_to_s3)?;
        removed = removed.saturating_add(step_removed.into());
        if !more || deadline.has_passed() {
            return Ok(PurgeStep { removed, done: !more });
        }
    }
}
