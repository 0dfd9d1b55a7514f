//! The choices of a seed: the topology, the settings, and the kinds of faults.

use std::time::Duration;

use cairn_storage_base::types::GcGrace;
use clap::ValueEnum;
use rand::seq::IndexedRandom;
use rand::{random, random_range, random_ratio};

use crate::machine::network::TransferSpeed;

/// The duration of an [`HourLongFault`].
pub const HOUR: Duration = Duration::from_secs(3600);
/// The grace time under early collection. It is so long that only the fence rejects a late commit.
const LONG_GRACE: Duration = Duration::from_secs(86_400);
/// Early collection keeps a deleted manifest for at least four rounds of four seconds.
const MIN_EARLY_GRACE: Duration = Duration::from_secs(16);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SimFault {
    Kill,
    PowerCut,
    /// An orderly shutdown
    Stop,
    Pause,
    /// No connection to or from the host works
    Isolate,
    /// Only the host's own connections work
    Firewall,
    /// Only connections to the host work
    NoOutbound,
    /// The host cannot connect to one other
    CutLink,
    /// The host, a gateway and maybe others are cut off together
    Split,
    SlowLink,
    LoseMessages,
    DelayMessages,
    /// The wall clock steps ahead, and back at the end
    ClockAhead,
    ClockBehind,
    SlowDisk,
    HungDisk,
    FullDisk,
    DeadDisk,
    BitRot,
    LostSegment,
}

impl SimFault {
    pub fn destroys_data(self) -> bool {
        matches!(self, Self::DeadDisk | Self::BitRot | Self::LostSegment)
    }

    pub fn steps_clock(self) -> bool {
        matches!(self, Self::ClockAhead | Self::ClockBehind)
    }

    /// Whether the fault ends the host's process, which the service manager starts again afterwards.
    pub fn ends_process(self) -> bool {
        matches!(self, Self::Kill | Self::PowerCut | Self::Stop)
    }

    pub fn needs_disk(self) -> bool {
        self.destroys_data() || matches!(self, Self::SlowDisk | Self::HungDisk | Self::FullDisk)
    }

    /// Whether requests must succeed while one node has this fault.
    pub fn is_tolerated(self) -> bool {
        !matches!(self, Self::Split | Self::LoseMessages | Self::DelayMessages)
    }
}

/// A temporary fault that lasts an hour.
#[derive(Debug, Clone, Copy)]
pub struct HourLongFault {
    pub kind: SimFault,
    /// Whether all hosts, or all disks, have the fault at once. Otherwise one voter has it.
    pub is_everywhere: bool,
}

impl HourLongFault {
    pub fn all() -> Vec<Self> {
        use SimFault::{CutLink, Firewall, NoOutbound, Split};
        let temporary = SimFault::value_variants().iter().copied().filter(|kind| !kind.destroys_data());
        // On all hosts, these amount to `Isolate`.
        let everywhere = temporary.clone().filter(|kind| !matches!(kind, Firewall | NoOutbound | CutLink | Split));
        let on_one = temporary.map(|kind| Self { kind, is_everywhere: false });
        on_one.chain(everywhere.map(|kind| Self { kind, is_everywhere: true })).collect()
    }

    /// Returns the name of the counter of the runs in which service returned after this fault.
    pub fn counter_name(self) -> String {
        format!("an hour of {:?} on {}", self.kind, if self.is_everywhere { "all hosts" } else { "one node" })
    }
}

// Choices that replace those of the seed.
#[derive(clap::Args)]
pub struct Overrides {
    /// Inject only these kinds of faults
    #[arg(long, value_delimiter = ',')]
    faults: Vec<SimFault>,
    /// The number of nodes at the start
    #[arg(long, value_parser = clap::value_parser!(u8).range(3..=7))]
    nodes: Option<u8>,
    /// The number of rounds of faults and recovery
    #[arg(long)]
    rounds: Option<usize>,
    /// The garbage collector's grace time, such as 24h
    #[arg(long, value_parser = humantime::parse_duration)]
    grace: Option<Duration>,
    /// Collect garbage early all the time, as every eighth seed does, with slow transfers, paused gateways and `recover`
    #[arg(long, conflicts_with = "grace")]
    early: bool,
    /// Once fill small disks of unequal sizes with chunks and metadata, as every third seed does
    #[arg(long)]
    fill: bool,
    /// Let one fault last an hour, as every eleventh seed does, in a small cluster. Seeds take the kinds in turn
    #[arg(long)]
    pub hour: bool,
}

#[derive(Debug)]
pub struct SimulationPlan {
    pub seed: u64,
    pub nodes: usize,
    pub disks_per_node: usize,
    pub groups: u32,
    pub failures: usize,
    pub redundancy: &'static str,
    /// Whether the first node runs one of the gateways in its own process.
    pub has_server: bool,
    pub has_read_cache: bool,
    /// Whether Raft logs are so short that a lagging replica needs a snapshot.
    pub has_short_logs: bool,
    pub has_commands: bool,
    /// Whether the groups cross a low inline limit, and the operator's commands also pin them.
    pub has_growing_groups: bool,
    /// Whether the whole cluster is once without power for days.
    pub has_outage: bool,
    /// Whether garbage is collected early all the time.
    pub collects_early: bool,
    /// Whether a group once loses its majority for good.
    pub loses_majority: bool,
    /// Whether the disks are once small, and fill up.
    pub fills_disks: bool,
    pub hour_long_fault: Option<HourLongFault>,
    pub grace: Duration,
    /// The grace time once all data is deleted, unless it is collected early. Most seeds shorten it, to leave more time
    /// for faults.
    pub final_grace: Duration,
    pub out_after: Duration,
    pub link_speed: TransferSpeed,
    pub disk_speed: TransferSpeed,
    /// The mean pause between two requests of a client.
    pub think_time: Duration,
    pub rounds: usize,
    pub faults: Vec<SimFault>,
}

pub fn pick_random<T: Clone>(choices: &[T]) -> T {
    choices.choose(&mut rand::rng()).expect("a choice").clone()
}

pub fn speed(latency_us: u64, kib_per_second: u64) -> TransferSpeed {
    TransferSpeed { latency: Duration::from_micros(latency_us), bytes_per_second: kib_per_second << 10 }
}

impl SimulationPlan {
    pub fn from_seed(seed: u64, overrides: Overrides) -> Self {
        // Heartbeats take most of an hour's real time, so a search for such faults uses small clusters.
        let sizes: &[usize] = if overrides.hour { &[3, 3, 4] } else { &[3, 3, 3, 4, 4, 5, 6, 7] };
        let nodes = overrides.nodes.map_or(pick_random(sizes), usize::from);
        // With few kinds, each one meets the others often.
        let kinds = (0..pick_random(&[2, 4, 8, 30])).map(|_| pick_random(SimFault::value_variants()));
        let kinds = kinds.chain(random_ratio(1, 3).then_some(SimFault::Split)).collect();
        // A stale read needs both sides of a partition to keep working, which other faults tend to prevent.
        let kinds = if seed % 8 == 5 { vec![SimFault::Split] } else { kinds };
        let kinds = if overrides.faults.is_empty() { kinds } else { overrides.faults };
        let grace = overrides.grace.unwrap_or(Duration::from_secs(if random_ratio(1, 50) { 3600 } else { 30 }));
        let collects_early = overrides.early || (overrides.grace.is_none() && seed % 8 == 7);
        // Every second of those seeds, so that a short search cannot miss it by chance.
        let loses_majority = collects_early && seed % 2 != seed / 8 % 2;
        let hour_long_faults = HourLongFault::all();
        let has_hour = overrides.hour || seed % 11 == 10 && overrides.rounds.is_none();
        Self {
            seed,
            nodes,
            disks_per_node: if nodes < 6 { pick_random(&[1, 1, 2]) } else { 1 },
            groups: if overrides.hour { 1 } else { pick_random(&[1, 1, 2, 3]) },
            failures: if nodes >= 5 { random_range(1..=2) } else { 1 },
            redundancy: pick_random(&["copies", "2+2", "4+2"][..nodes / 2]),
            has_server: random(),
            has_read_cache: random(),
            has_short_logs: random(),
            has_commands: random_ratio(2, 3),
            has_growing_groups: seed % 5 >= 2,
            has_outage: random_ratio(1, 8),
            collects_early,
            loses_majority,
            fills_disks: overrides.fill || seed % 3 == 2 && overrides.rounds.is_none(),
            hour_long_fault: has_hour.then(|| hour_long_faults[seed as usize % hour_long_faults.len()]),
            grace: if collects_early { LONG_GRACE } else { grace },
            final_grace: if overrides.grace.is_some() || random_ratio(1, 5) { grace } else { Duration::from_secs(3) },
            // The survivor must remain a voter while it is down.
            out_after: Duration::from_secs(if loses_majority { 600 } else { pick_random(&[15, 30, 600]) }),
            link_speed: pick_random(&[speed(100, 1_000_000), speed(1_000, 100_000), speed(15_000, 10_000)]),
            disk_speed: pick_random(&[speed(100, 1_000_000), speed(6_000, 150_000)]),
            think_time: Duration::from_millis(pick_random(&[400, 1_000])),
            rounds: overrides.rounds.unwrap_or(3),
            faults: SimFault::value_variants().iter().copied().filter(|kind| kinds.contains(kind)).collect(),
        }
    }

    /// Returns the fixed plan that scripts rely on.
    pub fn for_script(self, collects_early: bool, fills_disks: bool) -> Self {
        Self {
            nodes: if fills_disks { 3 } else { 4 },
            disks_per_node: 1,
            groups: 1,
            failures: 1,
            redundancy: "copies",
            has_server: false,
            has_growing_groups: false,
            has_outage: false,
            hour_long_fault: None,
            has_short_logs: true,
            collects_early,
            loses_majority: false,
            fills_disks,
            grace: if collects_early { LONG_GRACE } else { Duration::from_secs(30) },
            final_grace: Duration::from_secs(3),
            out_after: Duration::from_secs(600),
            link_speed: speed(1_000, 100_000),
            disk_speed: speed(1_000, 150_000),
            think_time: Duration::from_secs(1),
            rounds: 1,
            faults: Vec::new(),
            ..self
        }
    }

    pub fn has_fault(&self, matches: impl Fn(SimFault) -> bool) -> bool {
        self.faults.iter().copied().chain(self.hour_long_fault.map(|fault| fault.kind)).any(matches)
    }

    /// Returns for how long the chunks of a deleted object must stay.
    pub fn min_grace(&self) -> Duration {
        // A clock that jumps ahead shortens the grace time, and a full disk starts early collection.
        let grace = GcGrace(GcGrace::FLOOR.0.min(self.grace.as_millis() as u64));
        let min_grace = Duration::from_millis(grace.manifest_grace_ms() + grace.chunk_grace_ms());
        if self.collects_early || self.has_fault(SimFault::steps_clock) {
            Duration::ZERO
        } else if self.fills_disks || self.has_fault(|kind| kind == SimFault::FullDisk) {
            min_grace.min(MIN_EARLY_GRACE)
        } else {
            min_grace
        }
    }

    /// Returns the shortest chunk length that the cluster's widest scheme encodes.
    pub fn chunk_len(&self) -> usize {
        if self.redundancy == "4+2" { 256 << 10 } else { 128 << 10 }
    }
}
