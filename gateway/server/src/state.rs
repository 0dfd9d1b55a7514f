//! The state that all requests on one port share.

use std::net::SocketAddr;
use std::sync::Arc;

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::auth::Rules;
use cairn_gateway_protocol::origin::{Origin, Peer};
use http::request;

use crate::options::Hooks;
use crate::pace::Closing;
use crate::ready::Ready;

/// The region that clients sign for until they know the real one.
pub(crate) const DISCOVERY_REGION: &str = "us-east-1";

/// Which APIs a port offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Both,
    /// Everything but the console. Holds the address of the console's port, if known.
    S3(Option<SocketAddr>),
    /// Only the console. Holds the number of the S3 port.
    Console(u16),
}

pub(crate) struct ServerState {
    pub port: Port,
    pub gateway: Gateway,
    pub hooks: Hooks,
    pub ready: Ready,
    /// The rules that signatures must satisfy.
    pub rules: Rules,
    /// The same for requests that discover the region.
    pub discovery_rules: Rules,
    /// Identifies this process in responses (`x-amz-id-2`).
    pub host_id: String,
    pub closing: Closing,
}

impl ServerState {
    pub fn new(port: Port, gateway: Gateway, hooks: Hooks) -> Self {
        let host_id = hex::encode(rand::random::<[u8; 16]>());
        let settings = gateway.settings();
        let rules = Rules { any_region: settings.any_region, version2: settings.sigv2, ..Rules::s3(&settings.region) };
        let discovery_rules = Rules { region: DISCOVERY_REGION.to_owned(), ..rules.clone() };
        let (ready, closing) = (Ready::new(hooks.ready.clone()), Arc::new(gateway.listeners().closing.clone()));
        Self { port, gateway, hooks, ready, rules, discovery_rules, host_id, closing }
    }

    /// Returns the client's address and scheme, if the request came over a connection.
    pub fn origin(&self, head: &request::Parts) -> Option<Origin> {
        Some(Origin::of(*head.extensions.get::<Peer>()?, &head.headers, &self.gateway.settings().trusted_proxies))
    }
}
