//! Moves a gateway off a cluster that was formed by mistake.
//!
//! The gateway's users, buckets, leases and cluster level all come from that cluster. So that none of them reaches the
//! real one, the gateway shuts down and executes itself again, under the same process id.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result};
use cairn_cli_common::log_output;
use cairn_cli_common::shutdown::Shutdown;
use cairn_storage::client::{Client, remote};
use cairn_storage::cluster::Credentials;
use cairn_storage::supervisor::tasks;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::options::Settings;

const RESTART_FAILED: &str = "failed to restart the gateway after it left the wrong cluster; start it again";

/// Tracks whether the gateway must leave its cluster.
#[derive(Default)]
pub struct Rejoin(CancellationToken);

impl Rejoin {
    /// Starts comparing the cluster of `client` with those at the other `--join` addresses.
    pub fn watch(&self, client: Client, settings: &Settings, credentials: Arc<Credentials>) {
        let due = self.0.clone();
        let (state, protocol) = ((client, settings.join.clone(), credentials, due), settings.calls.protocol);
        tasks::SEED_COMPARISON.spawn(state, move |(client, seeds, credentials, due)| async move {
            let Some(problem) = remote::seeds::watch(client, seeds, credentials, protocol).await else { return };
            tracing::error!(cause = problem.cause, action = problem.action, "restarting to leave the wrong cluster");
            due.cancel();
        });
    }

    /// Resolves when the gateway must leave its cluster, or shutdown is requested.
    pub fn or_shutdown(&self, shutdown: Shutdown) -> BoxFuture<'static, ()> {
        let due = self.0.clone();
        async move { shutdown.unless(due.cancelled()).await.unwrap_or(()) }.boxed()
    }

    /// Runs the last steps of startup, and abandons them if the gateway must leave its cluster.
    pub async fn interrupting(&self, startup: impl Future<Output = Result<()>>) -> Result<()> {
        self.0.run_until_cancelled(startup).await.unwrap_or(Ok(()))
    }

    /// Replaces this process with a new gateway if it left its cluster, unless shutdown was requested meanwhile.
    ///
    /// # Errors
    /// The binary cannot be executed.
    pub fn restart_if_due(&self, shutdown: &Shutdown) -> Result<()> {
        if !self.0.is_cancelled() || shutdown.clone().requested().now_or_never().is_some() {
            return Ok(());
        }
        let mut command = Command::new(std::env::current_exe().context(RESTART_FAILED)?);
        let mut arguments = std::env::args_os();
        log_output::flush();
        Err(command.arg0(arguments.next().unwrap_or_default()).args(arguments).exec()).context(RESTART_FAILED)
    }
}
