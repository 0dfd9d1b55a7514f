//! Connection limits, in total and per client address.
//!
//! Health checks are served even when all connections are taken. A refusal is an S3 error, which a client can read even
//! while it is still sending.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use cairn_gateway_protocol::origin::holder;
use parking_lot::Mutex;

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
}

/// A permit for one connection, released on drop.
pub(super) struct Slot {
    slots: Arc<Slots>,
    address: IpAddr,
}

impl Slots {
    pub(super) fn new(total: usize, per_address: usize) -> Arc<Self> {
        Arc::new(Self { total, per_address, taken: Mutex::default() })
    }

    /// Returns the maximum number of connections that a single client address can hold.
    pub(super) fn max_per_address(&self) -> usize {
        if self.per_address == 0 { self.total } else { self.total.min(self.per_address) }
    }

    /// Takes a permit for one connection. Returns `None` if the total limit or this address's limit has been reached.
    pub(crate) fn take(self: &Arc<Self>, address: IpAddr) -> Option<Slot> {
        let address = holder(address);
        let mut taken = self.taken.lock();
        if taken.total >= self.total {
            return None;
        }
        let of_address = taken.by_address.get(&address).copied().unwrap_or(0);
        if self.per_address > 0 && of_address >= self.per_address {
            return None;
        }
        taken.total += 1;
        taken.by_address.insert(address, of_address + 1);
        Some(Slot { slots: self.clone(), address })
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

    #[test]
    fn released_slots_leave_no_state() {
        let slots = Slots::new(10, 0);
        drop((0..5).map(|_| slots.take("10.0.0.1".parse().unwrap()).unwrap()).collect::<Vec<_>>());
        let taken = slots.taken.lock();
        assert_eq!((taken.total, taken.by_address.len()), (0, 0));
    }
}
