//! The interface through which a simulation replaces sockets, TLS and HTTP framing. Signatures, lanes, timeouts and
//! routes stay in use.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use futures::future::BoxFuture;
use http::{Extensions, Request, Response};

/// Adds the caller's address to a request.
pub type IdentifyCaller = Arc<dyn Fn(&mut Extensions, IpAddr) + Send + Sync>;

/// The network, as the calling process sees it.
pub trait SimulatedNetwork: Sync {
    /// Serves `router` until the future is dropped, which also closes its connections.
    fn listen(&self, address: SocketAddr, router: Router, identify: IdentifyCaller) -> BoxFuture<'static, ()>;
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn SimulatedConnection>>>;
}

/// A connection that carries concurrent requests.
pub trait SimulatedConnection: Send + Sync {
    /// After an error, the request may have arrived.
    fn send(&self, request: Request<Body>) -> BoxFuture<'_, io::Result<Response<Body>>>;
    fn is_closed(&self) -> bool;
}

pub(crate) static SIMULATED_NETWORK: OnceLock<&'static dyn SimulatedNetwork> = OnceLock::new();

/// Returns the network that a simulation has installed.
pub fn installed_network() -> Option<&'static dyn SimulatedNetwork> {
    SIMULATED_NETWORK.get().copied()
}

/// Replaces the network of this process. Only the first call has an effect.
pub fn install_network(network: &'static dyn SimulatedNetwork) {
    SIMULATED_NETWORK.get_or_init(|| network);
}
