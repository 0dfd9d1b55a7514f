//! The table of long-lived tasks: the outcome of a panic, the name in status and metrics, and for a periodic task the
//! seconds without a wake-up after which it is stuck. That limit must well exceed its longest sleep or timeout.

use std::marker::PhantomData;

use super::registry::TaskDeclaration;
use super::{ExitProcess, RestartTask, StopDisk, StopReplica, SupervisedTask};

macro_rules! tasks {
    ($($task:ident: $on_panic:ident = $name:literal, $max_idle_seconds:expr;)*) => {
        $(pub const $task: SupervisedTask<$on_panic> =
            SupervisedTask(TaskDeclaration { name: $name, max_idle_seconds: $max_idle_seconds }, PhantomData);)*

        /// The names of all tasks.
        pub const NAMES: &[&str] = &[$($name),*];
    };
}

tasks! {
    // Every process.
    WATCHDOG: ExitProcess = "watchdog", None;
    LOG: ExitProcess = "log", None;
    SIGNALS: ExitProcess = "signals", None;
    RELOAD: RestartTask = "reload", None;
    MEMORY_MONITOR: RestartTask = "memory-monitor", Some(60);
    METRICS_UPKEEP: RestartTask = "metrics-upkeep", Some(60);
    METRICS_LISTENER: ExitProcess = "metrics-listener", None;
    INTERNAL_CERTIFICATES: RestartTask = "internal-certificates", Some(60);
    MDNS: RestartTask = "mdns", None;

    // A node.
    INTERNAL_LISTENER: ExitProcess = "internal-listener", None;
    HEARTBEATS: RestartTask = "heartbeats", Some(20);
    SEED_LOOKUP: RestartTask = "seed-lookup", Some(60);
    REACHABILITY: RestartTask = "reachability", Some(60);
    MAP_REFRESH: RestartTask = "map-refresh", Some(120);
    MAP_SAVE: RestartTask = "map-save", Some(60);
    LEVEL: RestartTask = "level", Some(120);
    REPORTS: RestartTask = "reports", Some(60);
    FORMATION: RestartTask = "formation", Some(120);
    SPACE_MONITOR: RestartTask = "space-monitor", Some(60);
    REGISTRATION: RestartTask = "registration", None;
    ROLLBACK_AUDIT: RestartTask = "rollback-audit", None;
    FIRST_ELECTIONS: RestartTask = "first-elections", None;
    REPLICA_PLACEMENT: RestartTask = "replica-placement", Some(600);
    MEMBERSHIP: RestartTask = "membership", Some(60);
    MEMBERSHIP_CHANGE: RestartTask = "membership-change", None;
    CONTROLLER: RestartTask = "controller", Some(600);
    LEADER_BALANCE: RestartTask = "leader-balance", Some(60);
    DISK_REPLACEMENT: RestartTask = "disk-replacement", Some(600);
    RAFT_TIMERS: RestartTask = "raft-timers", Some(20);
    RAFT_UPKEEP: RestartTask = "raft-upkeep", Some(60);
    SPACE_PRESSURE: RestartTask = "space-pressure", Some(120);
    GARBAGE_COLLECTION: RestartTask = "garbage-collection", Some(1800);
    BUCKET_CLEANUP: RestartTask = "bucket-cleanup", Some(600);
    LIFECYCLE: RestartTask = "lifecycle", Some(1800);
    REPAIR: RestartTask = "repair", Some(1800);
    BACKUP_HOLD: RestartTask = "backup-hold", Some(600);

    // Each disk.
    DISK_MONITOR: StopDisk = "disk-monitor", None;
    CHUNK_WRITE: StopDisk = "chunk-write", None;
    CHUNK_COMMIT: StopDisk = "chunk-commit", None;
    CHUNK_KEEP: StopDisk = "chunk-keep", None;
    META_WRITER: StopDisk = "meta-writer", None;
    DISK_FAILURE: RestartTask = "disk-failure", None;
    PLACEMENT: RestartTask = "placement", Some(1800);
    EARLY_SWEEP: RestartTask = "early-sweep", Some(1800);
    SCRUB: RestartTask = "scrub", None;

    // Each Raft replica.
    RAFT_PROPOSER: StopReplica = "raft-proposer", None;
    RAFT_READS: StopReplica = "raft-reads", None;
    RAFT_HEARTBEATS: StopReplica = "raft-heartbeats", None;

    // A gateway.
    S3_LISTENER: ExitProcess = "s3-listener", None;
    CLUSTER_VIEW: RestartTask = "cluster-view", Some(120);
    SEED_COMPARISON: RestartTask = "seed-comparison", Some(120);
    USERS: RestartTask = "users", Some(120);
    USER_CHANGES: RestartTask = "user-changes", None;
    CERTIFICATES: RestartTask = "certificates", None;
    SELF_SIGNED_RENEWAL: RestartTask = "self-signed-renewal", None;
    HEALTH_METRICS: RestartTask = "health-metrics", Some(600);
    TRAFFIC: RestartTask = "traffic", Some(120);
    AUDIT: RestartTask = "audit", None;
    INVENTORY: RestartTask = "inventory", Some(1800);
    MINIO_FILES: RestartTask = "minio-files", None;
    EVENT_GROUPS: RestartTask = "event-groups", Some(60);
    EVENT_DELIVERY: RestartTask = "event-delivery", Some(1800);
    REPLICATION_GROUPS: RestartTask = "replication-groups", Some(600);
    REPLICATION: RestartTask = "replication", Some(600);
    READ_AHEAD_SWEEP: RestartTask = "read-ahead-sweep", Some(60);
    TRANSFER_PROTECTION: RestartTask = "transfer-protection", Some(600);
    REPAIR_REPORTS: RestartTask = "repair-reports", Some(600);
}
