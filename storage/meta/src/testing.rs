//! Shared helpers for this crate's tests: a database, a store with a simulated log, and command builders.

use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_storage_api::meta::command::{
    Command, CommandBatch, CommandEnvelope, CommandOutcome, CompletedPartRef, NewBody, Rejection, WriteCondition,
};
use cairn_storage_api::meta::query::{ByteSelection, ListEntry, ListFrom, LocatedBytes, Query, QueryResponse};
use cairn_storage_api::meta::record::{
    BucketRecord, BucketSetting, ChunkEntry, ChunkSpan, ETag, ObjectAttributes, UserRecord, VersionRecord,
    VersionSelector,
};
use cairn_storage_base::types::{
    BucketId, DiskId, GroupId, ManifestId, OperationId, ROOT_GROUP, UnixMillis, UploadId, UserId, VersionId,
};
use rocksdb::{Cache, DB, Options};
use tempfile::TempDir;

use crate::schema::{KEY_PREFIX_LEN, MetaCf};
use crate::store::GroupStore;

/// When the tests' logs begin.
pub(crate) const START_MS: UnixMillis = 1_700_000_000_000;

pub(crate) const BUCKET: BucketId = BucketId(7);

/// Opens a separate database in `dir`.
pub(crate) fn open_db(dir: &std::path::Path) -> Arc<DB> {
    open_db_with(Options::default(), dir)
}

fn open_db_with(mut options: Options, dir: &std::path::Path) -> Arc<DB> {
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let cache = Cache::new_lru_cache(32 << 20);
    Arc::new(DB::open_cf_with_opts(&options, dir, crate::column_families(&cache)).unwrap())
}

/// A database for all tests that do not close it; each takes a group of its own. Its files are in memory, because a
/// static is never dropped and would leave them on the disk.
fn shared_db() -> Arc<DB> {
    static SHARED: OnceLock<Arc<DB>> = OnceLock::new();
    SHARED.get_or_init(memory_db).clone()
}

/// Opens a separate database whose files are in memory.
pub(crate) fn memory_db() -> Arc<DB> {
    let mut options = Options::default();
    options.set_env(&rocksdb::Env::mem_env().unwrap());
    open_db_with(options, TempDir::new().unwrap().path())
}

/// Opens a store for a group that no other test uses.
pub(crate) fn fresh_store() -> GroupStore {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    GroupStore::open(shared_db(), GroupId(NEXT.fetch_add(1, Ordering::Relaxed))).unwrap()
}

/// All records of a group, without the group and generation prefix.
pub(crate) type RecordDump = BTreeMap<(u8, Vec<u8>), Vec<u8>>;

pub(crate) fn dump_records(store: &GroupStore) -> RecordDump {
    let view = store.view();
    let mut out = RecordDump::new();
    for cf in MetaCf::ALL {
        view.scan(&view.keys.whole_family_range(cf), usize::MAX, |key, value| {
            out.insert((cf as u8, key[KEY_PREFIX_LEN..].to_vec()), value.to_vec());
            Ok(())
        })
        .unwrap();
    }
    out
}

/// A store and the log that it has applied.
pub(crate) struct GroupRig {
    pub store: GroupStore,
    pub now: UnixMillis,
    pub log: Vec<(u64, CommandBatch)>,
    /// The leader timestamp of the last entry.
    last_stamped_ms: UnixMillis,
    pub next_id: u64,
}

impl GroupRig {
    pub fn new() -> Self {
        Self::from_store(fresh_store())
    }

    /// Creates a rig whose store already has the bucket [`BUCKET`].
    pub fn with_bucket() -> Self {
        let mut rig = Self::new();
        rig.apply_command(create_bucket_command(BUCKET)).unwrap();
        rig
    }

    /// Creates a rig for a root group, with a separate database in `dir`.
    pub fn for_root_group(dir: &std::path::Path) -> Self {
        Self::from_store(GroupStore::open(open_db(dir), ROOT_GROUP).unwrap())
    }

    pub fn from_store(store: GroupStore) -> Self {
        Self { store, now: START_MS, log: Vec::new(), last_stamped_ms: START_MS, next_id: 1 }
    }

    /// Returns a new unique id.
    pub fn next_manifest_id(&mut self) -> ManifestId {
        self.next_id += 1;
        ManifestId(u128::from(self.next_id).to_be_bytes())
    }

    pub fn next_upload_id(&mut self) -> UploadId {
        UploadId(self.next_manifest_id().0)
    }

    pub fn next_operation_id(&mut self) -> OperationId {
        self.next_id += 1;
        OperationId { issued_ms: self.now, random: self.next_id }
    }

    pub fn next_envelope(&mut self, command: Command) -> CommandEnvelope {
        CommandEnvelope { operation: self.next_operation_id(), command, judged: Vec::new(), author: None }
    }

    /// Applies one command, as one entry.
    pub fn apply_command(&mut self, command: Command) -> Result<CommandOutcome, Rejection> {
        let envelope = self.next_envelope(command);
        self.apply(vec![envelope]).remove(0)
    }

    /// Applies one entry, preceded by one empty entry per elapsed minute, as in a real group.
    pub fn apply(&mut self, envelopes: Vec<CommandEnvelope>) -> Vec<Result<CommandOutcome, Rejection>> {
        const MINUTE_MS: u64 = 60 * 1000;
        while self.now > self.last_stamped_ms + MINUTE_MS {
            self.apply_stamped(self.last_stamped_ms + MINUTE_MS, Vec::new());
        }
        self.apply_stamped(self.now, envelopes)
    }

    /// Applies one entry with the given leader timestamp.
    pub fn apply_stamped(
        &mut self,
        stamped_ms: UnixMillis,
        envelopes: Vec<CommandEnvelope>,
    ) -> Vec<Result<CommandOutcome, Rejection>> {
        self.last_stamped_ms = stamped_ms;
        let index = self.log.len() as u64 + 1;
        let entry = (index, CommandBatch { stamped_ms, envelopes });
        let results = self.store.apply(std::slice::from_ref(&entry), &index.to_be_bytes()).unwrap();
        self.log.push(entry);
        results.into_iter().next().unwrap()
    }

    pub fn query(&self, query: Query) -> QueryResponse {
        self.store.query(&query).unwrap()
    }

    pub fn put_object(&mut self, key: &str, body: NewBody, size: u64) -> Result<CommandOutcome, Rejection> {
        self.apply_command(put_command(key, body, size))
    }

    /// Puts an inline body.
    pub fn put_bytes(&mut self, key: &str, bytes: &'static [u8]) {
        let body = NewBody::Inline { id: self.next_manifest_id(), bytes: Bytes::from_static(bytes) };
        self.put_object(key, body, bytes.len() as u64).unwrap();
    }

    /// Puts a body made of distinct chunks with these lengths.
    pub fn put_chunked_object(&mut self, key: &str, lens: &[u32]) -> ManifestId {
        let id = self.next_manifest_id();
        let (body, size) = chunked_body(id, lens);
        self.put_object(key, body, size).unwrap();
        id
    }

    pub fn delete_object(&mut self, key: &str) -> Result<CommandOutcome, Rejection> {
        self.apply_command(delete_objects_command(&[key]))
    }

    /// Sets or removes a bucket setting without an epoch check. Returns the new epoch.
    pub fn set_setting(&mut self, setting: BucketSetting, value: Option<&[u8]>) -> Result<u64, Rejection> {
        match self.apply_command(setting_command(setting, value)) {
            Ok(CommandOutcome::Settings(epoch)) => Ok(epoch),
            Ok(other) => panic!("{other:?}"),
            Err(rejection) => Err(rejection),
        }
    }

    pub fn start_upload(&mut self, key: &str) -> UploadId {
        let upload = self.next_upload_id();
        self.apply_command(create_upload_command(key, upload)).unwrap();
        upload
    }

    /// Puts a part made of chunks with these lengths, or an empty part if there are none.
    pub fn upload_part(&mut self, key: &str, upload: UploadId, number: u16, lens: &[u32]) -> CompletedPartRef {
        let id = self.next_manifest_id();
        self.apply_command(put_part_command(key, upload, number, id, lens)).unwrap();
        CompletedPartRef { number, id }
    }

    pub fn complete_upload(
        &mut self,
        key: &str,
        upload: UploadId,
        parts: Vec<CompletedPartRef>,
        size: u64,
    ) -> Result<CommandOutcome, Rejection> {
        let manifest = self.next_manifest_id();
        self.apply_command(complete_upload_command(key, upload, parts, manifest, size))
    }

    /// Reads the `requested` bytes of a key's current version.
    pub fn read_object(
        &self,
        key: &str,
        requested: ByteSelection,
        limit: u32,
    ) -> Option<(VersionRecord, LocatedBytes)> {
        match self.query(Query::Object {
            bucket: BUCKET,
            key: key.to_owned(),
            which: VersionSelector::Current,
            wanted: requested,
            limit,
        }) {
            QueryResponse::Object { object, .. } => object.map(|object| (object.record, object.bytes)),
            other => panic!("{other:?}"),
        }
    }

    /// Returns the chunks that hold the `requested` bytes of an object.
    pub fn read_spans(&self, key: &str, requested: ByteSelection, limit: u32) -> Vec<ChunkSpan> {
        match self.read_object(key, requested, limit) {
            Some((_, LocatedBytes::Chunks { spans, .. })) => spans,
            other => panic!("{other:?}"),
        }
    }

    /// Lists the object keys in [`BUCKET`].
    pub fn list_keys(&self) -> Vec<String> {
        let query = Query::List {
            bucket: BUCKET,
            prefix: String::new(),
            delimiter: None,
            from: ListFrom::Start,
            limit: u32::MAX,
        };
        match self.query(query) {
            QueryResponse::List { entries, .. } => entries
                .into_iter()
                .map(|entry| match entry {
                    ListEntry::Key(key, _) => key,
                    ListEntry::CommonPrefix(prefix) => panic!("{prefix}"),
                })
                .collect(),
            other => panic!("{other:?}"),
        }
    }

    pub fn statistics(&self) -> cairn_storage_api::meta::query::GroupStatistics {
        match self.query(Query::Statistics) {
            QueryResponse::Statistics(statistics) => statistics,
            other => panic!("{other:?}"),
        }
    }

    /// Collects garbage until none is left. Returns the number of steps.
    pub fn collect_all_garbage(&mut self, limit: u32, grace_ms: u64) -> u32 {
        let mut steps = 0;
        loop {
            steps += 1;
            match self.apply_command(Command::CollectGarbage { limit, grace_ms }).unwrap() {
                CommandOutcome::Progress { taken, more } => {
                    assert!(taken <= limit);
                    if !more {
                        return steps;
                    }
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

pub(crate) fn etag(seed: u64) -> ETag {
    ETag { md5: u128::from(seed).to_be_bytes(), parts: None }
}

/// The hash of chunk `index` of manifest `id`.
pub(crate) fn chunk_hash(id: ManifestId, index: usize) -> [u8; 32] {
    let mut hash = [0; 32];
    hash[..16].copy_from_slice(&id.0);
    hash[24..].copy_from_slice(&(index as u64).to_be_bytes());
    hash
}

/// Returns a body of chunks with these lengths, acknowledged by all three assigned disks, and its size.
pub(crate) fn chunked_body(id: ManifestId, lens: &[u32]) -> (NewBody, u64) {
    let chunks: Vec<_> =
        lens.iter().enumerate().map(|(index, len)| ChunkEntry::new(chunk_hash(id, index), *len)).collect();
    let body = NewBody::Chunks {
        id,
        acknowledged: vec![0b111; chunks.len()],
        homes: vec![0b111; chunks.len()],
        chunks,
        disks: vec![DiskId([1; 16]), DiskId([2; 16]), DiskId([3; 16])],
        oldest_touch_age_ms: 0,
        round: 0,
        is_pending: false,
    };
    (body, lens.iter().map(|len| u64::from(*len)).sum())
}

pub(crate) fn create_bucket_command(id: BucketId) -> Command {
    let bucket = BucketRecord::new(id, format!("bucket-{id}"), UserId([9; 16]));
    Command::CreateBucket { bucket }
}

pub(crate) fn put_command(key: &str, body: NewBody, size: u64) -> Command {
    Command::PutObject {
        bucket: BUCKET,
        key: key.to_owned(),
        condition: WriteCondition::Always,
        owner: UserId([9; 16]),
        size,
        etag: etag(size),
        checksum: None,
        attributes: ObjectAttributes::default(),
        body,
    }
}

pub(crate) fn copy_object_command(
    source: (&str, VersionId),
    key: &str,
    owner: UserId,
    inline_id: ManifestId,
) -> Command {
    Command::CopyObject {
        source_bucket: BUCKET,
        source_key: source.0.to_owned(),
        source_version: source.1,
        bucket: BUCKET,
        key: key.to_owned(),
        condition: WriteCondition::Always,
        owner,
        attributes: None,
        labels: Vec::new(),
        inline_id,
        checksum: None,
    }
}

pub(crate) fn delete_objects_command(keys: &[&str]) -> Command {
    let target = |key: &&str| cairn_storage_api::meta::command::DeleteTarget {
        key: (*key).to_owned(),
        condition: WriteCondition::Always,
        modified_ms: None,
        size: None,
    };
    Command::DeleteObjects { bucket: BUCKET, targets: keys.iter().map(target).collect() }
}

pub(crate) fn setting_command(setting: BucketSetting, value: Option<&[u8]>) -> Command {
    Command::SetBucketSetting { bucket: BUCKET, setting, value: value.map(Bytes::copy_from_slice) }
}

pub(crate) fn create_upload_command(key: &str, upload: UploadId) -> Command {
    Command::CreateUpload {
        bucket: BUCKET,
        key: key.to_owned(),
        upload,
        owner: UserId([9; 16]),
        attributes: ObjectAttributes::default(),
        checksum: None,
    }
}

pub(crate) fn put_part_command(key: &str, upload: UploadId, number: u16, id: ManifestId, lens: &[u32]) -> Command {
    let (body, size) = if lens.is_empty() { (NewBody::Empty, 0) } else { chunked_body(id, lens) };
    Command::PutPart { bucket: BUCKET, key: key.to_owned(), upload, number, id, size, md5: id.0, checksum: None, body }
}

pub(crate) fn complete_upload_command(
    key: &str,
    upload: UploadId,
    parts: Vec<CompletedPartRef>,
    manifest: ManifestId,
    size: u64,
) -> Command {
    Command::CompleteUpload {
        bucket: BUCKET,
        key: key.to_owned(),
        upload,
        condition: WriteCondition::Always,
        etag: ETag { md5: manifest.0, parts: u16::try_from(parts.len()).ok() },
        parts,
        manifest,
        size,
        checksum: None,
        request_digest: [0; 32],
    }
}

/// Counts RocksDB's key comparisons on this thread during `work`: a cost measure unaffected by machine load.
pub(crate) fn count_key_comparisons(work: impl FnOnce()) -> u64 {
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut context = PerfContext::default();
    context.reset();
    work();
    let count = context.metric(PerfMetric::UserKeyComparisonCount);
    assert!(count > 0, "RocksDB's perf counters are disabled");
    eprintln!("{count} comparisons");
    count
}

pub(crate) fn test_user(name: &str) -> UserRecord {
    let mut id = [0; 16];
    id[..name.len()].copy_from_slice(name.as_bytes());
    UserRecord {
        id: UserId(id),
        name: name.to_owned(),
        display_name: name.to_owned(),
        access_key: format!("AK{name}"),
        secret_key: "secret".to_owned(),
        root: false,
        created_ms: 0,
    }
}

/// Keys that are prefixes of each other, with the bytes of the escape sequence and delimiters of several bytes.
pub(crate) fn nasty_key() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        4 => Just("a"),
        2 => Just("b"),
        3 => Just("/"),
        1 => Just("//"),
        2 => Just("::"),
        1 => Just(":"),
        1 => Just("\0"),
        1 => Just("\u{1}"),
        1 => Just("\u{7f}"),
        1 => Just("ÿ"),
        1 => Just("\u{ffff}"),
        1 => Just("\u{10ffff}")
    ];
    prop::collection::vec(piece, 1..6).prop_map(|pieces| pieces.concat())
}
