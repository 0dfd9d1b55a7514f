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
    Action { Restore = "restore", Delete = "delete" }
}

bodies! {
    /// A caller who may change the settings but not list snapshots gets an empty list of snapshots.
    pub struct Overview {
        pub bucket: String,
        /// 0 is off, and null follows `default_window_ms`.
        pub window_ms: Option<u64>,
        pub default_window_ms: u64,
        /// The earliest time that can be read, if the bucket has a window.
        pub oldest: Option<String>,
        /// The server's time.
        pub now: String,
        /// Oldest first.
        pub snapshots: Vec<Snapshot>,
        pub schedules: Vec<Schedule>,
        pub usage: Usage,
    }

    /// The past versions that history holds.
    pub struct Usage {
        pub objects: u64,
        pub bytes: u64,
    }

    pub struct Snapshot {
        pub name: String,
        pub time: String,
        pub kind: SnapshotKind,
        pub schedule: Option<String>,
        pub expires: Option<String>,
        /// The name under which S3 clients read the snapshot.
        pub bucket: String,
    }

    pub struct Schedule {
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
    pub struct Diff {
        pub changes: Vec<Difference>,
        pub next: Option<String>,
    }

    pub struct Difference {
        pub key: String,
        pub change: ChangeKind,
        pub from: Option<Object>,
        pub to: Option<Object>,
    }

    pub struct Object {
        pub size: u64,
        pub etag: String,
        pub modified: String,
    }

    #[serde(deny_unknown_fields)]
    pub struct Restore {
        /// `now`, the name of a snapshot, or a time such as `20261227T101500Z`.
        pub to: String,
        #[serde(default)]
        pub prefix: String,
        #[serde(default)]
        pub dry_run: bool,
        #[serde(default)]
        pub no_undo: bool,
        pub cursor: Option<String>,
    }

    pub struct RestoreStep {
        pub changes: Vec<Restored>,
        pub failures: Vec<Failure>,
        /// The snapshot of the state before the restore.
        pub undo: Option<String>,
        pub cursor: Option<String>,
    }

    pub struct Restored {
        pub key: String,
        pub action: Action,
        pub size: u64,
    }

    /// A key that a restore or a fork could not copy.
    pub struct Failure {
        pub key: String,
        pub code: String,
        pub message: String,
    }

    pub struct ForkStep {
        pub bucket: String,
        pub copied: u64,
        pub bytes: u64,
        pub failures: Vec<Failure>,
        pub done: bool,
    }

    pub struct AbortStep {
        pub done: bool,
    }

    #[serde(deny_unknown_fields)]
    pub struct Purge {
        pub key: String,
    }

    pub struct PurgeStep {
        pub removed: u64,
        pub done: bool,
    }
}
