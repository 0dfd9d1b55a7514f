//! Parses and formats the two date formats that signatures use. It never reads the clock.

use time::format_description::well_known::Rfc2822;
use time::{Date, Month, OffsetDateTime, Time};

/// A time in whole seconds that a signature can represent: from 1970 through 9999.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SigningTime(OffsetDateTime);

impl SigningTime {
    /// Parses exactly the format `20130524T000000Z`.
    pub(super) fn from_iso_basic(text: &str) -> Option<Self> {
        let bytes: &[u8; 16] = text.as_bytes().try_into().ok()?;
        if bytes[8] != b'T' || bytes[15] != b'Z' {
            return None;
        }
        let date = parse_date(bytes.first_chunk()?)?;
        let time =
            Time::from_hms(parse_two_digits(bytes, 9)?, parse_two_digits(bytes, 11)?, parse_two_digits(bytes, 13)?)
                .ok()?;
        Self::try_new(date.with_time(time).assume_utc())
    }

    /// Parses `20130524T000000Z`, or an HTTP date such as `Fri, 24 May 2013 00:00:00 GMT` (or `UTC`, or `-0000`).
    pub(super) fn from_iso_or_http_date(text: &str) -> Option<Self> {
        Self::from_iso_basic(text).or_else(|| {
            // Go programs such as rclone write `UTC`, which RFC 2822 spells `UT`.
            let text = text.strip_suffix('C').filter(|rest| rest.ends_with(" UT")).unwrap_or(text);
            let parsed = OffsetDateTime::parse(text, &Rfc2822).ok()?;
            Self::try_new(parsed.checked_to_offset(time::UtcOffset::UTC)?)
        })
    }

    /// Converts Unix milliseconds, rounding down to the second. Returns `None` past the year 9999.
    pub(super) fn from_ms(unix_ms: u64) -> Option<Self> {
        Self::try_new(OffsetDateTime::from_unix_timestamp(i64::try_from(unix_ms / 1000).ok()?).ok()?)
    }

    fn try_new(date_time: OffsetDateTime) -> Option<Self> {
        (date_time.unix_timestamp() >= 0 && date_time.year() <= 9999).then_some(Self(date_time))
    }

    /// Returns the time in Unix milliseconds.
    pub(super) fn unix_ms(self) -> u64 {
        u64::try_from(self.0.unix_timestamp()).unwrap_or(0) * 1000
    }

    /// Formats the time as `20130524T000000Z`.
    pub(super) fn to_iso_basic(self) -> String {
        let at = self.0;
        let (year, month, day) = at.to_calendar_date();
        let digits = |two: u8| [b'0' + two / 10, b'0' + two % 10];
        let mut text = *b"00000000T000000Z";
        let date = [(year / 100) as u8, (year % 100) as u8, u8::from(month), day];
        text[..8].copy_from_slice(date.map(digits).as_flattened());
        text[9..15].copy_from_slice([at.hour(), at.minute(), at.second()].map(digits).as_flattened());
        std::str::from_utf8(&text).unwrap_or_default().to_owned()
    }

    /// Whether the time falls on the day `text`, written like `20130524`.
    pub(super) fn is_on_date(self, text: &str) -> bool {
        text.as_bytes().try_into().ok().and_then(parse_date) == Some(self.0.date())
    }

    /// Formats the time as `2013-05-24T00:00:00Z`, the form used in S3's error details.
    pub(super) fn to_iso_extended(self) -> String {
        let at = self.0;
        let year = at.year();
        let month = u8::from(at.month());
        let day = at.day();
        format!("{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}Z", at.hour(), at.minute(), at.second())
    }
}

/// Whether `text` is a valid date written like `20130524`.
pub(super) fn is_valid_date(text: &str) -> bool {
    text.as_bytes().try_into().ok().and_then(parse_date).is_some()
}

fn parse_date(bytes: &[u8; 8]) -> Option<Date> {
    let year = i32::from(parse_two_digits(bytes, 0)?) * 100 + i32::from(parse_two_digits(bytes, 2)?);
    Date::from_calendar_date(year, Month::try_from(parse_two_digits(bytes, 4)?).ok()?, parse_two_digits(bytes, 6)?).ok()
}

fn parse_two_digits(bytes: &[u8], at: usize) -> Option<u8> {
    let [tens, ones]: [u8; 2] = bytes.get(at..at + 2)?.try_into().ok()?;
    (tens.is_ascii_digit() && ones.is_ascii_digit()).then(|| (tens - b'0') * 10 + (ones - b'0'))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn both_forms_name_the_same_moment() {
        let date_time = SigningTime::from_iso_or_http_date("20130524T000000Z").unwrap();
        for text in ["Fri, 24 May 2013 00:00:00 GMT", "Fri, 24 May 2013 00:00:00 -0000", "24 May 2013 02:00:00 +0200"] {
            assert_eq!(SigningTime::from_iso_or_http_date(text), Some(date_time), "{text}");
        }
        assert_eq!(SigningTime::from_iso_or_http_date("Fri, 24 May 2013 00:00:00 UTC"), Some(date_time));
        assert_eq!(date_time.unix_ms(), 1_369_353_600_000);
        assert_eq!(date_time.to_iso_basic(), "20130524T000000Z");
        assert_eq!(SigningTime::from_iso_or_http_date("19991231T235807Z").unwrap().to_iso_basic(), "19991231T235807Z");
        assert_eq!(date_time.to_iso_extended(), "2013-05-24T00:00:00Z");
        assert_eq!(SigningTime::from_ms(1_369_353_600_999), Some(date_time));
    }

    #[test]
    fn invalid_dates_are_rejected() {
        for text in [
            "",
            "Bad Date",
            "20130524",
            "20130524T000000",
            "20130524T0000000Z",
            "2013052aT000000Z",
            "20131324T000000Z",
            "20130230T000000Z",
            "20130524T250000Z",
            "+0130524T000000Z",
            "Tue, 07 Jul 1950 21:53:04 GMT",
            "19500707T215304Z",
            "ééééTééZ",
        ] {
            assert_eq!(SigningTime::from_iso_or_http_date(text), None, "{text}");
        }
        assert_eq!(SigningTime::from_ms(u64::MAX), None);
    }

    #[test]
    fn a_day_is_eight_digits_of_the_calendar() {
        assert!(is_valid_date("20130524") && is_valid_date("20240229"));
        assert!(
            !is_valid_date("20230229")
                && !is_valid_date("2013052")
                && !is_valid_date("2013-5-24")
                && !is_valid_date("201305é")
        );
    }
}
