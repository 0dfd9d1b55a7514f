//! The state that all requests on one port share.

use std::net::SocketAddr;
use std::sync::Arc;

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::origin::{ClientOrigin, RemotePeer};
use http::request;

use crate::options::ServerHooks;
use crate::pace::ShutdownToken;
use crate::ready::ReadinessCache;

/// The region that clients sign for until they know the real one.
pub(crate) const DISCOVERY_REGION: &str = "us-east-1";

/// Which APIs a port offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PortRole {
    Both,
    /// Everything but the console. Holds the address of the console's port, if known.
    S3(Option<SocketAddr>),
    /// Only the console. Holds the number of the S3 port.
    Console(u16),
}

pub(crate) struct ServerState {
    pub port: PortRole,
    pub gateway: Gateway,
    pub hooks: ServerHooks,
    pub readiness: ReadinessCache,
    /// The rules that signatures must satisfy.
    pub signature_rules: SignatureRules,
    /// The same for requests that discover the region.
    pub discovery_rules: SignatureRules,
    /// Identifies this process in responses (`x-amz-id-2`).
    pub host_id: String,
    pub shutdown_token: ShutdownToken,
}

impl ServerState {
    pub fn new(port: PortRole, gateway: Gateway, hooks: ServerHooks) -> Self {
        let host_id = hex::encode(rand::random::<[u8; 16]>());
        let settings = gateway.settings();
        let signature_rules = SignatureRules {
            any_region: settings.any_region,
            version2: settings.sigv2,
            ..SignatureRules::for_s3(&settings.region)
        };
        let discovery_rules = SignatureRules { region: DISCOVERY_REGION.to_owned(), ..signature_rules.clone() };
        let readiness = ReadinessCache::new(hooks.ready.clone());
        let shutdown_token = Arc::new(gateway.listeners().closing.clone());
        Self { port, gateway, hooks, readiness, signature_rules, discovery_rules, host_id, shutdown_token }
    }

    /// Returns the client's address and scheme, if the request came over a connection.
    pub fn client_origin(&self, head: &request::Parts) -> Option<ClientOrigin> {
        Some(ClientOrigin::resolve(
            *head.extensions.get::<RemotePeer>()?,
            &head.headers,
            &self.gateway.settings().trusted_proxies,
        ))
    }
}
