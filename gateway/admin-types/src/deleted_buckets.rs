//! Deleted buckets that their history window still keeps.

use crate::history::HistoryUsageReport;

bodies! {
    /// A page may be empty although `next` is set.
    pub struct DeletedBuckets {
        pub buckets: Vec<DeletedBucket>,
        pub next: Option<String>,
    }

    pub struct DeletedBucket {
        /// Distinguishes deleted buckets of the same name.
        pub id: u64,
        pub name: String,
        /// The owner's name; null if that user was removed.
        pub owner: Option<String>,
        pub deleted: String,
        /// When the bucket is purged automatically.
        pub expires: String,
        /// The second before the deletes that emptied the bucket; null if they were not within its window.
        pub emptied: Option<String>,
        pub usage: HistoryUsageReport,
    }

    #[serde(deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "Undelete"))]
    pub struct UndeleteRequest {
        pub id: u64,
        /// A new name for the bucket.
        pub name: Option<String>,
        /// The name of a new owner. Only root can set it.
        pub owner: Option<String>,
    }

    /// The bucket exists again, and is empty until `snapshot` is restored.
    #[cfg_attr(test, schemars(rename = "Undeleted"))]
    pub struct UndeleteResponse {
        pub bucket: String,
        /// The snapshot of the bucket before it was emptied.
        pub snapshot: Option<String>,
        /// Sentences about data or settings that do not return as they were.
        pub warnings: Vec<String>,
    }

    #[serde(deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "PurgeDeleted"))]
    pub struct PurgeDeletedRequest {
        pub id: u64,
    }

    /// The deleted buckets of the whole cluster, and the size of the past versions that they hold.
    #[derive(Copy, Default, Eq)]
    #[cfg_attr(test, schemars(rename = "DeletedTotals"))]
    pub struct DeletedBucketTotals {
        pub buckets: u64,
        pub bytes: u64,
    }
}
