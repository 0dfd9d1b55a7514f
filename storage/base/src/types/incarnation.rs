//! Disk incarnations, which distinguish a disk from a stale copy of it.
//!
//! A disk restored from an older copy neither votes nor acknowledges writes; a disk that runs in two places stops.

use serde::{Deserialize, Serialize};

/// One incarnation of a disk, lasting from one opening of its directory to the next. Both fields are written to the
/// directory before any other use of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation {
    /// A counter that increases each time the disk is opened.
    pub incarnation: u64,
    /// A random number that tells apart incarnations with the same counter; 0 if written by release 0.1.0, which lacked
    /// it.
    pub instance: u64,
}

/// How many of its most recent incarnations a disk remembers.
pub const MAX_INCARNATIONS: usize = 16;

impl Incarnation {
    /// Returns the history `history` plus a new incarnation numbered at least `min_incarnation`. Drops the oldest entries
    /// beyond `MAX_INCARNATIONS`.
    pub fn history_with_new_incarnation(history: &[Self], min_incarnation: u64) -> Vec<Self> {
        let next = history.last().map_or(1, |last| last.incarnation.saturating_add(1)).max(min_incarnation);
        // 52 bits, to fit a JSON number exactly.
        let newest = Self { incarnation: next, instance: (rand::random::<u64>() >> 12).max(1) };
        let skip_count = history.len().saturating_sub(MAX_INCARNATIONS - 1);
        history.iter().skip(skip_count).copied().chain([newest]).collect()
    }

    pub fn matches(self, other: Self) -> bool {
        let unknown = self.instance == 0 || other.instance == 0;
        self.incarnation == other.incarnation && (unknown || self.instance == other.instance)
    }

    /// Whether this incarnation is part of the disk history `history` (oldest first). An incarnation older than the whole
    /// history is assumed to be part of it.
    pub fn is_in_history(self, history: &[Self]) -> bool {
        match history.iter().position(|entry| entry.incarnation >= self.incarnation) {
            Some(0) if history[0].incarnation > self.incarnation => true,
            Some(index) => history[index].matches(self),
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incarnation_with(incarnation: u64, instance: u64) -> Incarnation {
        Incarnation { incarnation, instance }
    }

    #[test]
    fn a_stale_copy_is_detected_however_often_it_is_started() {
        let image = vec![incarnation_with(3, 30), incarnation_with(5, 50)];
        let mut disk = Incarnation::history_with_new_incarnation(&image, 0);
        disk = Incarnation::history_with_new_incarnation(&disk, 9);
        let remembered = disk[disk.len() - 1];
        assert_eq!(remembered.incarnation, 9);
        assert!(
            remembered.is_in_history(&disk)
                && remembered.is_in_history(&Incarnation::history_with_new_incarnation(&disk, 0))
        );
        let mut copy = image;
        for _ in 0..12 {
            copy = Incarnation::history_with_new_incarnation(&copy, 0);
            assert!(!remembered.is_in_history(&copy), "{copy:?}");
        }
        // The disk's history skips the remembered incarnation.
        assert!(!incarnation_with(7, 70).is_in_history(&disk));
    }

    #[test]
    fn incarnations_from_release_0_1_0_are_trusted() {
        let disk = Incarnation::history_with_new_incarnation(&[incarnation_with(5, 0)], 0);
        assert_eq!(disk[1].incarnation, 6);
        assert!(incarnation_with(5, 0).is_in_history(&disk) && incarnation_with(2, 0).is_in_history(&disk));
        assert!(!incarnation_with(7, 0).is_in_history(&disk));
    }

    #[test]
    fn the_incarnation_history_is_bounded() {
        let mut history = Vec::new();
        for _ in 0..40 {
            history = Incarnation::history_with_new_incarnation(&history, 0);
        }
        assert_eq!((history.len(), history[0].incarnation, history[15].incarnation), (MAX_INCARNATIONS, 25, 40));
    }
}
