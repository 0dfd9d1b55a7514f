//! Loads SSE-KMS keys from a file, a key service (Vault or KES), or both. Keys and tokens are never logged.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::secret_file::{self, MAX_SECRET_FILE_LEN};
use cairn_gateway::sse::{KeyService, KmsKeys, VaultTokenSource};
use cairn_storage::text_file::{TextFile, content_lines, is_comment, read_pem};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KmsSettings {
    /// File of SSE-KMS keys, with one `NAME:KEY` per line.
    pub key_file: Option<PathBuf>,
    /// URL of Vault's transit engine.
    pub vault_url: Option<String>,
    /// File with the Vault token, as an alternative to `CAIRN_VAULT_TOKEN`. It is re-read while the process runs.
    pub vault_token_file: Option<PathBuf>,
    /// CA certificates (PEM) for verifying Vault.
    pub vault_ca: Option<PathBuf>,
    pub kes_url: Option<String>,
    /// File with the client certificate and private key for KES, in PEM.
    pub kes_identity: Option<PathBuf>,
    /// CA certificates (PEM) for verifying KES.
    pub kes_ca: Option<PathBuf>,
}

/// Reads the file of SSE-KMS keys. If its raw bytes parse, they are used without the usual clean-up of text files,
/// because a key must not change once it has encrypted objects.
fn read_kms_key_file(path: &Path) -> Result<KmsKeys> {
    let file = secret_file::read_raw(path)?;
    let raw = str::from_utf8(file.bytes()).unwrap_or_default();
    let Some(keys) = KmsKeys::parse(raw).ok().filter(|keys| keys.default_key_name().is_some()) else {
        // Comments become empty lines, so that errors keep their line numbers.
        let text = file.decode_text()?;
        let lines: Vec<_> = text.lines().map(|line| if is_comment(line.trim()) { "" } else { line }).collect();
        let keys = KmsKeys::parse(&lines.join("\n"))?;
        ensure!(
            keys.default_key_name().is_some(),
            "{} has no key; restore its NAME:KEY lines, or remove the setting if no object was encrypted with them",
            path.display()
        );
        return Ok(keys);
    };
    ensure!(
        raw.contains('\n') || !raw.trim().contains('\r'),
        "the lines of {} end with a carriage return (CR) alone, so they would be read as one key; save the file with \
         LF line ends. Only if objects were encrypted while it had these line ends, append one LF instead",
        path.display()
    );
    if !file.decode_text().is_ok_and(|text| content_lines(&text).eq(content_lines(raw))) {
        tracing::warn!(
            path = %path.display(),
            "a key in kms_key_file includes a bare carriage return or an invisible character; \
             do not edit that key, or the objects encrypted with it become unreadable"
        );
    }
    Ok(keys)
}

/// Reads the Vault token file. Unlike other secrets, it may be readable by the file's Unix group, because Vault Agent
/// runs as another user and writes it with mode 0640.
fn read_vault_token(path: &Path) -> Result<String> {
    let file = TextFile::read_bounded(path, MAX_SECRET_FILE_LEN)?;
    let name = path.display();
    let mode = file.mode() & 0o777;
    ensure!(mode & 0o027 == 0, "{name} has mode {mode:o}, which lets others read or replace the token; `chmod 640` it");
    Ok(file.decode_text()?.to_string())
}

impl KmsSettings {
    /// Loads the keys in the key file, and sets up the client for Vault or KES if one is configured.
    ///
    /// # Errors
    /// A file is unreadable, is readable by other users, or has a line that is not `NAME:KEY`; Vault does not have
    /// exactly one token; KES has no identity; or both services are configured.
    pub fn load(&self) -> Result<KmsKeys> {
        let keys =
            self.key_file.as_deref().map(read_kms_key_file).transpose().context("kms_key_file")?.unwrap_or_default();
        ensure!(self.vault_url.is_none() || self.kes_url.is_none(), "set vault_url or kes_url, not both");
        Ok(match self.build_vault_client()?.or(self.build_kes_client()?) {
            Some(service) => keys.with_service(service),
            None => keys,
        })
    }

    fn build_kes_client(&self) -> Result<Option<KeyService>> {
        let Some(url) = &self.kes_url else {
            ensure!(self.kes_identity.is_none() && self.kes_ca.is_none(), "kes_identity and kes_ca need kes_url");
            return Ok(None);
        };
        let identity = self.kes_identity.as_ref().context("kes_url needs kes_identity")?;
        let identity = secret_file::read_pem(identity).context("kes_identity")?;
        let ca_pem = self.kes_ca.as_deref().map(read_pem).transpose().context("kes_ca")?;
        KeyService::for_kes(url, identity.as_bytes(), ca_pem.as_ref().map(|pem| pem.as_bytes()))
            .map(Some)
            .context("invalid KES settings")
    }

    fn build_vault_client(&self) -> Result<Option<KeyService>> {
        let Some(url) = &self.vault_url else {
            ensure!(
                self.vault_token_file.is_none() && self.vault_ca.is_none(),
                "vault_token_file and vault_ca need vault_url"
            );
            return Ok(None);
        };
        let variable = std::env::var("CAIRN_VAULT_TOKEN").ok().filter(|token| !token.is_empty());
        let token: VaultTokenSource = match (variable, self.vault_token_file.clone()) {
            (Some(token), None) => Arc::new(move || Ok(token.clone())),
            (None, Some(path)) => {
                read_vault_token(&path).context("vault_token_file")?;
                Arc::new(move || read_vault_token(&path).map_err(|error| format!("{error:#}")))
            }
            _ => bail!("vault_url needs a token: set either CAIRN_VAULT_TOKEN or vault_token_file"),
        };
        let ca_pem = self.vault_ca.as_deref().map(read_pem).transpose().context("vault_ca")?;
        KeyService::for_vault(url, token, ca_pem.as_ref().map(|pem| pem.as_bytes())).map(Some).context("vault_url")
    }
}
