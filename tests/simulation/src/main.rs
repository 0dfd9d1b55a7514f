//! A deterministic simulation of a whole cluster: the shipped nodes and gateways on one thread, in virtual time.
//!
//! From the bottom up: [`machine`] is the hardware, [`plan`] and [`cluster`] set up the processes, [`check`] has the
//! invariants, and [`scenario`] drives clients, faults and an operator. [`search`] runs each seed in a new process, so
//! that no global state carries over.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a panic fails the seed")]

mod arguments;
mod check;
mod cluster;
mod machine;
mod plan;
mod scenario;
mod search;

use std::process::ExitCode;

use clap::Parser;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments = arguments::SimulationArguments::parse();
    let Some((seed, directory)) = arguments.child.zip(arguments.directory.as_ref()) else {
        return search::run(&arguments);
    };
    // Paths appear in messages, so they are relative.
    std::env::set_current_dir(directory).expect("the directory exists");
    machine::run_scenario(seed, arguments.verbose, move || {
        let mut plan = plan::SimulationPlan::from_seed(seed, arguments.overrides);
        if let Some(script) = arguments.script {
            plan = plan.for_script(script.collects_early(), script.fills_disks());
        }
        scenario::run(plan, arguments.script)
    })
}
