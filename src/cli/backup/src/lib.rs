//! `cairn backup`, and the format of backups.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "they panic on a closed pipe; use `outln!` and `errln!`")]

mod arguments;
mod choice;
mod command;
pub mod contents;
mod create;
mod place;
pub mod progress;
pub mod repository;
mod retention;
mod sort;
pub mod task;

pub use self::arguments::{BackupArgs, BackupMasterKeyArgs};
pub use self::choice::choose_backup;
pub use self::command::run;
pub use self::place::reject_remote_looking_directory;
