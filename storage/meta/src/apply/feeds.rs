//! Feeds: the latest events of a bucket, kept only while listeners renew a lease on them.
//!
//! A listener gets every event since it connected, or is disconnected. It gets none after losing its permission.

use cairn_storage_api::meta::command::CommandOutcome;
use cairn_storage_api::meta::record::{BucketEvent, BucketSetting, EventFeed, FEED_LEASE_MS, MAX_FEEDS};
use cairn_storage_base::types::BucketId;

use super::{ApplyFailure, ApplyResult, CommandApplier, add_saturating, require_valid};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::stored;

/// The maximum number of events in a feed. Lower in tests, to keep them fast.
const MAX_FEED_EVENTS: u64 = if cfg!(test) { 20 } else { 10_000 };

impl CommandApplier<'_> {
    /// Applies `Command::Listen`: starts or renews the lease on each bucket's feed.
    pub(super) fn lease_feeds(&mut self, buckets: &[BucketId]) -> ApplyResult<CommandOutcome> {
        require_valid(buckets.len() <= MAX_FEEDS)?;
        for &bucket in buckets {
            if !self.set_listened(bucket, true)? {
                continue;
            }
            let db_key = self.keys.feed(bucket);
            let empty_feed = EventFeed { bucket, began: 0, first: 0, next: 0, until_ms: 0 };
            let mut feed = self.overlay.load(&db_key)?.unwrap_or(empty_feed);
            if !self.is_feed_leased(&feed) {
                feed.began = self.log_position.log_index;
            }
            feed.until_ms = self.state.time_ms.saturating_add(FEED_LEASE_MS);
            self.overlay.put(db_key, &feed)?;
        }
        Ok(CommandOutcome::Done)
    }

    /// Returns a bucket's feed if its lease is active.
    pub(super) fn load_leased_feed(&self, bucket: BucketId) -> Result<Option<EventFeed>, MetaError> {
        Ok(self.overlay.load(&self.keys.feed(bucket))?.filter(|feed| self.is_feed_leased(feed)))
    }

    pub(super) fn append_to_feed_and_trim(
        &mut self,
        feed: &mut EventFeed,
        event: &BucketEvent,
    ) -> Result<(), MetaError> {
        self.overlay.put(self.keys.feed_event(feed.bucket, feed.next), event)?;
        add_saturating(&mut feed.next, 1);
        if feed.next.saturating_sub(feed.first) > MAX_FEED_EVENTS {
            self.remove_oldest_feed_event(feed);
        }
        self.overlay.put(self.keys.feed(feed.bucket), feed)
    }

    /// Removes feeds whose lease has expired. Returns whether more work remains.
    pub(super) fn remove_expired_feeds(&mut self, remaining: &mut u32) -> Result<bool, MetaError> {
        for (key, value) in self.overlay.scan(&self.keys.feeds(), usize::MAX)? {
            let mut feed: EventFeed = stored::decode(&value, &key)?;
            if self.is_feed_leased(&feed) {
                continue;
            }
            while feed.first < feed.next && *remaining > 0 {
                self.remove_oldest_feed_event(&mut feed);
                *remaining -= 1;
            }
            if *remaining == 0 {
                self.overlay.put(self.keys.feed(feed.bucket), &feed)?;
                return Ok(true);
            }
            self.overlay.delete(self.keys.feed(feed.bucket));
            self.set_listened(feed.bucket, false)?;
            *remaining -= 1;
        }
        Ok(false)
    }

    fn remove_oldest_feed_event(&mut self, feed: &mut EventFeed) {
        self.overlay.delete(self.keys.feed_event(feed.bucket, feed.first));
        add_saturating(&mut feed.first, 1);
    }

    /// Whether the feed's lease is active. A lease that ends too far ahead, because the time was set back, is not.
    fn is_feed_leased(&self, feed: &EventFeed) -> bool {
        (1..=FEED_LEASE_MS).contains(&feed.until_ms.saturating_sub(self.state.time_ms))
    }

    /// Sets or removes `BucketSetting::Listened`; returns false if the bucket is gone. A change advances the settings epoch,
    /// so no write bypasses a new feed: a command that was sent without an author, and so would emit no event, is
    /// rejected, and the gateway reloads the settings.
    fn set_listened(&mut self, bucket: BucketId, is_listened: bool) -> Result<bool, MetaError> {
        match self.set_or_remove_bucket_setting(
            bucket,
            BucketSetting::Listened,
            is_listened.then(bytes::Bytes::new).as_ref(),
        ) {
            Ok(_) => Ok(true),
            Err(ApplyFailure::Rejected(_)) => Ok(false),
            Err(ApplyFailure::Fatal(error)) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::meta::command::{Command, CommandEnvelope, NewBody};
    use cairn_storage_api::meta::query::{Query, QueryResponse};
    use cairn_storage_api::meta::record::FeedCursor;

    use super::*;
    use crate::testing::{BUCKET, GroupRig, put_command};

    fn listen(rig: &mut GroupRig) -> FeedCursor {
        rig.apply_command(Command::Listen { buckets: vec![BucketId(404), BUCKET] }).unwrap();
        read_feed(rig, None).unwrap().0
    }

    fn read_feed(rig: &GroupRig, cursor: Option<FeedCursor>) -> Option<(FeedCursor, Vec<String>)> {
        let QueryResponse::Feeds(mut feeds) = rig.query(Query::Feeds { cursors: vec![(BUCKET, cursor)], limit: 2 })
        else {
            panic!("feeds")
        };
        feeds.remove(0).map(|(cursor, events)| (cursor, events.into_iter().map(|event| event.key).collect()))
    }

    fn put_objects(rig: &mut GroupRig, count: u64) {
        for number in 0..count {
            let envelope = rig.next_envelope(put_command(&number.to_string(), NewBody::Empty, 0));
            rig.apply(vec![CommandEnvelope { author: Some(Box::default()), ..envelope }]).remove(0).unwrap();
        }
    }

    /// Returns the settings epoch and the number of settings.
    fn settings_epoch_and_count(rig: &GroupRig) -> (Option<u64>, usize) {
        let QueryResponse::BucketSettings { settings, values } = rig.query(Query::BucketSettings { bucket: BUCKET })
        else {
            panic!("settings")
        };
        (settings, values.len())
    }

    #[test]
    fn a_listener_resumes_from_its_cursor_or_learns_of_the_gap() {
        let mut rig = GroupRig::with_bucket();
        let start = listen(&mut rig);
        put_objects(&mut rig, MAX_FEED_EVENTS);
        let (cursor, keys) = read_feed(&rig, Some(start)).unwrap();
        assert_eq!(keys, ["0", "1"]);
        put_objects(&mut rig, 1);
        assert_eq!(read_feed(&rig, Some(start)), None);
        let end = listen(&mut rig);
        assert_eq!(read_feed(&rig, Some(cursor)).unwrap().1, ["2", "3"]);

        rig.now += FEED_LEASE_MS + 1;
        put_objects(&mut rig, 1);
        assert_eq!(listen(&mut rig).next, end.next, "nothing is kept without a lease");
        assert_eq!(read_feed(&rig, Some(end)), None);
    }

    #[test]
    fn a_feed_expires_with_its_lease_and_renewals_do_not_change_the_settings() {
        let mut rig = GroupRig::with_bucket();
        for _ in 0..3 {
            listen(&mut rig);
            put_objects(&mut rig, 2);
            rig.now += FEED_LEASE_MS / 2;
            assert_eq!((rig.collect_all_garbage(2, u64::MAX), settings_epoch_and_count(&rig)), (1, (Some(1), 1)));
        }
        rig.now += FEED_LEASE_MS;
        assert_eq!(rig.collect_all_garbage(2, u64::MAX), 4, "steps for six events and their feed");
        assert_eq!((settings_epoch_and_count(&rig), read_feed(&rig, None)), ((Some(2), 0), None));
    }
}
