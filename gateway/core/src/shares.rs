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
use cairn_storage_api::meta::record::{Amount, Quota, Share, ShareChange};
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::{GroupId, UserId, now_ms};
use futures::future::try_join_all;
use tokio::sync::{Mutex, MutexGuard};

/// Maximum backoff after conflicting with another gateway's change to the quota shares, in milliseconds.
const PAUSE_MS: u64 = 50;

/// Locks that serialize changes to each user's quota shares within this process, so that concurrent changes do not
/// invalidate each other.
#[derive(Default)]
pub struct UserLocks([Mutex<()>; 32]);

impl UserLocks {
    pub async fn take(&self, user: UserId) -> MutexGuard<'_, ()> {
        self.0[usize::from(user.0[0]) % self.0.len()].lock().await
    }
}

/// Returns the part of the user's quota that is allotted to one metadata group, with the usage there.
pub async fn of_group(client: &Client, user: UserId, group: GroupId) -> Result<Option<Share>, ServiceError> {
    Ok(client.read(group, queries::OfUser { user }).await?.0)
}

/// Returns the user's quota share in each metadata group.
pub async fn all(client: &Client, user: UserId) -> Result<Vec<Option<Share>>, ServiceError> {
    try_join_all(groups(client).into_iter().map(|group| of_group(client, user, group))).await
}

/// Returns the user's total usage across the metadata groups.
pub fn held(shares: &[Option<Share>]) -> Amount {
    sum(shares.iter().flatten().map(|share| share.held.into()))
}

/// Whether every metadata group has exactly this quota and has finished counting its usage.
pub fn are_counted(shares: &[Option<Share>], quota: Quota) -> bool {
    shares.iter().all(|share| share.as_ref().is_some_and(|share| share.quota == quota && share.uncounted == 0))
}

/// Sets or removes a user's quota. After an error, some metadata groups may still have the old quota, so retry the
/// call.
pub async fn set(client: &Client, user: UserId, quota: Option<Quota>) -> Result<(), ServiceError> {
    let set = |group| change(client, user, group, ShareChange::Quota(quota));
    try_join_all(groups(client).into_iter().map(set)).await.map(drop)
}

/// Whether the user's quota has space for `growth`. Other metadata groups are queried only if this group's share is too
/// small.
pub async fn allows(client: &Client, user: UserId, group: GroupId, growth: Amount) -> Result<bool, ServiceError> {
    match of_group(client, user, group).await? {
        Some(own) if !own.allows(growth, now_ms()) => Ok(own.quota.allows(held(&all(client, user).await?), growth)),
        _ => Ok(true),
    }
}

/// Tries to enlarge a metadata group's share of the user's quota by `growth`. Returns false if the quota is exhausted,
/// and true if the write should be retried.
pub async fn widen(
    client: &Client,
    user: UserId,
    group: GroupId,
    growth: Amount,
    is_first: bool,
) -> Result<bool, ServiceError> {
    // This clock may differ from the group's, so after a second rejection treat a provisional share as expired.
    let now_ms = if is_first { now_ms() } else { u64::MAX };
    let quota = match of_group(client, user, group).await? {
        Some(own) if !own.allows(growth, now_ms) => own.quota,
        // An earlier request has already enlarged the share.
        _ => return Ok(true),
    };
    let shares = all(client, user).await?;
    if !quota.allows(held(&shares), growth) {
        return Ok(false);
    }
    // The other groups keep an equal part of the remaining quota, so that their writes continue.
    let (left, count) = (rest(quota, sum([held(&shares), growth])), shares.len().max(1) as u64);
    let ticket = rand::random();
    let spare = (left.objects / count, left.bytes / count);
    let lower = |group| change(client, user, group, ShareChange::Lower { ticket, spare });
    let Some(own) = lower(group).await? else { return Ok(true) };
    let others = try_join_all(groups(client).into_iter().filter(|other| *other != group).map(lower)).await?;
    if change(client, user, group, allotment(ticket, &own, &others)).await?.is_none() {
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..PAUSE_MS))).await;
    }
    Ok(true)
}

/// Builds the change that gives a metadata group all of the quota that the other groups neither use nor have been
/// allotted.
fn allotment(ticket: u64, own: &Share, others: &[Option<Share>]) -> ShareChange {
    let most = |share: &Share| Amount::from(share.held).zip(share.allotted, u64::max);
    let allotted = rest(own.quota, sum(others.iter().flatten().map(most))).into();
    ShareChange::Allot { ticket, allotted, is_provisional: own.uncounted > 0 || !are_counted(others, own.quota) }
}

/// Changes the user's quota share in one metadata group, and returns the updated share. Returns `None` if there is no
/// share or the change was rejected.
async fn change(
    client: &Client,
    user: UserId,
    group: GroupId,
    change: ShareChange,
) -> Result<Option<Share>, ServiceError> {
    match client.submit(group, commands::Share { user, change }).await? {
        Ok(share) => Ok(share),
        Err(Rejection::SourceChanged) => Ok(None),
        Err(_) => Err(ServiceError::Unavailable),
    }
}

fn groups(client: &Client) -> Vec<GroupId> {
    client.map().metadata_groups().collect()
}

fn sum(amounts: impl IntoIterator<Item = Amount>) -> Amount {
    amounts.into_iter().fold(Amount::default(), |sum, one| sum.zip(one, u64::saturating_add))
}

/// Returns the quota minus `taken`. An amount (objects or bytes) without a limit gives 0, because it needs no
/// allotment.
fn rest(quota: Quota, taken: Amount) -> Amount {
    Amount { objects: quota.objects.unwrap_or(0), bytes: quota.bytes.unwrap_or(0) }.minus(taken)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_group_gets_the_quota_that_no_other_uses_or_has_reserved() {
        let quota = Quota { objects: Some(10), bytes: Some(100) };
        let share = |held, allotted| Share { quota, held, allotted, ..Share::default() };
        let allot = |allotted, is_provisional| ShareChange::Allot { ticket: 7, allotted, is_provisional };
        let own = share((1, 5), (1, 5));
        let others = [Some(share((2, 30), (3, 20))), Some(share((1, 1), (0, 10)))];
        assert_eq!(allotment(7, &own, &others), allot((6, 60), false));
        assert_eq!(allotment(7, &own, &[Some(share((11, 1), (0, 0)))]), allot((0, 99), false));
        assert_eq!(allotment(7, &own, &[Some(Share::default())]), allot((10, 100), true), "a different quota");
        assert_eq!(allotment(7, &own, &[None]), allot((10, 100), true));
        assert_eq!(allotment(7, &own, &[Some(Share { uncounted: 1, ..own.clone() })]), allot((9, 95), true));
    }
}
