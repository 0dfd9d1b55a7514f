//! The totals and problems of one run of an import.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use cairn_cli_common::errln;
use cairn_cli_common::terminal::escape_for_terminal;
use md5::{Digest, Md5};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::dry_run::{DryRunPlan, ImportAction};
use super::evidence::EvidenceTotals;
use super::give_up::GivenUpName;
use super::omissions::ImportOmissions;

/// Maximum number of problems that are reported individually.
const MAX_REPORTED_PROBLEMS: usize = 100;

/// Names every failure, however many there are.
pub struct FailureLog {
    /// Whether the first failures are listed among the problems instead.
    pub takes_only_overflow: bool,
    pub write: Box<dyn Fn(&str) + Send + Sync>,
}

impl FailureLog {
    pub fn to_standard_error() -> Self {
        Self { takes_only_overflow: true, write: Box::new(|failure| errln!("{}", escape_for_terminal(failure))) }
    }
}

#[derive(Default)]
pub struct ImportTotals {
    pub buckets: AtomicU64,
    pub keys: AtomicU64,
    pub unchanged: AtomicU64,
    pub copied: AtomicU64,
    pub bytes: AtomicU64,
    pub updated: AtomicU64,
    pub repaired: AtomicU64,
    pub annotations: AtomicU64,
    /// Covers the versions that were copied, or that an audit has checked.
    pub evidence: Arc<Mutex<EvidenceTotals>>,
    pub identities: AtomicU64,
    pub newer_in_target: AtomicU64,
    pub deleted: AtomicU64,
    /// Number of current objects that the source lacks, and that remain because `--delete` is not set.
    pub only_in_target: AtomicU64,
    pub failed: AtomicU64,
    pub given_up: Vec<GivenUpName>,
    /// Number of failures that `given_up` has excused.
    pub given_up_count: AtomicU64,
    /// Number of problems counted against [`MAX_REPORTED_PROBLEMS`].
    pub problem_count: AtomicUsize,
    pub problems: Mutex<Vec<String>>,
    /// The identities and bucket settings that `--overwrite` has replaced.
    pub replaced: Mutex<Vec<String>>,
    /// Whether the source has turned out to be MinIO.
    pub is_from_minio: AtomicBool,
    pub omissions: Arc<ImportOmissions>,
    /// The changes that were skipped; `None` unless this is a dry run.
    pub dry_run_plan: Option<DryRunPlan>,
    pub failure_log: Option<FailureLog>,
    /// Tells whether two runs had the same failures, in any order.
    pub failure_digest: AtomicU64,
}

impl ImportTotals {
    /// In a dry run, records a change and returns true: the caller must then skip it.
    pub fn record_if_dry_run(&self, action: ImportAction, subject: impl FnOnce() -> String) -> bool {
        self.dry_run_plan.as_ref().map(|planned| planned.add(action, subject())).is_some()
    }

    pub fn record_problem(&self, description: String) {
        let mut problems = self.problems.lock();
        match self.problem_count.fetch_add(1, Relaxed) {
            ..MAX_REPORTED_PROBLEMS => problems.push(description),
            MAX_REPORTED_PROBLEMS => problems.push("and more problems, which are not listed".to_owned()),
            _ => {}
        }
    }

    /// Records a failure. Failures have their own limit, so that lesser problems cannot crowd them out.
    pub fn record_failure(&self, description: String) {
        let earlier = self.count_failure(&description);
        match (&self.failure_log, earlier.checked_sub(MAX_REPORTED_PROBLEMS as u64)) {
            (Some(log), _) if !log.takes_only_overflow => (log.write)(&description),
            (_, None) => self.problems.lock().push(description),
            (None, Some(_)) => self.record_problem(description),
            (Some(log), Some(overflow)) => {
                (log.write)(&description);
                self.problems.lock().extend((overflow == 0).then(|| "and more failures on standard error".to_owned()));
            }
        }
    }

    pub fn is_given_up(&self, bucket: &str, key: &str) -> bool {
        self.given_up.iter().any(|name| name.covers(bucket, key))
    }

    /// Records that data of the source is not in the target, which is a failure unless the operator has given it up. The
    /// empty key stands for the whole bucket.
    pub fn record_missing(&self, bucket: &str, key: &str, cause: &str) {
        let name = if key.is_empty() { bucket.to_owned() } else { format!("{bucket}/{key}") };
        if self.is_given_up(bucket, key) {
            self.given_up_count.fetch_add(1, Relaxed);
            self.record_problem(format!("{name}: given up: {cause}"));
        } else {
            self.record_failure(format!("{name}: {cause}"));
        }
    }

    /// Records that the wrong bytes of a version in the target were replaced.
    pub fn record_repair(&self, bucket: &str, key: &str, version_id: &str) {
        self.repaired.fetch_add(1, Relaxed);
        let result = if self.dry_run_plan.is_some() { "has wrong bytes" } else { "had wrong bytes, and is repaired" };
        self.record_problem(format!("{bucket}/{key}: version {version_id} {result}"));
    }

    /// Returns the number of earlier failures.
    fn count_failure(&self, description: &str) -> u64 {
        self.failure_digest.fetch_add(u128::from_le_bytes(Md5::digest(description).into()) as u64, Relaxed);
        self.failed.fetch_add(1, Relaxed)
    }

    /// Records a remaining difference in buckets, settings or identities. Always reported, because the target may grant
    /// access that the source has revoked.
    pub fn record_difference(&self, description: String, is_failure: bool) {
        if is_failure {
            self.count_failure(&description);
            if let Some(log) = self.failure_log.as_ref().filter(|log| !log.takes_only_overflow) {
                return (log.write)(&description);
            }
        }
        self.problems.lock().push(description);
    }

    pub fn to_json(&self) -> Value {
        json!({
            "buckets": self.buckets.load(Relaxed),
            "keys": self.keys.load(Relaxed),
            "there_already": self.unchanged.load(Relaxed),
            "versions_copied": self.copied.load(Relaxed),
            "bytes_copied": self.bytes.load(Relaxed),
            "versions_updated": self.updated.load(Relaxed),
            "versions_repaired": self.repaired.load(Relaxed),
            "annotations_copied": self.annotations.load(Relaxed),
            "evidence": *self.evidence.lock(),
            "identities_copied": self.identities.load(Relaxed),
            "newer_in_target": self.newer_in_target.load(Relaxed),
            "deleted": self.deleted.load(Relaxed),
            "objects_only_in_target": self.only_in_target.load(Relaxed),
            "replaced": *self.replaced.lock(),
            "failed": self.failed.load(Relaxed),
            "given_up": self.given_up_count.load(Relaxed),
            "problems": *self.problems.lock(),
            "not_copied": self.omissions.lines(),
        })
    }
}
