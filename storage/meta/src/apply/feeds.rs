//! Feeds: the latest events of a bucket, kept only while listeners renew a lease on them.
//!
//! A listener gets every event since it connected, or is disconnected. It gets none after losing its permission.

use cairn_storage_api::meta::command::Outcome;
use cairn_storage_api::meta::record::{Event, FEED_LEASE_MS, Feed, MAX_FEEDS, Setting};
use cairn_storage_base::types::BucketId;

use super::{Applied, Applier, Failure, increase, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::stored;

/// The maximum number of events in a feed. Lower in tests, to keep them fast.
const MAX_EVENTS: u64 = if cfg!(test) { 20 } else { 10_000 };

impl Applier<'_> {
    /// Applies `Command::Listen`: starts or renews the lease on each bucket's feed.
    pub(super) fn listen(&mut self, buckets: &[BucketId]) -> Applied<Outcome> {
        require(buckets.len() <= MAX_FEEDS)?;
        for &bucket in buckets {
            if !self.set_listened(bucket, true)? {
                continue;
            }
            let slot = self.keys.feed(bucket);
            let new = Feed { bucket, began: 0, first: 0, next: 0, until_ms: 0 };
            let mut feed = self.overlay.load(&slot)?.unwrap_or(new);
            if !self.is_leased(&feed) {
                feed.began = self.place.log_index;
            }
            feed.until_ms = self.state.time_ms.saturating_add(FEED_LEASE_MS);
            self.overlay.put(slot, &feed)?;
        }
        Ok(Outcome::Done)
    }

    /// Returns a bucket's feed if its lease is active.
    pub(super) fn leased_feed(&self, bucket: BucketId) -> Result<Option<Feed>, MetaError> {
        Ok(self.overlay.load(&self.keys.feed(bucket))?.filter(|feed| self.is_leased(feed)))
    }

    pub(super) fn add_to_feed(&mut self, feed: &mut Feed, event: &Event) -> Result<(), MetaError> {
        self.overlay.put(self.keys.feed_event(feed.bucket, feed.next), event)?;
        increase(&mut feed.next, 1);
        if feed.next.saturating_sub(feed.first) > MAX_EVENTS {
            self.drop_oldest(feed);
        }
        self.overlay.put(self.keys.feed(feed.bucket), feed)
    }

    /// Removes feeds whose lease has expired. Returns whether more work remains.
    pub(super) fn collect_feeds(&mut self, left: &mut u32) -> Result<bool, MetaError> {
        for (key, value) in self.overlay.scan(&self.keys.feeds(), usize::MAX)? {
            let mut feed: Feed = stored::decode(&value, &key)?;
            if self.is_leased(&feed) {
                continue;
            }
            while feed.first < feed.next && *left > 0 {
                self.drop_oldest(&mut feed);
                *left -= 1;
            }
            if *left == 0 {
                self.overlay.put(self.keys.feed(feed.bucket), &feed)?;
                return Ok(true);
            }
            self.overlay.delete(self.keys.feed(feed.bucket));
            self.set_listened(feed.bucket, false)?;
            *left -= 1;
        }
        Ok(false)
    }

    fn drop_oldest(&mut self, feed: &mut Feed) {
        self.overlay.delete(self.keys.feed_event(feed.bucket, feed.first));
        increase(&mut feed.first, 1);
    }

    /// Whether the feed's lease is active. A lease that ends too far ahead, because the time was set back, is not.
    fn is_leased(&self, feed: &Feed) -> bool {
        (1..=FEED_LEASE_MS).contains(&feed.until_ms.saturating_sub(self.state.time_ms))
    }

    /// Sets or removes `Setting::Listened`; returns false if the bucket is gone. A change advances the settings epoch,
    /// so no write bypasses a new feed: a command that was sent without an author, and so would emit no event, is
    /// rejected, and the gateway reloads the settings.
    fn set_listened(&mut self, bucket: BucketId, is_listened: bool) -> Result<bool, MetaError> {
        match self.set_bucket_setting(bucket, Setting::Listened, is_listened.then(bytes::Bytes::new).as_ref()) {
            Ok(_) => Ok(true),
            Err(Failure::Rejected(_)) => Ok(false),
            Err(Failure::Broken(error)) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::meta::command::{Command, Envelope, NewBody};
    use cairn_storage_api::meta::query::{Answer, Query};
    use cairn_storage_api::meta::record::Cursor;

    use super::*;
    use crate::testing::{BUCKET, Rig, put};

    fn listen(rig: &mut Rig) -> Cursor {
        rig.run(Command::Listen { buckets: vec![BucketId(404), BUCKET] }).unwrap();
        read(rig, None).unwrap().0
    }

    fn read(rig: &Rig, cursor: Option<Cursor>) -> Option<(Cursor, Vec<String>)> {
        let Answer::Feeds(mut feeds) = rig.ask(Query::Feeds { cursors: vec![(BUCKET, cursor)], limit: 2 }) else {
            panic!("feeds")
        };
        feeds.remove(0).map(|(cursor, events)| (cursor, events.into_iter().map(|event| event.key).collect()))
    }

    fn write(rig: &mut Rig, count: u64) {
        for number in 0..count {
            let envelope = rig.envelope(put(&number.to_string(), NewBody::Empty, 0));
            rig.apply(vec![Envelope { author: Some(Box::default()), ..envelope }]).remove(0).unwrap();
        }
    }

    /// Returns the settings epoch and the number of settings.
    fn settings(rig: &Rig) -> (Option<u64>, usize) {
        let Answer::BucketSettings { settings, values } = rig.ask(Query::BucketSettings { bucket: BUCKET }) else {
            panic!("settings")
        };
        (settings, values.len())
    }

    #[test]
    fn a_listener_resumes_from_its_cursor_or_learns_of_the_gap() {
        let mut rig = Rig::with_bucket();
        let start = listen(&mut rig);
        write(&mut rig, MAX_EVENTS);
        let (cursor, keys) = read(&rig, Some(start)).unwrap();
        assert_eq!(keys, ["0", "1"]);
        write(&mut rig, 1);
        assert_eq!(read(&rig, Some(start)), None);
        let end = listen(&mut rig);
        assert_eq!(read(&rig, Some(cursor)).unwrap().1, ["2", "3"]);

        rig.now += FEED_LEASE_MS + 1;
        write(&mut rig, 1);
        assert_eq!(listen(&mut rig).next, end.next, "nothing is kept without a lease");
        assert_eq!(read(&rig, Some(end)), None);
    }

    #[test]
    fn a_feed_expires_with_its_lease_and_renewals_do_not_change_the_settings() {
        let mut rig = Rig::with_bucket();
        for _ in 0..3 {
            listen(&mut rig);
            write(&mut rig, 2);
            rig.now += FEED_LEASE_MS / 2;
            assert_eq!((rig.collect_all(2, u64::MAX), settings(&rig)), (1, (Some(1), 1)));
        }
        rig.now += FEED_LEASE_MS;
        assert_eq!(rig.collect_all(2, u64::MAX), 4, "steps for six events and their feed");
        assert_eq!((settings(&rig), read(&rig, None)), ((Some(2), 0), None));
    }
}
