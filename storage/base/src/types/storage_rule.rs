//! Storage rules: how new objects are split into chunks, and whether the chunks are compressed. Pure.
//!
//! Rules spend the operator's CPU and save the operator's disks, so setting them takes an admin action, not bucket
//! ownership. Another gateway may store a few more objects under the old rule just after a change. Inline bodies and
//! annotations are stored as they are. Chunks are shared only if they were written under the same settings.
//!
//! Sharing must not tell one tenant what another holds. A client therefore always uploads the whole object, a hash
//! gives no access to a chunk, and responses, usage and quotas show logical sizes. Only upload timing remains.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// How a body is split into chunks. Equal chunks of one metadata group are stored once. Encoded by position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DedupMode {
    /// At fixed offsets, so only data at the same offset is shared.
    #[default]
    Fixed,
    /// At content-defined boundaries, so data that has moved is shared too.
    Content,
}

/// How chunks are compressed. Encoded by position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    #[default]
    Off,
    Zstd,
}

/// The target length of content-defined chunks: a power of two from 64 KiB to 2 MiB. Encoded as a number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
pub struct AverageChunkSize(u32);

/// A value or a list of rules that is not valid. The message is a sentence for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidStorageRule(String);

impl DedupMode {
    pub const ALL: [Self; 2] = [Self::Fixed, Self::Content];
}

impl Compression {
    pub const ALL: [Self; 2] = [Self::Off, Self::Zstd];
}

impl AverageChunkSize {
    pub const ALL: [Self; 6] =
        [Self(64 << 10), Self(128 << 10), Self(256 << 10), Self(512 << 10), Self(1 << 20), Self(2 << 20)];

    pub fn bytes(self) -> usize {
        self.0 as usize
    }
}

impl Default for AverageChunkSize {
    /// Short enough to pay off in the aws CLI's parts of 8 MiB, and long enough to be erasure-coded at 4+2.
    fn default() -> Self {
        Self(512 << 10)
    }
}

impl From<AverageChunkSize> for u64 {
    fn from(average: AverageChunkSize) -> Self {
        average.0.into()
    }
}

impl TryFrom<u64> for AverageChunkSize {
    type Error = InvalidStorageRule;

    fn try_from(bytes: u64) -> Result<Self, InvalidStorageRule> {
        let matching = Self::ALL.into_iter().find(|average| u64::from(*average) == bytes);
        matching.ok_or_else(|| invalid_choice_error("average chunk size", &Self::ALL))
    }
}

impl fmt::Display for DedupMode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Fixed => "fixed",
            Self::Content => "content",
        })
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Off => "off",
            Self::Zstd => "zstd",
        })
    }
}

impl fmt::Display for AverageChunkSize {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, unit) = if self.0 < 1 << 20 { (self.0 >> 10, "KiB") } else { (self.0 >> 20, "MiB") };
        formatter.pad(&format!("{count}{unit}"))
    }
}

impl FromStr for DedupMode {
    type Err = InvalidStorageRule;

    fn from_str(text: &str) -> Result<Self, InvalidStorageRule> {
        parse_choice("deduplication", &Self::ALL, text)
    }
}

impl FromStr for Compression {
    type Err = InvalidStorageRule;

    fn from_str(text: &str) -> Result<Self, InvalidStorageRule> {
        parse_choice("compression", &Self::ALL, text)
    }
}

impl FromStr for AverageChunkSize {
    type Err = InvalidStorageRule;

    fn from_str(text: &str) -> Result<Self, InvalidStorageRule> {
        let parse_by_name = || parse_choice("average chunk size", &Self::ALL, &text.replace(' ', ""));
        text.parse::<u64>().map_or_else(|_| parse_by_name(), Self::try_from)
    }
}

fn parse_choice<T: fmt::Display + Copy>(setting: &str, choices: &[T], text: &str) -> Result<T, InvalidStorageRule> {
    let matching = choices.iter().find(|value| value.to_string().eq_ignore_ascii_case(text));
    matching.copied().ok_or_else(|| invalid_choice_error(setting, choices))
}

fn invalid_choice_error<T: fmt::Display>(setting: &str, choices: &[T]) -> InvalidStorageRule {
    let names: Vec<_> = choices.iter().map(T::to_string).collect();
    InvalidStorageRule(format!("The {setting} must be one of: {}.", names.join(", ")))
}

/// All settings for storing one body. The cluster map holds the cluster's default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageRule {
    pub dedup: DedupMode,
    /// Applies only with [`DedupMode::Content`].
    pub average_chunk: AverageChunkSize,
    pub compression: Compression,
}

/// A bucket's rule for the keys that have this prefix and this suffix. A setting that it leaves out is inherited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BucketStorageRule {
    pub prefix: String,
    pub suffix: String,
    pub dedup: Option<DedupMode>,
    pub average_chunk: Option<AverageChunkSize>,
    pub compression: Option<Compression>,
}

impl BucketStorageRule {
    /// Whether the rule sets nothing.
    pub fn is_empty(&self) -> bool {
        self.dedup.is_none() && self.average_chunk.is_none() && self.compression.is_none()
    }

    /// Whether both rules apply to the same keys.
    pub fn has_same_filter(&self, other: &Self) -> bool {
        (&self.prefix, &self.suffix) == (&other.prefix, &other.suffix)
    }

    /// Orders rules from the least to the most specific.
    fn specificity(&self) -> (usize, usize, &str, &str) {
        (self.prefix.len() + self.suffix.len(), self.prefix.len(), &self.prefix, &self.suffix)
    }
}

/// A bucket's valid rules, the most specific last. Stored as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<BucketStorageRule>", into = "Vec<BucketStorageRule>")]
pub struct BucketStorageRules(Vec<BucketStorageRule>);

impl BucketStorageRules {
    pub const MAX_RULES: usize = 32;
    /// The maximum length of a rule's prefix and suffix together, in bytes.
    pub const MAX_FILTER_LEN: usize = 200;

    pub fn rules(&self) -> &[BucketStorageRule] {
        &self.0
    }

    /// Returns the settings for `key`. Each comes from the most specific matching rule that has it, or from `default`.
    pub fn resolve(&self, key: &str, default: StorageRule) -> StorageRule {
        let matching = self.0.iter().filter(|rule| key.starts_with(&rule.prefix) && key.ends_with(&rule.suffix));
        matching.fold(default, |inherited, rule| StorageRule {
            dedup: rule.dedup.unwrap_or(inherited.dedup),
            average_chunk: rule.average_chunk.unwrap_or(inherited.average_chunk),
            compression: rule.compression.unwrap_or(inherited.compression),
        })
    }
}

impl TryFrom<Vec<BucketStorageRule>> for BucketStorageRules {
    type Error = InvalidStorageRule;

    fn try_from(mut rules: Vec<BucketStorageRule>) -> Result<Self, InvalidStorageRule> {
        rules.sort_unstable_by(|one, other| one.specificity().cmp(&other.specificity()));
        let problem = if rules.len() > Self::MAX_RULES {
            format!("A bucket can have at most {} storage rules.", Self::MAX_RULES)
        } else if rules.iter().any(|rule| rule.prefix.len() + rule.suffix.len() > Self::MAX_FILTER_LEN) {
            format!("A rule's prefix and suffix can have at most {} bytes together.", Self::MAX_FILTER_LEN)
        } else if rules.iter().any(BucketStorageRule::is_empty) {
            "A storage rule must set the deduplication, the average chunk size or the compression.".to_owned()
        } else if rules.iter().zip(rules.iter().skip(1)).any(|(one, next)| one.has_same_filter(next)) {
            "Two storage rules have the same prefix and suffix.".to_owned()
        } else {
            return Ok(Self(rules));
        };
        Err(InvalidStorageRule(problem))
    }
}

impl From<BucketStorageRules> for Vec<BucketStorageRule> {
    fn from(rules: BucketStorageRules) -> Self {
        rules.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(prefix: &str, suffix: &str, compression: Compression) -> BucketStorageRule {
        let prefix = prefix.to_owned();
        let suffix = suffix.to_owned();
        BucketStorageRule { prefix, suffix, compression: Some(compression), ..BucketStorageRule::default() }
    }

    #[test]
    fn the_most_specific_rule_wins_in_any_order_and_the_rest_is_inherited() {
        let default = StorageRule { dedup: DedupMode::Content, ..StorageRule::default() };
        let mut list = vec![
            rule("", "", Compression::Zstd),
            rule("", ".gz", Compression::Off),
            rule("in/", "", Compression::Zstd),
            rule("in/", ".gz", Compression::Off),
            rule("up/", "", Compression::Zstd),
        ];
        for _ in 0..list.len() {
            list.rotate_left(1);
            let rules = BucketStorageRules::try_from(list.clone()).unwrap();
            for (key, is_compressed) in [("a", true), ("a.gz", false), ("in/a.gz", false), ("up/a.gz", true)] {
                let compression = if is_compressed { Compression::Zstd } else { Compression::Off };
                assert_eq!(rules.resolve(key, default), StorageRule { compression, ..default }, "{key}");
            }
        }
        assert_eq!(BucketStorageRules::default().resolve("a", default), default);
    }

    #[test]
    fn invalid_lists_are_refused_with_the_cause() {
        let off = |prefix: &str| rule(prefix, "", Compression::Off);
        for (list, cause) in [
            ((0..33).map(|number| off(&number.to_string())).collect(), "at most 32"),
            (vec![off(&"a".repeat(201))], "200 bytes"),
            (vec![BucketStorageRule::default()], "must set"),
            (vec![off("a"), off("b"), off("a")], "the same prefix"),
        ] {
            assert!(BucketStorageRules::try_from(list).unwrap_err().to_string().contains(cause), "{cause}");
        }
    }

    #[test]
    fn values_are_parsed_as_they_are_shown() {
        for average in AverageChunkSize::ALL {
            assert_eq!(average.to_string().parse(), Ok(average));
            assert_eq!(average.bytes().to_string().parse(), Ok(average));
        }
        assert_eq!("1 mib".parse(), Ok(AverageChunkSize(1 << 20)));
        assert!(["", "0", "300KiB", "4MiB"].iter().all(|text| text.parse::<AverageChunkSize>().is_err()));
        assert_eq!("lz4".parse::<Compression>().unwrap_err().to_string(), "The compression must be one of: off, zstd.");
    }
}
