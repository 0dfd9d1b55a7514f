use super::*;

fn create_policy_command(text: &str) -> RootCommand {
    RootCommand::CreatePolicy { name: "p".to_owned(), text: text.to_owned() }
}

fn reseal_command(secret_keys: &[ResealedSecret]) -> RootCommand {
    RootCommand::SealAnew { secret_keys: secret_keys.to_vec() }
}

fn progress_of(taken: u32) -> ApplyOutcome {
    Ok(CommandOutcome::Progress { taken, more: false })
}

#[test]
fn only_one_of_two_concurrent_policy_creations_succeeds() {
    let mut root = IdentityRig::new();
    assert_eq!(root.run(create_policy_command("one")), DONE);
    for text in ["one", "two"] {
        root.assert_rejected(create_policy_command(text), Rejection::Exists);
    }
    assert_eq!(root.user_table().policies[0].text, "one");
}

#[test]
fn a_user_who_concurrently_gained_a_key_group_or_policy_is_not_removed() {
    let mut root = IdentityRig::new();
    root.put_group("staff").unwrap();
    let remove = |name: &str| RootCommand::RemoveBareUser { name: name.to_owned() };
    type Change = fn(&mut IdentityRig, bool) -> ApplyOutcome;
    let changes: [Change; 4] = [
        |root, has| if has { root.add_key("K", "ann") } else { root.remove_key("K") },
        |root, has| root.set_member("staff", "ann", has),
        |root, has| root.attach_builtin(ann(), "readonly", has),
        |root, has| root.set_inline_policy(ann(), "i", has.then_some("text")),
    ];
    for change in changes {
        change(&mut root, true).unwrap();
        root.assert_rejected(remove("ann"), Rejection::InUse);
        change(&mut root, false).unwrap();
    }
    root.set_user_disabled("ann", true).unwrap();
    assert_eq!(root.run(remove("ann")), DONE);
    root.assert_rejected(remove("ann"), Rejection::NoSuchUser);
    root.assert_rejected(remove("root"), Rejection::Invalid);
}

#[test]
fn secret_keys_are_resealed_only_if_unchanged() {
    let mut root = IdentityRig::new();
    root.add_key("K", "ann").unwrap();
    let secrets = |root: &IdentityRig| {
        let table = root.user_table();
        let users = table.users.into_iter().map(|user| user.secret_key);
        users.chain(table.keys.into_iter().map(|key| key.secret_key)).collect::<Vec<_>>()
    };
    assert_eq!(secrets(&root), ["secret", "secret", "secret", "its secret"]);

    let all = ["AKann", "AKroot", "K", "NOBODYS"].map(|access_key| resealed_secret(access_key, None, "1"));
    let (before, _) = root.query_user_table(u64::MAX);
    assert_eq!(root.run(reseal_command(&all)), progress_of(3));
    assert_ne!(root.query_user_table(u64::MAX).0, before, "the change is visible to gateways");
    assert_eq!(secrets(&root), ["\x001", "secret", "\x001", "\x001"]);
    let (done, _) = root.query_user_table(u64::MAX);
    assert_eq!(root.run(reseal_command(&all)), progress_of(0), "they are sealed by now");
    assert_eq!(
        root.run(reseal_command(&[resealed_secret("K", Some("0"), "2"), resealed_secret("AKann", Some("1"), "1")])),
        progress_of(0)
    );
    assert_eq!(root.query_user_table(u64::MAX).0, done);
    assert_eq!(
        root.run(reseal_command(&[resealed_secret("K", Some("1"), "2"), resealed_secret("AKann", Some("1"), "2")])),
        progress_of(2)
    );
    assert_eq!(secrets(&root), ["\x002", "secret", "\x001", "\x002"]);
}

#[test]
fn resealing_rejects_plaintext_and_oversized_secrets() {
    let mut root = IdentityRig::new();
    let clear = ResealedSecret { new: "clear".to_owned(), ..resealed_secret("AKann", None, "") };
    root.assert_rejected(reseal_command(&[resealed_secret("AKbob", None, "1"), clear]), Rejection::Invalid);
    let long = "l".repeat(MAX_SECRET_KEY_LEN);
    root.assert_rejected(reseal_command(&[resealed_secret("AKann", None, &long)]), Rejection::Invalid);
    assert_eq!(root.run(reseal_command(&[resealed_secret("AKann", None, &long[1..])])), progress_of(1));
}

#[test]
fn any_secret_except_the_root_users_primary_one_can_be_replaced() {
    let mut root = IdentityRig::new();
    root.add_key("K1", "root").unwrap();
    let set = |access_key: &str, secret: &str| RootCommand::SetSecret {
        access_key: access_key.to_owned(),
        secret_key: secret.to_owned(),
    };
    root.assert_changes_once(set("AKann", "a longer secret"));
    root.assert_changes_once(set("AKann", "short"));
    root.assert_changes_once(set("K1", "other"));
    let table = root.user_table();
    let ann = UserRecord { secret_key: "short".to_owned(), created_ms: root.rig.now, ..test_user("ann") };
    assert_eq!((&table.users[0], table.keys[0].secret_key.as_str()), (&ann, "other"));
    root.assert_rejected(set("AKroot", "other"), Rejection::Invalid);
    root.assert_rejected(set("K2", "other"), Rejection::NoSuchAccessKey);
    for secret in ["", &"x".repeat(MAX_SECRET_KEY_LEN + 1)] {
        root.assert_rejected(set("AKann", secret), Rejection::Invalid);
    }
}
