//! Loads the configured event targets and their tokens. Tokens are never logged.

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::secret_file;
use cairn_gateway::events::{EventTarget, EventTargets, OutboundCertificates};
use cairn_storage::text_file;

/// The settings that define event targets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventTargetSettings {
    /// Webhook targets, each as `NAME=URL`.
    pub webhooks: Vec<String>,
    pub brokers: Vec<String>,
    /// File with one `NAME=TOKEN` per line, used in addition to `CAIRN_EVENT_TOKENS`.
    pub token_file: Option<PathBuf>,
    /// CA certificates (PEM) for verifying targets.
    pub ca: Option<PathBuf>,
    /// A client certificate and its key for brokers, in PEM.
    pub identity: Option<PathBuf>,
}

impl EventTargetSettings {
    /// Reads the tokens and certificates, and builds the event targets.
    ///
    /// # Errors
    /// A target is invalid or duplicated, a token matches no target, a file cannot be read, or other users can read the
    /// token file.
    pub fn load_targets(&self) -> Result<EventTargets> {
        let named_targets = self.webhooks.iter().chain(&self.brokers).filter_map(|target| target.split_once('='));
        let names: Vec<&str> = named_targets.map(|(name, _)| name).collect();
        let given = std::env::var("CAIRN_EVENT_TOKENS").unwrap_or_default();
        let mut tokens = parse_tokens(&text_file::decode(given.as_bytes())?, &names).context("CAIRN_EVENT_TOKENS")?;
        if let Some(path) = &self.token_file {
            let text = secret_file::read(path).context("event_token_file")?;
            tokens.extend(self::parse_tokens(&text, &names).context("event_token_file")?);
        }
        let ca_pem = self.ca.as_deref().map(text_file::read_pem).transpose().context("event_ca")?;
        let identity = self.identity.as_deref().map(secret_file::read_pem).transpose().context("event_identity")?;
        let tls = OutboundCertificates {
            trusted: ca_pem.as_ref().map(|pem| pem.as_bytes()),
            identity: identity.as_deref().map(str::as_bytes),
        };
        let mut targets: Vec<EventTarget> = Vec::new();
        for (setting, given) in [("event_webhook", &self.webhooks), ("event_broker", &self.brokers)] {
            for (number, target) in (1..).zip(given) {
                // Report the position, not the text: any part of it may belong to a URL with a secret.
                let Some((name, url)) = target.split_once('=') else { bail!("{setting} {number} is not NAME=URL") };
                let token = tokens.iter().find(|(other_name, _)| other_name == name).map(|(_, token)| token.as_str());
                let target = match setting {
                    "event_webhook" => EventTarget::webhook(name, url, token, tls.trusted),
                    _ => EventTarget::broker(name, url, token, tls),
                };
                let target = target.with_context(|| format!("{setting} {number}"))?;
                let is_new = targets.iter().all(|other| other.name() != target.name());
                ensure!(is_new, "{setting} {number} has the same name as another target; rename one of the two");
                targets.push(target);
            }
        }
        Ok(EventTargets::new(targets))
    }
}

/// Parses the tokens of the targets in `names`. Errors give only a line number, because the line may hold a token.
fn parse_tokens(text: &str, names: &[&str]) -> Result<Vec<(String, String)>> {
    let mut tokens = Vec::new();
    for (number, line) in text_file::content_lines(text) {
        let (name, token) = line.split_once('=').with_context(|| format!("line {number} is not NAME=TOKEN"))?;
        let name = name.trim();
        // As in MinIO, a webhook and a broker may share a name. Reject a token for such a name, because neither target
        // may receive the other's secret.
        let count = names.iter().filter(|other_name| **other_name == name).count();
        ensure!(count == 1, "the name on line {number} matches {count} targets; it must match exactly one");
        tokens.push((name.to_owned(), token.trim().to_owned()));
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn load(webhooks: &[&str], tokens: &str) -> Result<EventTargets> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        std::fs::write(&path, tokens).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        let webhooks = webhooks.iter().map(|webhook| (*webhook).to_owned()).collect();
        EventTargetSettings { webhooks, token_file: Some(path), ..EventTargetSettings::default() }.load_targets()
    }

    #[test]
    fn target_names_are_unique_and_each_token_matches_a_target() {
        let url = "http://127.0.0.1:1/s3cret";
        let a = format!("a={url}?x=y");
        let b = format!("b={url}");
        let events = load(&[&a, &b], "b = s3cret\n\na=Basic s3cret=\n").unwrap();
        assert_eq!(format!("{events:?}"), "[\"a:webhook\", \"b:webhook\"]");
        for problem in [
            load(&[&a, &a], ""),
            load(&[&a], "b=s3cret"),
            load(&[&a], "s3cret"),
            load(&[url], ""),
            load(&["a=s3cret"], ""),
            load(&["http://127.0.0.1:1/s3cret?x=y"], ""),
            load(&[&a], "s3cret=="),
        ] {
            let problem = format!("{:#}", problem.unwrap_err());
            assert!(!problem.contains("s3cret"), "{problem}");
        }
        assert!(load(&[], "").is_ok());
    }
}
