//! Root's approvals of a bucket's destinations.
//!
//! An approval is an entry in the [`ReplicationRule::extras`](super::ReplicationRule::extras) of one rule for its
//! destination, so it needs cluster level 5. Every release takes the names of those entries from a fixed list, never
//! from a request, so no client can store one. Release 0.3.0 ignores approvals, and drops them when it replaces the
//! rules.

use cairn_storage_base::types::{BucketId, UserId};

use super::{ReplicationConfig, ReplicationDestination};

/// Returns the stored name and value of an approval. The owner is included because an undelete can change it.
fn approval_entry((bucket, owner): (BucketId, UserId)) -> (String, String) {
    ("cairn:approved".to_owned(), format!("{}/{owner}", bucket.0))
}

impl ReplicationConfig {
    /// Whether root has approved `destination` for the bucket with this id and owner.
    pub fn is_approved(&self, source: (BucketId, UserId), destination: &ReplicationDestination) -> bool {
        let entry = approval_entry(source);
        self.rules.iter().any(|rule| rule.destination == *destination && rule.extras.contains(&entry))
    }

    /// Records root's approval of `destination`. Does nothing unless a rule names it.
    pub fn approve(&mut self, source: (BucketId, UserId), destination: &ReplicationDestination) {
        if let Some(rule) = self.rules.iter_mut().find(|rule| rule.destination == *destination) {
            let entry = approval_entry(source);
            rule.extras.retain(|(name, _)| *name != entry.0);
            rule.extras.push(entry);
        }
    }
}
