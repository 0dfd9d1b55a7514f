//! Single cases of the order of versions, and of what an audit counts.

use bytes::Bytes;
use cairn_storage_api::meta::command::{LockChange, Rejection};
use cairn_storage_api::meta::lineage::{Lineage, LineageDifference, ReplicaArrival};
use cairn_storage_api::meta::record::{EventOrigin, LockMode, Retention, VersionLabel, VersionSelector};
use cairn_storage_api::meta::replication::{
    ReplicaProvenance, ReplicationChange, ReplicationCommand, ReplicationRule, ReplicationStatus, SendOutcome,
};

use super::super::testing::{TestSourceBucket, destination, labelled_put_command, new_send_report, rule};
use super::testing::{PEER, TestSite, content_number, replicating_pair, version_lock};
use crate::testing::{BUCKET, dump_records};

fn record_verification(site: &mut TestSite, differences: u64, skips: u64) {
    let destination = destination(PEER);
    site.bucket
        .run(ReplicationCommand::Verified { bucket: BUCKET, destination, site: None, differences, skips })
        .unwrap();
}

#[test]
fn many_older_versions_go_beneath_many_newer_ones_once() {
    let [mut one, mut two] = replicating_pair();
    two.bucket.0.now += 1000;
    for number in 1..=100 {
        one.write("k", number);
        two.write("k", 100 + number);
    }
    for _ in 0..2 {
        one.versions("k").iter().rev().for_each(|record| two.receive_copy(&one.name, "k", record, true));
    }
    assert_eq!(two.contents("k"), Vec::from_iter((1..=200).rev()));
    assert_eq!(two.bucket.0.statistics().objects, 200);
}

#[test]
fn versions_are_ordered_correctly_in_any_order_of_arrival() {
    for stride in [1, 37, 100] {
        let [mut one, mut two] = replicating_pair();
        for number in 1..=103 {
            one.bucket.0.now += [1, 3, 900][usize::from(number % 3)];
            one.write("k", number);
        }
        let versions = one.versions("k");
        for index in [102, 0].into_iter().chain((0..101).map(|turn| 1 + turn * stride % 101)) {
            two.receive_copy(&one.name, "k", &versions[index], true);
        }
        assert_eq!(two.contents("k"), one.contents("k"), "{stride}");
    }
}

#[test]
fn a_scan_offers_the_versions_beneath_one_that_was_sent() {
    let [mut one, mut two] = replicating_pair();
    one.bucket.configure(&[]).unwrap();
    one.write("k", 1);
    one.write("k", 2);
    one.configure(|_| {});
    one.write("k", 3);
    one.drain_queue(&mut two);
    one.configure(|rule| rule.existing_objects = true);
    while one.bucket.scan_step(1) {}
    assert!(one.bucket.queue_entries(PEER).iter().all(|entry| entry.change == ReplicationChange::Metadata));
    one.drain_queue(&mut two);
    assert_eq!(two.contents("k"), [3, 2, 1]);
}

#[test]
fn an_unchanged_retention_is_not_sent_back() {
    let [mut one, mut two] = replicating_pair();
    let version = one.write("k", 1);
    let change = LockChange::Retention(Some(Retention { mode: LockMode::Governance, until_ms: 2 * one.bucket.0.now }));
    one.set_lock("k", version, change);
    one.drain_queue(&mut two);
    one.set_lock("k", version, change);
    assert_eq!(one.bucket.queue_entries(PEER), []);
}

#[test]
fn an_undated_change_of_an_old_replica_does_not_win_over_its_source() {
    let [mut one, mut two] = replicating_pair();
    two.bucket.configure(&[]).unwrap();
    let version = one.write("k", 1);
    let replica = ReplicaProvenance { origin: format!("{}/{version}", one.name), modified_ms: Some(one.bucket.0.now) };
    let command = two.put_command("k", 1, vec![(VersionLabel::Replication, replica.encode())]);
    two.bucket.0.apply_command(command).unwrap();
    two.bucket.0.now += 1000;
    two.set_lock("k", two.versions("k")[0].version, LockChange::LegalHold(false));
    one.set_lock("k", version, LockChange::LegalHold(true));
    one.drain_queue(&mut two);
    assert_eq!(version_lock(&two.versions("k")[0]).legal_hold, Some(true));
}

#[test]
fn a_version_that_belongs_between_two_of_one_log_entry_goes_beneath_both() {
    let [mut one, mut two] = replicating_pair();
    one.write("k", 2);
    let commands = [1, 3].map(|content| two.put_command("k", content, Vec::new()));
    let envelopes = commands.map(|command| two.bucket.0.next_envelope(command));
    two.bucket.0.apply(envelopes.into());
    one.send_entries(&mut two, 1, false);
    one.drain_queue(&mut two);
    assert_eq!(two.contents("k"), [3, 1, 2]);
}

#[test]
fn replicas_without_a_lineage_are_recognized_although_their_times_were_cut() {
    let [mut one, mut two] = replicating_pair();
    for number in 1..=6 {
        one.bucket.0.now += 1000;
        let origin = format!("{}/{}", one.name.clone(), one.write("k", number));
        let replica = ReplicaProvenance { origin, modified_ms: Some(one.bucket.0.now) };
        let command = two.put_command("k", number, vec![(VersionLabel::Replication, replica.encode())]);
        two.bucket.0.apply_command(command).unwrap();
    }
    assert_eq!((one.differences(&two, "k"), two.differences(&one, "k")), (vec![], vec![]));
    one.drain_queue(&mut two);
    two.versions("k").iter().for_each(|record| one.receive_copy(&two.name, "k", record, true));
    assert_eq!([one.contents("k"), two.contents("k")], [[6, 5, 4, 3, 2, 1]; 2]);
}

#[test]
fn a_lifecycle_marker_does_not_hide_a_write_in_flight() {
    let [mut one, mut two] = replicating_pair();
    one.write("k", 1);
    one.drain_queue(&mut two);
    one.write("k", 2);
    two.bucket.0.now += 5000;
    two.bucket.delete("k", VersionSelector::Current, EventOrigin::Lifecycle).unwrap();
    one.drain_queue(&mut two);
    assert_eq!(two.contents("k"), [2, 0, 1]);
}

#[test]
fn a_hold_that_is_released_behind_a_slower_clock_stays_released() {
    let [mut one, mut two] = replicating_pair();
    one.bucket.0.now += 50_000;
    let version = one.write("k", 1);
    one.set_lock("k", version, LockChange::LegalHold(true));
    one.send_entries(&mut two, 1, false);
    two.set_lock("k", two.versions("k")[0].version, LockChange::LegalHold(false));
    one.drain_queue(&mut two);
    two.drain_queue(&mut one);
    assert_eq!([one, two].map(|site| version_lock(&site.versions("k")[0]).legal_hold), [Some(false); 2]);
}

#[test]
fn an_undone_delete_counts_as_skipped_until_it_is_resynced_and_cannot_come_back() {
    let [mut one, mut two] = replicating_pair();
    one.write("k", 1);
    one.bucket.delete("k", VersionSelector::Current, EventOrigin::Request).unwrap();
    one.drain_queue(&mut two);
    one.bucket.delete("k", VersionSelector::Id(one.versions("k")[0].version), EventOrigin::Request).unwrap();
    assert_eq!((one.audit().skipped, one.differences(&two, "k")), (1, vec![LineageDifference::Missing { source: 0 }]));
    one.receive_copy(&two.name, "k", &two.versions("k")[0], true);
    assert_eq!(one.contents("k"), [1, 0]);
    one.resync(&mut two, "k", false);
    assert_eq!((one.audit().skipped, content_number(&two.versions("k")[0])), (0, 1));
}

#[test]
fn a_paused_rule_queues_and_a_disabled_one_skips() {
    let [mut one, mut two] = replicating_pair();
    one.configure(|rule| rule.paused = true);
    one.write("paused", 1);
    one.drain_queue(&mut two);
    assert!(one.audit().paused && two.versions("paused").is_empty());
    one.configure(|rule| rule.enabled = false);
    one.write("disabled", 2);
    assert!(one.audit().disabled);
    one.configure(|_| {});
    one.drain_queue(&mut two);
    assert_eq!((one.audit().skipped, two.contents("paused"), two.contents("disabled")), (1, vec![1], vec![]));
    one.configure(|rule| rule.existing_objects = true);
    one.drain_queue(&mut two);
    assert_eq!((one.audit().skipped, two.contents("disabled")), (0, vec![2]));
}

#[test]
fn omissions_end_with_their_version_or_with_a_clean_verification_that_saw_them() {
    let [mut one, _] = replicating_pair();
    let encrypted = one.bucket.put_with("sealed", vec![(VersionLabel::Encryption, Bytes::from_static(&[1, 2]))]);
    let skips = one.audit().skips;
    let refused = one.write("refused", 1);
    let entry = one.bucket.queue_entries(PEER).remove(0);
    one.bucket.submit_reports(vec![new_send_report(
        &entry,
        SendOutcome::Refused { remote_version: None, has_content: false },
    )]);
    assert_eq!(
        (one.bucket.status("refused", refused), one.bucket.queue_entries(PEER)),
        (Some(ReplicationStatus::Failed), vec![])
    );
    record_verification(&mut one, 0, skips);
    record_verification(&mut one, 1, skips + 1);
    assert_eq!((one.audit().skipped, one.audit().refused), (1, 1));
    one.bucket.delete("sealed", VersionSelector::Id(encrypted), EventOrigin::Request).unwrap();
    assert_eq!((one.audit().skipped, one.audit().refused), (0, 1));
    record_verification(&mut one, 0, skips + 1);
    assert_eq!(one.audit().refused, 0);
}

#[test]
fn level_4_stores_no_lineage_and_no_audit() {
    let mut source = TestSourceBucket::new(&[ReplicationRule { enabled: false, ..rule(PEER, "") }]);
    let version = source.put("k");
    source.toggle_tag("k", version);
    assert_eq!(source.record("k", version).unwrap().attributes.label(VersionLabel::Lineage), None);
    let table = crate::schema::MetaTable::ReplicationRecords as u8;
    assert!(
        !dump_records(&source.0.store)
            .keys()
            .any(|(cf, key)| *cf == crate::schema::MetaCf::General as u8 && key[0] == table)
    );
    assert_eq!(source.configure(&[ReplicationRule { paused: true, ..rule(PEER, "") }]), Err(Rejection::LevelTooLow));
    let import = labelled_put_command(
        &mut source.0,
        "k",
        vec![(VersionLabel::Lineage, ReplicaArrival { modified_ms: 1, lineage: None }.encode())],
    );
    assert_eq!(source.0.apply_command(import), Err(Rejection::LevelTooLow));
}

#[test]
fn a_lineage_keeps_its_text_and_other_text_is_rejected() {
    let [mut one, _] = replicating_pair();
    one.write("k", 1);
    let local = Lineage::from_record(&one.versions("k")[0]);
    let mut lineage = local.with_default_site(one.id());
    let text = lineage.to_string();
    assert_eq!((text.as_str(), text.parse()), ("AYDQlf-8MQYAAIGChIiQoMCAAQGm_retq5Htn9MBAICAQAAA", Ok(lineage)));
    lineage.stamp.time_ms = u64::MAX;
    for text in [String::new(), text.repeat(9), text[..20].to_owned(), local.to_string(), lineage.to_string()] {
        assert!(text.parse::<Lineage>().is_err(), "{text}");
    }
}
