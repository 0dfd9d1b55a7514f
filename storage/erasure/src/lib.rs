//! Erasure coding: turns a chunk into shards and back, and finds and reads a chunk in whichever form it is stored.
//!
//! `cairn_storage_base::shard` defines the bytes of a shard. Gateways and repair both use this crate.

mod codec;
pub mod locate;
mod parts;
pub mod stripe;
pub mod verify;
