//! The rules that all calls to other services share: which certificates to trust, how long to wait, and what a failure
//! means. Event targets, the audit webhook, key services, OpenID Connect providers, replication, ACME and the admin
//! commands use them. `test_service_outages.py` runs one table of faults against these services.

mod client;
mod failure;
mod service;
mod trust;

pub use self::client::{CONNECT_TIMEOUT, RequestTimeout, client_builder, is_loopback};
pub use self::failure::{CallFailure, CallFailureKind, format_with_causes, parse_retry_after};
pub use self::service::HttpService;
pub use self::trust::{OutboundCertificates, TrustError};
