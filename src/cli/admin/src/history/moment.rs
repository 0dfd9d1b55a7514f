//! Moments as users write them, and their conversion to the API's points.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result};
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime, UtcOffset};

const TIME_FORMS: &str = "a time such as \"10 minutes ago\", or 2030-01-31T10:15:00Z with its time zone";

/// A moment in a bucket's life. No text is both a snapshot name and a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MomentArgument {
    Now,
    Snapshot(String),
    /// In UTC, from 1970 on.
    At(OffsetDateTime),
    /// Before the server's present time.
    Ago(Duration),
}

impl MomentArgument {
    /// Parses `now`, a snapshot name or a time.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text == "now" {
            return Ok(Self::Now);
        }
        let parsed = parse_snapshot_name(text).map(Self::Snapshot).or_else(|_| Self::parse_time(text));
        parsed.map_err(|_| format!("expected a snapshot name, or {TIME_FORMS}"))
    }

    /// Parses `DURATION ago`, an RFC 3339 time, or the form `20300131T101500Z` that views use.
    pub fn parse_time(text: &str) -> Result<Self, String> {
        let parsed = match text.strip_suffix(" ago") {
            Some(duration) => humantime::parse_duration(duration).ok().map(Self::Ago),
            None => {
                let compact = format_description!("[year][month][day]T[hour][minute][second]Z");
                let time = OffsetDateTime::parse(text, &Rfc3339)
                    .or_else(|_| PrimitiveDateTime::parse(text, compact).map(PrimitiveDateTime::assume_utc));
                time.ok().and_then(to_utc_since_epoch).map(Self::At)
            }
        };
        parsed.ok_or_else(|| format!("expected {TIME_FORMS}"))
    }

    /// Returns the point, or for a relative time its distance from the server's present.
    pub fn to_resolved(&self) -> Result<ResolvedMoment, Duration> {
        match self {
            Self::Now => Ok(ResolvedMoment::Now),
            Self::Snapshot(name) => Ok(ResolvedMoment::Snapshot(name.clone())),
            Self::At(time) => Ok(ResolvedMoment::Time(*time)),
            Self::Ago(duration) => Err(*duration),
        }
    }
}

/// A moment that does not depend on a clock. It is displayed in a form that [`MomentArgument::parse`] accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResolvedMoment {
    Now,
    Snapshot(String),
    /// In UTC. Fractions of a second are ignored.
    Time(OffsetDateTime),
}

impl ResolvedMoment {
    /// Returns the point that lies `duration` before `now`, an RFC 3339 time.
    pub fn from_time_ago(now: &str, duration: Duration) -> Result<Self> {
        let now = OffsetDateTime::parse(now, &Rfc3339).context("the server reported an invalid time")?;
        let time = duration.try_into().ok().and_then(|duration| now.checked_sub(duration)).and_then(to_utc_since_epoch);
        time.map(Self::Time).with_context(|| format!("{} ago is before 1970", humantime::format_duration(duration)))
    }

    /// Returns the form that the API and the names of views use.
    pub fn to_api_string(&self) -> String {
        match self {
            Self::Time(_) => self.to_string().replace(['-', ':'], ""),
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for ResolvedMoment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now => formatter.write_str("now"),
            Self::Snapshot(name) => formatter.write_str(name),
            Self::Time(time) => {
                let (hour, minute, second) = time.to_hms();
                write!(formatter, "{}T{hour:02}:{minute:02}:{second:02}Z", time.date())
            }
        }
    }
}

fn to_utc_since_epoch(time: OffsetDateTime) -> Option<OffsetDateTime> {
    time.checked_to_offset(UtcOffset::UTC).filter(|time| *time >= OffsetDateTime::UNIX_EPOCH)
}

/// Parses the name of a snapshot or schedule. The server checks the length.
pub fn parse_snapshot_name(text: &str) -> Result<String, String> {
    if text == "now" {
        return Err("`now` means the bucket's current state, and cannot be a name".to_owned());
    }
    let is_valid = !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        && !text.starts_with('-')
        && !text.ends_with('-');
    let rule = "a name has lowercase letters, digits and hyphens, with no hyphen at either end";
    if is_valid { Ok(text.to_owned()) } else { Err(rule.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_to_api_string(text: &str) -> Result<String> {
        let point = MomentArgument::parse(text).map_err(anyhow::Error::msg)?.to_resolved();
        Ok(point
            .or_else(|duration| ResolvedMoment::from_time_ago("2030-03-01T00:05:00.999Z", duration))?
            .to_api_string())
    }

    #[test]
    fn every_form_of_a_time_becomes_a_second_in_utc() {
        for text in [
            "10 minutes ago",
            "10m ago",
            "9min 60s ago",
            "2030-02-28T23:55:00Z",
            "2030-02-28T23:55:00.9Z",
            "2030-03-01T01:55:00+02:00",
            "20300228T235500Z",
        ] {
            assert_eq!(parse_to_api_string(text).unwrap(), "20300228T235500Z", "{text}");
        }
    }

    #[test]
    fn text_that_can_name_a_snapshot_is_never_a_time() {
        for text in ["10m", "2030-02-28", "yesterday", "20300228t235500z"] {
            assert_eq!(MomentArgument::parse(text), Ok(MomentArgument::Snapshot(text.to_owned())));
            assert_eq!(parse_to_api_string(text).unwrap(), text);
            assert!(MomentArgument::parse_time(text).is_err(), "{text}");
        }
        assert!(parse_snapshot_name("now").is_err());
    }

    #[test]
    fn a_time_without_a_zone_or_out_of_range_is_refused() {
        let zoneless = ["", " ago", "soon ago", "2030-02-28T23:55:00", "2030-02-28 23:55"];
        let out_of_range = [
            "2030-02-30T00:00:00Z",
            "1969-12-31T23:59:59Z",
            "9999-12-31T23:59:59-23:00",
            "61 years ago",
            "500000000000 years ago",
        ];
        for text in zoneless.into_iter().chain(out_of_range) {
            assert!(parse_to_api_string(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_displayed_point_parses_to_itself() {
        let point = ResolvedMoment::from_time_ago("2030-01-02T03:04:05Z", Duration::ZERO).unwrap();
        assert_eq!(point.to_string(), "2030-01-02T03:04:05Z");
        assert_eq!(MomentArgument::parse(&point.to_string()).unwrap().to_resolved(), Ok(point));
    }
}
