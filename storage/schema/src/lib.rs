//! The RocksDB layout of metadata: column families and key encoding. `cairn-storage-meta` encodes the values.
//!
//! Every key begins with the Raft group's id and a generation, four big-endian bytes each. Generation 0 holds only the
//! pointer to the active generation; an installed snapshot becomes a new generation. An object key needs no escaping as
//! the last component. Elsewhere a zero byte becomes `00 ff` and the key ends in `00 01`, which preserves the order and
//! ensures that no key is a prefix of another.

mod annotations;
pub mod backup;
mod components;
mod events;
pub mod history;
mod identities;
pub mod replication;
mod tables;
mod undelete;
mod usage;

use std::borrow::Cow;

use cairn_storage_api::meta::record::Setting;
use cairn_storage_base::memory;
use cairn_storage_base::types::{BucketId, GroupId, ManifestId, OperationId, UnixMillis, UploadId, UserId, VersionId};
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, Options};

pub use components::{
    bucket_in_setting_key, name_after, page_place, referenced_hash, referring_manifest, sealed_id, setting_in,
};
pub use events::target_of;
pub use identities::{HolderId, user_in};

pub use tables::Table;

/// The schema that this release writes, and the newest that it reads.
pub const SCHEMA: u32 = 1;

/// The length of the prefix of every key, in bytes: the Raft group's id and the generation.
pub const PREFIX_LEN: usize = 8;

/// The generation that a new group starts with.
pub const FIRST_GENERATION: u32 = 1;

/// A column family. Snapshots contain the discriminants: never reuse one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Cf {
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
    /// Maps an operation id (time of issue, random number) to the command's result, stored to answer retries.
    Operations = 5,
    /// All other records. A key is a `Table` tag followed by that table's own key.
    General = 6,
}

impl Cf {
    pub const ALL: [Cf; 7] =
        [Cf::Current, Cf::Versions, Cf::Inline, Cf::Manifests, Cf::References, Cf::Operations, Cf::General];

    pub fn name(self) -> &'static str {
        match self {
            Cf::Current => "meta_current",
            Cf::Versions => "meta_versions",
            Cf::Inline => "meta_inline",
            Cf::Manifests => "meta_manifests",
            Cf::References => "meta_references",
            Cf::Operations => "meta_operations",
            Cf::General => "meta_general",
        }
    }

    pub fn from_tag(tag: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|cf| *cf as u8 == tag)
    }
}

/// The column families of the state machine and how to open them; `cache` is shared by all databases of the process.
/// Every database that holds a metadata group is opened with all of them.
pub fn column_families(cache: &Cache) -> Vec<(&'static str, Options)> {
    Cf::ALL.into_iter().map(|cf| (cf.name(), options(cf, cache))).collect()
}

fn options(cf: Cf, cache: &Cache) -> Options {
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
    options.set_write_buffer_size(memory::write_buffer(match cf {
        Cf::Inline => 16 << 20,
        Cf::Versions => 2 << 20,
        _ => 8 << 20,
    }));
    options.set_max_write_buffer_number(3);
    // Most lookups during an apply miss: a new key, a new operation, a quota.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(if cf == Cf::Inline { 0.002 } else { 0.01 });
    // The filter can make an empty memtable allocate a whole block. With the default of 1 MiB, twenty idle disks would
    // use up the node's write buffers, and every write would cause a flush.
    options.set_arena_block_size(memory::write_buffer(256 << 10));
    match cf {
        // Tombstones from bulk deletes must not slow down scans of their range.
        Cf::Current | Cf::Versions | Cf::General => options.add_compact_on_deletion_collector_factory(4096, 2048, 0.5),
        // Bodies are written once and read whole, so blob files spare them compaction. `DiskDb::reclaim` frees them.
        Cf::Inline => {
            options.set_enable_blob_files(true);
            options.set_min_blob_size(1 << 10);
            options.set_blob_compression_type(DBCompressionType::None);
            options.set_blob_cache(cache);
        }
        _ => {}
    }
    options
}

/// A key and the column family that it is in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub cf: Cf,
    pub bytes: Vec<u8>,
}

/// The keys of one family from `from`, inclusive, to `to`, exclusive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    pub cf: Cf,
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

impl KeyRange {
    /// All keys that start with `prefix`.
    pub fn starting_with(cf: Cf, prefix: Vec<u8>) -> Self {
        let to = successor(&prefix);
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
pub fn successor(prefix: &[u8]) -> Vec<u8> {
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
pub struct PagePlace {
    pub offset: u64,
    pub entry: u32,
}

/// Builds the database keys of one generation of a Raft group's state. Each installed snapshot starts a new one.
#[derive(Debug, Clone, Copy)]
pub struct Keys {
    prefix: [u8; PREFIX_LEN],
}

/// The database key whose value names the active generation of `group`.
pub fn pointer(group: GroupId) -> Key {
    Keys::new(group, 0).general(Table::Pointer, &[])
}

impl Keys {
    pub fn new(group: GroupId, generation: u32) -> Self {
        let mut prefix = [0; PREFIX_LEN];
        prefix[..4].copy_from_slice(&group.0.to_be_bytes());
        prefix[4..].copy_from_slice(&generation.to_be_bytes());
        Self { prefix }
    }

    fn bytes(&self, parts: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::with_capacity(PREFIX_LEN + parts.iter().map(|part| part.len()).sum::<usize>());
        out.extend_from_slice(&self.prefix);
        for part in parts {
            out.extend_from_slice(part);
        }
        out
    }

    fn key(&self, cf: Cf, parts: &[&[u8]]) -> Key {
        Key { cf, bytes: self.bytes(parts) }
    }

    fn general(&self, table: Table, parts: &[&[u8]]) -> Key {
        let mut key = self.key(Cf::General, &[&[table as u8]]);
        for part in parts {
            key.bytes.extend_from_slice(part);
        }
        key
    }

    fn table(&self, table: Table, parts: &[&[u8]]) -> KeyRange {
        KeyRange::starting_with(Cf::General, self.general(table, parts).bytes)
    }

    /// The range of all keys of this generation in one column family.
    pub fn all(&self, cf: Cf) -> KeyRange {
        KeyRange::starting_with(cf, self.prefix.to_vec())
    }

    /// Returns the full key for `suffix`, a key as it appears in a snapshot.
    pub fn with_suffix(&self, cf: Cf, suffix: &[u8]) -> Key {
        self.key(cf, &[suffix])
    }

    pub fn state(&self) -> Key {
        self.general(Table::State, &[])
    }

    pub fn marker(&self) -> Key {
        self.general(Table::Marker, &[])
    }

    pub fn bucket(&self, bucket: BucketId) -> Key {
        self.general(Table::Bucket, &[&bucket.0.to_be_bytes()])
    }

    pub fn sealed_bucket(&self, bucket: BucketId) -> Key {
        self.general(Table::SealedBucket, &[&bucket.0.to_be_bytes()])
    }

    pub fn sealed_buckets(&self) -> KeyRange {
        self.table(Table::SealedBucket, &[])
    }

    pub fn setting(&self, bucket: BucketId, setting: Setting) -> Key {
        self.general(Table::Setting, &[&bucket.0.to_be_bytes(), &[setting.tag()]])
    }

    pub fn settings_of(&self, bucket: BucketId) -> KeyRange {
        self.table(Table::Setting, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_settings(&self) -> KeyRange {
        self.table(Table::Setting, &[])
    }

    pub fn current(&self, bucket: BucketId, key: &[u8]) -> Key {
        self.key(Cf::Current, &[&bucket.0.to_be_bytes(), key])
    }

    /// The key range of a bucket's current versions whose object keys start with `prefix`.
    pub fn current_of(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        KeyRange::starting_with(Cf::Current, self.current(bucket, prefix).bytes)
    }

    /// The database key of a noncurrent version or a delete marker.
    pub fn version(&self, bucket: BucketId, key: &[u8], version: VersionId) -> Key {
        let (index, position) = ((!version.log_index).to_be_bytes(), (!version.position).to_be_bytes());
        self.key(Cf::Versions, &[&bucket.0.to_be_bytes(), &escaped(key), &KEY_END, &index, &position])
    }

    /// The key range of a bucket's noncurrent versions and delete markers whose object keys start with `prefix`.
    pub fn versions_of(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        KeyRange::starting_with(Cf::Versions, self.bytes(&[&bucket.0.to_be_bytes(), &escaped(prefix)]))
    }

    /// The key range of the noncurrent versions and delete markers of one object key, newest first.
    pub fn versions_to(&self, bucket: BucketId, key: &[u8]) -> KeyRange {
        KeyRange::starting_with(Cf::Versions, self.bytes(&[&bucket.0.to_be_bytes(), &escaped(key), &KEY_END]))
    }

    /// The database key that holds the id of an object's null version, if that is noncurrent or a delete marker.
    pub fn null_version(&self, bucket: BucketId, key: &[u8]) -> Key {
        self.general(Table::NullVersion, &[&bucket.0.to_be_bytes(), key])
    }

    pub fn inline(&self, id: ManifestId) -> Key {
        self.key(Cf::Inline, &[&id.0])
    }

    pub fn manifest(&self, id: ManifestId) -> Key {
        self.key(Cf::Manifests, &[&id.0])
    }

    pub fn page(&self, id: ManifestId, place: PagePlace) -> Key {
        self.key(Cf::Manifests, &[&id.0, &place.offset.to_be_bytes(), &place.entry.to_be_bytes()])
    }

    /// The key range of the pages of a manifest, without its header.
    pub fn pages(&self, id: ManifestId) -> KeyRange {
        let range = KeyRange::starting_with(Cf::Manifests, self.bytes(&[&id.0]));
        range.starting_at(self.page(id, PagePlace { offset: 0, entry: 0 }).bytes)
    }

    pub fn reference(&self, hash: &[u8; 32], manifest: ManifestId) -> Key {
        self.key(Cf::References, &[hash, &manifest.0])
    }

    pub fn references_to(&self, hash: &[u8; 32]) -> KeyRange {
        KeyRange::starting_with(Cf::References, self.bytes(&[hash]))
    }

    pub fn operation(&self, id: OperationId) -> Key {
        self.key(Cf::Operations, &[&id.issued_ms.to_be_bytes(), &id.random.to_be_bytes()])
    }

    /// The key range of the results, stored to answer retries, of operations issued in `from..to`.
    pub fn operations(&self, from: UnixMillis, to: UnixMillis) -> KeyRange {
        let at = |time: UnixMillis| self.bytes(&[&time.to_be_bytes()]);
        KeyRange { cf: Cf::Operations, from: at(from), to: at(to) }
    }

    /// The database key that holds an upload's initiation time, which is needed to build the key of its record.
    pub fn upload_handle(&self, bucket: BucketId, key: &[u8], upload: UploadId) -> Key {
        self.general(Table::UploadHandle, &[&bucket.0.to_be_bytes(), &escaped(key), &KEY_END, &upload.0])
    }

    /// The database key of an upload's record. These keys sort in listing order.
    pub fn upload(&self, bucket: BucketId, key: &[u8], initiated: UnixMillis, upload: UploadId) -> Key {
        let bucket = bucket.0.to_be_bytes();
        self.general(Table::Upload, &[&bucket, &escaped(key), &KEY_END, &initiated.to_be_bytes(), &upload.0])
    }

    /// The key range of a bucket's uploads whose object keys start with `prefix`.
    pub fn uploads_of(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        self.table(Table::Upload, &[&bucket.0.to_be_bytes(), &escaped(prefix)])
    }

    /// The database key that holds the number of open uploads in a bucket.
    pub fn upload_count(&self, bucket: BucketId) -> Key {
        self.general(Table::UploadCount, &[&bucket.0.to_be_bytes()])
    }

    /// The database key that holds the user against whom an open upload counts.
    pub fn upload_user(&self, upload: UploadId) -> Key {
        self.general(Table::UploadUser, &[&upload.0])
    }

    pub fn user_upload_count(&self, user: UserId) -> Key {
        self.general(Table::UserUploadCount, &[&user.0])
    }

    /// The key range of the open uploads of one object key.
    pub fn uploads_to(&self, bucket: BucketId, key: &[u8]) -> KeyRange {
        self.table(Table::Upload, &[&bucket.0.to_be_bytes(), &escaped(key), &KEY_END])
    }

    pub fn part(&self, upload: UploadId, number: u16) -> Key {
        self.general(Table::Part, &[&upload.0, &number.to_be_bytes()])
    }

    /// The key range of an upload's parts with numbers above `after`.
    pub fn parts_of(&self, upload: UploadId, after: u16) -> KeyRange {
        let range = self.table(Table::Part, &[&upload.0]);
        let to = range.to.clone();
        range.starting_at(after.checked_add(1).map_or(to, |number| self.part(upload, number).bytes))
    }

    pub fn completed(&self, bucket: BucketId, key: &[u8], upload: UploadId) -> Key {
        self.general(Table::Completed, &[&bucket.0.to_be_bytes(), &escaped(key), &KEY_END, &upload.0])
    }

    pub fn completed_of(&self, bucket: BucketId) -> KeyRange {
        self.table(Table::Completed, &[&bucket.0.to_be_bytes()])
    }

    /// Indexes completed uploads by time, for expiry. The value is the record's key.
    pub fn completed_order(&self, time: UnixMillis, upload: UploadId) -> Key {
        self.general(Table::CompletedOrder, &[&time.to_be_bytes(), &upload.0])
    }

    pub fn completed_before(&self, from: UnixMillis, to: UnixMillis) -> KeyRange {
        self.times(Table::CompletedOrder, from, to)
    }

    pub fn garbage(&self, since: UnixMillis, manifest: ManifestId) -> Key {
        self.general(Table::Garbage, &[&since.to_be_bytes(), &manifest.0])
    }

    pub fn garbage_before(&self, from: UnixMillis, to: UnixMillis) -> KeyRange {
        self.times(Table::Garbage, from, to)
    }

    pub fn rounds(&self) -> Key {
        self.general(Table::Rounds, &[])
    }

    pub fn read_hold(&self, manifest: ManifestId) -> Key {
        self.general(Table::ReadHold, &[&manifest.0])
    }

    pub fn repair(&self, hash: &[u8; 32]) -> Key {
        self.general(Table::Repair, &[hash])
    }

    pub fn repair_order(&self, queued: UnixMillis, hash: &[u8; 32]) -> Key {
        self.general(Table::RepairOrder, &[&queued.to_be_bytes(), hash])
    }

    pub fn pending_write(&self, generation: u64, manifest: ManifestId) -> Key {
        self.general(Table::PendingWrite, &[&generation.to_be_bytes(), &manifest.0])
    }

    pub fn pending_writes(&self, generation: u64) -> KeyRange {
        self.table(Table::PendingWrite, &[&generation.to_be_bytes()])
    }

    pub fn pending_counts(&self) -> Key {
        self.general(Table::PendingCounts, &[])
    }

    pub fn repairs(&self) -> KeyRange {
        self.table(Table::RepairOrder, &[])
    }

    fn times(&self, table: Table, from: UnixMillis, to: UnixMillis) -> KeyRange {
        let at = |time: UnixMillis| self.general(table, &[&time.to_be_bytes()]).bytes;
        KeyRange { cf: Cf::General, from: at(from), to: at(to) }
    }

    pub fn level(&self) -> Key {
        self.general(Table::Level, &[])
    }

    pub fn map(&self) -> Key {
        self.general(Table::Map, &[])
    }

    pub fn user(&self, id: UserId) -> Key {
        self.general(Table::User, &[&id.0])
    }

    pub fn user_by_name(&self, name: &str) -> Key {
        self.general(Table::UserByName, &[name.as_bytes()])
    }

    pub fn users_by_name(&self) -> KeyRange {
        self.table(Table::UserByName, &[])
    }

    pub fn user_by_access_key(&self, access_key: &str) -> Key {
        self.general(Table::UserByAccessKey, &[access_key.as_bytes()])
    }

    pub fn root_user(&self) -> Key {
        self.general(Table::RootUser, &[])
    }

    /// The database key that holds the epoch of the last change to any user. Absent until the first change.
    pub fn user_epoch(&self) -> Key {
        self.general(Table::UserEpoch, &[])
    }

    pub fn directory(&self, name: &str) -> Key {
        self.general(Table::Directory, &[name.as_bytes()])
    }

    pub fn directory_from(&self, prefix: &str) -> KeyRange {
        self.table(Table::Directory, &[prefix.as_bytes()])
    }

    pub fn directory_by_owner(&self, owner: UserId, name: &str) -> Key {
        self.general(Table::DirectoryByOwner, &[&owner.0, name.as_bytes()])
    }

    pub fn directory_of(&self, owner: UserId, prefix: &str) -> KeyRange {
        self.table(Table::DirectoryByOwner, &[&owner.0, prefix.as_bytes()])
    }

    pub fn directory_unfinished(&self, name: &str) -> Key {
        self.general(Table::DirectoryUnfinished, &[name.as_bytes()])
    }

    pub fn all_directory_unfinished(&self) -> KeyRange {
        self.table(Table::DirectoryUnfinished, &[])
    }
}

/// Terminates an escaped key. Sorts before any continuation of a longer key.
const KEY_END: [u8; 2] = [0x00, 0x01];

/// Escapes the zero bytes in `key`. Adds no terminator, so the result is still a prefix of longer keys.
pub fn escaped(key: &[u8]) -> Cow<'_, [u8]> {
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
fn unescaped(bytes: &[u8]) -> Option<Cow<'_, [u8]>> {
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

/// Extracts the object key from a database key of [`Cf::Current`].
pub fn current_key(raw: &[u8]) -> Option<Cow<'_, [u8]>> {
    raw.get(PREFIX_LEN + 8..).map(Cow::Borrowed)
}

/// Extracts the object key from a database key of [`Cf::Versions`].
pub fn versioned_key(raw: &[u8]) -> Option<Cow<'_, [u8]>> {
    unescaped(raw.get(PREFIX_LEN + 8..)?)
}

/// Extracts the object key from a database key of the `Upload` table.
pub fn upload_key(raw: &[u8]) -> Option<Cow<'_, [u8]>> {
    unescaped(raw.get(PREFIX_LEN + 1 + 8..)?)
}

/// Extracts the time and the `N`-byte id from a database key of a table that is ordered by time.
pub fn timed<const N: usize>(raw: &[u8]) -> Option<(UnixMillis, [u8; N])> {
    let (time, id) = raw.get(PREFIX_LEN + 1..)?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*time), id.try_into().ok()?))
}

#[cfg(test)]
#[path = "schema_test.rs"]
mod tests;
