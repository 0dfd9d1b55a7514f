//! The last tags of deleted objects last exactly as long as the history that they protect.

use super::*;

const SECRET: Option<Bytes> = Some(Bytes::from_static(b"secret"));

fn group_at_level(level: ClusterLevel) -> GroupRig {
    let mut rig = history_group();
    rig.apply_command(Command::SetLevel { level }).unwrap();
    rig.put_bytes("k", b"old");
    rig
}

fn set_tags(rig: &mut GroupRig, value: Option<Bytes>) {
    let VersionRecord { version, attributes, .. } = current_record(rig, "k");
    let expected = attributes.label(VersionLabel::Tags).cloned();
    rig.apply_command(Command::SetLabel {
        bucket: BUCKET,
        key: "k".into(),
        version,
        label: VersionLabel::Tags,
        expected,
        value,
    })
    .unwrap();
}

/// Collects garbage and checks the store first.
fn last_tags(rig: &mut GroupRig, point: &HistoryPoint) -> Vec<Option<Bytes>> {
    rig.apply_command(Command::CollectGarbage { limit: 100, grace_ms: 0 }).unwrap();
    check_invariants(&rig.store);
    let query = HistoryQuery::LastTags { bucket: BUCKET, key: "k".into(), point: point.clone() };
    let HistoryResponse::LastTags { labels, .. } = query_history(rig, query) else { panic!() };
    labels
}

#[test]
fn last_tags_outlive_later_writes_and_snapshots_until_a_purge() {
    let mut rig = group_at_level(ClusterLevel::V5);
    let first = take_snapshot(&mut rig, "first");
    set_tags(&mut rig, SECRET);
    take_snapshot(&mut rig, "second");
    rig.put_bytes("k", b"new");
    delete_snapshot(&mut rig, "second");
    set_tags(&mut rig, Some(Bytes::from_static(b"public")));
    rig.delete_object("k").unwrap();
    assert_eq!(last_tags(&mut rig, &first), [Some(Bytes::from_static(b"public")), SECRET]);
    for number in 0..20 {
        rig.put_bytes("k", b"new");
        set_tags(&mut rig, Some(vec![number].into()));
    }
    let saved_tags = last_tags(&mut rig, &first);
    assert!(
        saved_tags.len() == 8 && saved_tags.contains(&SECRET) && saved_tags.contains(&Some(vec![18].into())),
        "{saved_tags:?}"
    );
    let later = take_snapshot(&mut rig, "later");
    assert!(last_tags(&mut rig, &later).is_empty());
    run_history(&mut rig, HistoryCommand::Purge { bucket: BUCKET, key: "k".into(), limit: 10 }).unwrap();
    assert!(last_tags(&mut rig, &first).is_empty());
}

#[test]
fn the_removal_of_tags_is_recorded_from_level_5_and_collected_with_the_snapshot() {
    for (level, expected) in [(ClusterLevel::V4, vec![]), (ClusterLevel::V5, vec![None::<Bytes>])] {
        let mut rig = group_at_level(level);
        set_tags(&mut rig, SECRET);
        let first = take_snapshot(&mut rig, "first");
        set_tags(&mut rig, None);
        rig.delete_object("k").unwrap();
        assert_eq!(last_tags(&mut rig, &first), expected);
        delete_snapshot(&mut rig, "first");
        assert!(last_tags(&mut rig, &HistoryPoint::Now).is_empty());
    }
}
