//! Moves a gateway off a cluster that was formed by mistake.
//!
//! The gateway's users, buckets, leases and cluster level all come from that cluster. So that none of them reaches the
//! real one, the gateway shuts down and executes itself again, under the same process id.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result};
use cairn_cli_common::log_output;
use cairn_cli_common::shutdown::ShutdownSignal;
use cairn_storage::client::{Client, remote};
use cairn_storage::cluster::ClusterCredentials;
use cairn_storage::supervisor::tasks;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::options::ProcessSettings;

const RESTART_FAILED_MESSAGE: &str = "failed to restart the gateway after it left the wrong cluster; start it again";

/// Tracks whether the gateway must leave its cluster.
#[derive(Default)]
pub struct WrongClusterWatch(CancellationToken);

impl WrongClusterWatch {
    /// Starts comparing the cluster of `client` with those at the other `--join` addresses.
    pub fn start_comparing_seeds(
        &self,
        client: Client,
        settings: &ProcessSettings,
        credentials: Arc<ClusterCredentials>,
    ) {
        let restart_token = self.0.clone();
        let state = (client, settings.join.clone(), credentials, restart_token);
        let protocol = settings.rpc_settings.protocol;
        tasks::SEED_COMPARISON.spawn(state, move |(client, seeds, credentials, restart_token)| async move {
            let Some(problem) = remote::seeds::watch_for_mistaken_cluster(client, seeds, credentials, protocol).await
            else {
                return;
            };
            tracing::error!(cause = problem.cause, action = problem.action, "restarting to leave the wrong cluster");
            restart_token.cancel();
        });
    }

    /// Resolves when the gateway must leave its cluster, or shutdown is requested.
    pub fn wait_for_restart_or_shutdown(&self, shutdown: ShutdownSignal) -> BoxFuture<'static, ()> {
        let restart_token = self.0.clone();
        async move { shutdown.run_until_requested(restart_token.cancelled()).await.unwrap_or(()) }.boxed()
    }

    /// Runs the last steps of startup, and abandons them if the gateway must leave its cluster.
    pub async fn run_unless_restarting(&self, startup: impl Future<Output = Result<()>>) -> Result<()> {
        self.0.run_until_cancelled(startup).await.unwrap_or(Ok(()))
    }

    /// Replaces this process with a new gateway if it left its cluster, unless shutdown was requested meanwhile.
    ///
    /// # Errors
    /// The binary cannot be executed.
    pub fn reexec_if_restart_requested(&self, shutdown: &ShutdownSignal) -> Result<()> {
        if !self.0.is_cancelled() || shutdown.clone().wait_until_requested().now_or_never().is_some() {
            return Ok(());
        }
        let mut command = Command::new(std::env::current_exe().context(RESTART_FAILED_MESSAGE)?);
        let mut arguments = std::env::args_os();
        log_output::flush();
        Err(command.arg0(arguments.next().unwrap_or_default()).args(arguments).exec()).context(RESTART_FAILED_MESSAGE)
    }
}
