//! Lanes limit the number of concurrent requests of one kind and the total size of their bodies. Each kind has its own,
//! so a stalled kind does not block the others.
//!
//! A stalled transfer, an unresponsive group, or an unresponsive or full disk blocks no unrelated request or repair.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use cairn_storage_base::claims::{Claim, ClaimPool};
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::memory_wait::Wait;
use cairn_storage_base::types::DiskId;
use futures::TryStreamExt;
use futures::future::Either;
use http::StatusCode;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::reply::Refusal;

/// How long a request waits for the memory budget of its body.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of [`SpareSlots`], and the most that one disk may take.
const SPARE_SLOTS: usize = 1024;
const SPARE_SLOTS_PER_DISK: usize = 32;

/// Slots for disk requests whose regular slots are all taken, which the requests to one slow disk can cause.
pub(super) struct SpareSlots(Arc<ClaimPool<DiskId>>);

impl SpareSlots {
    pub(super) fn new() -> Self {
        Self(ClaimPool::with_share(SPARE_SLOTS, SPARE_SLOTS_PER_DISK))
    }

    /// Takes a slot for a request to `path`, if that names a disk with a slot left.
    pub(super) fn try_take(&self, path: &str) -> Option<Claim<DiskId>> {
        let (disk, _) = path.strip_prefix("/v1/disks/")?.split_once('/')?;
        self.0.try_take(disk.parse().ok()?, 1)
    }
}

/// The slots and memory of one kind of request. See the [table of budgets](cairn_storage_base::memory#budgets).
pub(super) struct Lane {
    places: Semaphore,
    memory: Arc<ClaimPool>,
}

/// A slot in a lane and the memory budget for a body, held until dropped.
pub(super) struct LanePermit<'a> {
    _place: Either<SemaphorePermit<'a>, Claim<DiskId>>,
    _memory: Claim,
}

impl Lane {
    /// Creates a lane for `places` concurrent requests whose bodies total at most `bytes`.
    pub(super) fn new(places: usize, bytes: usize) -> Self {
        let pool = ClaimPool::new(bytes);
        memory::meter(Part::Queues, &pool, ClaimPool::used);
        Self { places: Semaphore::new(places), memory: pool }
    }

    /// Admits a request and reads its body of up to `max_len` bytes, which is charged as it arrives. Fails as busy:
    /// immediately if neither the lane nor `spare` has a slot, or after [`MEMORY_TIMEOUT`] if its memory is used up.
    pub(super) async fn receive_or_else(
        &self,
        body: Body,
        max_len: usize,
        spare: impl FnOnce() -> Option<Claim<DiskId>>,
    ) -> Result<(Bytes, LanePermit<'_>), Refusal> {
        let place = match self.places.try_acquire() {
            Ok(place) => Either::Left(place),
            Err(_) => Either::Right(spare().ok_or_else(Refusal::busy)?),
        };
        let invalid =
            || Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "refused", "the request body is too long or truncated");
        let mut claim = self.memory.claim((), max_len);
        let (mut body, mut pieces, mut len) = (body.into_data_stream(), Vec::new(), 0);
        while let Some(piece) = body.try_next().await.map_err(|_| invalid())? {
            len += piece.len();
            if len > max_len {
                return Err(invalid());
            }
            if !claim.try_grow_to(len) {
                let _wait = Wait::begin(Part::Queues);
                timeout(MEMORY_TIMEOUT, claim.grow_to(len)).await.map_err(|_| Refusal::busy())?;
            }
            pieces.push(piece);
        }
        let whole = if pieces.len() == 1 { pieces.swap_remove(0) } else { pieces.concat().into() };
        Ok((whole, LanePermit { _place: place, _memory: claim }))
    }

    /// Takes up to `count` more slots, as many as are free, for a request that carries several queries.
    pub(super) fn try_acquire_extra(&self, count: usize) -> Vec<SemaphorePermit<'_>> {
        (0..count).map_while(|_| self.places.try_acquire().ok()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: usize = 1024;

    impl Lane {
        pub(in crate::server) async fn receive(
            &self,
            body: Body,
            max_len: usize,
        ) -> Result<(Bytes, LanePermit<'_>), Refusal> {
            self.receive_or_else(body, max_len, || None).await
        }

        async fn enter(&self, len: usize) -> Result<(Bytes, LanePermit<'_>), Refusal> {
            self.receive(Body::from(vec![0; len]), len).await
        }
    }

    #[tokio::test]
    async fn a_body_over_its_limit_is_refused() {
        assert!(Lane::new(1, UNIT).receive(Body::from("123"), 2).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lane_has_a_bound_of_requests_and_one_of_bytes() {
        let lane = Lane::new(2, 4 * UNIT);
        let first = lane.enter(3 * UNIT).await.ok().unwrap();
        assert!(lane.enter(UNIT + 1).await.is_err(), "there is no room");
        let _second = lane.enter(UNIT).await.ok().unwrap();
        assert!(lane.enter(0).await.is_err(), "there is no place");
        drop(first);
        assert!(lane.enter(3 * UNIT).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_takes_the_places_that_are_free() {
        let lane = Lane::new(3, UNIT);
        let _request = lane.enter(0).await.ok().unwrap();
        let more = lane.try_acquire_extra(5);
        assert_eq!(more.len(), 2);
        assert!(lane.enter(0).await.is_err());
        drop(more);
        assert_eq!(lane.try_acquire_extra(1).len(), 1);
    }
}
