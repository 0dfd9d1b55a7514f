//! Work on all the chunks or keys of a cluster: checking chunks, rotating the master key, backups and restores. Only
//! [`routes`] needs a gateway, so `cairn restore` can run the rest against a node of its own.

pub mod copies;
pub mod fsck;
pub mod restore;
pub mod rotate;
pub mod routes;
pub mod unfinished_restore;
