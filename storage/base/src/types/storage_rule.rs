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
pub enum Dedup {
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
pub struct AverageChunk(u32);

/// A value or a list of rules that is not valid. The message is a sentence for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRule(String);

impl Dedup {
    pub const ALL: [Self; 2] = [Self::Fixed, Self::Content];
}

impl Compression {
    pub const ALL: [Self; 2] = [Self::Off, Self::Zstd];
}

impl AverageChunk {
    pub const ALL: [Self; 6] =
        [Self(64 << 10), Self(128 << 10), Self(256 << 10), Self(512 << 10), Self(1 << 20), Self(2 << 20)];

    pub fn bytes(self) -> usize {
        self.0 as usize
    }
}

impl Default for AverageChunk {
    /// Short enough to pay off in the aws CLI's parts of 8 MiB, and long enough to be erasure-coded at 4+2.
    fn default() -> Self {
        Self(512 << 10)
    }
}

impl From<AverageChunk> for u64 {
    fn from(average: AverageChunk) -> Self {
        average.0.into()
    }
}

impl TryFrom<u64> for AverageChunk {
    type Error = InvalidRule;

    fn try_from(bytes: u64) -> Result<Self, InvalidRule> {
        let found = Self::ALL.into_iter().find(|average| u64::from(*average) == bytes);
        found.ok_or_else(|| not_one_of("average chunk size", &Self::ALL))
    }
}

impl fmt::Display for Dedup {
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

impl fmt::Display for AverageChunk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, unit) = if self.0 < 1 << 20 { (self.0 >> 10, "KiB") } else { (self.0 >> 20, "MiB") };
        formatter.pad(&format!("{count}{unit}"))
    }
}

impl FromStr for Dedup {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, InvalidRule> {
        parse("deduplication", &Self::ALL, text)
    }
}

impl FromStr for Compression {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, InvalidRule> {
        parse("compression", &Self::ALL, text)
    }
}

impl FromStr for AverageChunk {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, InvalidRule> {
        let named = || parse("average chunk size", &Self::ALL, &text.replace(' ', ""));
        text.parse::<u64>().map_or_else(|_| named(), Self::try_from)
    }
}

fn parse<T: fmt::Display + Copy>(setting: &str, all: &[T], text: &str) -> Result<T, InvalidRule> {
    let found = all.iter().find(|value| value.to_string().eq_ignore_ascii_case(text));
    found.copied().ok_or_else(|| not_one_of(setting, all))
}

fn not_one_of<T: fmt::Display>(setting: &str, all: &[T]) -> InvalidRule {
    let names: Vec<_> = all.iter().map(T::to_string).collect();
    InvalidRule(format!("The {setting} must be one of: {}.", names.join(", ")))
}

/// All settings for storing one body. The cluster map holds the cluster's default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageRule {
    pub dedup: Dedup,
    /// Applies only with [`Dedup::Content`].
    pub average_chunk: AverageChunk,
    pub compression: Compression,
}

/// A bucket's rule for the keys that have this prefix and this suffix. A setting that it leaves out is inherited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BucketRule {
    pub prefix: String,
    pub suffix: String,
    pub dedup: Option<Dedup>,
    pub average_chunk: Option<AverageChunk>,
    pub compression: Option<Compression>,
}

impl BucketRule {
    /// Whether the rule sets nothing.
    pub fn is_empty(&self) -> bool {
        self.dedup.is_none() && self.average_chunk.is_none() && self.compression.is_none()
    }

    /// Whether both rules apply to the same keys.
    pub fn has_filter_of(&self, other: &Self) -> bool {
        (&self.prefix, &self.suffix) == (&other.prefix, &other.suffix)
    }

    /// Orders rules from the least to the most specific.
    fn rank(&self) -> (usize, usize, &str, &str) {
        (self.prefix.len() + self.suffix.len(), self.prefix.len(), &self.prefix, &self.suffix)
    }
}

/// A bucket's valid rules, the most specific last. Stored as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<BucketRule>", into = "Vec<BucketRule>")]
pub struct BucketRules(Vec<BucketRule>);

impl BucketRules {
    pub const MAX_RULES: usize = 32;
    /// The maximum length of a rule's prefix and suffix together, in bytes.
    pub const MAX_FILTER_LEN: usize = 200;

    pub fn rules(&self) -> &[BucketRule] {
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

impl TryFrom<Vec<BucketRule>> for BucketRules {
    type Error = InvalidRule;

    fn try_from(mut rules: Vec<BucketRule>) -> Result<Self, InvalidRule> {
        rules.sort_unstable_by(|one, other| one.rank().cmp(&other.rank()));
        let problem = if rules.len() > Self::MAX_RULES {
            format!("A bucket can have at most {} storage rules.", Self::MAX_RULES)
        } else if rules.iter().any(|rule| rule.prefix.len() + rule.suffix.len() > Self::MAX_FILTER_LEN) {
            format!("A rule's prefix and suffix can have at most {} bytes together.", Self::MAX_FILTER_LEN)
        } else if rules.iter().any(BucketRule::is_empty) {
            "A storage rule must set the deduplication, the average chunk size or the compression.".to_owned()
        } else if rules.iter().zip(rules.iter().skip(1)).any(|(one, next)| one.has_filter_of(next)) {
            "Two storage rules have the same prefix and suffix.".to_owned()
        } else {
            return Ok(Self(rules));
        };
        Err(InvalidRule(problem))
    }
}

impl From<BucketRules> for Vec<BucketRule> {
    fn from(rules: BucketRules) -> Self {
        rules.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(prefix: &str, suffix: &str, compression: Compression) -> BucketRule {
        let (prefix, suffix) = (prefix.to_owned(), suffix.to_owned());
        BucketRule { prefix, suffix, compression: Some(compression), ..BucketRule::default() }
    }

    #[test]
    fn the_most_specific_rule_wins_in_any_order_and_the_rest_is_inherited() {
        let default = StorageRule { dedup: Dedup::Content, ..StorageRule::default() };
        let mut list = vec![
            rule("", "", Compression::Zstd),
            rule("", ".gz", Compression::Off),
            rule("in/", "", Compression::Zstd),
            rule("in/", ".gz", Compression::Off),
            rule("up/", "", Compression::Zstd),
        ];
        for _ in 0..list.len() {
            list.rotate_left(1);
            let rules = BucketRules::try_from(list.clone()).unwrap();
            for (key, is_compressed) in [("a", true), ("a.gz", false), ("in/a.gz", false), ("up/a.gz", true)] {
                let compression = if is_compressed { Compression::Zstd } else { Compression::Off };
                assert_eq!(rules.resolve(key, default), StorageRule { compression, ..default }, "{key}");
            }
        }
        assert_eq!(BucketRules::default().resolve("a", default), default);
    }

    #[test]
    fn invalid_lists_are_refused_with_the_cause() {
        let off = |prefix: &str| rule(prefix, "", Compression::Off);
        for (list, cause) in [
            ((0..33).map(|number| off(&number.to_string())).collect(), "at most 32"),
            (vec![off(&"a".repeat(201))], "200 bytes"),
            (vec![BucketRule::default()], "must set"),
            (vec![off("a"), off("b"), off("a")], "the same prefix"),
        ] {
            assert!(BucketRules::try_from(list).unwrap_err().to_string().contains(cause), "{cause}");
        }
    }

    #[test]
    fn values_are_parsed_as_they_are_shown() {
        for average in AverageChunk::ALL {
            assert_eq!(average.to_string().parse(), Ok(average));
            assert_eq!(average.bytes().to_string().parse(), Ok(average));
        }
        assert_eq!("1 mib".parse(), Ok(AverageChunk(1 << 20)));
        assert!(["", "0", "300KiB", "4MiB"].iter().all(|text| text.parse::<AverageChunk>().is_err()));
        assert_eq!("lz4".parse::<Compression>().unwrap_err().to_string(), "The compression must be one of: off, zstd.");
    }
}
