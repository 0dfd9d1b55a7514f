//! Checks the invariants of bucket history and of shared bodies.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::history::{MAX_SNAPSHOTS, SnapshotKind};
use cairn_storage_base::types::BucketId;

use super::Found;
use crate::overlay::Read;
use crate::schema::history::{Mark, indexed, row_key, row_mark};
use crate::schema::{Cf, Key, KeyRange, PREFIX_LEN, Table, sealed_id};
use crate::store::GroupStore;
use crate::stored::history::{Count, History, Row, Schedules, StoredSnapshot};
use crate::stored::{self, StoredBucket, VersionHead};
use crate::view::View;

/// The size of a version with its annotations.
pub(super) fn size(head: &VersionHead) -> u64 {
    head.size + head.annotations.map_or(0, |set| set.bytes)
}

fn pairs(view: &View<'_>, range: &KeyRange) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut pairs = BTreeMap::new();
    view.scan(range, usize::MAX, |key, value| {
        pairs.insert(key.to_vec(), value.to_vec());
        Ok(())
    })
    .unwrap();
    pairs
}

/// Checks each bucket's history record against its rows and snapshots, and notes the references that rows hold.
pub(super) fn rows(store: &GroupStore, found: &mut Found) {
    let view = store.view();
    let mut records = 0;
    for (key, value) in pairs(&view, &view.keys.all_histories()) {
        records += bucket(&view, sealed_id(&key).unwrap(), &stored::decode(&value, &key).unwrap(), found);
    }
    let all = pairs(&view, &view.keys.all(Cf::General));
    for key in all.keys().filter(|key| key[PREFIX_LEN..].starts_with(&[Table::HistoryRecords as u8, 16])) {
        let row = [&key[..=PREFIX_LEN], &[1], &key[PREFIX_LEN + 2..]].concat();
        assert!(all.contains_key(&row), "last tags without a row");
    }
    let of_buckets = all.keys().filter(|key| {
        key[PREFIX_LEN] == Table::HistoryRecords as u8 && matches!(key[PREFIX_LEN + 1], 0..=5 | 0x20 | 0x21)
    });
    assert_eq!(of_buckets.count(), records, "records of a bucket without history");
}

/// Checks one bucket, and returns its number of records in `Table::HistoryRecords`.
fn bucket(view: &View<'_>, bucket: BucketId, history: &History, found: &mut Found) -> usize {
    let keys = view.keys;
    assert!(matches!(view.load(&keys.bucket(bucket)).unwrap(), Some(StoredBucket::Kept { .. })));
    let (snapshots, _) = view.load_range::<StoredSnapshot>(&keys.snapshots_of(bucket), usize::MAX).unwrap();
    let marks: BTreeSet<Mark> = snapshots.iter().map(|stored| stored.mark).collect();
    assert_eq!((history.snapshots as usize, history.newest_snapshot), (snapshots.len(), marks.last().copied()));
    let in_reserve = |kind| snapshots.iter().filter(|stored| stored.snapshot.kind == kind).take(100).count();
    let limit = MAX_SNAPSHOTS + in_reserve(SnapshotKind::Undo) + in_reserve(SnapshotKind::Job);
    assert!((history.snapshots + history.reserved) as usize <= limit);
    let order = snapshots.iter().map(|stored| keys.snapshot_order(bucket, stored.mark, &stored.snapshot.name).bytes);
    let ordered = pairs(view, &keys.snapshots_until(bucket, Mark { tick: u64::MAX, serial: u64::MAX }));
    assert_eq!(ordered.into_keys().collect::<BTreeSet<_>>(), order.collect());
    for expires_ms in snapshots.iter().filter_map(|stored| stored.snapshot.expires_ms) {
        assert!(history.next_expiry_ms.is_some_and(|next_ms| next_ms <= expires_ms), "a snapshot would not expire");
    }
    let schedules: Option<Schedules> = view.load(&keys.schedules(bucket)).unwrap();
    assert_eq!(schedules.is_some(), history.has_schedules);

    let (mut rows, mut usage) = (BTreeSet::new(), (0, 0));
    for (raw, value) in pairs(view, &keys.rows_of(bucket, b"")) {
        let (mark, key) = (row_mark(&raw).unwrap(), String::from_utf8(row_key(&raw).unwrap().to_vec()).unwrap());
        assert!(mark <= history.top && mark.tick <= history.clock, "a row after the newest mark");
        let is_queued = history.sweep.as_ref().is_some_and(|(from, after)| (mark, &key) >= (*from, after));
        assert!(is_queued || marks.contains(&mark), "a row that would never be collected");
        if let Row(Some(head)) = stored::decode::<Row<VersionHead>>(&value, &raw).unwrap() {
            assert!(!head.is_delete_marker(), "a row holds a delete marker");
            usage = (usage.0 + 1, usage.1 + size(&head));
            found.hold(&head.body);
            found.saved.push((bucket.0.to_be_bytes().to_vec(), key.clone().into_bytes(), head));
        }
        rows.insert((mark, key));
    }
    assert_eq!((history.objects, history.bytes), usage, "history usage");
    let index = pairs(view, &keys.row_index_of(bucket));
    let index = index.keys().map(|raw| indexed(raw).map(|(mark, key)| (mark, key.to_owned())).unwrap());
    assert_eq!(index.collect::<BTreeSet<_>>(), rows, "the row index");
    let gaps = pairs(view, &keys.gaps_of(bucket, b""));
    for raw in gaps.keys() {
        let first_row = pairs(view, &keys.rows_to(bucket, &row_key(raw).unwrap())).pop_first();
        assert_eq!(first_row.and_then(|(row, _)| row_mark(&row)), row_mark(raw), "a gap without its row");
    }
    let counts = pairs(view, &keys.changes_in(bucket, 0..u64::MAX));
    assert!(counts.is_empty() || history.sweep.is_some(), "counts that would never be collected");
    gaps.len() + counts.len() + 2 * (rows.len() + snapshots.len()) + usize::from(history.has_schedules)
}

/// Checks that exactly the inline bodies and annotation sets with several holders have a count, and that it is right.
pub(super) fn shared(store: &GroupStore, found: &Found) {
    let view = store.view();
    let bodies = found.inline.iter().map(|(id, holders)| (view.keys.shared_body(*id), *holders));
    let sets = found.sets.iter().map(|(id, holders)| (view.keys.shared_set(*id), *holders));
    let expected: BTreeMap<Key, u64> = bodies.chain(sets).filter(|(_, holders)| *holders > 1).collect();
    let counts = pairs(&view, &view.keys.all(Cf::General))
        .into_iter()
        .filter(|(key, _)| key[PREFIX_LEN] == Table::HistoryRecords as u8 && matches!(key[PREFIX_LEN + 1], 6 | 7))
        .map(|(bytes, value)| (Key { cf: Cf::General, bytes }, stored::decode::<Count>(&value, &[]).unwrap().0));
    assert_eq!(counts.collect::<BTreeMap<_, _>>(), expected, "holders of inline bodies and annotation sets");
    let total: Option<Count> = view.load(&view.keys.shared_count()).unwrap();
    assert_eq!(total, (!expected.is_empty()).then_some(Count(expected.len() as u64)));
}
