//! `cairn bucket`: a bucket's rules for deduplication and compression. `history` has its commands on deleted buckets.

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::place;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::settings::{NewRules, StorageRules};
use cairn_storage_base::types::{AverageChunk, BucketRule, BucketRules, Compression, Dedup, StorageRule};
use clap::{ArgGroup, Args, Subcommand};
use futures::future::BoxFuture;

pub use crate::cluster::STORAGE_RULE_SETTINGS as SETTINGS;
use crate::history::deleted_buckets;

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
    ///
    /// Each setting comes from the matching rule with the longest prefix and suffix together, then from the one with
    /// the longer prefix, and otherwise from the cluster's default. Forks do not inherit rules. Of two simultaneous
    /// changes to a bucket's rules, one can be lost.
    ///
    /// Smaller chunks find more equal data, but cost more requests and metadata. A chunk that stores under 64KiB per
    /// data shard takes three copies instead of erasure coding, so choose a larger average for data that compresses
    /// well. Each part of a multipart upload is split on its own: use parts of at least 16 average chunks.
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
    #[command(flatten)]
    Deleted(deleted_buckets::Command),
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

/// Runs `cairn bucket ...`.
///
/// # Errors
/// The rules would not be valid, the rule to remove does not exist, or the admin API request fails.
#[inline(never)]
pub fn run(command: Bucket) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(command))
}

async fn run_unboxed(command: Bucket) -> Result<()> {
    let target = match command {
        Bucket::Show { ref target } | Bucket::Set { ref target, .. } | Bucket::Unset { ref target, .. } => target,
        Bucket::Deleted(command) => return deleted_buckets::run(command).await,
    };
    let (mut endpoint, mut name) = (target.endpoint.clone(), target.bucket.clone());
    let has_path =
        place::split(place::without_alias(&name).trim_end_matches('/')).is_ok_and(|(_, path)| !path.is_empty());
    ensure!(!has_path, "{name:?} is not a bucket name; to select some keys, use --prefix");
    endpoint.locate_bucket(&mut name)?;
    let name = name.as_str();
    let mut call = routes::storage_rules(name);
    if let Bucket::Set { filter, .. } | Bucket::Unset { filter, .. } = &command {
        let rules = changed(endpoint.call(call).await?.rules.into(), filter, &command)?;
        call = routes::set_storage_rules(name, &NewRules { rules });
    }
    endpoint.show(call, render).await.map(drop)
}

/// Returns the rules after `command`.
fn changed(mut rules: Vec<BucketRule>, filter: &Filter, command: &Bucket) -> Result<BucketRules> {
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
    Ok(rules.try_into()?)
}

fn keys(rule: &BucketRule) -> String {
    match (rule.prefix.as_str(), rule.suffix.as_str()) {
        ("", "") => "all keys".to_owned(),
        (prefix, "") => format!("prefix {prefix:?}"),
        ("", suffix) => format!("suffix {suffix:?}"),
        (prefix, suffix) => format!("prefix {prefix:?} and suffix {suffix:?}"),
    }
}

fn render(StorageRules { rules, default, encrypted, .. }: &StorageRules) -> String {
    fn cell(value: Option<impl ToString>) -> String {
        value.map_or("-".to_owned(), |value| value.to_string())
    }
    let StorageRule { dedup, average_chunk, compression } = default;
    let mut out = "DEDUP    AVERAGE CHUNK  COMPRESSION  FOR\n".to_owned();
    out += &format!("{dedup:<9}{average_chunk:<15}{compression:<13}the cluster's default\n");
    for rule in rules.rules() {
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
