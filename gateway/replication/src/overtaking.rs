//! Detects a delayed request that overtakes its successor at a store other than Cairn. Does no I/O.
//!
//! A request that got no response, or that a previous lease holder sent, may still be carried out. If that happens
//! after the key's next version has arrived, the older version becomes current at the destination. Keys for which this
//! is possible are therefore watched, and checked with a HEAD once the delayed request must have ended.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use cairn_storage_api::meta::replication::Entry;
use tokio::time::Instant;

/// How long a delayed request is assumed to take at most.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(30);

/// The number of watched keys at which sending pauses until some have been checked.
const CAPACITY: usize = 20_000;

/// The ETag of a key's current version at the destination. `None` for a delete marker.
pub(crate) type Content = Option<String>;

/// A key at which a delayed request may arrive.
#[derive(Debug, Default)]
pub(crate) struct Suspect {
    /// What the delayed requests would write.
    delayed: Vec<Content>,
    /// The last entry that was sent, and what it wrote.
    latest: Option<(Entry, Content)>,
    due: Option<Instant>,
}

impl Suspect {
    /// Returns the entry to send again if the destination's current version is `found`. Content that none of the
    /// delayed requests had was written by somebody else, and is left alone.
    pub(crate) fn repair(&self, found: &Content) -> Option<&Entry> {
        let (entry, latest) = self.latest.as_ref()?;
        (found != latest && self.delayed.contains(found)).then_some(entry)
    }

    fn needs_check(&self) -> bool {
        self.delayed.iter().any(|content| self.repair(content).is_some())
    }
}

#[derive(Default)]
pub(crate) struct Watchlist {
    suspects: HashMap<String, Suspect>,
    /// Each watched key once, with the time at which to look at it again.
    order: VecDeque<(Instant, String)>,
}

impl Watchlist {
    pub(crate) fn is_empty(&self) -> bool {
        self.suspects.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.suspects.len() >= CAPACITY
    }

    /// Records that `entry` wrote `content`. `is_repeat` tells that an earlier request for it may still be under way.
    pub(crate) fn record(&mut self, entry: Entry, content: Content, is_repeat: bool, now: Instant) {
        let key = entry.id.key.clone();
        if is_repeat && !self.suspects.contains_key(&key) {
            self.watch(key.clone(), Suspect::default(), now);
        }
        let Some(suspect) = self.suspects.get_mut(&key) else { return };
        if is_repeat && !suspect.delayed.contains(&content) {
            suspect.delayed.push(content.clone());
        }
        suspect.due = if is_repeat { Some(now + SETTLE_TIME) } else { suspect.due };
        suspect.latest = Some((entry, content));
    }

    /// Watches `key`, or watches it again after its check has failed.
    pub(crate) fn watch(&mut self, key: String, suspect: Suspect, now: Instant) {
        if self.suspects.insert(key.clone(), suspect).is_none() {
            self.order.push_back((now + SETTLE_TIME, key));
        }
    }

    /// Removes and returns a key that is due for its check. Forgets due keys that had no successor, and postpones those
    /// that are being sent.
    pub(crate) fn take_due(&mut self, now: Instant, is_busy: impl Fn(&str) -> bool) -> Option<(String, Suspect)> {
        while self.order.front().is_some_and(|(due, _)| *due <= now) {
            let (_, key) = self.order.pop_front()?;
            let Some(suspect) = self.suspects.remove(&key) else { continue };
            if is_busy(&key) || suspect.due.is_some_and(|due| due > now) {
                self.watch(key, suspect, now);
            } else if suspect.needs_check() {
                return Some((key, suspect));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::tests::entry;

    fn etag(text: &str) -> Content {
        Some(text.to_owned())
    }

    #[test]
    fn the_latest_version_is_sent_again_only_if_a_delayed_request_has_replaced_it() {
        let (mut list, now) = (Watchlist::default(), Instant::now());
        list.record(entry("key", 1), etag("one"), true, now);
        list.record(entry("key", 2), etag("two"), false, now);
        list.record(entry("key", 3), None, false, now);
        assert!(list.take_due(now, |_| false).is_none());
        assert!(list.take_due(now + SETTLE_TIME, |_| true).is_none());
        let (key, suspect) = list.take_due(now + 2 * SETTLE_TIME, |_| false).unwrap();
        assert_eq!((key.as_str(), suspect.repair(&etag("one"))), ("key", Some(&entry("key", 3))));
        assert_eq!(suspect.repair(&None), None);
        assert_eq!(suspect.repair(&etag("written at the destination")), None);
        assert!(list.is_empty());
    }

    #[test]
    fn a_key_without_a_repeat_or_without_a_successor_needs_no_check() {
        let (mut list, now) = (Watchlist::default(), Instant::now());
        list.record(entry("plain", 1), etag("one"), false, now);
        assert!(list.is_empty());
        list.record(entry("repeated", 2), etag("two"), true, now);
        assert!(list.take_due(now + SETTLE_TIME, |_| false).is_none());
        assert!(list.is_empty());
    }
}
