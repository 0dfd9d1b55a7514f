//! The audit log: who did what, from where, under which permission, and with what result. A request records these facts
//! on its [`AuditTrail`]. When it ends, they become one JSON line, which is queued for every sink without blocking.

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
use cairn_gateway_policy::IpNetwork;
use cairn_gateway_protocol::origin::{ClientOrigin, RemotePeer};
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::runtime;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::now_ms;
use http::HeaderMap;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub use self::notes::{AccessLogNotes, LoggedDeletion};
pub use self::pasted_secrets::access_key_in_path;
use self::queue::SinkQueue;
use self::search::AuditSearchSource;
pub(crate) use self::search::{AuditCursor, AuditSearchPage};
pub use self::subjects::AuditSubject;
pub use self::trail::ResponseSummary;
pub use self::trail::{AuditTrail, RejectedCaller};

/// Maximum number of bytes passed to a sink at once, unless a single line is longer.
const MAX_BATCH_LEN: usize = 1 << 20;

/// Initial and maximum retry delay for a failing sink.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The destinations of the audit log. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditDestinations {
    pub file: Option<PathBuf>,
    /// Size in bytes at which the log file is rotated.
    pub max_file_len: u64,
    /// An http or https URL, to which lines are posted.
    pub webhook: Option<String>,
    /// The syslog address: `udp://HOST:PORT`, `tcp://HOST:PORT` or `unix:PATH`.
    pub syslog: Option<String>,
}

/// A destination for audit log lines.
trait AuditSink: Send + 'static {
    /// How long to wait for more lines to batch with the first one.
    const LINGER: Duration = Duration::ZERO;

    /// Sends newline-terminated lines and removes the delivered ones from `lines`. The rest are retried.
    fn send(&mut self, lines: &mut VecDeque<Bytes>) -> impl Future<Output = io::Result<()>> + Send;
}

/// This process's audit log. Cheap to clone.
#[derive(Clone, Default)]
pub struct AuditLog(Option<Arc<AuditLogState>>);

struct AuditLogState {
    /// The host name, because several gateways may write to the same destination.
    host_name: String,
    queues: Vec<Arc<SinkQueue>>,
    search_source: AuditSearchSource,
    tasks: Mutex<JoinSet<()>>,
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("AuditLog").field(&self.0.is_some()).finish()
    }
}

impl AuditLog {
    /// Starts audit logging to the given destinations.
    ///
    /// # Errors
    /// The file cannot be opened, or a destination is invalid.
    pub fn start(destinations: &AuditDestinations) -> io::Result<Self> {
        let server = host_name();
        let search_source = AuditSearchSource::Memory(Mutex::default());
        let mut state = AuditLogState { host_name: server, queues: Vec::new(), search_source, tasks: Mutex::default() };
        if let Some(path) = &destinations.file {
            let file = file::FileSink::open(path, destinations.max_file_len)?;
            if let Some(paths) = file.file_paths() {
                state.search_source = AuditSearchSource::Files(paths);
            }
            state.start_sink("file", file);
        }
        if let Some(url) = &destinations.webhook {
            state.start_sink("webhook", webhook::WebhookSink::new(url)?);
        }
        if let Some(address) = &destinations.syslog {
            state.start_sink("syslog", syslog::SyslogSink::new(address, &state.host_name)?);
        }
        Ok(Self((!state.queues.is_empty()).then(|| Arc::new(state))))
    }

    /// Shuts the log down. Queued lines that are not delivered within `flush_timeout` are lost.
    pub async fn shut_down(&self, flush_timeout: Duration) {
        let Some(state) = &self.0 else { return };
        for queue in &state.queues {
            queue.close();
        }
        let mut tasks = std::mem::take(&mut *state.tasks.lock());
        if timeout(flush_timeout, async { while tasks.join_next().await.is_some() {} }).await.is_err() {
            tracing::warn!("timed out flushing the audit log at shutdown; some lines were not delivered");
        }
    }

    /// Returns whether searches read files rather than only recent lines in memory, or `None` if auditing is off.
    pub fn has_files(&self) -> Option<bool> {
        self.0.as_ref().map(|state| matches!(state.search_source, AuditSearchSource::Files(_)))
    }

    /// Returns up to `limit` matching lines before the cursor, newest first. Only one search runs at a time.
    ///
    /// # Errors
    /// A file cannot be read.
    pub(crate) async fn search(
        &self,
        before: Option<AuditCursor>,
        limit: usize,
        matches: impl Fn(&serde_json::Value) -> bool + Send + 'static,
    ) -> io::Result<AuditSearchPage> {
        static SEARCH_PERMIT: Semaphore = Semaphore::const_new(1);
        let Some(state) = self.0.clone() else { return Ok(AuditSearchPage::default()) };
        let permit = SEARCH_PERMIT.acquire().await;
        let search = move || {
            let _permit = permit;
            state.search_source.search(before, limit, matches)
        };
        runtime::spawn_blocking(search).await?
    }

    /// Starts the audit trail of a new request. If the request could not be parsed, only the address that it came from
    /// is known.
    pub fn begin_trail(
        &self,
        request_id: &str,
        peer: Option<RemotePeer>,
        headers: &HeaderMap,
        trusted_proxies: &[IpNetwork],
    ) -> AuditTrail {
        if self.0.is_some() {
            self.begin_trail_even_without_log(request_id, peer, headers, trusted_proxies)
        } else {
            AuditTrail::default()
        }
    }

    /// Like [`Self::begin_trail`], but the trail collects facts even if there is no audit log.
    pub fn begin_trail_even_without_log(
        &self,
        request_id: &str,
        peer: Option<RemotePeer>,
        headers: &HeaderMap,
        trusted_proxies: &[IpNetwork],
    ) -> AuditTrail {
        AuditTrail::new(
            self.0.clone(),
            request_id,
            peer.map(|peer| ClientOrigin::resolve(peer, headers, trusted_proxies)),
            headers,
        )
    }
}

impl AuditLogState {
    fn start_sink(&mut self, name: &'static str, sink: impl AuditSink) {
        let queue = Arc::new(SinkQueue::new(name));
        self.queues.push(queue.clone());
        let delivery = Arc::new(tokio::sync::Mutex::new(SinkDelivery { queue, sink, lines: VecDeque::new() }));
        self.tasks.lock().spawn(tasks::AUDIT.run(delivery, run_sink_delivery_loop));
    }

    fn push_line(&self, line: Bytes) {
        self.search_source.remember_line(&line);
        for queue in &self.queues {
            queue.push_dropping_oldest(line.clone());
        }
    }
}

/// The state of a sink's task, which outlives a restart of that task.
struct SinkDelivery<S> {
    queue: Arc<SinkQueue>,
    sink: S,
    /// The lines that have left the queue, and are not yet delivered.
    lines: VecDeque<Bytes>,
}

/// Delivers queued lines to a sink, with retries, until the queue is closed and empty.
async fn run_sink_delivery_loop<S: AuditSink>(delivery: Arc<tokio::sync::Mutex<SinkDelivery<S>>>) {
    let SinkDelivery { queue, sink, lines } = &mut *delivery.lock().await;
    while !lines.is_empty() || queue.wait_for_batch(MAX_BATCH_LEN, S::LINGER).await {
        if lines.is_empty() {
            *lines = queue.take_batch(MAX_BATCH_LEN);
        }
        let mut retry_delay = RETRY_BACKOFF.first;
        while let Err(error) = sink.send(lines).await {
            metrics::counter!("cairn_audit_failures_total", "sink" => queue.sink_name).increment(1);
            if retry_delay == RETRY_BACKOFF.first {
                tracing::warn!(sink = queue.sink_name, %error, "failed to deliver audit log lines; they stay queued and will be retried");
            }
            sleep(retry_delay).await;
            retry_delay = RETRY_BACKOFF.next_delay(retry_delay);
        }
        lines.clear();
        if retry_delay != RETRY_BACKOFF.first {
            tracing::info!(sink = queue.sink_name, "audit log delivery has resumed");
        }
    }
}

/// Returns the machine's host name.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

fn invalid_input(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, problem)
}

#[cfg(test)]
#[path = "audit_test.rs"]
mod tests;
