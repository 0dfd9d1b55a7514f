//! Database keys of bucket history: saved rows, their index, snapshots, and counts of shared bodies.

use std::borrow::Cow;
use std::ops::Range;

use cairn_storage_base::types::{BucketId, ManifestId, VersionId};
use serde::{Deserialize, Serialize};

use super::{DbKey, KEY_END, KEY_PREFIX_LEN, KeyBuilder, KeyRange, MetaCf, MetaTable, escape_key, unescape_key};

/// A moment in a bucket's history. Later moments compare greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryMark {
    /// A second on the bucket's own clock, which never goes back.
    pub tick: u64,
    /// Zero for the start of that second. A snapshot taken within it has the bucket's next serial number.
    pub serial: u64,
}

const MARK_LEN: usize = 16;

impl HistoryMark {
    pub fn start_of_tick(tick: u64) -> Self {
        Self { tick, serial: 0 }
    }

    /// The smallest greater mark.
    pub fn next(self) -> Self {
        Self::from_number(self.to_number().saturating_add(1))
    }

    pub fn to_number(self) -> u128 {
        u128::from(self.tick) << 64 | u128::from(self.serial)
    }

    pub fn from_number(number: u128) -> Self {
        Self { tick: (number >> 64) as u64, serial: number as u64 }
    }
}

/// The second byte of a key in `MetaTable::HistoryRecords`. Never reuse one.
#[derive(Debug, Clone, Copy)]
#[repr(u8)]
enum HistoryRecordKind {
    /// Maps bucket, escaped object key and mark to the state that the key had at that mark.
    Row = 1,
    /// Has a key of bucket, mark and object key for each row.
    Index = 2,
    /// Maps bucket and name to a snapshot.
    Snapshot = 3,
    /// Has a key of bucket, mark (bits flipped, so newest first) and name for each snapshot.
    SnapshotOrder = 4,
    /// Maps a bucket to its schedules.
    Schedules = 5,
    /// Maps the id of an inline body to its number of holders, if it has more than one.
    SharedBody = 6,
    /// Maps the id of an annotation set to its number of holders, if it has more than one.
    SharedSet = 7,
    /// Maps the bucket, escaped object key and mark of an anchor's first row to its gap.
    Gap = 0x20,
    /// Maps bucket and tick to the number of writes and deletes in that second.
    Changes = 0x21,
    /// Maps the bucket, escaped object key and mark of a row to the tags of a deleted or replaced object.
    LastTags = 16,
}

/// The first bytes of a row's key, after the group and generation.
pub const ROW_TAG: [u8; 2] = [MetaTable::HistoryRecords as u8, HistoryRecordKind::Row as u8];

/// Where the part of a key in `MetaTable::HistoryRecords` that follows the bucket's id starts.
const BUCKET_PREFIX_LEN: usize = KEY_PREFIX_LEN + 2 + 8;

fn prefix_range(key: DbKey) -> KeyRange {
    KeyRange::starting_with(MetaCf::General, key.bytes)
}

impl KeyBuilder {
    fn history_record_key(&self, kind: HistoryRecordKind, bucket: BucketId, parts: &[&[u8]]) -> DbKey {
        let mut bytes = Vec::with_capacity(BUCKET_PREFIX_LEN + parts.iter().map(|part| part.len()).sum::<usize>());
        bytes.extend_from_slice(&self.prefix);
        bytes.extend_from_slice(&[MetaTable::HistoryRecords as u8, kind as u8]);
        bytes.extend_from_slice(&bucket.0.to_be_bytes());
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        DbKey { cf: MetaCf::General, bytes }
    }

    pub fn history(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::History, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_histories(&self) -> KeyRange {
        self.table_range(MetaTable::History, &[])
    }

    pub fn default_window(&self) -> DbKey {
        self.table_key(MetaTable::DefaultWindow, &[])
    }

    /// The database key that holds the number of shared inline bodies and annotation sets, if there are any. It is in
    /// this table because the overlay caches it.
    pub fn shared_count_key(&self) -> DbKey {
        self.table_key(MetaTable::DefaultWindow, &[&[1]])
    }

    /// The database key that holds the position of a garbage collection pass that spans several commands.
    pub fn history_sweep_position_key(&self) -> DbKey {
        self.table_key(MetaTable::HistoryWork, &[])
    }

    pub fn history_row(&self, bucket: BucketId, key: &[u8], mark: HistoryMark) -> DbKey {
        self.history_record_key(
            HistoryRecordKind::Row,
            bucket,
            &[&escape_key(key), &KEY_END, &mark.to_number().to_be_bytes()],
        )
    }

    /// The key range of one object key's rows, oldest first.
    pub fn rows_for_key(&self, bucket: BucketId, key: &[u8]) -> KeyRange {
        prefix_range(self.history_record_key(HistoryRecordKind::Row, bucket, &[&escape_key(key), &KEY_END]))
    }

    /// The key range of a bucket's rows whose object keys start with `prefix`.
    pub fn rows_with_prefix(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        prefix_range(self.history_record_key(HistoryRecordKind::Row, bucket, &[&escape_key(prefix)]))
    }

    pub fn history_gap(&self, bucket: BucketId, anchor: &[u8], mark: HistoryMark) -> DbKey {
        self.history_record_key(
            HistoryRecordKind::Gap,
            bucket,
            &[&escape_key(anchor), &KEY_END, &mark.to_number().to_be_bytes()],
        )
    }

    /// The key range of a bucket's gaps whose anchors start with `prefix`.
    pub fn gaps_with_prefix(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        prefix_range(self.history_record_key(HistoryRecordKind::Gap, bucket, &[&escape_key(prefix)]))
    }

    pub fn activity_key(&self, bucket: BucketId, tick: u64) -> DbKey {
        self.history_record_key(HistoryRecordKind::Changes, bucket, &[&tick.to_be_bytes()])
    }

    pub fn activity_range(&self, bucket: BucketId, ticks: Range<u64>) -> KeyRange {
        let [from, to] = [ticks.start, ticks.end].map(|tick| self.activity_key(bucket, tick).bytes);
        KeyRange { cf: MetaCf::General, from, to }
    }

    pub fn last_tags(&self, bucket: BucketId, key: &[u8], mark: HistoryMark) -> DbKey {
        self.history_record_key(
            HistoryRecordKind::LastTags,
            bucket,
            &[&escape_key(key), &KEY_END, &mark.to_number().to_be_bytes()],
        )
    }

    /// The key range of one object key's last tags from `mark` on, oldest first.
    pub fn last_tags_from(&self, bucket: BucketId, key: &[u8], mark: HistoryMark) -> KeyRange {
        let all =
            prefix_range(self.history_record_key(HistoryRecordKind::LastTags, bucket, &[&escape_key(key), &KEY_END]));
        all.starting_at(self.last_tags(bucket, key, mark).bytes)
    }

    pub fn row_index_key(&self, bucket: BucketId, mark: HistoryMark, key: &[u8]) -> DbKey {
        self.history_record_key(HistoryRecordKind::Index, bucket, &[&mark.to_number().to_be_bytes(), key])
    }

    pub fn row_index_range(&self, bucket: BucketId) -> KeyRange {
        prefix_range(self.history_record_key(HistoryRecordKind::Index, bucket, &[]))
    }

    pub fn snapshot(&self, bucket: BucketId, name: &str) -> DbKey {
        self.history_record_key(HistoryRecordKind::Snapshot, bucket, &[name.as_bytes()])
    }

    pub fn bucket_snapshots(&self, bucket: BucketId) -> KeyRange {
        prefix_range(self.snapshot(bucket, ""))
    }

    pub fn snapshot_order_key(&self, bucket: BucketId, mark: HistoryMark, name: &str) -> DbKey {
        self.history_record_key(
            HistoryRecordKind::SnapshotOrder,
            bucket,
            &[&(!mark.to_number()).to_be_bytes(), name.as_bytes()],
        )
    }

    /// The key range of a bucket's snapshots at or before `mark`, newest first.
    pub fn snapshots_until(&self, bucket: BucketId, mark: HistoryMark) -> KeyRange {
        let all = prefix_range(self.history_record_key(HistoryRecordKind::SnapshotOrder, bucket, &[]));
        all.starting_at(self.snapshot_order_key(bucket, mark, "").bytes)
    }

    pub fn schedules(&self, bucket: BucketId) -> DbKey {
        self.history_record_key(HistoryRecordKind::Schedules, bucket, &[])
    }

    pub fn body_holder_count_key(&self, id: ManifestId) -> DbKey {
        self.table_key(MetaTable::HistoryRecords, &[&[HistoryRecordKind::SharedBody as u8], &id.0])
    }

    pub fn annotation_holder_count_key(&self, set: VersionId) -> DbKey {
        let index = set.log_index.to_be_bytes();
        let position = set.position.to_be_bytes();
        self.table_key(MetaTable::HistoryRecords, &[&[HistoryRecordKind::SharedSet as u8], &index, &position])
    }
}

/// Extracts the object key from the database key of a row or a gap.
pub fn parse_row_key(raw: &[u8]) -> Option<Cow<'_, [u8]>> {
    unescape_key(raw.get(BUCKET_PREFIX_LEN..)?)
}

/// Extracts the mark from the database key of a row.
pub fn parse_row_mark(raw: &[u8]) -> Option<HistoryMark> {
    Some(HistoryMark::from_number(u128::from_be_bytes(*raw.last_chunk::<MARK_LEN>()?)))
}

/// Extracts the tick from a database key that [`KeyBuilder::activity_key`] built.
pub fn parse_activity_tick(raw: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(raw.get(BUCKET_PREFIX_LEN..)?.try_into().ok()?))
}

/// Extracts the mark and the object key from a database key of the row index.
pub fn parse_row_index_entry(raw: &[u8]) -> Option<(HistoryMark, &str)> {
    let (mark, key) = raw.get(BUCKET_PREFIX_LEN..)?.split_first_chunk::<MARK_LEN>()?;
    Some((HistoryMark::from_number(u128::from_be_bytes(*mark)), std::str::from_utf8(key).ok()?))
}

/// Extracts the mark from a database key that [`KeyBuilder::snapshot_order_key`] built.
pub fn parse_snapshot_order_mark(raw: &[u8]) -> Option<HistoryMark> {
    Some(HistoryMark::from_number(!u128::from_be_bytes(*raw.get(BUCKET_PREFIX_LEN..)?.first_chunk::<MARK_LEN>()?)))
}
