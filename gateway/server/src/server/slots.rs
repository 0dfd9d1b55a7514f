//! Connection limits, in total and per client address.
//!
//! At a limit, the connection that has been idle the longest is closed to admit a new one.
//!
//! Health checks are served even when all connections are taken. A refusal is an S3 error, which a client can read even
//! while it is still sending.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_gateway_protocol::origin::holder;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How long a connection must be idle before it can be evicted. Before that, its next request is probably on the way.
pub(super) const MIN_IDLE_TIME: Duration = Duration::from_secs(1);

/// A request to close a connection. Dropping it wakes the task that waits for the slot.
type Eviction = oneshot::Sender<()>;

/// When a connection became idle, and a serial number that breaks ties.
type IdleKey = (Instant, u64);

/// Counts open connections against the limits.
pub(super) struct Slots {
    total: usize,
    /// Maximum number of connections per client address. 0 means no such limit.
    per_address: usize,
    taken: Mutex<SlotCounts>,
}

#[derive(Default)]
struct SlotCounts {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
    idle: BTreeMap<IdleKey, (IpAddr, oneshot::Sender<Eviction>)>,
    idle_serial: u64,
}

/// A permit for one connection, released on drop.
pub(super) struct Slot {
    slots: Arc<Slots>,
    address: IpAddr,
    /// Dropped after the slot has been released.
    eviction: OnceLock<Eviction>,
}

impl Slots {
    pub(super) fn new(total: usize, per_address: usize) -> Arc<Self> {
        Arc::new(Self { total, per_address, taken: Mutex::default() })
    }

    /// Whether one address may hold less than a quarter of the connections.
    pub(super) fn has_low_address_limit(&self) -> bool {
        self.max_per_address() < self.total / 4
    }

    /// Returns the maximum number of connections that a single client address can hold.
    pub(super) fn max_per_address(&self) -> usize {
        if self.per_address == 0 { self.total } else { self.total.min(self.per_address) }
    }

    /// Returns whether more than an eighth of the slots are taken, not counting those that idle connections would give up.
    pub(super) fn is_crowded(&self) -> bool {
        let taken = self.taken.lock();
        taken.total.saturating_sub(taken.idle.len()) > self.total.div_ceil(8)
    }

    /// Takes a permit for one connection. Returns `None` if the total limit or this address's limit has been reached.
    pub(crate) fn take(self: &Arc<Self>, address: IpAddr) -> Option<Slot> {
        let address = holder(address);
        let mut taken = self.taken.lock();
        if taken.total >= self.total || self.is_at_address_limit(&taken, address) {
            return None;
        }
        taken.total += 1;
        *taken.by_address.entry(address).or_default() += 1;
        Some(Slot { slots: self.clone(), address, eviction: OnceLock::new() })
    }

    /// Like [`Self::take`], but closes idle connections to free a slot. Never waits for a client.
    pub(super) async fn take_or_evict(self: &Arc<Self>, address: IpAddr) -> Option<Slot> {
        loop {
            let slot = self.take(address);
            if slot.is_some() || !self.evict(Some(address)).await {
                return slot;
            }
        }
    }

    /// Evicts the oldest idle connection whose slot `newcomer` could use, and waits until it has closed or has become
    /// active. Returns false if there is none.
    pub(super) async fn evict(&self, newcomer: Option<IpAddr>) -> bool {
        let oldest = {
            let mut taken = self.taken.lock();
            let only = newcomer.map(holder).filter(|address| self.is_at_address_limit(&taken, *address));
            let oldest = taken.idle.iter().find(|(_, (address, _))| only.is_none_or(|only| only == *address));
            let key = oldest.map(|(key, _)| *key);
            key.and_then(|key| taken.idle.remove(&key))
        };
        let Some((_, connection)) = oldest else { return false };
        let (eviction, done) = oneshot::channel();
        drop(connection.send(eviction));
        let _ = done.await;
        true
    }

    fn is_at_address_limit(&self, taken: &SlotCounts, address: IpAddr) -> bool {
        self.per_address > 0 && taken.by_address.get(&address).is_some_and(|count| *count >= self.per_address)
    }
}

/// Offers the slot of an idle connection until this future is dropped, and returns when another connection needs it.
/// The caller must then drop its socket and its slot without waiting. Never returns without a slot.
pub(super) async fn evicted(slot: Option<&Slot>, idle_since: Instant) {
    let Some(slot) = slot else { return std::future::pending().await };
    let (sender, receiver) = oneshot::channel();
    let _offer = {
        let mut taken = slot.slots.taken.lock();
        taken.idle_serial += 1;
        let key = (idle_since, taken.idle_serial);
        taken.idle.insert(key, (slot.address, sender));
        Offer { slots: &slot.slots, key }
    };
    if let Ok(eviction) = receiver.await {
        drop(slot.eviction.set(eviction));
    }
}

/// An entry among the idle connections, removed on drop.
struct Offer<'a> {
    slots: &'a Slots,
    key: IdleKey,
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.slots.taken.lock().idle.remove(&self.key);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.slots.taken.lock();
        taken.total = taken.total.saturating_sub(1);
        match taken.by_address.get_mut(&self.address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(taken.by_address.remove(&self.address)),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn per_address_and_total_limits_are_enforced() {
        let slots = Slots::new(3, 2);
        let take = |address: &str| slots.take(address.parse().unwrap());
        let first = take("10.0.0.1").unwrap();
        let _second = take("::ffff:10.0.0.1").unwrap();
        assert!(take("10.0.0.1").is_none());
        let _other = take("10.0.0.2").unwrap();
        assert!(take("10.0.0.3").is_none(), "the total limit has been reached");
        drop(first);
        let _again = take("10.0.0.1").unwrap();
        assert_eq!(slots.taken.lock().by_address.len(), 2);
    }

    #[test]
    fn addresses_in_one_ipv6_network_share_a_limit() {
        let slots = Slots::new(10, 1);
        let _one = slots.take("2001:db8::1".parse().unwrap()).unwrap();
        assert!(slots.take("2001:db8::ffff:2".parse().unwrap()).is_none());
        assert!(slots.take("2001:db8:0:1::1".parse().unwrap()).is_some());
    }

    #[tokio::test]
    async fn the_oldest_idle_connection_that_frees_a_usable_slot_is_evicted() {
        let (slots, start) = (Slots::new(4, 2), Instant::now());
        let address = |host: u8| IpAddr::from([10, 0, 0, host]);
        let idle = [(1, 2), (1, 1), (2, 3), (2, 4)].map(|(host, second)| {
            let slot = slots.take(address(host));
            tokio::spawn(async move { evicted(slot.as_ref(), start + Duration::from_secs(second)).await })
        });
        tokio::task::yield_now().await;
        let closed = || idle.each_ref().map(|task| task.is_finished());
        let _first = slots.take_or_evict(address(2)).await.unwrap();
        assert_eq!(closed(), [false, false, true, false]);
        let _second = slots.take_or_evict(address(3)).await.unwrap();
        assert_eq!(closed(), [false, true, true, false]);
        let _third = slots.take_or_evict(address(2)).await.unwrap();
        assert!(slots.take_or_evict(address(2)).await.is_none());
        assert_eq!(closed(), [false, true, true, true]);
    }

    #[tokio::test]
    async fn idle_connections_are_no_crowd() {
        let slots = Slots::new(16, 0);
        let taken: Vec<_> = (0..3).map(|_| slots.take(IpAddr::from([10, 0, 0, 1]))).collect();
        assert!(slots.is_crowded());
        let mut idle = Box::pin(evicted(taken[0].as_ref(), Instant::now()));
        assert!(futures::poll!(&mut idle).is_pending() && !slots.is_crowded());
    }

    #[test]
    fn released_slots_leave_no_state() {
        let slots = Slots::new(10, 0);
        drop((0..5).map(|_| slots.take("10.0.0.1".parse().unwrap()).unwrap()).collect::<Vec<_>>());
        let taken = slots.taken.lock();
        assert_eq!((taken.total, taken.by_address.len()), (0, 0));
    }
}
