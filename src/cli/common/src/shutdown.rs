//! Shutdown signal handling. The first SIGTERM or SIGINT starts a graceful shutdown, whatever state the process is in.
//! The second kills the process immediately, which loses no acknowledged write.

use std::future::Future;
use std::io::{self, Write};
use std::sync::mpsc;

use anyhow::{Context, Result};
use cairn_storage_base::supervisor::tasks;
use rustix::process::{Signal, getpid, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::log_output;

/// Target of this module's log lines. Users' `RUST_LOG` filters refer to it, so it does not follow the module path.
const LOG_TARGET: &str = "cairn::ending";

/// Tracks whether shutdown has been requested. Cheap to clone.
#[derive(Clone)]
pub struct ShutdownSignal(CancellationToken);

impl ShutdownSignal {
    /// Starts listening for signals on a dedicated thread. The main runtime would miss them if all of its threads were
    /// blocked on a disk.
    ///
    /// # Errors
    /// The thread or the signal handlers cannot be set up.
    pub fn listen() -> Result<Self> {
        let token = CancellationToken::new();
        let (ready_sender, ready_receiver) = mpsc::channel();
        let thread = std::thread::Builder::new().name("signals".to_owned());
        thread.spawn({
            let token = token.clone();
            move || match handle_signals(&token, &ready_sender) {
                Ok(()) => {}
                Err(error) => drop(ready_sender.send(Err(error))),
            }
        })?;
        ready_receiver.recv().context("failed to start the signal handler thread")??;
        Ok(Self(token))
    }

    /// Requests shutdown, as a signal would.
    pub fn request(&self) {
        self.0.cancel();
    }

    /// Resolves when shutdown is requested.
    pub async fn wait_until_requested(self) {
        self.0.cancelled().await;
    }

    /// Returns the output of `work`, or drops it and returns `None` if shutdown is requested first.
    pub async fn run_until_requested<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.0.run_until_cancelled(work).await
    }
}

/// Exits without running the destructors of RocksDB's static objects. After a failed or interrupted startup, or with a
/// hung disk, a thread may still be inside a database, and would abort on finding those objects' locks destroyed.
pub fn flush_and_exit(status: u8) -> ! {
    log_output::flush();
    let _ = io::stdout().flush();
    exit_unflushed(status)
}

/// Like [`flush_and_exit`], but does not flush standard output, which may block.
#[expect(unsafe_code, reason = "the standard library has no exit that leaves out the handlers of `atexit`")]
pub fn exit_unflushed(status: u8) -> ! {
    // SAFETY: `_exit` takes any number, touches no memory of the process, and does not return.
    unsafe { libc::_exit(status.into()) }
}

fn handle_signals(token: &CancellationToken, ready_sender: &mpsc::Sender<io::Result<()>>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let listen = async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut next_signal = async || {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        // The receiver may have been dropped.
        let _ = ready_sender.send(Ok(()));
        next_signal().await;
        tracing::info!(
            target: LOG_TARGET,
            "shutting down after in-flight requests finish; signal again to exit immediately"
        );
        token.cancel();
        next_signal().await;
        tracing::warn!(target: LOG_TARGET, "received a second shutdown signal; exiting immediately");
        log_output::flush();
        Ok(kill_process(getpid(), Signal::KILL)?)
    };
    let mut result = Ok(());
    runtime.block_on(tasks::SIGNALS.run(Box::pin(async { result = listen.await })));
    result
}
