//! The length of a history window, or of a schedule's period.

use std::time::Duration;

use anyhow::{Result, ensure};
use cairn_cli_common::period::has_ambiguous_m_unit;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurationArgument {
    /// The server refuses a length that is too long.
    pub ms: u64,
    /// Whether it was written as a number and `m`, which means minutes here and months in other tools.
    pub is_ambiguous: bool,
}

impl DurationArgument {
    pub const ZERO: Self = Self { ms: 0, is_ambiguous: false };

    pub fn parse(text: &str) -> Result<Self, String> {
        let length = humantime::parse_duration(text).map_err(|_| "expected a duration such as 7d")?;
        // Rounding must not turn a window off.
        let ms = u64::try_from(length.as_nanos().div_ceil(Duration::from_millis(1).as_nanos())).unwrap_or(u64::MAX);
        Ok(Self { ms, is_ambiguous: has_ambiguous_m_unit(text) })
    }

    /// Refuses a bare `m` if this length is shorter than the one that it replaces. `None` means that is unknown.
    pub fn reject_ambiguous_unit_if_shorter(self, old_ms: Option<u64>) -> Result<()> {
        let minutes = self.ms / 60_000 % (24 * 60);
        ensure!(
            !self.is_ambiguous || old_ms.is_some_and(|old_ms| self.ms >= old_ms),
            "the unit m could mean minutes or months, and the shorter time may discard history; write the unit out, \
             as in {minutes}min or {minutes}months; nothing was changed"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_m_is_refused_only_where_it_may_shorten() {
        let passes =
            |text, old_ms| DurationArgument::parse(text).unwrap().reject_ambiguous_unit_if_shorter(old_ms).is_ok();
        for text in ["6m", "6 m", "1y6m", "6m2d3h"] {
            assert!(!passes(text, Some(u64::MAX)) && !passes(text, None) && passes(text, Some(360_000)), "{text}");
        }
        for text in ["6min", "6months", "6000ms", "1h30m"] {
            assert!(passes(text, None), "{text}");
        }
    }
}
