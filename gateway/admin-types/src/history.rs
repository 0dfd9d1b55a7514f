//! Snapshots, the history window, restores and forks. A point is `now`, the name of a snapshot, or a time such as
//! `20261227T101500Z`.

keywords! {
    /// An `undo` snapshot is taken before a restore. A `job` snapshot keeps the source of a running restore or fork.
    SnapshotKind { Manual = "manual", Scheduled = "scheduled", Undo = "undo", Job = "job" }
}

keywords! {
    ChangeKind { Added = "added", Removed = "removed", Modified = "modified" }
}

keywords! {
    #[cfg_attr(test, schemars(rename = "Action"))]
    RestoreAction { Restore = "restore", Delete = "delete" }
}

bodies! {
    /// A caller who may change the settings but not list snapshots gets an empty list of snapshots.
    #[cfg_attr(test, schemars(rename = "Overview"))]
    pub struct HistoryOverview {
        pub bucket: String,
        /// 0 is off, and null follows `default_window_ms`.
        pub window_ms: Option<u64>,
        pub default_window_ms: u64,
        /// The earliest time that can be read, if the bucket has a window.
        pub oldest: Option<String>,
        /// The server's time.
        pub now: String,
        /// Oldest first.
        pub snapshots: Vec<SnapshotSummary>,
        pub schedules: Vec<ScheduleSummary>,
        pub usage: HistoryUsageReport,
    }

    /// The past versions that history holds.
    #[cfg_attr(test, schemars(rename = "Usage"))]
    pub struct HistoryUsageReport {
        pub objects: u64,
        pub bytes: u64,
    }

    #[cfg_attr(test, schemars(rename = "Snapshot"))]
    pub struct SnapshotSummary {
        pub name: String,
        pub time: String,
        pub kind: SnapshotKind,
        pub schedule: Option<String>,
        pub expires: Option<String>,
        /// The name under which S3 clients read the snapshot.
        pub bucket: String,
    }

    #[cfg_attr(test, schemars(rename = "Schedule"))]
    pub struct ScheduleSummary {
        pub name: String,
        pub every_ms: u64,
        pub keep: u32,
    }

    #[serde(deny_unknown_fields)]
    pub struct NewSchedule {
        pub every_ms: u64,
        pub keep: u32,
    }

    #[serde(deny_unknown_fields)]
    pub struct NewWindow {
        /// 0 is off, and null follows the cluster's default. Required, so that an empty body discards no history.
        #[serde(deserialize_with = "serde::Deserialize::deserialize")]
        pub window_ms: Option<u64>,
    }

    /// The name of a new snapshot or fork, and its source.
    #[serde(deny_unknown_fields)]
    pub struct NamedPoint {
        pub name: String,
        /// `now` (the default), the name of a snapshot, or a time such as `20261227T101500Z`.
        pub at: Option<String>,
    }

    /// A page may be empty although `next` is set.
    #[cfg_attr(test, schemars(rename = "Diff"))]
    pub struct DiffPage {
        pub changes: Vec<KeyDifference>,
        pub next: Option<String>,
    }

    #[cfg_attr(test, schemars(rename = "Difference"))]
    pub struct KeyDifference {
        pub key: String,
        pub change: ChangeKind,
        pub from: Option<ObjectSummary>,
        pub to: Option<ObjectSummary>,
    }

    /// The writes and deletes in a part of the history window. Without a window, there are no bins.
    #[cfg_attr(test, schemars(rename = "Activity"))]
    pub struct ActivityReport {
        /// The start of the first bin, in Unix milliseconds.
        pub from_ms: u64,
        /// The end of the last bin, which may be shorter than the others.
        pub to_ms: u64,
        /// The length of a bin: a whole number of seconds.
        pub step_ms: u64,
        /// Consecutive, oldest first.
        pub bins: Vec<ActivityBin>,
        /// Set if the range has too many changes for one request: those before this time are not counted.
        pub counted_from_ms: Option<u64>,
    }

    pub struct ActivityBin {
        pub start_ms: u64,
        pub writes: u64,
        pub deletes: u64,
        /// The start of the second of the bin's first delete. The bucket at this time still has the object.
        pub first_delete_ms: Option<u64>,
    }

    /// A page may be empty although `next` is set.
    pub struct DeletedKeys {
        pub keys: Vec<DeletedKey>,
        /// The common prefixes that contain a deleted key.
        pub prefixes: Vec<String>,
        /// The `start` of the next page.
        pub next: Option<String>,
    }

    pub struct DeletedKey {
        pub key: String,
        /// The newest point that has the object.
        pub point: String,
        pub object: ObjectSummary,
        /// The second of the deletion, if that is within the history window.
        pub deleted: Option<String>,
    }

    pub struct KeyStates {
        pub current: Option<ObjectSummary>,
        /// The newest state in history that differs from the current one.
        pub previous: Option<PastState>,
    }

    pub struct PastState {
        /// The newest point that shows this state.
        pub point: String,
        /// Null if the key was absent.
        pub object: Option<ObjectSummary>,
        /// The second in which the state ended, if that is within the history window.
        pub ended: Option<String>,
    }

    #[cfg_attr(test, schemars(rename = "Object"))]
    pub struct ObjectSummary {
        pub size: u64,
        pub etag: String,
        pub modified: String,
    }

    #[serde(deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "Restore"))]
    pub struct HistoryRestoreRequest {
        /// `now`, the name of a snapshot, or a time such as `20261227T101500Z`.
        pub to: String,
        #[serde(default)]
        pub prefix: String,
        /// Restores only the key that equals `prefix`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub exact: bool,
        /// Restores only the keys that have no object at the moment of the write. Nothing is overwritten or deleted.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub missing_only: bool,
        #[serde(default)]
        pub dry_run: bool,
        #[serde(default)]
        pub no_undo: bool,
        pub cursor: Option<String>,
    }

    pub struct RestoreStep {
        pub changes: Vec<RestoredKey>,
        pub failures: Vec<KeyFailure>,
        /// The snapshot of the state before the restore. If it repeats an unfinished one, before the first attempt.
        pub undo: Option<String>,
        /// The snapshot of the state before this attempt, if it is not the first.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub undo_attempt: Option<String>,
        /// Names the checks that a dry run could not make.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub warning: Option<String>,
        pub cursor: Option<String>,
    }

    #[cfg_attr(test, schemars(rename = "Restored"))]
    pub struct RestoredKey {
        pub key: String,
        pub action: RestoreAction,
        pub size: u64,
    }

    /// A key that a restore or a fork could not copy.
    #[cfg_attr(test, schemars(rename = "Failure"))]
    pub struct KeyFailure {
        pub key: String,
        pub code: String,
        pub message: String,
    }

    pub struct ForkStep {
        pub bucket: String,
        pub copied: u64,
        pub bytes: u64,
        pub failures: Vec<KeyFailure>,
        pub done: bool,
    }

    #[cfg_attr(test, schemars(rename = "AbortStep"))]
    pub struct AbortForkStep {
        pub done: bool,
    }

    #[serde(deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "Purge"))]
    pub struct PurgeKeyRequest {
        pub key: String,
    }

    pub struct PurgeStep {
        pub removed: u64,
        pub done: bool,
    }
}
