//! Cluster-wide settings. `GET /_cairn/admin/v1/config` returns `{"gc_grace_ms", "gc_pressure_percent",
//! "gc_pressure_grace_ms", "out_after_ms"}`. `POST .../config/gc-grace`, `.../gc-pressure-grace` and `.../out-after`
//! with `?ms=N`, and `.../gc-pressure` with `?percent=N` or `?percent=off`, change one setting and return the same JSON
//! as `GET`. That JSON also has `"failures"`, `"placement"` and `"redundancy"`, which the `redundancy` module changes.

use std::time::Duration;

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{Code, S3Error, unexpected};
use cairn_storage_api::meta::{Answer, Command, Outcome, Query, Rejection, RootCommand};
use cairn_storage_base::types::{ClusterMap, DataLayout, Grace, Pressure, PressureChange};
use serde_json::{Value, json};

/// The maximum number of attempts to change the cluster map when concurrent changes conflict.
pub const ATTEMPTS: usize = 5;
/// Timeout for sending a changed grace time (how soon deleted data is collected) to a Raft group. After a timeout, the
/// group's leader applies the setting later.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The valid range of durations, in milliseconds: one second to ten years.
const BOUNDS_MS: std::ops::RangeInclusive<u64> = 1000..=3_652 * 24 * 60 * 60 * 1000;

pub async fn show(gateway: &Gateway, pass: Pass) -> Result<Value, S3Error> {
    Ok(render(&newest(gateway, pass).await?, &pressure(gateway, pass).await?))
}

pub async fn set(gateway: &Gateway, pass: Pass, name: &str, value: Option<&str>) -> Result<Value, S3Error> {
    if name == "gc-pressure" {
        let rule = "The value of gc-pressure must be from 0% to 100%, or off.";
        let percent = (value != Some("off")).then(|| value.unwrap_or_default().parse()).transpose();
        let percent = percent.map_err(|_| S3Error::with(Code::InvalidArgument, rule))?;
        return change_pressure(gateway, pass, PressureChange::Percent(percent), rule).await;
    }
    if !matches!(name, "gc-grace" | "gc-pressure-grace" | "out-after") {
        let message = "There is no such setting; choose failures, gc-grace, gc-pressure, gc-pressure-grace, out-after, \
                       placement or redundancy.";
        return Err(S3Error::with(Code::InvalidArgument, message));
    }
    let ms: Option<u64> = value.and_then(|value| value.parse().ok()).filter(|ms| BOUNDS_MS.contains(ms));
    let ms =
        ms.ok_or_else(|| S3Error::with(Code::InvalidArgument, "The duration must be from a second to ten years."))?;
    if name == "gc-pressure-grace" {
        let rule = "The duration must be at least an hour, to protect uploads and downloads in progress.";
        return change_pressure(gateway, pass, PressureChange::GraceMs(ms), rule).await;
    }
    for _ in 0..ATTEMPTS {
        let mut map = newest(gateway, pass).await?;
        let expected = map.epoch;
        match name {
            "gc-grace" => map.settings.gc_grace_ms = Some(ms),
            _ => map.settings.out_after_ms = Some(ms),
        }
        match gateway.root_command(pass, RootCommand::ReplaceMap { expected, map }).await? {
            Ok(Outcome::Map(map)) => {
                tracing::info!(name, ms, epoch = %map.epoch, "changed a cluster setting");
                let pressure = pressure(gateway, pass).await?;
                notify_groups(gateway, pass, &map, Grace::of(&map.settings, &pressure)).await;
                return Ok(render(&map, &pressure));
            }
            Err(Rejection::MapChanged) => {}
            _ => return Err(unexpected("ReplaceMap")),
        }
    }
    Err(Code::OperationAborted.into())
}

/// Changes a setting that makes garbage collection run sooner when disks are nearly full. `rule` is the error message
/// if the root group rejects the value.
async fn change_pressure(
    gateway: &Gateway,
    pass: Pass,
    change: PressureChange,
    rule: &'static str,
) -> Result<Value, S3Error> {
    let summary = match &change {
        PressureChange::Percent(Some(percent)) => format!("gc-pressure {percent}%"),
        PressureChange::Percent(None) => "gc-pressure off".to_owned(),
        PressureChange::GraceMs(ms) => format!("gc-pressure-grace {ms} ms"),
        PressureChange::Active(is_active) => format!("pressure active: {is_active}"),
    };
    match gateway.root_command(pass, RootCommand::ChangePressure(change)).await? {
        Ok(_) => tracing::info!(change = summary, "changed a cluster setting"),
        Err(Rejection::Invalid) => return Err(S3Error::with(Code::InvalidArgument, rule)),
        Err(_) => return Err(unexpected("ChangePressure")),
    }
    show(gateway, pass).await
}

pub async fn pressure(gateway: &Gateway, pass: Pass) -> Result<Pressure, S3Error> {
    match gateway.root_query(pass, Query::Pressure).await? {
        Answer::Pressure(pressure) => Ok(pressure),
        _ => Err(unexpected("Pressure")),
    }
}

pub async fn newest(gateway: &Gateway, pass: Pass) -> Result<ClusterMap, S3Error> {
    match gateway.root_query(pass, Query::Map).await? {
        Answer::Map(Some(map)) => Ok(*map),
        _ => Err(unexpected("Map")),
    }
}

/// Sends the new grace time of garbage collection to all metadata groups now, instead of waiting for each group's
/// leader to apply it.
async fn notify_groups(gateway: &Gateway, pass: Pass, map: &ClusterMap, grace: Grace) {
    let grace_ms = grace.chunks_ms();
    let sent = map.metadata_groups().map(|group| async move {
        let sent = gateway.client(pass).command(group, Command::SetGrace { grace_ms });
        if !matches!(tokio::time::timeout(GROUP_TIMEOUT, sent).await, Ok(Ok(Ok(_)))) {
            tracing::warn!(%group, "failed to send the new grace period to a group; its leader will apply it later");
        }
    });
    futures::future::join_all(sent).await;
}

/// Returns the value of the setting `placement`.
pub fn placement_name(layout: &DataLayout) -> &'static str {
    if layout.uses_ranges() { "ranges" } else { "rendezvous" }
}

pub fn render(map: &ClusterMap, pressure: &Pressure) -> Value {
    json!({
        "failures": map.layout.failures,
        "placement": placement_name(&map.layout),
        "redundancy": map.layout.redundancy.to_string(),
        "gc_grace_ms": map.settings.gc_grace_ms(),
        "gc_pressure_percent": pressure.percent,
        "gc_pressure_grace_ms": pressure.grace_ms,
        "out_after_ms": map.settings.out_after_ms(),
    })
}
