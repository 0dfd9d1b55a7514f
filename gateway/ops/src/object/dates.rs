//! Parses HTTP dates, which S3 compares to the second. No I/O; `xml::format_http_date` formats them.
//!
//! Source: RFC 9110, section 5.6.7.

use cairn_gateway_protocol::xml::trim_xml_whitespace;
use time::format_description::BorrowedFormatItem;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

/// `Sun, 06 Nov 1994 08:49:37 GMT`: the preferred format. Java's RFC 1123 formatter omits the day's leading zero.
const IMF_FIXDATE: &[BorrowedFormatItem<'_>] = format_description!(
    "[weekday repr:short], [day padding:none] [month repr:short] [year] [hour]:[minute]:[second] GMT"
);

/// `Sunday, 06-Nov-1994 08:49:37 GMT`: the obsolete RFC 850 format, with the year expanded to four digits.
const RFC_850_WITH_CENTURY: &[BorrowedFormatItem<'_>] =
    format_description!("[weekday repr:long], [day]-[month repr:short]-[year] [hour]:[minute]:[second] GMT");

/// `Sun Nov  6 08:49:37 1994`: the obsolete format of C's `asctime`.
const ASCTIME: &[BorrowedFormatItem<'_>] =
    format_description!("[weekday repr:short] [month repr:short] [day padding:space] [hour]:[minute]:[second] [year]");

/// Parses a date in any of HTTP's three formats into seconds since the Unix epoch.
pub fn parse_http_date(text: &str) -> Option<i64> {
    let text = trim_xml_whitespace(text);
    let date = PrimitiveDateTime::parse(text, IMF_FIXDATE)
        .or_else(|_| PrimitiveDateTime::parse(text, ASCTIME))
        .ok()
        .or_else(|| parse_rfc_850(text))?;
    Some(date.assume_utc().unix_timestamp())
}

/// Parses an HTTP date or an ISO 8601 date, as found in the body of DeleteObjects.
pub fn parse_any_date(text: &str) -> Option<i64> {
    parse_http_date(text)
        .or_else(|| Some(OffsetDateTime::parse(trim_xml_whitespace(text), &Rfc3339).ok()?.unix_timestamp()))
}

/// Parses an RFC 850 date. As in POSIX, two-digit years below 70 are in the 21st century.
fn parse_rfc_850(text: &str) -> Option<PrimitiveDateTime> {
    let year: u8 = text.split('-').nth(2)?.get(..2)?.parse().ok()?;
    let century = if year < 70 { "20" } else { "19" };
    let (head, tail) = text.rsplit_once('-')?;
    let full = format!("{head}-{century}{tail}");
    PrimitiveDateTime::parse(&full, RFC_850_WITH_CENTURY).ok()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_three_forms_of_the_rfc_are_the_same_second() {
        for text in ["Sun, 06 Nov 1994 08:49:37 GMT", "Sunday, 06-Nov-94 08:49:37 GMT", "Sun Nov  6 08:49:37 1994"] {
            assert_eq!(parse_http_date(text), Some(784_111_777), "{text}");
        }
    }

    #[test]
    fn written_values_round_trip() {
        for seconds in [0, 784_111_777, 1_767_225_599, 4_102_444_800] {
            let text = cairn_gateway_protocol::xml::format_http_date(seconds * 1000 + 999);
            assert_eq!(parse_http_date(text.to_str().unwrap()), i64::try_from(seconds).ok(), "{text:?}");
        }
    }

    #[test]
    fn invalid_dates_are_rejected() {
        for text in ["", "yesterday", "Sun, 32 Nov 1994 08:49:37 GMT", "784111777", "1994-11-06T08:49:37Z"] {
            assert_eq!(parse_http_date(text), None, "{text}");
        }
    }

    #[test]
    fn iso_dates_are_read_where_xml_has_them() {
        assert_eq!(parse_any_date("1994-11-06T08:49:37Z"), Some(784_111_777));
        assert_eq!(parse_any_date("1994-11-06T08:49:37.250Z"), Some(784_111_777));
        assert_eq!(parse_any_date("1994-11-06T09:49:37+01:00"), Some(784_111_777));
        assert_eq!(parse_any_date("Sun, 06 Nov 1994 08:49:37 GMT"), Some(784_111_777));
        assert_eq!(parse_any_date("soon"), None);
    }
}
