//! Starts `cairn backup`, which takes master keys from the same sources as a server.

use anyhow::Result;
use cairn_cli_backup::BackupArgs;

use crate::secrets::master_key::MasterKeySource;

/// # Errors
/// The master keys cannot be loaded, or see [`cairn_cli_backup::run`].
pub async fn run(mut arguments: BackupArgs) -> Result<()> {
    if let Some(keys) = arguments.master_keys() {
        let source = MasterKeySource { file: keys.master_key_file.clone(), command: keys.master_key_command.clone() };
        keys.loaded = source.load().await?;
    }
    cairn_cli_backup::run(arguments).await
}
