//! Settings that name the replication targets, and the loading of their keys. Keys are never logged.

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::endpoint::{ConnectOptions, build_http_client, parse_http_url};
use cairn_cli_common::secret_file;
use cairn_gateway::replication::{RemoteStore, TargetLink};
use cairn_storage::text_file;
use clap::Args;
use serde::Deserialize;

use super::section;

const KEYS_VARIABLE: &str = "CAIRN_REPLICATION_KEYS";
const MAX_NAME_LEN: usize = 64;
const MAX_BUCKET_LEN: usize = 63;

/// The region to sign for until a target names another.
const DEFAULT_REGION: &str = "us-east-1";

// Not a doc comment, because clap would use it as the command's description.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default)]
pub struct ReplicationArgs {
    /// S3 stores to which buckets may replicate
    ///
    /// A rule refers to a bucket there as `arn:cairn:replication::NAME:BUCKET`. The URL may end with `?region=REGION`.
    ///
    /// Use the same replication settings on all gateways.
    #[arg(
        long,
        env = "CAIRN_REPLICATION_TARGET",
        value_name = "NAME=URL,...",
        value_delimiter = ',',
        hide_env_values = true,
        help_heading = section::REPLICATION
    )]
    pub replication_target: Option<Vec<String>>,

    /// Buckets of this cluster that may use each target
    ///
    /// Repeat a name for several buckets. `NAME=PREFIX*` allows all buckets with that prefix, and `NAME=*` all buckets.
    /// Under those two forms, root must approve each destination. A bucket that is named in full may replicate to any
    /// bucket that the target's keys can write.
    #[arg(
        long,
        env = "CAIRN_REPLICATION_ALLOW",
        value_name = "NAME=BUCKET,...",
        value_delimiter = ',',
        help_heading = section::REPLICATION
    )]
    pub replication_allow: Option<Vec<String>>,

    /// File (mode 0600) of the targets' keys, one `NAME=ACCESS_KEY:SECRET_KEY` per line
    ///
    /// They are used in addition to those in `CAIRN_REPLICATION_KEYS`. For temporary keys, add the line
    /// `NAME.session_token=TOKEN` after them.
    #[arg(long, env = "CAIRN_REPLICATION_KEY_FILE", value_name = "FILE", help_heading = section::REPLICATION)]
    pub replication_key_file: Option<PathBuf>,

    /// CA certificates (PEM) for verifying replication targets [default: system trust store]
    #[arg(long, env = "CAIRN_REPLICATION_CA", value_name = "FILE", help_heading = section::REPLICATION)]
    pub replication_ca: Option<PathBuf>,
}

/// The keys with which requests to one target are signed.
struct TargetCredentials {
    target: String,
    access_key: String,
    secret_key: String,
    session_token: Option<String>,
}

impl ReplicationArgs {
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            replication_target: self.replication_target.or(other.replication_target),
            replication_allow: self.replication_allow.or(other.replication_allow),
            replication_key_file: self.replication_key_file.or(other.replication_key_file),
            replication_ca: self.replication_ca.or(other.replication_ca),
        }
    }

    /// Reads the keys and certificates, and builds a client for each target. Sends no request.
    ///
    /// # Errors
    /// A target is invalid, is named twice, or lacks keys or buckets; a key or a bucket matches no target; a file cannot
    /// be read; or other users can read the key file.
    pub fn load_targets(&self) -> Result<Vec<TargetLink>> {
        let mut targets: Vec<(&str, &str)> = Vec::new();
        // Errors give a position, not the text: any part of it may be a secret in the wrong place.
        for (number, target) in (1..).zip(self.replication_target.iter().flatten()) {
            let Some((name, url)) = target.split_once('=').filter(|(name, _)| is_target_name(name)) else {
                bail!("replication_target {number} is not NAME=URL with a name of letters, digits, `-` and `_`");
            };
            let is_new = targets.iter().all(|(other, _)| *other != name);
            ensure!(is_new, "replication_target {number} has the same name as another target; rename one of the two");
            targets.push((name, url));
        }
        let names: Vec<&str> = targets.iter().map(|(name, _)| *name).collect();
        let keys = self.load_keys(&names)?;
        let allowed = self.parse_allowed_buckets(&names)?;
        let build_link = |(name, url): (&str, &str)| {
            let Some(credentials) = keys.iter().find(|credentials| credentials.target == name) else {
                bail!("it has no keys: add `{name}=ACCESS_KEY:SECRET_KEY` to {KEYS_VARIABLE} or replication_key_file");
            };
            let store = self.build_store(url, credentials)?.with_session_token(credentials.session_token.clone());
            let buckets =
                allowed.iter().filter(|(target_name, _)| *target_name == name).map(|(_, bucket)| (*bucket).to_owned());
            let buckets: Vec<String> = buckets.collect();
            ensure!(!buckets.is_empty(), "no bucket may use it: add `{name}=BUCKET` to replication_allow");
            Ok(TargetLink::new(name.to_owned(), buckets, store))
        };
        targets
            .into_iter()
            .map(|target| build_link(target).with_context(|| format!("replication target {}", target.0)))
            .collect()
    }

    fn load_keys(&self, names: &[&str]) -> Result<Vec<TargetCredentials>> {
        let mut keys = Vec::new();
        let variable_text = std::env::var(KEYS_VARIABLE).unwrap_or_default();
        parse_keys_into(&text_file::decode(variable_text.as_bytes())?, names, &mut keys).context(KEYS_VARIABLE)?;
        if let Some(path) = &self.replication_key_file {
            let result = secret_file::read(path).and_then(|text| parse_keys_into(&text, names, &mut keys));
            result.context("replication_key_file")?;
        }
        Ok(keys)
    }

    /// Returns the pairs of target and bucket pattern.
    fn parse_allowed_buckets(&self, names: &[&str]) -> Result<Vec<(&str, &str)>> {
        let mut allowed = Vec::new();
        for (number, pair) in (1..).zip(self.replication_allow.iter().flatten()) {
            let Some((name, bucket)) = pair.split_once('=').filter(|(_, bucket)| is_bucket_pattern(bucket)) else {
                bail!("replication_allow {number} is not NAME=BUCKET or NAME=PREFIX*");
            };
            ensure!(names.contains(&name), "the name in replication_allow {number} is not in replication_target");
            allowed.push((name, bucket));
        }
        Ok(allowed)
    }

    fn build_store(&self, url: &str, credentials: &TargetCredentials) -> Result<RemoteStore> {
        let Ok(mut base) = parse_http_url(url) else {
            bail!("its URL does not begin with http:// or https://, or is invalid")
        };
        ensure!(
            base.username().is_empty() && base.password().is_none(),
            "its URL must not include keys: put them in {KEYS_VARIABLE} or replication_key_file"
        );
        let is_region = |text: &&str| !text.is_empty() && is_target_name(text);
        let region = base.query().map_or(Some(DEFAULT_REGION), |query| query.strip_prefix("region=").filter(is_region));
        let region =
            region.filter(|_| base.fragment().is_none()).context("its URL may end only with `?region=REGION`")?;
        let region = region.to_owned();
        base.set_query(None);
        let options = ConnectOptions { ca: self.replication_ca.clone(), ..ConnectOptions::default() };
        let keys = (credentials.access_key.clone(), credentials.secret_key.clone());
        Ok(RemoteStore::with_client(build_http_client(&base, &options).context("replication_ca")?, base, keys, region))
    }
}

fn is_target_name(name: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

fn is_bucket_pattern(pattern: &str) -> bool {
    let name = pattern.strip_suffix('*').unwrap_or(pattern);
    let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.');
    !pattern.is_empty() && name.len() <= MAX_BUCKET_LEN && name.bytes().all(is_valid)
}

/// Adds the keys in `text` to `keys`. Errors give only a line number, because the line may hold a secret.
fn parse_keys_into(text: &str, names: &[&str], keys: &mut Vec<TargetCredentials>) -> Result<()> {
    for (number, line) in text_file::content_lines(text) {
        if let Some((name, token)) = line.split_once('=')
            && let Some(name) = name.trim().strip_suffix(".session_token")
        {
            let credentials = keys.iter_mut().find(|credentials| credentials.target == name);
            let Some(TargetCredentials { session_token: session_token @ None, .. }) = credentials else {
                bail!("the session token on line {number} must follow its target's keys, once");
            };
            *session_token = Some(token.to_owned());
            continue;
        }
        let parts = line.split_once('=').and_then(|(name, pair)| Some((name, pair.split_once(':')?)));
        let parts = parts.map(|(name, (access, secret))| [name, access, secret].map(str::trim));
        let Some([name, access, secret]) = parts.filter(|parts| parts.iter().all(|part| !part.is_empty())) else {
            bail!("line {number} is not NAME=ACCESS_KEY:SECRET_KEY");
        };
        ensure!(names.contains(&name), "the name on line {number} is not in replication_target");
        ensure!(
            keys.iter().all(|credentials| credentials.target != name),
            "the target on line {number} already has keys"
        );
        keys.push(TargetCredentials {
            target: name.to_owned(),
            access_key: access.to_owned(),
            secret_key: secret.to_owned(),
            session_token: None,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const TARGET: &str = "far=http://127.0.0.1:1";
    const KEYS: &str = "far=access:s3cret";

    fn load(targets: &[&str], allowed: &[&str], keys: &str) -> Result<Vec<TargetLink>> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        std::fs::write(&path, keys).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        let list = |items: &[&str]| Some(items.iter().map(|item| (*item).to_owned()).collect());
        let replication_target = list(targets);
        let replication_allow = list(allowed);
        ReplicationArgs {
            replication_target,
            replication_allow,
            replication_key_file: Some(path),
            replication_ca: None,
        }
        .load_targets()
    }

    #[test]
    fn a_target_gets_its_keys_and_buckets() {
        let links = load(&[&format!("{TARGET}/?region=eu-west-1")], &["far=photos", "far=logs-*"], KEYS).unwrap();
        let targets = cairn_gateway::replication::targets_from_links(&links);
        assert_eq!(targets.all()[0].endpoint, "http://127.0.0.1:1");
        assert_eq!(targets.all()[0].buckets, ["photos", "logs-*"]);
    }

    #[test]
    fn invalid_settings_are_refused_without_showing_a_secret() {
        for (result, expected) in [
            (load(&[TARGET, TARGET], &["far=*"], KEYS), "same name"),
            (load(&["http://a:s3cret@127.0.0.1:1/?a=b"], &[], ""), "not NAME=URL"),
            (load(&["far=s3cret"], &["far=*"], KEYS), "does not begin with"),
            (load(&["far=http://a:s3cret@127.0.0.1:1"], &["far=*"], KEYS), "must not include keys"),
            (load(&["far=http://127.0.0.1:1?key=s3cret"], &["far=*"], KEYS), "?region="),
            (load(&[TARGET], &[], KEYS), "no bucket may use it"),
            (load(&[TARGET], &["far=*-logs"], KEYS), "not NAME=BUCKET"),
            (load(&[TARGET], &["near=photos"], KEYS), "not in replication_target"),
            (load(&[TARGET], &["far=*"], ""), "has no keys"),
            (load(&[TARGET], &["far=*"], "far=s3cret"), "line 1 is not"),
            (load(&[TARGET], &["far=*"], "far.session_token=s3cret"), "must follow"),
            (load(&[TARGET], &["far=*"], "s3cret=a:b"), "not in replication_target"),
            (load(&[TARGET], &["far=*"], &format!("{KEYS}\n{KEYS}")), "already has keys"),
        ] {
            let problem = format!("{:#}", result.err().unwrap());
            assert!(problem.contains(expected) && !problem.contains("s3cret"), "{problem}");
        }
    }
}
