//! Runs the rounds of the power-cut drill on one server, whose disks share a volume.
//!
//! The drill acts as a careful operator. It starts a server again whose start a fault has failed, and restarts one that
//! has given up a disk after an I/O error. From all other faults, the server must recover by itself.

use std::path::Path;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::Signal;
use tokio::time::sleep;

use super::faults::{FailedCall, IoFailure, IoOperation};
use super::load::{Load, WRITERS};
use super::mount::{HangGuard, MountedVolume};
use super::plan::{Fault, Step, StopMethod, draw_round};
use super::volume::{FsError, MemoryVolume};
use crate::crash::{BUCKET, WriteJournal, verify_journal, verify_listing};
use crate::harness::{TestServer, eventually};

/// The directory that contains the mount point, and the dangling link that takes its place during [`Fault::Unmount`].
const MOUNT_PARENT: &str = "volumes";
const DANGLING_LINK: &str = "dangling";

const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// The longest wait for an event that need not occur, such as a recovery that another fault prevents.
const OPTIONAL_WAIT: Duration = Duration::from_secs(3);
const SERVICE_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest time between two starts of a server that exits by itself.
const RESPAWN_INTERVAL: Duration = Duration::from_millis(500);

/// Runs `rounds` rounds on a new server, and panics at the first violation. `seed` decides everything but the timing.
pub async fn run_series(seed: u64, rounds: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mount_point = directory.path().join(MOUNT_PARENT).join("power");
    std::os::unix::fs::symlink("nowhere", directory.path().join(DANGLING_LINK)).expect("a link");
    // A single disk has no redundancy that could hide a loss.
    let disk_count = if rng.random_ratio(1, 4) { 3 } else { 1 };
    let disks = (1..=disk_count).map(|number| mount_point.join(format!("disk{number}"))).collect();
    let mut mounted = MountedVolume::mount(MemoryVolume::default(), &mount_point).expect("a mount");
    let arguments = ["--gc-grace", "20s", "--chunk-size", "1MiB", "--metadata-groups", "2"];
    let mut server = TestServer::start_on(directory, disks, &arguments).await;
    server.s3().create_bucket(BUCKET).await;
    let mut journals = vec![WriteJournal::new(); WRITERS];
    for number in 1..=rounds {
        let name = format!("seed {seed}, round {number}");
        let mut round_rng = StdRng::seed_from_u64(rng.random());
        let steps = draw_round(&mut round_rng);
        eprintln!("{name}, {disk_count} disks: {steps:?}");
        let load = Load::start(&server.s3(), journals, &mut round_rng);
        let mut round = Round::new(&name, &mut server, &mounted, &load);
        for step in steps {
            round.run_step(step).await;
        }
        let surviving = mounted.cut_power(&mut round_rng);
        round.stop_server(StopMethod::Kill).await;
        journals = load.finish().await;
        mounted.replace_volume(surviving);
        server.restart().await;
        verify_after_cut(&name, &server, &mut journals, number).await;
    }
    server.kill();
    mounted.unmount();
}

async fn verify_after_cut(name: &str, server: &TestServer, journals: &mut [WriteJournal], round: u64) {
    eventually(&format!("{name}: all disks are up after the cut"), SERVICE_TIMEOUT, || async {
        server.sum_metric("cairn_disk_up", "").await == server.disks().len() as f64
    })
    .await;
    for disk in server.disks() {
        assert!(!disk.join("meta.lost").exists(), "{name}: {} has lost its metadata", disk.display());
    }
    let s3 = server.s3();
    futures::future::join_all(journals.iter_mut().map(|journal| verify_journal(&s3, journal, round))).await;
    verify_listing(&s3, journals, round).await;
}

/// The server's current process.
struct Process {
    started_at: Instant,
    has_exited: bool,
    /// Whether a fault has been active since the start, and may have failed it.
    has_met_fault: bool,
    has_served: bool,
    /// Whether a call has failed with EIO, after which a disk stays closed until a restart.
    has_met_io_error: bool,
}

impl Process {
    fn new() -> Self {
        let started_at = Instant::now();
        Self { started_at, has_exited: false, has_met_fault: false, has_served: false, has_met_io_error: false }
    }
}

struct Round<'a> {
    name: &'a str,
    server: &'a mut TestServer,
    mounted: &'a MountedVolume,
    load: &'a Load,
    /// `None` while the drill keeps the server stopped.
    process: Option<Process>,
    active_faults: Vec<Fault>,
    hang: Option<HangGuard>,
    /// Whether the last [`Fault::Failure`] has failed a call.
    has_failure_struck: bool,
}

impl<'a> Round<'a> {
    fn new(name: &'a str, server: &'a mut TestServer, mounted: &'a MountedVolume, load: &'a Load) -> Self {
        Self {
            name,
            server,
            mounted,
            load,
            process: Some(Process::new()),
            active_faults: Vec::new(),
            hang: None,
            has_failure_struck: false,
        }
    }

    async fn run_step(&mut self, step: Step) {
        let stored_before = self.load.stored_objects();
        let has_stored = move |round: &Self, objects: u64| {
            let mut counts = round.load.stored_objects().into_iter().zip(stored_before);
            round.are_all_disks_up() && counts.all(|(now, before)| now >= before + objects)
        };
        match step {
            Step::Begin(fault) => self.begin_fault(fault).await,
            Step::End(fault) => self.end_fault(fault),
            Step::Pause { millis } => self.pause(millis).await,
            Step::EnterRecovery { files } => {
                let created = self.mounted.lock_volume().created_count() + files;
                self.wait_until(OPTIONAL_WAIT, |round| {
                    round.mounted.lock_volume().created_count() >= created || has_stored(round, 2)
                })
                .await;
            }
            Step::AllowRecovery => {
                self.load.forget_disks();
                self.wait_until(OPTIONAL_WAIT, |round| round.process.is_none() || round.are_all_disks_up()).await;
            }
            Step::Serve { objects } => {
                let has_returned = self.wait_until(SERVICE_TIMEOUT, |round| has_stored(round, objects)).await;
                assert!(has_returned, "{}: no service; disks up: {:?}", self.name, self.load.disks_up());
            }
        }
    }

    async fn begin_fault(&mut self, fault: Fault) {
        self.active_faults.push(fault);
        match fault {
            Fault::Stop { method, evicts_cache } => {
                self.stop_server(method).await;
                if evicts_cache {
                    self.mounted.lock_volume().evict_clean_pages();
                }
            }
            Fault::FullDisk(filler) => self.mounted.lock_volume().set_filler(Some(filler)),
            Fault::Failure(failure) => {
                self.has_failure_struck = false;
                self.mounted.faults().set_failure(Some(failure));
                self.wait_until(OPTIONAL_WAIT, |round| round.process.is_none() || round.has_failure_struck).await;
            }
            Fault::Unmount => {
                swap_mount_with_link(self.server.path());
                self.wait_until(OPTIONAL_WAIT, |round| round.process.is_none() || round.load.disks_up() == Some(0))
                    .await;
            }
            Fault::Hang { operation, millis } => {
                self.hang = Some(self.mounted.hang(operation));
                self.wait_until(Duration::from_millis(millis), |round| round.process.is_none()).await;
            }
        }
    }

    fn end_fault(&mut self, fault: Fault) {
        self.active_faults.retain(|active| *active != fault);
        match fault {
            Fault::Stop { .. } => self.start_server(),
            Fault::FullDisk(_) => self.mounted.lock_volume().set_filler(None),
            Fault::Failure(_) => self.mounted.faults().set_failure(None),
            Fault::Unmount => swap_mount_with_link(self.server.path()),
            Fault::Hang { .. } => self.hang = None,
        }
    }

    fn are_all_disks_up(&self) -> bool {
        self.load.disks_up() == Some(self.server.disks().len())
    }

    async fn pause(&mut self, millis: u64) {
        self.wait_until(Duration::from_millis(millis), |_| false).await;
    }

    /// Supervises the server until `condition` holds or `limit` has passed. Returns whether it holds.
    async fn wait_until(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let deadline = Instant::now() + limit;
        loop {
            self.supervise_server().await;
            let holds = condition(self);
            if holds || Instant::now() >= deadline {
                return holds;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn supervise_server(&mut self) {
        self.record_failed_calls();
        let Some(process) = &mut self.process else { return };
        process.has_met_fault |= !self.active_faults.is_empty();
        if let Some(status) = self.server.poll_exit() {
            let is_failed_start = status.code() == Some(1) && process.has_met_fault && !process.has_served;
            assert!(is_failed_start, "{}: the server ended with {status}", self.name);
            process.has_exited = true;
        }
        let disks_up = self.load.disks_up();
        process.has_served |= disks_up.is_some_and(|count| count > 0);
        // A server whose disks fail during its start reports them only in its log.
        let is_stuck_starting = !process.has_served && process.started_at.elapsed() >= OPTIONAL_WAIT;
        let has_io_errors = |fault: &Fault| matches!(fault, Fault::Failure(IoFailure { error: FsError::Io, .. }));
        if process.has_exited {
            if process.started_at.elapsed() >= RESPAWN_INTERVAL {
                self.start_server();
            }
        } else if process.has_met_io_error
            && disks_up.map_or(is_stuck_starting, |count| count < self.server.disks().len())
            && !self.active_faults.iter().any(has_io_errors)
        {
            self.stop_server(StopMethod::Terminate).await;
            self.start_server();
        }
    }

    fn record_failed_calls(&mut self) {
        for FailedCall { failure, inode } in self.mounted.faults().take_failed_calls() {
            if !std::mem::replace(&mut self.has_failure_struck, true) {
                let path = self.mounted.lock_volume().find_path(inode).unwrap_or_else(|| "a deleted file".into());
                eprintln!(
                    "{}: {:?} of {} fails with {:?}",
                    self.name,
                    failure.operation,
                    path.display(),
                    failure.error
                );
            }
            if let Some(process) = &mut self.process {
                process.has_met_io_error |= failure.error == FsError::Io;
            }
        }
    }

    fn start_server(&mut self) {
        self.load.forget_disks();
        self.server.spawn();
        self.process = Some(Process { has_met_fault: !self.active_faults.is_empty(), ..Process::new() });
    }

    async fn stop_server(&mut self, method: StopMethod) {
        if self.process.take().is_none_or(|process| process.has_exited) {
            return;
        }
        let faults = self.mounted.faults();
        let _hang = (method == StopMethod::KillDuringFsync).then(|| self.mounted.hang(IoOperation::Fsync));
        if method == StopMethod::Terminate {
            self.server.send_signal(Signal::TERM);
        }
        let kill_at = Instant::now() + if method == StopMethod::Kill { Duration::ZERO } else { OPTIONAL_WAIT };
        while self.server.poll_exit().is_none() {
            if Instant::now() >= kill_at || (method == StopMethod::KillDuringFsync && faults.has_held_calls()) {
                self.server.send_signal(Signal::KILL);
                faults.interrupt_held_calls();
            }
            sleep(POLL_INTERVAL).await;
        }
        self.record_failed_calls();
    }
}

/// Hides or reveals the mount point in `directory`. A start cannot create new disks behind the dangling link.
fn swap_mount_with_link(directory: &Path) {
    renameat_with(CWD, directory.join(MOUNT_PARENT), CWD, directory.join(DANGLING_LINK), RenameFlags::EXCHANGE)
        .expect("the names are swapped");
}
