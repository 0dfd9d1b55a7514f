use cairn_storage_api::meta::command::{Command, RootCommand};
use cairn_storage_api::meta::query::{Query, QueryResponse, UserTable};
use cairn_storage_api::meta::record::{IamRole, RoleChange, UserRecord};
use proptest::prelude::*;

use super::*;
use crate::check::check_invariants;
use crate::testing::{GroupRig, dump_records, test_user};

#[path = "details_test.rs"]
mod details;
#[path = "identities_keys_test.rs"]
mod keys;
#[path = "identities_limits_test.rs"]
mod limits;
#[path = "roles_test.rs"]
mod roles;
#[path = "identities_secrets_test.rs"]
mod secrets;

fn session_limit_change(seconds: u32) -> RoleChange {
    RoleChange { max_session_seconds: Some(seconds), ..RoleChange::default() }
}

fn role(name: &str) -> IamRole {
    let name = name.to_owned();
    let description = "d".to_owned();
    let trust = "t".to_owned();
    IamRole { id: UserId([7; 16]), name, description, trust, max_session_seconds: 5, ..IamRole::default() }
}

struct IdentityRig {
    _dir: tempfile::TempDir,
    rig: GroupRig,
}

type ApplyOutcome = Result<CommandOutcome, Rejection>;

const DONE: ApplyOutcome = Ok(CommandOutcome::Done);

impl IdentityRig {
    /// With the root user, ann and bob.
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let rig = GroupRig::for_root_group(dir.path());
        let mut root = Self { _dir: dir, rig };
        root.run(RootCommand::SetRootUser { user: test_user("root") }).unwrap();
        root.add_user("ann").unwrap();
        root.add_user("bob").unwrap();
        root
    }

    fn run(&mut self, command: RootCommand) -> ApplyOutcome {
        self.rig.apply_command(Command::Root(command))
    }

    fn add_user(&mut self, name: &str) -> ApplyOutcome {
        self.run(RootCommand::AddUser { user: test_user(name) })
    }

    fn remove_user(&mut self, name: &str) -> ApplyOutcome {
        self.run(RootCommand::RemoveUser { name: name.to_owned() })
    }

    fn put_policy(&mut self, name: &str, text: &str) -> ApplyOutcome {
        self.run(RootCommand::PutPolicy { name: name.to_owned(), text: text.to_owned() })
    }

    fn remove_policy(&mut self, name: &str) -> ApplyOutcome {
        self.run(RootCommand::RemovePolicy { name: name.to_owned() })
    }

    fn put_group(&mut self, name: &str) -> ApplyOutcome {
        self.run(RootCommand::PutGroup { name: name.to_owned() })
    }

    fn remove_group(&mut self, name: &str) -> ApplyOutcome {
        self.run(RootCommand::RemoveGroup { name: name.to_owned() })
    }

    fn set_member(&mut self, group: &str, user: &str, member: bool) -> ApplyOutcome {
        self.run(RootCommand::SetMember { group: group.to_owned(), user: user.to_owned(), member })
    }

    fn attach(&mut self, holder: PolicyHolderName, policy: &str, attached: bool) -> ApplyOutcome {
        self.run(RootCommand::Attach { holder, policy: policy.to_owned(), attached, builtin: false })
    }

    fn attach_builtin(&mut self, holder: PolicyHolderName, policy: &str, attached: bool) -> ApplyOutcome {
        self.run(RootCommand::Attach { holder, policy: policy.to_owned(), attached, builtin: true })
    }

    fn set_inline_policy(&mut self, holder: PolicyHolderName, name: &str, text: Option<&str>) -> ApplyOutcome {
        self.run(RootCommand::SetInline { holder, name: name.to_owned(), text: text.map(str::to_owned) })
    }

    fn set_user_disabled(&mut self, user: &str, disabled: bool) -> ApplyOutcome {
        self.run(RootCommand::SetUserDisabled { user: user.to_owned(), disabled })
    }

    fn add_key(&mut self, access_key: &str, user: &str) -> ApplyOutcome {
        self.run(RootCommand::AddKey { key: new_access_key(access_key, user) })
    }

    fn remove_key(&mut self, access_key: &str) -> ApplyOutcome {
        self.run(RootCommand::RemoveKey { access_key: access_key.to_owned() })
    }

    fn query_user_table(&self, known: u64) -> (u64, Option<UserTable>) {
        match self.rig.query(Query::UserTable { known }) {
            QueryResponse::UserTable { epoch, table } => (epoch, table.map(|table| *table)),
            other => panic!("{other:?}"),
        }
    }

    fn user_table(&self) -> UserTable {
        self.query_user_table(u64::MAX).1.unwrap()
    }

    fn rights(&self, name: &str) -> Option<UserRights> {
        let id = test_user(name).id;
        self.user_table().rights.into_iter().find(|(user, _)| *user == id).map(|(_, rights)| rights)
    }

    /// Runs a command twice, and checks that only the first run changes anything.
    fn assert_changes_once(&mut self, command: RootCommand) {
        let (before, _) = self.query_user_table(u64::MAX);
        assert_eq!(self.run(command.clone()), DONE, "{command:?}");
        let (changed, _) = self.query_user_table(u64::MAX);
        assert_ne!(before, changed, "{command:?}");
        let snapshot = self.user_table();
        assert_eq!(self.run(command.clone()), DONE, "{command:?}");
        assert_eq!(self.query_user_table(changed), (changed, None), "{command:?} again");
        assert_eq!(self.user_table(), snapshot);
        check_invariants(&self.rig.store);
    }

    /// Checks that a command is rejected and changes nothing.
    fn assert_rejected(&mut self, command: RootCommand, rejection: Rejection) {
        let before = (self.query_user_table(u64::MAX), self.user_table());
        assert_eq!(self.run(command.clone()), Err(rejection), "{command:?}");
        assert_eq!((self.query_user_table(u64::MAX), self.user_table()), before);
    }
}

impl Drop for IdentityRig {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            check_invariants(&self.rig.store);
        }
    }
}

fn new_access_key(access_key: &str, user_name: &str) -> AccessKey {
    AccessKey {
        access_key: access_key.to_owned(),
        secret_key: "its secret".to_owned(),
        user: test_user(user_name).id,
        description: "for the backup".to_owned(),
        created_ms: 0,
        disabled: false,
        expires_ms: Some(5),
        policy: None,
    }
}

fn set_key(access_key: &str) -> RootCommand {
    RootCommand::SetKey {
        access_key: access_key.to_owned(),
        disabled: true,
        expires_ms: None,
        policy: Some("narrow".to_owned()),
        description: "other".to_owned(),
    }
}

fn change_key(access_key: &str, change: AccessKeyChange) -> RootCommand {
    RootCommand::ChangeKey { access_key: access_key.to_owned(), change }
}

fn ann() -> PolicyHolderName {
    PolicyHolderName::User("ann".to_owned())
}

fn staff() -> PolicyHolderName {
    PolicyHolderName::Group("staff".to_owned())
}

#[test]
fn a_policy_is_created_replaced_and_removed() {
    let mut root = IdentityRig::new();
    let put = |text: &str| RootCommand::PutPolicy { name: "p".to_owned(), text: text.to_owned() };
    let created_at = root.rig.now;
    root.assert_changes_once(put("one"));
    root.rig.now += 10;
    root.assert_changes_once(put("two"));
    let policies = root.user_table().policies;
    let policy = NamedPolicy {
        name: "p".to_owned(),
        text: "two".to_owned(),
        created_ms: created_at,
        updated_ms: created_at + 10,
    };
    assert_eq!(policies, [policy]);
    assert_eq!(root.remove_policy("p"), DONE);
    root.assert_rejected(RootCommand::RemovePolicy { name: "p".to_owned() }, Rejection::NoSuchPolicy);
    assert_eq!(root.user_table().policies, []);
}

#[test]
fn an_attached_policy_cannot_be_removed() {
    let mut root = IdentityRig::new();
    for name in ["p", "p\0", "p2"] {
        root.put_policy(name, "text").unwrap();
    }
    root.put_group("staff").unwrap();
    for holder in [ann(), staff()] {
        root.attach(holder.clone(), "p", true).unwrap();
        root.assert_rejected(RootCommand::RemovePolicy { name: "p".to_owned() }, Rejection::InUse);
        root.attach(holder, "p", false).unwrap();
    }
    root.attach(ann(), "p", true).unwrap();
    for name in ["p\0", "p2"] {
        assert_eq!(root.remove_policy(name), DONE, "an attachment of another policy does not count");
    }
    root.remove_user("ann").unwrap();
    assert_eq!(root.remove_policy("p"), DONE);
}

#[test]
fn policies_are_attached_and_detached() {
    let mut root = IdentityRig::new();
    root.put_policy("p", "text").unwrap();
    root.put_policy("a", "text").unwrap();
    root.put_group("staff").unwrap();
    for holder in [ann(), staff()] {
        let attach = |policy: &str, attached, builtin| RootCommand::Attach {
            holder: holder.clone(),
            policy: policy.to_owned(),
            attached,
            builtin,
        };
        root.assert_changes_once(attach("p", true, false));
        root.assert_changes_once(attach("readonly", true, true));
        root.assert_changes_once(attach("a", true, false));
        root.assert_rejected(attach("none", true, false), Rejection::NoSuchPolicy);
        root.assert_rejected(attach("none", false, false), Rejection::NoSuchPolicy);
        root.assert_rejected(attach("", true, true), Rejection::Invalid);
    }
    let names = ["a", "p", "readonly"];
    assert_eq!(root.rights("ann").unwrap().policies, names);
    assert_eq!(root.user_table().groups[0].policies, names);
    for policy in names {
        // An attached policy can be detached whether or not it is declared built in.
        assert_eq!(root.attach(ann(), policy, false), DONE);
        assert_eq!(root.attach_builtin(staff(), policy, false), DONE);
    }
    assert_eq!((root.rights("ann"), root.user_table().groups[0].policies.len()), (None, 0));
    let for_missing = |holder| RootCommand::Attach { holder, policy: "p".to_owned(), attached: true, builtin: false };
    root.assert_rejected(for_missing(PolicyHolderName::User("eve".to_owned())), Rejection::NoSuchUser);
    root.assert_rejected(for_missing(PolicyHolderName::Group("none".to_owned())), Rejection::NoSuchGroup);
}

#[test]
fn inline_policies_are_set_and_removed() {
    let mut root = IdentityRig::new();
    root.put_group("staff").unwrap();
    for holder in [ann(), staff()] {
        let set = |name: &str, text: Option<&str>| RootCommand::SetInline {
            holder: holder.clone(),
            name: name.to_owned(),
            text: text.map(str::to_owned),
        };
        root.assert_changes_once(set("p", Some("one")));
        root.assert_changes_once(set("a", Some("a")));
        root.assert_changes_once(set("p", Some("two")));
        root.assert_changes_once(set("a", None));
        assert_eq!(root.run(set("none", None)), DONE);
        root.assert_rejected(set("p", Some("")), Rejection::Invalid);
        root.assert_rejected(set("", Some("text")), Rejection::Invalid);
    }
    let expected = [("p".to_owned(), "two".to_owned())];
    assert_eq!(root.rights("ann").unwrap().inline, expected);
    assert_eq!(root.user_table().groups[0].inline, expected);
    let for_missing = |holder| RootCommand::SetInline { holder, name: "p".to_owned(), text: None };
    root.assert_rejected(for_missing(PolicyHolderName::User("eve".to_owned())), Rejection::NoSuchUser);
    root.assert_rejected(for_missing(PolicyHolderName::Group("none".to_owned())), Rejection::NoSuchGroup);
}

#[test]
fn a_group_can_be_removed_only_when_it_is_empty() {
    let mut root = IdentityRig::new();
    let remove = || RootCommand::RemoveGroup { name: "staff".to_owned() };
    let set = |user: &str, member| RootCommand::SetMember { group: "staff".to_owned(), user: user.to_owned(), member };
    root.assert_rejected(remove(), Rejection::NoSuchGroup);
    root.assert_rejected(set("ann", true), Rejection::NoSuchGroup);
    assert_eq!(root.put_group("staff"), DONE);
    root.assert_rejected(RootCommand::PutGroup { name: "staff".to_owned() }, Rejection::Exists);
    root.assert_rejected(set("eve", true), Rejection::NoSuchUser);
    root.assert_changes_once(set("bob", true));
    root.assert_changes_once(set("ann", true));
    let group = root.user_table().groups.remove(0);
    assert_eq!((group.name.as_str(), group.created_ms), ("staff", root.rig.now));
    assert_eq!(group.members, [test_user("ann").id, test_user("bob").id]);
    root.assert_changes_once(set("ann", false));
    root.assert_rejected(remove(), Rejection::InUse);
    root.assert_changes_once(set("bob", false));

    root.set_inline_policy(staff(), "p", Some("text")).unwrap();
    root.assert_rejected(remove(), Rejection::InUse);
    root.set_inline_policy(staff(), "p", None).unwrap();
    root.attach_builtin(staff(), "readonly", true).unwrap();
    root.assert_rejected(remove(), Rejection::InUse);
    root.attach_builtin(staff(), "readonly", false).unwrap();
    assert_eq!(root.remove_group("staff"), DONE);
    assert_eq!(root.user_table().groups, []);
}

#[test]
fn any_user_except_root_can_be_disabled_and_enabled() {
    let mut root = IdentityRig::new();
    let set = |user: &str, disabled| RootCommand::SetUserDisabled { user: user.to_owned(), disabled };
    assert_eq!(root.set_user_disabled("ann", false), DONE);
    assert_eq!(root.rights("ann"), None);
    root.assert_changes_once(set("ann", true));
    assert!(root.rights("ann").unwrap().disabled);
    root.assert_changes_once(set("ann", false));
    assert_eq!(root.rights("ann"), None, "as if nothing had ever been set");
    root.assert_rejected(set("root", true), Rejection::Invalid);
    root.assert_rejected(set("eve", true), Rejection::NoSuchUser);
}

#[test]
fn a_group_is_disabled_and_enabled() {
    let mut root = IdentityRig::new();
    let set = |disabled| RootCommand::SetGroupDisabled { group: "staff".to_owned(), disabled };
    root.assert_rejected(set(true), Rejection::NoSuchGroup);
    root.put_group("staff").unwrap();
    root.assert_changes_once(set(true));
    root.set_member("staff", "ann", true).unwrap();
    assert!(root.user_table().groups[0].disabled);
    root.assert_changes_once(set(false));
    assert!(!root.user_table().groups[0].disabled);
}

#[test]
fn a_new_user_cannot_take_an_existing_additional_key() {
    let mut root = IdentityRig::new();
    root.add_key("AKeve", "ann").unwrap();
    root.assert_rejected(RootCommand::AddUser { user: test_user("eve") }, Rejection::Exists);
    for user_name in ["eve", "root"] {
        let user = UserRecord { access_key: "AKeve".to_owned(), ..test_user(user_name) };
        root.assert_rejected(RootCommand::SetRootUser { user }, Rejection::Exists);
    }
    root.remove_key("AKeve").unwrap();
    root.add_user("eve").unwrap();
}

#[test]
fn the_root_user_keeps_its_additional_keys_when_its_primary_key_is_replaced() {
    let mut root = IdentityRig::new();
    root.add_key("K1", "root").unwrap();
    let other = UserRecord { access_key: "AKother".to_owned(), ..test_user("root") };
    root.run(RootCommand::SetRootUser { user: other }).unwrap();
    assert_eq!(root.user_table().keys.len(), 1);
    assert_eq!(root.add_key("AKroot", "root"), DONE);
}

#[test]
fn removing_a_user_removes_all_its_data() {
    let mut root = IdentityRig::new();
    root.put_policy("p", "text").unwrap();
    root.put_group("staff").unwrap();
    root.put_group("others").unwrap();
    root.add_user("eve").unwrap();
    root.set_member("staff", "bob", true).unwrap();
    root.add_key("K0", "bob").unwrap();
    root.attach(PolicyHolderName::User("bob".to_owned()), "p", true).unwrap();
    let before = (root.user_table(), root.rig.statistics());
    let snapshot = dump_records(&root.rig.store);

    root.remove_user("eve").unwrap();
    root.add_user("eve").unwrap();
    let eve = || PolicyHolderName::User("eve".to_owned());
    for group in ["staff", "others"] {
        root.set_member(group, "eve", true).unwrap();
    }
    root.attach(eve(), "p", true).unwrap();
    root.attach_builtin(eve(), "readonly", true).unwrap();
    root.set_inline_policy(eve(), "i", Some("text")).unwrap();
    root.set_user_disabled("eve", true).unwrap();
    for key in ["K1", "K2", "K3"] {
        root.add_key(key, "eve").unwrap();
    }
    check_invariants(&root.rig.store);
    root.remove_user("eve").unwrap();
    check_invariants(&root.rig.store);
    root.add_user("eve").unwrap();
    assert_eq!((root.user_table(), root.rig.statistics()), before);
    let left: Vec<_> = dump_records(&root.rig.store).into_keys().filter(|key| !snapshot.contains_key(key)).collect();
    assert!(left.iter().all(|(cf, _)| *cf == crate::schema::MetaCf::Operations as u8), "{left:?}");
}

/// Commands that remove or disable stay allowed while disks are full.
#[test]
fn additions_need_free_space_and_removals_do_not() {
    let grows = |command: RootCommand| Command::Root(command).consumes_space();
    let growing: Vec<bool> = one_of_each_command().into_iter().map(grows).collect();
    let expected = [true, false, true, false, true, true, true, false, true, false, false, true, false, true];
    assert_eq!(growing, [&expected[..], &[true, false, false, false, false, true]].concat());
    let name = "n".to_owned();
    let text = None;
    assert!(!grows(RootCommand::SetMember { group: name.clone(), user: name.clone(), member: false }));
    assert!(!grows(RootCommand::Attach { holder: ann(), policy: name.clone(), attached: false, builtin: false }));
    assert!(!grows(RootCommand::SetInline { holder: ann(), name, text }));
    let RootCommand::SetKey { access_key, expires_ms, policy, description, .. } = set_key("K") else { panic!() };
    assert!(grows(RootCommand::SetKey { access_key, disabled: false, expires_ms, policy, description }));
    assert!(!grows(change_key("K", AccessKeyChange { disabled: Some(true), ..AccessKeyChange::default() })));
}

/// One command of each variant, in encoding order.
fn one_of_each_command() -> Vec<RootCommand> {
    let name = "n".to_owned();
    let text = "t".to_owned();
    vec![
        RootCommand::PutPolicy { name: name.clone(), text: text.clone() },
        RootCommand::RemovePolicy { name: name.clone() },
        RootCommand::PutGroup { name: name.clone() },
        RootCommand::RemoveGroup { name: name.clone() },
        RootCommand::SetMember { group: name.clone(), user: "u".to_owned(), member: true },
        RootCommand::Attach { holder: ann(), policy: name.clone(), attached: true, builtin: false },
        RootCommand::SetInline { holder: staff(), name: name.clone(), text: Some(text) },
        RootCommand::SetUserDisabled { user: name.clone(), disabled: true },
        RootCommand::AddKey { key: AccessKey { user: UserId([1; 16]), ..new_access_key("K", "ann") } },
        set_key("K"),
        RootCommand::RemoveKey { access_key: name.clone() },
        RootCommand::CreatePolicy { name: name.clone(), text: "t".to_owned() },
        RootCommand::RemoveBareUser { name: name.clone() },
        RootCommand::SealAnew {
            secret_keys: vec![resealed_secret("K", None, "s"), resealed_secret("K", Some("s"), "t")],
        },
        RootCommand::AddRole { role: role("r") },
        RootCommand::SetRole { name: "r".to_owned(), change: session_limit_change(5) },
        RootCommand::RemoveRole { name: "r".to_owned() },
        RootCommand::SetSecret { access_key: "K".to_owned(), secret_key: "s".to_owned() },
        RootCommand::SetGroupDisabled { group: "g".to_owned(), disabled: true },
        change_key(
            "K",
            AccessKeyChange { expires_ms: Some(Some(5)), policy: Some(None), ..AccessKeyChange::default() },
        ),
    ]
}

/// A re-sealed secret of an access key.
fn resealed_secret(access_key: &str, old: Option<&str>, new: &str) -> ResealedSecret {
    let sealed = |text: &str| format!("\0{text}");
    ResealedSecret { access_key: access_key.to_owned(), old: old.map(sealed), new: sealed(new) }
}

/// Pins the encodings used in logs. A change here is a format change.
#[test]
fn the_encoded_forms_of_the_commands_are_frozen() {
    let encodings: Vec<Vec<u8>> = one_of_each_command()
        .into_iter()
        .map(|command| postcard::to_stdvec(&Command::Root(command)).unwrap())
        .collect();
    let key = [&[1, 18, 1, b'K', 10][..], b"its secret", &[1; 16], &[14], b"for the backup", &[0, 0, 1, 5, 0]].concat();
    let change = [&[1, 19, 1, b'K', 1, 0, 1, 6][..], b"narrow", &[5], b"other"].concat();
    let role = [&[1, 25][..], &[7; 16], &[1, b'r', 0, 1, b'd', 1, b't', 5, 0, 0]].concat();
    let expected: Vec<&[u8]> = vec![
        &[1, 10, 1, b'n', 1, b't'],
        &[1, 11, 1, b'n'],
        &[1, 12, 1, b'n'],
        &[1, 13, 1, b'n'],
        &[1, 14, 1, b'n', 1, b'u', 1],
        &[1, 15, 0, 3, b'a', b'n', b'n', 1, b'n', 1, 0],
        &[1, 16, 1, 5, b's', b't', b'a', b'f', b'f', 1, b'n', 1, 1, b't'],
        &[1, 17, 1, b'n', 1],
        &key,
        &change,
        &[1, 20, 1, b'n'],
        &[1, 22, 1, b'n', 1, b't'],
        &[1, 23, 1, b'n'],
        &[1, 24, 2, 1, b'K', 0, 2, 0, b's', 1, b'K', 1, 2, 0, b's', 2, 0, b't'],
        &role,
        &[1, 26, 1, b'r', 0, 0, 1, 5],
        &[1, 27, 1, b'r'],
        &[1, 28, 1, b'K', 1, b's'],
        &[1, 29, 1, b'g', 1],
        &[1, 30, 1, b'K', 0, 1, 1, 5, 1, 0, 0],
    ];
    assert_eq!(encodings, expected);
}

#[test]
fn a_metadata_group_rejects_identity_commands() {
    let mut other = GroupRig::new();
    for command in one_of_each_command() {
        assert_eq!(other.apply_command(Command::Root(command)), Err(Rejection::Invalid));
    }
}

/// Generates a command from small random numbers.
fn any_identity_command() -> impl Strategy<Value = RootCommand> {
    let user = || prop::sample::select(vec!["root", "ann", "bob", "eve"]);
    let name = || prop::sample::select(vec!["p", "q", "staff", "K"]).prop_map(str::to_owned);
    let holder = || {
        (user(), name(), 0..3).prop_map(|(user, name, kind)| match kind {
            0 => PolicyHolderName::User(user.to_owned()),
            1 => PolicyHolderName::Group(name),
            _ => PolicyHolderName::Role(name),
        })
    };
    let text = || prop::option::of(Just("text".to_owned()));
    prop_oneof![
        user().prop_map(|name| RootCommand::AddUser { user: self::test_user(name) }),
        user().prop_map(|name| RootCommand::RemoveUser { name: name.to_owned() }),
        (user(), name()).prop_map(|(user_name, access_key)| {
            RootCommand::SetRootUser { user: UserRecord { access_key, ..self::test_user(user_name) } }
        }),
        name().prop_map(|name| RootCommand::PutPolicy { text: name.clone(), name }),
        name().prop_map(|name| RootCommand::RemovePolicy { name }),
        name().prop_map(|name| RootCommand::PutGroup { name }),
        name().prop_map(|name| RootCommand::RemoveGroup { name }),
        (name(), user(), any::<bool>())
            .prop_map(|(group, user, member)| { RootCommand::SetMember { group, user: user.to_owned(), member } }),
        (holder(), name(), any::<bool>(), prop::bool::weighted(0.2)).prop_map(|(holder, policy, attached, builtin)| {
            RootCommand::Attach { holder, policy, attached, builtin }
        }),
        (holder(), name(), text()).prop_map(|(holder, name, text)| RootCommand::SetInline { holder, name, text }),
        (user(), any::<bool>())
            .prop_map(|(user, disabled)| { RootCommand::SetUserDisabled { user: user.to_owned(), disabled } }),
        (name(), user())
            .prop_map(|(access_key, user_name)| RootCommand::AddKey { key: new_access_key(&access_key, user_name) }),
        name().prop_map(|access_key| set_key(&access_key)),
        (name(), any::<Option<bool>>(), prop::option::of(text())).prop_map(|(access_key, disabled, policy)| {
            change_key(&access_key, AccessKeyChange { disabled, policy, ..AccessKeyChange::default() })
        }),
        name().prop_map(|access_key| RootCommand::RemoveKey { access_key }),
        name().prop_map(|name| RootCommand::CreatePolicy { text: name.clone(), name }),
        user().prop_map(|name| RootCommand::RemoveBareUser { name: name.to_owned() }),
        (prop::sample::select(vec!["AKann", "AKeve", "K"]), text()).prop_map(|(access_key, old)| {
            RootCommand::SealAnew { secret_keys: vec![resealed_secret(access_key, old.as_deref(), "text")] }
        }),
        name().prop_map(|name| RootCommand::AddRole { role: role(&name) }),
        (name(), 0..2u32)
            .prop_map(|(name, seconds)| { RootCommand::SetRole { name, change: session_limit_change(seconds) } }),
        name().prop_map(|name| RootCommand::RemoveRole { name }),
        (name(), prop::sample::select(vec!["s", "longer"]))
            .prop_map(|(access_key, secret)| RootCommand::SetSecret { access_key, secret_key: secret.to_owned() }),
        (name(), any::<bool>()).prop_map(|(group, disabled)| RootCommand::SetGroupDisabled { group, disabled }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// After any commands, the records are consistent, and rejected commands have changed nothing.
    #[test]
    fn the_user_table_stays_consistent(commands in prop::collection::vec(prop_oneof![2 => any_identity_command(), 1 => details::any_command()], 1..90)) {
        let mut root = IdentityRig::new();
        for command in commands {
            let before = root.query_user_table(u64::MAX);
            let result = root.run(command);
            let after = root.query_user_table(u64::MAX);
            check_invariants(&root.rig.store);
            // The epoch changes exactly when the table does.
            prop_assert_eq!(before.0 == after.0, before.1 == after.1);
            prop_assert!(result.is_ok() || before == after);
        }
    }
}
