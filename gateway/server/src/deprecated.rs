//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::sync::Arc;

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::operation::Operation;
use futures::future::BoxFuture;
use http::HeaderMap;

use crate::access_log::{AccessLogTarget, LoggedCopySource};
use crate::options::ServerHooks;
use crate::server::StartupHandle;
use crate::tls::{AcmeSettings, TlsCertificate, TlsError, TlsOptions, TlsTerminator};

impl AccessLogTarget {
    #[deprecated(note = "renamed to `for_bucket`")]
    pub fn of(gateway: &Gateway, bucket: &str) -> Option<Self> {
        Self::for_bucket(gateway, bucket)
    }
}

impl LoggedCopySource {
    #[deprecated(note = "renamed to `for_request`")]
    pub fn of(gateway: &Gateway, operation: Operation, headers: &HeaderMap) -> Option<Self> {
        Self::for_request(gateway, operation, headers)
    }
}

impl TlsCertificate {
    #[deprecated(note = "renamed to `covers_host`")]
    pub fn is_for(&self, host: &str) -> bool {
        self.covers_host(host)
    }

    #[deprecated(note = "renamed to `valid_from`")]
    pub fn begins(&self) -> u64 {
        self.valid_from()
    }

    #[deprecated(note = "renamed to `expires_at`")]
    pub fn expires(&self) -> u64 {
        self.expires_at()
    }
}

impl TlsTerminator {
    #[deprecated(note = "renamed to `from_acme`")]
    pub fn by_acme(
        settings: AcmeSettings,
        client: reqwest::Client,
        options: &TlsOptions,
    ) -> BoxFuture<'_, Result<Arc<Self>, TlsError>> {
        Self::from_acme(settings, client, options)
    }
}

impl StartupHandle {
    #[deprecated(note = "renamed to `report_startup_work`")]
    pub fn report_work(&self, reason: &'static str) {
        self.report_startup_work(reason);
    }

    #[deprecated(note = "renamed to `report_blocked_and_shorten_hold`")]
    pub fn report_wait(&self, reason: &'static str) {
        self.report_blocked_and_shorten_hold(reason);
    }

    #[deprecated(note = "renamed to `start_serving`")]
    pub fn finish(&self, gateway: Gateway, hooks: ServerHooks) {
        self.start_serving(gateway, hooks);
    }
}
