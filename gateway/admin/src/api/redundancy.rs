//! The settings that decide how data is protected: `failures`, `placement` and `redundancy`. A change after which the
//! data would not fit must be forced.

use cairn_gateway_admin_types::settings::{Change, Config};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::{ClusterMap, Form, Level, ROOT_GROUP};
use futures::future::try_join_all;

use super::capacity::{self, overhead};
use super::config;

#[derive(Debug, Clone, Copy)]
pub struct Mode {
    /// Only checks the change and estimates its cost.
    pub is_dry_run: bool,
    /// Makes the change even if the data would not fit.
    pub is_forced: bool,
}

/// A setting with its new value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setting {
    Failures(u8),
    Placement { uses_ranges: bool },
    Redundancy(Form),
}

/// The estimated cost of a change, in bytes on all disks together.
#[derive(Debug, PartialEq, Eq)]
struct Estimate {
    moves_data: bool,
    moved: u64,
    before: u64,
    after: u64,
    /// The most additional space in use at any time.
    needed_free: u64,
}

/// Changes the setting `name`.
///
/// # Errors
/// `InvalidArgument` for a bad value, `OperationAborted` for one that this cluster cannot take, or the error of a Raft
/// group that does not respond.
pub async fn set(client: &Client, name: &str, value: &str, mode: Mode) -> Result<Config, S3Error> {
    let Mode { is_dry_run, is_forced } = mode;
    let refused = |message: String| S3Error::with(Code::OperationAborted, message);
    let setting = parse(name, value).map_err(|message| S3Error::with(Code::InvalidArgument, message))?;
    client.level().require(Level::V3, &format!("The setting {name}")).map_err(|error| refused(format!("{error}.")))?;
    let pressure = config::pressure(client).await?;
    for () in config::attempts() {
        let map = config::newest(client).await?;
        let new = changed(&map, setting).map_err(refused)?;
        let (object_bytes, spaces) = (object_bytes(client, &map).await?, capacity::spaces(client, &map).await?);
        let is_unchanged = new == map;
        let starts_ranges = new.layout.uses_ranges() && !map.layout.uses_ranges();
        let misplaced = if starts_ranges { cairn_storage_balance::moved_by_ranges(&map) } else { 0.0 };
        let estimate = estimate(&map, &new, object_bytes, misplaced);
        // A conversion can always be undone.
        let is_undo = map.layout.retiring.iter().any(|old| Some(old.scheme) == new.layout.scheme());
        if let Some(spaces) = spaces.as_ref().filter(|_| estimate.moves_data && !is_forced && !is_undo) {
            capacity::check(client, spaces, &new, bytes_after(&map, &new, spaces.chunk_bytes(), object_bytes))?;
        }
        let free_bytes = spaces.map(|spaces| spaces.free_for_moves(&map));
        let current = if is_dry_run || is_unchanged {
            map
        } else {
            match client.submit(ROOT_GROUP, commands::ReplaceMap { expected: map.epoch, map: new }).await? {
                Ok(map) => {
                    tracing::info!(name, value, epoch = %map.epoch, "changed a cluster setting");
                    map
                }
                Err(Rejection::MapChanged) => continue,
                Err(rejection) => return Err(unexpected_rejection(rejection)),
            }
        };
        let change = Change {
            applied: !is_dry_run && !is_unchanged,
            unchanged: is_unchanged,
            moves_data: estimate.moves_data,
            object_bytes,
            moved_bytes: estimate.moved,
            disk_bytes_before: estimate.before,
            disk_bytes_after: estimate.after,
            needed_free_bytes: estimate.needed_free,
            free_bytes,
        };
        return Ok(Config { change: Some(change), ..config::render(client, &current, &pressure).await });
    }
    Err(refused("The cluster map kept changing, so the setting was not changed. Try again.".to_owned()))
}

fn parse(name: &str, value: &str) -> Result<Setting, String> {
    match (name, value) {
        ("failures", "1") => Ok(Setting::Failures(1)),
        ("failures", "2") => Ok(Setting::Failures(2)),
        ("failures", _) => Err("The value of failures must be 1 or 2.".to_owned()),
        ("placement", "ranges" | "rendezvous") => Ok(Setting::Placement { uses_ranges: value == "ranges" }),
        ("placement", _) => Err("The value of placement must be ranges.".to_owned()),
        _ => value.parse().map(Setting::Redundancy).map_err(|error| format!("The redundancy is not valid: {error}.")),
    }
}

/// Returns the cluster map with the new setting, or a message that says why the cluster cannot take it.
fn changed(map: &ClusterMap, setting: Setting) -> Result<ClusterMap, String> {
    let layout = &map.layout;
    match setting {
        Setting::Failures(failures) => {
            check_parity(
                failures,
                layout.redundancy,
                "Choose another scheme with `cairn config set redundancy` first.",
            )?;
            let mut new = map.clone();
            new.layout.failures = failures;
            if let Some(scheme) = layout.scheme().filter(|_| failures > layout.failures) {
                let refused = |why| format!("With {failures} failures, {why}.");
                cairn_storage_balance::check_scheme(&new, scheme).map_err(refused)?;
            }
            Ok(new)
        }
        Setting::Placement { uses_ranges } if uses_ranges == layout.uses_ranges() => Ok(map.clone()),
        Setting::Placement { uses_ranges: true } => Ok(cairn_storage_balance::with_ranges(map)),
        Setting::Placement { uses_ranges: false } => {
            Err("This cluster places chunks by ranges, and there is no way back to rendezvous hashing.".to_owned())
        }
        Setting::Redundancy(form) if form == layout.redundancy => Ok(map.clone()),
        Setting::Redundancy(form) => {
            check_parity(layout.failures, form, "Choose another scheme, or run `cairn config set failures 1` first.")?;
            cairn_storage_balance::with_redundancy(map, form).map_err(|refusal| refusal.0)
        }
    }
}

fn check_parity(failures: u8, form: Form, advice: &str) -> Result<(), String> {
    match form {
        Form::Shards(scheme) if scheme.parity() < usize::from(failures) => Err(format!(
            "Surviving {failures} failures needs {failures} parity shards, but {scheme} has only {}. {advice}",
            scheme.parity()
        )),
        _ => Ok(()),
    }
}

/// Estimates the cost of going from `map` to `new`. `misplaced` is the fraction of the copies that get another disk.
fn estimate(map: &ClusterMap, new: &ClusterMap, object_bytes: u64, misplaced: f64) -> Estimate {
    let on_disks = |map: &ClusterMap| (object_bytes as f64 * overhead(map, map.layout.form_for(u32::MAX))) as u64;
    let (before, after) = (on_disks(map), on_disks(new));
    if map.layout.scheme() != new.layout.scheme() {
        // Each chunk's old form is released as soon as its new one is complete.
        return Estimate { moves_data: true, moved: after, before, after, needed_free: after.saturating_sub(before) };
    }
    // A range's old disk keeps its copies until the new one has them all.
    let moved = (before as f64 * misplaced) as u64;
    Estimate {
        moves_data: map.layout.uses_ranges() != new.layout.uses_ranges(),
        moved,
        before,
        after,
        needed_free: moved,
    }
}

async fn object_bytes(client: &Client, map: &ClusterMap) -> Result<u64, S3Error> {
    let statistics =
        try_join_all(map.metadata_groups().map(|group| client.read(group, queries::Statistics {}))).await?;
    Ok(statistics.iter().map(|statistics| statistics.object_bytes).fold(0, u64::saturating_add))
}

/// Estimates what the `stored` bytes of pieces take under `new`. They may be in any form of `map`, and the size of the
/// objects shows roughly which: deduplication makes that size too large, and history too small.
fn bytes_after(map: &ClusterMap, new: &ClusterMap, stored: u64, object_bytes: u64) -> u64 {
    let forms = map.layout.tables().map(|(form, _)| form).chain([Form::Copies]);
    let distinct: Vec<f64> = forms.map(|form| stored as f64 / overhead(map, form)).collect();
    let [least, most] = [f64::min, f64::max].map(|pick| distinct.iter().copied().reduce(pick).unwrap_or(0.0));
    ((object_bytes as f64).max(least).min(most) * overhead(new, new.layout.form_for(u32::MAX))) as u64
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::DataLayout;

    use super::*;
    use cairn_storage_testing::fixtures::coded_map;

    fn attempt(map: &ClusterMap, name: &str, value: &str) -> Result<ClusterMap, String> {
        changed(map, parse(name, value)?)
    }

    #[test]
    fn invalid_values_are_refused_with_the_valid_ones() {
        for (name, value, hint) in
            [("failures", "3", "1 or 2"), ("placement", "", "ranges"), ("redundancy", "4", "such as `4+2`")]
        {
            assert!(parse(name, value).unwrap_err().contains(hint), "{name}");
        }
    }

    #[test]
    fn two_failures_need_two_parity_shards_whichever_is_set_first() {
        let two = attempt(&coded_map(), "failures", "2").unwrap();
        assert_eq!(two.layout.failures, 2);
        assert!(attempt(&two, "redundancy", "4+1").unwrap_err().contains("4+1 has only 1"));
        let mut weak = coded_map();
        weak.layout.redundancy = "4+1".parse().unwrap();
        assert!(attempt(&weak, "failures", "2").unwrap_err().contains("4+1 has only 1"));
    }

    #[test]
    fn two_failures_are_refused_if_two_nodes_could_destroy_a_stripe() {
        for (nodes, fits) in [(5, false), (6, true)] {
            let mut map = coded_map();
            map.disks.iter_mut().zip(0..).for_each(|(disk, number)| disk.node.0 = number % nodes);
            let result = attempt(&map, "failures", "2");
            assert_eq!(result.err().map(|why| why.contains("cannot hold 4+2")), (!fits).then_some(true));
        }
    }

    #[test]
    fn the_current_value_changes_nothing_and_ranges_are_for_good() {
        let (coded, old) = (coded_map(), ClusterMap { layout: DataLayout::default(), ..coded_map() });
        for (map, values) in [(&coded, ["ranges", "4+2"]), (&old, ["rendezvous", "copies"])] {
            for (name, value) in ["placement", "redundancy"].into_iter().zip(values) {
                assert_eq!(attempt(map, name, value).as_ref(), Ok(map));
            }
        }
        assert!(attempt(&coded, "placement", "rendezvous").unwrap_err().contains("no way back"));
    }

    #[test]
    fn the_estimate_needs_free_space_only_for_growth_or_for_moving_ranges() {
        let (coded, mut copies) = (coded_map(), coded_map());
        copies.layout.shards = None;
        let old = ClusterMap { layout: DataLayout::default(), ..coded_map() };
        let moving =
            |moved, before, after, needed_free| Estimate { moves_data: true, moved, before, after, needed_free };
        assert_eq!(estimate(&copies, &coded, 100, 0.0), moving(150, 300, 150, 0));
        assert_eq!(estimate(&coded, &copies, 100, 0.0), moving(300, 150, 300, 150));
        assert_eq!(estimate(&old, &copies, 100, 0.5), moving(150, 300, 300, 150));
        assert!(!estimate(&coded, &coded, 100, 0.0).moves_data);
    }
}
