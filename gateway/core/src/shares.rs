//! Moves shares of a user's quota to the metadata group that needs them. Each group enforces its own [`Share`] when it
//! applies a command, so a write within the share involves no other group. A rejected write calls this module and is
//! then retried.
//!
//! The shares never add up to more than the quota. To enlarge a group's share, a gateway first stores a ticket (a
//! random number) in that group. It then lowers the shares of all other groups, each of which returns the highest usage
//! that it can still reach. Finally it allots the rest of the quota to the first group. The last step is rejected if
//! another gateway has replaced the ticket in the meantime. So if two gateways succeed, the one with the later ticket
//! has seen the other's allotment. A gateway that dies midway has only taken quota away from groups, and the next
//! rejected write allots that quota again.

use std::time::Duration;

use cairn_storage_api::client::{Client, ServiceError};
use cairn_storage_api::meta::record::{Quota, QuotaShare, QuotaShareChange, UsageAmount};
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::{GroupId, UserId, now_ms};
use futures::future::BoxFuture;
use futures::future::try_join_all;
use tokio::sync::{Mutex, MutexGuard};

/// Maximum backoff after conflicting with another gateway's change to the quota shares, in milliseconds.
const MAX_CONFLICT_DELAY_MS: u64 = 50;

/// Locks that serialize changes to each user's quota shares within this process, so that concurrent changes do not
/// invalidate each other.
#[derive(Default)]
pub struct QuotaShareLocks([Mutex<()>; 32]);

impl QuotaShareLocks {
    pub async fn lock(&self, user: UserId) -> MutexGuard<'_, ()> {
        self.0[usize::from(user.0[0]) % self.0.len()].lock().await
    }
}

/// Returns the part of the user's quota that is allotted to one metadata group, with the usage there.
pub async fn read_group_share(
    client: &Client,
    user: UserId,
    group: GroupId,
) -> Result<Option<QuotaShare>, ServiceError> {
    Ok(client.read(group, queries::OfUser { user }).await?.0)
}

/// Returns the user's quota share in each metadata group.
pub async fn read_all_shares(client: &Client, user: UserId) -> Result<Vec<Option<QuotaShare>>, ServiceError> {
    try_join_all(metadata_groups(client).into_iter().map(|group| read_group_share(client, user, group))).await
}

/// Returns the user's total usage across the metadata groups.
pub fn total_usage(shares: &[Option<QuotaShare>]) -> UsageAmount {
    sum_amounts(shares.iter().flatten().map(|share| share.held.into()))
}

/// Whether every metadata group has exactly this quota and has finished counting its usage.
pub fn is_usage_counted(shares: &[Option<QuotaShare>], quota: Quota) -> bool {
    shares.iter().all(|share| share.as_ref().is_some_and(|share| share.quota == quota && share.uncounted == 0))
}

/// Sets or removes a user's quota. After an error, some metadata groups may still have the old quota, so retry the
/// call.
pub async fn set_user_quota(client: &Client, user: UserId, quota: Option<Quota>) -> Result<(), ServiceError> {
    let set_in_group = |group| submit_share_change(client, user, group, QuotaShareChange::Quota(quota));
    try_join_all(metadata_groups(client).into_iter().map(set_in_group)).await.map(drop)
}

/// Whether the user's quota has space for `growth`. Other metadata groups are queried only if this group's share is too
/// small.
pub async fn query_quota_allows(
    client: &Client,
    user: UserId,
    group: GroupId,
    growth: UsageAmount,
) -> Result<bool, ServiceError> {
    match read_group_share(client, user, group).await? {
        Some(share_of_group) if !share_of_group.allows_growth(growth, now_ms()) => {
            Ok(share_of_group.quota.allows_growth(total_usage(&read_all_shares(client, user).await?), growth))
        }
        _ => Ok(true),
    }
}

/// Tries to enlarge a metadata group's share of the user's quota by `growth`. Returns false if the quota is exhausted,
/// and true if the write should be retried.
#[inline(never)]
pub fn enlarge_share_unless_exhausted(
    client: &Client,
    user: UserId,
    group: GroupId,
    growth: UsageAmount,
    is_first_attempt: bool,
) -> BoxFuture<'_, Result<bool, ServiceError>> {
    Box::pin(async move {
        // This clock may differ from the group's, so after a second rejection treat a provisional share as expired.
        let now_ms = if is_first_attempt { now_ms() } else { u64::MAX };
        let quota = match read_group_share(client, user, group).await? {
            Some(share_of_group) if !share_of_group.allows_growth(growth, now_ms) => share_of_group.quota,
            // An earlier request has already enlarged the share.
            _ => return Ok(true),
        };
        let shares = read_all_shares(client, user).await?;
        if !quota.allows_growth(total_usage(&shares), growth) {
            return Ok(false);
        }
        // The other groups keep an equal part of the remaining quota, so that their writes continue.
        let remaining = remaining_quota(quota, sum_amounts([total_usage(&shares), growth]));
        let group_count = shares.len().max(1) as u64;
        let ticket = rand::random();
        let spare = (remaining.objects / group_count, remaining.bytes / group_count);
        let lower = |group| submit_share_change(client, user, group, QuotaShareChange::Lower { ticket, spare });
        let Some(share_of_group) = lower(group).await? else { return Ok(true) };
        let others =
            try_join_all(metadata_groups(client).into_iter().filter(|other| *other != group).map(lower)).await?;
        if submit_share_change(client, user, group, build_allotment(ticket, &share_of_group, &others)).await?.is_none()
        {
            tokio::time::sleep(Duration::from_millis(rand::random_range(0..MAX_CONFLICT_DELAY_MS))).await;
        }
        Ok(true)
    })
}

/// Builds the change that gives a metadata group all of the quota that the other groups neither use nor have been
/// allotted.
fn build_allotment(ticket: u64, share_of_group: &QuotaShare, others: &[Option<QuotaShare>]) -> QuotaShareChange {
    let max_usage = |share: &QuotaShare| UsageAmount::from(share.held).combine_with(share.allotted, u64::max);
    let allotted = remaining_quota(share_of_group.quota, sum_amounts(others.iter().flatten().map(max_usage))).into();
    QuotaShareChange::Allot {
        ticket,
        allotted,
        is_provisional: share_of_group.uncounted > 0 || !is_usage_counted(others, share_of_group.quota),
    }
}

/// Changes the user's quota share in one metadata group, and returns the updated share. Returns `None` if there is no
/// share or the change was rejected.
async fn submit_share_change(
    client: &Client,
    user: UserId,
    group: GroupId,
    change: QuotaShareChange,
) -> Result<Option<QuotaShare>, ServiceError> {
    match client.submit(group, commands::Share { user, change }).await? {
        Ok(share) => Ok(share),
        Err(Rejection::SourceChanged) => Ok(None),
        Err(_) => Err(ServiceError::Unavailable),
    }
}

fn metadata_groups(client: &Client) -> Vec<GroupId> {
    client.map().metadata_groups().collect()
}

fn sum_amounts(amounts: impl IntoIterator<Item = UsageAmount>) -> UsageAmount {
    amounts.into_iter().fold(UsageAmount::default(), |sum, amount| sum.combine_with(amount, u64::saturating_add))
}

/// Returns the quota minus `taken`. An amount (objects or bytes) without a limit gives 0, because it needs no
/// allotment.
fn remaining_quota(quota: Quota, taken: UsageAmount) -> UsageAmount {
    UsageAmount { objects: quota.objects.unwrap_or(0), bytes: quota.bytes.unwrap_or(0) }.saturating_sub(taken)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_group_gets_the_quota_that_no_other_uses_or_has_reserved() {
        let quota = Quota { objects: Some(10), bytes: Some(100) };
        let share = |held, allotted| QuotaShare { quota, held, allotted, ..QuotaShare::default() };
        let allot = |allotted, is_provisional| QuotaShareChange::Allot { ticket: 7, allotted, is_provisional };
        let share_of_group = share((1, 5), (1, 5));
        let others = [Some(share((2, 30), (3, 20))), Some(share((1, 1), (0, 10)))];
        assert_eq!(build_allotment(7, &share_of_group, &others), allot((6, 60), false));
        assert_eq!(build_allotment(7, &share_of_group, &[Some(share((11, 1), (0, 0)))]), allot((0, 99), false));
        assert_eq!(
            build_allotment(7, &share_of_group, &[Some(QuotaShare::default())]),
            allot((10, 100), true),
            "a different quota"
        );
        assert_eq!(build_allotment(7, &share_of_group, &[None]), allot((10, 100), true));
        assert_eq!(
            build_allotment(7, &share_of_group, &[Some(QuotaShare { uncounted: 1, ..share_of_group.clone() })]),
            allot((9, 95), true)
        );
    }
}
