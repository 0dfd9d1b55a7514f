//! Shares parsed policies within the process, so that reloading the users and their policies parses only the policies
//! that changed.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;

use super::{Policy, PolicyError, PolicyKind};

/// The policies that are in use, by kind and by the hash of their text. An entry does not keep its policy alive.
#[derive(Default)]
struct SharedPolicies {
    policies: HashMap<(PolicyKind, blake3::Hash), Weak<Policy>>,
    /// The number of entries at which those of policies that are no longer in use are removed.
    prune_at: usize,
}

static SHARED_POLICIES: LazyLock<Mutex<SharedPolicies>> = LazyLock::new(Mutex::default);

impl Policy {
    /// Parses a policy, or returns the already parsed one if a policy with this text is in use.
    pub fn parse_shared(text: &str, kind: PolicyKind) -> Result<Arc<Self>, PolicyError> {
        let key = (kind, blake3::hash(text.as_bytes()));
        if let Some(policy) = SHARED_POLICIES.lock().policies.get(&key).and_then(Weak::upgrade) {
            return Ok(policy);
        }
        let policy = Arc::new(Self::parse(text.as_bytes(), kind)?);
        let mut shared = SHARED_POLICIES.lock();
        if shared.policies.len() >= shared.prune_at {
            shared.policies.retain(|_, policy| policy.strong_count() > 0);
            shared.prune_at = 2 * shared.policies.len() + 64;
        }
        shared.policies.insert(key, Arc::downgrade(&policy));
        Ok(policy)
    }
}
