//! `cairn bucket`: a bucket's rules for deduplication and compression. `history` has its commands on deleted buckets.

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::place;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::settings::{NewStorageRules, StorageRules};
use cairn_storage_base::types::{
    AverageChunkSize, BucketStorageRule, BucketStorageRules, Compression, DedupMode, StorageRule,
};
use clap::{ArgGroup, Args, Subcommand};
use futures::future::BoxFuture;

use crate::history::deleted_buckets;

#[derive(Debug, Subcommand)]
pub enum BucketCommand {
    /// Show a bucket's rules for deduplication and compression.
    Show {
        #[command(flatten)]
        target: BucketTargetArgs,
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
        target: BucketTargetArgs,
        /// `fixed` shares equal data at equal offsets; `content` also shares data that has moved.
        #[arg(long, value_name = "MODE", group = "settings")]
        dedup: Option<DedupMode>,
        /// Average chunk size with `--dedup content`: a power of two from 64KiB to 2MiB.
        #[arg(long, value_name = "SIZE", group = "settings")]
        average_chunk: Option<AverageChunkSize>,
        /// `off` or `zstd`.
        #[arg(long, value_name = "CODEC", group = "settings")]
        compression: Option<Compression>,
        #[command(flatten)]
        filter: RuleFilterArgs,
    },
    /// Remove the rule for a bucket, or for some of its keys. Stored objects do not change.
    Unset {
        #[command(flatten)]
        target: BucketTargetArgs,
        #[command(flatten)]
        filter: RuleFilterArgs,
    },
    #[command(flatten)]
    Deleted(deleted_buckets::DeletedBucketCommand),
}

#[derive(Debug, Args)]
pub struct BucketTargetArgs {
    /// Bucket name.
    bucket: String,
    #[command(flatten)]
    endpoint: AdminEndpoint,
}

#[derive(Debug, Args)]
pub struct RuleFilterArgs {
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
pub fn run(command: BucketCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(command))
}

async fn run_unboxed(command: BucketCommand) -> Result<()> {
    let target = match command {
        BucketCommand::Show { ref target }
        | BucketCommand::Set { ref target, .. }
        | BucketCommand::Unset { ref target, .. } => target,
        BucketCommand::Deleted(command) => return deleted_buckets::run(command).await,
    };
    let mut endpoint = target.endpoint.clone();
    let mut name = target.bucket.clone();
    let has_path = place::split_bucket_and_path(place::strip_alias_prefix(&name).trim_end_matches('/'))
        .is_ok_and(|(_, path)| !path.is_empty());
    ensure!(!has_path, "{name:?} is not a bucket name; to select some keys, use --prefix");
    endpoint.select_alias_and_reduce_to_bucket(&mut name)?;
    let name = name.as_str();
    let mut call = routes::storage_rules(name);
    if let BucketCommand::Set { filter, .. } | BucketCommand::Unset { filter, .. } = &command {
        let rules = rules_after_change(endpoint.call(call).await?.rules.into(), filter, &command)?;
        call = routes::set_storage_rules(name, &NewStorageRules { rules });
    }
    endpoint.call_and_print(call, render_storage_rules).await.map(drop)
}

/// Returns the rules after `command`.
fn rules_after_change(
    mut rules: Vec<BucketStorageRule>,
    filter: &RuleFilterArgs,
    command: &BucketCommand,
) -> Result<BucketStorageRules> {
    let [prefix, suffix] = [&filter.prefix, &filter.suffix].map(|text| text.clone().unwrap_or_default());
    let blank_rule = BucketStorageRule { prefix, suffix, ..BucketStorageRule::default() };
    let old = rules.iter().position(|rule| rule.has_same_filter(&blank_rule)).map(|at| rules.remove(at));
    if let BucketCommand::Set { dedup, average_chunk, compression, .. } = command {
        let old = old.unwrap_or(blank_rule);
        let dedup = dedup.or(old.dedup);
        let compression = compression.or(old.compression);
        rules.push(BucketStorageRule { dedup, average_chunk: average_chunk.or(old.average_chunk), compression, ..old });
    } else {
        ensure!(
            old.is_some(),
            "the bucket has no rule for {}; see `cairn bucket show`",
            describe_key_filter(&blank_rule)
        );
    }
    Ok(rules.try_into()?)
}

fn describe_key_filter(rule: &BucketStorageRule) -> String {
    match (rule.prefix.as_str(), rule.suffix.as_str()) {
        ("", "") => "all keys".to_owned(),
        (prefix, "") => format!("prefix {prefix:?}"),
        ("", suffix) => format!("suffix {suffix:?}"),
        (prefix, suffix) => format!("prefix {prefix:?} and suffix {suffix:?}"),
    }
}

fn render_storage_rules(StorageRules { rules, default, encrypted, .. }: &StorageRules) -> String {
    fn display_or_dash(value: Option<impl ToString>) -> String {
        value.map_or("-".to_owned(), |value| value.to_string())
    }
    let StorageRule { dedup, average_chunk, compression } = default;
    let mut out = "DEDUP    AVERAGE CHUNK  COMPRESSION  FOR\n".to_owned();
    out += &format!("{dedup:<9}{average_chunk:<15}{compression:<13}the cluster's default\n");
    for rule in rules.rules() {
        let dedup = display_or_dash(rule.dedup);
        let average_chunk = display_or_dash(rule.average_chunk);
        let compression = display_or_dash(rule.compression);
        out += &format!("{dedup:<9}{average_chunk:<15}{compression:<13}{}\n", describe_key_filter(rule));
    }
    out += "\nThe last matching row decides each setting, for new writes only.\n";
    out += "Encrypted objects are neither deduplicated nor compressed.\n";
    if *encrypted {
        out += "Warning: this bucket encrypts all new objects, so its rules have no effect.\n";
    }
    out
}
