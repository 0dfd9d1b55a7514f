use cairn_storage_api::meta::command::{Command, PolicyHolderName, RootCommand};
use cairn_storage_api::meta::query::{Query, QueryResponse};
use cairn_storage_api::meta::record::{AccessKey, BucketSetting, MAX_SETTING_LEN, UserRecord};
use cairn_storage_base::types::{ROOT_GROUP, UserId};

use super::*;
use crate::check::check_invariants;
use crate::overlay::WriteOverlay;
use crate::testing::{BUCKET, GroupRig, dump_records, open_db};

/// A store with records in every column family.
fn populated_rig(store: GroupStore) -> GroupRig {
    let mut rig = GroupRig::from_store(store);
    rig.apply_command(crate::testing::create_bucket_command(BUCKET)).unwrap();
    for place in 0..200 {
        rig.put_bytes(&format!("inline-{place}"), &[7; 9000]);
    }
    rig.put_chunked_object("large", &[100; 700]);
    let upload = rig.start_upload("made of parts");
    let parts =
        vec![rig.upload_part("made of parts", upload, 1, &[5, 6]), rig.upload_part("made of parts", upload, 2, &[7])];
    rig.complete_upload("made of parts", upload, parts, 18).unwrap();
    let upload = rig.start_upload("open");
    rig.upload_part("open", upload, 4, &[9]);
    rig.apply_command(Command::QueueRepair { hashes: vec![[3; 32]], known: Vec::new() }).unwrap();
    rig.set_setting(BucketSetting::Policy, Some(&[7; MAX_SETTING_LEN])).unwrap();
    rig.set_setting(BucketSetting::Cors, Some(b"cors")).unwrap();
    rig.set_setting(BucketSetting::Cors, None).unwrap();
    rig
}

fn snapshot_frames(store: &GroupStore) -> Vec<Vec<u8>> {
    store.snapshot_reader().unwrap().map(Result::unwrap).collect()
}

fn stream(frames: &[Vec<u8>]) -> impl Iterator<Item = std::io::Result<Vec<u8>>> + '_ {
    frames.iter().cloned().map(Ok)
}

/// Two stores of one group, each with its database.
fn source_and_target() -> (tempfile::TempDir, GroupRig, GroupStore) {
    let dir = tempfile::tempdir().unwrap();
    let open = |name| GroupStore::open(open_db(&dir.path().join(name)), GroupId(3)).unwrap();
    let rig = populated_rig(open("one"));
    let other = open("two");
    (dir, rig, other)
}

#[test]
fn an_installed_snapshot_is_the_state_that_was_read() {
    let (dir, mut rig, other) = source_and_target();
    let frames = snapshot_frames(&rig.store);
    assert!(frames.len() > 5);
    assert!(frames.iter().all(|frame| frame.len() < 2 * TARGET_FRAME_LEN));
    let marker = rig.store.applied_marker().unwrap();
    assert_eq!(rig.store.snapshot_reader().unwrap().marker(), Some(&marker[..]));

    other.install_snapshot(stream(&frames), &marker).unwrap();
    assert_eq!(dump_records(&other), dump_records(&rig.store));
    assert_eq!(other.applied_marker(), Some(marker));
    check_invariants(&other);
    let settings = other.query(&Query::BucketSettings { bucket: BUCKET }).unwrap();
    let QueryResponse::BucketSettings { settings: Some(3), values } = settings else { panic!("{settings:?}") };
    assert_eq!(values, [(BucketSetting::Policy, vec![7; MAX_SETTING_LEN].into())]);

    // Both stores stay identical under further commands.
    rig.put_bytes("more", b"more");
    other.apply(&rig.log[rig.log.len() - 1..], &(rig.log.len() as u64).to_be_bytes()).unwrap();
    assert_eq!(dump_records(&other), dump_records(&rig.store));

    // Install again over the existing state, then reopen from disk.
    other.install_snapshot(stream(&super::tests::snapshot_frames(&rig.store)), b"second").unwrap();
    drop(other);
    let again = GroupStore::open(open_db(&dir.path().join("two")), GroupId(3)).unwrap();
    assert_eq!(again.applied_marker().as_deref(), Some(&b"second"[..]));
    check_invariants(&again);
    let view = again.view();
    assert!(view.keys.whole_family_range(MetaCf::Current).from.ends_with(&3u32.to_be_bytes()));
}

#[test]
fn a_truncated_or_altered_snapshot_leaves_the_old_state() {
    let (_dir, rig, other) = source_and_target();
    let whole = snapshot_frames(&rig.store);
    let mut target = GroupRig::from_store(other);
    target.apply_command(crate::testing::create_bucket_command(BUCKET)).unwrap();
    target.put_bytes("mine", b"mine");
    let before = dump_records(&target.store);

    let mut broken = vec![Vec::new(), whole[..whole.len() - 1].to_vec(), whole[1..].to_vec()];
    broken.push([&whole[..2], &whole[3..]].concat());
    broken.push([&whole[..2], &whole[1..]].concat());
    let mut flipped = whole.clone();
    let last = flipped[2].len() - 1;
    flipped[2][last] ^= 1;
    broken.push(flipped);
    for place in [0, 1, whole.len() - 1] {
        let mut longer = whole.clone();
        longer[place].push(0);
        broken.push(longer);
    }
    for frames in broken {
        assert!(matches!(target.store.install_snapshot(stream(&frames), b"m"), Err(MetaError::BadSnapshot(_))));
        assert_eq!(dump_records(&target.store), before);
    }
    let failing = whole.iter().take(3).cloned().map(Ok).chain([Err(std::io::Error::other("gone"))]);
    assert!(matches!(target.store.install_snapshot(failing, b"m"), Err(MetaError::Transfer(_))));
    assert_eq!(dump_records(&target.store), before);
    assert_eq!(target.list_keys(), ["mine"]);

    target.store.install_snapshot(stream(&whole), b"m").unwrap();
    assert_eq!(target.list_keys().len(), 202);
}

#[test]
fn an_install_interrupted_by_a_crash_is_cleared_at_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let store = GroupStore::open(open_db(dir.path()), GroupId(3)).unwrap();
    let rig = populated_rig(store);
    let before = dump_records(&rig.store);
    let whole = snapshot_frames(&rig.store);
    rig.store.write_snapshot_records(stream(&whole), KeyBuilder::new(GroupId(3), 2)).unwrap();
    drop(rig);

    let store = GroupStore::open(open_db(dir.path()), GroupId(3)).unwrap();
    assert_eq!(dump_records(&store), before);
    let overlay = WriteOverlay::new(&store.db);
    assert!(
        MetaCf::ALL
            .into_iter()
            .all(|cf| overlay.is_range_empty(&KeyBuilder::new(GroupId(3), 2).whole_family_range(cf)).unwrap())
    );
}

#[test]
fn a_wiped_group_is_as_new_and_its_neighbours_stay() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_db(dir.path());
    let neighbours: Vec<_> =
        [2, 4].map(|id| populated_rig(GroupStore::open(db.clone(), GroupId(id)).unwrap())).into_iter().collect();
    let before: Vec<_> = neighbours.iter().map(|rig| dump_records(&rig.store)).collect();
    let mut rig = populated_rig(GroupStore::open(db.clone(), GroupId(3)).unwrap());
    rig.store.wipe().unwrap();
    assert!(dump_records(&rig.store).is_empty());
    assert_eq!(rig.store.applied_marker(), None);
    let after: Vec<_> = neighbours.iter().map(|rig| dump_records(&rig.store)).collect();
    assert_eq!(before, after);

    rig.apply_command(crate::testing::create_bucket_command(BUCKET)).unwrap();
    rig.put_bytes("again", b"again");
    assert_eq!(rig.list_keys(), ["again"]);
}

#[test]
fn a_reader_does_not_see_later_applies() {
    let (_dir, rig, other) = source_and_target();
    let before = dump_records(&rig.store);
    let frames: Vec<_> = {
        let reader = rig.store.snapshot_reader().unwrap();
        let marker = reader.marker().map(<[u8]>::to_vec);
        let index = rig.log.len() as u64 + 1;
        let envelope = cairn_storage_api::meta::CommandEnvelope {
            operation: Default::default(),
            command: crate::testing::delete_objects_command(&["large"]),
            judged: Vec::new(),
            author: None,
        };
        let batch = cairn_storage_api::meta::CommandBatch { stamped_ms: rig.now, envelopes: vec![envelope] };
        rig.store.apply(&[(index, batch)], b"later").unwrap();
        assert_eq!(reader.marker(), marker.as_deref());
        reader.map(Result::unwrap).collect()
    };
    let marker = 210u64.to_be_bytes();
    other.install_snapshot(stream(&frames), &marker).unwrap();
    let mut after = dump_records(&other);
    after.retain(|key, value| before.get(key) != Some(value));
    assert!(after.len() <= 1, "only the marker may differ");
}

#[test]
fn a_snapshot_of_the_root_group_includes_all_iam_data() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name| GroupStore::open(open_db(&dir.path().join(name)), ROOT_GROUP).unwrap();
    let mut rig = GroupRig::from_store(open("one"));
    let other = open("two");
    let ann = "ann".to_owned();
    let staff = "staff".to_owned();
    let user = UserRecord::new(UserId([1; 16]), &ann, "A", "s");
    let key = AccessKey::new(user.id, "B", "s", 0);
    let attach = |holder| RootCommand::Attach { holder, policy: "p".to_owned(), attached: true, builtin: false };
    for command in [
        RootCommand::AddUser { user },
        RootCommand::AddKey { key },
        RootCommand::PutPolicy { name: "p".to_owned(), text: "t".to_owned() },
        RootCommand::PutGroup { name: staff.clone() },
        RootCommand::SetMember { group: staff.clone(), user: ann.clone(), member: true },
        attach(PolicyHolderName::User(ann)),
        attach(PolicyHolderName::Group(staff)),
    ] {
        rig.apply_command(Command::Root(command)).unwrap();
    }

    other.install_snapshot(stream(&snapshot_frames(&rig.store)), &rig.store.applied_marker().unwrap()).unwrap();
    assert_eq!(dump_records(&other), dump_records(&rig.store));
    check_invariants(&other);
    let query = Query::UserTable { known: 0 };
    let response = other.query(&query).unwrap();
    assert_eq!(response, rig.query(query));
    let QueryResponse::UserTable { table: Some(table), .. } = response else { panic!("{response:?}") };
    let counts = [table.users.len(), table.rights.len(), table.keys.len(), table.groups.len(), table.policies.len()];
    assert_eq!(counts, [1; 5]);
}
