//! Periods that decide how much data is deleted. The unit `m` means minutes here and months in tools such as restic,
//! and minutes in place of months would delete nearly everything.

use std::time::Duration;

/// Returns whether `text` has an `m` that could mean months. It cannot after hours (`1h30m`) or before seconds (`5m30s`).
pub fn has_ambiguous_m_unit(text: &str) -> bool {
    split_at_ambiguous_m(text).is_some()
}

/// Parses a period such as `30d`.
///
/// # Errors
/// The text is not a duration, or [`has_ambiguous_m_unit`].
pub fn parse(text: &str) -> Result<Duration, String> {
    let period = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let Some((before, after)) = split_at_ambiguous_m(text) else { return Ok(period) };
    Err(format!("`m` could mean minutes or months; write {before}min{after} or {before}months{after}"))
}

/// Returns the text before and after the first ambiguous `m`.
fn split_at_ambiguous_m(text: &str) -> Option<(&str, &str)> {
    let has_unit = |text: &str, initial: char| {
        text.split(|character: char| !character.is_alphabetic()).any(|unit| unit.starts_with(initial))
    };
    text.match_indices('m').map(|(at, _)| (&text[..at], &text[at + 1..])).find(|(before, after)| {
        let is_in_word = before.ends_with(char::is_alphabetic) || after.starts_with(char::is_alphabetic);
        !(is_in_word || has_unit(before, 'h') || has_unit(after, 's'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_m_that_could_mean_months_is_refused() {
        assert!(parse("1month6m2d").unwrap_err().ends_with("1month6min2d or 1month6months2d"));
        for text in ["6m", "6 m", "1y6m", "6m2d3h", "6m2days", "1ms 6m", "", "6"] {
            assert!(parse(text).is_err(), "{text}");
        }
        for text in ["6min", "6months", "6M", "1ms", "30d", "1h30m", "1 hour 30 m", "5m30s"] {
            assert!(parse(text).is_ok(), "{text}");
        }
    }
}
