//! Single cases of the order of versions, and of what an audit counts.

use bytes::Bytes;
use cairn_storage_api::meta::command::{LockChange, Rejection};
use cairn_storage_api::meta::lineage::{Arrival, Difference, Lineage};
use cairn_storage_api::meta::record::{Label, LockMode, Origin, Retention, VersionSelector};
use cairn_storage_api::meta::replication::{Change, ReplicaOf, ReplicationCommand, Rule, Sent, Status};

use super::super::testing::{Source, destination, put_labelled, report, rule};
use super::testing::{PEER, Site, content, lock, pair};
use crate::testing::{BUCKET, dump};

fn verify(site: &mut Site, differences: u64, skips: u64) {
    let destination = destination(PEER);
    site.bucket
        .run(ReplicationCommand::Verified { bucket: BUCKET, destination, site: None, differences, skips })
        .unwrap();
}

#[test]
fn many_older_versions_go_beneath_many_newer_ones_once() {
    let [mut one, mut two] = pair();
    two.bucket.0.now += 1000;
    for number in 1..=100 {
        one.write("k", number);
        two.write("k", 100 + number);
    }
    for _ in 0..2 {
        one.versions("k").iter().rev().for_each(|record| two.receive(&one.name, "k", record, true));
    }
    assert_eq!(two.contents("k"), Vec::from_iter((1..=200).rev()));
    assert_eq!(two.bucket.0.statistics().objects, 200);
}

#[test]
fn versions_find_their_places_in_any_order_of_arrival() {
    for stride in [1, 37, 100] {
        let [mut one, mut two] = pair();
        for number in 1..=103 {
            one.bucket.0.now += [1, 3, 900][usize::from(number % 3)];
            one.write("k", number);
        }
        let versions = one.versions("k");
        for index in [102, 0].into_iter().chain((0..101).map(|turn| 1 + turn * stride % 101)) {
            two.receive(&one.name, "k", &versions[index], true);
        }
        assert_eq!(two.contents("k"), one.contents("k"), "{stride}");
    }
}

#[test]
fn a_scan_offers_the_versions_beneath_one_that_was_sent() {
    let [mut one, mut two] = pair();
    one.bucket.configure(&[]).unwrap();
    one.write("k", 1);
    one.write("k", 2);
    one.configure(|_| {});
    one.write("k", 3);
    one.drain(&mut two);
    one.configure(|rule| rule.existing_objects = true);
    while one.bucket.scan(1) {}
    assert!(one.bucket.entries(PEER).iter().all(|entry| entry.change == Change::Metadata));
    one.drain(&mut two);
    assert_eq!(two.contents("k"), [3, 2, 1]);
}

#[test]
fn an_unchanged_retention_is_not_sent_back() {
    let [mut one, mut two] = pair();
    let version = one.write("k", 1);
    let change = LockChange::Retention(Some(Retention { mode: LockMode::Governance, until_ms: 2 * one.bucket.0.now }));
    one.set_lock("k", version, change);
    one.drain(&mut two);
    one.set_lock("k", version, change);
    assert_eq!(one.bucket.entries(PEER), []);
}

#[test]
fn an_undated_change_of_an_old_replica_does_not_win_over_its_source() {
    let [mut one, mut two] = pair();
    two.bucket.configure(&[]).unwrap();
    let version = one.write("k", 1);
    let replica = ReplicaOf { origin: format!("{}/{version}", one.name), modified_ms: Some(one.bucket.0.now) };
    let command = two.put("k", 1, vec![(Label::Replication, replica.encode())]);
    two.bucket.0.run(command).unwrap();
    two.bucket.0.now += 1000;
    two.set_lock("k", two.versions("k")[0].version, LockChange::LegalHold(false));
    one.set_lock("k", version, LockChange::LegalHold(true));
    one.drain(&mut two);
    assert_eq!(lock(&two.versions("k")[0]).legal_hold, Some(true));
}

#[test]
fn a_version_that_belongs_between_two_of_one_log_entry_goes_beneath_both() {
    let [mut one, mut two] = pair();
    one.write("k", 2);
    let commands = [1, 3].map(|content| two.put("k", content, Vec::new()));
    let envelopes = commands.map(|command| two.bucket.0.envelope(command));
    two.bucket.0.apply(envelopes.into());
    one.send(&mut two, 1, false);
    one.drain(&mut two);
    assert_eq!(two.contents("k"), [3, 1, 2]);
}

#[test]
fn replicas_without_a_lineage_are_recognized_although_their_times_were_cut() {
    let [mut one, mut two] = pair();
    for number in 1..=6 {
        one.bucket.0.now += 1000;
        let origin = format!("{}/{}", one.name.clone(), one.write("k", number));
        let replica = ReplicaOf { origin, modified_ms: Some(one.bucket.0.now) };
        let command = two.put("k", number, vec![(Label::Replication, replica.encode())]);
        two.bucket.0.run(command).unwrap();
    }
    assert_eq!((one.differences(&two, "k"), two.differences(&one, "k")), (vec![], vec![]));
    one.drain(&mut two);
    two.versions("k").iter().for_each(|record| one.receive(&two.name, "k", record, true));
    assert_eq!([one.contents("k"), two.contents("k")], [[6, 5, 4, 3, 2, 1]; 2]);
}

#[test]
fn a_lifecycles_marker_does_not_cover_a_write_that_is_on_its_way() {
    let [mut one, mut two] = pair();
    one.write("k", 1);
    one.drain(&mut two);
    one.write("k", 2);
    two.bucket.0.now += 5000;
    two.bucket.delete("k", VersionSelector::Current, Origin::Lifecycle).unwrap();
    one.drain(&mut two);
    assert_eq!(two.contents("k"), [2, 0, 1]);
}

#[test]
fn a_hold_that_is_released_behind_a_slower_clock_stays_released() {
    let [mut one, mut two] = pair();
    one.bucket.0.now += 50_000;
    let version = one.write("k", 1);
    one.set_lock("k", version, LockChange::LegalHold(true));
    one.send(&mut two, 1, false);
    two.set_lock("k", two.versions("k")[0].version, LockChange::LegalHold(false));
    one.drain(&mut two);
    two.drain(&mut one);
    assert_eq!([one, two].map(|site| lock(&site.versions("k")[0]).legal_hold), [Some(false); 2]);
}

#[test]
fn an_undone_delete_counts_as_skipped_until_it_is_resynced_and_cannot_come_back() {
    let [mut one, mut two] = pair();
    one.write("k", 1);
    one.bucket.delete("k", VersionSelector::Current, Origin::Request).unwrap();
    one.drain(&mut two);
    one.bucket.delete("k", VersionSelector::Id(one.versions("k")[0].version), Origin::Request).unwrap();
    assert_eq!((one.audit().skipped, one.differences(&two, "k")), (1, vec![Difference::Missing { source: 0 }]));
    one.receive(&two.name, "k", &two.versions("k")[0], true);
    assert_eq!(one.contents("k"), [1, 0]);
    one.resync(&mut two, "k", false);
    assert_eq!((one.audit().skipped, content(&two.versions("k")[0])), (0, 1));
}

#[test]
fn a_paused_rule_queues_and_a_disabled_one_skips() {
    let [mut one, mut two] = pair();
    one.configure(|rule| rule.paused = true);
    one.write("paused", 1);
    one.drain(&mut two);
    assert!(one.audit().paused && two.versions("paused").is_empty());
    one.configure(|rule| rule.enabled = false);
    one.write("disabled", 2);
    assert!(one.audit().disabled);
    one.configure(|_| {});
    one.drain(&mut two);
    assert_eq!((one.audit().skipped, two.contents("paused"), two.contents("disabled")), (1, vec![1], vec![]));
    one.configure(|rule| rule.existing_objects = true);
    one.drain(&mut two);
    assert_eq!((one.audit().skipped, two.contents("disabled")), (0, vec![2]));
}

#[test]
fn omissions_end_with_their_version_or_with_a_clean_verification_that_saw_them() {
    let [mut one, _] = pair();
    let sealed = one.bucket.put_with("sealed", vec![(Label::Encryption, Bytes::from_static(&[1, 2]))]);
    let (skips, refused) = (one.audit().skips, one.write("refused", 1));
    let entry = one.bucket.entries(PEER).remove(0);
    one.bucket.serve(vec![report(&entry, Sent::Refused { remote_version: None, has_content: false })]);
    assert_eq!((one.bucket.status("refused", refused), one.bucket.entries(PEER)), (Some(Status::Failed), vec![]));
    verify(&mut one, 0, skips);
    verify(&mut one, 1, skips + 1);
    assert_eq!((one.audit().skipped, one.audit().refused), (1, 1));
    one.bucket.delete("sealed", VersionSelector::Id(sealed), Origin::Request).unwrap();
    assert_eq!((one.audit().skipped, one.audit().refused), (0, 1));
    verify(&mut one, 0, skips + 1);
    assert_eq!(one.audit().refused, 0);
}

#[test]
fn level_4_stores_no_lineage_and_no_audit() {
    let mut source = Source::new(&[Rule { enabled: false, ..rule(PEER, "") }]);
    let version = source.put("k");
    source.toggle_tag("k", version);
    assert_eq!(source.record("k", version).unwrap().attributes.label(Label::Lineage), None);
    let table = crate::schema::Table::ReplicationRecords as u8;
    assert!(!dump(&source.0.store).keys().any(|(cf, key)| *cf == crate::schema::Cf::General as u8 && key[0] == table));
    assert_eq!(source.configure(&[Rule { paused: true, ..rule(PEER, "") }]), Err(Rejection::LevelTooLow));
    let import =
        put_labelled(&mut source.0, "k", vec![(Label::Lineage, Arrival { modified_ms: 1, lineage: None }.encode())]);
    assert_eq!(source.0.run(import), Err(Rejection::LevelTooLow));
}

#[test]
fn a_lineage_keeps_its_text_and_other_text_is_rejected() {
    let [mut one, _] = pair();
    one.write("k", 1);
    let local = Lineage::of(&one.versions("k")[0]);
    let mut lineage = local.at(one.id());
    let text = lineage.to_string();
    assert_eq!((text.as_str(), text.parse()), ("AYDQlf-8MQYAAIGChIiQoMCAAQGm_retq5Htn9MBAICAQAAA", Ok(lineage)));
    lineage.stamp.time_ms = u64::MAX;
    for text in [String::new(), text.repeat(9), text[..20].to_owned(), local.to_string(), lineage.to_string()] {
        assert!(text.parse::<Lineage>().is_err(), "{text}");
    }
}
