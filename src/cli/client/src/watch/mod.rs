//! The state that `mirror --watch` keeps between passes: the entries that are up to date, how long others have been
//! absent from the source, and the source's mounts.

mod mounts;

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

pub use self::mounts::MountTracker;
use crate::entry::ListedEntry;

/// Maximum number of names that each table tracks. Names are stored as hashes.
const MAX_TRACKED_NAMES: usize = 1_000_000;

/// The result of looking up an entry in [`MirroredEntries`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorChange {
    /// Neither side has changed since the entry was mirrored.
    None,
    /// The source has changed, even if its size and time do not show it.
    Source,
    /// Only the target has changed.
    Target,
    /// The entry must be compared.
    Unknown,
}

/// The entries that earlier passes copied or found equal. This spares a pass from reading files again, and from
/// uploading a file with a time in the future forever.
#[derive(Default)]
pub struct MirroredEntries {
    hasher: RandomState,
    /// The fingerprints of the source and the target, by name. A remote target's is unknown until it is listed.
    entries: HashMap<u64, (u64, Option<u64>)>,
    /// The entries of the previous pass that this pass has not reached.
    previous_pass: HashMap<u64, (u64, Option<u64>)>,
}

impl MirroredEntries {
    /// Starts a pass, and forgets the entries that the previous pass did not see.
    pub fn begin_pass(&mut self) {
        self.previous_pass = std::mem::take(&mut self.entries);
    }

    /// Compares a pair with its state in the previous pass. `may_be_copy` says whether `target` can be the result of
    /// copying `source`.
    pub fn detect_change(&self, source: &ListedEntry, target: &ListedEntry, may_be_copy: bool) -> MirrorChange {
        match self.previous_pass.get(&self.hasher.hash_one(&source.name)) {
            Some((recorded, _)) if *recorded != self.fingerprint(source) => MirrorChange::Source,
            Some((_, Some(recorded))) if *recorded == self.fingerprint(target) => MirrorChange::None,
            Some((_, Some(_))) => MirrorChange::Target,
            Some((_, None)) if may_be_copy => MirrorChange::None,
            _ => MirrorChange::Unknown,
        }
    }

    /// Records that `source` equals `target` or, without a target, that it was just copied to a store.
    pub fn record_in_sync(&mut self, source: &ListedEntry, target: Option<&ListedEntry>) {
        if self.entries.len() < MAX_TRACKED_NAMES {
            let fingerprints = (self.fingerprint(source), target.map(|target| self.fingerprint(target)));
            self.entries.insert(self.hasher.hash_one(&source.name), fingerprints);
        }
    }

    /// Keeps the previous pass's entries after a pass that failed, so that a change is not forgotten before it is
    /// copied.
    pub fn carry_over_previous_pass(&mut self) {
        let free = MAX_TRACKED_NAMES.saturating_sub(self.entries.len());
        let missing: Vec<_> = self.previous_pass.drain().filter(|(name, _)| !self.entries.contains_key(name)).collect();
        self.entries.extend(missing.into_iter().take(free));
    }

    fn fingerprint(&self, entry: &ListedEntry) -> u64 {
        self.hasher.hash_one((&entry.etag, entry.size))
    }
}

/// The times since which names of the target have been absent from the source in every pass.
#[derive(Default)]
pub struct AbsenceTracker {
    hasher: RandomState,
    absent_since: HashMap<u64, Instant>,
    previous_pass: HashMap<u64, Instant>,
}

impl AbsenceTracker {
    /// Starts a pass, and forgets the names that the previous pass did not report as absent.
    pub fn begin_pass(&mut self) {
        self.previous_pass = std::mem::take(&mut self.absent_since);
    }

    /// Records that `name` is absent in the pass that began at `pass_started_at`. Returns whether earlier passes, without a gap,
    /// have found it absent since at least `delay` before then. Names beyond the limit wait until others are removed.
    pub fn record_and_check_due(&mut self, name: &str, pass_started_at: Instant, delay: Duration) -> bool {
        let name = self.hasher.hash_one(name);
        let since = self.previous_pass.get(&name).copied();
        if self.absent_since.len() < MAX_TRACKED_NAMES {
            self.absent_since.insert(name, since.unwrap_or_else(Instant::now));
        }
        since.is_some_and(|since| pass_started_at.saturating_duration_since(since) >= delay)
    }
}
