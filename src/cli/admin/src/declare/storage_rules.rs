//! A bucket's rules for deduplication and compression, in the declared-state file.

use std::str::FromStr;

use anyhow::Result;
use cairn_storage_base::types::{BucketStorageRule, BucketStorageRules, InvalidStorageRule};

use super::rules::toml_string;
use super::section::TomlSection;

const SETTINGS: &[&str] = &["prefix", "suffix", "dedup", "average_chunk", "compression"];

/// Removes and parses the list `storage` of a bucket.
pub(super) fn take_storage_rules(bucket: &mut TomlSection) -> Result<Option<BucketStorageRules>> {
    let Some(sections) = bucket.take_sections("storage", SETTINGS)? else { return Ok(None) };
    let rules = sections.into_iter().map(|mut rule| {
        Ok(BucketStorageRule {
            prefix: rule.take_string("prefix")?.unwrap_or_default(),
            suffix: rule.take_string("suffix")?.unwrap_or_default(),
            dedup: take_parsed(&mut rule, "dedup")?,
            average_chunk: take_parsed(&mut rule, "average_chunk")?,
            compression: take_parsed(&mut rule, "compression")?,
        })
    });
    let rules = BucketStorageRules::try_from(rules.collect::<Result<Vec<_>>>()?);
    rules.map(Some).map_err(|problem| bucket.error("storage", problem))
}

fn take_parsed<T: FromStr<Err = InvalidStorageRule>>(rule: &mut TomlSection, key: &str) -> Result<Option<T>> {
    rule.take_string(key)?.map(|text| text.parse().map_err(|problem| rule.error(key, problem))).transpose()
}

/// Returns a rule's settings, as TOML values.
pub(super) fn to_toml_settings(rule: &BucketStorageRule) -> Vec<(&'static str, Option<String>)> {
    let values = [
        Some(rule.prefix.clone()),
        Some(rule.suffix.clone()),
        rule.dedup.map(|dedup| dedup.to_string()),
        rule.average_chunk.map(|average| average.to_string()),
        rule.compression.map(|compression| compression.to_string()),
    ];
    let quoted = values.map(|text| text.filter(|text| !text.is_empty()).map(|text| toml_string(&text)));
    SETTINGS.iter().copied().zip(quoted).collect()
}
