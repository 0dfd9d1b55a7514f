//! Checks the invariants of bucket history and of shared bodies.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::history::{MAX_SNAPSHOTS, SnapshotKind};
use cairn_storage_base::types::BucketId;

use super::StateTally;
use crate::overlay::StateReader;
use crate::schema::history::{HistoryMark, parse_row_index_entry, parse_row_key, parse_row_mark};
use crate::schema::{DbKey, KEY_PREFIX_LEN, KeyRange, MetaCf, MetaTable, parse_bucket_id};
use crate::store::GroupStore;
use crate::stored::history::{BucketHistory, HistoryRow, HolderCount, StoredSchedules, StoredSnapshot};
use crate::stored::{self, StoredBucket, VersionHead};
use crate::view::StateView;

/// The size of a version with its annotations.
pub(super) fn size_with_annotations(head: &VersionHead) -> u64 {
    head.size + head.annotations.map_or(0, |set| set.bytes)
}

fn read_range(view: &StateView<'_>, range: &KeyRange) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut pairs = BTreeMap::new();
    view.scan(range, usize::MAX, |key, value| {
        pairs.insert(key.to_vec(), value.to_vec());
        Ok(())
    })
    .unwrap();
    pairs
}

/// Checks each bucket's history record against its rows and snapshots, and notes the references that rows hold.
pub(super) fn check_history_rows(store: &GroupStore, tally: &mut StateTally) {
    let view = store.view();
    let mut records = 0;
    for (key, value) in read_range(&view, &view.keys.all_histories()) {
        records +=
            check_bucket_history(&view, parse_bucket_id(&key).unwrap(), &stored::decode(&value, &key).unwrap(), tally);
    }
    let all = read_range(&view, &view.keys.whole_family_range(MetaCf::General));
    for key in all.keys().filter(|key| key[KEY_PREFIX_LEN..].starts_with(&[MetaTable::HistoryRecords as u8, 16])) {
        let row = [&key[..=KEY_PREFIX_LEN], &[1], &key[KEY_PREFIX_LEN + 2..]].concat();
        assert!(all.contains_key(&row), "last tags without a row");
    }
    let bucket_records = all.keys().filter(|key| {
        key[KEY_PREFIX_LEN] == MetaTable::HistoryRecords as u8 && matches!(key[KEY_PREFIX_LEN + 1], 0..=5 | 0x20 | 0x21)
    });
    assert_eq!(bucket_records.count(), records, "records of a bucket without history");
}

/// Checks one bucket, and returns its number of records in `MetaTable::HistoryRecords`.
fn check_bucket_history(
    view: &StateView<'_>,
    bucket: BucketId,
    history: &BucketHistory,
    tally: &mut StateTally,
) -> usize {
    let keys = view.keys;
    assert!(matches!(view.load(&keys.bucket(bucket)).unwrap(), Some(StoredBucket::Present { .. })));
    let (snapshots, _) = view.load_range::<StoredSnapshot>(&keys.bucket_snapshots(bucket), usize::MAX).unwrap();
    let marks: BTreeSet<HistoryMark> = snapshots.iter().map(|stored| stored.mark).collect();
    assert_eq!((history.snapshots as usize, history.newest_snapshot), (snapshots.len(), marks.last().copied()));
    let in_reserve = |kind| snapshots.iter().filter(|stored| stored.snapshot.kind == kind).take(100).count();
    let limit = MAX_SNAPSHOTS + in_reserve(SnapshotKind::Undo) + in_reserve(SnapshotKind::Job);
    assert!((history.snapshots + history.reserved) as usize <= limit);
    let order =
        snapshots.iter().map(|stored| keys.snapshot_order_key(bucket, stored.mark, &stored.snapshot.name).bytes);
    let ordered = read_range(view, &keys.snapshots_until(bucket, HistoryMark { tick: u64::MAX, serial: u64::MAX }));
    assert_eq!(ordered.into_keys().collect::<BTreeSet<_>>(), order.collect());
    for expires_ms in snapshots.iter().filter_map(|stored| stored.snapshot.expires_ms) {
        assert!(history.next_expiry_ms.is_some_and(|next_ms| next_ms <= expires_ms), "a snapshot would not expire");
    }
    let schedules: Option<StoredSchedules> = view.load(&keys.schedules(bucket)).unwrap();
    assert_eq!(schedules.is_some(), history.has_schedules);

    let mut rows = BTreeSet::new();
    let mut usage = (0, 0);
    for (raw, value) in read_range(view, &keys.rows_with_prefix(bucket, b"")) {
        let mark = parse_row_mark(&raw).unwrap();
        let key = String::from_utf8(parse_row_key(&raw).unwrap().to_vec()).unwrap();
        assert!(mark <= history.top && mark.tick <= history.clock, "a row after the newest mark");
        let is_queued = history.sweep.as_ref().is_some_and(|(from, after)| (mark, &key) >= (*from, after));
        assert!(is_queued || marks.contains(&mark), "a row that would never be collected");
        if let HistoryRow(Some(head)) = stored::decode::<HistoryRow<VersionHead>>(&value, &raw).unwrap() {
            assert!(!head.is_delete_marker(), "a row holds a delete marker");
            usage = (usage.0 + 1, usage.1 + size_with_annotations(&head));
            tally.add_body_reference(&head.body);
            tally.history_versions.push((bucket.0.to_be_bytes().to_vec(), key.clone().into_bytes(), head));
        }
        rows.insert((mark, key));
    }
    assert_eq!((history.objects, history.bytes), usage, "history usage");
    let index = read_range(view, &keys.row_index_range(bucket));
    let index = index.keys().map(|raw| parse_row_index_entry(raw).map(|(mark, key)| (mark, key.to_owned())).unwrap());
    assert_eq!(index.collect::<BTreeSet<_>>(), rows, "the row index");
    let gaps = read_range(view, &keys.gaps_with_prefix(bucket, b""));
    for raw in gaps.keys() {
        let first_row = read_range(view, &keys.rows_for_key(bucket, &parse_row_key(raw).unwrap())).pop_first();
        assert_eq!(first_row.and_then(|(row, _)| parse_row_mark(&row)), parse_row_mark(raw), "a gap without its row");
    }
    let counts = read_range(view, &keys.activity_range(bucket, 0..u64::MAX));
    assert!(counts.is_empty() || history.sweep.is_some(), "counts that would never be collected");
    gaps.len() + counts.len() + 2 * (rows.len() + snapshots.len()) + usize::from(history.has_schedules)
}

/// Checks that exactly the inline bodies and annotation sets with several holders have a count, and that it is right.
pub(super) fn check_shared_counts(store: &GroupStore, tally: &StateTally) {
    let view = store.view();
    let bodies = tally.inline.iter().map(|(id, holders)| (view.keys.body_holder_count_key(*id), *holders));
    let sets = tally.sets.iter().map(|(id, holders)| (view.keys.annotation_holder_count_key(*id), *holders));
    let expected: BTreeMap<DbKey, u64> = bodies.chain(sets).filter(|(_, holders)| *holders > 1).collect();
    let counts = read_range(&view, &view.keys.whole_family_range(MetaCf::General))
        .into_iter()
        .filter(|(key, _)| {
            key[KEY_PREFIX_LEN] == MetaTable::HistoryRecords as u8 && matches!(key[KEY_PREFIX_LEN + 1], 6 | 7)
        })
        .map(|(bytes, value)| {
            (DbKey { cf: MetaCf::General, bytes }, stored::decode::<HolderCount>(&value, &[]).unwrap().0)
        });
    assert_eq!(counts.collect::<BTreeMap<_, _>>(), expected, "holders of inline bodies and annotation sets");
    let total: Option<HolderCount> = view.load(&view.keys.shared_count_key()).unwrap();
    assert_eq!(total, (!expected.is_empty()).then_some(HolderCount(expected.len() as u64)));
}
