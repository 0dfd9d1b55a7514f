//! The totals of a comparison, which `--json` prints.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use cairn_gateway_admin_types::replication::{ComparisonPage, Divergence, DivergenceRemedy, ReplicaDifference};
use cairn_gateway_admin_types::status::ReplicationQueue;
use serde::Serialize;

/// The most differences that a report keeps for one destination. The text output lists all of them as they are found.
const MAX_LISTED_DIFFERENCES: usize = 1_000;

#[derive(Debug, Default, Serialize)]
pub struct ComparisonReport {
    pub buckets: Vec<BucketComparison>,
    /// The settings and identities that differ at a standby.
    pub drift: Vec<String>,
    /// The settings and identities whose drift is unknown, with the reasons.
    pub not_compared: Vec<String>,
    /// The differences that `cairn replication standby` never removes, such as root's keys, each with its remedy.
    pub warnings: Vec<String>,
}

/// The result for one bucket and destination.
#[derive(Debug, Default, Serialize)]
pub struct BucketComparison {
    pub bucket: String,
    pub target: String,
    pub destination: String,
    pub compared: u64,
    pub missing: u64,
    pub changed: u64,
    pub extra: u64,
    pub newer: u64,
    pub in_flight: u64,
    /// How many differences a resync removes, and how many more with `--overwrite-target`.
    pub to_send: u64,
    pub to_overwrite: u64,
    /// The versions that a resync queued.
    pub queued: u64,
    pub versioned: bool,
    pub differences: Vec<ReplicaDifference>,
    /// Whether `differences` omits some.
    pub truncated: bool,
    pub notes: BTreeSet<String>,
    /// Why the comparison did not finish.
    pub error: Option<String>,
}

impl ComparisonReport {
    /// The number of differences between objects, without drift.
    pub fn difference_count(&self) -> u64 {
        self.buckets.iter().map(BucketComparison::difference_count).sum()
    }

    /// The differences in which a destination is behind.
    pub fn missing_or_changed_count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.missing + bucket.changed).sum()
    }

    /// The differences in which a destination is ahead.
    pub fn target_ahead_count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.extra + bucket.newer).sum()
    }

    /// The versions that were written during the comparison, and had not arrived. They are not differences.
    pub fn in_flight(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.in_flight).sum()
    }

    /// Fails if some bucket could not be compared.
    pub(super) fn ensure_complete(self) -> Result<Self> {
        let errors: Vec<_> = self.buckets.iter().filter_map(|bucket| bucket.error.as_deref()).collect();
        ensure!(errors.is_empty(), "failed to compare {}", errors.join("\n  and "));
        Ok(self)
    }
}

impl BucketComparison {
    pub(super) fn new(queue: &ReplicationQueue) -> Self {
        let ReplicationQueue { bucket, target, destination, .. } = queue.clone();
        Self { bucket, target, destination, ..Self::default() }
    }

    pub(super) fn name(&self) -> String {
        format!("{} to {}/{}", self.bucket, self.target, self.destination)
    }

    pub(super) fn difference_count(&self) -> u64 {
        self.missing + self.changed + self.extra + self.newer
    }

    pub(super) fn add_page(&mut self, page: ComparisonPage) {
        self.compared += page.compared;
        self.in_flight += page.in_flight;
        self.queued += page.queued;
        self.versioned = page.versioned;
        self.notes.extend(page.notes);
        for difference in page.differences {
            match difference.kind {
                Divergence::Missing => self.missing += 1,
                Divergence::Changed => self.changed += 1,
                Divergence::Extra => self.extra += 1,
                Divergence::Newer => self.newer += 1,
            }
            match difference.remedy {
                DivergenceRemedy::Wait | DivergenceRemedy::Resend => self.to_send += 1,
                DivergenceRemedy::Overwrite => self.to_overwrite += 1,
                DivergenceRemedy::Manual => {}
            }
            self.truncated = self.differences.len() == MAX_LISTED_DIFFERENCES;
            self.differences.extend((!self.truncated).then_some(difference));
        }
    }
}
