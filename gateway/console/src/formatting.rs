//! Formats sizes, times and numbers for display.

use cairn_gateway_protocol::bucket_name::parse_history_point;
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::history::HistoryPoint;
use maud::{Markup, html};
use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};

use super::language::{Language, tn};

/// Formats a size in binary units, such as `1.2 GiB`.
pub(crate) fn format_size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if bytes < 1 << 10 {
        return tn("{count} byte", "{count} bytes", bytes);
    }
    // A value that would round to 1024 moves to the next unit.
    let mut value = bytes as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1023.5 && unit + 1 < UNITS.len() {
        (value, unit) = (value / 1024.0, unit + 1);
    }
    let digits = if value < 9.95 { 1 } else { 0 };
    let size = format!("{value:.digits$} {}", UNITS.get(unit).unwrap_or(&""));
    if Language::current() == Language::German { size.replace('.', ",") } else { size }
}

/// Formats a duration in a single unit, such as `40 seconds`, `3 minutes`, `5 hours` or `2 days`.
pub(crate) fn format_duration(seconds: u64) -> String {
    match seconds {
        0..120 => tn("{count} second", "{count} seconds", seconds),
        120..7_200 => tn("{count} minute", "{count} minutes", seconds / 60),
        7_200..172_800 => tn("{count} hour", "{count} hours", seconds / 3_600),
        _ => tn("{count} day", "{count} days", seconds / 86_400),
    }
}

/// Renders an ISO 8601 time in the format of [`format_time`].
pub(crate) fn render_time(iso: &str) -> Markup {
    html! { time datetime=(iso) { (format_time(iso)) } }
}

/// Formats an ISO 8601 time in UTC as `2006-02-03 16:45:09 UTC`, the console's only format. Forms take times in UTC
/// and history resolves seconds, so a time from any page can be entered as it is shown.
pub(crate) fn format_time(iso: &str) -> String {
    iso.get(..19).map_or_else(|| iso.to_owned(), |seconds| format!("{} UTC", seconds.replace('T', " ")))
}

/// Formats an HTTP date like [`format_time`]. Other text is returned unchanged.
pub(crate) fn format_http_date(date: &str) -> String {
    let iso = OffsetDateTime::parse(date, &Rfc2822).ok().and_then(|at| at.format(&Rfc3339).ok());
    iso.map_or_else(|| date.to_owned(), |iso| format_time(&iso))
}

/// Formats a point in history: a time like [`format_time`], and a snapshot as its name.
pub(crate) fn point_label(point: &str) -> String {
    if let Some(HistoryPoint::Time(at_ms)) = parse_history_point(point) {
        format_time(&format_iso_8601(at_ms))
    } else {
        point.to_owned()
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::language::format_number;

    #[test]
    fn sizes_are_short_and_never_1024_of_a_unit() {
        for (bytes, expected) in [
            (0, "0 bytes"),
            (1, "1 byte"),
            (1_023, "1,023 bytes"),
            (1_024, "1.0 KiB"),
            (10 << 10, "10 KiB"),
            ((1 << 20) - 1, "1.0 MiB"),
            (5 << 40, "5.0 TiB"),
            (u64::MAX, "16 EiB"),
        ] {
            assert_eq!(format_size(bytes), expected);
        }
    }

    #[test]
    fn numbers_are_grouped_and_times_rounded_down() {
        assert_eq!(
            (format_number(1_234_567), format_duration(119), format_duration(7_199)),
            ("1,234,567".into(), "119 seconds".into(), "119 minutes".into())
        );
    }
}
