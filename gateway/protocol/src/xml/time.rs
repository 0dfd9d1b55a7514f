//! Times as S3 writes them: ISO 8601 with milliseconds of zero in XML, RFC 1123 in headers.

use http::HeaderValue;
use time::OffsetDateTime;

/// Formats a time as `2006-02-03T16:45:09.000Z`. The milliseconds are always zero, because S3 shows whole seconds.
pub fn format_iso_8601(at_ms: u64) -> String {
    String::from_utf8_lossy(&iso_8601_ascii(at_ms)).into_owned()
}

/// Formats a time as `Fri, 03 Feb 2006 16:45:09 GMT`, as in `Last-Modified`.
pub fn format_http_date(at_ms: u64) -> HeaderValue {
    let text = httpdate::fmt_http_date(to_date_time(at_ms).into());
    HeaderValue::try_from(text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// Returns the bytes of [`format_iso_8601`]. Formatted manually for speed, since a listing has a thousand timestamps.
pub(super) fn iso_8601_ascii(at_ms: u64) -> [u8; 24] {
    let at = to_date_time(at_ms);
    let (year, month, day) = at.to_calendar_date();
    let mut text = *b"0000-00-00T00:00:00.000Z";
    let mut put = |offset: usize, number: u8| {
        text[offset] = b'0' + number / 10;
        text[offset + 1] = b'0' + number % 10;
    };
    put(0, (year / 100) as u8);
    put(2, (year % 100) as u8);
    put(5, month.into());
    put(8, day);
    put(11, at.hour());
    put(14, at.minute());
    put(17, at.second());
    text
}

/// Converts a timestamp. Times after the year 9999, which no real clock produces, become the epoch.
fn to_date_time(at_ms: u64) -> OffsetDateTime {
    i64::try_from(at_ms / 1000)
        .ok()
        .and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok())
        .filter(|at| at.year() <= 9999)
        .unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// Formats a time in RFC 3339 with milliseconds: `2006-02-03T16:45:09.123Z`.
pub fn format_rfc_3339(at_ms: u64) -> String {
    let mut text = format_iso_8601(at_ms);
    let fraction = format!("{:03}Z", at_ms % 1_000);
    text.truncate(text.len().saturating_sub(fraction.len()));
    text + &fraction
}

#[cfg(test)]
mod tests {

    use time::format_description::well_known::Rfc3339;

    use super::*;

    proptest::proptest! {
        #[test]
        fn a_time_is_written_as_the_library_writes_it(at_ms in 0..300_000_000_000_000_u64) {
            let simple = to_date_time(at_ms).format(&Rfc3339).unwrap().replace('Z', ".000Z");
            proptest::prop_assert_eq!(format_iso_8601(at_ms), simple);
        }
    }

    #[test]
    fn times_are_written_by_the_second() {
        assert_eq!(format_iso_8601(1_138_985_109_999), "2006-02-03T16:45:09.000Z");
        assert_eq!(format_http_date(1_138_985_109_999), "Fri, 03 Feb 2006 16:45:09 GMT");
        assert_eq!(format_iso_8601(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(format_http_date(0), "Thu, 01 Jan 1970 00:00:00 GMT");
        assert_eq!(format_iso_8601(u64::MAX), "1970-01-01T00:00:00.000Z");
    }
}
