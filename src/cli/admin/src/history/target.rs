//! Parses the bucket, prefix and key arguments of the history commands. `s3://` is optional in all of them.

use std::fmt;

use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::place;

use super::moment::Moment;

/// A bucket and a key or key prefix, which is used verbatim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub bucket: String,
    pub prefix: String,
}

impl Target {
    /// Parses `BUCKET[/PREFIX]`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (bucket, prefix) = place::split(text).map_err(|error| error.to_string())?;
        if let Some((real, _)) = bucket.split_once("_at_") {
            return Err(format!("{bucket} is a read-only view; name the bucket {real} itself"));
        }
        Ok(Self { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }

    /// Parses `BUCKET/KEY`.
    pub fn parse_object(text: &str) -> Result<Self, String> {
        let target = Self::parse(text)?;
        if target.prefix.is_empty() { Err("expected s3://BUCKET/KEY".to_owned()) } else { Ok(target) }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(formatter, "s3://{}{slash}{}", self.bucket, self.prefix)
    }
}

/// Parses a bucket without a prefix.
pub fn bucket_name(text: &str) -> Result<String, String> {
    Target::parse(text)?;
    place::bucket_name(text).map_err(|error| error.to_string())
}

/// Checks a bucket that may follow an alias, and leaves it for [`Endpoint::locate_bucket`].
pub fn bucket_argument(text: &str) -> Result<String, String> {
    bucket_name(place::without_alias(text)).map(|_| text.to_owned())
}

/// A [`Target`] that may follow an alias.
#[derive(Debug, Clone)]
pub struct PathArgument {
    text: String,
    parse: fn(&str) -> Result<Target, String>,
}

impl PathArgument {
    pub fn parse(text: &str) -> Result<Self, String> {
        Self { text: text.to_owned(), parse: Target::parse }.checked()
    }

    pub fn parse_object(text: &str) -> Result<Self, String> {
        Self { text: text.to_owned(), parse: Target::parse_object }.checked()
    }

    fn checked(self) -> Result<Self, String> {
        (self.parse)(&self.text).or_else(|_| (self.parse)(place::without_alias(&self.text)))?;
        Ok(self)
    }

    /// Returns the target, and selects its alias if it has one.
    pub async fn locate(&self, endpoint: &mut Endpoint) -> anyhow::Result<Target> {
        (self.parse)(endpoint.locate_path(&self.text).await?).map_err(anyhow::Error::msg)
    }
}

/// The source of a fork.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub bucket: String,
    pub at: Moment,
}

impl Source {
    /// Parses `BUCKET[@SNAPSHOT]` or `BUCKET@TIME`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (bucket, at) = text.split_once('@').unwrap_or((text, "now"));
        Ok(Self { bucket: bucket_argument(bucket)?, at: Moment::parse(at)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_kept_verbatim_and_the_scheme_is_optional() {
        for (text, prefix) in [("b.1", ""), ("s3://b.1/", ""), ("b.1/a b/../%", "a b/../%"), ("s3://b.1//", "/")] {
            assert_eq!(Target::parse(text), Ok(Target { bucket: "b.1".to_owned(), prefix: prefix.to_owned() }));
        }
    }

    #[test]
    fn a_name_that_would_change_the_route_is_refused() {
        for text in ["", "s3://", "/b", "..", "b?x", "b%2f", "b#", "http://b/", "b_at_x"] {
            assert!(Target::parse(text).is_err(), "{text}");
        }
        assert!(bucket_name("b/prefix").is_err() && Target::parse_object("s3://b/").is_err());
    }

    #[test]
    fn the_source_of_a_fork_defaults_to_now_but_an_empty_snapshot_name_is_refused() {
        assert_eq!(Source::parse("s3://b").unwrap().at, Moment::Now);
        assert_eq!(Source::parse("b@v1").unwrap().at, Moment::Snapshot("v1".to_owned()));
        assert!(Source::parse("b@").is_err());
    }
}
