//! Database keys of bucket history: saved rows, their index, snapshots, and counts of shared bodies.

use std::borrow::Cow;
use std::ops::Range;

use cairn_storage_base::types::{BucketId, ManifestId, VersionId};
use serde::{Deserialize, Serialize};

use super::{Cf, KEY_END, Key, KeyRange, Keys, PREFIX_LEN, Table, escaped, unescaped};

/// A moment in a bucket's history. Later moments compare greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mark {
    /// A second on the bucket's own clock, which never goes back.
    pub tick: u64,
    /// Zero for the start of that second. A snapshot taken within it has the bucket's next serial number.
    pub serial: u64,
}

const MARK_LEN: usize = 16;

impl Mark {
    pub fn start_of(tick: u64) -> Self {
        Self { tick, serial: 0 }
    }

    /// The smallest greater mark.
    pub fn next(self) -> Self {
        Self::from_number(self.number().saturating_add(1))
    }

    pub fn number(self) -> u128 {
        u128::from(self.tick) << 64 | u128::from(self.serial)
    }

    pub fn from_number(number: u128) -> Self {
        Self { tick: (number >> 64) as u64, serial: number as u64 }
    }
}

/// The second byte of a key in `Table::HistoryRecords`. Never reuse one.
#[derive(Debug, Clone, Copy)]
#[repr(u8)]
enum Records {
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
pub const ROW_TAG: [u8; 2] = [Table::HistoryRecords as u8, Records::Row as u8];

/// Where the part of a key in `Table::HistoryRecords` that follows the bucket's id starts.
const AFTER_BUCKET: usize = PREFIX_LEN + 2 + 8;

fn starting_with(key: Key) -> KeyRange {
    KeyRange::starting_with(Cf::General, key.bytes)
}

impl Keys {
    fn of_bucket(&self, records: Records, bucket: BucketId, parts: &[&[u8]]) -> Key {
        let mut bytes = Vec::with_capacity(AFTER_BUCKET + parts.iter().map(|part| part.len()).sum::<usize>());
        bytes.extend_from_slice(&self.prefix);
        bytes.extend_from_slice(&[Table::HistoryRecords as u8, records as u8]);
        bytes.extend_from_slice(&bucket.0.to_be_bytes());
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        Key { cf: Cf::General, bytes }
    }

    pub fn history(&self, bucket: BucketId) -> Key {
        self.general(Table::History, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_histories(&self) -> KeyRange {
        self.table(Table::History, &[])
    }

    pub fn default_window(&self) -> Key {
        self.general(Table::DefaultWindow, &[])
    }

    /// The database key that holds the number of shared inline bodies and annotation sets, if there are any. It is in
    /// this table because the overlay caches it.
    pub fn shared_count(&self) -> Key {
        self.general(Table::DefaultWindow, &[&[1]])
    }

    /// The database key that holds the position of a garbage collection pass that spans several commands.
    pub fn history_pass(&self) -> Key {
        self.general(Table::HistoryWork, &[])
    }

    pub fn row(&self, bucket: BucketId, key: &[u8], mark: Mark) -> Key {
        self.of_bucket(Records::Row, bucket, &[&escaped(key), &KEY_END, &mark.number().to_be_bytes()])
    }

    /// The key range of one object key's rows, oldest first.
    pub fn rows_to(&self, bucket: BucketId, key: &[u8]) -> KeyRange {
        starting_with(self.of_bucket(Records::Row, bucket, &[&escaped(key), &KEY_END]))
    }

    /// The key range of a bucket's rows whose object keys start with `prefix`.
    pub fn rows_of(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        starting_with(self.of_bucket(Records::Row, bucket, &[&escaped(prefix)]))
    }

    pub fn gap(&self, bucket: BucketId, anchor: &[u8], mark: Mark) -> Key {
        self.of_bucket(Records::Gap, bucket, &[&escaped(anchor), &KEY_END, &mark.number().to_be_bytes()])
    }

    /// The key range of a bucket's gaps whose anchors start with `prefix`.
    pub fn gaps_of(&self, bucket: BucketId, prefix: &[u8]) -> KeyRange {
        starting_with(self.of_bucket(Records::Gap, bucket, &[&escaped(prefix)]))
    }

    pub fn changes(&self, bucket: BucketId, tick: u64) -> Key {
        self.of_bucket(Records::Changes, bucket, &[&tick.to_be_bytes()])
    }

    pub fn changes_in(&self, bucket: BucketId, ticks: Range<u64>) -> KeyRange {
        let [from, to] = [ticks.start, ticks.end].map(|tick| self.changes(bucket, tick).bytes);
        KeyRange { cf: Cf::General, from, to }
    }

    pub fn last_tags(&self, bucket: BucketId, key: &[u8], mark: Mark) -> Key {
        self.of_bucket(Records::LastTags, bucket, &[&escaped(key), &KEY_END, &mark.number().to_be_bytes()])
    }

    /// The key range of one object key's last tags from `mark` on, oldest first.
    pub fn last_tags_from(&self, bucket: BucketId, key: &[u8], mark: Mark) -> KeyRange {
        let all = starting_with(self.of_bucket(Records::LastTags, bucket, &[&escaped(key), &KEY_END]));
        all.starting_at(self.last_tags(bucket, key, mark).bytes)
    }

    pub fn row_index(&self, bucket: BucketId, mark: Mark, key: &[u8]) -> Key {
        self.of_bucket(Records::Index, bucket, &[&mark.number().to_be_bytes(), key])
    }

    pub fn row_index_of(&self, bucket: BucketId) -> KeyRange {
        starting_with(self.of_bucket(Records::Index, bucket, &[]))
    }

    pub fn snapshot(&self, bucket: BucketId, name: &str) -> Key {
        self.of_bucket(Records::Snapshot, bucket, &[name.as_bytes()])
    }

    pub fn snapshots_of(&self, bucket: BucketId) -> KeyRange {
        starting_with(self.snapshot(bucket, ""))
    }

    pub fn snapshot_order(&self, bucket: BucketId, mark: Mark, name: &str) -> Key {
        self.of_bucket(Records::SnapshotOrder, bucket, &[&(!mark.number()).to_be_bytes(), name.as_bytes()])
    }

    /// The key range of a bucket's snapshots at or before `mark`, newest first.
    pub fn snapshots_until(&self, bucket: BucketId, mark: Mark) -> KeyRange {
        let all = starting_with(self.of_bucket(Records::SnapshotOrder, bucket, &[]));
        all.starting_at(self.snapshot_order(bucket, mark, "").bytes)
    }

    pub fn schedules(&self, bucket: BucketId) -> Key {
        self.of_bucket(Records::Schedules, bucket, &[])
    }

    pub fn shared_body(&self, id: ManifestId) -> Key {
        self.general(Table::HistoryRecords, &[&[Records::SharedBody as u8], &id.0])
    }

    pub fn shared_set(&self, set: VersionId) -> Key {
        let (index, position) = (set.log_index.to_be_bytes(), set.position.to_be_bytes());
        self.general(Table::HistoryRecords, &[&[Records::SharedSet as u8], &index, &position])
    }
}

/// Extracts the object key from the database key of a row or a gap.
pub fn row_key(raw: &[u8]) -> Option<Cow<'_, [u8]>> {
    unescaped(raw.get(AFTER_BUCKET..)?)
}

/// Extracts the mark from the database key of a row.
pub fn row_mark(raw: &[u8]) -> Option<Mark> {
    Some(Mark::from_number(u128::from_be_bytes(*raw.last_chunk::<MARK_LEN>()?)))
}

/// Extracts the tick from a database key that [`Keys::changes`] built.
pub fn changes_tick(raw: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(raw.get(AFTER_BUCKET..)?.try_into().ok()?))
}

/// Extracts the mark and the object key from a database key of the row index.
pub fn indexed(raw: &[u8]) -> Option<(Mark, &str)> {
    let (mark, key) = raw.get(AFTER_BUCKET..)?.split_first_chunk::<MARK_LEN>()?;
    Some((Mark::from_number(u128::from_be_bytes(*mark)), std::str::from_utf8(key).ok()?))
}

/// Extracts the mark from a database key that [`Keys::snapshot_order`] built.
pub fn ordered_mark(raw: &[u8]) -> Option<Mark> {
    Some(Mark::from_number(!u128::from_be_bytes(*raw.get(AFTER_BUCKET..)?.first_chunk::<MARK_LEN>()?)))
}
