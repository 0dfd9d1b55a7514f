//! Divides the memory for undelivered access logs among bucket owners and their buckets. No I/O.
//!
//! An owner may hold no more memory than is still free, so a single owner gets at most half of the budget, and `n` busy
//! owners together leave `1 / (n + 1)` of it for the others. The same rule divides an owner's allowance among its
//! buckets.

use std::collections::HashMap;
use std::hash::Hash;

use cairn_storage_base::memory;
use cairn_storage_base::types::{BucketId, UserId};

/// Maximum number of bytes buffered or being delivered, across all buckets.
const MAX_BUFFERED_BYTES: usize = 32 << 20;

/// Counts the bytes of access log lines that are buffered or being delivered.
/// See the [table of budgets](cairn_storage_base::memory#budgets).
#[derive(Default)]
pub(super) struct AccessLogBudget {
    total: usize,
    by_owner: HashMap<UserId, usize>,
    by_bucket: HashMap<BucketId, usize>,
}

impl AccessLogBudget {
    /// Reserves `len` bytes for a bucket. Returns how many more bytes the bucket's share allows, or `None` if `len`
    /// bytes do not fit.
    pub(super) fn try_reserve(&mut self, owner: UserId, bucket: BucketId, len: usize) -> Option<usize> {
        let free = memory::scale_to_budget(MAX_BUFFERED_BYTES, MAX_BUFFERED_BYTES / 4).checked_sub(self.total + len)?;
        let free = free.checked_sub(self.by_owner.get(&owner).unwrap_or(&0) + len)?;
        let free = free.checked_sub(self.by_bucket.get(&bucket).unwrap_or(&0) + len)?;
        self.total += len;
        *self.by_owner.entry(owner).or_default() += len;
        *self.by_bucket.entry(bucket).or_default() += len;
        // Each further byte counts against all three levels.
        Some(free / 3)
    }

    /// Releases bytes that [`Self::try_reserve`] granted.
    pub(super) fn release(&mut self, owner: UserId, bucket: BucketId, len: usize) {
        self.total = self.total.saturating_sub(len);
        subtract_usage(&mut self.by_owner, &owner, len);
        subtract_usage(&mut self.by_bucket, &bucket, len);
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.total == 0
    }
}

fn subtract_usage<K: Eq + Hash>(usage: &mut HashMap<K, usize>, key: &K, len: usize) {
    match usage.get_mut(key) {
        Some(bytes) if *bytes > len => *bytes -= len,
        _ => {
            usage.remove(key);
        }
    }
}
