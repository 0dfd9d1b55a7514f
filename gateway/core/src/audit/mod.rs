//! The audit log: who did what, from where, under which permission, and with what result. A request records these facts
//! on its [`Trail`]. When it ends, they become one JSON line, which is queued for every sink without blocking.

mod file;
mod notes;
mod pasted_secrets;
mod queue;
mod search;
mod subjects;
mod syslog;
mod trail;
mod webhook;

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_policy::Network;
use cairn_gateway_protocol::origin::{Origin, Peer};
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::runtime;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::now_ms;
use http::HeaderMap;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub use self::notes::{Deleted, Notes};
pub use self::pasted_secrets::access_key_in_path;
use self::queue::Queue;
use self::search::Source;
pub(crate) use self::search::{Cursor, Found};
pub use self::subjects::Subject;
pub use self::trail::End;
pub use self::trail::{RejectedCaller, Trail};

/// Maximum number of bytes passed to a sink at once, unless a single line is longer.
const BATCH_LEN: usize = 1 << 20;

/// Initial and maximum retry delay for a failing sink.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The destinations of the audit log. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Destinations {
    pub file: Option<PathBuf>,
    /// Size in bytes at which the log file is rotated.
    pub max_file_len: u64,
    /// An http or https URL, to which lines are posted.
    pub webhook: Option<String>,
    /// The syslog address: `udp://HOST:PORT`, `tcp://HOST:PORT` or `unix:PATH`.
    pub syslog: Option<String>,
}

/// A destination for audit log lines.
trait Sink: Send + 'static {
    /// How long to wait for more lines to batch with the first one.
    const LINGER: Duration = Duration::ZERO;

    /// Sends newline-terminated lines and removes the delivered ones from `lines`. The rest are retried.
    fn send(&mut self, lines: &mut VecDeque<Bytes>) -> impl Future<Output = io::Result<()>> + Send;
}

/// This process's audit log. Cheap to clone.
#[derive(Clone, Default)]
pub struct Audit(Option<Arc<Inner>>);

struct Inner {
    /// The host name, because several gateways may write to the same destination.
    server: String,
    queues: Vec<Arc<Queue>>,
    source: Source,
    tasks: Mutex<JoinSet<()>>,
}

impl std::fmt::Debug for Audit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Audit").field(&self.0.is_some()).finish()
    }
}

impl Audit {
    /// Starts audit logging to the given destinations.
    ///
    /// # Errors
    /// The file cannot be opened, or a destination is invalid.
    pub fn start(places: &Destinations) -> io::Result<Self> {
        let (server, source) = (server_name(), Source::Memory(Mutex::default()));
        let mut inner = Inner { server, queues: Vec::new(), source, tasks: Mutex::default() };
        if let Some(path) = &places.file {
            let file = file::File::open(path, places.max_file_len)?;
            if let Some(names) = file.names() {
                inner.source = Source::Files(names);
            }
            inner.add("file", file);
        }
        if let Some(url) = &places.webhook {
            inner.add("webhook", webhook::Webhook::new(url)?);
        }
        if let Some(address) = &places.syslog {
            inner.add("syslog", syslog::Syslog::new(address, &inner.server)?);
        }
        Ok(Self((!inner.queues.is_empty()).then(|| Arc::new(inner))))
    }

    /// Shuts the log down. Queued lines that are not delivered within `patience` are lost.
    pub async fn finish(&self, patience: Duration) {
        let Some(inner) = &self.0 else { return };
        for queue in &inner.queues {
            queue.close();
        }
        let mut tasks = std::mem::take(&mut *inner.tasks.lock());
        if timeout(patience, async { while tasks.join_next().await.is_some() {} }).await.is_err() {
            tracing::warn!("timed out flushing the audit log at shutdown; some lines were not delivered");
        }
    }

    /// Returns whether searches read files rather than only recent lines in memory, or `None` if auditing is off.
    pub fn has_files(&self) -> Option<bool> {
        self.0.as_ref().map(|inner| matches!(inner.source, Source::Files(_)))
    }

    /// Returns up to `limit` matching lines before the cursor, newest first. Only one search runs at a time.
    ///
    /// # Errors
    /// A file cannot be read.
    pub(crate) async fn search(
        &self,
        (before, limit): (Option<Cursor>, usize),
        is_wanted: impl Fn(&serde_json::Value) -> bool + Send + 'static,
    ) -> io::Result<Found> {
        static SEARCH_PERMIT: Semaphore = Semaphore::const_new(1);
        let Some(inner) = self.0.clone() else { return Ok(Found::default()) };
        let turn = SEARCH_PERMIT.acquire().await;
        let search = move || {
            let _turn = turn;
            inner.source.search(before, limit, is_wanted)
        };
        runtime::spawn_blocking(search).await?
    }

    /// Starts the audit trail of a new request. If the request could not be parsed, only the address that it came from
    /// is known.
    pub fn begin(&self, id: &str, from: (Option<Peer>, &HeaderMap), trusted_proxies: &[Network]) -> Trail {
        if self.0.is_some() { self.begin_traced(id, from, trusted_proxies) } else { Trail::default() }
    }

    /// Like [`Self::begin`], but the trail collects facts even if there is no audit log.
    pub fn begin_traced(&self, id: &str, from: (Option<Peer>, &HeaderMap), trusted_proxies: &[Network]) -> Trail {
        let (peer, headers) = from;
        Trail::new(self.0.clone(), id, peer.map(|peer| Origin::of(peer, headers, trusted_proxies)), headers)
    }
}

impl Inner {
    fn add(&mut self, name: &'static str, sink: impl Sink) {
        let queue = Arc::new(Queue::new(name));
        self.queues.push(queue.clone());
        let delivery = Arc::new(tokio::sync::Mutex::new(Delivery { queue, sink, lines: VecDeque::new() }));
        self.tasks.lock().spawn(tasks::AUDIT.run(delivery, run));
    }

    fn push(&self, line: Bytes) {
        self.source.keep(&line);
        for queue in &self.queues {
            queue.push(line.clone());
        }
    }
}

/// The state of a sink's task, which outlives a restart of that task.
struct Delivery<S> {
    queue: Arc<Queue>,
    sink: S,
    /// The lines that have left the queue, and are not yet delivered.
    lines: VecDeque<Bytes>,
}

/// Delivers queued lines to a sink, with retries, until the queue is closed and empty.
async fn run<S: Sink>(delivery: Arc<tokio::sync::Mutex<Delivery<S>>>) {
    let Delivery { queue, sink, lines } = &mut *delivery.lock().await;
    while !lines.is_empty() || queue.wait(BATCH_LEN, S::LINGER).await {
        if lines.is_empty() {
            *lines = queue.take(BATCH_LEN);
        }
        let mut pause = BACKOFF.first;
        while let Err(error) = sink.send(lines).await {
            metrics::counter!("cairn_audit_failures_total", "sink" => queue.name).increment(1);
            if pause == BACKOFF.first {
                tracing::warn!(sink = queue.name, %error, "failed to deliver audit log lines; they stay queued and will be retried");
            }
            sleep(pause).await;
            pause = BACKOFF.after(pause);
        }
        lines.clear();
        if pause != BACKOFF.first {
            tracing::info!(sink = queue.name, "audit log delivery has resumed");
        }
    }
}

/// Returns the machine's host name.
pub fn server_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, problem)
}

#[cfg(test)]
#[path = "audit_test.rs"]
mod tests;
