//! Quotas and usage of buckets and users.

use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

/// Limits on bytes and objects. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    pub bytes: Option<u64>,
    pub objects: Option<u64>,
}

/// A number of objects and of bytes. Stored records and commands hold it as the pair (objects, bytes).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UsageAmount {
    pub objects: u64,
    pub bytes: u64,
}

impl UsageAmount {
    pub fn one_object(bytes: u64) -> Self {
        Self { objects: 1, bytes }
    }

    pub fn from_bytes(bytes: u64) -> Self {
        Self { objects: 0, bytes }
    }

    /// Combines the objects, and the bytes, of two amounts.
    pub fn combine_with(self, other: impl Into<Self>, combine: impl Fn(u64, u64) -> u64) -> Self {
        let other = other.into();
        Self { objects: combine(self.objects, other.objects), bytes: combine(self.bytes, other.bytes) }
    }

    /// Returns what exceeds `other`.
    pub fn saturating_sub(self, other: impl Into<Self>) -> Self {
        self.combine_with(other, u64::saturating_sub)
    }
}

impl From<(u64, u64)> for UsageAmount {
    fn from((objects, bytes): (u64, u64)) -> Self {
        Self { objects, bytes }
    }
}

impl From<UsageAmount> for (u64, u64) {
    fn from(amount: UsageAmount) -> Self {
        (amount.objects, amount.bytes)
    }
}

impl Quota {
    /// Whether the usage `used` stays within the quota if it grows by `growth`. Zero growth always fits.
    pub fn allows_growth(&self, used: UsageAmount, growth: UsageAmount) -> bool {
        let fits = |quota: Option<u64>, used: u64, growth: u64| {
            growth == 0 || quota.is_none_or(|quota| used.saturating_add(growth) <= quota)
        };
        fits(self.objects, used.objects, growth.objects) && fits(self.bytes, used.bytes, growth.bytes)
    }
}

/// [`UsageAmount::saturating_sub`] for pairs.
pub fn net_growth(added: (u64, u64), removed: (u64, u64)) -> (u64, u64) {
    UsageAmount::from(added).saturating_sub(removed).into()
}

/// The usage of a bucket. Tracked only if the bucket or its owner has a quota.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketUsage {
    pub quota: Quota,
    /// The size of all versions, their annotations, and the parts of open uploads.
    pub bytes: u64,
    /// The number of versions, excluding delete markers.
    pub objects: u64,
    /// The first object key not yet included in `bytes` and `objects`; `None` once all are. The quota is enforced only
    /// once all are counted.
    pub counts_from: Option<String>,
}

impl BucketUsage {
    /// Whether the bucket stays within its quota after a change. One that does not grow it is allowed even over quota.
    pub fn quota_allows_change(&self, added: UsageAmount, removed: UsageAmount) -> bool {
        let used = UsageAmount { objects: self.objects, bytes: self.bytes };
        self.counts_from.is_some() || self.quota.allows_growth(used, added.saturating_sub(removed))
    }
}

/// One Raft group's share of a user's quota. A user's buckets are spread over groups that cannot see each other, so
/// each group enforces its own allotment, and their sum never exceeds the quota. `Command::Share` rebalances them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaShare {
    /// The user's quota across all groups.
    pub quota: Quota,
    /// Objects and bytes that the user's buckets hold in this Raft group, as [`BucketUsage`] counts them.
    pub held: (u64, u64),
    /// The objects and bytes that the user's buckets in this Raft group may grow to.
    pub allotted: (u64, u64),
    /// When `allotted` drops to zero, if it is provisional: set before all groups had counted the user's usage.
    pub lapses_ms: Option<UnixMillis>,
    /// How many of the user's buckets in this Raft group still have objects that `held` does not include.
    pub uncounted: u64,
    /// Identifies the caller that last lowered `allotted`. Only that caller may raise it.
    pub ticket: Option<u64>,
}

impl QuotaShare {
    /// How long `allotted` lasts if it was set before all groups had counted the user's usage, in milliseconds.
    pub const PROVISIONAL_LIFETIME_MS: u64 = 2_000;

    /// Whether the buckets may grow by `growth` at `now_ms`.
    pub fn allows_growth(&self, growth: UsageAmount, now_ms: UnixMillis) -> bool {
        // The allotment also lapses if the clock was set back.
        let has_lapsed = |end: UnixMillis| !(1..=Self::PROVISIONAL_LIFETIME_MS).contains(&end.saturating_sub(now_ms));
        let (objects, bytes) = if self.lapses_ms.is_some_and(has_lapsed) { (0, 0) } else { self.allotted };
        let allotment =
            Quota { objects: self.quota.objects.and(Some(objects)), bytes: self.quota.bytes.and(Some(bytes)) };
        allotment.allows_growth(self.held.into(), growth)
    }
}

/// A change to a [`QuotaShare`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaShareChange {
    /// Sets or removes the user's quota. Under a new quota, this group's allotment (its part of the quota) starts at
    /// zero.
    Quota(Option<Quota>),
    /// Lowers this group's part of the quota to at most the current usage plus `spare`.
    Lower { ticket: u64, spare: (u64, u64) },
    /// Sets this group's part of the quota. `Rejection::SourceChanged` unless the last change was a `Lower` with this
    /// ticket.
    Allot { ticket: u64, allotted: (u64, u64), is_provisional: bool },
}
