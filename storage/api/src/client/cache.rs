//! A gateway's cache of frequently requested `Query::Object` results: an object's metadata, with its bytes if they are
//! inline. A result is used only while the leader's lease on that object key lasts (see the Raft crate's `lease`
//! module), so it equals the result that the leader would return.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::lease::{KEY_LEASE, Moment};
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::types::{DiskId, GroupId};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{MetaService, ServiceError};
use crate::client::CommandResult;
use crate::meta::query::ObjectQuery;
use crate::meta::{Answer, Envelope, Query};

/// How often a query must be seen within two cache generations before the gateway requests a lease for it. A lease may
/// delay a writer.
const HOT: u32 = 3;

/// The bytes charged for an entry and for a result, beyond their keys and encodings.
const OVERHEAD: usize = 512;

type Key = (GroupId, ObjectQuery);

#[derive(Default)]
struct Entry {
    misses: u32,
    /// The result, when it was requested, and the duration of its lease.
    answer: Option<(Arc<Answer>, Moment, Duration)>,
}

/// The result of a cache lookup.
pub enum Found {
    Hit(Arc<Answer>),
    /// Not cached, but frequent: the caller should request a lease, so that the result can be cached.
    Hot,
    Cold,
}

/// Two-generation cache. No entry is valid for longer than [`KEY_LEASE`], so there is no eviction: a generation accepts
/// entries for one lease duration, up to half of the budget, and is dropped when the next generation ends. The caller
/// supplies the time.
pub struct Generations {
    current: HashMap<Key, Entry>,
    previous: HashMap<Key, Entry>,
    began: Moment,
    /// The remaining budget of `current`, in bytes.
    budget: usize,
    max_bytes: usize,
    /// The bytes that `previous` has used.
    previous_bytes: usize,
}

impl Generations {
    pub fn new(max_bytes: usize, now: Moment) -> Self {
        let (current, previous) = (HashMap::new(), HashMap::new());
        Self { current, previous, began: now, budget: max_bytes / 2, max_bytes, previous_bytes: 0 }
    }

    fn current_bytes(&self) -> usize {
        self.max_bytes / 2 - self.budget
    }

    pub fn find(&mut self, key: &Key, now: Moment) -> Found {
        let age = now.since(self.began);
        if age >= KEY_LEASE {
            let ended = std::mem::replace(self, Self::new(self.max_bytes, now));
            if age < 2 * KEY_LEASE {
                self.previous_bytes = ended.current_bytes();
                self.previous = ended.current;
            }
        }
        let mut heat = 1u32;
        for entry in [&self.current, &self.previous].into_iter().filter_map(|generation| generation.get(key)) {
            match &entry.answer {
                Some((answer, asked, lease)) if now.since(*asked) < *lease => return Found::Hit(answer.clone()),
                Some(_) => heat = HOT,
                None => heat = heat.saturating_add(entry.misses),
            }
        }
        let Some(entry) = self.entry(key, 0) else { return Found::Cold };
        entry.misses = entry.misses.saturating_add(1);
        if heat >= HOT { Found::Hot } else { Found::Cold }
    }

    /// Caches a result if it fits. The time `asked` must be read before the query was sent, because the lease counts
    /// from it.
    pub fn keep(&mut self, key: &Key, answer: Answer, asked: Moment, lease: Duration) {
        // A concurrent miss has already cached it.
        if self.current.get(key).is_some_and(|entry| {
            entry.answer.as_ref().is_some_and(|(_, at, held)| asked.monotonic < at.monotonic + *held)
        }) {
            return;
        }
        if let Ok(len) = postcard::serialize_with_flavor(&answer, postcard::ser_flavors::Size::default())
            && let Some(entry) = self.entry(key, OVERHEAD + len)
        {
            entry.answer = Some((Arc::new(answer), asked, lease.min(KEY_LEASE)));
        }
    }

    /// Returns the key's entry in the current generation, if the budget allows for it and `more` bytes.
    fn entry(&mut self, key: &Key, more: usize) -> Option<&mut Entry> {
        let own = if self.current.contains_key(key) { 0 } else { OVERHEAD + key.1.key.len() };
        self.budget = self.budget.checked_sub(own + more)?;
        Some(self.current.entry(key.clone()).or_default())
    }
}

pub(super) struct Cache {
    groups: Arc<dyn MetaService>,
    generations: Arc<Mutex<Generations>>,
    hits: metrics::Counter,
    misses: metrics::Counter,
}

impl Cache {
    pub(super) fn new(groups: Arc<dyn MetaService>, max_bytes: usize) -> Self {
        let generations = Arc::new(Mutex::new(Generations::new(max_bytes, Moment::now())));
        memory::meter(Part::ReadCache, &generations, |generations| {
            let generations = generations.lock();
            generations.current_bytes() + generations.previous_bytes
        });
        Self {
            groups,
            generations,
            hits: metrics::counter!("cairn_read_cache_hits_total"),
            misses: metrics::counter!("cairn_read_cache_misses_total"),
        }
    }

    async fn object(&self, key: Key) -> Result<Answer, ServiceError> {
        let (found, asked) = {
            // Read the clock under the lock, so that the cache sees times in order.
            let (mut generations, now) = (self.generations.lock(), Moment::now());
            (generations.find(&key, now), now)
        };
        let query = match found {
            Found::Hit(answer) => {
                self.hits.increment(1);
                return Ok(Answer::clone(&answer));
            }
            Found::Hot => Query::LeasedObject(key.1.clone()),
            Found::Cold => key.1.clone().into(),
        };
        self.misses.increment(1);
        match self.groups.query(key.0, query).await? {
            Answer::LeasedObject { settings, object, marker, lease } => {
                let answer = Answer::Object { settings: Some(settings), object, marker };
                self.generations.lock().keep(&key, answer.clone(), asked, lease);
                Ok(answer)
            }
            answer => Ok(answer),
        }
    }
}

impl MetaService for Cache {
    fn command(&self, group: GroupId, envelope: Envelope) -> BoxFuture<'_, CommandResult> {
        self.groups.command(group, envelope)
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        match query {
            Query::Object { bucket, key, which, wanted, limit } => {
                self.object((group, ObjectQuery { bucket, key, which, wanted, limit })).boxed()
            }
            query => self.groups.query(group, query),
        }
    }

    fn leader(&self, group: GroupId) -> Option<DiskId> {
        self.groups.leader(group)
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::BucketId;

    use super::*;
    use crate::meta::query::Wanted;
    use crate::meta::record::VersionSelector;

    fn key(number: usize) -> Key {
        let (bucket, key) = (BucketId(1), number.to_string());
        (GroupId(1), ObjectQuery { bucket, key, which: VersionSelector::Current, wanted: Wanted::All, limit: 1 })
    }

    #[test]
    fn only_frequent_queries_are_hot() {
        let start = Moment::now();
        let mut cache = Generations::new(1 << 20, start);
        let mut is_hot = |ms| matches!(cache.find(&key(0), start.after(Duration::from_millis(ms))), Found::Hot);
        assert_eq!([0, 150, 300, 450, 460, 470, 900].map(&mut is_hot), [false, false, false, false, true, true, false]);
    }

    #[test]
    fn the_cache_stays_within_its_budget_and_frees_it_over_time() {
        let mut now = Moment::now();
        let mut cache = Generations::new(1 << 20, now);
        for _ in 0..3 {
            for number in 0..1000 {
                cache.find(&key(number), now);
                cache.keep(&key(number), Answer::Referenced(vec![true; 16 << 10]), now, KEY_LEASE);
            }
            let hits = (0..1000).filter(|number| matches!(cache.find(&key(*number), now), Found::Hit(_))).count();
            assert_eq!(hits, 30);
            assert!(cache.current.len() + cache.previous.len() < 100);
            now = now.after(KEY_LEASE);
        }
    }
}
