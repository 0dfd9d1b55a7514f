//! The columns of an inventory report, in S3's order. No I/O.

use cairn_gateway_core::{encryption, storage_class};
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::lock::{legal_hold_name, lock_mode_name};
use cairn_storage_api::meta::record::{VersionLabel, VersionLock, VersionRecord};
use cairn_storage_api::meta::replication::ReplicationStatus;
use http::HeaderMap;

use self::CellExtractor::{Flag, Number, Text, Time};

/// One row of a report: an object version or a delete marker.
pub struct InventoryRow {
    pub bucket: String,
    pub key: String,
    pub record: VersionRecord,
    pub is_latest: bool,
}

/// The type of a column, with the function that extracts the column's value from a row.
#[derive(Clone, Copy)]
pub enum CellExtractor {
    Text(fn(&InventoryRow) -> Option<String>),
    Flag(fn(&InventoryRow) -> Option<bool>),
    Number(fn(&InventoryRow) -> Option<u64>),
    /// A time, in milliseconds since the Unix epoch.
    Time(fn(&InventoryRow) -> Option<u64>),
}

pub struct InventoryColumn {
    /// The name used in configurations and in the CSV schema.
    pub name: &'static str,
    pub extractor: CellExtractor,
    /// Whether the value is missing from listings, so that each version must be queried separately.
    pub needs_labels: bool,
}

const fn listing_column(name: &'static str, extractor: CellExtractor) -> InventoryColumn {
    InventoryColumn { name, extractor, needs_labels: false }
}

const fn label_column(name: &'static str, extractor: CellExtractor) -> InventoryColumn {
    InventoryColumn { name, extractor, needs_labels: true }
}

static REQUIRED_COLUMNS: &[InventoryColumn] = &[
    listing_column("Bucket", Text(|row| Some(row.bucket.clone()))),
    listing_column("Key", Text(|row| Some(row.key.clone()))),
];

static VERSION_COLUMNS: &[InventoryColumn] = &[
    listing_column("VersionId", Text(|row| (!row.record.null).then(|| row.record.version.to_string()))),
    listing_column("IsLatest", Flag(|row| Some(row.is_latest))),
    listing_column("IsDeleteMarker", Flag(|row| Some(row.record.is_delete_marker()))),
];

#[rustfmt::skip]
static OPTIONAL_COLUMNS: &[InventoryColumn] = &[
    listing_column("Size", Number(|row| Some(row.object_record()?.size))),
    listing_column("LastModifiedDate", Time(|row| Some(row.record.modified_ms))),
    listing_column("ETag", Text(|row| Some(row.object_record()?.etag.to_string()))),
    listing_column("StorageClass", Text(|row| Some(storage_class::from_attributes(&row.object_record()?.attributes).into()))),
    listing_column("IsMultipartUploaded", Flag(|row| Some(row.object_record()?.etag.parts.is_some()))),
    label_column("ReplicationStatus", Text(|row| Some(ReplicationStatus::from_attributes(&row.record.attributes)?.header_value().into()))),
    label_column("EncryptionStatus", Text(|row| Some(row.encryption_statuses()?.encryption.into()))),
    label_column("ObjectLockRetainUntilDate", Time(|row| Some(row.object_lock().retention?.until_ms))),
    label_column("ObjectLockMode", Text(|row| Some(lock_mode_name(row.object_lock().retention?.mode).into()))),
    label_column("ObjectLockLegalHoldStatus", Text(|row| Some(legal_hold_name(row.object_lock().legal_hold?).into()))),
    // Cairn has no access tiers.
    listing_column("IntelligentTieringAccessTier", Text(|_| None)),
    label_column("BucketKeyStatus", Text(|row| Some(row.encryption_statuses()?.bucket_key.into()))),
    listing_column("ChecksumAlgorithm", Text(|row| Some(checksum::algorithm_name(row.record.checksum.as_ref()?.algorithm).into()))),
    listing_column("ObjectOwner", Text(|row| Some(row.record.owner.to_string()))),
];

/// Returns the columns of a report with the optional `fields`, including the version columns if `all_versions` is set.
///
/// # Errors
/// Returns the first unknown field.
pub fn select_columns<'a>(all_versions: bool, fields: &[&'a str]) -> Result<Vec<&'static InventoryColumn>, &'a str> {
    if let Some(unknown) = fields.iter().find(|field| OPTIONAL_COLUMNS.iter().all(|column| column.name != **field)) {
        return Err(unknown);
    }
    let optional = OPTIONAL_COLUMNS.iter().filter(|column| fields.contains(&column.name));
    Ok(REQUIRED_COLUMNS.iter().chain(VERSION_COLUMNS.iter().filter(|_| all_versions)).chain(optional).collect())
}

impl InventoryRow {
    fn object_record(&self) -> Option<&VersionRecord> {
        (!self.record.is_delete_marker()).then_some(&self.record)
    }

    fn object_lock(&self) -> VersionLock {
        VersionLock::decode_or_lock_forever(self.record.attributes.label(VersionLabel::Lock))
    }

    /// Returns `None` for a delete marker.
    fn encryption_statuses(&self) -> Option<EncryptionStatuses> {
        let attributes = &self.object_record()?.attributes;
        let mut headers = HeaderMap::new();
        encryption::insert_encryption_headers(&mut headers, attributes, &HeaderMap::new());
        let kind = match () {
            () if attributes.label(VersionLabel::Encryption).is_none() => "NOT-SSE",
            () if headers.contains_key(encryption::KMS_KEY_ID_HEADER) => "SSE-KMS",
            () if headers.contains_key(encryption::SSE_HEADER) => "SSE-S3",
            () => "SSE-C",
        };
        let bucket_key = if headers.contains_key(encryption::BUCKET_KEY_HEADER) { "ENABLED" } else { "DISABLED" };
        Some(EncryptionStatuses { encryption: kind, bucket_key })
    }
}

/// The values of the `EncryptionStatus` and `BucketKeyStatus` columns.
struct EncryptionStatuses {
    encryption: &'static str,
    bucket_key: &'static str,
}
