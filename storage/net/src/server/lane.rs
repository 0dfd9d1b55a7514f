//! Lanes limit the number of concurrent requests of one kind and the total size of their bodies. Each kind has its own,
//! so a stalled kind does not block the others.
//!
//! A stalled transfer, an unresponsive group, or an unresponsive or full disk blocks no unrelated request or repair.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use cairn_storage_base::incremental_budget::{IncrementalBudget, IncrementalReservation};
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::memory_wait::MemoryWait;
use cairn_storage_base::types::DiskId;
use futures::TryStreamExt;
use futures::future::Either;
use http::StatusCode;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::reply::RpcRejection;

/// How long a request waits for the memory budget of its body.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of [`SpareDiskSlots`], and the most that one disk may take.
const SPARE_SLOTS: usize = 1024;
const SPARE_SLOTS_PER_DISK: usize = 32;

/// Slots for disk requests whose regular slots are all taken, which the requests to one slow disk can cause.
pub(super) struct SpareDiskSlots(Arc<IncrementalBudget<DiskId>>);

impl SpareDiskSlots {
    pub(super) fn new() -> Self {
        Self(IncrementalBudget::with_owner_limit(SPARE_SLOTS, SPARE_SLOTS_PER_DISK))
    }

    /// Takes a slot for a request to `path`, if that names a disk with a slot left.
    pub(super) fn try_take(&self, path: &str) -> Option<IncrementalReservation<DiskId>> {
        let (disk, _) = path.strip_prefix("/v1/disks/")?.split_once('/')?;
        self.0.try_reserve(disk.parse().ok()?, 1)
    }
}

/// The slots and memory of one kind of request. See the [table of budgets](cairn_storage_base::memory#budgets).
pub(super) struct RpcLaneBudget {
    slots: Semaphore,
    memory: Arc<IncrementalBudget>,
}

/// A slot in a lane and the memory budget for a body, held until dropped.
pub(super) struct LanePermit<'a> {
    _slot: Either<SemaphorePermit<'a>, IncrementalReservation<DiskId>>,
    _memory: IncrementalReservation,
}

impl RpcLaneBudget {
    /// Creates a lane for `slots` concurrent requests whose bodies total at most `bytes`.
    pub(super) fn new(slots: usize, bytes: usize) -> Self {
        let pool = IncrementalBudget::new(bytes);
        memory::register_meter(MemoryPart::Queues, &pool, IncrementalBudget::used);
        Self { slots: Semaphore::new(slots), memory: pool }
    }

    /// Admits a request and reads its body of up to `max_len` bytes, which is charged as it arrives. Fails as busy:
    /// immediately if neither the lane nor `take_spare_slot` has a slot, or after [`MEMORY_TIMEOUT`] if its memory is used up.
    pub(super) async fn admit_and_read_body(
        &self,
        body: Body,
        max_len: usize,
        take_spare_slot: impl FnOnce() -> Option<IncrementalReservation<DiskId>>,
    ) -> Result<(Bytes, LanePermit<'_>), RpcRejection> {
        let slot = match self.slots.try_acquire() {
            Ok(slot) => Either::Left(slot),
            Err(_) => Either::Right(take_spare_slot().ok_or_else(RpcRejection::busy)?),
        };
        let invalid =
            || RpcRejection::new(StatusCode::PAYLOAD_TOO_LARGE, "refused", "the request body is too long or truncated");
        let mut claim = self.memory.empty_reservation((), max_len);
        let mut body = body.into_data_stream();
        let mut frames = Vec::new();
        let mut len = 0;
        while let Some(frame) = body.try_next().await.map_err(|_| invalid())? {
            len += frame.len();
            if len > max_len {
                return Err(invalid());
            }
            if !claim.try_grow_to(len) {
                let _wait = MemoryWait::begin(MemoryPart::Queues);
                timeout(MEMORY_TIMEOUT, claim.wait_to_grow_to(len)).await.map_err(|_| RpcRejection::busy())?;
            }
            frames.push(frame);
        }
        let bytes = if frames.len() == 1 { frames.swap_remove(0) } else { frames.concat().into() };
        Ok((bytes, LanePermit { _slot: slot, _memory: claim }))
    }

    /// Takes up to `count` more slots, as many as are free, for a request that carries several queries.
    pub(super) fn try_acquire_extra(&self, count: usize) -> Vec<SemaphorePermit<'_>> {
        (0..count).map_while(|_| self.slots.try_acquire().ok()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: usize = 1024;

    impl RpcLaneBudget {
        pub(in crate::server) async fn admit_without_spare_slot(
            &self,
            body: Body,
            max_len: usize,
        ) -> Result<(Bytes, LanePermit<'_>), RpcRejection> {
            self.admit_and_read_body(body, max_len, || None).await
        }

        async fn admit_body(&self, len: usize) -> Result<(Bytes, LanePermit<'_>), RpcRejection> {
            self.admit_without_spare_slot(Body::from(vec![0; len]), len).await
        }
    }

    #[tokio::test]
    async fn a_body_over_its_limit_is_refused() {
        assert!(RpcLaneBudget::new(1, UNIT).admit_without_spare_slot(Body::from("123"), 2).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lane_limits_both_requests_and_bytes() {
        let lane = RpcLaneBudget::new(2, 4 * UNIT);
        let first = lane.admit_body(3 * UNIT).await.ok().unwrap();
        assert!(lane.admit_body(UNIT + 1).await.is_err(), "there is no room");
        let _second = lane.admit_body(UNIT).await.ok().unwrap();
        assert!(lane.admit_body(0).await.is_err(), "there is no place");
        drop(first);
        assert!(lane.admit_body(3 * UNIT).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_takes_the_free_slots() {
        let lane = RpcLaneBudget::new(3, UNIT);
        let _request = lane.admit_body(0).await.ok().unwrap();
        let more = lane.try_acquire_extra(5);
        assert_eq!(more.len(), 2);
        assert!(lane.admit_body(0).await.is_err());
        drop(more);
        assert_eq!(lane.try_acquire_extra(1).len(), 1);
    }
}
