//! Shares a disk's free space among incoming snapshots, so that two which each fit do not fill the disk together.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage_base::types::GroupId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A reservation ends this long after the last message of its transfer. A sender polls an installation more often.
const RESERVATION_TTL: Duration = Duration::from_secs(30);

/// For each group that is receiving a snapshot, the bytes that have yet to arrive and when it was last heard of.
#[derive(Default)]
pub(crate) struct SnapshotReservations(Mutex<HashMap<GroupId, (u64, Instant)>>);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SnapshotSpaceOutcome {
    Granted,
    /// The snapshot does not fit now, but the space will change when another group has installed its own.
    Contended,
    TooLarge,
}

impl SnapshotReservations {
    /// Reserves `bytes` of the `usable_bytes` space for a group, in place of its earlier reservation.
    pub(crate) fn try_reserve(&self, group: GroupId, bytes: u64, usable_bytes: u64) -> SnapshotSpaceOutcome {
        let mut reserved = self.0.lock();
        reserved.retain(|other, (_, renewed)| *other != group && renewed.elapsed() < RESERVATION_TTL);
        if reserved.values().fold(bytes, |sum, (others, _)| sum.saturating_add(*others)) <= usable_bytes {
            reserved.insert(group, (bytes, Instant::now()));
            SnapshotSpaceOutcome::Granted
        } else if reserved.is_empty() {
            SnapshotSpaceOutcome::TooLarge
        } else {
            SnapshotSpaceOutcome::Contended
        }
    }

    pub(crate) fn cancel(&self, group: GroupId) {
        self.0.lock().remove(&group);
    }

    /// Renews a group's reservation, of which `arrived_bytes` more bytes are now on the disk.
    pub(crate) fn renew_and_deduct_arrived(&self, group: GroupId, arrived_bytes: u64) {
        if let Some((bytes, renewed)) = self.0.lock().get_mut(&group) {
            *bytes = bytes.saturating_sub(arrived_bytes);
            *renewed = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SnapshotSpaceOutcome::*;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn snapshots_that_do_not_fit_together_take_turns() {
        let reservations = SnapshotReservations::default();
        assert_eq!(reservations.try_reserve(GroupId(1), 101, 100), TooLarge);
        assert_eq!(reservations.try_reserve(GroupId(1), 60, 100), Granted);
        assert_eq!(reservations.try_reserve(GroupId(1), 70, 100), Granted, "a new transfer replaces the old one");
        assert_eq!(reservations.try_reserve(GroupId(2), 40, 100), Contended);
        reservations.renew_and_deduct_arrived(GroupId(1), 70);
        assert_eq!(reservations.try_reserve(GroupId(2), 40, 30), Contended);
        tokio::time::advance(RESERVATION_TTL).await;
        assert_eq!(reservations.try_reserve(GroupId(2), 40, 30), TooLarge);
        assert_eq!(reservations.try_reserve(GroupId(2), 40, 90), Granted);
    }
}
