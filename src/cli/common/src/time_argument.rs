//! Times on the command line. A limit such as an expiry may be a time, a date, or a duration from now.

use std::time::{Duration, SystemTime};

use humantime::Timestamp;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const FORMS: &str =
    "expected a duration such as 30d, a date such as 2030-01-31, or a time such as 2030-01-31T10:15:00Z";
/// The seconds from 1970 to the year 10000, which RFC 3339 cannot express.
const MAX_UNIX_SECONDS: u64 = 253_402_300_800;

/// Parses a time, a date, or a duration after now.
///
/// # Errors
/// The text has none of these forms, or lies outside the years 1970 to 9999.
pub fn parse_future_time(text: &str) -> Result<Timestamp, String> {
    resolve_time(text, text, |duration| SystemTime::now().checked_add(duration)).map(Timestamp::from)
}

/// Parses a time, a date, or a duration before now, with or without `ago`.
///
/// # Errors
/// As [`parse_future_time`].
pub fn parse_past_time(text: &str) -> Result<Timestamp, String> {
    resolve_time(text, without_ago(text), |duration| SystemTime::now().checked_sub(duration)).map(Timestamp::from)
}

/// Parses the forms of [`parse_past_time`] into the time that has passed since.
///
/// # Errors
/// The text has none of these forms, or lies in the future.
pub fn parse_age(text: &str) -> Result<humantime::Duration, String> {
    let Some(time) = parse_absolute_time(text) else {
        return without_ago(text).parse().map_err(|_| FORMS.to_owned());
    };
    time.elapsed().map(Into::into).map_err(|_| "this time is in the future".to_owned())
}

fn without_ago(text: &str) -> &str {
    text.strip_suffix(" ago").unwrap_or(text)
}

fn resolve_time(
    text: &str,
    duration_text: &str,
    from_now: impl FnOnce(Duration) -> Option<SystemTime>,
) -> Result<SystemTime, String> {
    let time = match parse_absolute_time(text) {
        Some(time) => Some(time),
        None => from_now(humantime::parse_duration(duration_text).map_err(|_| FORMS)?),
    };
    let is_in_range = |time: &SystemTime| {
        time.duration_since(SystemTime::UNIX_EPOCH).is_ok_and(|since| since.as_secs() < MAX_UNIX_SECONDS)
    };
    time.filter(is_in_range).ok_or_else(|| "the time must be in the years 1970 to 9999".to_owned())
}

/// A time without a zone is in UTC, and a date means the start of that day in UTC.
fn parse_absolute_time(text: &str) -> Option<SystemTime> {
    let with_zone = OffsetDateTime::parse(text, &Rfc3339).ok().map(SystemTime::from);
    with_zone
        .or_else(|| humantime::parse_rfc3339_weak(text).ok())
        .or_else(|| humantime::parse_rfc3339(&format!("{text}T00:00:00Z")).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn every_absolute_form_names_the_same_instant() {
        for text in ["2020-01-31", "2020-01-31T00:00:00Z", "2020-01-31 00:00:00", "2020-01-31T02:00:00+02:00"] {
            for parse in [parse_future_time, parse_past_time] {
                assert_eq!(parse(text).unwrap().to_string(), "2020-01-31T00:00:00Z", "{text}");
            }
            assert!(*parse_age(text).unwrap() > DAY * 365, "{text}");
        }
    }

    #[test]
    fn a_duration_counts_from_now() {
        let before = SystemTime::now();
        let future = *parse_future_time("30d").unwrap() - DAY * 30;
        let [past, ago] = ["30d", "30 days ago"].map(|text| *parse_past_time(text).unwrap() + DAY * 30);
        assert!([future, past, ago].iter().all(|time| (before..=SystemTime::now()).contains(time)));
        assert_eq!(*parse_age("2 days ago").unwrap(), DAY * 2);
    }

    #[test]
    fn other_text_and_times_out_of_range_are_refused() {
        for text in ["", "30", "soon", "2030-02-30", "1969-12-31T00:00:00Z", "9000y", "500000000000y"] {
            assert!(parse_future_time(text).is_err() && parse_past_time(text).is_err(), "{text}");
        }
        assert!(parse_future_time("1d ago").is_err());
        assert!(parse_age("2999-01-01").is_err());
    }
}
