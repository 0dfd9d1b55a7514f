//! One Raft group's share of user quotas. The usage of each bucket of a user with a quota is tracked as if it had its
//! own quota, and the user's [`QuotaShare`] holds the sum.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::record::{BucketUsage, Quota, QuotaShare, QuotaShareChange, UsageAmount};
use cairn_storage_base::types::{BucketId, UserId};

use super::quota::INITIAL_COUNT_ROWS;
use super::{ApplyResult, CommandApplier, add_saturating, subtract_saturating};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::DbKey;
use crate::stored::{self, StoredBucket};

impl CommandApplier<'_> {
    /// Applies `Command::Share`: changes this Raft group's share of a user's quota.
    pub(super) fn change_quota_share(&mut self, user: UserId, change: QuotaShareChange) -> ApplyResult<CommandOutcome> {
        let db_key = self.keys.quota_share(user);
        let share = match (change, self.overlay.load::<QuotaShare>(&db_key)?) {
            (QuotaShareChange::Quota(Some(quota)), None) => return self.create_quota_share(user, quota),
            (QuotaShareChange::Quota(None), Some(_)) => return self.remove_quota_share(user),
            (_, None) => return Ok(CommandOutcome::Share(None)),
            (QuotaShareChange::Quota(Some(quota)), Some(share)) => {
                QuotaShare { quota, allotted: (0, 0), ticket: None, ..share }
            }
            (QuotaShareChange::Lower { ticket, spare }, Some(share)) => {
                let allotted = UsageAmount::from(share.held)
                    .combine_with(spare, u64::saturating_add)
                    .combine_with(share.allotted, u64::min)
                    .into();
                QuotaShare { allotted, ticket: Some(ticket), ..share }
            }
            (QuotaShareChange::Allot { ticket, allotted, is_provisional }, Some(share))
                if share.ticket == Some(ticket) =>
            {
                let lapses_ms =
                    is_provisional.then(|| self.timestamp_ms.saturating_add(QuotaShare::PROVISIONAL_LIFETIME_MS));
                QuotaShare { allotted, lapses_ms, ticket: None, ..share }
            }
            (QuotaShareChange::Allot { .. }, Some(_)) => return Err(Rejection::SourceChanged.into()),
        };
        self.overlay.put(db_key, &share)?;
        Ok(CommandOutcome::Share(Some(Box::new(share))))
    }

    fn create_quota_share(&mut self, user: UserId, quota: Quota) -> ApplyResult<CommandOutcome> {
        self.overlay.put(self.keys.quota_share(user), &QuotaShare { quota, ..QuotaShare::default() })?;
        let mut remaining = INITIAL_COUNT_ROWS;
        for bucket in self.list_buckets_owned_by(user)? {
            match self.overlay.load::<BucketUsage>(&self.keys.bucket_usage(bucket))? {
                Some(usage) => self.adjust_quota_share(bucket, None, Some(&usage))?,
                None => self.begin_tracking_usage(bucket, Quota::default(), &mut remaining)?,
            }
        }
        Ok(CommandOutcome::Share(self.overlay.load(&self.keys.quota_share(user))?.map(Box::new)))
    }

    fn remove_quota_share(&mut self, user: UserId) -> ApplyResult<CommandOutcome> {
        self.overlay.delete(self.keys.quota_share(user));
        for bucket in self.list_buckets_owned_by(user)? {
            let usage: Option<BucketUsage> = self.overlay.load(&self.keys.bucket_usage(bucket))?;
            if usage.is_some_and(|usage| usage.quota == Quota::default()) {
                self.put_usage_and_adjust_share(bucket, None)?;
            }
        }
        Ok(CommandOutcome::Share(None))
    }

    fn list_buckets_owned_by(&self, user: UserId) -> Result<Vec<BucketId>, MetaError> {
        let mut bucket_range = self.keys.all_buckets();
        let mut owned = Vec::new();
        while let Some(page) = self.scan_next_page(&mut bucket_range, &mut 0)? {
            for (key, value) in page {
                match stored::decode(&value, &key)? {
                    StoredBucket::Present { record, .. }
                        if record.owner == user
                            && (!record.sealed || self.overlay.contains(&self.keys.retained_bucket(record.id))?) =>
                    {
                        owned.push(record.id)
                    }
                    _ => {}
                }
            }
        }
        Ok(owned)
    }

    /// Returns the database key and value of this group's share of the bucket owner's quota, if the owner has a quota.
    pub(super) fn load_owner_quota_share(&self, bucket: BucketId) -> Result<Option<(DbKey, QuotaShare)>, MetaError> {
        let Some(StoredBucket::Present { record, .. }) = self.overlay.load(&self.keys.bucket(bucket))? else {
            return Ok(None);
        };
        let db_key = self.keys.quota_share(record.owner);
        Ok(self.overlay.load(&db_key)?.map(|share| (db_key, share)))
    }

    /// Updates this group's share of the owner's quota after a bucket's usage changed from `old` to `new`.
    pub(super) fn adjust_quota_share(
        &mut self,
        bucket: BucketId,
        old: Option<&BucketUsage>,
        new: Option<&BucketUsage>,
    ) -> Result<(), MetaError> {
        let Some((db_key, mut share)) = self.load_owner_quota_share(bucket)? else { return Ok(()) };
        let mut apply_usage = |usage: Option<&BucketUsage>, change: fn(&mut u64, u64)| {
            let Some(usage) = usage else { return };
            change(&mut share.held.0, usage.objects);
            change(&mut share.held.1, usage.bytes);
            change(&mut share.uncounted, u64::from(usage.counts_from.is_some()));
        };
        apply_usage(old, subtract_saturating);
        apply_usage(new, add_saturating);
        self.overlay.put(db_key, &share)
    }
}
