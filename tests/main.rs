//! End to end: the real binary, real processes, real kills. Clients in other languages are in `tests/clients`.
#![allow(clippy::expect_used, reason = "tests and their harness should panic on anything unexpected")]

mod cluster;
mod crash;
mod disks;
mod full;
mod harness;
mod health;
mod hung;
mod memory;
mod metadata_damage;
mod powercut;
mod processes;
mod recovery;
mod signals;
mod space;
mod trace;
mod upgrade;
