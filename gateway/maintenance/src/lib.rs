//! Work on a whole cluster that both the admin API and `cairn restore` do: checking chunks, rotating the master key, and
//! their two sides of a restore. It has no routes, so a command can run it against a node of its own.

pub mod copies;
pub mod fsck;
pub mod restore;
pub mod rotate;
pub mod unfinished_restore;
