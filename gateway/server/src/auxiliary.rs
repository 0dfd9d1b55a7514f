//! Serves a port that needs few connections, such as the metrics port, within its share of the file descriptors.

use axum::Router;
use cairn_storage_base::descriptors;
use cairn_storage_base::runtime;
use futures::future::BoxFuture;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;

use crate::accept::{OverflowTasks, accept_connection};

/// Size of a connection's buffer, which also limits a request head, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// Serves `router` over HTTP/1.1, and never returns. At the connection limit, a new connection evicts the oldest.
pub fn serve_auxiliary(listener: TcpListener, router: Router) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut connections = OverflowTasks::default();
        loop {
            let (stream, _) = accept_connection(&listener).await;
            let service = TowerToHyperService::new(router.clone());
            let connection =
                http1::Builder::new().max_buf_size(BUFFER_BYTES).serve_connection(TokioIo::new(stream), service);
            connections
                .push_evicting_oldest(
                    runtime::spawn(connection).abort_handle(),
                    descriptors::installed_limits().auxiliary_connections,
                )
                .await;
        }
    })
}
