//! The parts of a restore that `cairn restore` shares with the admin API. [`wire`] has the bodies of the `POST` requests
//! and their responses. [`offline`] serves the restore of a whole cluster, which runs without a gateway.

pub mod cluster;
pub mod key;
pub mod offline;
pub mod wire;
