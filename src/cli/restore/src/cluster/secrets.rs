//! Makes the secrets in the loaded metadata usable in the new cluster.

use anyhow::{Context, Result, ensure};
use cairn_cli_backup::repository::BackupIndex;
use cairn_gateway_maintenance::restore::offline;
use cairn_storage::cluster::RootCredentials;
use cairn_storage::node::Node;
use cairn_storage::seal::PortableKey;
use cairn_storage::types::ROOT_GROUP;
use cairn_storage_api::meta::queries;

use crate::faults::RestoreProblemList;

/// Re-encrypts users' secret keys and bucket keys under the new cluster's master key, after which the old cluster's is
/// no longer needed. Returns the number of keys that cannot be decrypted. `locked_before` is that number in the run
/// that this one resumes, if any.
pub async fn reseal_secrets_and_count_locked(
    node: &Node,
    index: &BackupIndex,
    allows_locked: bool,
    locked_before: Option<u64>,
) -> Result<u64> {
    let backup_key =
        PortableKey::from_bytes(index.portable_key()).context("the backup's master key has an unknown format")?;
    let keyring = node.keyring().with_portable_key(&backup_key)?;
    let mut locked = RestoreProblemList::default();
    for name in offline::reseal_secrets(&node.client(), &keyring).await.context("failed to re-encrypt the secrets")? {
        locked.add(&name);
    }
    // Not even `allows_locked` gives up secrets that the backup still has.
    ensure!(
        locked_before.is_none_or(|before| locked.count() <= before),
        "the interrupted restore encrypted the secrets under another master key or cluster secret; repeat it with the \
         same master keys and CAIRN_CLUSTER_SECRET, or empty the directories to start over"
    );
    if !allows_locked {
        locked.fail_if_any(
            "secrets in the backup that are encrypted under a master key that was not given",
            "Pass the old cluster's master keys with --master-key-file, --master-key-command or CAIRN_MASTER_KEY. If \
             they are lost, --allow-locked-keys restores everything else.",
        )?;
    }
    Ok(locked.count())
}

/// Returns root's keys, and whether they are new because the old ones cannot be decrypted. A server makes the keys in
/// `root-credentials` root's when it starts.
pub async fn recover_or_generate_root_keys(node: &Node) -> Result<(RootCredentials, bool)> {
    let users = node.client().read(ROOT_GROUP, queries::Users {}).await?;
    let old = users.iter().find(|user| user.root).and_then(|root| {
        let secret_key = node.keyring().unseal_secret_key(&root.access_key, &root.secret_key).ok()?;
        Some(RootCredentials::new(&root.access_key, &secret_key))
    });
    Ok(old.map_or_else(|| (RootCredentials::random(), true), |old| (old, false)))
}
