//! `cairn gc run --now`: frees deleted data before its grace time has passed.
//!
//! The groups remove the references, the disks scan for unreferenced pieces, and then they sweep those. The cluster
//! decides when each step is safe, so the command may be interrupted or repeated at any point.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use anyhow::{Error, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, format_count_as, needs_confirmation, require_typed_yes_async};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::{errln, json::print_json_or_text, outln};
use cairn_gateway_admin_types::chunks::{DeletedSize, EarlyCollection, GarbageReport, GroupCollection, RunState};
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::s3_error_code;
use humantime::format_duration;
use indicatif::ProgressBar;
use serde::Serialize;

use super::{GcRunOutcome, bytes_freed_between, garbage_collect_due_manifests};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a blocker may last during a run. Outlasts an election.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the groups may take without collecting a manifest. They wait about 20 s before the first.
const GROUP_STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the disks may take without checking or freeing a piece.
const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Serialize)]
struct EarlyGcReport {
    #[serde(flatten)]
    run: GcRunOutcome,
    /// The deleted objects before the run.
    deleted: DeletedSize,
    /// The deleted objects that still await collection.
    remaining: DeletedSize,
    /// Why the run is not complete.
    problems: Vec<String>,
}

pub(super) async fn run(endpoint: AdminEndpoint, yes: bool) -> Result<()> {
    let blockers = endpoint.call_with_long_timeout(routes::early_gc()).await.map_err(add_error_advice)?.blockers;
    ensure!(blockers.is_empty(), "{}; nothing was changed", summarize_problems(&blockers));
    let deleted = endpoint.call_with_long_timeout(routes::early_gc_size()).await?;
    let before = endpoint.call_with_long_timeout(routes::gc()).await?;
    let marked = ByteSize(before.disks.iter().filter_map(|disk| disk.condemned_bytes).sum());
    let plan = format!(
        "This permanently frees {} of deleted objects, and {marked} that the disks have marked as garbage, without \
         waiting for the grace time. It also frees any leftovers of failed uploads and interrupted runs. Data that \
         other objects share is kept.",
        format_deleted_size(&deleted)
    );
    if needs_confirmation(yes) {
        require_typed_yes_async(plan).await?;
    } else if !endpoint.json {
        errln!("{plan}");
    }

    let spinner = ProgressBar::new_spinner();
    let problems = collect_garbage(&endpoint, &spinner).await;
    spinner.finish_and_clear();
    let problems = problems?;
    let status = endpoint.call_with_long_timeout(routes::gc()).await?;
    let remaining = endpoint.call_with_long_timeout(routes::early_gc_size()).await?;
    let run =
        GcRunOutcome { freed_bytes: bytes_freed_between(&before, &status), status, complete: problems.is_empty() };
    let report = EarlyGcReport { run, deleted, remaining, problems };
    print_json_or_text(&endpoint, &report, || {
        outln!("This run freed {} on the disks.", ByteSize(report.run.freed_bytes));
        if report.run.complete && report.remaining.bytes > 0 {
            outln!(
                "It kept {} of objects that were being downloaded, or were deleted during the run.",
                format_deleted_size(&report.remaining)
            );
        }
    });
    ensure!(report.run.complete, "the run is incomplete: {}", summarize_problems(&report.problems));
    Ok(())
}

/// Runs all steps, and returns the problems that left garbage behind.
async fn collect_garbage(endpoint: &AdminEndpoint, spinner: &ProgressBar) -> Result<Vec<String>> {
    // This step expires history, which may release further objects.
    if !garbage_collect_due_manifests(endpoint, spinner).await?.complete {
        return Ok(vec!["a metadata group did not respond: see `cairn status`".to_owned()]);
    }
    let mut problems = run_group_gc_and_wait(endpoint, spinner).await?;
    if problems.is_empty() {
        problems = run_disk_step_and_wait(endpoint, spinner, DiskStep::Scan).await?;
        problems.extend(run_disk_step_and_wait(endpoint, spinner, DiskStep::Sweep).await?);
        if !problems.is_empty() {
            problems = [endpoint.call_with_long_timeout(routes::early_gc()).await?.blockers, problems].concat();
        }
    }
    Ok(problems)
}

async fn run_group_gc_and_wait(endpoint: &AdminEndpoint, spinner: &ProgressBar) -> Result<Vec<String>> {
    let mut state = endpoint.call_with_long_timeout(routes::early_gc_groups()).await?;
    let mut progress = GroupProgress::new(Instant::now());
    loop {
        if let Some(problems) = progress.record_poll_for_final_problems(&state, Instant::now()) {
            return Ok(problems);
        }
        let pending = format_count_as(progress.pending, "deleted object or part", "deleted objects or parts");
        spinner.set_message(format!("Metadata: waiting to collect {pending}"));
        tokio::time::sleep(POLL_INTERVAL).await;
        state = endpoint.call_with_long_timeout(routes::early_gc()).await?;
    }
}

/// Decides when to stop waiting for the metadata groups.
struct GroupProgress {
    /// The manifests that awaited collection at the last poll.
    pending: u64,
    last_progress: Instant,
    last_unblocked: Instant,
}

impl GroupProgress {
    fn new(now: Instant) -> Self {
        Self { pending: 0, last_progress: now, last_unblocked: now }
    }

    /// Records a poll. Returns `None` to keep waiting, and otherwise the problems that left garbage behind.
    fn record_poll_for_final_problems(&mut self, state: &EarlyCollection, now: Instant) -> Option<Vec<String>> {
        let previous = std::mem::replace(&mut self.pending, pending_manifests(state));
        if !state.blockers.is_empty() {
            return (now.duration_since(self.last_unblocked) > BLOCKED_TIMEOUT).then(|| state.blockers.clone());
        }
        self.last_unblocked = now;
        if self.pending < previous {
            self.last_progress = now;
        }
        let is_stalled = now.duration_since(self.last_progress) > GROUP_STALL_TIMEOUT;
        (is_stalled || collecting_groups(state).next().is_none())
            .then(|| collecting_groups(state).map(describe_stall).collect())
    }
}

fn collecting_groups(state: &EarlyCollection) -> impl Iterator<Item = &GroupCollection> {
    state.groups.iter().filter(|group| group.collecting)
}

fn pending_manifests(state: &EarlyCollection) -> u64 {
    collecting_groups(state).map(|group| group.garbage_manifests).sum()
}

fn describe_stall(group: &GroupCollection) -> String {
    let group = group.group;
    let time = format_duration(GROUP_STALL_TIMEOUT);
    format!("metadata group {group} collected nothing for {time}: check `cairn status` for a voter that lags")
}

#[derive(Clone, Copy)]
enum DiskStep {
    Scan,
    Sweep,
}

/// Each disk's id, and its state in a step unless it was not reached.
type DiskStates = Vec<(String, Option<RunState>)>;

impl DiskStep {
    fn name(self) -> &'static str {
        match self {
            Self::Scan => "scan",
            Self::Sweep => "sweep",
        }
    }

    /// Returns the disks' states and counters, after starting the step if `start`.
    async fn start_or_poll(self, endpoint: &AdminEndpoint, start: bool) -> Result<(DiskStates, GarbageReport)> {
        match self {
            Self::Scan => {
                let status =
                    endpoint.call_with_long_timeout(if start { routes::gc_disks() } else { routes::gc() }).await?;
                Ok((status.disks.iter().map(|disk| (disk.disk.clone(), disk.run)).collect(), status))
            }
            Self::Sweep => {
                let state = endpoint
                    .call_with_long_timeout(if start { routes::early_gc_disks() } else { routes::early_gc() })
                    .await?;
                let states = state.disks.into_iter().map(|disk| (disk.disk, disk.sweep)).collect();
                Ok((states, endpoint.call_with_long_timeout(routes::gc()).await?))
            }
        }
    }
}

async fn run_disk_step_and_wait(
    endpoint: &AdminEndpoint,
    spinner: &ProgressBar,
    step: DiskStep,
) -> Result<Vec<String>> {
    let (initial_states, mut status) = step.start_or_poll(endpoint, true).await?;
    let mut states = initial_states.clone();
    let mut progress = DiskProgress { counters: Vec::new(), last_change: Instant::now() };
    loop {
        let is_busy = |state: &Option<RunState>| matches!(state, Some(RunState::Waiting | RunState::Running));
        let busy: HashSet<_> = states.iter().filter(|(_, state)| is_busy(state)).map(|(disk, _)| disk).collect();
        let busy_disks = status.disks.iter().filter(|disk| busy.contains(&disk.disk));
        let counters: Vec<_> = busy_disks
            .map(|disk| BusyDiskCounters { checked_pieces: disk.checked, freed_bytes: disk.freed_bytes })
            .collect();
        if busy.is_empty() || progress.record_and_check_stalled(counters, Instant::now()) {
            return Ok(describe_unfinished_disks(step, &initial_states, &states));
        }
        spinner.set_message(format!(
            "Disks: waiting for the {} of {}",
            step.name(),
            format_count(busy.len() as u64, "disk")
        ));
        tokio::time::sleep(POLL_INTERVAL).await;
        (states, status) = step.start_or_poll(endpoint, false).await?;
    }
}

/// The counters that show whether a busy disk makes progress.
#[derive(PartialEq)]
struct BusyDiskCounters {
    checked_pieces: Option<u64>,
    freed_bytes: Option<u64>,
}

/// Decides when to stop waiting for the disks.
struct DiskProgress {
    counters: Vec<BusyDiskCounters>,
    last_change: Instant,
}

impl DiskProgress {
    /// Records a poll, and returns whether no counter has changed for [`DISK_STALL_TIMEOUT`].
    fn record_and_check_stalled(&mut self, counters: Vec<BusyDiskCounters>, now: Instant) -> bool {
        if counters != self.counters {
            *self = Self { counters, last_change: now };
        }
        now.duration_since(self.last_change) > DISK_STALL_TIMEOUT
    }
}

/// Describes each disk that did not finish the step. One that missed the request may still report an earlier success.
fn describe_unfinished_disks(step: DiskStep, initial_states: &DiskStates, final_states: &DiskStates) -> Vec<String> {
    let final_states: HashMap<_, _> = final_states.iter().map(|(disk, state)| (disk, *state)).collect();
    let describe = |(disk, at_start): &(String, Option<RunState>)| {
        let cause = match at_start.and(*final_states.get(disk)?) {
            Some(RunState::Done) => return None,
            None => "did not respond during",
            Some(RunState::Never) => "restarted during",
            Some(RunState::Failed) => "failed to complete",
            Some(RunState::Waiting | RunState::Running) => "made no progress in",
        };
        Some(format!("disk {disk} {cause} its {}: see `cairn status`", step.name()))
    };
    initial_states.iter().filter_map(describe).collect()
}

fn format_deleted_size(size: &DeletedSize) -> String {
    match (size.partial, size.bytes) {
        (true, 0) => "an unknown amount".to_owned(),
        (true, bytes) => format!("at least {}", ByteSize(bytes)),
        (false, bytes) => ByteSize(bytes).to_string(),
    }
}

fn summarize_problems(problems: &[String]) -> String {
    const MAX_LISTED: usize = 5;
    let (listed, rest) = problems.split_at(problems.len().min(MAX_LISTED));
    let more = if rest.is_empty() { String::new() } else { format!("; and {} more", rest.len()) };
    listed.join("; ") + &more
}

fn add_error_advice(error: Error) -> Error {
    match s3_error_code(&error) {
        Some("AccessDenied") => error.context("only root can collect garbage with --now"),
        Some("MethodNotAllowed") => error.context(
            "this gateway is too old for --now; upgrade every node and gateway, then run `cairn upgrade finish`",
        ),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_group(garbage_manifests: u64) -> EarlyCollection {
        let group = GroupCollection { group: 1, round: 1, collecting: garbage_manifests > 0, garbage_manifests };
        EarlyCollection { blockers: Vec::new(), groups: vec![group], disks: Vec::new() }
    }

    #[test]
    fn groups_stall_two_minutes_after_the_last_collected_manifest() {
        let start = Instant::now();
        let mut progress = GroupProgress::new(start);
        let mut poll = |seconds, pending| {
            progress.record_poll_for_final_problems(&one_group(pending), start + Duration::from_secs(seconds))
        };
        for (seconds, pending) in [(0, 9), (100, 8), (220, 10)] {
            assert_eq!(poll(seconds, pending), None, "after {seconds} s");
        }
        assert!(poll(221, 10).unwrap()[0].starts_with("metadata group 1 collected nothing for 2m"));
        assert_eq!(poll(222, 0), Some(Vec::new()));
    }

    #[test]
    fn a_blocker_ends_the_run_only_after_fifteen_consecutive_seconds() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let blocked = EarlyCollection { blockers: vec!["no leader".to_owned()], ..one_group(0) };
        let mut progress = GroupProgress::new(start);
        assert_eq!(progress.record_poll_for_final_problems(&blocked, at(15)), None);
        assert_eq!(progress.record_poll_for_final_problems(&one_group(9), at(16)), None);
        assert_eq!(progress.record_poll_for_final_problems(&blocked, at(31)), None);
        assert_eq!(progress.record_poll_for_final_problems(&blocked, at(32)).unwrap(), ["no leader"]);
    }

    #[test]
    fn disks_stall_ten_minutes_after_the_last_checked_or_freed_piece() {
        let start = Instant::now();
        let mut progress = DiskProgress { counters: Vec::new(), last_change: start };
        for (seconds, checked, freed, expected) in
            [(0, 0, 0, false), (601, 1, 0, false), (1202, 1, 9, false), (1802, 1, 9, false), (1803, 1, 9, true)]
        {
            let now = start + Duration::from_secs(seconds);
            let counters = BusyDiskCounters { checked_pieces: Some(checked), freed_bytes: Some(freed) };
            assert_eq!(progress.record_and_check_stalled(vec![counters], now), expected, "after {seconds} s");
        }
    }

    #[test]
    fn a_disk_has_finished_only_if_it_received_the_request_and_completed_it() {
        let problems = |at_start, at_end| {
            describe_unfinished_disks(
                DiskStep::Sweep,
                &vec![("a".to_owned(), at_start)],
                &vec![("a".to_owned(), at_end)],
            )
            .len()
        };
        assert_eq!(problems(Some(RunState::Waiting), Some(RunState::Done)), 0);
        assert_eq!(problems(None, Some(RunState::Done)), 1);
        for at_end in
            [None, Some(RunState::Never), Some(RunState::Waiting), Some(RunState::Running), Some(RunState::Failed)]
        {
            assert_eq!(problems(Some(RunState::Waiting), at_end), 1);
        }
    }
}
