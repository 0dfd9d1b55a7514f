//! `cairn backup`, and the format of backups.

mod arguments;
mod command;
mod create;
pub mod progress;
pub mod repository;
mod retention;
mod sort;
pub mod task;

pub use self::arguments::Backup;
pub use self::command::run;
