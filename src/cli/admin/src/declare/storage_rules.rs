//! A bucket's rules for deduplication and compression, in the declared-state file.

use std::str::FromStr;

use anyhow::Result;
use cairn_storage_base::types::{BucketRule, BucketRules, InvalidRule};

use super::rules::quote;
use super::section::Section;

const SETTINGS: &[&str] = &["prefix", "suffix", "dedup", "average_chunk", "compression"];

/// Removes and parses the list `storage` of a bucket.
pub(super) fn parse(bucket: &mut Section) -> Result<Option<BucketRules>> {
    let Some(sections) = bucket.sections("storage", SETTINGS)? else { return Ok(None) };
    let rules = sections.into_iter().map(|mut rule| {
        Ok(BucketRule {
            prefix: rule.string("prefix")?.unwrap_or_default(),
            suffix: rule.string("suffix")?.unwrap_or_default(),
            dedup: choice(&mut rule, "dedup")?,
            average_chunk: choice(&mut rule, "average_chunk")?,
            compression: choice(&mut rule, "compression")?,
        })
    });
    let rules = BucketRules::try_from(rules.collect::<Result<Vec<_>>>()?);
    rules.map(Some).map_err(|problem| bucket.error("storage", problem))
}

fn choice<T: FromStr<Err = InvalidRule>>(rule: &mut Section, key: &str) -> Result<Option<T>> {
    rule.string(key)?.map(|text| text.parse().map_err(|problem| rule.error(key, problem))).transpose()
}

/// Returns a rule's settings, as TOML values.
pub(super) fn settings(rule: &BucketRule) -> Vec<(&'static str, Option<String>)> {
    let values = [
        Some(rule.prefix.clone()),
        Some(rule.suffix.clone()),
        rule.dedup.map(|dedup| dedup.to_string()),
        rule.average_chunk.map(|average| average.to_string()),
        rule.compression.map(|compression| compression.to_string()),
    ];
    let quoted = values.map(|text| text.filter(|text| !text.is_empty()).map(|text| quote(&text)));
    SETTINGS.iter().copied().zip(quoted).collect()
}
