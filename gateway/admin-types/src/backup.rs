//! Backup sessions, and the state of backups and replication.

use cairn_storage_base::types::StorageRule;

use crate::status::ReplicationQueue;

bodies! {
    #[cfg_attr(test, schemars(rename = "Backups"))]
    pub struct BackupsResponse {
        pub running: bool,
        pub last_completed: Option<ReportedCompletedBackup>,
        /// The newest backup, if it is partial. From cluster level 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub last_partial: Option<ReportedPartialBackup>,
        /// The `destination` of each repository that holds backups of this cluster. From cluster level 5.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub destinations: Vec<String>,
        /// The backup whose chunks the cluster awaits, after `cairn restore --metadata-only`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub restoring: Option<String>,
    }

    /// One page of the chunks that a group's metadata refers to.
    #[cfg_attr(test, schemars(rename = "ChunkPage"))]
    pub struct RestoreCheckPage {
        /// The number of chunks that are complete on their assigned disks.
        pub complete: u64,
        /// The number of chunks that are readable, but have a piece on a disk that does not respond.
        pub unchecked: u64,
        /// The ids of the needed chunks that lack a piece which repair can rebuild.
        pub degraded: Vec<String>,
        /// The ids of the other chunks, unless only deleted objects refer to them.
        pub incomplete: Vec<String>,
        /// The `after` of the next page.
        pub next: Option<String>,
    }

    /// A backup without some chunks, which the cluster had lost.
    #[cfg_attr(test, schemars(rename = "Partial"))]
    pub struct ReportedPartialBackup {
        pub name: String,
        pub time: String,
        pub lost_chunks: u64,
    }

    #[cfg_attr(test, schemars(rename = "Completed"))]
    pub struct ReportedCompletedBackup {
        pub name: String,
        pub time: String,
    }

    #[serde(deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "NewSession"))]
    pub struct BeginBackupRequest {
        /// An X25519 public key in base64.
        pub public_key: String,
    }

    #[cfg_attr(test, schemars(rename = "Session"))]
    pub struct BeginBackupResponse {
        pub id: String,
        pub cluster: String,
        pub level: u32,
        #[cfg_attr(test, schemars(with = "crate::openapi_test::StorageRule"))]
        pub storage_rule: StorageRule,
        #[serde(default)]
        pub minio_defaults: bool,
        /// Whether the setting `own-buckets` is off.
        #[serde(default)]
        pub new_buckets_need_policy: bool,
        /// The setting `inline-limit`; null if it is automatic.
        pub inline_limit_bytes: Option<u64>,
        pub time_ms: u64,
        pub groups: Vec<GroupExportSource>,
        pub lease_ms: u64,
        pub keys: SealedPortableKey,
    }

    #[cfg_attr(test, schemars(rename = "Export"))]
    pub struct GroupExportSource {
        pub group: u32,
        /// Identifies the replica that serves the group's frames.
        pub source: String,
    }

    /// The cluster's portable key, sealed to the caller's key. Both fields are in base64.
    #[cfg_attr(test, schemars(rename = "SealedKey"))]
    pub struct SealedPortableKey {
        pub public_key: String,
        pub sealed: String,
    }

    #[cfg_attr(test, schemars(rename = "Replication"))]
    pub struct ReplicationReport {
        pub targets: Vec<ReplicationTargetReport>,
        pub buckets: Vec<ReplicationQueue>,
        /// False if a group did not respond, whose buckets are then missing.
        pub complete: bool,
    }

    #[cfg_attr(test, schemars(rename = "Target"))]
    pub struct ReplicationTargetReport {
        pub name: String,
        pub endpoint: String,
        /// The buckets that may use the target: names, or prefixes that end with `*`.
        pub buckets: Vec<String>,
    }
}
