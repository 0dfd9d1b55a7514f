//! Object Lock: retention periods, legal holds and a bucket's default retention.

use bytes::Bytes;
use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

/// The Object Lock state of a version, which protects it from deletion.
///
/// Source: the S3 User Guide, "Locking objects with Object Lock".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VersionLock {
    /// Whether the legal hold is on; `None` if it was never set.
    pub legal_hold: Option<bool>,
    pub retention: Option<Retention>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub mode: LockMode,
    /// When the retention expires, by the clock of the bucket's Raft group.
    pub until_ms: UnixMillis,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockMode {
    /// Callers with the bypass permission can override the retention.
    Governance,
    /// Nobody can override the retention, not even root.
    Compliance,
}

/// A bucket's Object Lock configuration, stored as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketObjectLock {
    /// The retention for versions that are created without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<DefaultRetention>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultRetention {
    pub mode: LockMode,
    pub period: RetentionPeriod,
}

/// A retention period, greater than zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionPeriod {
    Days(u32),
    Years(u32),
}

impl RetentionPeriod {
    /// Returns the period in milliseconds. A year counts as 365 days.
    pub fn as_millis(self) -> u64 {
        let days = match self {
            Self::Days(days) => days,
            Self::Years(years) => years.saturating_mul(365),
        };
        u64::from(days) * 24 * 60 * 60 * 1000
    }
}

impl BucketObjectLock {
    /// Decodes the bucket setting. An unreadable one still enables Object Lock, without a default retention.
    pub fn decode(setting: &[u8]) -> Self {
        serde_json::from_slice(setting).unwrap_or_default()
    }

    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }
}

impl DefaultRetention {
    /// Returns the retention for a version created at `created_ms`. Rounds up to a whole second, because responses show
    /// whole seconds and must be exact.
    pub fn starting_at(self, created_ms: UnixMillis) -> Retention {
        let until_ms = created_ms.saturating_add(self.period.as_millis()).div_ceil(1000).saturating_mul(1000);
        Retention { mode: self.mode, until_ms }
    }
}

impl VersionLock {
    const FORMAT_VERSION: u8 = 1;

    /// Decodes the label (metadata entry) that holds a version's Object Lock state. An unreadable label locks the
    /// version forever.
    pub fn decode_or_lock_forever(label: Option<&Bytes>) -> Self {
        let Some(label) = label else { return Self::default() };
        let decoded = match &label[..] {
            [Self::FORMAT_VERSION, hold @ 0..=2, mode @ 0..=2, until @ ..] => {
                let until_ms = until.try_into().ok().map(u64::from_be_bytes);
                let mode = [None, Some(LockMode::Governance), Some(LockMode::Compliance)][usize::from(*mode)];
                until_ms.map(|until_ms| Self {
                    legal_hold: [None, Some(true), Some(false)][usize::from(*hold)],
                    retention: mode.map(|mode| Retention { mode, until_ms }),
                })
            }
            _ => None,
        };
        let forever = Retention { mode: LockMode::Compliance, until_ms: UnixMillis::MAX };
        decoded.unwrap_or(Self { legal_hold: Some(true), retention: Some(forever) })
    }

    /// Encodes the Object Lock state as a version's label (metadata entry). Returns `None` if neither a legal hold nor
    /// a retention is set.
    pub fn encode(&self) -> Option<Bytes> {
        let (mode, until_ms) = match self.retention {
            None if self.legal_hold.is_none() => return None,
            None => (0, 0),
            Some(Retention { mode: LockMode::Governance, until_ms }) => (1, until_ms),
            Some(Retention { mode: LockMode::Compliance, until_ms }) => (2, until_ms),
        };
        let hold = self.legal_hold.map_or(0, |is_on| if is_on { 1 } else { 2 });
        let head = [Self::FORMAT_VERSION, hold, mode];
        Some([&head[..], &until_ms.to_be_bytes()].concat().into())
    }

    /// Whether the version may be deleted at `now_ms`. `bypass` overrides `Governance` retention.
    pub fn allows_delete(&self, now_ms: UnixMillis, bypass: bool) -> bool {
        self.legal_hold != Some(true)
            && self.retention.is_none_or(|retention| retention.is_expired_or_bypassed(now_ms, bypass))
    }
}

impl Retention {
    /// Returns the later date and the stricter mode of this retention and a copy's, or `None` if the copy has both.
    /// Replication never weakens a retention, so that whoever may bypass it at one site cannot do so at the other.
    pub fn strictest_if_copy_is_weaker(self, copy_retention: Option<Self>) -> Option<Self> {
        let Some(existing) = copy_retention else { return Some(self) };
        let mode = if existing.mode == LockMode::Compliance { existing.mode } else { self.mode };
        // Some stores keep only whole seconds.
        let is_longer = self.until_ms / 1000 > existing.until_ms / 1000;
        (is_longer || mode != existing.mode).then_some(Self { mode, until_ms: existing.until_ms.max(self.until_ms) })
    }

    fn is_expired_or_bypassed(&self, now_ms: UnixMillis, bypass: bool) -> bool {
        self.until_ms <= now_ms || bypass && self.mode == LockMode::Governance
    }

    /// Whether `new` may replace this retention: `new` has the same mode and is no shorter, or this one is expired or
    /// bypassed.
    pub fn allows_change_to(&self, new: Option<Retention>, now_ms: UnixMillis, bypass: bool) -> bool {
        let is_extension = |new: Retention| new.until_ms >= self.until_ms && new.mode == self.mode;
        self.is_expired_or_bypassed(now_ms, bypass) || new.is_some_and(is_extension)
    }
}
