//! The rules that all calls to other services share: which certificates to trust, how long to wait, and what a failure
//! means. Event targets, the audit webhook, key services, OpenID Connect providers, replication, ACME and the admin
//! commands use them. `test_service_outages.py` runs one table of faults against these services.

mod client;
mod failure;
mod service;
mod trust;

pub use self::client::{CONNECT_TIMEOUT, Timeout, client_builder, is_loopback};
pub use self::failure::{CallFailure, FailureKind, retry_after, with_causes};
pub use self::service::HttpService;
pub use self::trust::{Certificates, TrustError};
