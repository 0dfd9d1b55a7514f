//! Reads a file of declared state, and validates all that does not depend on the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Error, Result, anyhow, ensure};
use cairn_cli_common::secret_file;
use cairn_gateway_core::gate::is_known_condition_key;
use cairn_gateway_policy::{Policy, PolicyKind};
use cairn_gateway_protocol::lock::read_lock_configuration;
use cairn_storage_api::meta::record::{
    DefaultRetention, LockMode, MAX_ATTACHED_POLICIES, MAX_GROUPS_PER_USER, RetentionPeriod,
};
use cairn_storage_base::text_file::{self, TextFile};
use toml::{Table, Value};
use zeroize::Zeroizing;

use super::model::{DeclaredAccessKey, DeclaredBucket, DeclaredState, DeclaredUserOrGroup};
use super::section::{TomlSection, dotted_key, ensure_no_problems, parse_size};
use super::{bucket_policy, names, rules};

/// Maximum size of a policy file, in bytes. The policy parser has a lower limit, and reports it.
const MAX_POLICY_FILE_LEN: u64 = 1 << 20;

const BUCKET_SETTINGS: &[&str] = &[
    "versioning",
    "lock",
    "retention",
    "quota",
    "quota_objects",
    "public_read",
    "public_access_block",
    "policy",
    "policy_file",
    "lifecycle",
    "cors",
    "storage",
];

impl DeclaredState {
    /// Reads a TOML file, and the files and environment variables that it names.
    ///
    /// # Errors
    /// A file cannot be read, or a setting is invalid. The message names the setting and quotes no secret.
    pub fn load(file: &Path) -> Result<Self> {
        let text = text_file::read(file)?;
        Self::parse(&text, file.parent().unwrap_or(Path::new(""))).with_context(|| file.display().to_string())
    }

    /// Like [`Self::load`], for standard input. Relative paths start at the working directory.
    pub(super) fn from_stdin() -> Result<Self> {
        let mut bytes = Zeroizing::new(Vec::new());
        std::io::stdin().take(text_file::MAX_TEXT_FILE_LEN + 1).read_to_end(&mut bytes).context("standard input")?;
        ensure!(
            bytes.len() as u64 <= text_file::MAX_TEXT_FILE_LEN,
            "standard input has over {} bytes",
            text_file::MAX_TEXT_FILE_LEN
        );
        // The command before the pipe has probably failed.
        ensure!(!bytes.is_empty(), "standard input is empty");
        Self::parse(&text_file::decode(&bytes)?, Path::new("")).context("standard input")
    }

    /// Declares that a bucket exists. Keeps its settings if it is declared already.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn add_bucket(&mut self, name: &str) -> Result<()> {
        names::check_bucket_name(name).with_context(|| format!("invalid name {name:?}"))?;
        self.buckets.entry(name.to_owned()).or_default();
        Ok(())
    }

    /// Parses a declaration whose relative paths start at `directory`.
    pub(super) fn parse(text: &str, directory: &Path) -> Result<Self> {
        // The parser's full message quotes the line, which could hold a secret.
        let table: Table = text.parse().map_err(|error: toml::de::Error| {
            let start = error.span().map_or(0, |span| span.start);
            let line = 1 + text.bytes().take(start).filter(|byte| *byte == b'\n').count();
            anyhow!("line {line} is not valid TOML: {}", error.message())
        })?;
        let root = TomlSection::new(String::new(), table.into(), &["buckets", "users", "groups", "policies", "keys"])?;
        let mut parser = DeclarationParser { root, problems: Vec::new() };
        let declared = Self {
            buckets: parser.take_tables_recording_problems(
                "buckets",
                names::check_bucket_name,
                BUCKET_SETTINGS,
                |name, table| parse_bucket(name, table, directory),
            ),
            users: parser.take_tables_recording_problems(
                "users",
                names::check_user_name,
                &["policies", "inline_policies", "groups", "disabled", "policy_only"],
                |_, table| parse_user_or_group(table),
            ),
            groups: parser.take_tables_recording_problems(
                "groups",
                names::check_group_or_policy_name,
                &["policies", "inline_policies", "disabled"],
                |_, table| parse_user_or_group(table),
            ),
            policies: parser.take_tables_recording_problems(
                "policies",
                names::check_group_or_policy_name,
                &["document", "file"],
                |_, table| parse_policy(table, directory),
            ),
            keys: parser.take_tables_recording_problems(
                "keys",
                names::check_access_key_name,
                &["user", "secret_env", "secret_file"],
                |_, table| parse_key_and_load_secret(table, directory),
            ),
        };
        ensure_no_problems(&parser.problems)?;
        Ok(declared)
    }
}

struct DeclarationParser {
    root: TomlSection,
    problems: Vec<Error>,
}

impl DeclarationParser {
    /// Parses the tables `[KIND.NAME]`, and records the first problem of each.
    fn take_tables_recording_problems<T>(
        &mut self,
        kind: &str,
        check_name: fn(&str) -> Result<()>,
        known_keys: &[&str],
        parse: impl Fn(&str, TomlSection) -> Result<T>,
    ) -> BTreeMap<String, T> {
        let tables =
            self.root.take_converted(kind, &format!("tables such as [{kind}.NAME]"), |value| value.as_table().cloned());
        let tables = tables.unwrap_or_else(|problem| {
            self.problems.push(problem);
            None
        });
        let mut parsed = BTreeMap::new();
        for (name, value) in tables.unwrap_or_default() {
            let path = dotted_key(kind, &name);
            let section = TomlSection::new(path.clone(), value, known_keys);
            match section.and_then(|section| check_name(&name).context(path).and_then(|()| parse(&name, section))) {
                Ok(item) => drop(parsed.insert(name, item)),
                Err(problem) => self.problems.push(problem),
            }
        }
        parsed
    }
}

fn parse_bucket(name: &str, mut table: TomlSection, directory: &Path) -> Result<DeclaredBucket> {
    let policy = take_inline_or_file_text(&mut table, ["policy", "policy_file"], directory)?;
    if let Some((key, text)) = &policy {
        bucket_policy::validate(text, name).map_err(|fault| table.error(key, fault))?;
    }
    let is_none = |value: &Value| value.as_str() == Some("none");
    let parse_limit = |value: Value| if is_none(&value) { Some(None) } else { parse_size(&value).map(Some) };
    let parse_count = |value: Value| if value.is_integer() || is_none(&value) { parse_limit(value) } else { None };
    let retention = match table.take_converted("retention", "a table", Some)? {
        Some(value) if is_none(&value) => Some(None),
        Some(value) => Some(Some(parse_retention(dotted_key(table.path(), "retention"), value)?)),
        None => None,
    };
    let mut bucket = DeclaredBucket {
        versioning: table.take_bool("versioning")?,
        lock: table.take_bool("lock")?,
        retention,
        quota_bytes: table.take_converted(
            "quota",
            "a size such as \"10GiB\", a number of bytes, or \"none\"",
            parse_limit,
        )?,
        quota_objects: table.take_converted("quota_objects", "a number of objects, or \"none\"", parse_count)?,
        public_read: table.take_bool("public_read")?,
        block: super::public_access::take_block_setting(&mut table)?,
        policy: policy.map(|(_, text)| text),
        lifecycle: rules::parse_lifecycle(&mut table)?,
        cors: rules::parse_cors(&mut table)?,
        storage: super::storage_rules::take_storage_rules(&mut table)?,
    };
    if matches!(bucket.retention, Some(Some(_))) && bucket.lock.replace(true) == Some(false) {
        return Err(table.error("retention", "a default retention needs Object Lock; remove `lock = false`"));
    }
    if bucket.lock == Some(true) && bucket.versioning.replace(true) == Some(false) {
        return Err(table.error("versioning", "Object Lock needs versioning; remove `versioning = false`"));
    }
    if let (Some(text), Some(false)) = (&bucket.policy, bucket.public_read)
        && bucket_policy::allows_public_reads(text)
    {
        return Err(table.error("public_read", "it is false, but the declared policy allows public reads"));
    }
    if bucket.public_read == Some(true)
        && bucket.block.is_some_and(|block| block.block_public_policy || block.restrict_public_buckets)
    {
        return Err(table.error("public_read", "it is true, but `public_access_block` forbids a public policy"));
    }
    Ok(bucket)
}

fn parse_retention(path: String, value: Value) -> Result<DefaultRetention> {
    let mut table = TomlSection::new(path.clone(), value, &["mode", "days", "years"])?;
    let mode = table.take_converted("mode", "\"governance\" or \"compliance\"", |value| {
        match value.as_str()?.to_ascii_lowercase().as_str() {
            "governance" => Some(LockMode::Governance),
            "compliance" => Some(LockMode::Compliance),
            _ => None,
        }
    })?;
    let retention = match (mode, table.take_positive_integer("days")?, table.take_positive_integer("years")?) {
        (Some(mode), Some(days), None) => DefaultRetention { mode, period: RetentionPeriod::Days(days) },
        (Some(mode), None, Some(years)) => DefaultRetention { mode, period: RetentionPeriod::Years(years) },
        _ => return Err(anyhow!("{path}: set `mode`, and either `days` or `years`")),
    };
    let validation = read_lock_configuration(rules::lock_document(Some(retention)).as_bytes());
    validation.map_err(|error| anyhow!("{path}: {}", error.message()))?;
    Ok(retention)
}

fn parse_user_or_group(mut table: TomlSection) -> Result<DeclaredUserOrGroup> {
    let mut take_names = |key: &str, max: usize| match table.take_strings::<BTreeSet<String>>(key)? {
        Some(take_names) if take_names.len() > max => Err(table.error(key, format!("the limit is {max} {key}"))),
        take_names => Ok(take_names),
    };
    let policies = take_names("policies", MAX_ATTACHED_POLICIES)?;
    let groups = take_names("groups", MAX_GROUPS_PER_USER)?;
    Ok(DeclaredUserOrGroup {
        policies,
        inline_policies: take_inline_policies(&mut table)?,
        groups,
        disabled: table.take_bool("disabled")?,
        is_policy_only: table.take_bool("policy_only")?.unwrap_or(false),
    })
}

fn take_inline_policies(table: &mut TomlSection) -> Result<Option<BTreeMap<String, String>>> {
    const KEY: &str = "inline_policies";
    let documents: Option<BTreeMap<String, String>> =
        table.take_converted(KEY, "a table of JSON documents, by name", |value| value.try_into().ok())?;
    for (name, text) in documents.iter().flatten() {
        let invalid = |problem: String| table.error(KEY, format!("{name:?}: {problem}"));
        names::check_group_or_policy_name(name).map_err(|error| invalid(error.to_string()))?;
        validate_identity_policy(text).map_err(invalid)?;
    }
    Ok(documents)
}

fn validate_identity_policy(text: &str) -> Result<(), String> {
    Policy::parse(text.as_bytes(), PolicyKind::Identity)
        .and_then(|policy| policy.validate_condition_keys(is_known_condition_key))
        .map_err(|fault| fault.to_string())
}

fn parse_policy(mut table: TomlSection, directory: &Path) -> Result<String> {
    let source = take_inline_or_file_text(&mut table, ["document", "file"], directory)?;
    let (key, text) = source.with_context(|| format!("{}: set `document` or `file`", table.path()))?;
    validate_identity_policy(&text).map_err(|fault| table.error(key, fault))?;
    Ok(text)
}

/// Reads a document that is given inline or as a file. Returns the setting that supplied it, and its text.
fn take_inline_or_file_text(
    table: &mut TomlSection,
    [inline, file]: [&'static str; 2],
    directory: &Path,
) -> Result<Option<(&'static str, String)>> {
    match (table.take_string(inline)?, table.take_string(file)?) {
        (None, None) => Ok(None),
        (Some(text), None) => Ok(Some((inline, text))),
        (None, Some(path)) => {
            let text =
                read_file(&directory.join(path), MAX_POLICY_FILE_LEN).map_err(|error| table.error(file, error))?;
            Ok(Some((file, text.trim().to_owned())))
        }
        (Some(_), Some(_)) => Err(table.error(file, format!("set either `{inline}` or `{file}`"))),
    }
}

fn parse_key_and_load_secret(mut table: TomlSection, directory: &Path) -> Result<DeclaredAccessKey> {
    let user =
        table.take_string("user")?.ok_or_else(|| table.error("user", "missing; name the user who has this key"))?;
    names::check_user_name(&user).map_err(|error| table.error("user", error))?;
    let (setting, secret) = match (table.take_string("secret_env")?, table.take_string("secret_file")?) {
        (None, None) => return Ok(DeclaredAccessKey { user, secret: None }),
        (Some(variable), None) => ("secret_env", require_env_var(&variable)),
        // Any mode is accepted, because Docker and Kubernetes mount secrets as readable by everyone.
        (None, Some(path)) => {
            let text = read_file(&directory.join(path), secret_file::MAX_SECRET_FILE_LEN);
            ("secret_file", text.map(|text| Zeroizing::new(text.trim().to_owned())))
        }
        (Some(_), Some(_)) => return Err(table.error("secret_file", "set either `secret_env` or `secret_file`")),
    };
    let secret = secret.map_err(|error| table.error(setting, error))?;
    if !(8..=128).contains(&secret.len()) || secret.chars().any(char::is_control) {
        return Err(table.error(setting, "the secret must have 8 to 128 bytes, on one line"));
    }
    Ok(DeclaredAccessKey { user, secret: Some(secret) })
}

fn read_file(path: &Path, max_len: u64) -> Result<Zeroizing<String>> {
    Ok(TextFile::read_bounded(path, max_len)?.decode_text()?)
}

fn require_env_var(name: &str) -> Result<Zeroizing<String>> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    // The name is not quoted, because it may be the secret itself, written here by mistake.
    let problem = "the environment variable that it names is empty or not set; give a variable's name, not the secret";
    value.map(Zeroizing::new).context(problem)
}
