//! Applies `--bucket` and `--apply` at startup.
//!
//! The requests are signed as root and passed to the gateway's request handler in this process. So they are authorized
//! and audited like any others, and do not depend on the listening address or on TLS.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::body::{Body, Bytes};
use cairn_cli_tools::declare::{Client, Declared, MAX_RESPONSE_LEN, Transport, converge};
use cairn_gateway::gateway::Gateway;
use cairn_gateway::middleware::Service;
use cairn_gateway::origin::Peer;
use cairn_gateway::server::{Hooks, Limits};
use cairn_storage::cluster::RootCredentials;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response};

/// The validated state to create at startup.
pub struct Provisioning(Declared);

impl Provisioning {
    /// Reads and validates the declared state without changing anything. Returns `None` if there is none.
    pub fn load(file: Option<&Path>, buckets: &[String]) -> Result<Option<Self>> {
        if file.is_none() && buckets.is_empty() {
            return Ok(None);
        }
        let mut declared = file.map(Declared::load).transpose().context("--apply")?.unwrap_or_default();
        for name in buckets {
            declared.add_bucket(name).context("--bucket (CAIRN_BUCKETS)")?;
        }
        Ok(Some(Self(declared)))
    }

    /// Applies the state through `gateway`, as the root user.
    pub async fn apply(&self, gateway: &Gateway, root: Option<&RootCredentials>) -> Result<()> {
        let root = root.context(
            "--apply and --bucket need the root user's keys, which this process does not know: \
             set CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY",
        )?;
        let hooks =
            Hooks { ready: Arc::new(|| async { true }.boxed()), metrics: None, limits: Limits::default(), tls: None };
        let transport = InProcess(Service::new(gateway.clone(), hooks));
        let keys = (root.access_key.as_str(), root.secret_key.as_str());
        let client = Client::at_startup(Box::new(transport), keys, &gateway.settings().region);
        let changes = converge(&client, &self.0, |change| {
            tracing::info!(setting = change.setting, change = change.description, "applied a declared change");
        });
        let changes = Box::pin(changes).await.context("failed to apply the declared state")?;
        tracing::info!(changes, "the cluster matches the declared state");
        Ok(())
    }
}

struct InProcess(Service);

impl Transport for InProcess {
    fn send(&self, mut request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Bytes>>> {
        // The request crosses no network, so it counts as secure for `aws:SecureTransport`. The header says the same
        // in case the loopback address is a trusted proxy.
        request.extensions_mut().insert(Peer { address: Ipv4Addr::LOCALHOST.into(), secure: true });
        request.headers_mut().insert("x-forwarded-proto", HeaderValue::from_static("https"));
        Box::pin(async move {
            let (head, body) = Box::pin(self.0.handle(request.map(Body::from))).await.response.into_parts();
            let body = axum::body::to_bytes(Body::new(body), MAX_RESPONSE_LEN).await;
            Ok(Response::from_parts(head, body.context("failed to read the gateway's response")?))
        })
    }
}
