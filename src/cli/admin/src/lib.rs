//! The commands that manage a running cluster through its admin API. Each module defines the arguments of its commands;
//! the doc comments on those types are the `--help` text and the man pages.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "they panic on a closed pipe; use `outln!` and `errln!`")]

pub mod check;
pub mod cluster;
pub mod declare;
pub mod fault;
mod fsck;
pub mod gc;
pub mod grants;
pub mod history;
pub mod identities;
pub mod metadata_groups;
pub mod redundancy;
pub mod replication;
mod report;
pub mod storage_rules;
pub mod trace;
pub mod upgrade;
