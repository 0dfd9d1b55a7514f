//! Accepts TCP connections, and caps the number of overflow connections (such as those beyond the connection limit) by
//! evicting the oldest.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use cairn_storage_base::descriptors;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;

/// Accepts the next connection. Cancel-safe.
pub(crate) async fn accept_connection(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    accept_or_free_descriptor(listener, || std::future::ready(false)).await
}

/// Like [`accept`], but calls `free_descriptor` when none is left. That function returns whether to retry at once.
pub(crate) async fn accept_or_free_descriptor<F: Future<Output = bool>>(
    listener: &TcpListener,
    free_descriptor: impl Fn() -> F,
) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            // A dual-stack socket reports an IPv4 client as `::ffff:ADDRESS`.
            Ok((stream, peer)) => return (stream, SocketAddr::new(peer.ip().to_canonical(), peer.port())),
            Err(error) => {
                if descriptors::is_fd_exhaustion(&error) && free_descriptor().await {
                    continue;
                }
                // The error concerns one connection, or the process is out of file descriptors. Both are transient.
                tracing::warn!(%error, "failed to accept connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// The tasks that serve overflow connections, such as those accepted beyond the connection limit. A new task evicts the
/// oldest, so that idle clients cannot lock out an active one.
#[derive(Default)]
pub(crate) struct OverflowTasks(VecDeque<AbortHandle>);

impl OverflowTasks {
    /// Returns once evicted tasks have closed their sockets, so that a burst cannot exceed `max_tasks` descriptors.
    pub(super) async fn push_evicting_oldest(&mut self, task: AbortHandle, max_tasks: usize) {
        self.0.retain(|task| !task.is_finished());
        while self.0.len() >= max_tasks.max(1) {
            if let Some(oldest) = self.0.pop_front() {
                oldest.abort();
                while !oldest.is_finished() {
                    tokio::task::yield_now().await;
                }
            }
        }
        self.0.push_back(task);
    }
}
