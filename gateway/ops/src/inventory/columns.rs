//! The columns of an inventory report, in S3's order. No I/O.

use cairn_gateway_core::{encryption, storage_class};
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::lock::{hold_name, mode_name};
use cairn_storage_api::meta::record::{Label, Lock, VersionRecord};
use cairn_storage_api::meta::replication::Status;
use http::HeaderMap;

use self::Cell::{Flag, Number, Text, Time};

/// One row of a report: an object version or a delete marker.
pub struct Row {
    pub bucket: String,
    pub key: String,
    pub record: VersionRecord,
    pub is_latest: bool,
}

/// The type of a column, with the function that extracts the column's value from a row.
#[derive(Clone, Copy)]
pub enum Cell {
    Text(fn(&Row) -> Option<String>),
    Flag(fn(&Row) -> Option<bool>),
    Number(fn(&Row) -> Option<u64>),
    /// A time, in milliseconds since the Unix epoch.
    Time(fn(&Row) -> Option<u64>),
}

pub struct Column {
    /// The name used in configurations and in the CSV schema.
    pub name: &'static str,
    pub cell: Cell,
    /// Whether the value is missing from listings, so that each version must be queried separately.
    pub needs_labels: bool,
}

const fn listed(name: &'static str, cell: Cell) -> Column {
    Column { name, cell, needs_labels: false }
}

const fn labelled(name: &'static str, cell: Cell) -> Column {
    Column { name, cell, needs_labels: true }
}

static ALWAYS: &[Column] =
    &[listed("Bucket", Text(|row| Some(row.bucket.clone()))), listed("Key", Text(|row| Some(row.key.clone())))];

static OF_VERSIONS: &[Column] = &[
    listed("VersionId", Text(|row| (!row.record.null).then(|| row.record.version.to_string()))),
    listed("IsLatest", Flag(|row| Some(row.is_latest))),
    listed("IsDeleteMarker", Flag(|row| Some(row.record.is_delete_marker()))),
];

#[rustfmt::skip]
static OPTIONAL: &[Column] = &[
    listed("Size", Number(|row| Some(row.object()?.size))),
    listed("LastModifiedDate", Time(|row| Some(row.record.modified_ms))),
    listed("ETag", Text(|row| Some(row.object()?.etag.to_string()))),
    listed("StorageClass", Text(|row| Some(storage_class::name(&row.object()?.attributes).into()))),
    listed("IsMultipartUploaded", Flag(|row| Some(row.object()?.etag.parts.is_some()))),
    labelled("ReplicationStatus", Text(|row| Some(Status::of(&row.record.attributes)?.name().into()))),
    labelled("EncryptionStatus", Text(|row| Some(row.encryption()?.0.into()))),
    labelled("ObjectLockRetainUntilDate", Time(|row| Some(row.lock().retention?.until_ms))),
    labelled("ObjectLockMode", Text(|row| Some(mode_name(row.lock().retention?.mode).into()))),
    labelled("ObjectLockLegalHoldStatus", Text(|row| Some(hold_name(row.lock().legal_hold?).into()))),
    // Cairn has no access tiers.
    listed("IntelligentTieringAccessTier", Text(|_| None)),
    labelled("BucketKeyStatus", Text(|row| Some(row.encryption()?.1.into()))),
    listed("ChecksumAlgorithm", Text(|row| Some(checksum::name(row.record.checksum.as_ref()?.algorithm).into()))),
    listed("ObjectOwner", Text(|row| Some(row.record.owner.to_string()))),
];

/// Returns the columns of a report with the optional `fields`, including the version columns if `all_versions` is set.
///
/// # Errors
/// Returns the first unknown field.
pub fn chosen<'a>(all_versions: bool, fields: &[&'a str]) -> Result<Vec<&'static Column>, &'a str> {
    if let Some(unknown) = fields.iter().find(|field| OPTIONAL.iter().all(|column| column.name != **field)) {
        return Err(unknown);
    }
    let optional = OPTIONAL.iter().filter(|column| fields.contains(&column.name));
    Ok(ALWAYS.iter().chain(OF_VERSIONS.iter().filter(|_| all_versions)).chain(optional).collect())
}

impl Row {
    fn object(&self) -> Option<&VersionRecord> {
        (!self.record.is_delete_marker()).then_some(&self.record)
    }

    fn lock(&self) -> Lock {
        Lock::decode(self.record.attributes.label(Label::Lock))
    }

    /// Returns the values of the `EncryptionStatus` and `BucketKeyStatus` columns; `None` for a delete marker.
    fn encryption(&self) -> Option<(&'static str, &'static str)> {
        let (attributes, mut headers) = (&self.object()?.attributes, HeaderMap::new());
        encryption::insert(&mut headers, attributes, &HeaderMap::new());
        let kind = match () {
            () if attributes.label(Label::Encryption).is_none() => "NOT-SSE",
            () if headers.contains_key(encryption::KEY_ID) => "SSE-KMS",
            () if headers.contains_key(encryption::SSE) => "SSE-S3",
            () => "SSE-C",
        };
        Some((kind, if headers.contains_key(encryption::BUCKET_KEY) { "ENABLED" } else { "DISABLED" }))
    }
}
