//! Passes an operator's request to reload, SIGHUP, to the tasks that poll files.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::sync::watch;

static REQUESTS: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Ends the current or next wait of every [`PollTimer`].
pub fn request() {
    REQUESTS.send_replace(());
}

/// The pause between two polls of a file.
pub struct PollTimer {
    interval: Duration,
    requests: watch::Receiver<()>,
}

impl PollTimer {
    pub fn new(interval: Duration) -> Self {
        Self { interval, requests: REQUESTS.subscribe() }
    }

    /// Waits until the next poll is due. Returns whether a reload was requested.
    pub async fn wait(&mut self) -> bool {
        tokio::time::timeout(self.interval, self.requests.changed()).await.is_ok()
    }
}
