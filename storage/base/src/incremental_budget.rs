//! A pool that is charged as bytes arrive, so that a slow sender holds only what it has sent.
//!
//! Each claim declares its maximum, and grows only while all that it may still need is free. The claim that grew last
//! can therefore always finish, and then the one before it, so half-received bodies cannot deadlock. There is no queue:
//! a claim that fits never waits behind one that does not.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A capacity, in units of the caller's choice, of which each owner may hold a share.
pub struct IncrementalBudget<Owner = ()> {
    capacity: usize,
    max_per_owner: usize,
    usage: Mutex<BudgetUsage<Owner>>,
    released: Notify,
}

struct BudgetUsage<Owner> {
    total: usize,
    /// Has no entry for an owner that holds nothing.
    by_owner: BTreeMap<Owner, usize>,
}

/// Units of a [`IncrementalBudget`], held until dropped.
pub struct IncrementalReservation<Owner: Ord + Copy = ()> {
    budget: Arc<IncrementalBudget<Owner>>,
    owner: Owner,
    held: usize,
    max: usize,
}

impl<Owner: Ord + Copy> IncrementalBudget<Owner> {
    pub fn new(capacity: usize) -> Arc<Self> {
        Self::with_owner_limit(capacity, capacity)
    }

    /// Creates a pool in which no owner holds more than `max_per_owner`.
    pub fn with_owner_limit(capacity: usize, max_per_owner: usize) -> Arc<Self> {
        let usage = Mutex::new(BudgetUsage { total: 0, by_owner: BTreeMap::new() });
        Arc::new(Self { capacity, max_per_owner, usage, released: Notify::new() })
    }

    pub fn used(&self) -> usize {
        self.usage.lock().total
    }

    /// Opens an empty claim that may grow to `max`. It can never grow if that exceeds an owner's share.
    pub fn empty_reservation(self: &Arc<Self>, owner: Owner, max: usize) -> IncrementalReservation<Owner> {
        IncrementalReservation { budget: self.clone(), owner, held: 0, max }
    }

    /// Takes `units` at once, if they are free and within the owner's share.
    pub fn try_reserve(self: &Arc<Self>, owner: Owner, units: usize) -> Option<IncrementalReservation<Owner>> {
        let mut reservation = self.empty_reservation(owner, units);
        reservation.try_grow_to(units).then_some(reservation)
    }
}

impl<Owner: Ord + Copy> IncrementalReservation<Owner> {
    /// Grows to `units`, capped at the claim's maximum. Returns false if it would have to wait.
    #[must_use]
    pub fn try_grow_to(&mut self, units: usize) -> bool {
        let growth = units.min(self.max).saturating_sub(self.held);
        if growth == 0 {
            return true;
        }
        let mut usage = self.budget.usage.lock();
        let owned = usage.by_owner.get(&self.owner).copied().unwrap_or(0);
        if self.max - self.held > (self.budget.capacity - usage.total).min(self.budget.max_per_owner - owned) {
            return false;
        }
        usage.total += growth;
        usage.by_owner.insert(self.owner, owned + growth);
        self.held += growth;
        true
    }

    /// Waits until [`Self::try_grow_to`] succeeds. Cancel-safe.
    pub async fn wait_to_grow_to(&mut self, units: usize) {
        let budget = self.budget.clone();
        loop {
            // Created before the attempt, so that no release is missed.
            let released = budget.released.notified();
            if self.try_grow_to(units) {
                return;
            }
            released.await;
        }
    }
}

impl<Owner: Ord + Copy> Drop for IncrementalReservation<Owner> {
    fn drop(&mut self) {
        if self.held == 0 {
            return;
        }
        let mut usage = self.budget.usage.lock();
        usage.total -= self.held;
        if let Some(owned) = usage.by_owner.remove(&self.owner).filter(|owned| *owned > self.held) {
            usage.by_owner.insert(self.owner, owned - self.held);
        }
        drop(usage);
        self.budget.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn partly_grown_claims_stay_within_the_limits_and_all_finish(
            wanted in prop::collection::vec((0..3u8, 1..=10usize), 20),
            steps in prop::collection::vec((0..20usize, 0..6usize), 0..100),
        ) {
            let budget = IncrementalBudget::with_owner_limit(16, 10);
            let mut claims: Vec<_> = wanted.into_iter().map(|(owner, max)| budget.empty_reservation(owner, max)).collect();
            for (index, units) in steps {
                let _ = claims[index].try_grow_to(units);
            }
            let held = [0, 1, 2].map(|owner| {
                claims.iter().filter(|reservation| reservation.owner == owner).map(|reservation| reservation.held).sum::<usize>()
            });
            prop_assert_eq!(budget.used(), held.iter().sum::<usize>());
            prop_assert!(budget.used() <= 16 && held.iter().all(|held| *held <= 10));
            while let Some(finished) = claims.iter_mut().position(|reservation| reservation.try_grow_to(usize::MAX)) {
                claims.swap_remove(finished);
            }
            prop_assert_eq!((claims.len(), budget.used()), (0, 0));
            prop_assert!(budget.usage.lock().by_owner.is_empty());
        }
    }
}
