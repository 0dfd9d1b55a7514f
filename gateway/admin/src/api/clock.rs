//! Shows the time that each Raft group uses for expiry, or resets it to the leader's clock.

use std::time::Duration;

use cairn_gateway_admin_types::settings::{ClockReport, GroupClockReport};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::now_ms;

/// How long to wait for each Raft group to reset and report its clock.
const GROUP_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn report_or_reset_clocks(client: &Client, reset: bool) -> ClockReport {
    let map = client.map();
    let clocks = map.groups.iter().map(|group| async move {
        let request = async {
            if reset {
                // A group whose reset failed reports no time, so that the caller sees the failure.
                let log = |error: String| tracing::warn!(group = %group.id, error, "failed to reset a group's clock");
                let result = client.submit(group.id, Command::ResetClock).await;
                result.map_err(|error| log(error.to_string())).ok()?.map_err(|error| log(error.to_string())).ok()?;
                tracing::warn!(group = %group.id, "reset the clock of a group");
            }
            client.read(group.id, queries::Clock {}).await.ok().map(|(time_ms, _)| time_ms)
        };
        let time = tokio::time::timeout(GROUP_TIMEOUT, request).await.ok().flatten();
        let ahead_ms = |time: u64| i64::try_from(i128::from(time) - i128::from(now_ms())).unwrap_or(i64::MAX);
        GroupClockReport { group: group.id.0, time: time.map(format_iso_8601), ahead_ms: time.map(ahead_ms) }
    });
    ClockReport { groups: futures::future::join_all(clocks).await }
}
