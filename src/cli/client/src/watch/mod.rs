//! The state that `mirror --watch` keeps between passes: the entries that are up to date, how long others have been
//! absent from the source, and the source's mounts.

mod mounts;

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

pub use self::mounts::Mounts;
use crate::entry::Entry;

/// Maximum number of names that each table tracks. Names are stored as hashes.
const MAX_NAMES: usize = 1_000_000;

/// The result of looking up an entry in [`Mirrored`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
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
pub struct Mirrored {
    hasher: RandomState,
    /// The fingerprints of the source and the target, by name. A remote target's is unknown until it is listed.
    entries: HashMap<u64, (u64, Option<u64>)>,
    /// The entries of the previous pass that this pass has not reached.
    earlier: HashMap<u64, (u64, Option<u64>)>,
}

impl Mirrored {
    /// Starts a pass, and forgets the entries that the previous pass did not see.
    pub fn next_pass(&mut self) {
        self.earlier = std::mem::take(&mut self.entries);
    }

    /// Compares a pair with its state in the previous pass. `may_be_copy` says whether `target` can be the result of
    /// copying `source`.
    pub fn change(&self, source: &Entry, target: &Entry, may_be_copy: bool) -> Change {
        match self.earlier.get(&self.hasher.hash_one(&source.name)) {
            Some((known, _)) if *known != self.fingerprint(source) => Change::Source,
            Some((_, Some(known))) if *known == self.fingerprint(target) => Change::None,
            Some((_, Some(_))) => Change::Target,
            Some((_, None)) if may_be_copy => Change::None,
            _ => Change::Unknown,
        }
    }

    /// Records that `source` equals `target` or, without a target, that it was just copied to a store.
    pub fn record(&mut self, source: &Entry, target: Option<&Entry>) {
        if self.entries.len() < MAX_NAMES {
            let fingerprints = (self.fingerprint(source), target.map(|target| self.fingerprint(target)));
            self.entries.insert(self.hasher.hash_one(&source.name), fingerprints);
        }
    }

    /// Keeps the previous pass's entries after a pass that failed, so that a change is not forgotten before it is
    /// copied.
    pub fn keep_earlier(&mut self) {
        let free = MAX_NAMES.saturating_sub(self.entries.len());
        let missing: Vec<_> = self.earlier.drain().filter(|(name, _)| !self.entries.contains_key(name)).collect();
        self.entries.extend(missing.into_iter().take(free));
    }

    fn fingerprint(&self, entry: &Entry) -> u64 {
        self.hasher.hash_one((&entry.etag, entry.size))
    }
}

/// The times since which names of the target have been absent from the source in every pass.
#[derive(Default)]
pub struct Absences {
    hasher: RandomState,
    since: HashMap<u64, Instant>,
    earlier: HashMap<u64, Instant>,
}

impl Absences {
    /// Starts a pass, and forgets the names that the previous pass did not report as absent.
    pub fn next_pass(&mut self) {
        self.earlier = std::mem::take(&mut self.since);
    }

    /// Records that `name` is absent in the pass that began at `began`. Returns whether earlier passes, without a gap,
    /// have found it absent since at least `delay` before then. Names beyond the limit wait until others are removed.
    pub fn is_due(&mut self, name: &str, began: Instant, delay: Duration) -> bool {
        let name = self.hasher.hash_one(name);
        let since = self.earlier.get(&name).copied();
        if self.since.len() < MAX_NAMES {
            self.since.insert(name, since.unwrap_or_else(Instant::now));
        }
        since.is_some_and(|since| began.saturating_duration_since(since) >= delay)
    }
}
