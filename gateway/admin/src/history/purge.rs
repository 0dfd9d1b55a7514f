//! Removes the past states of a key from all snapshots and from the window: `{"removed", "done"}` for this step.

use cairn_gateway_core::gate::history::{self, Action};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{S3Error, unexpected};
use cairn_storage_api::meta::Outcome;
use cairn_storage_api::meta::history::HistoryCommand;
use serde::Deserialize;
use serde_json::{Value, json};

use super::input::{self, invalid};
use super::step::{Deadline, rejected, send};

/// The most past states that one command removes.
const STATES_PER_COMMAND: u32 = 1_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Purge {
    key: String,
}

pub async fn step(gateway: &Gateway, mut request: Request) -> Result<Value, S3Error> {
    let access = history::admit(gateway, &request, Action::Purge).await?;
    let Purge { key } = input::body(gateway, &mut request, r#"{"key"}"#).await?;
    request.trail.place(&request.bucket, &key);
    input::check_key("key", &key)?;
    if key.is_empty() {
        return Err(invalid("`key` must not be empty."));
    }
    history::admit_to_purge(&access, &key).await?;
    let (deadline, mut removed) = (Deadline::start(), 0_u64);
    loop {
        let command = |bucket| HistoryCommand::Purge { bucket, key: key.clone(), limit: STATES_PER_COMMAND };
        let outcome = send(&access, command).await?.map_err(|rejection| rejected("Purge", rejection))?;
        let Outcome::Progress { taken, more } = outcome else { return Err(unexpected("Purge")) };
        removed = removed.saturating_add(taken.into());
        if !more || deadline.has_passed() {
            return Ok(json!({ "removed": removed, "done": !more }));
        }
    }
}
