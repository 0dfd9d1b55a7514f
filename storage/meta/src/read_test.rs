use cairn_storage_api::meta::command::{Command, NewBody};
use cairn_storage_api::meta::query::Query;
use cairn_storage_base::types::MAX_CHUNK_LEN;
use rocksdb::perf::{PerfContext, PerfMetric};

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig, chunk_hash};

const MIB: u32 = 1 << 20;

/// Returns the position of each chunk in a body with these chunk lengths.
fn expected_spans(parts: &[(ManifestId, Vec<u32>)]) -> Vec<ChunkSpan> {
    let mut offset = 0;
    let mut out = Vec::new();
    for (id, lens) in parts {
        for (index, len) in lens.iter().enumerate() {
            out.push(ChunkSpan { offset, hash: chunk_hash(*id, index), len: *len, compressed_len: None });
            offset += u64::from(*len);
        }
    }
    out
}

fn spans_overlapping(layout: &[ChunkSpan], first: u64, last: u64) -> Vec<ChunkSpan> {
    let overlaps = |span: &&ChunkSpan| span.offset <= last && span.offset + u64::from(span.len) > first;
    layout.iter().filter(overlaps).cloned().collect()
}

fn chunks_from(rig: &GroupRig, manifest: ManifestId, offset: u64, limit: u32) -> Vec<ChunkSpan> {
    match rig.query(Query::Chunks { manifest, offset, limit }) {
        QueryResponse::Chunks(spans) => spans,
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_form_of_a_range_gives_the_bytes_that_it_names() {
    let mut rig = GroupRig::with_bucket();
    rig.put_bytes("k", b"0123456789");
    let range = |requested| match rig.read_object("k", requested, 10).unwrap().1 {
        LocatedBytes::Inline { bytes, first, last, part } => {
            assert_eq!((&bytes[..], part), (&b"0123456789"[..], None));
            Some((first, last))
        }
        LocatedBytes::Unsatisfiable => None,
        other => panic!("{other:?}"),
    };
    assert_eq!(range(ByteSelection::All), Some((0, 9)));
    assert_eq!(range(ByteSelection::From(0)), Some((0, 9)));
    assert_eq!(range(ByteSelection::From(9)), Some((9, 9)));
    assert_eq!(range(ByteSelection::From(10)), None);
    assert_eq!(range(ByteSelection::Between(2, 4)), Some((2, 4)));
    assert_eq!(range(ByteSelection::Between(2, u64::MAX)), Some((2, 9)));
    assert_eq!(range(ByteSelection::Between(4, 2)), None);
    assert_eq!(range(ByteSelection::Between(10, 12)), None);
    assert_eq!(range(ByteSelection::Suffix(3)), Some((7, 9)));
    assert_eq!(range(ByteSelection::Suffix(u64::MAX)), Some((0, 9)));
    assert_eq!(range(ByteSelection::Suffix(0)), None);
    assert_eq!(range(ByteSelection::Part(1)), Some((0, 9)));
    assert_eq!(range(ByteSelection::Part(2)), None);
    assert_eq!(rig.read_object("k", ByteSelection::Nothing, 10).unwrap().1, LocatedBytes::Nothing);
    assert!(rig.read_object("other", ByteSelection::All, 10).is_none());
    let head = rig.read_object("k", ByteSelection::PartHead(1), 10).unwrap().1;
    assert_eq!(head, LocatedBytes::Chunks { spans: Vec::new(), first: 0, last: 9, part: None });
}

#[test]
fn an_empty_object_can_only_be_read_whole() {
    let mut rig = GroupRig::with_bucket();
    rig.put_object("k", NewBody::Empty, 0).unwrap();
    let whole = rig.read_object("k", ByteSelection::All, 10).unwrap().1;
    assert_eq!(whole, LocatedBytes::Inline { bytes: bytes::Bytes::new(), first: 1, last: 0, part: None });
    for expected in [ByteSelection::From(0), ByteSelection::Between(0, 0), ByteSelection::Suffix(1)] {
        assert_eq!(rig.read_object("k", expected, 10).unwrap().1, LocatedBytes::Unsatisfiable);
    }
}

#[test]
fn ranges_of_a_body_of_several_pages_are_found_from_any_offset() {
    let mut rig = GroupRig::with_bucket();
    let lens: Vec<u32> = (0..1000).map(|index| 1 + index % 7).collect();
    let id = rig.put_chunked_object("k", &lens);
    let layout = expected_spans(&[(id, lens)]);
    let size = layout.last().map(|span| span.offset + u64::from(span.len)).unwrap();
    for first in (0..size).step_by(61) {
        for length in [1, 5, 300, size] {
            let last = (first + length - 1).min(size - 1);
            let spans = rig.read_spans("k", ByteSelection::Between(first, last), 10_000);
            assert_eq!(spans, spans_overlapping(&layout, first, last));
        }
        let expected = spans_overlapping(&layout, first, size);
        assert_eq!(chunks_from(&rig, id, first, 3), expected[..expected.len().min(3)]);
    }
    assert_eq!(chunks_from(&rig, id, size, 3), []);
    assert_eq!(chunks_from(&rig, ManifestId([0xee; 16]), 0, 3), []);
    assert_eq!(check_invariants(&rig.store), 1000);
}

#[test]
fn an_object_made_of_parts_reads_as_one() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    let parts: Vec<(u16, Vec<u32>)> =
        vec![(2, vec![10, 20, 30]), (3, vec![]), (5, (0..300).map(|index| 1 + index % 3).collect()), (900, vec![7])];
    let part_refs: Vec<_> = parts.iter().map(|(number, lens)| rig.upload_part("k", upload, *number, lens)).collect();
    rig.upload_part("k", upload, 4, &[5, 5]);
    let layout = expected_spans(
        &part_refs.iter().zip(&parts).map(|(part, (_, lens))| (part.id, lens.clone())).collect::<Vec<_>>(),
    );
    let size = layout.last().map(|span| span.offset + u64::from(span.len)).unwrap();
    rig.complete_upload("k", upload, part_refs, size).unwrap();
    check_invariants(&rig.store);

    for first in 0..size {
        for length in [1, 25, 90, size] {
            let last = (first + length - 1).min(size - 1);
            assert_eq!(
                rig.read_spans("k", ByteSelection::Between(first, last), 10_000),
                spans_overlapping(&layout, first, last)
            );
        }
        let expected = spans_overlapping(&layout, first, size);
        assert_eq!(rig.read_spans("k", ByteSelection::From(first), 2), expected[..expected.len().min(2)]);
    }

    let mut offset = 0;
    for (number, lens) in &parts {
        let length: u64 = lens.iter().map(|len| u64::from(*len)).sum();
        let (_, bytes) = rig.read_object("k", ByteSelection::Part(*number), 10_000).unwrap();
        let LocatedBytes::Chunks { spans, first, last, part } = bytes else { panic!() };
        assert_eq!(part, Some(SelectedPart { number: *number, count: 4, checksum: None }));
        assert_eq!((first, last + 1), (offset, offset + length));
        assert_eq!(spans.len(), lens.len());
        offset += length;
    }
    for number in [0, 1, 4, 899, 901] {
        assert_eq!(rig.read_object("k", ByteSelection::Part(number), 10).unwrap().1, LocatedBytes::Unsatisfiable);
    }

    let list = |after, limit| match rig.query(Query::ObjectParts {
        bucket: BUCKET,
        key: "k".to_owned(),
        which: VersionSelector::Current,
        after,
        limit,
    }) {
        QueryResponse::ObjectParts { settings: Some(0), record: Some(_), parts, more, total: 4 } => {
            (parts.iter().map(|part| part.number).collect::<Vec<_>>(), more)
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(list(0, 10), (vec![2, 3, 5, 900], false));
    assert_eq!(list(2, 2), (vec![3, 5], true));
    assert_eq!(list(5, 1), (vec![900], false));
    assert_eq!(list(900, 1), (vec![], false));
}

#[test]
fn in_full_ten_thousand_parts_are_completed_at_a_linear_cost() {
    let mut rig = GroupRig::with_bucket();
    let upload = rig.start_upload("k");
    let mut part_refs = Vec::new();
    for hundred in 0..100u16 {
        let envelopes: Vec<_> = (1..=100)
            .map(|number| {
                let number = hundred * 100 + number;
                let id = rig.next_manifest_id();
                part_refs.push(cairn_storage_api::meta::command::CompletedPartRef { number, id });
                let lens = [MAX_CHUNK_LEN as u32, MIB];
                rig.next_envelope(crate::testing::put_part_command("k", upload, number, id, &lens))
            })
            .collect();
        assert!(rig.apply(envelopes).iter().all(Result::is_ok));
    }
    let size = 10_000 * 9 * u64::from(MIB);
    let cost = crate::testing::count_key_comparisons(|| {
        drop(rig.complete_upload("k", upload, part_refs.clone(), size).unwrap())
    });
    assert!(cost < 10_000 * 1_000);
    assert_eq!(check_invariants(&rig.store), 20_000);

    let layout = expected_spans(&part_refs.iter().map(|part| (part.id, vec![8 * MIB, MIB])).collect::<Vec<_>>());
    let started = std::time::Instant::now();
    for first in [0, 1, 8 * u64::from(MIB), 4_711 * 9 * u64::from(MIB) + 17, size - 1] {
        let last = (first + 100 * u64::from(MIB)).min(size - 1);
        assert_eq!(
            rig.read_spans("k", ByteSelection::Between(first, last), 1000),
            spans_overlapping(&layout, first, last)
        );
    }
    eprintln!("five ranges in {:?}", started.elapsed());
    for number in [1, 256, 257, 9_999, 10_000] {
        let (_, bytes) = rig.read_object("k", ByteSelection::PartHead(number), 1).unwrap();
        let LocatedBytes::Chunks { first, part: Some(part), .. } = bytes else { panic!() };
        assert_eq!((first, part.number, part.count), (u64::from(number - 1) * 9 * u64::from(MIB), number, 10_000));
    }

    rig.delete_object("k").unwrap();
    rig.now += 1000;
    let steps = rig.collect_all_garbage(5_000, 1000);
    assert!(steps >= 6);
    assert_eq!(check_invariants(&rig.store), 0);
    assert_eq!(rig.statistics().manifests, 0);
}

#[test]
fn a_partly_collected_manifest_never_returns_wrong_offsets() {
    let mut rig = GroupRig::with_bucket();
    let lens = vec![10; 600];
    let id = rig.put_chunked_object("k", &lens);
    let layout = expected_spans(&[(id, lens)]);
    rig.delete_object("k").unwrap();
    for _ in 0..7 {
        rig.apply_command(Command::CollectGarbage { limit: 100, grace_ms: 0 }).unwrap();
        for offset in [0, 990, 1000, 2550, 2560, 5990] {
            let spans = chunks_from(&rig, id, offset, 1000);
            let whole = spans_overlapping(&layout, offset, 6000);
            assert_eq!(spans, whole[..spans.len()]);
        }
        check_invariants(&rig.store);
    }
    assert_eq!(rig.statistics().manifests, 0);
}

/// Returns how many tombstones RocksDB steps over during `read`.
fn tombstones_skipped(read: impl FnOnce()) -> u64 {
    let mut counters = PerfContext::default();
    counters.reset();
    read();
    counters.metric(PerfMetric::InternalDeleteSkippedCount)
}

#[test]
fn lookups_do_not_step_over_the_tombstones_of_other_objects() {
    const DELETED: usize = 100;
    let mut rig = GroupRig::with_bucket();
    let mut deleted = Vec::new();
    for number in 0..DELETED {
        if number == DELETED / 2 {
            rig.put_chunked_object("kept", &[MIB, MIB]);
        }
        deleted.push(chunk_hash(rig.put_chunked_object("deleted", &[MIB]), 0));
    }
    rig.delete_object("deleted").unwrap();
    rig.now += 1;
    rig.collect_all_garbage(100, 0);

    let read = tombstones_skipped(|| assert_eq!(rig.read_spans("kept", ByteSelection::All, 10).len(), 2));
    let unreferenced = QueryResponse::Referenced(vec![false; DELETED]);
    let check = tombstones_skipped(|| assert_eq!(rig.query(Query::Referenced { hashes: deleted }), unreferenced));
    assert_eq!((read, check), (0, DELETED as u64));
}
