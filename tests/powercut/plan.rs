//! Draws a round of the power-cut drill: an ordered pair of faults, and how they overlap.

use std::mem::discriminant;

use rand::Rng;
use rand::seq::IndexedRandom;

use super::faults::{IoFailure, IoOperation};
use super::file::PAGE_LEN;
use super::volume::{Filler, FsError};

/// Longer than the nine seconds after which the server closes a hung disk.
const LONG_HANG_MS: u64 = 11_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The server is down. The page cache outlives it, but may have to evict its clean pages.
    Stop {
        method: StopMethod,
        evicts_cache: bool,
    },
    FullDisk(Filler),
    Failure(IoFailure),
    /// The data directories vanish while their open files still work, so the server closes and reopens its disks.
    Unmount,
    Hang {
        operation: IoOperation,
        millis: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopMethod {
    Kill,
    /// A kill between a write and the end of its fsync, which is too short a time for a random kill to hit.
    KillDuringFsync,
    Terminate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Begins a fault, and waits until it has struck.
    Begin(Fault),
    End(Fault),
    Pause {
        millis: u64,
    },
    /// Waits until a recovery has created this many files, or proves unnecessary.
    EnterRecovery {
        files: u64,
    },
    /// Gives the server time to open its disks, which the remaining fault may prevent.
    AllowRecovery,
    /// Requires that all disks come up, and that each writer stores this many objects.
    Serve {
        objects: u64,
    },
}

/// Returns the steps of a round, after which the power is cut.
pub fn draw_round(rng: &mut impl Rng) -> Vec<Step> {
    let first = draw_fault(rng);
    let second = draw_fault(rng);
    let mut steps = vec![draw_service(rng), Step::Begin(first), draw_pause(rng)];
    if discriminant(&first) != discriminant(&second) && rng.random_ratio(2, 3) {
        // A stop ends first, or the other fault would end with no process to strike.
        let ends_in_order = match (first, second) {
            (Fault::Stop { .. }, _) => true,
            (_, Fault::Stop { .. }) => false,
            _ => rng.random(),
        };
        let [earlier, later] = if ends_in_order { [first, second] } else { [second, first] };
        steps.extend([Step::Begin(second), draw_pause(rng), Step::End(earlier)]);
        steps.extend([Step::AllowRecovery, draw_pause(rng), Step::End(later)]);
    } else {
        let between = if rng.random_ratio(2, 3) { draw_partial_recovery(rng) } else { draw_service(rng) };
        steps.extend([Step::End(first), between, Step::Begin(second), draw_pause(rng), Step::End(second)]);
    }
    steps.push(if rng.random_ratio(1, 6) { draw_partial_recovery(rng) } else { draw_service(rng) });
    steps
}

fn draw_fault(rng: &mut impl Rng) -> Fault {
    match rng.random_range(0..12) {
        0..3 => draw_stop(choose(&[StopMethod::Kill, StopMethod::KillDuringFsync], rng), rng),
        3..6 => {
            // The tests' reserve is 16 MiB, and half of that is ballast.
            let max_free_bytes = choose(&[0, 1 << 20, 8 << 20, 20 << 20], rng);
            let free_pages = rng.random_range(0..=max_free_bytes / PAGE_LEN);
            Fault::FullDisk(Filler { free_pages, is_greedy: rng.random_ratio(1, 4) })
        }
        6 => draw_failure(IoOperation::Write, rng),
        7..9 => draw_failure(IoOperation::Fsync, rng),
        9 => draw_stop(StopMethod::Terminate, rng),
        10 => Fault::Unmount,
        _ => Fault::Hang {
            operation: choose(&[IoOperation::Read, IoOperation::Write, IoOperation::Fsync, IoOperation::Fsync], rng),
            millis: if rng.random_ratio(1, 3) { LONG_HANG_MS } else { rng.random_range(0..1_500) },
        },
    }
}

fn draw_stop(method: StopMethod, rng: &mut impl Rng) -> Fault {
    Fault::Stop { method, evicts_cache: rng.random_ratio(1, 3) }
}

fn draw_failure(operation: IoOperation, rng: &mut impl Rng) -> Fault {
    // A thinly provisioned volume lacks space even for preallocated pages, and while it reports free space.
    let error = choose(&[FsError::Io, FsError::NoSpace], rng);
    Fault::Failure(IoFailure { operation, error, after_calls: rng.random_range(0..40), repeats: rng.random() })
}

fn draw_pause(rng: &mut impl Rng) -> Step {
    Step::Pause { millis: rng.random_range(0..300) }
}

fn draw_partial_recovery(rng: &mut impl Rng) -> Step {
    Step::EnterRecovery { files: rng.random_range(1..25) }
}

fn draw_service(rng: &mut impl Rng) -> Step {
    Step::Serve { objects: choose(&[1, 1, 3, 10], rng) }
}

fn choose<T: Copy>(values: &[T], rng: &mut impl Rng) -> T {
    *values.choose(rng).expect("a value")
}
