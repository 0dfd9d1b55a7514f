//! `cairn gc run --now`: frees deleted data before its grace time has passed.
//!
//! The groups remove the references, the disks scan for unreferenced pieces, and then they sweep those. The cluster
//! decides when each step is safe, so the command may be interrupted or repeated at any point.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use anyhow::{Error, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{confirm_async, count, must_ask};
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::{errln, json::show, outln};
use cairn_gateway_admin_types::chunks::{DeletedSize, EarlyCollection, Garbage, GroupCollection, Run};
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::code_of;
use humantime::format_duration;
use indicatif::ProgressBar;
use serde::Serialize;

use super::{Finished, collect_due, freed_between};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a blocker may last during a run. Outlasts an election.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the groups may take without collecting a manifest. They wait about 20 s before the first.
const GROUP_STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the disks may take without checking or freeing a piece.
const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    run: Finished,
    /// The deleted objects before the run.
    deleted: DeletedSize,
    /// The deleted objects that still await collection.
    remaining: DeletedSize,
    /// Why the run is not complete.
    problems: Vec<String>,
}

pub(super) async fn run(endpoint: Endpoint, yes: bool) -> Result<()> {
    let blockers = endpoint.call_long(routes::early_gc()).await.map_err(explain)?.blockers;
    ensure!(blockers.is_empty(), "{}; nothing was changed", summarize(&blockers));
    let deleted = endpoint.call_long(routes::early_gc_size()).await?;
    let before = endpoint.call_long(routes::gc()).await?;
    let marked = ByteSize(before.disks.iter().filter_map(|disk| disk.condemned_bytes).sum());
    let plan = format!(
        "This permanently frees {} of deleted objects, and {marked} that the disks have marked as garbage, without \
         waiting for the grace time. It also frees any leftovers of failed uploads and interrupted runs. Data that \
         other objects share is kept.",
        amount(&deleted)
    );
    if must_ask(yes) {
        confirm_async(plan).await?;
    } else if !endpoint.json {
        errln!("{plan}");
    }

    let live = ProgressBar::new_spinner();
    let problems = collect(&endpoint, &live).await;
    live.finish_and_clear();
    let problems = problems?;
    let status = endpoint.call_long(routes::gc()).await?;
    let remaining = endpoint.call_long(routes::early_gc_size()).await?;
    let run = Finished { freed_bytes: freed_between(&before, &status), status, complete: problems.is_empty() };
    let report = Report { run, deleted, remaining, problems };
    show(&endpoint, &report, || {
        outln!("This run freed {} on the disks.", ByteSize(report.run.freed_bytes));
        if report.run.complete && report.remaining.bytes > 0 {
            outln!(
                "It kept {} of objects that were being downloaded, or were deleted during the run.",
                amount(&report.remaining)
            );
        }
    });
    ensure!(report.run.complete, "the run is incomplete: {}", summarize(&report.problems));
    Ok(())
}

/// Runs all steps, and returns the problems that left garbage behind.
async fn collect(endpoint: &Endpoint, live: &ProgressBar) -> Result<Vec<String>> {
    // This step expires history, which may release further objects.
    if !collect_due(endpoint, live).await?.complete {
        return Ok(vec!["a metadata group did not respond: see `cairn status`".to_owned()]);
    }
    let mut problems = collect_in_groups(endpoint, live).await?;
    if problems.is_empty() {
        problems = run_on_disks(endpoint, live, DiskStep::Scan).await?;
        problems.extend(run_on_disks(endpoint, live, DiskStep::Sweep).await?);
        if !problems.is_empty() {
            problems = [endpoint.call_long(routes::early_gc()).await?.blockers, problems].concat();
        }
    }
    Ok(problems)
}

async fn collect_in_groups(endpoint: &Endpoint, live: &ProgressBar) -> Result<Vec<String>> {
    let mut state = endpoint.call_long(routes::early_gc_groups()).await?;
    let mut progress = GroupProgress::new(Instant::now());
    loop {
        if let Some(problems) = progress.outcome(&state, Instant::now()) {
            return Ok(problems);
        }
        live.set_message(format!("Metadata: waiting to collect {}", count(progress.pending, "deleted manifest")));
        tokio::time::sleep(POLL_INTERVAL).await;
        state = endpoint.call_long(routes::early_gc()).await?;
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
    fn outcome(&mut self, state: &EarlyCollection, now: Instant) -> Option<Vec<String>> {
        let previous = std::mem::replace(&mut self.pending, pending_manifests(state));
        if !state.blockers.is_empty() {
            return (now.duration_since(self.last_unblocked) > BLOCKED_TIMEOUT).then(|| state.blockers.clone());
        }
        self.last_unblocked = now;
        if self.pending < previous {
            self.last_progress = now;
        }
        let is_stalled = now.duration_since(self.last_progress) > GROUP_STALL_TIMEOUT;
        (is_stalled || collecting(state).next().is_none()).then(|| collecting(state).map(describe_stall).collect())
    }
}

fn collecting(state: &EarlyCollection) -> impl Iterator<Item = &GroupCollection> {
    state.groups.iter().filter(|group| group.collecting)
}

fn pending_manifests(state: &EarlyCollection) -> u64 {
    collecting(state).map(|group| group.garbage_manifests).sum()
}

fn describe_stall(group: &GroupCollection) -> String {
    let (group, time) = (group.group, format_duration(GROUP_STALL_TIMEOUT));
    format!("metadata group {group} collected nothing for {time}: check `cairn status` for a voter that lags")
}

#[derive(Clone, Copy)]
enum DiskStep {
    Scan,
    Sweep,
}

/// Each disk's id, and its state in a step unless it was not reached.
type DiskStates = Vec<(String, Option<Run>)>;

impl DiskStep {
    fn name(self) -> &'static str {
        match self {
            Self::Scan => "scan",
            Self::Sweep => "sweep",
        }
    }

    /// Returns the disks' states and counters, after starting the step if `start`.
    async fn poll(self, endpoint: &Endpoint, start: bool) -> Result<(DiskStates, Garbage)> {
        match self {
            Self::Scan => {
                let status = endpoint.call_long(if start { routes::gc_disks() } else { routes::gc() }).await?;
                Ok((status.disks.iter().map(|disk| (disk.disk.clone(), disk.run)).collect(), status))
            }
            Self::Sweep => {
                let state =
                    endpoint.call_long(if start { routes::early_gc_disks() } else { routes::early_gc() }).await?;
                let states = state.disks.into_iter().map(|disk| (disk.disk, disk.sweep)).collect();
                Ok((states, endpoint.call_long(routes::gc()).await?))
            }
        }
    }
}

async fn run_on_disks(endpoint: &Endpoint, live: &ProgressBar, step: DiskStep) -> Result<Vec<String>> {
    let (started, mut status) = step.poll(endpoint, true).await?;
    let mut states = started.clone();
    let mut progress = DiskProgress { counters: Vec::new(), last_change: Instant::now() };
    loop {
        let is_busy = |state: &Option<Run>| matches!(state, Some(Run::Waiting | Run::Running));
        let busy: HashSet<_> = states.iter().filter(|(_, state)| is_busy(state)).map(|(disk, _)| disk).collect();
        let busy_disks = status.disks.iter().filter(|disk| busy.contains(&disk.disk));
        let counters: Vec<_> = busy_disks.map(|disk| (disk.checked, disk.freed_bytes)).collect();
        if busy.is_empty() || progress.has_stalled(counters, Instant::now()) {
            return Ok(unfinished(step, &started, &states));
        }
        live.set_message(format!("Disks: waiting for the {} of {}", step.name(), count(busy.len() as u64, "disk")));
        tokio::time::sleep(POLL_INTERVAL).await;
        (states, status) = step.poll(endpoint, false).await?;
    }
}

/// The pieces checked and the bytes freed by each busy disk.
type DiskCounters = Vec<(Option<u64>, Option<u64>)>;

/// Decides when to stop waiting for the disks.
struct DiskProgress {
    counters: DiskCounters,
    last_change: Instant,
}

impl DiskProgress {
    /// Records a poll, and returns whether no counter has changed for [`DISK_STALL_TIMEOUT`].
    fn has_stalled(&mut self, counters: DiskCounters, now: Instant) -> bool {
        if counters != self.counters {
            *self = Self { counters, last_change: now };
        }
        now.duration_since(self.last_change) > DISK_STALL_TIMEOUT
    }
}

/// Describes each disk that did not finish the step. One that missed the request may still report an earlier success.
fn unfinished(step: DiskStep, started: &DiskStates, ended: &DiskStates) -> Vec<String> {
    let ended: HashMap<_, _> = ended.iter().map(|(disk, state)| (disk, *state)).collect();
    let describe = |(disk, at_start): &(String, Option<Run>)| {
        let cause = match at_start.and(*ended.get(disk)?) {
            Some(Run::Done) => return None,
            None => "did not respond during",
            Some(Run::Never) => "restarted during",
            Some(Run::Failed) => "failed to complete",
            Some(Run::Waiting | Run::Running) => "made no progress in",
        };
        Some(format!("disk {disk} {cause} its {}: see `cairn status`", step.name()))
    };
    started.iter().filter_map(describe).collect()
}

fn amount(size: &DeletedSize) -> String {
    match (size.partial, size.bytes) {
        (true, 0) => "an unknown amount".to_owned(),
        (true, bytes) => format!("at least {}", ByteSize(bytes)),
        (false, bytes) => ByteSize(bytes).to_string(),
    }
}

fn summarize(problems: &[String]) -> String {
    const MAX_LISTED: usize = 5;
    let (listed, rest) = problems.split_at(problems.len().min(MAX_LISTED));
    let more = if rest.is_empty() { String::new() } else { format!("; and {} more", rest.len()) };
    listed.join("; ") + &more
}

fn explain(error: Error) -> Error {
    match code_of(&error) {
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
        let mut poll = |seconds, pending| progress.outcome(&one_group(pending), start + Duration::from_secs(seconds));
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
        assert_eq!(progress.outcome(&blocked, at(15)), None);
        assert_eq!(progress.outcome(&one_group(9), at(16)), None);
        assert_eq!(progress.outcome(&blocked, at(31)), None);
        assert_eq!(progress.outcome(&blocked, at(32)).unwrap(), ["no leader"]);
    }

    #[test]
    fn disks_stall_ten_minutes_after_the_last_checked_or_freed_piece() {
        let start = Instant::now();
        let mut progress = DiskProgress { counters: Vec::new(), last_change: start };
        for (seconds, checked, freed, expected) in
            [(0, 0, 0, false), (601, 1, 0, false), (1202, 1, 9, false), (1802, 1, 9, false), (1803, 1, 9, true)]
        {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(progress.has_stalled(vec![(Some(checked), Some(freed))], now), expected, "after {seconds} s");
        }
    }

    #[test]
    fn a_disk_has_finished_only_if_it_received_the_request_and_completed_it() {
        let problems = |at_start, at_end| {
            unfinished(DiskStep::Sweep, &vec![("a".to_owned(), at_start)], &vec![("a".to_owned(), at_end)]).len()
        };
        assert_eq!(problems(Some(Run::Waiting), Some(Run::Done)), 0);
        assert_eq!(problems(None, Some(Run::Done)), 1);
        for at_end in [None, Some(Run::Never), Some(Run::Waiting), Some(Run::Running), Some(Run::Failed)] {
            assert_eq!(problems(Some(Run::Waiting), at_end), 1);
        }
    }
}
