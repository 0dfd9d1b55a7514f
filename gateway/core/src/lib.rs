//! The gateway's shared state, and the authorization that guards it.
//!
//! [`gateway::Gateway`] holds the cluster client, and only [`gate`] hands it out. Operations and the admin APIs are in
//! higher crates, so they cannot reach metadata without a [`gate::BucketAccess`] or a [`gate::AuthorizedPass`].

pub mod audit;
pub mod bucket;
mod cache;
pub mod claims;
#[doc(hidden)]
pub mod deprecated;
pub mod encryption;
pub mod faults;
pub mod gate;
pub mod gateway;
pub mod identity;
mod listeners;
pub mod logouts;
mod providers;
pub mod rates;
pub mod replication;
pub mod request;
pub mod routing;
pub mod server_errors;
pub mod settings;
pub mod shares;
pub mod space;
pub mod storage_class;
pub mod stored_parts;
pub mod trace;
pub mod traffic;
pub mod users;

/// The fake cluster of `cairn-gateway-testing`. It is compiled again here, because that crate links the production
/// build of this crate, whose types differ from those under test.
#[cfg(test)]
#[path = "../../testing/src/fake.rs"]
#[allow(dead_code, reason = "other crates use the rest")]
mod testing;
#[cfg(test)]
extern crate self as cairn_gateway_core;
