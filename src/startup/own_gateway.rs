//! A client for the gateway of this process, for work at startup.
//!
//! The requests are signed as root and passed to the gateway's request handler. So they are authorized and audited like
//! any others, and do not depend on the listening address or on TLS.

use std::sync::Arc;

use anyhow::{Context, Result};
use axum::body::Body;
use cairn_cli_admin::declare::STARTUP_ADDRESS;
use cairn_cli_common::store::{RemoteStore, StoreTransport};
use cairn_gateway::gateway::Gateway;
use cairn_gateway::middleware::GatewayService;
use cairn_gateway::origin::RemotePeer;
use cairn_gateway::server::ServerHooks;
use cairn_storage::cluster::RootCredentials;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response};

/// # Errors
/// This process does not know root's keys, which `flags` need.
pub fn connect_as_root(gateway: &Gateway, root: Option<&RootCredentials>, flags: &str) -> Result<RemoteStore> {
    let root = root.with_context(|| {
        format!(
            "{flags} the root user's keys, which this process does not know: \
             set CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY"
        )
    })?;
    let transport = InProcessTransport(GatewayService::new(gateway.clone(), ServerHooks::default()));
    let keys = (root.access_key.clone(), root.secret_key.to_string());
    RemoteStore::in_process(Arc::new(transport), keys, gateway.settings().region.clone())
}

struct InProcessTransport(GatewayService);

impl StoreTransport for InProcessTransport {
    fn describe(&self) -> String {
        "this process".to_owned()
    }

    fn send(&self, mut request: Request<reqwest::Body>) -> BoxFuture<'_, Result<Response<reqwest::Body>>> {
        // The request crosses no network, so it counts as secure for `aws:SecureTransport`. The header says the same
        // in case the loopback address is a trusted proxy.
        request.extensions_mut().insert(RemotePeer { address: STARTUP_ADDRESS, secure: true });
        request.headers_mut().insert("x-forwarded-proto", HeaderValue::from_static("https"));
        Box::pin(async move {
            let response = self.0.handle_boxed(request.map(Body::new)).await.response;
            Ok(response.map(|body| reqwest::Body::wrap_stream(Body::new(body).into_data_stream())))
        })
    }
}
