//! Detects a delayed request that overtakes its successor at a store other than Cairn. Does no I/O.
//!
//! A request that got no response, or that a previous lease holder sent, may still be carried out. If that happens
//! after the key's next version has arrived, the older version becomes current at the destination. Keys for which this
//! is possible are therefore watched, and checked with a HEAD once the delayed request must have ended.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use cairn_storage_api::meta::replication::ReplicationEntry;
use tokio::time::Instant;

/// How long a delayed request is assumed to take at most.
pub(crate) const MAX_REQUEST_DELAY: Duration = Duration::from_secs(30);

/// The number of watched keys at which sending pauses until some have been checked.
const MAX_WATCHED_KEYS: usize = 20_000;

/// The ETag of a key's current version at the destination. `None` for a delete marker.
pub(crate) type CurrentEtag = Option<String>;

/// A key at which a delayed request may arrive.
#[derive(Debug, Default)]
pub(crate) struct WatchedKey {
    /// What the delayed requests would write.
    delayed_etags: Vec<CurrentEtag>,
    /// The last entry that was sent, and what it wrote.
    latest: Option<(ReplicationEntry, CurrentEtag)>,
    check_at: Option<Instant>,
}

impl WatchedKey {
    /// Returns the entry to send again if the destination's current version is `current`. Content that none of the
    /// delayed requests had was written by somebody else, and is left alone.
    pub(crate) fn entry_to_resend(&self, current: &CurrentEtag) -> Option<&ReplicationEntry> {
        let (entry, latest) = self.latest.as_ref()?;
        (current != latest && self.delayed_etags.contains(current)).then_some(entry)
    }

    fn needs_check(&self) -> bool {
        self.delayed_etags.iter().any(|etag| self.entry_to_resend(etag).is_some())
    }
}

#[derive(Default)]
pub(crate) struct OvertakingWatchlist {
    watched_keys: HashMap<String, WatchedKey>,
    /// Each watched key once, with the time at which to look at it again.
    check_queue: VecDeque<(Instant, String)>,
}

impl OvertakingWatchlist {
    pub(crate) fn is_empty(&self) -> bool {
        self.watched_keys.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.watched_keys.len() >= MAX_WATCHED_KEYS
    }

    /// Records that `entry` wrote `etag`. `is_repeat` tells that an earlier request for it may still be under way.
    pub(crate) fn track_write_if_overtakable(
        &mut self,
        entry: ReplicationEntry,
        etag: CurrentEtag,
        is_repeat: bool,
        now: Instant,
    ) {
        let key = entry.id.key.clone();
        if is_repeat && !self.watched_keys.contains_key(&key) {
            self.watch_key(key.clone(), WatchedKey::default(), now);
        }
        let Some(watched) = self.watched_keys.get_mut(&key) else { return };
        if is_repeat && !watched.delayed_etags.contains(&etag) {
            watched.delayed_etags.push(etag.clone());
        }
        watched.check_at = if is_repeat { Some(now + MAX_REQUEST_DELAY) } else { watched.check_at };
        watched.latest = Some((entry, etag));
    }

    /// Watches `key`, or watches it again after its check has failed.
    pub(crate) fn watch_key(&mut self, key: String, watched: WatchedKey, now: Instant) {
        if self.watched_keys.insert(key.clone(), watched).is_none() {
            self.check_queue.push_back((now + MAX_REQUEST_DELAY, key));
        }
    }

    /// Removes and returns a key that is due for its check. Forgets due keys that had no successor, and postpones those
    /// that are being sent.
    pub(crate) fn take_due(&mut self, now: Instant, is_busy: impl Fn(&str) -> bool) -> Option<(String, WatchedKey)> {
        while self.check_queue.front().is_some_and(|(due, _)| *due <= now) {
            let (_, key) = self.check_queue.pop_front()?;
            let Some(watched) = self.watched_keys.remove(&key) else { continue };
            if is_busy(&key) || watched.check_at.is_some_and(|due| due > now) {
                self.watch_key(key, watched, now);
            } else if watched.needs_check() {
                return Some((key, watched));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::tests::queue_entry;

    fn etag(text: &str) -> CurrentEtag {
        Some(text.to_owned())
    }

    #[test]
    fn the_latest_version_is_sent_again_only_if_a_delayed_request_has_replaced_it() {
        let mut list = OvertakingWatchlist::default();
        let now = Instant::now();
        list.track_write_if_overtakable(queue_entry("key", 1), etag("one"), true, now);
        list.track_write_if_overtakable(queue_entry("key", 2), etag("two"), false, now);
        list.track_write_if_overtakable(queue_entry("key", 3), None, false, now);
        assert!(list.take_due(now, |_| false).is_none());
        assert!(list.take_due(now + MAX_REQUEST_DELAY, |_| true).is_none());
        let (key, watched) = list.take_due(now + 2 * MAX_REQUEST_DELAY, |_| false).unwrap();
        assert_eq!((key.as_str(), watched.entry_to_resend(&etag("one"))), ("key", Some(&queue_entry("key", 3))));
        assert_eq!(watched.entry_to_resend(&None), None);
        assert_eq!(watched.entry_to_resend(&etag("written at the destination")), None);
        assert!(list.is_empty());
    }

    #[test]
    fn a_key_without_a_repeat_or_without_a_successor_needs_no_check() {
        let mut list = OvertakingWatchlist::default();
        let now = Instant::now();
        list.track_write_if_overtakable(queue_entry("plain", 1), etag("one"), false, now);
        assert!(list.is_empty());
        list.track_write_if_overtakable(queue_entry("repeated", 2), etag("two"), true, now);
        assert!(list.take_due(now + MAX_REQUEST_DELAY, |_| false).is_none());
        assert!(list.is_empty());
    }
}
