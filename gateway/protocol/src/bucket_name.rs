//! S3's bucket naming rules, and the names of Cairn's views of a bucket's past.
//!
//! Source: Amazon S3 User Guide, "General purpose bucket naming rules".

use std::net::Ipv4Addr;

use cairn_storage_api::meta::history::{self, HistoryPoint};
use cairn_storage_base::types::UnixMillis;
use time::{Date, Month};

use crate::error::{Code, S3Error};

/// Separates the bucket from the moment in the name of a view. No bucket's name contains an underscore.
const VIEW_SEPARATOR: &str = "_at_";

const RESERVED_PREFIXES: &[&str] = &["xn--", "sthree-", "amzn-s3-demo-"];
const RESERVED_SUFFIXES: &[&str] = &["-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3"];

/// Whether a new bucket may have this name.
pub fn is_valid(name: &str) -> bool {
    find_broken_rule(name).is_none()
}

/// Checks the name of a new bucket.
///
/// # Errors
/// `InvalidBucketName`, whose message adds the broken rule to S3's.
pub fn validate(name: &str) -> Result<(), S3Error> {
    let Some(rule) = find_broken_rule(name) else { return Ok(()) };
    let message = format!("{} A bucket name {rule}.", S3Error::new(Code::InvalidBucketName).message());
    Err(S3Error::with_message(Code::InvalidBucketName, message).with_detail("BucketName", name))
}

fn find_broken_rule(name: &str) -> Option<&'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-".contains(&byte);
    if !name.bytes().all(is_allowed) {
        Some("may contain only lowercase letters, digits, dots and hyphens")
    } else if !(3..=63).contains(&name.len()) {
        Some("must have 3 to 63 characters")
    } else if name.split('.').any(|label| label.is_empty() || label.starts_with('-') || label.ends_with('-')) {
        Some("must have a letter or digit at both ends, and on both sides of each dot")
    } else if name.parse::<Ipv4Addr>().is_ok() {
        Some("must not be an IP address")
    } else if RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        Some("must not begin with xn--, sthree- or amzn-s3-demo-")
    } else if RESERVED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) {
        Some("must not end with -s3alias, --ol-s3, .mrap, --x-s3 or --table-s3")
    } else {
        None
    }
}

/// Returns the name of the read-only bucket that shows `bucket` at a snapshot or a time.
pub fn history_view_name(bucket: &str, point_name: &str) -> String {
    [bucket, VIEW_SEPARATOR, point_name].concat()
}

/// Splits `BUCKET_at_SNAPSHOT` or `BUCKET_at_20261227T101500Z` into the bucket and the moment. Returns `None` for any
/// other name.
#[inline]
pub fn parse_history_view_name(name: &str) -> Option<(&str, HistoryPoint)> {
    if !name.as_bytes().contains(&b'_') {
        return None;
    }
    let (bucket, point_name) = name.split_once(VIEW_SEPARATOR)?;
    Some((bucket, parse_history_point(point_name).filter(|point| *point != HistoryPoint::Now && is_valid(bucket))?))
}

/// Returns the bucket that the view `name` shows, or `name` itself if it is not a view.
pub fn strip_view_suffix(name: &str) -> &str {
    parse_history_view_name(name).map_or(name, |(bucket, _)| bucket)
}

/// Parses `now`, a time in UTC such as `20261227T101500Z`, or the name of a snapshot. A time may be in lower case, as
/// it is in a host name.
pub fn parse_history_point(text: &str) -> Option<HistoryPoint> {
    match parse_time(text) {
        Some(time) => Some(HistoryPoint::Time(time)),
        None if text == "now" => Some(HistoryPoint::Now),
        None => history::is_valid_snapshot_name(text).then(|| HistoryPoint::Snapshot(text.to_owned())),
    }
}

fn parse_time(text: &str) -> Option<UnixMillis> {
    let (date, time) = text.strip_suffix(['Z', 'z'])?.split_once(['T', 't'])?;
    if (date.len(), time.len()) != (8, 6) || !date.bytes().chain(time.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let two_digits = |digits: &str, at: usize| digits.get(at..at + 2)?.parse::<u8>().ok();
    let month = Month::try_from(two_digits(date, 4)?).ok()?;
    let date = Date::from_calendar_date(date.get(..4)?.parse().ok()?, month, two_digits(date, 6)?).ok()?;
    let seconds = date
        .with_hms(two_digits(time, 0)?, two_digits(time, 2)?, two_digits(time, 4)?)
        .ok()?
        .assume_utc()
        .unix_timestamp();
    u64::try_from(seconds).ok()?.checked_mul(1000)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_view_names_a_bucket_and_a_snapshot_or_a_time() {
        let time = HistoryPoint::Time(1_798_366_500_000);
        assert_eq!(
            parse_history_view_name("my.bucket_at_v-1"),
            Some(("my.bucket", HistoryPoint::Snapshot("v-1".to_owned())))
        );
        assert_eq!(parse_history_view_name("abc_at_20261227T101500Z"), Some(("abc", time.clone())));
        assert_eq!(parse_history_view_name("abc_at_20261227t101500z"), Some(("abc", time)));
        assert!(!is_valid(&history_view_name("abc", "v-1")));
        assert_eq!([strip_view_suffix("abc_at_v-1"), strip_view_suffix("abc")], ["abc"; 2]);
    }

    #[test]
    fn other_names_are_not_views() {
        for name in [
            "abc",
            "abc_",
            "abc_at_",
            "_at_abc",
            "_cairn_at_abc",
            "abc_at_now",
            "abc_at_Upper",
            "abc_at_a_at_b",
            "abc_at_20261327T101500Z",
            "abc_at_20261227T251500Z",
            "abc_at_19691231T235959Z",
            "abc_at_+0261227T101500Z",
            "abc_at_202612éT101500Z",
        ] {
            assert_eq!(parse_history_view_name(name), None, "{name}");
        }
    }

    #[test]
    fn names_follow_the_rules_of_s3() {
        let longest = "a".repeat(63);
        for name in ["abc", "a1b", "1ab", "my-bucket", "my.bucket.name", "a--b", longest.as_str(), "192.168.5.4.5"] {
            assert!(is_valid(name), "{name}");
        }
        let too_long = "a".repeat(64);
        for name in [
            "",
            "a",
            "ab",
            too_long.as_str(),
            "Abc",
            "a_b",
            "abc-",
            "-abc",
            ".abc",
            "abc.",
            "a..b",
            "a.-b",
            "a-.b",
            "192.168.5.4",
            "xn--abc",
            "sthree-abc",
            "amzn-s3-demo-abc",
            "abc-s3alias",
            "abc--ol-s3",
            "abc.mrap",
            "abc--x-s3",
            "a b",
            "a/b",
            "café",
            "_cairn",
        ] {
            assert!(!is_valid(name), "{name}");
        }
    }
}
