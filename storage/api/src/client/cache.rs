//! A gateway's cache of frequently requested `Query::Object` results: an object's metadata, with its bytes if they are
//! inline. A result is used only while the leader's lease on that object key lasts (see the Raft crate's `lease`
//! module), so it equals the result that the leader would return.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::lease::{DualClockInstant, KEY_LEASE_DURATION};
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::types::{DiskId, GroupId};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{MetaService, ServiceError};
use crate::client::CommandResult;
use crate::meta::query::ObjectQuery;
use crate::meta::{CommandEnvelope, Query, QueryResponse};

/// How often a query must be seen within two cache generations before the gateway requests a lease for it. A lease may
/// delay a writer.
const HOT_MISS_COUNT: u32 = 3;

/// The bytes charged for an entry and for a result, beyond their keys and encodings.
const ENTRY_OVERHEAD_BYTES: usize = 512;

type ReadCacheKey = (GroupId, ObjectQuery);

#[derive(Default)]
struct ReadCacheEntry {
    misses: u32,
    leased_response: Option<LeasedResponse>,
}

/// A cached response. It is valid for `lease` from the time at which it was requested.
struct LeasedResponse {
    response: Arc<QueryResponse>,
    requested_at: DualClockInstant,
    lease: Duration,
}

/// The result of a cache lookup.
pub enum ReadCacheLookup {
    Hit(Arc<QueryResponse>),
    /// Not cached, but frequent: the caller should request a lease, so that the result can be cached.
    Hot,
    Cold,
}

/// Two-generation cache. No entry is valid for longer than [`KEY_LEASE_DURATION`], so there is no eviction: a generation accepts
/// entries for one lease duration, up to half of the budget, and is dropped when the next generation ends. The caller
/// supplies the time.
pub struct ReadCacheGenerations {
    current: HashMap<ReadCacheKey, ReadCacheEntry>,
    previous: HashMap<ReadCacheKey, ReadCacheEntry>,
    started_at: DualClockInstant,
    /// The remaining budget of `current`, in bytes.
    remaining_bytes: usize,
    max_bytes: usize,
    /// The bytes that `previous` has used.
    previous_bytes: usize,
}

impl ReadCacheGenerations {
    pub fn new(max_bytes: usize, now: DualClockInstant) -> Self {
        let current = HashMap::new();
        let previous = HashMap::new();
        Self { current, previous, started_at: now, remaining_bytes: max_bytes / 2, max_bytes, previous_bytes: 0 }
    }

    fn current_bytes(&self) -> usize {
        self.max_bytes / 2 - self.remaining_bytes
    }

    pub fn lookup_and_count_miss(&mut self, key: &ReadCacheKey, now: DualClockInstant) -> ReadCacheLookup {
        let age = now.duration_since(self.started_at);
        if age >= KEY_LEASE_DURATION {
            let expired = std::mem::replace(self, Self::new(self.max_bytes, now));
            if age < 2 * KEY_LEASE_DURATION {
                self.previous_bytes = expired.current_bytes();
                self.previous = expired.current;
            }
        }
        let mut miss_count = 1u32;
        for entry in [&self.current, &self.previous].into_iter().filter_map(|generation| generation.get(key)) {
            match &entry.leased_response {
                Some(LeasedResponse { response, requested_at, lease })
                    if now.duration_since(*requested_at) < *lease =>
                {
                    return ReadCacheLookup::Hit(response.clone());
                }
                Some(_) => miss_count = HOT_MISS_COUNT,
                None => miss_count = miss_count.saturating_add(entry.misses),
            }
        }
        let Some(entry) = self.reserve_entry(key, 0) else { return ReadCacheLookup::Cold };
        entry.misses = entry.misses.saturating_add(1);
        if miss_count >= HOT_MISS_COUNT { ReadCacheLookup::Hot } else { ReadCacheLookup::Cold }
    }

    /// Caches a result if it fits. The time `requested_at` must be read before the query was sent, because the lease counts
    /// from it.
    pub fn insert_if_fits(
        &mut self,
        key: &ReadCacheKey,
        response: QueryResponse,
        requested_at: DualClockInstant,
        lease: Duration,
    ) {
        // A concurrent miss has already cached it.
        if self.current.get(key).is_some_and(|entry| {
            entry
                .leased_response
                .as_ref()
                .is_some_and(|cached| requested_at.monotonic < cached.requested_at.monotonic + cached.lease)
        }) {
            return;
        }
        if let Ok(len) = postcard::serialize_with_flavor(&response, postcard::ser_flavors::Size::default())
            && let Some(entry) = self.reserve_entry(key, ENTRY_OVERHEAD_BYTES + len)
        {
            entry.leased_response = Some(LeasedResponse {
                response: Arc::new(response),
                requested_at,
                lease: lease.min(KEY_LEASE_DURATION),
            });
        }
    }

    /// Returns the key's entry in the current generation, if the budget allows for it and `extra_bytes` bytes.
    fn reserve_entry(&mut self, key: &ReadCacheKey, extra_bytes: usize) -> Option<&mut ReadCacheEntry> {
        let entry_bytes = if self.current.contains_key(key) { 0 } else { ENTRY_OVERHEAD_BYTES + key.1.key.len() };
        self.remaining_bytes = self.remaining_bytes.checked_sub(entry_bytes + extra_bytes)?;
        Some(self.current.entry(key.clone()).or_default())
    }
}

pub(super) struct CachingMetaService {
    inner: Arc<dyn MetaService>,
    generations: Arc<Mutex<ReadCacheGenerations>>,
    hits: metrics::Counter,
    misses: metrics::Counter,
}

impl CachingMetaService {
    pub(super) fn new(inner: Arc<dyn MetaService>, max_bytes: usize) -> Self {
        let generations = Arc::new(Mutex::new(ReadCacheGenerations::new(max_bytes, DualClockInstant::now())));
        memory::register_meter(MemoryPart::ReadCache, &generations, |generations| {
            let generations = generations.lock();
            generations.current_bytes() + generations.previous_bytes
        });
        Self {
            inner,
            generations,
            hits: metrics::counter!("cairn_read_cache_hits_total"),
            misses: metrics::counter!("cairn_read_cache_misses_total"),
        }
    }

    async fn get_cached_or_query_object(&self, key: ReadCacheKey) -> Result<QueryResponse, ServiceError> {
        let (lookup, requested_at) = {
            // Read the clock under the lock, so that the cache sees times in order.
            let mut generations = self.generations.lock();
            let now = DualClockInstant::now();
            (generations.lookup_and_count_miss(&key, now), now)
        };
        let query = match lookup {
            ReadCacheLookup::Hit(response) => {
                self.hits.increment(1);
                return Ok(QueryResponse::clone(&response));
            }
            ReadCacheLookup::Hot => Query::LeasedObject(key.1.clone()),
            ReadCacheLookup::Cold => key.1.clone().into(),
        };
        self.misses.increment(1);
        match self.inner.query(key.0, query).await? {
            QueryResponse::LeasedObject { settings, object, marker, lease } => {
                let response = QueryResponse::Object { settings: Some(settings), object, marker };
                self.generations.lock().insert_if_fits(&key, response.clone(), requested_at, lease);
                Ok(response)
            }
            response => Ok(response),
        }
    }
}

impl MetaService for CachingMetaService {
    fn command(&self, group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        self.inner.command(group, envelope)
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        match query {
            Query::Object { bucket, key, which, wanted, limit } => {
                self.get_cached_or_query_object((group, ObjectQuery { bucket, key, which, wanted, limit })).boxed()
            }
            query => self.inner.query(group, query),
        }
    }

    fn leader(&self, group: GroupId) -> Option<DiskId> {
        self.inner.leader(group)
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::BucketId;

    use super::*;
    use crate::meta::query::ByteSelection;
    use crate::meta::record::VersionSelector;

    fn key(number: usize) -> ReadCacheKey {
        let bucket = BucketId(1);
        let key = number.to_string();
        (GroupId(1), ObjectQuery { bucket, key, which: VersionSelector::Current, wanted: ByteSelection::All, limit: 1 })
    }

    #[test]
    fn only_frequent_queries_are_hot() {
        let start = DualClockInstant::now();
        let mut cache = ReadCacheGenerations::new(1 << 20, start);
        let mut is_hot = |ms| {
            matches!(
                cache.lookup_and_count_miss(&key(0), start.advanced_by(Duration::from_millis(ms))),
                ReadCacheLookup::Hot
            )
        };
        assert_eq!([0, 150, 300, 450, 460, 470, 900].map(&mut is_hot), [false, false, false, false, true, true, false]);
    }

    #[test]
    fn the_cache_stays_within_its_budget_and_frees_it_over_time() {
        let mut now = DualClockInstant::now();
        let mut cache = ReadCacheGenerations::new(1 << 20, now);
        for _ in 0..3 {
            for number in 0..1000 {
                cache.lookup_and_count_miss(&key(number), now);
                cache.insert_if_fits(
                    &key(number),
                    QueryResponse::Referenced(vec![true; 16 << 10]),
                    now,
                    KEY_LEASE_DURATION,
                );
            }
            let hits = (0..1000)
                .filter(|number| matches!(cache.lookup_and_count_miss(&key(*number), now), ReadCacheLookup::Hit(_)))
                .count();
            assert_eq!(hits, 30);
            assert!(cache.current.len() + cache.previous.len() < 100);
            now = now.advanced_by(KEY_LEASE_DURATION);
        }
    }
}
