//! `cairn bucket`: a bucket's rules for deduplication and compression.

use anyhow::{Context, Result, ensure};
use cairn_cli_common::endpoint::{Endpoint, call};
use cairn_cli_common::json::show;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_storage_base::types::{AverageChunk, BucketRule, BucketRules, Compression, Dedup, StorageRule};
use clap::{ArgGroup, Args, Subcommand};
use futures::future::BoxFuture;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

/// The cluster-wide settings that make up the default rule.
pub const SETTINGS: [&str; 3] = ["dedup", "average-chunk", "compression"];

#[derive(Debug, Subcommand)]
pub enum Bucket {
    /// Show a bucket's rules for deduplication and compression.
    Show {
        #[command(flatten)]
        target: Target,
    },
    /// Set the deduplication or compression of a bucket, or of some of its keys.
    ///
    /// A rule affects new writes only. Encrypted objects are neither deduplicated nor compressed, because both would
    /// reveal something about their content.
    #[command(group(ArgGroup::new("settings").required(true).multiple(true)))]
    Set {
        #[command(flatten)]
        target: Target,
        /// `fixed` shares equal data at equal offsets; `content` also shares data that has moved.
        #[arg(long, value_name = "MODE", group = "settings")]
        dedup: Option<Dedup>,
        /// Average chunk size with `--dedup content`: a power of two from 64KiB to 2MiB.
        #[arg(long, value_name = "SIZE", group = "settings")]
        average_chunk: Option<AverageChunk>,
        /// `off` or `zstd`.
        #[arg(long, value_name = "CODEC", group = "settings")]
        compression: Option<Compression>,
        #[command(flatten)]
        filter: Filter,
    },
    /// Remove the rule for a bucket, or for some of its keys. Stored objects do not change.
    Unset {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        filter: Filter,
    },
}

#[derive(Debug, Args)]
pub struct Target {
    /// Bucket name.
    bucket: String,
    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Debug, Args)]
pub struct Filter {
    /// The rule is for keys that start with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// The rule is for keys that end with this text.
    #[arg(long, value_name = "TEXT")]
    suffix: Option<String>,
}

/// The server's response.
#[derive(Deserialize)]
struct Overview {
    rules: Vec<BucketRule>,
    default: StorageRule,
    encrypted: bool,
}

/// Runs `cairn bucket ...`.
///
/// # Errors
/// The rules would not be valid, the rule to remove does not exist, or the admin API request fails; see [`call`].
#[inline(never)]
pub fn run(command: Bucket) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(command))
}

async fn run_unboxed(command: Bucket) -> Result<()> {
    let (Bucket::Show { target } | Bucket::Set { target, .. } | Bucket::Unset { target, .. }) = &command;
    let name = target.bucket.strip_prefix("s3://").unwrap_or(&target.bucket).trim_end_matches('/');
    ensure!(
        !name.is_empty() && !name.contains(['/', '?', '#', '%']),
        "{name:?} is not a bucket name; to select some keys, use --prefix"
    );
    let path = format!("/_cairn/admin/v1/storage-rules/{}", uri_encode(name));
    let mut response = call(&target.endpoint, Method::GET, &path, Vec::new()).await?;
    if let Some(rules) = changed(parse(&response)?.rules, &command)? {
        response =
            call(&target.endpoint, Method::PUT, &path, json!({ "rules": rules }).to_string().into_bytes()).await?;
    }
    let overview = parse(&response)?;
    show(&target.endpoint, &response, || print!("{}", render(&overview)));
    Ok(())
}

fn parse(response: &Value) -> Result<Overview> {
    Overview::deserialize(response).context("the server's storage rules are not valid; is it a newer release?")
}

/// Returns the rules after `command`, or `None` if it only shows them.
fn changed(mut rules: Vec<BucketRule>, command: &Bucket) -> Result<Option<BucketRules>> {
    let (Bucket::Set { filter, .. } | Bucket::Unset { filter, .. }) = command else { return Ok(None) };
    let [prefix, suffix] = [&filter.prefix, &filter.suffix].map(|text| text.clone().unwrap_or_default());
    let empty = BucketRule { prefix, suffix, ..BucketRule::default() };
    let old = rules.iter().position(|rule| rule.has_filter_of(&empty)).map(|at| rules.remove(at));
    if let Bucket::Set { dedup, average_chunk, compression, .. } = command {
        let old = old.unwrap_or(empty);
        let (dedup, compression) = (dedup.or(old.dedup), compression.or(old.compression));
        rules.push(BucketRule { dedup, average_chunk: average_chunk.or(old.average_chunk), compression, ..old });
    } else {
        ensure!(old.is_some(), "the bucket has no rule for {}; see `cairn bucket show`", keys(&empty));
    }
    Ok(Some(rules.try_into()?))
}

fn keys(rule: &BucketRule) -> String {
    match (rule.prefix.as_str(), rule.suffix.as_str()) {
        ("", "") => "all keys".to_owned(),
        (prefix, "") => format!("prefix {prefix:?}"),
        ("", suffix) => format!("suffix {suffix:?}"),
        (prefix, suffix) => format!("prefix {prefix:?} and suffix {suffix:?}"),
    }
}

fn render(Overview { rules, default, encrypted }: &Overview) -> String {
    fn cell(value: Option<impl ToString>) -> String {
        value.map_or("-".to_owned(), |value| value.to_string())
    }
    let StorageRule { dedup, average_chunk, compression } = default;
    let mut out = "DEDUP    AVERAGE CHUNK  COMPRESSION  FOR\n".to_owned();
    out += &format!("{dedup:<9}{average_chunk:<15}{compression:<13}the cluster's default\n");
    for rule in rules {
        let (dedup, average_chunk, compression) = (cell(rule.dedup), cell(rule.average_chunk), cell(rule.compression));
        out += &format!("{dedup:<9}{average_chunk:<15}{compression:<13}{}\n", keys(rule));
    }
    out += "\nThe last matching row decides each setting, for new writes only.\n";
    out += "Encrypted objects are neither deduplicated nor compressed.\n";
    if *encrypted {
        out += "Warning: this bucket encrypts all new objects, so its rules have no effect.\n";
    }
    out
}

/// Describes the default rule in the response of the `config` route. Empty for an older server.
pub(crate) fn describe_default(config: &Value) -> String {
    StorageRule::deserialize(config).map_or(String::new(), |StorageRule { dedup, average_chunk, compression }| {
        format!("dedup              {dedup}\naverage-chunk      {average_chunk}\ncompression        {compression}\n")
    })
}
