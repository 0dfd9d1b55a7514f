//! Passes an operator's request to reload, SIGHUP, to the tasks that poll files.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::sync::watch;

static RELOAD_REQUESTS: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Ends the current or next wait of every [`ReloadTimer`].
pub fn request_reload() {
    RELOAD_REQUESTS.send_replace(());
}

/// The pause between two polls of a file.
pub struct ReloadTimer {
    interval: Duration,
    requests: watch::Receiver<()>,
}

impl ReloadTimer {
    pub fn new(interval: Duration) -> Self {
        Self { interval, requests: RELOAD_REQUESTS.subscribe() }
    }

    /// Waits until the next poll is due. Returns whether a reload was requested.
    pub async fn wait_for_poll_or_reload(&mut self) -> bool {
        tokio::time::timeout(self.interval, self.requests.changed()).await.is_ok()
    }
}
