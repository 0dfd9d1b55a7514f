use super::*;

#[test]
fn a_key_is_added_changed_and_removed() {
    let mut root = IdentityRig::new();
    assert_eq!(root.add_key("K2", "ann"), DONE);
    assert_eq!(root.add_key("K1", "root"), DONE);
    let created_at = root.rig.now;
    let added = AccessKey { created_ms: created_at, ..new_access_key("K2", "ann") };
    assert_eq!(
        root.user_table().keys,
        [AccessKey { created_ms: created_at, ..new_access_key("K1", "root") }, added.clone()]
    );
    root.assert_rejected(RootCommand::AddKey { key: new_access_key("K3", "eve") }, Rejection::NoSuchUser);
    for taken in ["K2", "AKann", "AKroot"] {
        root.assert_rejected(RootCommand::AddKey { key: new_access_key(taken, "bob") }, Rejection::Exists);
    }
    root.rig.now += 10;
    root.assert_changes_once(set_key("K2"));
    let changed = AccessKey {
        disabled: true,
        expires_ms: None,
        policy: Some("narrow".to_owned()),
        description: "other".to_owned(),
        ..added
    };
    assert_eq!(root.user_table().keys[1], changed);
    for own in [RootCommand::RemoveKey { access_key: "AKann".to_owned() }, set_key("AKann")] {
        root.assert_rejected(own, Rejection::Invalid);
    }
    for none in [RootCommand::RemoveKey { access_key: "K3".to_owned() }, set_key("K3")] {
        root.assert_rejected(none, Rejection::NoSuchAccessKey);
    }
    assert_eq!(root.remove_key("K2"), DONE);
    assert_eq!(root.user_table().keys.len(), 1);
    assert_eq!(root.add_key("K2", "bob"), DONE, "it is free again");
    assert!(!format!("{:?}", new_access_key("K1", "ann")).contains("secret"));
}

/// Concurrent changes to different fields of one key both take effect.
#[test]
fn a_key_change_leaves_other_fields_unchanged() {
    let mut root = IdentityRig::new();
    root.add_key("K", "ann").unwrap();
    let mut expected = root.user_table().keys.remove(0);
    let text = |text: &str| Some(text.to_owned());
    let changes = [
        AccessKeyChange { disabled: Some(true), ..AccessKeyChange::default() },
        AccessKeyChange { policy: Some(text("narrow")), ..AccessKeyChange::default() },
        AccessKeyChange { expires_ms: Some(Some(7)), ..AccessKeyChange::default() },
        AccessKeyChange { description: text("other"), ..AccessKeyChange::default() },
    ];
    for change in changes {
        root.assert_changes_once(change_key("K", change));
    }
    (expected.disabled, expected.expires_ms) = (true, Some(7));
    (expected.policy, expected.description) = (text("narrow"), "other".to_owned());
    assert_eq!(root.user_table().keys, [expected.clone()]);
    assert_eq!(root.run(change_key("K", AccessKeyChange::default())), DONE);
    root.assert_changes_once(change_key(
        "K",
        AccessKeyChange { expires_ms: Some(None), policy: Some(None), ..AccessKeyChange::default() },
    ));
    assert_eq!(root.user_table().keys, [AccessKey { expires_ms: None, policy: None, ..expected }]);
    root.assert_rejected(change_key("AKann", AccessKeyChange::default()), Rejection::Invalid);
    root.assert_rejected(change_key("none", AccessKeyChange::default()), Rejection::NoSuchAccessKey);
}
