//! A deterministic simulation of a whole cluster: the shipped nodes and gateways on one thread, in virtual time.
//!
//! From the bottom up: [`machine`] is the hardware, [`plan`] and [`cluster`] set up the processes, [`check`] has the
//! invariants, and [`scenario`] drives clients, faults and an operator. [`search`] runs each seed in a new process, so
//! that no global state carries over.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a panic fails the seed")]

mod check;
mod cluster;
mod machine;
mod plan;
mod scenario;
mod search;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs a whole cluster under faults, in virtual time.
#[derive(Parser)]
struct Arguments {
    /// The seed whose history is printed, or the first of several
    seed: u64,
    /// Run this many seeds, and print a summary
    #[arg(long)]
    seeds: Option<u64>,
    /// Run seeds for this long, such as 30m, and print a summary
    #[arg(long, value_parser = humantime::parse_duration)]
    time: Option<Duration>,
    /// How many seeds run at once [default: one per CPU]
    #[arg(long)]
    jobs: Option<usize>,
    /// Start no further seed after a failure
    #[arg(long)]
    fail_fast: bool,
    /// Run each seed again beside a CPU hog, and compare the digests of their events
    #[arg(long)]
    replay: bool,
    /// Fail unless the seeds together reach every rare path
    #[arg(long)]
    coverage: bool,
    /// Also print the servers' logs; twice for S3 requests and debug logs, three times for internal requests
    #[arg(short, action = clap::ArgAction::Count)]
    verbose: u8,
    /// Run a regression test in place of random faults
    #[arg(long, conflicts_with = "Overrides")]
    script: Option<scenario::scripts::Script>,
    #[command(flatten)]
    overrides: plan::Overrides,
    /// Run this seed in this process, in `--directory`
    #[arg(long, hide = true, requires = "directory")]
    child: Option<u64>,
    #[arg(long, hide = true)]
    directory: Option<PathBuf>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let Some((seed, directory)) = arguments.child.zip(arguments.directory.as_ref()) else {
        return search::run(&arguments);
    };
    // Paths appear in messages, so they are relative.
    std::env::set_current_dir(directory).expect("the directory exists");
    machine::run(seed, arguments.verbose, move || {
        let plan = plan::Plan::draw(seed, arguments.overrides);
        scenario::run(if arguments.script.is_some() { plan.for_script() } else { plan }, arguments.script)
    })
}
