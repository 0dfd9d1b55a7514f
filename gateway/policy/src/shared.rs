//! Shares parsed policies within the process, so that reloading the users and their policies parses only the policies
//! that changed.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;

use super::{Fault, Kind, Policy};

/// The policies that are in use, by kind and by the hash of their text. An entry does not keep its policy alive.
#[derive(Default)]
struct InUse {
    policies: HashMap<(Kind, blake3::Hash), Weak<Policy>>,
    /// The number of entries at which those of policies that are no longer in use are removed.
    prune_at: usize,
}

static IN_USE: LazyLock<Mutex<InUse>> = LazyLock::new(Mutex::default);

impl Policy {
    /// Parses a policy, or returns the already parsed one if a policy with this text is in use.
    pub fn parse_shared(text: &str, kind: Kind) -> Result<Arc<Self>, Fault> {
        let key = (kind, blake3::hash(text.as_bytes()));
        if let Some(policy) = IN_USE.lock().policies.get(&key).and_then(Weak::upgrade) {
            return Ok(policy);
        }
        let policy = Arc::new(Self::parse(text.as_bytes(), kind)?);
        let mut in_use = IN_USE.lock();
        if in_use.policies.len() >= in_use.prune_at {
            in_use.policies.retain(|_, policy| policy.strong_count() > 0);
            in_use.prune_at = 2 * in_use.policies.len() + 64;
        }
        in_use.policies.insert(key, Arc::downgrade(&policy));
        Ok(policy)
    }
}
