//! Loads the master keys, which encrypt stored secrets, from the environment, a file or a command's output. Each line
//! or PEM block is one key. The first key encrypts and all keys decrypt. Keys are never logged.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::secret_file::{self, MAX_SECRET_FILE_LEN};
use cairn_storage::seal::Keyring;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

/// Timeout of `master_key_command`.
const KEY_COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Sources of master keys other than `CAIRN_MASTER_KEY`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MasterKeySource {
    pub file: Option<PathBuf>,
    /// A shell command that prints the keys.
    pub command: Option<String>,
}

impl MasterKeySource {
    /// Loads the configured master keys. If there are none, the keyring is empty, and only the key derived from the
    /// cluster secret is used.
    ///
    /// # Errors
    /// More than one source is set, other users can read the file, the command fails, or a key is too short.
    pub async fn load(&self) -> Result<Keyring> {
        let variable = std::env::var_os("CAIRN_MASTER_KEY").filter(|value| !value.is_empty());
        let (source_name, text) = match (variable, &self.file, &self.command) {
            (None, None, None) => return Ok(Keyring::default()),
            (Some(text), None, None) => ("CAIRN_MASTER_KEY", text.into_encoded_bytes()),
            (None, Some(path), None) => {
                ("master_key_file", secret_file::read_raw(path).context("master_key_file")?.bytes().to_vec())
            }
            (None, None, Some(command)) => (
                "master_key_command",
                run_key_command(command, KEY_COMMAND_TIMEOUT).await.context("master_key_command")?,
            ),
            _ => bail!("CAIRN_MASTER_KEY, master_key_file and master_key_command are mutually exclusive: set only one"),
        };
        parse_keyring(&text).context(source_name)
    }
}

fn parse_keyring(text: &[u8]) -> Result<Keyring> {
    Ok(Keyring::parse(text)?)
}

async fn run_key_command(command: &str, timeout: Duration) -> Result<Vec<u8>> {
    let mut child = Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("failed to start `sh`")?;
    let out = child.stdout.take().context("failed to capture the command's output")?;
    let run = async {
        let mut text = Vec::new();
        out.take(MAX_SECRET_FILE_LEN + 1)
            .read_to_end(&mut text)
            .await
            .context("failed to read the command's output")?;
        ensure!(text.len() as u64 <= MAX_SECRET_FILE_LEN, "the command printed more than {MAX_SECRET_FILE_LEN} bytes");
        let status = child.wait().await.context("failed to wait for the command")?;
        ensure!(status.success(), "the command failed: {status}");
        Ok(text)
    };
    let result = tokio::time::timeout(timeout, run).await;
    result.with_context(|| format!("the command timed out after {} seconds", timeout.as_secs()))?
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const KEYS: &str = "the first key of two\n\n  the second key of two  \n";

    fn seals_with_first_of_both_keys(keyring: &Keyring) -> bool {
        let first = Keyring::new(["the first key of two"]).unwrap();
        let second = Keyring::new(["the second key of two"]).unwrap();
        keyring.seal("", b"x").unwrap() == first.seal("", b"x").unwrap()
            && *keyring.unseal("", &second.seal("", b"x").unwrap()).unwrap() == b"x"
    }

    #[tokio::test]
    async fn keys_are_read_from_a_private_file_or_a_command() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        std::fs::write(&path, KEYS).unwrap();
        let mode = |mode| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        let file = MasterKeySource { file: Some(path.clone()), command: None };
        mode(0o660);
        assert!(format!("{:#}", file.load().await.unwrap_err()).contains("chmod 600"));
        mode(0o600);
        assert!(seals_with_first_of_both_keys(&file.load().await.unwrap()));

        let command = MasterKeySource { file: None, command: Some(format!("cat {}", path.display())) };
        assert!(seals_with_first_of_both_keys(&command.load().await.unwrap()));
        let both = MasterKeySource { file: file.file, command: command.command };
        assert!(both.load().await.unwrap_err().to_string().contains("mutually exclusive"));
        assert_eq!(format!("{:?}", MasterKeySource::default().load().await.unwrap()), "[]");
    }

    #[tokio::test]
    async fn errors_of_a_key_command_do_not_reveal_its_output() {
        for (command, problem) in [
            ("echo a secret that is long; exit 3", "3"),
            ("sleep 60", "timed out"),
            ("while :; do echo a secret that is long; done", "more than"),
            ("echo a secret; exit 0", "at least"),
            ("printf 'a secret that is \\377 long'", "not UTF-8"),
            ("exit 0", "no master key"),
        ] {
            let message = run_key_command(command, Duration::from_secs(2))
                .await
                .and_then(|text| parse_keyring(&text))
                .unwrap_err();
            let message = format!("{message:#}");
            assert!(message.contains(problem) && !message.contains("a secret"), "{command}: {message}");
        }
    }
}
