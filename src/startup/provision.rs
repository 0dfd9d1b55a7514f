//! Applies `--bucket` and `--apply` at startup.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli_admin::declare::{ConvergeOutcome, DeclaredState, RetryingClient, confirm_and_apply_or_preview};
use cairn_gateway::gateway::Gateway;
use cairn_storage::cluster::RootCredentials;
use cairn_storage::cluster::identity::{self, DirectoryContents};

use super::own_gateway;

/// Timeout for finding out whether the data directories are new, in case a disk hangs.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The validated state to create at startup.
pub struct Provisioning(DeclaredState);

impl Provisioning {
    /// Reads and validates the declared state without changing anything. Returns `None` if there is none.
    pub fn load(file: Option<&Path>, buckets: &[String]) -> Result<Option<Self>> {
        if file.is_none() && buckets.is_empty() {
            return Ok(None);
        }
        let mut declared = file.map(DeclaredState::load).transpose().context("--apply")?.unwrap_or_default();
        for name in buckets {
            declared.add_bucket(name).context("--bucket (CAIRN_BUCKETS)")?;
        }
        declared.check_policies_allow_startup().context("--apply")?;
        Ok(Some(Self(declared)))
    }

    /// Fails if a server without `--join` would create a cluster in `directories` that the state conflicts with.
    pub async fn reject_conflict_with_new_cluster(
        &self,
        directories: &[PathBuf],
        root: Option<&RootCredentials>,
    ) -> Result<()> {
        match self.0.check_applies_to_new_cluster(root.map(|root| root.access_key.as_str())) {
            Err(conflict) if are_all_new(directories.to_vec()).await => Err(conflict.context("--apply")),
            _ => Ok(()),
        }
    }

    /// Applies the state through `gateway`, as the root user.
    pub async fn apply(&self, gateway: &Gateway, root: Option<&RootCredentials>) -> Result<()> {
        let client =
            RetryingClient::for_startup(own_gateway::connect_as_root(gateway, root, "--apply and --bucket need")?);
        let changes = confirm_and_apply_or_preview(&client, &self.0, |change| {
            tracing::info!(setting = change.setting, change = change.description, "applied a declared change");
        });
        let ConvergeOutcome { changes, warnings } =
            Box::pin(changes).await.context("failed to apply the declared state")?;
        for problem in &warnings {
            tracing::warn!(problem, "a declaration does not have its full effect");
        }
        if warnings.is_empty() {
            tracing::info!(changes, "the cluster matches the declared state");
        }
        Ok(())
    }
}

/// Returns whether every directory is known to be missing or empty. The node reports an unusable one when it starts.
async fn are_all_new(directories: Vec<PathBuf>) -> bool {
    let inspect = move || {
        directories.iter().all(|path| {
            matches!(identity::inspect_directory(path), Ok(DirectoryContents::Missing | DirectoryContents::Empty))
        })
    };
    matches!(tokio::time::timeout(INSPECT_TIMEOUT, tokio::task::spawn_blocking(inspect)).await, Ok(Ok(true)))
}
