use cairn_storage_api::meta::command::Command;
use cairn_storage_api::meta::query::{Query, QueryResponse};
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_base::types::{ClusterGeneration, ClusterId, GroupId, RecoveryEvent};

use super::*;
use crate::testing::{GroupRig, create_bucket_command, test_user};

struct TestRootGroup {
    _dir: tempfile::TempDir,
    rig: GroupRig,
}

impl TestRootGroup {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let rig = GroupRig::for_root_group(dir.path());
        Self { _dir: dir, rig }
    }

    fn run(&mut self, command: RootCommand) -> Result<CommandOutcome, Rejection> {
        self.rig.apply_command(Command::Root(command))
    }

    fn add_user(&mut self, name: &str) -> UserId {
        let user = test_user(name);
        let id = user.id;
        self.run(RootCommand::AddUser { user }).unwrap();
        id
    }

    fn reserve_bucket(&mut self, name: &str, owner: UserId) -> Result<DirectoryEntry, Rejection> {
        let name = name.to_owned();
        let region = "us-east-1".to_owned();
        match self.run(RootCommand::ReserveBucket { name, owner, region, group: GroupId(1) }) {
            Ok(CommandOutcome::Directory(entry)) => Ok(entry),
            Ok(other) => panic!("{other:?}"),
            Err(rejection) => Err(rejection),
        }
    }

    fn activate_bucket(&mut self, name: &str, bucket: BucketId) -> Result<CommandOutcome, Rejection> {
        self.run(RootCommand::ActivateBucket { name: name.to_owned(), bucket })
    }

    fn list_buckets(
        &self,
        owner: Option<UserId>,
        prefix: &str,
        after: Option<&str>,
        limit: u32,
    ) -> (Vec<String>, bool) {
        let prefix = prefix.to_owned();
        let after = after.map(str::to_owned);
        bucket_names(self.rig.query(Query::DirectoryList { owner, prefix, after, limit }))
    }

    fn users(&self) -> Vec<String> {
        match self.rig.query(Query::Users) {
            QueryResponse::Users(users) => users.into_iter().map(|user| user.name).collect(),
            other => panic!("{other:?}"),
        }
    }

    fn user_table(&self, known: u64) -> (u64, Option<Vec<String>>) {
        match self.rig.query(Query::UserTable { known }) {
            QueryResponse::UserTable { epoch, table } => {
                (epoch, table.map(|table| table.users.into_iter().map(|user| user.name).collect()))
            }
            other => panic!("{other:?}"),
        }
    }

    /// Checks the effect of a user change: a new epoch, and these users for a caller that has the old one.
    fn assert_users_changed(&self, known: u64, users: &[&str]) -> u64 {
        let (epoch, actual) = self.user_table(known);
        assert_ne!(epoch, known);
        assert_eq!(actual.unwrap(), users);
        assert_eq!(self.user_table(epoch), (epoch, None));
        epoch
    }
}

fn bucket_names(response: QueryResponse) -> (Vec<String>, bool) {
    match response {
        QueryResponse::DirectoryList { entries, more } => (entries.into_iter().map(|entry| entry.name).collect(), more),
        other => panic!("{other:?}"),
    }
}

fn cluster_map(cluster: u8, epoch: u64) -> ClusterMap {
    ClusterMap { cluster: ClusterId([cluster; 16]), epoch: Epoch(epoch), ..ClusterMap::default() }
}

#[test]
fn the_map_is_formed_once_and_replaced_epoch_by_epoch() {
    let mut root = TestRootGroup::new();
    assert_eq!(root.rig.query(Query::Map), QueryResponse::Map(None));
    let replace = |expected, map| RootCommand::ReplaceMap { expected: Epoch(expected), map };
    assert_eq!(root.run(replace(0, cluster_map(1, 1))), Err(Rejection::MapChanged));
    assert_eq!(
        root.run(RootCommand::FormCluster { map: cluster_map(1, 1) }),
        Ok(CommandOutcome::Map(Box::new(cluster_map(1, 1))))
    );
    assert_eq!(root.run(RootCommand::FormCluster { map: cluster_map(2, 1) }), Err(Rejection::Exists));
    assert_eq!(root.run(replace(1, cluster_map(1, 1))), Ok(CommandOutcome::Map(Box::new(cluster_map(1, 2)))));
    assert_eq!(root.run(replace(1, cluster_map(1, 1))), Err(Rejection::MapChanged));
    assert_eq!(root.run(replace(2, cluster_map(2, 3))), Err(Rejection::Invalid), "of another cluster");
    assert_eq!(root.rig.query(Query::Map), QueryResponse::Map(Some(Box::new(cluster_map(1, 2)))));
}

#[test]
fn a_recovery_skips_epochs_and_cannot_be_undone() {
    let mut root = TestRootGroup::new();
    let replace = |expected, map| RootCommand::ReplaceMap { expected: Epoch(expected), map };
    root.run(RootCommand::FormCluster { map: cluster_map(1, 1) }).unwrap();
    // Only a recovery can skip epochs.
    assert_eq!(root.run(replace(1, cluster_map(1, 900))), Ok(CommandOutcome::Map(Box::new(cluster_map(1, 2)))));
    let generation =
        ClusterGeneration::default().with_recovery(RecoveryEvent { id: 7, last: Epoch(4), first: Epoch(900) });
    let recovered = ClusterMap { generation, ..cluster_map(1, 900) };
    assert_eq!(root.run(replace(2, recovered.clone())), Ok(CommandOutcome::Map(Box::new(recovered.clone()))));
    assert_eq!(root.run(replace(900, cluster_map(1, 900))), Err(Rejection::Invalid));
    let generation =
        ClusterGeneration::default().with_recovery(RecoveryEvent { id: 8, last: Epoch(4), first: Epoch(900) });
    assert_eq!(root.run(replace(900, ClusterMap { generation, ..cluster_map(1, 900) })), Err(Rejection::Invalid));
    let next = ClusterMap { epoch: Epoch(901), ..recovered.clone() };
    assert_eq!(root.run(replace(900, recovered)), Ok(CommandOutcome::Map(Box::new(next))));
}

#[test]
fn names_and_access_keys_of_users_are_unique() {
    let mut root = TestRootGroup::new();
    let ann = root.add_user("ann");
    root.add_user("bob");
    let same_key = UserRecord { access_key: "AKann".to_owned(), ..test_user("eve") };
    for taken in [test_user("ann"), same_key, UserRecord { id: ann, ..test_user("eve") }] {
        assert_eq!(root.run(RootCommand::AddUser { user: taken }), Err(Rejection::Exists));
    }
    assert_eq!(root.run(RootCommand::RemoveUser { name: "eve".to_owned() }), Err(Rejection::NoSuchUser));
    root.run(RootCommand::RemoveUser { name: "ann".to_owned() }).unwrap();
    assert_eq!(root.rig.query(Query::UserByAccessKey { access_key: "AKann".to_owned() }), QueryResponse::User(None));
    assert_eq!(root.rig.query(Query::UserById { id: ann }), QueryResponse::User(None));
    assert_eq!(root.users(), ["bob"]);
    root.add_user("ann");
    assert_eq!(root.users(), ["ann", "bob"]);
}

#[test]
fn the_root_user_keeps_its_id_when_its_keys_are_replaced() {
    let mut root = TestRootGroup::new();
    root.add_user("ann");
    let set = |name: &str, key: &str| {
        let user = UserRecord { access_key: key.to_owned(), ..test_user(name) };
        RootCommand::SetRootUser { user }
    };
    assert_eq!(root.run(set("root", "AKann")), Err(Rejection::Exists));
    assert_eq!(root.run(set("ann", "AK1")), Err(Rejection::Exists));
    root.run(set("root", "AK1")).unwrap();
    let Ok(CommandOutcome::User(second)) = root.run(set("other", "AK2")) else { panic!() };
    assert_eq!((second.id, &*second.name, second.root), (test_user("root").id, "root", true));
    assert_eq!(root.rig.query(Query::UserByAccessKey { access_key: "AK1".to_owned() }), QueryResponse::User(None));
    let by_key = root.rig.query(Query::UserByAccessKey { access_key: "AK2".to_owned() });
    assert_eq!(by_key, QueryResponse::User(Some(second)));
    assert_eq!(root.run(set("root", "AK2")).map(|_| ()), Ok(()), "the same again");
    assert_eq!(root.run(RootCommand::RemoveUser { name: "root".to_owned() }), Err(Rejection::Invalid));
    let another = UserRecord { root: true, ..test_user("eve") };
    assert_eq!(root.run(RootCommand::AddUser { user: another }), Err(Rejection::Invalid));
    assert_eq!(root.users(), ["ann", "root"]);
}

#[test]
fn the_user_table_epoch_changes_exactly_when_the_table_does() {
    let mut root = TestRootGroup::new();
    assert_eq!(root.user_table(0), (0, None), "as in a directory of a release that had no epoch");
    assert_eq!(root.user_table(u64::MAX), (0, Some(Vec::new())));
    root.run(RootCommand::SetRootUser { user: test_user("root") }).unwrap();
    let formed = root.assert_users_changed(0, &["root"]);
    root.run(RootCommand::SetRootUser { user: test_user("root") }).unwrap();
    assert_eq!(root.user_table(formed), (formed, None), "the same keys");
    root.run(RootCommand::SetRootUser { user: UserRecord { secret_key: "new".to_owned(), ..test_user("root") } })
        .unwrap();
    let other_key = root.assert_users_changed(formed, &["root"]);
    let ann = root.add_user("ann");
    let added = root.assert_users_changed(other_key, &["ann", "root"]);

    assert_eq!(root.run(RootCommand::AddUser { user: test_user("ann") }), Err(Rejection::Exists));
    let entry = root.reserve_bucket("b", ann).unwrap();
    assert_eq!(root.run(RootCommand::RemoveUser { name: "ann".to_owned() }), Err(Rejection::UserHasBuckets));
    root.run(RootCommand::FreeBucket { name: "b".to_owned(), bucket: entry.id }).unwrap();
    assert_eq!(root.user_table(added), (added, None));
    root.run(RootCommand::RemoveUser { name: "ann".to_owned() }).unwrap();
    let removed = root.assert_users_changed(added, &["root"]);
    assert!(formed < other_key && other_key < added && added < removed);
    assert_eq!(root.user_table(u64::MAX), (removed, Some(vec!["root".to_owned()])));
}

/// One cluster is recovered from a voter that missed the last change. Both then have a change at the same log index.
#[test]
fn a_user_epoch_lost_in_a_recovery_is_not_reused() {
    let [mut lost, mut recovered] = [TestRootGroup::new(), TestRootGroup::new()];
    for root in [&mut lost, &mut recovered] {
        root.run(RootCommand::FormCluster { map: cluster_map(1, 1) }).unwrap();
        root.add_user("ann");
    }
    lost.add_user("bob");
    lost.add_user("eve");
    let generation =
        ClusterGeneration::default().with_recovery(RecoveryEvent { id: 7, last: Epoch(1), first: Epoch(900) });
    let map = ClusterMap { generation, ..cluster_map(1, 900) };
    recovered.run(RootCommand::ReplaceMap { expected: Epoch(1), map }).unwrap();
    recovered.add_user("joe");
    assert_eq!(lost.rig.log.len(), recovered.rig.log.len());
    let (known, _) = lost.user_table(0);
    recovered.assert_users_changed(known, &["ann", "joe"]);
}

#[test]
fn only_an_unchanged_user_table_is_confirmed_without_a_scan() {
    let mut root = TestRootGroup::new();
    root.add_user("ann");
    let (epoch, _) = root.user_table(0);
    let query_in_memory =
        |root: &TestRootGroup| root.rig.store.try_query_without_disk_io(&Query::UserTable { known: epoch }).unwrap();
    assert_eq!(query_in_memory(&root), Some(QueryResponse::UserTable { epoch, table: None }));
    root.add_user("bob");
    assert_eq!(query_in_memory(&root), None);
}

/// A voter may have applied the first changes under a release that kept no epoch.
#[test]
fn voters_agree_on_the_epoch_even_if_some_applied_changes_without_one() {
    let [mut all, mut later] = [TestRootGroup::new(), TestRootGroup::new()];
    all.add_user("ann");
    later.run(RootCommand::FreeBucket { name: "nothing".to_owned(), bucket: BucketId(1) }).unwrap();
    for root in [&mut all, &mut later] {
        root.add_user("bob");
    }
    assert_eq!(all.user_table(0).0, later.user_table(0).0);
}

#[test]
fn a_bucket_is_reserved_activated_and_freed() {
    let mut root = TestRootGroup::new();
    let ann = root.add_user("ann");
    assert_eq!(root.reserve_bucket("b", UserId([9; 16])).unwrap_err(), Rejection::NoSuchUser);
    let entry = root.reserve_bucket("b", ann).unwrap();
    assert_eq!((entry.state, entry.created_ms), (DirectoryState::Creating, root.rig.now));
    assert_eq!(root.reserve_bucket("b", ann).unwrap_err(), Rejection::BucketTaken(Box::new(entry.clone())));
    assert_eq!(root.list_buckets(None, "", None, 10), (vec![], false));
    assert_eq!(bucket_names(root.rig.query(Query::DirectoryUnfinished)).0, ["b"]);

    assert_eq!(root.activate_bucket("b", BucketId(99)), Err(Rejection::UnknownBucket));
    assert_eq!(root.activate_bucket("none", entry.id), Err(Rejection::UnknownBucket));
    for _ in 0..2 {
        assert_eq!(root.activate_bucket("b", entry.id), Ok(CommandOutcome::Done));
    }
    assert_eq!(root.list_buckets(None, "", None, 10).0, ["b"]);
    assert!(bucket_names(root.rig.query(Query::DirectoryUnfinished)).0.is_empty());
    let QueryResponse::Directory(Some(actual)) = root.rig.query(Query::Directory { name: "b".to_owned() }) else {
        panic!()
    };
    assert_eq!(actual, DirectoryEntry { state: DirectoryState::Active, ..entry.clone() });

    let free = |bucket| RootCommand::FreeBucket { name: "b".to_owned(), bucket };
    let remove = RootCommand::RemoveUser { name: "ann".to_owned() };
    assert_eq!(root.run(free(BucketId(99))), Ok(CommandOutcome::Done));
    assert_eq!(root.run(remove.clone()), Err(Rejection::UserHasBuckets));
    for _ in 0..2 {
        assert_eq!(root.run(free(entry.id)), Ok(CommandOutcome::Done));
    }
    let again = root.reserve_bucket("b", ann).unwrap();
    assert!(again.id > entry.id, "an id is never used again");
    root.run(free(again.id)).unwrap();
    assert!(bucket_names(root.rig.query(Query::DirectoryUnfinished)).0.is_empty());
    assert_eq!(root.run(remove), Ok(CommandOutcome::Done));
}

#[test]
fn a_reservation_can_be_cancelled_only_until_the_bucket_is_active() {
    let mut root = TestRootGroup::new();
    let ann = root.add_user("ann");
    let cancel = |bucket| RootCommand::GiveUpBucket { name: "b".to_owned(), bucket };
    let first = root.reserve_bucket("b", ann).unwrap();
    assert_eq!(root.run(cancel(BucketId(99))), Ok(CommandOutcome::Done));
    assert_eq!(root.run(cancel(first.id)), Ok(CommandOutcome::Done));
    assert_eq!(root.activate_bucket("b", first.id), Err(Rejection::UnknownBucket));
    assert!(bucket_names(root.rig.query(Query::DirectoryUnfinished)).0.is_empty());
    let second = root.reserve_bucket("b", ann).unwrap();
    assert_eq!(root.activate_bucket("b", first.id), Err(Rejection::UnknownBucket), "it is another bucket's by now");
    root.activate_bucket("b", second.id).unwrap();
    assert_eq!(root.run(cancel(first.id)), Ok(CommandOutcome::Done));
    assert_eq!(root.run(cancel(second.id)), Err(Rejection::Exists));
    assert_eq!(root.list_buckets(Some(ann), "", None, 10).0, ["b"]);
}

#[test]
fn buckets_are_listed_by_name_for_one_owner_or_for_all() {
    let mut root = TestRootGroup::new();
    let ann = root.add_user("ann");
    let bob = root.add_user("bob");
    for (name, owner) in [("c", bob), ("a1", ann), ("a2", bob), ("b", ann), ("a3", ann)] {
        let entry = root.reserve_bucket(name, owner).unwrap();
        root.activate_bucket(name, entry.id).unwrap();
    }
    root.reserve_bucket("a0", ann).unwrap();
    let list = |owner, prefix, after, limit| {
        let (names, more) = root.list_buckets(owner, prefix, after, limit);
        (names.join(" "), more)
    };
    assert_eq!(list(None, "", None, 10), ("a1 a2 a3 b c".to_owned(), false));
    assert_eq!(list(None, "", Some("a2"), 2), ("a3 b".to_owned(), true));
    assert_eq!(list(None, "a", None, 3), ("a1 a2 a3".to_owned(), false));
    assert_eq!(list(None, "a", Some("b"), 3), (String::new(), false));
    assert_eq!(list(Some(ann), "", None, 2), ("a1 a3".to_owned(), true));
    assert_eq!(list(Some(ann), "a", Some("a1"), 2), ("a3".to_owned(), false));
    assert_eq!(list(Some(bob), "", None, 2), ("a2 c".to_owned(), false));
    assert_eq!(list(Some(bob), "", None, 0), (String::new(), false));
}

#[test]
fn root_and_metadata_groups_reject_requests_meant_for_the_other() {
    let mut root = TestRootGroup::new();
    assert_eq!(root.rig.apply_command(create_bucket_command(BucketId(1))), Err(Rejection::Invalid));
    assert_eq!(root.rig.apply_command(Command::Nothing), Ok(CommandOutcome::Done));
    assert_eq!(root.rig.query(Query::SealedBuckets), QueryResponse::Invalid);
    let set = Command::SetBucketSetting { bucket: BucketId(1), setting: BucketSetting::Acl, value: None };
    assert_eq!(root.rig.apply_command(set), Err(Rejection::Invalid));
    assert_eq!(root.rig.query(Query::BucketSettings { bucket: BucketId(1) }), QueryResponse::Invalid);
    let mut other = GroupRig::new();
    let add = Command::Root(RootCommand::AddUser { user: test_user("ann") });
    assert_eq!(other.apply_command(add), Err(Rejection::Invalid));
    assert_eq!(other.query(Query::Map), QueryResponse::Invalid);
    assert_eq!(other.query(Query::UserTable { known: 0 }), QueryResponse::Invalid);
}
