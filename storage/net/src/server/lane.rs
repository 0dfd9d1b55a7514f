//! Lanes limit the number of concurrent requests of one kind and the total size of their bodies. Each kind has its own,
//! so a stalled kind does not block the others.
//!
//! A stalled transfer, an unresponsive group, or an unresponsive or full disk blocks no unrelated request or repair.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::memory::{self, Part};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::reply::Refusal;

/// The unit in which body sizes are counted, in bytes.
const UNIT: usize = 1024;
/// How long a request waits for the memory budget of its body.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Lane {
    places: Semaphore,
    units: Arc<Semaphore>,
}

/// A slot in a lane and the memory budget for a body, held until dropped.
pub(super) struct LanePermit<'a> {
    _place: SemaphorePermit<'a>,
    _memory: SemaphorePermit<'a>,
}

impl Lane {
    /// Creates a lane for `places` concurrent requests whose bodies total at most `bytes`.
    pub(super) fn new(places: usize, bytes: usize) -> Self {
        Self { places: Semaphore::new(places), units: memory::semaphore(Part::Queues, bytes / UNIT, UNIT) }
    }

    /// Admits a request with a body of up to `len` bytes. Fails as busy: immediately if the lane has no free slot, or
    /// after [`MEMORY_TIMEOUT`] if its memory budget is used up.
    pub(super) async fn enter(&self, len: usize) -> Result<LanePermit<'_>, Refusal> {
        let place = self.places.try_acquire().map_err(|_| Refusal::busy())?;
        let units = u32::try_from(len.div_ceil(UNIT)).map_err(|_| Refusal::busy())?;
        let memory = timeout(MEMORY_TIMEOUT, self.units.acquire_many(units)).await;
        let memory = memory.map_err(|_| Refusal::busy())?.map_err(|_| Refusal::busy())?;
        Ok(LanePermit { _place: place, _memory: memory })
    }

    /// Takes up to `count` more slots, as many as are free, for a request that carries several queries.
    pub(super) fn try_acquire_extra(&self, count: usize) -> Vec<SemaphorePermit<'_>> {
        (0..count).map_while(|_| self.places.try_acquire().ok()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
