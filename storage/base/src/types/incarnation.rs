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
    /// Returns the history `before` plus a new incarnation numbered at least `incarnation`. Drops the oldest entries
    /// beyond `MAX_INCARNATIONS`.
    pub fn begin(before: &[Self], incarnation: u64) -> Vec<Self> {
        let next = before.last().map_or(1, |last| last.incarnation.saturating_add(1)).max(incarnation);
        // 52 bits, to fit a JSON number exactly.
        let now = Self { incarnation: next, instance: (rand::random::<u64>() >> 12).max(1) };
        let kept = before.len().saturating_sub(MAX_INCARNATIONS - 1);
        before.iter().skip(kept).copied().chain([now]).collect()
    }

    pub fn is(self, other: Self) -> bool {
        let unknown = self.instance == 0 || other.instance == 0;
        self.incarnation == other.incarnation && (unknown || self.instance == other.instance)
    }

    /// Whether this incarnation is part of the disk history `lives` (oldest first). An incarnation older than the whole
    /// history is assumed to be part of it.
    pub fn was_lived(self, lives: &[Self]) -> bool {
        match lives.iter().position(|life| life.incarnation >= self.incarnation) {
            Some(0) if lives[0].incarnation > self.incarnation => true,
            Some(at) => lives[at].is(self),
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn life(incarnation: u64, instance: u64) -> Incarnation {
        Incarnation { incarnation, instance }
    }

    #[test]
    fn a_stale_copy_is_detected_however_often_it_is_started() {
        let image = vec![life(3, 30), life(5, 50)];
        let mut disk = Incarnation::begin(&image, 0);
        disk = Incarnation::begin(&disk, 9);
        let remembered = disk[disk.len() - 1];
        assert_eq!(remembered.incarnation, 9);
        assert!(remembered.was_lived(&disk) && remembered.was_lived(&Incarnation::begin(&disk, 0)));
        let mut copy = image;
        for _ in 0..12 {
            copy = Incarnation::begin(&copy, 0);
            assert!(!remembered.was_lived(&copy), "{copy:?}");
        }
        // The disk's history skips the remembered incarnation.
        assert!(!life(7, 70).was_lived(&disk));
    }

    #[test]
    fn incarnations_from_release_0_1_0_are_trusted() {
        let disk = Incarnation::begin(&[life(5, 0)], 0);
        assert_eq!(disk[1].incarnation, 6);
        assert!(life(5, 0).was_lived(&disk) && life(2, 0).was_lived(&disk));
        assert!(!life(7, 0).was_lived(&disk));
    }

    #[test]
    fn the_incarnation_history_is_bounded() {
        let mut lives = Vec::new();
        for _ in 0..40 {
            lives = Incarnation::begin(&lives, 0);
        }
        assert_eq!((lives.len(), lives[0].incarnation, lives[15].incarnation), (MAX_INCARNATIONS, 25, 40));
    }
}
