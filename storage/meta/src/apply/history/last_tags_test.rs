//! The last tags of deleted objects last exactly as long as the history that they protect.

use super::*;

const SECRET: Option<Bytes> = Some(Bytes::from_static(b"secret"));

fn rig_at(level: Level) -> Rig {
    let mut rig = rig();
    rig.run(Command::SetLevel { level }).unwrap();
    rig.put_bytes("k", b"old");
    rig
}

fn tag(rig: &mut Rig, value: Option<Bytes>) {
    let VersionRecord { version, attributes, .. } = current(rig, "k");
    let expected = attributes.label(Label::Tags).cloned();
    rig.run(Command::SetLabel { bucket: BUCKET, key: "k".into(), version, label: Label::Tags, expected, value })
        .unwrap();
}

/// Collects garbage and checks the store first.
fn last_tags(rig: &mut Rig, point: &Point) -> Vec<Option<Bytes>> {
    rig.run(Command::CollectGarbage { limit: 100, grace_ms: 0 }).unwrap();
    check(&rig.store);
    let query = HistoryQuery::LastTags { bucket: BUCKET, key: "k".into(), point: point.clone() };
    let HistoryAnswer::LastTags { labels, .. } = ask(rig, query) else { panic!() };
    labels
}

#[test]
fn last_tags_outlive_later_writes_and_snapshots_until_a_purge() {
    let mut rig = rig_at(Level::V5);
    let first = snapshot(&mut rig, "first");
    tag(&mut rig, SECRET);
    snapshot(&mut rig, "second");
    rig.put_bytes("k", b"new");
    forget(&mut rig, "second");
    tag(&mut rig, Some(Bytes::from_static(b"public")));
    rig.delete("k").unwrap();
    assert_eq!(last_tags(&mut rig, &first), [Some(Bytes::from_static(b"public")), SECRET]);
    for number in 0..20 {
        rig.put_bytes("k", b"new");
        tag(&mut rig, Some(vec![number].into()));
    }
    let kept = last_tags(&mut rig, &first);
    assert!(kept.len() == 8 && kept.contains(&SECRET) && kept.contains(&Some(vec![18].into())), "{kept:?}");
    let later = snapshot(&mut rig, "later");
    assert!(last_tags(&mut rig, &later).is_empty());
    run(&mut rig, HistoryCommand::Purge { bucket: BUCKET, key: "k".into(), limit: 10 }).unwrap();
    assert!(last_tags(&mut rig, &first).is_empty());
}

#[test]
fn the_removal_of_tags_is_recorded_from_level_5_and_collected_with_the_snapshot() {
    for (level, expected) in [(Level::V4, vec![]), (Level::V5, vec![None::<Bytes>])] {
        let mut rig = rig_at(level);
        tag(&mut rig, SECRET);
        let first = snapshot(&mut rig, "first");
        tag(&mut rig, None);
        rig.delete("k").unwrap();
        assert_eq!(last_tags(&mut rig, &first), expected);
        forget(&mut rig, "first");
        assert!(last_tags(&mut rig, &Point::Now).is_empty());
    }
}
