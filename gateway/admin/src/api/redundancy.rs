//! The settings that decide how data is protected: `failures`, `placement` and `redundancy`. A change after which the
//! data would not fit must be forced.

use cairn_gateway_admin_types::settings::{ClusterSettingsReport, LayoutChangeCost};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::{ClusterLevel, ClusterMap, ROOT_GROUP, StorageForm};
use futures::future::try_join_all;

use super::capacity::{self, storage_overhead};
use super::config;

#[derive(Debug, Clone, Copy)]
pub struct LayoutChangeMode {
    /// Only checks the change and estimates its cost.
    pub is_dry_run: bool,
    /// Makes the change even if the data would not fit.
    pub is_forced: bool,
}

/// A setting with its new value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LayoutSetting {
    Failures(u8),
    Placement { uses_ranges: bool },
    Redundancy(StorageForm),
}

/// The estimated cost of a change, in bytes on all disks together.
#[derive(Debug, PartialEq, Eq)]
struct MoveEstimate {
    moves_data: bool,
    moved_bytes: u64,
    bytes_before: u64,
    bytes_after: u64,
    /// The most additional space in use at any time.
    needed_free: u64,
}

/// Changes the setting `name`.
///
/// # Errors
/// `InvalidArgument` for a bad value, `OperationAborted` for one that this cluster cannot take, or the error of a Raft
/// group that does not respond.
pub async fn change_layout_setting(
    client: &Client,
    name: &str,
    value: &str,
    mode: LayoutChangeMode,
) -> Result<ClusterSettingsReport, S3Error> {
    let LayoutChangeMode { is_dry_run, is_forced } = mode;
    let aborted = |message: String| S3Error::with_message(Code::OperationAborted, message);
    let setting =
        parse_layout_setting(name, value).map_err(|message| S3Error::with_message(Code::InvalidArgument, message))?;
    client
        .level()
        .require(ClusterLevel::V3, &format!("The setting {name}"))
        .map_err(|error| aborted(format!("{error}.")))?;
    let pressure = config::read_gc_pressure(client).await?;
    for () in config::map_change_attempts() {
        let map = config::read_newest_map(client).await?;
        let new_map = map_with_setting(&map, setting).map_err(aborted)?;
        let object_bytes = sum_object_bytes(client, &map).await?;
        let spaces = capacity::load_disk_spaces(client, &map).await?;
        let is_unchanged = new_map == map;
        let starts_ranges = new_map.layout.uses_ranges() && !map.layout.uses_ranges();
        let moved_fraction = if starts_ranges { cairn_storage_balance::estimate_moved_fraction(&map) } else { 0.0 };
        let estimate = estimate_move_cost(&map, &new_map, object_bytes, moved_fraction);
        // A conversion can always be undone.
        let is_undo = map.layout.retiring.iter().any(|old| Some(old.scheme) == new_map.layout.scheme());
        if let Some(spaces) = spaces.as_ref().filter(|_| estimate.moves_data && !is_forced && !is_undo) {
            capacity::check_data_fits(
                client,
                spaces,
                &new_map,
                estimate_stored_bytes(&map, &new_map, spaces.chunk_bytes(), object_bytes),
            )?;
        }
        let free_bytes = spaces.map(|spaces| spaces.free_bytes_for_moves(&map));
        let current = if is_dry_run || is_unchanged {
            map
        } else {
            match client.submit(ROOT_GROUP, commands::ReplaceMap { expected: map.epoch, map: new_map }).await? {
                Ok(map) => {
                    tracing::info!(name, value, epoch = %map.epoch, "changed a cluster setting");
                    map
                }
                Err(Rejection::MapChanged) => continue,
                Err(rejection) => return Err(log_unexpected_rejection(rejection)),
            }
        };
        let change = LayoutChangeCost {
            applied: !is_dry_run && !is_unchanged,
            unchanged: is_unchanged,
            moves_data: estimate.moves_data,
            object_bytes,
            moved_bytes: estimate.moved_bytes,
            disk_bytes_before: estimate.bytes_before,
            disk_bytes_after: estimate.bytes_after,
            needed_free_bytes: estimate.needed_free,
            free_bytes,
        };
        return Ok(ClusterSettingsReport {
            change: Some(change),
            ..config::build_settings_report(client, &current, &pressure).await
        });
    }
    Err(aborted("The cluster map kept changing, so the setting was not changed. Try again.".to_owned()))
}

fn parse_layout_setting(name: &str, value: &str) -> Result<LayoutSetting, String> {
    match (name, value) {
        ("failures", "1") => Ok(LayoutSetting::Failures(1)),
        ("failures", "2") => Ok(LayoutSetting::Failures(2)),
        ("failures", _) => Err("The value of failures must be 1 or 2.".to_owned()),
        ("placement", "ranges" | "rendezvous") => Ok(LayoutSetting::Placement { uses_ranges: value == "ranges" }),
        ("placement", _) => Err("The value of placement must be ranges.".to_owned()),
        _ => value
            .parse()
            .map(LayoutSetting::Redundancy)
            .map_err(|error| format!("The redundancy is not valid: {error}.")),
    }
}

/// Returns the cluster map with the new setting, or a message that says why the cluster cannot take it.
fn map_with_setting(map: &ClusterMap, setting: LayoutSetting) -> Result<ClusterMap, String> {
    let layout = &map.layout;
    match setting {
        LayoutSetting::Failures(failures) => {
            check_parity(
                failures,
                layout.redundancy,
                "Choose another scheme with `cairn config set redundancy` first.",
            )?;
            let mut new_map = map.clone();
            new_map.layout.failures = failures;
            if let Some(scheme) = layout.scheme().filter(|_| failures > layout.failures) {
                let to_message = |reason| format!("With {failures} failures, {reason}.");
                cairn_storage_balance::check_scheme_fits(&new_map, scheme).map_err(to_message)?;
            }
            Ok(new_map)
        }
        LayoutSetting::Placement { uses_ranges } if uses_ranges == layout.uses_ranges() => Ok(map.clone()),
        LayoutSetting::Placement { uses_ranges: true } => Ok(cairn_storage_balance::with_range_placement(map)),
        LayoutSetting::Placement { uses_ranges: false } => {
            Err("This cluster places chunks by ranges, and there is no way back to rendezvous hashing.".to_owned())
        }
        LayoutSetting::Redundancy(form) if form == layout.redundancy => Ok(map.clone()),
        LayoutSetting::Redundancy(form) => {
            check_parity(layout.failures, form, "Choose another scheme, or run `cairn config set failures 1` first.")?;
            cairn_storage_balance::with_redundancy(map, form).map_err(|refusal| refusal.0)
        }
    }
}

fn check_parity(failures: u8, form: StorageForm, advice: &str) -> Result<(), String> {
    match form {
        StorageForm::Shards(scheme) if scheme.parity_shards() < usize::from(failures) => Err(format!(
            "Surviving {failures} failures needs {failures} parity shards, but {scheme} has only {}. {advice}",
            scheme.parity_shards()
        )),
        _ => Ok(()),
    }
}

/// Estimates the cost of going from `map` to `new_map`. `moved_fraction` is the fraction of the copies that get another disk.
fn estimate_move_cost(map: &ClusterMap, new_map: &ClusterMap, object_bytes: u64, moved_fraction: f64) -> MoveEstimate {
    let on_disks =
        |map: &ClusterMap| (object_bytes as f64 * storage_overhead(map, map.layout.form_for(u32::MAX))) as u64;
    let bytes_before = on_disks(map);
    let bytes_after = on_disks(new_map);
    if map.layout.scheme() != new_map.layout.scheme() {
        // Each chunk's old form is released as soon as its new one is complete.
        return MoveEstimate {
            moves_data: true,
            moved_bytes: bytes_after,
            bytes_before,
            bytes_after,
            needed_free: bytes_after.saturating_sub(bytes_before),
        };
    }
    // A range's old disk keeps its copies until the new one has them all.
    let moved_bytes = (bytes_before as f64 * moved_fraction) as u64;
    MoveEstimate {
        moves_data: map.layout.uses_ranges() != new_map.layout.uses_ranges(),
        moved_bytes,
        bytes_before,
        bytes_after,
        needed_free: moved_bytes,
    }
}

async fn sum_object_bytes(client: &Client, map: &ClusterMap) -> Result<u64, S3Error> {
    let statistics =
        try_join_all(map.metadata_groups().map(|group| client.read(group, queries::Statistics {}))).await?;
    Ok(statistics.iter().map(|statistics| statistics.object_bytes).fold(0, u64::saturating_add))
}

/// Estimates what the `stored` bytes of pieces take under `new_map`. They may be in any form of `map`, and the size of the
/// objects shows roughly which: deduplication makes that size too large, and history too small.
fn estimate_stored_bytes(map: &ClusterMap, new_map: &ClusterMap, stored: u64, object_bytes: u64) -> u64 {
    let forms = map.layout.tables().map(|(form, _)| form).chain([StorageForm::Copies]);
    let distinct: Vec<f64> = forms.map(|form| stored as f64 / storage_overhead(map, form)).collect();
    let [min_bytes, max_bytes] = [f64::min, f64::max].map(|pick| distinct.iter().copied().reduce(pick).unwrap_or(0.0));
    ((object_bytes as f64).max(min_bytes).min(max_bytes) * storage_overhead(new_map, new_map.layout.form_for(u32::MAX)))
        as u64
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::DataLayout;

    use super::*;
    use cairn_storage_testing::fixtures::erasure_coded_map;

    fn map_with_parsed_setting(map: &ClusterMap, name: &str, value: &str) -> Result<ClusterMap, String> {
        map_with_setting(map, parse_layout_setting(name, value)?)
    }

    #[test]
    fn invalid_values_are_refused_with_the_valid_ones() {
        for (name, value, hint) in
            [("failures", "3", "1 or 2"), ("placement", "", "ranges"), ("redundancy", "4", "such as `4+2`")]
        {
            assert!(parse_layout_setting(name, value).unwrap_err().contains(hint), "{name}");
        }
    }

    #[test]
    fn two_failures_need_two_parity_shards_whichever_is_set_first() {
        let two = map_with_parsed_setting(&erasure_coded_map(), "failures", "2").unwrap();
        assert_eq!(two.layout.failures, 2);
        assert!(map_with_parsed_setting(&two, "redundancy", "4+1").unwrap_err().contains("4+1 has only 1"));
        let mut weak = erasure_coded_map();
        weak.layout.redundancy = "4+1".parse().unwrap();
        assert!(map_with_parsed_setting(&weak, "failures", "2").unwrap_err().contains("4+1 has only 1"));
    }

    #[test]
    fn two_failures_are_refused_if_two_nodes_could_destroy_a_stripe() {
        for (nodes, fits) in [(5, false), (6, true)] {
            let mut map = erasure_coded_map();
            map.disks.iter_mut().zip(0..).for_each(|(disk, number)| disk.node.0 = number % nodes);
            let result = map_with_parsed_setting(&map, "failures", "2");
            assert_eq!(result.err().map(|reason| reason.contains("cannot hold 4+2")), (!fits).then_some(true));
        }
    }

    #[test]
    fn the_current_value_changes_nothing_and_ranges_are_permanent() {
        let coded = erasure_coded_map();
        let old = ClusterMap { layout: DataLayout::default(), ..erasure_coded_map() };
        for (map, values) in [(&coded, ["ranges", "4+2"]), (&old, ["rendezvous", "copies"])] {
            for (name, value) in ["placement", "redundancy"].into_iter().zip(values) {
                assert_eq!(map_with_parsed_setting(map, name, value).as_ref(), Ok(map));
            }
        }
        assert!(map_with_parsed_setting(&coded, "placement", "rendezvous").unwrap_err().contains("no way back"));
    }

    #[test]
    fn the_estimate_needs_free_space_only_for_growth_or_for_moving_ranges() {
        let coded = erasure_coded_map();
        let mut copies = erasure_coded_map();
        copies.layout.shards = None;
        let old = ClusterMap { layout: DataLayout::default(), ..erasure_coded_map() };
        let moving = |moved_bytes, bytes_before, bytes_after, needed_free| MoveEstimate {
            moves_data: true,
            moved_bytes,
            bytes_before,
            bytes_after,
            needed_free,
        };
        assert_eq!(estimate_move_cost(&copies, &coded, 100, 0.0), moving(150, 300, 150, 0));
        assert_eq!(estimate_move_cost(&coded, &copies, 100, 0.0), moving(300, 150, 300, 150));
        assert_eq!(estimate_move_cost(&old, &copies, 100, 0.5), moving(150, 300, 300, 150));
        assert!(!estimate_move_cost(&coded, &coded, 100, 0.0).moves_data);
    }
}
