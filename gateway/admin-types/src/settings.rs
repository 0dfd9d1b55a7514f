//! Cluster-wide settings, clocks and levels, quotas and storage rules.

use cairn_storage_base::types::{BucketStorageRules, StorageRule};

bodies! {
    #[cfg_attr(test, schemars(rename = "Config"))]
    pub struct ClusterSettingsReport {
        pub gc_grace_ms: u64,
        /// Null if it is off.
        pub gc_pressure_percent: Option<u8>,
        pub gc_pressure_grace_ms: u64,
        pub out_after_ms: u64,
        pub failures: Option<u8>,
        pub placement: Option<String>,
        pub redundancy: Option<String>,
        /// The longest of the metadata groups' copies of the default window. 0 is off; null below cluster level 4.
        pub history_window_ms: Option<u64>,
        /// Whether all groups responded with the same window.
        pub history_window_consistent: Option<bool>,
        /// Whether the cluster follows MinIO's defaults for CORS and canned ACLs.
        pub minio_defaults: Option<bool>,
        /// Whether users can create buckets without a policy.
        pub own_buckets: Option<bool>,
        /// The bytes of small objects that a metadata group may store inline, or `auto`.
        pub inline_limit: Option<String>,
        #[serde(flatten)]
        #[cfg_attr(test, schemars(with = "Option<crate::openapi_test::StorageRule>"))]
        pub storage_rule: Option<StorageRule>,
        /// Only after a request to change `failures`, `placement` or `redundancy`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub change: Option<LayoutChangeCost>,
    }

    /// The cost of a change. The sizes are estimates that take every object to consist of long, distinct chunks.
    #[derive(Default)]
    #[cfg_attr(test, schemars(rename = "Change"))]
    pub struct LayoutChangeCost {
        pub applied: bool,
        pub unchanged: bool,
        pub moves_data: bool,
        pub object_bytes: u64,
        pub moved_bytes: u64,
        pub disk_bytes_before: u64,
        pub disk_bytes_after: u64,
        /// The most additional space in use at any time.
        pub needed_free_bytes: u64,
        /// The space that moves may use, if it is known.
        pub free_bytes: Option<u64>,
    }

    #[cfg_attr(test, schemars(rename = "Clocks"))]
    pub struct ClockReport {
        pub groups: Vec<GroupClockReport>,
    }

    /// The times are null if the group did not respond.
    #[cfg_attr(test, schemars(rename = "Clock"))]
    pub struct GroupClockReport {
        pub group: u32,
        pub time: Option<String>,
        /// Relative to the gateway; negative if the group is behind.
        pub ahead_ms: Option<i64>,
    }

    #[cfg_attr(test, schemars(rename = "Upgrade"))]
    pub struct UpgradeReport {
        pub level: u32,
        pub newest_level: u32,
        pub nodes: Vec<NodeLevels>,
        pub blockers: Vec<String>,
    }

    /// The levels are null if the node did not respond.
    pub struct NodeLevels {
        pub id: u64,
        pub address: String,
        pub supported_level: Option<u32>,
        pub required_level: Option<u32>,
    }

    /// Without a quota, all fields are null. A null limit is unlimited.
    #[cfg_attr(test, schemars(rename = "Quota"))]
    pub struct QuotaReport {
        pub bytes: Option<u64>,
        pub objects: Option<u64>,
        pub used_bytes: Option<u64>,
        pub used_objects: Option<u64>,
        /// The quota is enforced only once the existing objects have been counted.
        pub counted: Option<bool>,
    }

    pub struct BucketQuota {
        pub bucket: String,
        #[serde(flatten)]
        pub quota: QuotaReport,
        /// The past versions that snapshots and the history window hold; null below cluster level 4.
        pub history_bytes: Option<u64>,
        pub history_objects: Option<u64>,
    }

    pub struct UserQuota {
        pub user: String,
        #[serde(flatten)]
        pub quota: QuotaReport,
    }

    pub struct StorageRules {
        pub bucket: String,
        #[cfg_attr(test, schemars(with = "Vec<crate::openapi_test::BucketRule>"))]
        pub rules: BucketStorageRules,
        /// The cluster's rule.
        #[cfg_attr(test, schemars(with = "crate::openapi_test::StorageRule"))]
        pub default: StorageRule,
        /// Whether new objects are encrypted by default, so that the rules have no effect.
        pub encrypted: bool,
    }

    #[serde(deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "NewRules"))]
    pub struct NewStorageRules {
        #[cfg_attr(test, schemars(with = "Vec<crate::openapi_test::BucketRule>"))]
        pub rules: BucketStorageRules,
    }
}
