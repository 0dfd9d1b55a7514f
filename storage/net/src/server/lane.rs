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
use futures::TryStreamExt;
use http::StatusCode;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::reply::Refusal;

/// How long a request waits for the memory budget of its body.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Lane {
    places: Semaphore,
    memory: Arc<ClaimPool>,
}

/// A slot in a lane and the memory budget for a body, held until dropped.
pub(super) struct LanePermit<'a> {
    _place: SemaphorePermit<'a>,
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
    /// immediately if the lane has no free slot, or after [`MEMORY_TIMEOUT`] if its memory budget is used up.
    pub(super) async fn receive(&self, body: Body, max_len: usize) -> Result<(Bytes, LanePermit<'_>), Refusal> {
        let place = self.places.try_acquire().map_err(|_| Refusal::busy())?;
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
