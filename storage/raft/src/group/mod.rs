//! The running replicas of this process, and the messages between the members of a group.

mod append_size;
mod export;
#[cfg(test)]
mod hang_test;
mod heartbeat;
mod lag;
mod load;
mod membership;
pub(crate) mod message;
pub(crate) mod network;
mod pipeline;
mod preparation;
mod read;
pub(crate) mod repair;
pub(crate) mod replica;
pub(crate) mod replicas;
mod restart;
mod service;
pub(crate) mod snapshot;
pub(crate) mod space;
mod stall;
mod upkeep;
