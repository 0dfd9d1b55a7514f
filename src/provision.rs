//! Applies `--bucket` and `--apply` at startup.

use std::path::Path;

use anyhow::{Result, bail};
use cairn_gateway::gateway::Gateway;
use cairn_storage::cluster::RootCredentials;

/// The validated state to create at startup.
pub struct Provisioning;

impl Provisioning {
    /// Reads and validates the declared state without changing anything. Returns `None` if there is none.
    pub fn load(file: Option<&Path>, buckets: &[String]) -> Result<Option<Self>> {
        if file.is_none() && buckets.is_empty() {
            return Ok(None);
        }
        bail!("--apply and --bucket are not implemented")
    }

    /// Applies the state through `gateway`, as the root user.
    pub async fn apply(&self, _gateway: &Gateway, _root: Option<&RootCredentials>) -> Result<()> {
        bail!("--apply and --bucket are not implemented")
    }
}
