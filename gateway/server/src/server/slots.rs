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

use cairn_gateway_protocol::origin::client_limit_key;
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
pub(super) struct ConnectionSlots {
    max_total: usize,
    /// Maximum number of connections per client address. 0 means no such limit.
    per_address_limit: usize,
    counts: Mutex<SlotCounts>,
}

#[derive(Default)]
struct SlotCounts {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
    idle: BTreeMap<IdleKey, (IpAddr, oneshot::Sender<Eviction>)>,
    idle_serial: u64,
}

/// A permit for one connection, released on drop.
pub(super) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    address: IpAddr,
    /// Dropped after the slot has been released.
    eviction: OnceLock<Eviction>,
}

impl ConnectionSlots {
    pub(super) fn new(max_total: usize, per_address_limit: usize) -> Arc<Self> {
        Arc::new(Self { max_total, per_address_limit, counts: Mutex::default() })
    }

    /// Whether one address may hold less than a quarter of the connections.
    pub(super) fn has_low_address_limit(&self) -> bool {
        self.max_per_address() < self.max_total / 4
    }

    /// Returns the maximum number of connections that a single client address can hold.
    pub(super) fn max_per_address(&self) -> usize {
        if self.per_address_limit == 0 { self.max_total } else { self.max_total.min(self.per_address_limit) }
    }

    /// Returns whether more than an eighth of the slots are taken, not counting those that idle connections would give up.
    pub(super) fn is_crowded(&self) -> bool {
        let counts = self.counts.lock();
        counts.total.saturating_sub(counts.idle.len()) > self.max_total.div_ceil(8)
    }

    /// Takes a permit for one connection. Returns `None` if the total limit or this address's limit has been reached.
    pub(crate) fn try_acquire(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionSlot> {
        let address = client_limit_key(address);
        let mut counts = self.counts.lock();
        if counts.total >= self.max_total || self.is_at_address_limit(&counts, address) {
            return None;
        }
        counts.total += 1;
        *counts.by_address.entry(address).or_default() += 1;
        Some(ConnectionSlot { slots: self.clone(), address, eviction: OnceLock::new() })
    }

    /// Like [`Self::try_acquire`], but closes idle connections to free a slot. Never waits for a client.
    pub(super) async fn acquire_or_evict(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionSlot> {
        loop {
            let slot = self.try_acquire(address);
            if slot.is_some() || !self.evict_oldest_idle(Some(address)).await {
                return slot;
            }
        }
    }

    /// Evicts the oldest idle connection whose slot `newcomer` could use, and waits until it has closed or has become
    /// active. Returns false if there is none.
    pub(super) async fn evict_oldest_idle(&self, newcomer: Option<IpAddr>) -> bool {
        let oldest = {
            let mut counts = self.counts.lock();
            let only_address =
                newcomer.map(client_limit_key).filter(|address| self.is_at_address_limit(&counts, *address));
            let oldest = counts
                .idle
                .iter()
                .find(|(_, (address, _))| only_address.is_none_or(|only_address| only_address == *address));
            let key = oldest.map(|(key, _)| *key);
            key.and_then(|key| counts.idle.remove(&key))
        };
        let Some((_, connection)) = oldest else { return false };
        let (eviction, done) = oneshot::channel();
        drop(connection.send(eviction));
        let _ = done.await;
        true
    }

    fn is_at_address_limit(&self, counts: &SlotCounts, address: IpAddr) -> bool {
        self.per_address_limit > 0
            && counts.by_address.get(&address).is_some_and(|count| *count >= self.per_address_limit)
    }
}

/// Offers the slot of an idle connection until this future is dropped, and returns when another connection needs it.
/// The caller must then drop its socket and its slot without waiting. Never returns without a slot.
pub(super) async fn offer_slot_until_evicted(slot: Option<&ConnectionSlot>, idle_since: Instant) {
    let Some(slot) = slot else { return std::future::pending().await };
    let (sender, receiver) = oneshot::channel();
    let _registration = {
        let mut counts = slot.slots.counts.lock();
        counts.idle_serial += 1;
        let key = (idle_since, counts.idle_serial);
        counts.idle.insert(key, (slot.address, sender));
        IdleRegistration { slots: &slot.slots, key }
    };
    if let Ok(eviction) = receiver.await {
        drop(slot.eviction.set(eviction));
    }
}

/// An entry among the idle connections, removed on drop.
struct IdleRegistration<'a> {
    slots: &'a ConnectionSlots,
    key: IdleKey,
}

impl Drop for IdleRegistration<'_> {
    fn drop(&mut self) {
        self.slots.counts.lock().idle.remove(&self.key);
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut counts = self.slots.counts.lock();
        counts.total = counts.total.saturating_sub(1);
        match counts.by_address.get_mut(&self.address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.by_address.remove(&self.address)),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn per_address_and_total_limits_are_enforced() {
        let slots = ConnectionSlots::new(3, 2);
        let take = |address: &str| slots.try_acquire(address.parse().unwrap());
        let first = take("10.0.0.1").unwrap();
        let _second = take("::ffff:10.0.0.1").unwrap();
        assert!(take("10.0.0.1").is_none());
        let _other = take("10.0.0.2").unwrap();
        assert!(take("10.0.0.3").is_none(), "the total limit has been reached");
        drop(first);
        let _again = take("10.0.0.1").unwrap();
        assert_eq!(slots.counts.lock().by_address.len(), 2);
    }

    #[test]
    fn addresses_in_one_ipv6_network_share_a_limit() {
        let slots = ConnectionSlots::new(10, 1);
        let _one = slots.try_acquire("2001:db8::1".parse().unwrap()).unwrap();
        assert!(slots.try_acquire("2001:db8::ffff:2".parse().unwrap()).is_none());
        assert!(slots.try_acquire("2001:db8:0:1::1".parse().unwrap()).is_some());
    }

    #[tokio::test]
    async fn the_oldest_idle_connection_that_frees_a_usable_slot_is_evicted() {
        let slots = ConnectionSlots::new(4, 2);
        let start = Instant::now();
        let address = |host: u8| IpAddr::from([10, 0, 0, host]);
        let idle = [(1, 2), (1, 1), (2, 3), (2, 4)].map(|(host, second)| {
            let slot = slots.try_acquire(address(host));
            tokio::spawn(
                async move { offer_slot_until_evicted(slot.as_ref(), start + Duration::from_secs(second)).await },
            )
        });
        tokio::task::yield_now().await;
        let closed = || idle.each_ref().map(|task| task.is_finished());
        let _first = slots.acquire_or_evict(address(2)).await.unwrap();
        assert_eq!(closed(), [false, false, true, false]);
        let _second = slots.acquire_or_evict(address(3)).await.unwrap();
        assert_eq!(closed(), [false, true, true, false]);
        let _third = slots.acquire_or_evict(address(2)).await.unwrap();
        assert!(slots.acquire_or_evict(address(2)).await.is_none());
        assert_eq!(closed(), [false, true, true, true]);
    }

    #[tokio::test]
    async fn idle_connections_do_not_count_as_crowding() {
        let slots = ConnectionSlots::new(16, 0);
        let held: Vec<_> = (0..3).map(|_| slots.try_acquire(IpAddr::from([10, 0, 0, 1]))).collect();
        assert!(slots.is_crowded());
        let mut idle = Box::pin(offer_slot_until_evicted(held[0].as_ref(), Instant::now()));
        assert!(futures::poll!(&mut idle).is_pending() && !slots.is_crowded());
    }

    #[test]
    fn released_slots_leave_no_state() {
        let slots = ConnectionSlots::new(10, 0);
        drop((0..5).map(|_| slots.try_acquire("10.0.0.1".parse().unwrap()).unwrap()).collect::<Vec<_>>());
        let counts = slots.counts.lock();
        assert_eq!((counts.total, counts.by_address.len()), (0, 0));
    }
}
