use super::*;
use crate::overlay::WriteOverlay;

#[test]
fn names_and_texts_are_bounded() {
    let mut root = IdentityRig::new();
    let long = "n".repeat(MAX_IDENTITY_NAME_LEN);
    let longer = "n".repeat(MAX_IDENTITY_NAME_LEN + 1);
    let text = |len| "t".repeat(len);
    for len in [0, MAX_SECRET_KEY_LEN + 1] {
        let key_with_secret = AccessKey { secret_key: text(len), ..new_access_key("K", "ann") };
        root.assert_rejected(RootCommand::AddKey { key: key_with_secret }, Rejection::Invalid);
    }
    root.put_policy(&long, &text(MAX_POLICY_LEN)).unwrap();
    root.put_group(&long).unwrap();
    root.attach(ann(), &long, true).unwrap();
    root.set_inline_policy(ann(), &long, Some("text")).unwrap();
    let put = |name: &str, text: String| RootCommand::PutPolicy { name: name.to_owned(), text };
    for name in ["", longer.as_str()] {
        let attach = |builtin| RootCommand::Attach { holder: ann(), policy: name.to_owned(), attached: true, builtin };
        root.assert_rejected(put(name, text(1)), Rejection::Invalid);
        root.assert_rejected(RootCommand::PutGroup { name: name.to_owned() }, Rejection::Invalid);
        root.assert_rejected(attach(true), Rejection::Invalid);
        root.assert_rejected(attach(false), Rejection::Invalid);
        root.assert_rejected(RootCommand::AddKey { key: new_access_key(name, "ann") }, Rejection::Invalid);
    }
    root.assert_rejected(put("p", text(0)), Rejection::Invalid);
    root.assert_rejected(put("p", text(MAX_POLICY_LEN + 1)), Rejection::LimitExceeded);

    let described = AccessKey { description: text(MAX_KEY_DESCRIPTION_LEN + 1), ..new_access_key("K", "ann") };
    root.assert_rejected(RootCommand::AddKey { key: described }, Rejection::Invalid);
    let narrowed = |len| AccessKey { policy: Some(text(len)), ..new_access_key("K", "ann") };
    root.assert_rejected(RootCommand::AddKey { key: narrowed(MAX_INLINE_POLICIES_LEN + 1) }, Rejection::LimitExceeded);
    root.run(RootCommand::AddKey { key: narrowed(MAX_INLINE_POLICIES_LEN) }).unwrap();
    let narrow = |len| RootCommand::SetKey {
        access_key: "K".to_owned(),
        disabled: false,
        expires_ms: None,
        policy: Some(text(len)),
        description: String::new(),
    };
    root.assert_rejected(narrow(MAX_INLINE_POLICIES_LEN + 1), Rejection::LimitExceeded);
    root.assert_changes_once(narrow(MAX_INLINE_POLICIES_LEN - 1));
}

#[test]
fn policies_per_holder_are_limited() {
    let mut root = IdentityRig::new();
    root.put_group("staff").unwrap();
    for holder in [ann(), staff()] {
        let attach = |index: usize, attached| RootCommand::Attach {
            holder: holder.clone(),
            policy: format!("builtin-{index}"),
            attached,
            builtin: true,
        };
        for index in 0..MAX_ATTACHED_POLICIES {
            root.run(attach(index, true)).unwrap();
        }
        root.assert_rejected(attach(MAX_ATTACHED_POLICIES, true), Rejection::LimitExceeded);
        assert_eq!(root.run(attach(0, true)), DONE, "it is attached already");
        root.assert_changes_once(attach(0, false));
        root.assert_changes_once(attach(MAX_ATTACHED_POLICIES, true));

        let inline = |name: &str, len| RootCommand::SetInline {
            holder: holder.clone(),
            name: name.to_owned(),
            text: Some("t".repeat(len)),
        };
        root.assert_changes_once(inline("a", MAX_INLINE_POLICIES_LEN - 1));
        root.assert_rejected(inline("b", 2), Rejection::LimitExceeded);
        root.assert_changes_once(inline("b", 1));
        root.assert_rejected(inline("a", MAX_INLINE_POLICIES_LEN), Rejection::LimitExceeded);
    }
}

#[test]
fn keys_and_groups_per_user_are_limited() {
    let mut root = IdentityRig::new();
    for index in 0..MAX_KEYS_PER_USER {
        root.add_key(&format!("K{index}"), "ann").unwrap();
    }
    root.assert_rejected(RootCommand::AddKey { key: new_access_key("K", "ann") }, Rejection::LimitExceeded);
    root.add_key("K", "bob").unwrap();
    root.remove_key("K0").unwrap();
    root.add_key("K0", "ann").unwrap();

    for index in 0..=MAX_GROUPS_PER_USER {
        root.put_group(&format!("g{index}")).unwrap();
    }
    for index in 0..MAX_GROUPS_PER_USER {
        root.set_member(&format!("g{index}"), "ann", true).unwrap();
    }
    let last = format!("g{MAX_GROUPS_PER_USER}");
    let join = || RootCommand::SetMember { group: last.clone(), user: "ann".to_owned(), member: true };
    root.assert_rejected(join(), Rejection::LimitExceeded);
    assert_eq!(root.set_member("g0", "ann", true), DONE, "the user is already a member");
    root.set_member(&last, "bob", true).unwrap();
    root.set_member("g0", "ann", false).unwrap();
    root.assert_changes_once(join());
    root.remove_user("ann").unwrap();
    let groups = root.user_table().groups;
    assert!(groups.iter().all(|group| group.members.is_empty() || group.name == last));
}

#[test]
fn the_numbers_of_policies_and_groups_are_limited() {
    let mut root = IdentityRig::new();
    // Set the totals as if the others existed.
    let set = |root: &mut IdentityRig, policies, groups| {
        let mut overlay = WriteOverlay::new(&root.rig.store.db);
        let key = root.rig.store.view().keys.identity_totals();
        let bytes = overlay.load::<IdentityTotals>(&key).unwrap().unwrap_or_default().bytes;
        overlay.put(key, &IdentityTotals { bytes, policies, groups, users: None }).unwrap();
        root.rig.store.db.write(overlay.into_batch().unwrap()).unwrap();
    };
    set(&mut root, MAX_POLICIES - 1, MAX_IAM_GROUPS - 1);
    root.put_policy("p", "text").unwrap();
    root.put_group("staff").unwrap();
    root.assert_rejected(
        RootCommand::PutPolicy { name: "q".to_owned(), text: "t".to_owned() },
        Rejection::LimitExceeded,
    );
    root.assert_rejected(RootCommand::PutGroup { name: "others".to_owned() }, Rejection::LimitExceeded);
    assert_eq!(root.put_policy("p", "another"), DONE);
    root.remove_policy("p").unwrap();
    root.remove_group("staff").unwrap();
    root.put_policy("q", "text").unwrap();
    root.put_group("others").unwrap();
    set(&mut root, 1, 1);
}

/// Gateways read the whole table at once, so an oversized table must fail the writer, not the gateways.
#[test]
fn the_total_size_is_limited_and_can_always_shrink() {
    let mut root = IdentityRig::new();
    let text = "t".repeat(MAX_POLICY_LEN);
    let count = MAX_IDENTITIES_LEN / (MAX_POLICY_LEN as u64 + 100) + 1;
    let mut put = 0;
    while root.put_policy(&format!("p{put}"), &text) == DONE {
        put += 1;
        assert!(put < count + 10);
    }
    assert!(put > count - 10);
    let more = RootCommand::PutPolicy { name: format!("p{put}"), text: text.clone() };
    root.assert_rejected(more.clone(), Rejection::LimitExceeded);
    assert_eq!(root.put_policy("p0", "short"), DONE);
    assert_eq!(root.run(more), DONE);
    let table = root.user_table();
    assert_eq!(table.policies.len() as u64, put + 1);
}

#[test]
fn no_user_is_added_beyond_the_size_that_gateways_can_read() {
    let mut root = IdentityRig::new();
    let add = |name: &str, len: u64| {
        let display_name = "d".repeat(usize::try_from(len).unwrap());
        RootCommand::AddUser { user: UserRecord { display_name, ..test_user(name) } }
    };
    root.run(add("carl", MAX_USERS_LEN / 2)).unwrap();
    root.assert_rejected(add("dora", MAX_USERS_LEN / 2), Rejection::LimitExceeded);
    root.run(add("dora", MAX_USERS_LEN / 4)).unwrap();
    root.remove_user("carl").unwrap();
    root.run(add("emil", MAX_USERS_LEN / 2)).unwrap();
    assert!(matches!(root.rig.query(Query::UserTable { known: 0 }), QueryResponse::UserTable { table: Some(_), .. }));
    check_invariants(&root.rig.store);
}

/// Fills the table to its limits with the smallest records that gateways create, to maximize their number. Then
/// disables every user, which no limit prevents.
#[test]
fn in_full_the_largest_possible_user_table_can_be_queried() {
    let mut root = IdentityRig::new();
    let small = |number: u32| {
        let name = format!("{number:x}");
        let access_key = format!("ACCESSKEY{number:011}");
        let secret_key = "s".repeat(99);
        UserRecord { access_key, secret_key, ..test_user(&name) }
    };
    let keys = root.rig.store.view().keys;
    // Write directly to the database, because commands would take minutes.
    let write = |root: &IdentityRig, populate: &dyn Fn(&mut WriteOverlay<'_>, &mut IdentityTotals)| {
        let mut overlay = WriteOverlay::new(&root.rig.store.db);
        let mut totals = overlay.load(&keys.identity_totals()).unwrap().unwrap();
        populate(&mut overlay, &mut totals);
        overlay.put(keys.identity_totals(), &totals).unwrap();
        root.rig.store.db.write(overlay.into_batch().unwrap()).unwrap();
    };
    write(&root, &|overlay, totals| {
        let users = totals.users.as_mut().unwrap();
        for user in (0..).map(small) {
            *users += stored::encode(&user).unwrap().len() as u64;
            if *users > MAX_USERS_LEN - 1_000 {
                *users -= stored::encode(&user).unwrap().len() as u64;
                break;
            }
            overlay.put(keys.user(user.id), &user).unwrap();
            overlay.put(keys.user_by_name_key(&user.name), &user.id).unwrap();
            overlay.put(keys.user_by_access_key_db_key(&user.access_key), &user.id).unwrap();
        }
    });
    let more = (1 << 24..).take_while(|number| root.run(RootCommand::AddUser { user: small(*number) }).is_ok());
    assert!((1..10).contains(&more.count()));
    let text = "t".repeat(MAX_POLICY_LEN);
    let policies = (0..).take_while(|number| root.put_policy(&format!("p{number}"), &text) == DONE).count();
    assert!(policies > 800);
    root.set_user_disabled("ann", true).unwrap();
    let users = root.user_table().users;
    assert!(users.len() > 100_000, "{}", users.len());
    write(&root, &|overlay, totals| {
        let rights = UserRights { disabled: true, ..UserRights::default() };
        for user in users.iter().filter(|user| user.name != "ann") {
            let key = keys.user_rights(user.id);
            totals.bytes += (key.bytes.len() - KEY_PREFIX_LEN + stored::encode(&rights).unwrap().len()) as u64;
            overlay.put(key, &rights).unwrap();
        }
    });
    let response = root.rig.query(Query::UserTable { known: u64::MAX });
    assert!(
        matches!(&response, QueryResponse::UserTable { table: Some(table), .. } if table.rights.len() == users.len())
    );
    assert!(
        cairn_storage_net::wire::encode(&response).unwrap().len() <= cairn_storage_net::wire::message::MAX_RESPONSE_LEN
    );
}
