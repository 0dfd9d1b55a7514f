//! A small bounded cache with expiry. It is for hints and for values that may be stale; callers choose each entry's
//! lifetime.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::RwLock;

/// Values by name, each with an expiry time.
pub struct ExpiringCache<V> {
    /// Maximum total weight of the entries. An ordinary entry weighs 1.
    capacity: usize,
    entries: RwLock<CacheEntries<V>>,
}

struct CacheEntries<V> {
    by_name: HashMap<String, CacheEntry<V>>,
    total_weight: usize,
}

struct CacheEntry<V> {
    value: V,
    expires_at: Instant,
    weight: usize,
}

impl<V> CacheEntries<V> {
    fn remove(&mut self, name: &str) {
        if let Some(old) = self.by_name.remove(name) {
            self.total_weight -= old.weight;
        }
    }

    fn retain(&mut self, keep: impl Fn(&CacheEntry<V>) -> bool) {
        self.by_name.retain(|_, entry| keep(entry));
        self.total_weight = self.by_name.values().map(|entry| entry.weight).sum();
    }
}

impl<V: Clone> ExpiringCache<V> {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { capacity, entries: RwLock::new(CacheEntries { by_name: HashMap::new(), total_weight: 0 }) }
    }

    pub fn get_unexpired(&self, name: &str) -> Option<V> {
        let entries = self.entries.read();
        let entry = entries.by_name.get(name)?;
        (Instant::now() < entry.expires_at).then(|| entry.value.clone())
    }

    pub fn insert(&self, name: &str, value: V, lifetime: Duration) {
        self.insert_weighted(name, value, lifetime, 1);
    }

    /// Inserts an entry that counts as `weight` entries toward the cache's capacity.
    pub(crate) fn insert_weighted(&self, name: &str, value: V, lifetime: Duration, weight: usize) {
        let now = Instant::now();
        let mut entries = self.entries.write();
        entries.remove(name);
        if entries.total_weight + weight > self.capacity {
            entries.retain(|entry| now < entry.expires_at);
            if entries.total_weight + weight > self.capacity {
                // The working set exceeds the capacity. Clearing the cache costs one extra lookup per entry.
                entries.retain(|_| false);
            }
        }
        entries.total_weight += weight;
        entries.by_name.insert(name.to_owned(), CacheEntry { value, expires_at: now + lifetime, weight });
    }

    pub fn remove(&self, name: &str) {
        self.entries.write().remove(name);
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn an_entry_is_returned_until_it_expires() {
        let cache = ExpiringCache::new(2);
        cache.insert("a", 1, HOUR);
        cache.insert("b", 2, Duration::ZERO);
        assert_eq!(
            (cache.get_unexpired("a"), cache.get_unexpired("b"), cache.get_unexpired("c")),
            (Some(1), None, None)
        );
        cache.remove("a");
        assert_eq!(cache.get_unexpired("a"), None);
    }

    #[test]
    fn the_cache_never_exceeds_its_capacity() {
        let cache = ExpiringCache::new(10);
        for number in 0..100 {
            cache.insert(&number.to_string(), number, HOUR);
            assert!(cache.entries.read().by_name.len() <= 10);
            assert_eq!(cache.get_unexpired(&number.to_string()), Some(number));
        }
    }

    #[test]
    fn heavy_entries_use_more_capacity() {
        let cache = ExpiringCache::new(10);
        for number in 0..100 {
            cache.insert_weighted(&(number % 7).to_string(), number, HOUR, 1 + number % 4);
            let entries = cache.entries.read();
            let weight: usize = entries.by_name.values().map(|entry| entry.weight).sum();
            assert!(weight <= 10 && weight == entries.total_weight);
        }
        cache.insert_weighted("x", 1, HOUR, 10);
        assert_eq!((cache.get_unexpired("x"), cache.entries.read().by_name.len()), (Some(1), 1));
    }
}
