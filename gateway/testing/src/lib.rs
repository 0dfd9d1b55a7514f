//! Test support for the gateway crates: a fake cluster, and a cluster on the real state machines.
//!
//! Only tests depend on this crate; it is never part of the `cairn` binary.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "this is test code")]

mod authorized;
mod cluster;
mod fake;

pub use self::authorized::{bucket_with_settings, plain_bucket, root_test_pass};
pub use self::cluster::{InMemoryCluster, TestResponse, pseudorandom_bytes};
pub use self::fake::{FAKE_GROUP, FakeCluster, FakeClusterState, request_from, test_gateway_settings};
