//! The command line.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

use crate::{plan, scenario};

/// Runs a whole cluster under faults, in virtual time.
#[derive(Parser)]
pub struct SimulationArguments {
    /// The seed whose history is printed, or the first of several
    pub seed: u64,
    /// Run this many seeds, and print a summary
    #[arg(long)]
    pub seeds: Option<u64>,
    /// Run seeds for this long, such as 30m, and print a summary
    #[arg(long, value_parser = humantime::parse_duration)]
    pub time: Option<Duration>,
    /// How many seeds run at once [default: one per CPU]
    #[arg(long)]
    pub jobs: Option<NonZeroUsize>,
    /// Start no further seed after a failure
    #[arg(long)]
    pub fail_fast: bool,
    /// Run each seed again beside a CPU hog, and compare the digests of their events
    #[arg(long)]
    pub replay: bool,
    /// Fail unless the seeds together reach every rare path or, with --hour, outlast every kind of fault
    #[arg(long)]
    pub coverage: bool,
    /// Also print the servers' logs; twice for S3 requests and debug logs, three times for internal requests
    #[arg(short, action = clap::ArgAction::Count)]
    pub verbose: u8,
    /// Run a regression test in place of random faults
    #[arg(long, conflicts_with = "Overrides")]
    pub script: Option<scenario::scripts::FaultScript>,
    #[command(flatten)]
    pub overrides: plan::Overrides,
    /// Run this seed in this process, in `--directory`
    #[arg(long, hide = true, requires = "directory")]
    pub child: Option<u64>,
    #[arg(long, hide = true)]
    pub directory: Option<PathBuf>,
}
