//! The syntax of arguments that name a bucket or a path in one: `s3://BUCKET/KEY` and `ALIAS/BUCKET/KEY`. Where an
//! argument cannot be a local path, `s3://` is optional. Keys are used verbatim, without decoding or normalization.

use anyhow::{Result, ensure};

use crate::alias::{self, EndpointAliases};

const S3_SCHEME: &str = "s3://";

/// An argument that may be a local path.
#[derive(Debug, PartialEq, Eq)]
pub enum ParsedPath<'a> {
    Local,
    /// `bucket` is empty if the argument names the whole store.
    Remote {
        alias: Option<&'a str>,
        bucket: &'a str,
        key: &'a str,
    },
}

/// Parses an argument that may be a local path. An alias takes precedence over a directory of the same name.
///
/// # Errors
/// `text` is empty, has another scheme than `s3://`, or has an invalid bucket name.
pub fn parse_path_argument<'a>(text: &'a str, aliases: &EndpointAliases) -> Result<ParsedPath<'a>> {
    // An empty path, such as from an unset shell variable, must not mean the current directory.
    ensure!(!text.is_empty(), "a path is empty");
    let (alias, rest) = match (text.strip_prefix(S3_SCHEME), split_first_segment(text)) {
        (Some(rest), _) => (None, rest),
        (None, (first, rest)) if aliases.contains_key(first) => (Some(first), rest),
        (None, (first, _)) => {
            ensure!(
                !first.ends_with(':'),
                "{first}// is not supported; write s3://BUCKET/KEY, and select the store with --endpoint or an alias"
            );
            return Ok(ParsedPath::Local);
        }
    };
    let (bucket, key) = split_first_segment(rest);
    ensure!(is_plausible_bucket(bucket) || rest.is_empty(), "{text}: {bucket:?} is not a valid bucket name");
    Ok(ParsedPath::Remote { alias, bucket, key })
}

/// Splits `[s3://]BUCKET[/PATH]` into the bucket and the path.
///
/// # Errors
/// The bucket name is invalid.
pub fn split_bucket_and_path(text: &str) -> Result<(&str, &str)> {
    let (bucket, path) = split_first_segment(text.strip_prefix(S3_SCHEME).unwrap_or(text));
    ensure!(is_plausible_bucket(bucket), "{bucket:?} is not a valid bucket name");
    Ok((bucket, path))
}

/// Parses `[s3://]BUCKET[/]`.
///
/// # Errors
/// The bucket name is invalid, or a path follows it.
pub fn parse_bucket_name(text: &str) -> Result<String> {
    let (bucket, path) = split_bucket_and_path(text.trim_end_matches('/'))?;
    ensure!(
        path.is_empty(),
        "{text:?} is not a bucket name: this applies to a whole bucket; to select a cluster, use --alias"
    );
    Ok(bucket.to_owned())
}

/// Returns whether scp, rclone or a browser would take `text` for a remote location, such as `nas:/backup`. The
/// colon in a time of day does not count, because scripts put timestamps into names.
pub fn looks_remote(text: &str) -> bool {
    let Some((host, path)) = split_first_segment(text).0.split_once(':') else { return false };
    let digits = (host.bytes().rev().take_while(u8::is_ascii_digit), path.bytes().take_while(u8::is_ascii_digit));
    let before_hour = host.trim_end_matches(|character: char| character.is_ascii_digit()).chars().next_back();
    (digits.0.count(), digits.1.count()) != (2, 2) || !matches!(before_hour, None | Some('T' | '-' | '_' | ' '))
}

/// Returns `text` without a leading `ALIAS/`, for checking the rest before the alias is selected.
pub fn strip_alias_prefix(text: &str) -> &str {
    split_alias(text).filter(|(name, _)| alias::load_by_name(name).is_ok()).map_or(text, |(_, rest)| rest)
}

/// Splits `text` into an alias and the rest, if it has the form `ALIAS/BUCKET[/PATH]`. The alias need not exist.
pub(crate) fn split_alias(text: &str) -> Option<(&str, &str)> {
    let (alias, rest) = split_first_segment(text);
    is_plausible_bucket(split_first_segment(rest).0).then_some((alias, rest))
}

fn split_first_segment(text: &str) -> (&str, &str) {
    text.split_once('/').unwrap_or((text, ""))
}

/// The store checks its own naming rules. This check keeps the name a single segment of a request's path.
fn is_plausible_bucket(name: &str) -> bool {
    name.starts_with(char::is_alphanumeric)
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_has_an_optional_scheme_and_no_path() {
        for text in ["photos", "photos/", "s3://photos", "s3://photos/"] {
            assert_eq!(parse_bucket_name(text).unwrap(), "photos");
            assert_eq!(split_alias(text), None);
        }
        for text in ["", "s3://", "/b", "..", "b?x", "b%2f", "b#", "http://b/", "b/key", "remote:b"] {
            assert!(parse_bucket_name(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_colon_before_the_first_slash_looks_remote() {
        assert!(
            ["nas:/backup", "10.0.0.20:22/b", "nas01:01", "me@nas:backup", "offsite:", "https://host/b"]
                .into_iter()
                .all(looks_remote)
        );
        assert!(!["./nas:", "/a:b", "logs/a:b", "at-12:30", "backup"].into_iter().any(looks_remote));
    }
}
