//! The commands that the binary implements itself, because they need a server's settings, its secrets or the whole
//! command line. The other commands are in the crates under `src/cli`.

pub mod backup_command;
pub mod config;
pub mod disks;
pub mod manual;
