use cairn_storage_api::meta::command::{Command, RootCommand};
use cairn_storage_api::meta::history::{HistoryCommand, SnapshotSchedule};
use cairn_storage_api::meta::record::{DirectoryState, QuotaShareChange, UserRecord};
use cairn_storage_api::meta::replication::{ReplicationConfig, ReplicationDestination, ReplicationRule, RuleSyntax};
use cairn_storage_api::meta::undelete::DeletedBucket;
use cairn_storage_api::meta::{TypedCommand, TypedQuery, commands, queries};
use cairn_storage_base::types::GroupId;

use super::*;
use crate::check::check_invariants;
use crate::testing::{BUCKET, GroupRig, delete_objects_command};

const OWNER: UserId = UserId([9; 16]);
const HOUR_MS: u64 = 60 * 60 * 1000;

fn submit<C: TypedCommand>(rig: &mut GroupRig, command: C) -> Result<C::Response, Rejection> {
    rig.apply_command(command.encode()).map(|outcome| C::decode(outcome).unwrap())
}

fn read<Q: TypedQuery>(rig: &GroupRig, query: Q) -> Q::Response {
    Q::decode(rig.query(query.encode())).unwrap()
}

/// Returns a bucket with a window of an hour and the objects `a` and `b`.
fn group_with_window(level: ClusterLevel) -> GroupRig {
    let mut rig = GroupRig::with_bucket();
    rig.apply_command(Command::SetLevel { level }).unwrap();
    submit(&mut rig, HistoryCommand::SetWindow { bucket: BUCKET, window_ms: Some(HOUR_MS) }).unwrap();
    rig.put_chunked_object("a", &[100]);
    rig.put_chunked_object("b", &[200]);
    rig.now += 1000;
    rig
}

fn empty_and_delete_bucket(rig: &mut GroupRig) -> Option<DeletedBucket> {
    rig.apply_command(delete_objects_command(&["a", "b"])).unwrap();
    begin_deletion(rig)
}

fn begin_deletion(rig: &mut GroupRig) -> Option<DeletedBucket> {
    rig.apply_command(Command::SealBucket { bucket: BUCKET }).unwrap();
    read(rig, queries::DeletedBucket { bucket: BUCKET }).map(|(bucket, _)| bucket)
}

fn undelete(rig: &mut GroupRig, name: &str, owner: UserId) -> Result<CommandOutcome, Rejection> {
    submit(rig, HistoryCommand::Undelete { bucket: BUCKET, incarnation: 0, name: name.to_owned(), owner })
}

#[test]
fn level_4_retains_nothing() {
    let mut rig = group_with_window(ClusterLevel::V4);
    assert_eq!(empty_and_delete_bucket(&mut rig), None);
    assert_eq!(read(&rig, queries::SealedBuckets {}), [BUCKET]);
    assert_eq!(undelete(&mut rig, "new", OWNER), Err(Rejection::LevelTooLow));
}

#[test]
fn a_pause_starts_a_new_run_of_deletes_unless_the_bucket_is_already_empty() {
    for (first, since_ms) in [(&["a"][..], 0), (&["a", "b"], HOUR_MS / 4)] {
        let mut rig = group_with_window(ClusterLevel::V5);
        rig.apply_command(delete_objects_command(first)).unwrap();
        rig.now += HOUR_MS / 4;
        assert_eq!(empty_and_delete_bucket(&mut rig).unwrap().emptied_ms, Some(rig.now - since_ms));
    }
}

#[test]
fn a_write_ends_a_short_run_of_deletes_but_not_a_mass_delete() {
    for (deletes, since_ms, later_writes) in [(10, 0, 0), (11, 5000, 1)] {
        let mut rig = group_with_window(ClusterLevel::V5);
        rig.apply_command(delete_objects_command(&vec!["a"; deletes])).unwrap();
        rig.put_bytes("a", b"late");
        rig.now += 5000;
        let deleted = empty_and_delete_bucket(&mut rig).unwrap();
        assert_eq!((deleted.emptied_ms, deleted.later_writes), (Some(rig.now - since_ms), later_writes));
    }
}

#[test]
fn regular_cleanups_of_a_bucket_in_use_are_not_one_run() {
    let mut rig = group_with_window(ClusterLevel::V5);
    for _ in 0..3 {
        rig.apply_command(delete_objects_command(&["temporary"; 100])).unwrap();
        rig.put_bytes("a", b"newer");
        rig.now += HOUR_MS / 12;
    }
    let deleted = empty_and_delete_bucket(&mut rig).unwrap();
    assert_eq!((deleted.emptied_ms, deleted.later_writes), (Some(rig.now), 0));
}

#[test]
fn a_deleted_bucket_counts_for_its_owner_until_it_expires_or_gets_a_new_owner() {
    let other = UserId([3; 16]);
    let used = |rig: &GroupRig| [OWNER, other].map(|user| read(rig, queries::OfUser { user }).0.unwrap().held.1);
    for expires in [false, true] {
        let mut rig = group_with_window(ClusterLevel::V5);
        empty_and_delete_bucket(&mut rig);
        for user in [OWNER, other] {
            rig.apply_command(Command::Share { user, change: QuotaShareChange::Quota(Some(Quota::default())) })
                .unwrap();
        }
        assert_eq!(used(&rig), [300, 0]);
        rig.now += HOUR_MS + u64::from(expires);
        rig.collect_all_garbage(100, 0);
        assert_eq!(undelete(&mut rig, "new", other).is_err(), expires);
        rig.now += 60_000;
        rig.collect_all_garbage(100, 0);
        assert_eq!(used(&rig), [0, if expires { 0 } else { 300 }]);
        check_invariants(&rig.store);
    }
}

#[test]
fn schedules_and_replication_resume_but_a_renamed_bucket_does_not_replicate() {
    let rule = ReplicationRule {
        id: String::new(),
        priority: 0,
        enabled: true,
        prefix: String::new(),
        tags: Vec::new(),
        delete_markers: true,
        existing_objects: false,
        destination: ReplicationDestination { target: "site".to_owned(), bucket: "copy".to_owned() },
        storage_class: None,
        form: RuleSyntax::default(),
        paused: false,
        extras: Vec::new(),
    };
    let rules = ReplicationConfig { role: String::new(), rules: vec![rule] }.encode();
    for (name, queued) in [(format!("bucket-{BUCKET}"), 1), ("new".to_owned(), 0)] {
        let mut rig = group_with_window(ClusterLevel::V5);
        let schedule = SnapshotSchedule { name: "often".to_owned(), every_ms: 1000, keep: 2 };
        rig.apply_command(delete_objects_command(&["a", "b"])).unwrap();
        rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
        rig.set_setting(BucketSetting::Replication, Some(&rules)).unwrap();
        submit(&mut rig, HistoryCommand::PutSchedule { bucket: BUCKET, schedule: schedule.clone() }).unwrap();
        begin_deletion(&mut rig);
        rig.collect_all_garbage(100, 0);
        undelete(&mut rig, &name, OWNER).unwrap();
        assert_eq!(undelete(&mut rig, "second-name", OWNER), Err(Rejection::UnknownBucket));
        let overview = read(&rig, queries::Overview { bucket: BUCKET }).unwrap();
        assert_eq!((overview.schedules, overview.snapshots.len()), (vec![schedule], 1));
        rig.put_bytes("c", b"new");
        assert_eq!(read(&rig, queries::Backlogs {})[0].entries, queued);
        check_invariants(&rig.store);
    }
}

#[test]
fn a_delayed_delete_does_not_free_the_name_of_an_undeleted_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let mut rig = GroupRig::for_root_group(dir.path());
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V5 }).unwrap();
    let user = UserRecord { id: OWNER, root: false, ..crate::testing::test_user("owner") };
    submit(&mut rig, RootCommand::AddUser { user }).unwrap();
    let entry_of = |rig: &GroupRig| read(rig, queries::Directory { name: "b".to_owned() });
    let mut delayed = Vec::new();
    for incarnation in 0..2 {
        rig.now += 1;
        let bucket = BucketRecord::new(BUCKET, "b", OWNER);
        let entry = submit(&mut rig, commands::ReclaimBucket { bucket, group: GroupId(1), incarnation }).unwrap();
        assert_eq!(read(&rig, queries::DirectoryUnfinished {}), std::slice::from_ref(&entry));
        let cancel = RootCommand::GiveUpBucket { name: "b".to_owned(), bucket: BUCKET };
        assert_eq!(submit(&mut rig, cancel), Err(Rejection::Exists));
        for command in [&delayed[..], &[RootCommand::SettleBucket { entry, keep: true }], &delayed].concat() {
            submit(&mut rig, command).unwrap();
        }
        let entry = entry_of(&rig).unwrap();
        assert_eq!((entry.id, entry.state), (BUCKET, DirectoryState::Active));
        delayed = vec![RootCommand::SettleBucket { entry, keep: false }];
        submit(&mut rig, delayed[0].clone()).unwrap();
        assert_eq!(entry_of(&rig), None);
    }
}
