//! Removes the past states of a key from all snapshots and from the window.

use cairn_gateway_admin_types::history::{Purge, PurgeStep};
use cairn_gateway_core::gate::history::{self, Action};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{S3Error, invalid_argument};
use cairn_storage_api::meta::commands;
use cairn_storage_api::meta::commands::Progress;

use super::input;
use super::step::{Deadline, rejected, send};

/// The most past states that one command removes.
const STATES_PER_COMMAND: u32 = 1_000;

pub async fn step(gateway: &Gateway, mut request: Request) -> Result<PurgeStep, S3Error> {
    let access = history::admit(gateway, &request, Action::Purge).await?;
    let Purge { key } = input::body(gateway, &mut request, r#"{"key"}"#).await?;
    request.trail.place(&request.bucket, &key);
    input::check_key("key", &key)?;
    if key.is_empty() {
        return Err(invalid_argument("`key` must not be empty."));
    }
    history::admit_to_purge(&access, &key).await?;
    let (deadline, mut removed) = (Deadline::start(), 0_u64);
    loop {
        let command = |bucket| commands::Purge { bucket, key: key.clone(), limit: STATES_PER_COMMAND };
        let Progress { taken, more } = send(&access, command).await?.map_err(rejected)?;
        removed = removed.saturating_add(taken.into());
        if !more || deadline.has_passed() {
            return Ok(PurgeStep { removed, done: !more });
        }
    }
}
