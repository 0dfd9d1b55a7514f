//! The table of long-lived tasks: the outcome of a panic, the name in status and metrics, and for a periodic task the
//! seconds without a wake-up after which it is stuck. That limit must well exceed its longest sleep or timeout.

use std::marker::PhantomData;

use super::registry::Declaration;
use super::{Exit, Restart, StopDisk, StopReplica, Task};

macro_rules! tasks {
    ($($task:ident: $on_panic:ident = $name:literal, $max_idle_seconds:expr;)*) => {
        $(pub const $task: Task<$on_panic> =
            Task(Declaration { name: $name, max_idle_seconds: $max_idle_seconds }, PhantomData);)*

        /// The names of all tasks.
        pub const NAMES: &[&str] = &[$($name),*];
    };
}

tasks! {
    // Every process.
    WATCHDOG: Exit = "watchdog", None;
    LOG: Exit = "log", None;
    SIGNALS: Exit = "signals", None;
    RELOAD: Restart = "reload", None;
    MEMORY_MONITOR: Restart = "memory-monitor", Some(60);
    METRICS_UPKEEP: Restart = "metrics-upkeep", Some(60);
    METRICS_LISTENER: Exit = "metrics-listener", None;
    INTERNAL_CERTIFICATES: Restart = "internal-certificates", Some(60);
    MDNS: Restart = "mdns", None;

    // A node.
    INTERNAL_LISTENER: Exit = "internal-listener", None;
    HEARTBEATS: Restart = "heartbeats", Some(20);
    SEED_LOOKUP: Restart = "seed-lookup", Some(60);
    REACHABILITY: Restart = "reachability", Some(60);
    MAP_REFRESH: Restart = "map-refresh", Some(120);
    MAP_SAVE: Restart = "map-save", Some(60);
    LEVEL: Restart = "level", Some(120);
    REPORTS: Restart = "reports", Some(60);
    FORMATION: Restart = "formation", Some(120);
    SPACE_MONITOR: Restart = "space-monitor", Some(60);
    REGISTRATION: Restart = "registration", None;
    ROLLBACK_AUDIT: Restart = "rollback-audit", None;
    FIRST_ELECTIONS: Restart = "first-elections", None;
    REPLICA_PLACEMENT: Restart = "replica-placement", Some(600);
    MEMBERSHIP: Restart = "membership", Some(60);
    MEMBERSHIP_CHANGE: Restart = "membership-change", None;
    CONTROLLER: Restart = "controller", Some(600);
    LEADER_BALANCE: Restart = "leader-balance", Some(60);
    DISK_REPLACEMENT: Restart = "disk-replacement", Some(600);
    RAFT_TIMERS: Restart = "raft-timers", Some(20);
    RAFT_UPKEEP: Restart = "raft-upkeep", Some(60);
    SPACE_PRESSURE: Restart = "space-pressure", Some(120);
    GARBAGE_COLLECTION: Restart = "garbage-collection", Some(1800);
    BUCKET_CLEANUP: Restart = "bucket-cleanup", Some(600);
    LIFECYCLE: Restart = "lifecycle", Some(1800);
    REPAIR: Restart = "repair", Some(1800);
    BACKUP_HOLD: Restart = "backup-hold", Some(600);

    // Each disk.
    DISK_MONITOR: StopDisk = "disk-monitor", None;
    CHUNK_WRITE: StopDisk = "chunk-write", None;
    CHUNK_COMMIT: StopDisk = "chunk-commit", None;
    CHUNK_KEEP: StopDisk = "chunk-keep", None;
    META_WRITER: StopDisk = "meta-writer", None;
    DISK_FAILURE: Restart = "disk-failure", None;
    PLACEMENT: Restart = "placement", Some(1800);
    EARLY_SWEEP: Restart = "early-sweep", Some(1800);
    SCRUB: Restart = "scrub", None;

    // Each Raft replica.
    RAFT_PROPOSER: StopReplica = "raft-proposer", None;
    RAFT_READS: StopReplica = "raft-reads", None;
    RAFT_HEARTBEATS: StopReplica = "raft-heartbeats", None;

    // A gateway.
    S3_LISTENER: Exit = "s3-listener", None;
    CLUSTER_VIEW: Restart = "cluster-view", Some(120);
    SEED_COMPARISON: Restart = "seed-comparison", Some(120);
    USERS: Restart = "users", Some(120);
    USER_CHANGES: Restart = "user-changes", None;
    CERTIFICATES: Restart = "certificates", None;
    SELF_SIGNED_RENEWAL: Restart = "self-signed-renewal", None;
    HEALTH_METRICS: Restart = "health-metrics", Some(600);
    TRAFFIC: Restart = "traffic", Some(120);
    AUDIT: Restart = "audit", None;
    INVENTORY: Restart = "inventory", Some(1800);
    EVENT_GROUPS: Restart = "event-groups", Some(60);
    EVENT_DELIVERY: Restart = "event-delivery", Some(1800);
    REPLICATION_GROUPS: Restart = "replication-groups", Some(600);
    REPLICATION: Restart = "replication", Some(600);
    READ_AHEAD_SWEEP: Restart = "read-ahead-sweep", Some(60);
    TRANSFER_PROTECTION: Restart = "transfer-protection", Some(600);
    REPAIR_REPORTS: Restart = "repair-reports", Some(600);
}
