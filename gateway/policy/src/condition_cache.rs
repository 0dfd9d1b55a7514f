//! Caches the results of conditions for a request that is authorized once for each of many objects or buckets.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Prefixes of the condition keys whose values can differ within a request: between objects, or between buckets.
const PER_RESOURCE_PREFIXES: &[&str] =
    &["aws:resourcetag/", "s3:buckettag/", "s3:existingobjecttag/", "s3:if-match", "s3:versionid"];

/// Whether a lowercase condition key describes the resource rather than the request. Conditions that use one are never
/// cached.
pub(crate) fn is_per_resource_key(key: &str) -> bool {
    PER_RESOURCE_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Identifies a parsed statement. Its memory address would not do, because a policy can be replaced while a request
/// runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct StatementId(u64);

impl StatementId {
    pub(super) fn new_unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// A cache of whether each statement's conditions hold for one request. Results are kept per action, because an action
/// has only some of the request's condition keys. Clones share the cache.
#[derive(Clone, Default)]
pub struct ConditionCache(Arc<Mutex<ResultsByAction>>);

type ResultsByAction = HashMap<String, HashMap<StatementId, bool>>;

impl ConditionCache {
    pub(super) fn get_or_evaluate(&self, action: &str, id: StatementId, evaluate: impl FnOnce() -> bool) -> bool {
        let cached = self.0.lock().get(action).and_then(|results| results.get(&id).copied());
        cached.unwrap_or_else(|| {
            let is_satisfied = evaluate();
            self.0.lock().entry(action.to_owned()).or_default().insert(id, is_satisfied);
            is_satisfied
        })
    }
}
