//! One Raft group's share of user quotas. The usage of each bucket of a user with a quota is tracked as if it had its
//! own quota, and the user's [`Share`] holds the sum.

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::record::{Amount, Quota, Share, ShareChange, Usage};
use cairn_storage_base::types::{BucketId, UserId};

use super::quota::INITIAL_COUNT_ROWS;
use super::{Applied, Applier, decrease, increase};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::Key;
use crate::stored::{self, StoredBucket};

impl Applier<'_> {
    /// Applies `Command::Share`: changes this Raft group's share of a user's quota.
    pub(super) fn change_share(&mut self, user: UserId, change: ShareChange) -> Applied<Outcome> {
        let slot = self.keys.share(user);
        let share = match (change, self.overlay.load::<Share>(&slot)?) {
            (ShareChange::Quota(Some(quota)), None) => return self.begin_share(user, quota),
            (ShareChange::Quota(None), Some(_)) => return self.end_share(user),
            (_, None) => return Ok(Outcome::Share(None)),
            (ShareChange::Quota(Some(quota)), Some(share)) => Share { quota, allotted: (0, 0), ticket: None, ..share },
            (ShareChange::Lower { ticket, spare }, Some(share)) => {
                let allotted =
                    Amount::from(share.held).zip(spare, u64::saturating_add).zip(share.allotted, u64::min).into();
                Share { allotted, ticket: Some(ticket), ..share }
            }
            (ShareChange::Allot { ticket, allotted, is_provisional }, Some(share)) if share.ticket == Some(ticket) => {
                let lapses_ms = is_provisional.then(|| self.timestamp_ms.saturating_add(Share::PROVISIONAL_MS));
                Share { allotted, lapses_ms, ticket: None, ..share }
            }
            (ShareChange::Allot { .. }, Some(_)) => return Err(Rejection::SourceChanged.into()),
        };
        self.overlay.put(slot, &share)?;
        Ok(Outcome::Share(Some(Box::new(share))))
    }

    fn begin_share(&mut self, user: UserId, quota: Quota) -> Applied<Outcome> {
        self.overlay.put(self.keys.share(user), &Share { quota, ..Share::default() })?;
        let mut left = INITIAL_COUNT_ROWS;
        for bucket in self.buckets_of(user)? {
            match self.overlay.load::<Usage>(&self.keys.usage(bucket))? {
                Some(usage) => self.adjust_share(bucket, None, Some(&usage))?,
                None => self.begin_usage(bucket, Quota::default(), &mut left)?,
            }
        }
        Ok(Outcome::Share(self.overlay.load(&self.keys.share(user))?.map(Box::new)))
    }

    fn end_share(&mut self, user: UserId) -> Applied<Outcome> {
        self.overlay.delete(self.keys.share(user));
        for bucket in self.buckets_of(user)? {
            let usage: Option<Usage> = self.overlay.load(&self.keys.usage(bucket))?;
            if usage.is_some_and(|usage| usage.quota == Quota::default()) {
                self.put_usage(bucket, None)?;
            }
        }
        Ok(Outcome::Share(None))
    }

    fn buckets_of(&self, user: UserId) -> Result<Vec<BucketId>, MetaError> {
        let (mut all, mut own) = (self.keys.all_buckets(), Vec::new());
        while let Some(page) = self.next_page(&mut all, &mut 0)? {
            for (key, value) in page {
                match stored::decode(&value, &key)? {
                    StoredBucket::Kept { record, .. }
                        if record.owner == user
                            && (!record.sealed || self.overlay.contains(&self.keys.retained(record.id))?) =>
                    {
                        own.push(record.id)
                    }
                    _ => {}
                }
            }
        }
        Ok(own)
    }

    /// Returns the database key and value of this group's share of the bucket owner's quota, if the owner has a quota.
    pub(super) fn share_of(&self, bucket: BucketId) -> Result<Option<(Key, Share)>, MetaError> {
        let Some(StoredBucket::Kept { record, .. }) = self.overlay.load(&self.keys.bucket(bucket))? else {
            return Ok(None);
        };
        let slot = self.keys.share(record.owner);
        Ok(self.overlay.load(&slot)?.map(|share| (slot, share)))
    }

    /// Updates this group's share of the owner's quota after a bucket's usage changed from `old` to `new`.
    pub(super) fn adjust_share(
        &mut self,
        bucket: BucketId,
        old: Option<&Usage>,
        new: Option<&Usage>,
    ) -> Result<(), MetaError> {
        let Some((slot, mut share)) = self.share_of(bucket)? else { return Ok(()) };
        let mut note = |usage: Option<&Usage>, change: fn(&mut u64, u64)| {
            let Some(usage) = usage else { return };
            change(&mut share.held.0, usage.objects);
            change(&mut share.held.1, usage.bytes);
            change(&mut share.uncounted, u64::from(usage.counts_from.is_some()));
        };
        note(old, decrease);
        note(new, increase);
        self.overlay.put(slot, &share)
    }
}
