use super::*;

fn role_holder(name: &str) -> PolicyHolderName {
    PolicyHolderName::Role(name.to_owned())
}

fn set_role_command(name: &str, change: RoleChange) -> RootCommand {
    RootCommand::SetRole { name: name.to_owned(), change }
}

#[test]
fn a_role_is_created_once_changed_and_removed_when_it_has_no_policies() {
    let mut root = IdentityRig::new();
    let add = RootCommand::AddRole { role: role("r") };
    assert_eq!(root.run(add.clone()), DONE);
    root.assert_rejected(add, Rejection::Exists);
    root.assert_changes_once(set_role_command(
        "r",
        RoleChange { trust: Some("other".to_owned()), ..RoleChange::default() },
    ));
    root.assert_changes_once(set_role_command(
        "r",
        RoleChange { description: Some(String::new()), ..RoleChange::default() },
    ));
    root.assert_changes_once(set_role_command("r", session_limit_change(900)));
    root.assert_rejected(set_role_command("s", session_limit_change(900)), Rejection::NoSuchRole);
    let table = root.user_table();
    let stored = &table.roles[0];
    assert_eq!((stored.trust.as_str(), stored.description.as_str(), stored.max_session_seconds), ("other", "", 900));

    root.put_policy("p", "text").unwrap();
    root.assert_changes_once(RootCommand::Attach {
        holder: role_holder("r"),
        policy: "p".to_owned(),
        attached: true,
        builtin: false,
    });
    root.assert_rejected(RootCommand::RemovePolicy { name: "p".to_owned() }, Rejection::InUse);
    assert_eq!(root.set_inline_policy(role_holder("r"), "own", Some("text")), DONE);
    let remove = RootCommand::RemoveRole { name: "r".to_owned() };
    assert_eq!(root.attach(role_holder("r"), "p", false), DONE);
    root.assert_rejected(remove.clone(), Rejection::InUse);
    assert_eq!(root.set_inline_policy(role_holder("r"), "own", None), DONE);
    assert_eq!(root.run(remove.clone()), DONE);
    root.assert_rejected(remove, Rejection::NoSuchRole);
    assert_eq!(root.attach(role_holder("r"), "p", true), Err(Rejection::NoSuchRole));
    assert_eq!(root.remove_policy("p"), DONE);
}

#[test]
fn a_role_with_oversized_or_missing_fields_is_rejected() {
    let mut root = IdentityRig::new();
    let long = |len: usize| "x".repeat(len);
    let policies = vec!["p".to_owned()];
    for (role, why) in [
        (role(""), Rejection::Invalid),
        (role(&long(129)), Rejection::Invalid),
        (IamRole { trust: String::new(), ..role("r") }, Rejection::Invalid),
        (IamRole { policies, ..role("r") }, Rejection::Invalid),
        (IamRole { trust: long(MAX_POLICY_LEN + 1), ..role("r") }, Rejection::LimitExceeded),
        (IamRole { description: long(4_001), ..role("r") }, Rejection::LimitExceeded),
    ] {
        root.assert_rejected(RootCommand::AddRole { role }, why);
    }
    root.run(RootCommand::AddRole { role: role("r") }).unwrap();
    root.assert_rejected(
        set_role_command("r", RoleChange { trust: Some(String::new()), ..RoleChange::default() }),
        Rejection::Invalid,
    );
}
