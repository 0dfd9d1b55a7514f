//! A bounded set of facts about a target, which are forgotten so that they are checked again.

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The set is emptied this long after its first value was inserted.
const TIME_TO_LIVE: Duration = Duration::from_secs(60 * 60);

/// Values beyond this many, which take about 9 MiB, are not remembered.
const MAX_VALUES: usize = 900_000;

/// Remembers the hashes of values for up to an hour.
#[derive(Default)]
pub(crate) struct ExpiringSet(Mutex<Option<(Instant, HashSet<u64>)>>);

impl ExpiringSet {
    pub(crate) fn insert_unless_full(&self, value: impl Hash) {
        let mut state = self.0.lock();
        state.take_if(|(since, _)| since.elapsed() >= TIME_TO_LIVE);
        let (_, hashes) = state.get_or_insert_with(|| (Instant::now(), HashSet::new()));
        if hashes.len() < MAX_VALUES {
            hashes.insert(hashes.hasher().hash_one(value));
        }
    }

    pub(crate) fn contains(&self, value: impl Hash) -> bool {
        let state = self.0.lock();
        let Some((since, hashes)) = &*state else { return false };
        since.elapsed() < TIME_TO_LIVE && hashes.contains(&hashes.hasher().hash_one(value))
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_value_is_forgotten_after_its_lifetime() {
        let set = ExpiringSet::default();
        set.insert_unless_full("old");
        assert!(set.contains("old") && !set.contains("new"));
        tokio::time::advance(TIME_TO_LIVE).await;
        assert!(!set.contains("old"));
        set.insert_unless_full("new");
        assert!(!set.contains("old") && set.contains("new"));
    }
}
