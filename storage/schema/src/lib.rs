//! The RocksDB layout of metadata: column families and key encoding. [`stored`] encodes the values.
//!
//! Every key begins with the Raft group's id and a generation, four big-endian bytes each. Generation 0 holds only the
//! pointer to the active generation; an installed snapshot becomes a new generation. An object key needs no escaping as
//! the last component. Elsewhere a zero byte becomes `00 ff` and the key ends in `00 01`, which preserves the order and
//! ensures that no key is a prefix of another.

mod annotations;
pub mod backup;
mod components;
pub mod error;
mod events;
pub mod history;
mod identities;
pub mod paging;
pub mod replication;
pub mod stored;
mod tables;
mod undelete;
mod usage;

use std::borrow::Cow;

use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_base::memory;
use cairn_storage_base::types::{BucketId, GroupId, ManifestId, OperationId, UnixMillis, UploadId, UserId, VersionId};
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, Options};

pub use components::{
    parse_bucket_id, parse_page_position, parse_referenced_hash, parse_referring_manifest, parse_setting_bucket,
    parse_setting_kind, parse_trailing_name,
};
pub use events::parse_event_target;
pub use identities::{PolicyHolderId, parse_user_id};

pub use tables::MetaTable;

/// The schema that this release writes, and the newest that it reads.
pub const SCHEMA_VERSION: u32 = 1;

/// The length of the prefix of every key, in bytes: the Raft group's id and the generation.
pub const KEY_PREFIX_LEN: usize = 8;

/// An encoded inline body of at least this many bytes is stored in a blob file, apart from its key.
pub const MIN_BLOB_LEN: u64 = 1 << 10;

/// The generation that a new group starts with.
pub const FIRST_GENERATION: u32 = 1;

/// A column family. Snapshots contain the discriminants: never reuse one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum MetaCf {
    /// Maps bucket and object key to the current version. Object listings scan only this family.
    Current = 0,
    /// Maps bucket, escaped object key and version id (bits flipped, so newest first) to a noncurrent version.
    Versions = 1,
    /// Maps an id to an inline body.
    Inline = 2,
    /// Maps a manifest id to its header, and the id with a page's first byte offset and entry index to that page.
    Manifests = 3,
    /// Has a key of chunk hash and manifest id for each chunk that a manifest references.
    References = 4,
    /// Maps an operation id (time of issue, random number) to the command's result, stored to serve retries.
    Operations = 5,
    /// All other records. A key is a `MetaTable` tag followed by that table's own key.
    General = 6,
}

impl MetaCf {
    pub const ALL: [MetaCf; 7] = [
        MetaCf::Current,
        MetaCf::Versions,
        MetaCf::Inline,
        MetaCf::Manifests,
        MetaCf::References,
        MetaCf::Operations,
        MetaCf::General,
    ];

    pub fn name(self) -> &'static str {
        match self {
            MetaCf::Current => "meta_current",
            MetaCf::Versions => "meta_versions",
            MetaCf::Inline => "meta_inline",
            MetaCf::Manifests => "meta_manifests",
            MetaCf::References => "meta_references",
            MetaCf::Operations => "meta_operations",
            MetaCf::General => "meta_general",
        }
    }

    pub fn from_tag(tag: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|cf| *cf as u8 == tag)
    }
}

/// The column families of the state machine and how to open them; `cache` is shared by all databases of the process.
/// Every database that holds a metadata group is opened with all of them.
pub fn column_families(cache: &Cache) -> Vec<(&'static str, Options)> {
    MetaCf::ALL.into_iter().map(|cf| (cf.name(), family_options(cf, cache))).collect()
}

fn family_options(cf: MetaCf, cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(16 << 10);
    table.set_format_version(5);
    table.set_bloom_filter(10.0, false);
    table.set_optimize_filters_for_memory(true);
    // Index and filters count against the cache: memory does not grow with the number of objects.
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // Once they outgrow the cache, a miss reads one partition of 4 KiB instead of a file's whole filter or index.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);

    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_write_buffer_size(memory::scale_memtable_size(match cf {
        MetaCf::Inline => 16 << 20,
        MetaCf::Versions => 2 << 20,
        _ => 8 << 20,
    }));
    options.set_max_write_buffer_number(3);
    // Most lookups during an apply miss: a new key, a new operation, a quota.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(if cf == MetaCf::Inline { 0.002 } else { 0.01 });
    // The filter can make an empty memtable allocate a whole block. With the default of 1 MiB, twenty idle disks would
    // use up the node's write buffers, and every write would cause a flush.
    options.set_arena_block_size(memory::scale_memtable_size(256 << 10));
    match cf {
        // Tombstones from bulk deletes must not slow down scans of their range.
        MetaCf::Current | MetaCf::Versions | MetaCf::General => {
            options.add_compact_on_deletion_collector_factory(4096, 2048, 0.5)
        }
        // Bodies are written once and read whole, so blob files spare them compaction. `DiskDb::reclaim_space` frees them.
        MetaCf::Inline => {
            options.set_enable_blob_files(true);
            options.set_min_blob_size(MIN_BLOB_LEN);
            options.set_blob_compression_type(DBCompressionType::None);
            options.set_blob_cache(cache);
        }
        _ => {}
    }
    options
}

/// A key and the column family that it is in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DbKey {
    pub cf: MetaCf,
    pub bytes: Vec<u8>,
}

/// The keys of one family from `from`, inclusive, to `to`, exclusive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    pub cf: MetaCf,
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

impl KeyRange {
    /// All keys that start with `prefix`.
    pub fn starting_with(cf: MetaCf, prefix: Vec<u8>) -> Self {
        let to = prefix_successor(&prefix);
        Self { cf, from: prefix, to }
    }

    /// The part of the range at and after `from`.
    pub fn starting_at(mut self, from: Vec<u8>) -> Self {
        if from > self.from {
            self.from = from;
        }
        self
    }
}

/// Returns the smallest byte string greater than all strings that start with `prefix`. An all-`ff` prefix has none, so
/// the longest possible key is returned instead.
pub fn prefix_successor(prefix: &[u8]) -> Vec<u8> {
    let mut out = prefix.to_vec();
    while let Some(last) = out.pop() {
        if last < 0xff {
            out.push(last + 1);
            return out;
        }
    }
    vec![0xff; 4096]
}

/// Where a page of a manifest starts: its first byte, and its first entry (parts may be empty, and share an offset).
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PagePosition {
    pub offset: u64,
    pub entry: u32,
}

/// Builds the database keys of one generation of a Raft group's state. Each installed snapshot starts a new one.
#[derive(Debug, Clone, Copy)]
pub struct KeyBuilder {
    prefix: [u8; KEY_PREFIX_LEN],
}

/// The database key whose value names the active generation of `group`.
pub fn generation_pointer_key(group: GroupId) -> DbKey {
    KeyBuilder::new(group, 0).table_key(MetaTable::Pointer, &[])
}

impl KeyBuilder {
    pub fn new(group: GroupId, generation: u32) -> Self {
        let mut prefix = [0; KEY_PREFIX_LEN];
        prefix[..4].copy_from_slice(&group.0.to_be_bytes());
        prefix[4..].copy_from_slice(&generation.to_be_bytes());
        Self { prefix }
    }

    fn prefixed_bytes(&self, parts: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::with_capacity(KEY_PREFIX_LEN + parts.iter().map(|part| part.len()).sum::<usize>());
        out.extend_from_slice(&self.prefix);
        for part in parts {
            out.extend_from_slice(part);
        }
        out
    }

    fn build_key(&self, cf: MetaCf, parts: &[&[u8]]) -> DbKey {
        DbKey { cf, bytes: self.prefixed_bytes(parts) }
    }

    fn table_key(&self, table: MetaTable, parts: &[&[u8]]) -> DbKey {
        let mut key = self.build_key(MetaCf::General, &[&[table as u8]]);
        for part in parts {
            key.bytes.extend_from_slice(part);
        }
        key
    }

    fn table_range(&self, table: MetaTable, parts: &[&[u8]]) -> KeyRange {
        KeyRange::starting_with(MetaCf::General, self.table_key(table, parts).bytes)
    }

    /// The range of all keys of this generation in one column family.
    pub fn whole_family_range(&self, cf: MetaCf) -> KeyRange {
        KeyRange::starting_with(cf, self.prefix.to_vec())
    }

    /// Returns the full key for `suffix`, a key as it appears in a snapshot.
    pub fn with_suffix(&self, cf: MetaCf, suffix: &[u8]) -> DbKey {
        self.build_key(cf, &[suffix])
    }

    pub fn group_state(&self) -> DbKey {
        self.table_key(MetaTable::State, &[])
    }

    pub fn applied_marker(&self) -> DbKey {
        self.table_key(MetaTable::Marker, &[])
    }

    pub fn bucket(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::Bucket, &[&bucket.0.to_be_bytes()])
    }

    pub fn bucket_to_purge_key(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::BucketToPurge, &[&bucket.0.to_be_bytes()])
    }

    pub fn buckets_to_purge(&self) -> KeyRange {
        self.table_range(MetaTable::BucketToPurge, &[])
    }

    pub fn setting(&self, bucket: BucketId, setting: BucketSetting) -> DbKey {
        self.table_key(MetaTable::Setting, &[&bucket.0.to_be_bytes(), &[setting.key_byte()]])
    }

    pub fn settings_of(&self, bucket: BucketId) -> KeyRange {
        self.table_range(MetaTable::Setting, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_settings(&self) -> KeyRange {
        self.table_range(MetaTable::Setting, &[])
    }

    pub fn current_version(&self, bucket: BucketId, key: &[u8]) -> DbKey {
        self.build_key(MetaCf::Current, &[&bucket.0.to_be_bytes(), key])
    }

    /// The key range of a bucket's current versions whose object keys start with `prefix`.
    pub fn current_with_prefix(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        KeyRange::starting_with(MetaCf::Current, self.current_version(bucket, prefix).bytes)
    }

    /// The database key of a noncurrent version or a delete marker.
    pub fn noncurrent_version(&self, bucket: BucketId, key: &[u8], version: VersionId) -> DbKey {
        let index = (!version.log_index).to_be_bytes();
        let position = (!version.position).to_be_bytes();
        self.build_key(MetaCf::Versions, &[&bucket.0.to_be_bytes(), &escape_key(key), &KEY_END, &index, &position])
    }

    /// The key range of a bucket's noncurrent versions and delete markers whose object keys start with `prefix`.
    pub fn noncurrent_with_prefix(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        KeyRange::starting_with(MetaCf::Versions, self.prefixed_bytes(&[&bucket.0.to_be_bytes(), &escape_key(prefix)]))
    }

    /// The key range of the noncurrent versions and delete markers of one object key, newest first.
    pub fn noncurrent_for_key(&self, bucket: BucketId, key: &[u8]) -> KeyRange {
        KeyRange::starting_with(
            MetaCf::Versions,
            self.prefixed_bytes(&[&bucket.0.to_be_bytes(), &escape_key(key), &KEY_END]),
        )
    }

    /// The database key that holds the id of an object's null version, if that is noncurrent or a delete marker.
    pub fn null_version_id_key(&self, bucket: BucketId, key: &[u8]) -> DbKey {
        self.table_key(MetaTable::NullVersion, &[&bucket.0.to_be_bytes(), key])
    }

    pub fn inline_body(&self, id: ManifestId) -> DbKey {
        self.build_key(MetaCf::Inline, &[&id.0])
    }

    pub fn manifest_header_key(&self, id: ManifestId) -> DbKey {
        self.build_key(MetaCf::Manifests, &[&id.0])
    }

    pub fn manifest_page(&self, id: ManifestId, position: PagePosition) -> DbKey {
        self.build_key(MetaCf::Manifests, &[&id.0, &position.offset.to_be_bytes(), &position.entry.to_be_bytes()])
    }

    /// The key range of the pages of a manifest, without its header.
    pub fn manifest_pages(&self, id: ManifestId) -> KeyRange {
        let range = KeyRange::starting_with(MetaCf::Manifests, self.prefixed_bytes(&[&id.0]));
        range.starting_at(self.manifest_page(id, PagePosition { offset: 0, entry: 0 }).bytes)
    }

    pub fn chunk_reference(&self, hash: &[u8; 32], manifest: ManifestId) -> DbKey {
        self.build_key(MetaCf::References, &[hash, &manifest.0])
    }

    pub fn references_to(&self, hash: &[u8; 32]) -> KeyRange {
        KeyRange::starting_with(MetaCf::References, self.prefixed_bytes(&[hash]))
    }

    pub fn operation_result(&self, id: OperationId) -> DbKey {
        self.build_key(MetaCf::Operations, &[&id.issued_ms.to_be_bytes(), &id.random.to_be_bytes()])
    }

    /// The key range of the results, stored to serve retries, of operations issued in `from..to`.
    pub fn operation_results(&self, from: UnixMillis, to: UnixMillis) -> KeyRange {
        let key_at = |time: UnixMillis| self.prefixed_bytes(&[&time.to_be_bytes()]);
        KeyRange { cf: MetaCf::Operations, from: key_at(from), to: key_at(to) }
    }

    /// The database key that holds an upload's initiation time, which is needed to build the key of its record.
    pub fn upload_initiation_time_key(&self, bucket: BucketId, key: &[u8], upload: UploadId) -> DbKey {
        self.table_key(MetaTable::UploadHandle, &[&bucket.0.to_be_bytes(), &escape_key(key), &KEY_END, &upload.0])
    }

    /// The database key of an upload's record. These keys sort in listing order.
    pub fn upload_record_key(&self, bucket: BucketId, key: &[u8], initiated: UnixMillis, upload: UploadId) -> DbKey {
        let bucket = bucket.0.to_be_bytes();
        self.table_key(MetaTable::Upload, &[&bucket, &escape_key(key), &KEY_END, &initiated.to_be_bytes(), &upload.0])
    }

    /// The key range of a bucket's uploads whose object keys start with `prefix`.
    pub fn uploads_with_prefix(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        self.table_range(MetaTable::Upload, &[&bucket.0.to_be_bytes(), &escape_key(prefix)])
    }

    /// The database key that holds the number of open uploads in a bucket.
    pub fn upload_count(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::UploadCount, &[&bucket.0.to_be_bytes()])
    }

    /// The database key that holds the user against whom an open upload counts.
    pub fn upload_user_key(&self, upload: UploadId) -> DbKey {
        self.table_key(MetaTable::UploadUser, &[&upload.0])
    }

    pub fn user_upload_count_key(&self, user: UserId) -> DbKey {
        self.table_key(MetaTable::UserUploadCount, &[&user.0])
    }

    /// The key range of the open uploads of one object key.
    pub fn uploads_for_key(&self, bucket: BucketId, key: &[u8]) -> KeyRange {
        self.table_range(MetaTable::Upload, &[&bucket.0.to_be_bytes(), &escape_key(key), &KEY_END])
    }

    pub fn part(&self, upload: UploadId, number: u16) -> DbKey {
        self.table_key(MetaTable::Part, &[&upload.0, &number.to_be_bytes()])
    }

    /// The key range of an upload's parts with numbers above `after`.
    pub fn parts_after(&self, upload: UploadId, after: u16) -> KeyRange {
        let range = self.table_range(MetaTable::Part, &[&upload.0]);
        let to = range.to.clone();
        range.starting_at(after.checked_add(1).map_or(to, |number| self.part(upload, number).bytes))
    }

    pub fn completed_upload(&self, bucket: BucketId, key: &[u8], upload: UploadId) -> DbKey {
        self.table_key(MetaTable::Completed, &[&bucket.0.to_be_bytes(), &escape_key(key), &KEY_END, &upload.0])
    }

    pub fn completed_uploads_in(&self, bucket: BucketId) -> KeyRange {
        self.table_range(MetaTable::Completed, &[&bucket.0.to_be_bytes()])
    }

    /// Indexes completed uploads by time, for expiry. The value is the record's key.
    pub fn completed_order(&self, time: UnixMillis, upload: UploadId) -> DbKey {
        self.table_key(MetaTable::CompletedOrder, &[&time.to_be_bytes(), &upload.0])
    }

    pub fn completed_between(&self, from: UnixMillis, to: UnixMillis) -> KeyRange {
        self.time_range(MetaTable::CompletedOrder, from, to)
    }

    pub fn garbage_entry(&self, since_ms: UnixMillis, manifest: ManifestId) -> DbKey {
        self.table_key(MetaTable::Garbage, &[&since_ms.to_be_bytes(), &manifest.0])
    }

    pub fn garbage_between(&self, from: UnixMillis, to: UnixMillis) -> KeyRange {
        self.time_range(MetaTable::Garbage, from, to)
    }

    pub fn garbage_rounds(&self) -> DbKey {
        self.table_key(MetaTable::Rounds, &[])
    }

    pub fn read_hold_key(&self, manifest: ManifestId) -> DbKey {
        self.table_key(MetaTable::ReadHold, &[&manifest.0])
    }

    pub fn repair_entry_key(&self, hash: &[u8; 32]) -> DbKey {
        self.table_key(MetaTable::Repair, &[hash])
    }

    pub fn repair_order_key(&self, queued: UnixMillis, hash: &[u8; 32]) -> DbKey {
        self.table_key(MetaTable::RepairOrder, &[&queued.to_be_bytes(), hash])
    }

    pub fn pending_write(&self, generation: u64, manifest: ManifestId) -> DbKey {
        self.table_key(MetaTable::PendingWrite, &[&generation.to_be_bytes(), &manifest.0])
    }

    pub fn pending_writes(&self, generation: u64) -> KeyRange {
        self.table_range(MetaTable::PendingWrite, &[&generation.to_be_bytes()])
    }

    pub fn pending_counts(&self) -> DbKey {
        self.table_key(MetaTable::PendingCounts, &[])
    }

    pub fn repair_queue(&self) -> KeyRange {
        self.table_range(MetaTable::RepairOrder, &[])
    }

    fn time_range(&self, table: MetaTable, from: UnixMillis, to: UnixMillis) -> KeyRange {
        let key_at = |time: UnixMillis| self.table_key(table, &[&time.to_be_bytes()]).bytes;
        KeyRange { cf: MetaCf::General, from: key_at(from), to: key_at(to) }
    }

    pub fn cluster_level(&self) -> DbKey {
        self.table_key(MetaTable::Level, &[])
    }

    pub fn cluster_map(&self) -> DbKey {
        self.table_key(MetaTable::Map, &[])
    }

    pub fn user(&self, id: UserId) -> DbKey {
        self.table_key(MetaTable::User, &[&id.0])
    }

    pub fn user_by_name_key(&self, name: &str) -> DbKey {
        self.table_key(MetaTable::UserByName, &[name.as_bytes()])
    }

    pub fn users_by_name(&self) -> KeyRange {
        self.table_range(MetaTable::UserByName, &[])
    }

    pub fn user_by_access_key_db_key(&self, access_key: &str) -> DbKey {
        self.table_key(MetaTable::UserByAccessKey, &[access_key.as_bytes()])
    }

    pub fn root_user(&self) -> DbKey {
        self.table_key(MetaTable::RootUser, &[])
    }

    /// The database key that holds the epoch of the last change to any user. Absent until the first change.
    pub fn user_epoch(&self) -> DbKey {
        self.table_key(MetaTable::UserEpoch, &[])
    }

    pub fn directory_entry(&self, name: &str) -> DbKey {
        self.table_key(MetaTable::Directory, &[name.as_bytes()])
    }

    pub fn directory_with_prefix(&self, prefix: &str) -> KeyRange {
        self.table_range(MetaTable::Directory, &[prefix.as_bytes()])
    }

    pub fn directory_by_owner_key(&self, owner: UserId, name: &str) -> DbKey {
        self.table_key(MetaTable::DirectoryByOwner, &[&owner.0, name.as_bytes()])
    }

    pub fn owner_directory(&self, owner: UserId, prefix: &str) -> KeyRange {
        self.table_range(MetaTable::DirectoryByOwner, &[&owner.0, prefix.as_bytes()])
    }

    pub fn directory_unfinished(&self, name: &str) -> DbKey {
        self.table_key(MetaTable::DirectoryUnfinished, &[name.as_bytes()])
    }

    pub fn all_directory_unfinished(&self) -> KeyRange {
        self.table_range(MetaTable::DirectoryUnfinished, &[])
    }
}

/// Terminates an escaped key. Sorts before any continuation of a longer key.
const KEY_END: [u8; 2] = [0x00, 0x01];

/// Escapes the zero bytes in `key`. Adds no terminator, so the result is still a prefix of longer keys.
pub fn escape_key(key: &[u8]) -> Cow<'_, [u8]> {
    if !key.contains(&0) {
        return Cow::Borrowed(key);
    }
    let mut out = Vec::with_capacity(key.len() + 8);
    for &byte in key {
        out.push(byte);
        if byte == 0 {
            out.push(0xff);
        }
    }
    Cow::Owned(out)
}

/// Returns the unescaped key at the start of `bytes`, or `None` if it has no terminator.
fn unescape_key(bytes: &[u8]) -> Option<Cow<'_, [u8]>> {
    let zero = bytes.iter().position(|byte| *byte == 0)?;
    if bytes.get(zero + 1) == Some(&KEY_END[1]) {
        return Some(Cow::Borrowed(&bytes[..zero]));
    }
    let mut out = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    loop {
        match rest {
            [0x00, 0xff, tail @ ..] => {
                out.push(0);
                rest = tail;
            }
            [0x00, ..] => return rest.starts_with(&KEY_END).then_some(Cow::Owned(out)),
            [byte, tail @ ..] => {
                out.push(*byte);
                rest = tail;
            }
            [] => return None,
        }
    }
}

/// Extracts the object key from a database key of [`MetaCf::Current`].
pub fn parse_current_key(raw: &[u8]) -> Option<Cow<'_, [u8]>> {
    raw.get(KEY_PREFIX_LEN + 8..).map(Cow::Borrowed)
}

/// Extracts the object key from a database key of [`MetaCf::Versions`].
pub fn parse_noncurrent_key(raw: &[u8]) -> Option<Cow<'_, [u8]>> {
    unescape_key(raw.get(KEY_PREFIX_LEN + 8..)?)
}

/// Extracts the object key from a database key of the `Upload` table.
pub fn parse_upload_key(raw: &[u8]) -> Option<Cow<'_, [u8]>> {
    unescape_key(raw.get(KEY_PREFIX_LEN + 1 + 8..)?)
}

/// Extracts the time and the `N`-byte id from a database key of a table that is ordered by time.
pub fn parse_time_and_id<const N: usize>(raw: &[u8]) -> Option<(UnixMillis, [u8; N])> {
    let (time, id) = raw.get(KEY_PREFIX_LEN + 1..)?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*time), id.try_into().ok()?))
}

#[cfg(test)]
#[path = "schema_test.rs"]
mod tests;
