//! Parses the bucket, prefix and key arguments of the history commands. `s3://` is optional in all of them.

use std::fmt;

use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::place;

use super::moment::MomentArgument;

/// A bucket and a key or key prefix, which is used verbatim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryTarget {
    pub bucket: String,
    pub prefix: String,
}

impl HistoryTarget {
    /// Parses `BUCKET[/PREFIX]`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (bucket, prefix) = place::split_bucket_and_path(text).map_err(|error| error.to_string())?;
        if let Some((base_bucket, _)) = bucket.split_once("_at_") {
            return Err(format!("{bucket} is a read-only view; name the bucket {base_bucket} itself"));
        }
        Ok(Self { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }

    /// Parses `BUCKET/KEY`.
    pub fn parse_object(text: &str) -> Result<Self, String> {
        let target = Self::parse(text)?;
        if target.prefix.is_empty() { Err("expected s3://BUCKET/KEY".to_owned()) } else { Ok(target) }
    }
}

impl fmt::Display for HistoryTarget {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(formatter, "s3://{}{slash}{}", self.bucket, self.prefix)
    }
}

/// Parses a bucket without a prefix.
pub fn parse_bucket_name(text: &str) -> Result<String, String> {
    HistoryTarget::parse(text)?;
    place::parse_bucket_name(text).map_err(|error| error.to_string())
}

/// Checks a bucket that may follow an alias, and leaves it for [`AdminEndpoint::select_alias_and_reduce_to_bucket`].
pub fn validate_bucket_argument(text: &str) -> Result<String, String> {
    parse_bucket_name(place::strip_alias_prefix(text)).map(|_| text.to_owned())
}

/// A [`HistoryTarget`] that may follow an alias.
#[derive(Debug, Clone)]
pub struct PathArgument {
    text: String,
    parse: fn(&str) -> Result<HistoryTarget, String>,
}

impl PathArgument {
    pub fn parse(text: &str) -> Result<Self, String> {
        Self { text: text.to_owned(), parse: HistoryTarget::parse }.validate()
    }

    pub fn parse_object(text: &str) -> Result<Self, String> {
        Self { text: text.to_owned(), parse: HistoryTarget::parse_object }.validate()
    }

    fn validate(self) -> Result<Self, String> {
        (self.parse)(&self.text).or_else(|_| (self.parse)(place::strip_alias_prefix(&self.text)))?;
        Ok(self)
    }

    /// Returns the target, and selects its alias if it has one.
    pub async fn select_alias_and_parse(&self, endpoint: &mut AdminEndpoint) -> anyhow::Result<HistoryTarget> {
        (self.parse)(endpoint.select_alias_unless_bucket_exists(&self.text).await?).map_err(anyhow::Error::msg)
    }
}

/// The source of a fork.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForkSourceArgument {
    pub bucket: String,
    pub at: MomentArgument,
}

impl ForkSourceArgument {
    /// Parses `BUCKET[@SNAPSHOT]` or `BUCKET@TIME`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (bucket, at) = text.split_once('@').unwrap_or((text, "now"));
        Ok(Self { bucket: validate_bucket_argument(bucket)?, at: MomentArgument::parse(at)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_kept_verbatim_and_the_scheme_is_optional() {
        for (text, prefix) in [("b.1", ""), ("s3://b.1/", ""), ("b.1/a b/../%", "a b/../%"), ("s3://b.1//", "/")] {
            assert_eq!(
                HistoryTarget::parse(text),
                Ok(HistoryTarget { bucket: "b.1".to_owned(), prefix: prefix.to_owned() })
            );
        }
    }

    #[test]
    fn a_name_that_would_change_the_route_is_refused() {
        for text in ["", "s3://", "/b", "..", "b?x", "b%2f", "b#", "http://b/", "b_at_x"] {
            assert!(HistoryTarget::parse(text).is_err(), "{text}");
        }
        assert!(parse_bucket_name("b/prefix").is_err() && HistoryTarget::parse_object("s3://b/").is_err());
    }

    #[test]
    fn the_source_of_a_fork_defaults_to_now_but_an_empty_snapshot_name_is_refused() {
        assert_eq!(ForkSourceArgument::parse("s3://b").unwrap().at, MomentArgument::Now);
        assert_eq!(ForkSourceArgument::parse("b@v1").unwrap().at, MomentArgument::Snapshot("v1".to_owned()));
        assert!(ForkSourceArgument::parse("b@").is_err());
    }
}
