use cairn_storage_api::meta::command::{Command, CommandEnvelope, MAX_SETTING_LEN_WHEN_FULL};
use cairn_storage_api::meta::query::{Query, QueryResponse};

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig, create_bucket_command, delete_objects_command, setting_command};

/// Returns the settings epoch and the settings.
fn settings(rig: &GroupRig, bucket: BucketId) -> (u64, Vec<(BucketSetting, Bytes)>) {
    match rig.query(Query::BucketSettings { bucket }) {
        QueryResponse::BucketSettings { settings: Some(epoch), values } => (epoch, values),
        other => panic!("{other:?}"),
    }
}

fn value(bytes: &'static [u8]) -> Bytes {
    Bytes::from_static(bytes)
}

#[test]
fn settings_are_set_replaced_and_removed_and_every_change_counts() {
    let mut rig = GroupRig::with_bucket();
    assert_eq!(settings(&rig, BUCKET), (0, Vec::new()));
    assert_eq!(rig.set_setting(BucketSetting::Cors, None), Ok(0), "there is none");
    assert_eq!(rig.set_setting(BucketSetting::Cors, Some(b"cors")), Ok(1));
    assert_eq!(rig.set_setting(BucketSetting::Policy, Some(b"policy")), Ok(2));
    assert_eq!(rig.set_setting(BucketSetting::Policy, Some(b"other")), Ok(3));
    assert_eq!(rig.set_setting(BucketSetting::Policy, Some(b"other")), Ok(3), "the same again");
    assert_eq!(rig.set_setting(BucketSetting::Tagging, Some(b"")), Ok(4), "an empty value differs from no value");
    let all = vec![
        (BucketSetting::Policy, value(b"other")),
        (BucketSetting::Tagging, value(b"")),
        (BucketSetting::Cors, value(b"cors")),
    ];
    assert_eq!(settings(&rig, BUCKET), (4, all));
    for (place, setting) in [BucketSetting::Policy, BucketSetting::Tagging, BucketSetting::Cors].into_iter().enumerate()
    {
        assert_eq!(rig.set_setting(setting, None), Ok(5 + place as u64));
    }
    assert_eq!(settings(&rig, BUCKET), (7, Vec::new()), "an epoch never goes back");
    check_invariants(&rig.store);
}

#[test]
fn a_command_authorized_under_other_settings_changes_nothing() {
    let mut rig = GroupRig::with_bucket();
    let with_epochs = |rig: &mut GroupRig, command, epoch| CommandEnvelope {
        judged: vec![(BUCKET, epoch)],
        ..rig.next_envelope(command)
    };
    let policy = |bytes: &'static [u8]| setting_command(BucketSetting::Policy, Some(bytes));
    let run = |rig: &mut GroupRig, command, epoch| {
        let envelope = with_epochs(rig, command, epoch);
        rig.apply(vec![envelope]).remove(0)
    };
    assert_eq!(run(&mut rig, policy(b"one"), 1), Err(Rejection::SettingsChanged));
    assert_eq!(run(&mut rig, policy(b"one"), 0), Ok(CommandOutcome::Settings(1)));
    assert_eq!(rig.set_setting(BucketSetting::Acl, Some(b"acl")), Ok(2));
    // Also for another setting, and if the value is already set.
    assert_eq!(run(&mut rig, policy(b"one"), 1), Err(Rejection::SettingsChanged));
    assert_eq!(run(&mut rig, setting_command(BucketSetting::Policy, None), 1), Err(Rejection::SettingsChanged));
    // The check applies to every kind of command.
    rig.put_bytes("key", b"bytes");
    assert_eq!(run(&mut rig, delete_objects_command(&["key"]), 1), Err(Rejection::SettingsChanged));
    assert_eq!(rig.list_keys(), ["key"]);
    assert_eq!(run(&mut rig, delete_objects_command(&["key"]), 2), Ok(CommandOutcome::Deleted(vec![Ok(true)])));
    assert_eq!(run(&mut rig, Command::SealBucket { bucket: BUCKET }, 1), Err(Rejection::SettingsChanged));
    // The command itself checks that a bucket exists. With several buckets, all epochs must match.
    let unknown = BucketId(BUCKET.0 + 7);
    for (other, expected) in [(2, Ok(CommandOutcome::Done)), (1, Err(Rejection::SettingsChanged))] {
        let with_epochs = vec![(unknown, 9), (BUCKET, other)];
        let envelope = CommandEnvelope { judged: with_epochs, ..rig.next_envelope(Command::Nothing) };
        assert_eq!(rig.apply(vec![envelope]), [expected]);
    }
    assert_eq!(
        settings(&rig, BUCKET),
        (2, vec![(BucketSetting::Policy, value(b"one")), (BucketSetting::Acl, value(b"acl"))])
    );
    // Of two commands in one entry, the first wins.
    let envelopes = [policy(b"two"), policy(b"three")].map(|command| with_epochs(&mut rig, command, 2)).to_vec();
    assert_eq!(rig.apply(envelopes), [Ok(CommandOutcome::Settings(3)), Err(Rejection::SettingsChanged)]);
    assert_eq!(settings(&rig, BUCKET).1[0], (BucketSetting::Policy, value(b"two")));
}

#[test]
fn a_change_that_is_sent_again_counts_once() {
    let mut rig = GroupRig::with_bucket();
    let [first, second] =
        [b"one", b"two"].map(|bytes| rig.next_envelope(setting_command(BucketSetting::Policy, Some(bytes))));
    for _ in 0..2 {
        assert_eq!(rig.apply(vec![first.clone()]), [Ok(CommandOutcome::Settings(1))]);
    }
    assert_eq!(rig.apply(vec![second]), [Ok(CommandOutcome::Settings(2))]);
    assert_eq!(rig.apply(vec![first]), [Ok(CommandOutcome::Settings(1))], "the original result");
    assert_eq!(settings(&rig, BUCKET), (2, vec![(BucketSetting::Policy, value(b"two"))]));
}

#[test]
fn a_value_is_bounded() {
    let mut rig = GroupRig::with_bucket();
    let longest = vec![7; MAX_SETTING_LEN];
    let longer = vec![7; MAX_SETTING_LEN + 1];
    assert_eq!(rig.set_setting(BucketSetting::Acl, Some(&longest)), Ok(1));
    assert_eq!(rig.set_setting(BucketSetting::Acl, Some(&longer)), Err(Rejection::Invalid));
    assert_eq!(settings(&rig, BUCKET), (1, vec![(BucketSetting::Acl, longest.into())]));
}

#[test]
fn buckets_have_settings_of_their_own() {
    let mut rig = GroupRig::with_bucket();
    let next = BucketId(BUCKET.0 + 1);
    assert_eq!(rig.apply_command(set_setting_command(next)), Err(Rejection::UnknownBucket));
    rig.apply_command(create_bucket_command(next)).unwrap();
    rig.set_setting(BucketSetting::Policy, Some(b"mine")).unwrap();
    assert_eq!(settings(&rig, next), (0, Vec::new()));
    assert_eq!(rig.apply_command(set_setting_command(next)), Ok(CommandOutcome::Settings(1)));
    rig.set_setting(BucketSetting::Policy, None).unwrap();
    assert_eq!(settings(&rig, next), (1, vec![(BucketSetting::Policy, value(b"its"))]));
    check_invariants(&rig.store);
}

fn set_setting_command(bucket: BucketId) -> Command {
    Command::SetBucketSetting { bucket, setting: BucketSetting::Policy, value: Some(value(b"its")) }
}

#[test]
fn full_disks_still_allow_removing_settings_and_setting_policies() {
    let grows = |value: Option<usize>| {
        let value = value.map(|len| vec![7; len].into());
        Command::SetBucketSetting { bucket: BUCKET, setting: BucketSetting::Policy, value }.consumes_space()
    };
    let lens = [None, Some(0), Some(MAX_SETTING_LEN_WHEN_FULL), Some(MAX_SETTING_LEN_WHEN_FULL + 1)];
    assert_eq!(lens.map(grows), [false, false, false, true]);
}

/// Pins the encoding used in logs. A change here is a format change.
#[test]
fn the_encoding_of_the_command_is_frozen() {
    let bytes = postcard::to_stdvec(&setting_command(BucketSetting::Cors, Some(b"v"))).unwrap();
    assert_eq!(bytes, [17, 7, 5, 1, 1, b'v']);
}

#[test]
fn a_new_bucket_gets_its_initial_settings_and_an_existing_one_keeps_its_own() {
    let mut rig = GroupRig::with_bucket();
    let create_with = |id: BucketId, value: &'static [u8]| {
        let Command::CreateBucket { bucket } = create_bucket_command(id) else { panic!() };
        Command::CreateBucketWith {
            bucket,
            settings: vec![
                (BucketSetting::OwnershipControls, Bytes::from_static(value)),
                (BucketSetting::Acl, Bytes::from_static(b"acl")),
            ],
        }
    };
    let set = vec![(BucketSetting::OwnershipControls, value(b"one")), (BucketSetting::Acl, value(b"acl"))];
    let other = BucketId(BUCKET.0 + 1);
    assert!(matches!(rig.apply_command(create_with(other, b"one")), Ok(CommandOutcome::Bucket(_))));
    assert_eq!(settings(&rig, other), (1, set.clone()));
    assert!(
        matches!(rig.apply_command(create_with(other, b"two")), Ok(CommandOutcome::Bucket(_))),
        "the bucket already exists"
    );
    assert_eq!(settings(&rig, other), (1, set));
    assert!(matches!(rig.apply_command(create_with(BUCKET, b"one")), Ok(CommandOutcome::Bucket(_))));
    assert_eq!(settings(&rig, BUCKET), (0, Vec::new()));
    check_invariants(&rig.store);
}
