use cairn_storage_api::meta::command::{AuthorizedEntity, NewEntity};
use cairn_storage_api::meta::record::{EntityDetails, MAX_PROVIDERS, OidcProvider};
use cairn_storage_testing::samples;

use super::*;

fn tags(keys: &[&str]) -> Vec<(String, String)> {
    keys.iter().map(|key| ((*key).to_owned(), "v".to_owned())).collect()
}

fn create_command(entity: IamEntityKind, name: &str, path: &str) -> RootCommand {
    let new = match entity {
        IamEntityKind::User => NewEntity::User(test_user(name)),
        IamEntityKind::Group => NewEntity::Group(name.into()),
        IamEntityKind::Provider => NewEntity::Provider(OidcProvider { name: name.into(), ..samples::provider() }),
        IamEntityKind::Role => NewEntity::Role(role(name)),
        IamEntityKind::Policy => NewEntity::Policy { name: name.into(), text: "t".into(), description: "d".into() },
    };
    RootCommand::Create { new, path: path.into(), tags: tags(&["k"]) }
}

fn tag_command(entity: IamEntityKind, name: &str, set: &[&str]) -> RootCommand {
    RootCommand::Tag { entity, name: name.into(), set: tags(set), remove: vec!["k".into()] }
}

fn rename_command(entity: IamEntityKind, name: &str, new_name: &str) -> RootCommand {
    RootCommand::Rename { entity, name: name.into(), new_name: Some(new_name.into()), new_path: None }
}

fn add_version(text: &str, as_default: bool) -> RootCommand {
    RootCommand::AddPolicyVersion { name: "p".into(), text: text.into(), as_default }
}

fn set_default(version: u32) -> RootCommand {
    RootCommand::SetDefaultPolicyVersion { name: "p".into(), version }
}

fn remove_version(version: u32) -> RootCommand {
    RootCommand::RemovePolicyVersion { name: "p".into(), version }
}

pub(super) fn any_command() -> impl Strategy<Value = RootCommand> {
    let entity = || {
        prop::sample::select(vec![
            IamEntityKind::User,
            IamEntityKind::Group,
            IamEntityKind::Role,
            IamEntityKind::Policy,
            IamEntityKind::Provider,
        ])
    };
    let name = || prop::sample::select(vec!["root", "ann", "eve", "p", "staff"]);
    prop_oneof![
        (entity(), name()).prop_map(|(entity, name)| create_command(entity, name, "/a/")),
        (entity(), name(), name()).prop_map(|(entity, name, key)| tag_command(entity, name, &[key])),
        (entity(), name(), name()).prop_map(|(entity, name, new_name)| rename_command(entity, name, new_name)),
        (name(), any::<bool>()).prop_map(|(text, as_default)| add_version(text, as_default)),
        name().prop_map(|name| RootCommand::RemoveProvider { name: name.into() }),
        (1..4u32).prop_map(set_default),
        (1..4u32).prop_map(remove_version),
    ]
}

#[test]
fn a_policy_has_at_most_five_versions_and_never_reuses_a_number() {
    let mut root = IdentityRig::new();
    root.assert_rejected(add_version("two", true), Rejection::NoSuchPolicy);
    root.put_policy("p", "one").unwrap();
    for (version, text) in (2..).zip(["two", "three", "four", "five"]) {
        assert_eq!(
            root.run(add_version(text, version == 3)),
            Ok(CommandOutcome::Created { at_ms: root.rig.now, version })
        );
    }
    assert_eq!(root.user_table().policies[0].text, "three");
    root.assert_rejected(add_version("six", true), Rejection::LimitExceeded);
    root.assert_rejected(remove_version(3), Rejection::InUse);
    root.assert_changes_once(set_default(1));
    assert_eq!(root.user_table().policies[0].text, "one");
    assert_eq!(root.run(remove_version(5)), DONE);
    root.assert_rejected(set_default(5), Rejection::NoSuchPolicy);
    assert!(matches!(root.run(add_version("six", false)), Ok(CommandOutcome::Created { version: 6, .. })));
    root.assert_rejected(RootCommand::RemoveBarePolicy { name: "p".into() }, Rejection::InUse);
    assert_eq!(root.remove_policy("p"), DONE);
    assert_eq!(root.user_table().details, []);
}

#[test]
fn a_renamed_entity_keeps_its_data_and_frees_its_name() {
    let mut root = IdentityRig::new();
    root.run(create_command(IamEntityKind::Group, "staff", "/a/")).unwrap();
    root.set_member("staff", "ann", true).unwrap();
    root.attach_builtin(staff(), "readonly", true).unwrap();
    root.assert_changes_once(tag_command(IamEntityKind::User, "ann", &["t"]));
    root.assert_rejected(rename_command(IamEntityKind::User, "ann", "bob"), Rejection::Exists);
    root.assert_rejected(rename_command(IamEntityKind::User, "root", "eve"), Rejection::Invalid);
    assert_eq!(root.run(rename_command(IamEntityKind::User, "ann", "eve")), DONE);
    assert_eq!(root.run(rename_command(IamEntityKind::Group, "staff", "crew")), DONE);
    check_invariants(&root.rig.store);
    let table = root.user_table();
    assert_eq!(table.groups[0].members, [test_user("ann").id]);
    assert_eq!(EntityDetails::find_or_default(&table.details, IamEntityKind::Group, "crew").path, "/a/");
    assert_eq!(EntityDetails::find_or_default(&table.details, IamEntityKind::User, "eve").tags, tags(&["t"]));
    assert_eq!(root.remove_user("ann"), Err(Rejection::NoSuchUser));
    assert_eq!(root.remove_user("eve"), DONE);
    assert_eq!(root.put_group("staff"), DONE);
    root.assert_rejected(rename_command(IamEntityKind::Group, "staff", "crew"), Rejection::Exists);
}

#[test]
fn creation_is_atomic_and_a_full_table_rejects_details() {
    let mut root = IdentityRig::new();
    root.assert_rejected(create_command(IamEntityKind::User, "eve", "a/"), Rejection::Invalid);
    root.assert_rejected(create_command(IamEntityKind::User, "ann", "/a/"), Rejection::Exists);
    root.put_policy("p", "one").unwrap();
    let text = "x".repeat(MAX_POLICY_LEN);
    assert!((0..1_000).any(|number| root.put_policy(&format!("p{number}"), &text).is_err()));
    assert!((0..3).any(|_| root.run(add_version(&text, false)).is_err()));
    for command in [
        create_command(IamEntityKind::User, "eve", "/a/"),
        tag_command(IamEntityKind::User, "ann", &["t"]),
        add_version("t", true),
    ] {
        root.assert_rejected(command, Rejection::LimitExceeded);
    }
    assert_eq!(root.run(set_default(2)), DONE);
    assert_eq!(root.run(remove_version(1)), DONE);
}

#[test]
fn the_encodings_of_entity_commands_are_frozen() {
    let encodings: [(_, &[u8]); 7] = [
        (
            create_command(IamEntityKind::Policy, "p", "/"),
            &[31, 3, 1, b'p', 1, b't', 1, b'd', 1, b'/', 1, 1, b'k', 1, b'v'],
        ),
        (tag_command(IamEntityKind::Role, "r", &[]), &[33, 2, 1, b'r', 0, 1, 1, b'k']),
        (rename_command(IamEntityKind::Group, "g", "h"), &[34, 1, 1, b'g', 1, 1, b'h', 0]),
        (add_version("t", true), &[35, 1, b'p', 1, b't', 1]),
        (set_default(2), &[36, 1, b'p', 2]),
        (remove_version(2), &[37, 1, b'p', 2]),
        (RootCommand::RemoveBarePolicy { name: "p".into() }, &[38, 1, b'p']),
    ];
    for (command, encoding) in encodings {
        assert_eq!(postcard::to_stdvec(&command).unwrap(), encoding, "{command:?}");
    }
}

#[test]
fn iam_rejects_a_command_if_the_entity_changed_since_authorization() {
    let entity = IamEntityKind::User;
    let name = "ann".to_owned();
    let moved = RootCommand::Rename { entity, name: name.clone(), new_name: None, new_path: Some("/a/".into()) };
    let authorized =
        AuthorizedEntity { entity, name, path: "/".into(), tags: Some(Vec::new()), user: Some(test_user("ann").id) };
    for (between, expected) in [
        (vec![tag_command(entity, "bob", &["a"])], DONE),
        (vec![moved], Err(Rejection::PreconditionFailed)),
        (vec![tag_command(entity, "ann", &["a"])], Err(Rejection::PreconditionFailed)),
        (vec![rename_command(entity, "ann", "eve")], Err(Rejection::NoSuchUser)),
        (
            vec![rename_command(entity, "ann", "eve"), rename_command(entity, "bob", "ann")],
            Err(Rejection::PreconditionFailed),
        ),
    ] {
        let mut root = IdentityRig::new();
        for command in between {
            root.run(command).unwrap();
        }
        let command = RootCommand::AddKey { key: new_access_key("further", "ann") };
        assert_eq!(root.rig.apply_command(Command::Iam { judged: Some(authorized.clone().into()), command }), expected);
        assert_eq!(root.user_table().keys.len(), usize::from(expected.is_ok()));
    }
}

#[test]
fn iam_rejects_a_name_that_differs_only_in_case() {
    let mut root = IdentityRig::new();
    let mut iam = |command| root.rig.apply_command(Command::Iam { judged: None, command });
    for entity in [IamEntityKind::User, IamEntityKind::Group, IamEntityKind::Role, IamEntityKind::Policy] {
        iam(create_command(entity, "eve", "/")).unwrap();
        assert_eq!(iam(create_command(entity, "Eve", "/")), Err(Rejection::Exists), "{entity:?}");
    }
    assert_eq!(iam(rename_command(IamEntityKind::User, "ann", "BOB")), Err(Rejection::Exists));
    assert_eq!(iam(rename_command(IamEntityKind::User, "ann", "Ann")), DONE);
}

#[test]
fn providers_are_bounded_and_their_encoding_is_frozen() {
    let mut root = IdentityRig::new();
    for number in 0..MAX_PROVIDERS {
        root.run(create_command(IamEntityKind::Provider, &number.to_string(), "/")).unwrap();
    }
    assert_eq!(root.run(create_command(IamEntityKind::Provider, "more", "/")), Err(Rejection::LimitExceeded));
    let encoding = postcard::to_stdvec(&samples::provider()).unwrap();
    assert_eq!(encoding, [1, b'n', 1, 1, b'c', 1, 1, b't', 172, 2]);
}
