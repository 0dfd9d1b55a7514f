//! `cairn config set failures|placement|redundancy`.

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{needs_confirmation, require_typed_yes};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::{errln, outln};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::settings::{ClusterSettingsReport, LayoutChangeCost};
use clap::Args;

/// The settings that decide how data is protected.
pub(crate) const SETTINGS: [&str; 3] = ["failures", "placement", "redundancy"];

/// Flags for a change of a setting that may move data.
#[derive(Debug, Clone, Copy, Args)]
pub struct ConfigChangeFlags {
    /// Check a change of `failures`, `placement` or `redundancy` and show how much would move, without making it.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation before data is moved or history is discarded.
    #[arg(long)]
    pub yes: bool,
    /// Change `placement` or `redundancy` even if the data would not fit afterwards.
    #[arg(long)]
    pub force: bool,
}

/// Changes one of [`SETTINGS`], after printing the estimated cost. Returns the cluster's settings.
pub(crate) async fn preview_then_set_unless_dry_run(
    endpoint: &AdminEndpoint,
    name: &str,
    value: &str,
    confirmation: ConfigChangeFlags,
) -> Result<ClusterSettingsReport> {
    let current = endpoint.call(routes::config()).await?;
    ensure!(
        current.redundancy.is_some(),
        "the server's release has no setting {name}: upgrade every node and gateway, then run `cairn upgrade finish`"
    );
    let call = || routes::set_config(name).with_query("value", value).with_flag("force", confirmation.force);
    let preview = endpoint.call(call().with_flag("dry-run", true)).await?;
    let change = preview.change.as_ref().context("the server sent no estimate; nothing was changed")?;
    let report = |line: &str| if endpoint.json { errln!("{line}") } else { outln!("{line}") };
    report(&describe_estimate(change, preview.placement.as_deref(), name, value));
    if confirmation.dry_run {
        report("This was a dry run; nothing was changed.");
        return Ok(preview);
    }
    if change.moves_data && needs_confirmation(confirmation.yes) {
        require_typed_yes("")?;
    }
    let config = endpoint.call(call()).await?;
    if config.change.as_ref().is_some_and(|change| change.applied) {
        report("Changed. Run `cairn status` to follow progress and see which failures the cluster survives.");
    }
    Ok(config)
}

/// Describes the change that a dry run has estimated.
fn describe_estimate(change: &LayoutChangeCost, placement: Option<&str>, name: &str, value: &str) -> String {
    if change.unchanged {
        return format!("The setting {name} is already {value}.");
    }
    if !change.moves_data {
        return "This change converts and moves no chunks.".to_owned();
    }

    let mut lines = vec![format!(
        "The cluster stores {} of objects. Up to about {} will move between the disks, in the background.",
        ByteSize(change.object_bytes),
        ByteSize(change.moved_bytes),
    )];
    if name == "redundancy" {
        lines.push(format!(
            "As {value}, they take about {} on the disks instead of {}. Small chunks are still stored as copies.",
            ByteSize(change.disk_bytes_after),
            ByteSize(change.disk_bytes_before),
        ));
    }
    let needed = ByteSize(change.needed_free_bytes);
    let free = change.free_bytes.map(ByteSize);
    let available = free.map(|free| format!("; {free} is available for moving data")).unwrap_or_default();
    lines.push(match needed.as_u64() {
        0 => format!("This needs free space only for the chunks in transit{available}."),
        _ => format!("This needs up to {needed} of free space{available}."),
    });
    if free.is_some_and(|free| needed > free) {
        lines.push("Warning: the disks may fill up before the change is complete. Add disks first.".to_owned());
    }
    if placement == Some("rendezvous") {
        lines.push("Chunks will be placed by ranges. There is no way back to rendezvous hashing.".to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_estimate_warns_of_too_little_space_and_of_leaving_rendezvous_hashing() {
        let describe_for = |placement: &str, free: u64| {
            let change = LayoutChangeCost {
                moves_data: true,
                moved_bytes: 300,
                needed_free_bytes: 150,
                free_bytes: Some(free),
                ..LayoutChangeCost::default()
            };
            describe_estimate(&change, Some(placement), "redundancy", "copies")
        };
        let tight = describe_for("rendezvous", 149);
        let ample = describe_for("ranges", 150);
        assert!(ample.contains("300 B will move") && ample.contains("up to 150 B of free space"), "{ample}");
        for part in ["may fill up", "no way back"] {
            assert!(tight.contains(part) && !ample.contains(part), "{part}");
        }
    }
}
