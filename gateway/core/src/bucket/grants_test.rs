use std::collections::HashMap;

use proptest::prelude::*;

use super::*;

const ANNA: UserId = UserId([1; 16]);
const BEN: UserId = UserId([2; 16]);

fn grant(right: ObjectGrantRight, until_ms: Option<UnixMillis>) -> Option<ObjectGrant> {
    Some(ObjectGrant { right, until_ms })
}

/// Short names from a small alphabet, so that many share a prefix. `é` and `è` share their first UTF-8 byte.
fn name_strategy() -> impl Strategy<Value = String> {
    "[ab!éè]{0,4}\\*?"
}

fn change_strategy() -> impl Strategy<Value = (UserId, String, Option<ObjectGrant>)> {
    let right = prop_oneof![Just(ObjectGrantRight::Read), Just(ObjectGrantRight::Write)];
    let grant = (right, prop::option::of(0u64..4)).prop_map(|(right, until_ms)| ObjectGrant { right, until_ms });
    (prop_oneof![Just(ANNA), Just(BEN)], name_strategy(), prop::option::weighted(0.8, grant))
}

proptest! {
    /// The model is a table of names that is searched linearly.
    #[test]
    fn grants_match_a_simple_model(
        changes in prop::collection::vec(change_strategy(), 0..40),
        asked in prop::collection::vec("[ab!éè*]{1,5}", 1..20),
        now in 0u64..4,
        is_tidied: bool,
    ) {
        let mut grants = ObjectGrants::default();
        let mut model = HashMap::new();
        for (user, name, grant) in changes {
            let existed = match grant {
                Some(grant) => model.insert((user, name.clone()), grant),
                None => model.remove(&(user, name.clone())),
            };
            prop_assert_eq!(grants.set_or_remove(user, GrantScope::parse(&name), grant), existed.is_some());
            prop_assert_eq!(grants.count(), model.len());
        }
        let is_unexpired = |grant: &ObjectGrant| grant.until_ms.is_none_or(|until_ms| now < until_ms);
        if is_tidied {
            grants.prune(now, &[BEN]);
            model.retain(|(user, _), grant| *user != BEN && is_unexpired(grant));
            prop_assert_eq!(grants.count(), model.len());
        }
        let grants = ObjectGrants::decode(grants.encode().as_ref()).unwrap();
        prop_assert_eq!(grants.encode().is_none(), model.is_empty());
        let covers = |name: &str, key: &str| name == key || name.strip_suffix('*').is_some_and(|prefix| key.starts_with(prefix));
        for key in &asked {
            for user in [ANNA, BEN] {
                for (action, rights) in [
                    ("s3:GetObject", &[ObjectGrantRight::Read, ObjectGrantRight::Write][..]),
                    ("s3:PutObject", &[ObjectGrantRight::Write]),
                    ("s3:PutObjectAcl", &[]),
                ] {
                    let allows = |name: &str, grant: &ObjectGrant| covers(name, key) && is_unexpired(grant) && rights.contains(&grant.right);
                    let expected = model.iter().any(|((own, name), grant)| *own == user && allows(name, grant));
                    let matching = grants.find_allowing(user, action, key, now).map(|of| of.to_string());
                    prop_assert_eq!(matching.is_some(), expected, "{} {}", action, key);
                    if let Some(name) = matching {
                        prop_assert!(allows(&name, &model[&(user, name.clone())]), "{} {}", name, key);
                    }
                    let any = |((own, _), grant): (&(UserId, String), &ObjectGrant)| {
                        *own == user && is_unexpired(grant) && rights.contains(&grant.right)
                    };
                    prop_assert_eq!(grants.allows_on_any_key(user, action, now), model.iter().any(any));
                }
                let listed = grants.list_unexpired(now, Some(user), Some(GrantScope::Key(key)));
                let expected = model.iter().filter(|((own, name), grant)| *own == user && covers(name, key) && is_unexpired(grant));
                prop_assert_eq!(listed.len(), expected.count());
            }
        }
    }
}

#[test]
fn a_read_grant_does_not_allow_writes() {
    let mut grants = ObjectGrants::default();
    grants.set_or_remove(ANNA, GrantScope::parse("k"), grant(ObjectGrantRight::Read, None));
    grants.set_or_remove(BEN, GrantScope::parse("k"), grant(ObjectGrantRight::Write, None));
    for action in READ_ACTIONS {
        assert!(
            grants.find_allowing(ANNA, action, "k", 0).is_some() && grants.find_allowing(BEN, action, "k", 0).is_some(),
            "{action}"
        );
    }
    for action in WRITE_ACTIONS {
        assert!(
            grants.find_allowing(ANNA, action, "k", 0).is_none() && grants.find_allowing(BEN, action, "k", 0).is_some(),
            "{action}"
        );
    }
    for action in ["s3:PutObjectAcl", "s3:DeleteObjectVersion", "s3:ListBucket", "s3:PutBucketPolicy"] {
        assert!(
            grants.find_allowing(BEN, action, "k", 0).is_none() && !grants.allows_on_any_key(BEN, action, 0),
            "{action}"
        );
    }
}

#[test]
fn listing_by_target_returns_the_overlapping_grants() {
    let mut grants = ObjectGrants::default();
    for name in ["a", "a/b", "a/*", "*", "b*"] {
        grants.set_or_remove(ANNA, GrantScope::parse(name), grant(ObjectGrantRight::Read, None));
    }
    let listed = |name| {
        let names = grants.list_unexpired(0, None, Some(GrantScope::parse(name)));
        names.iter().map(|(_, of, _)| of.to_string()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(listed("a/b"), "a/b * a/*");
    assert_eq!(listed("a/b*"), "a/b * a/*");
    assert_eq!(listed("a*"), "a a/b * a/*");
    assert_eq!(listed("c"), "*");
}

/// This is the stored format. Any change to it needs a new format version.
#[test]
fn the_stored_format_is_frozen() {
    let mut grants = ObjectGrants::default();
    grants.set_or_remove(ANNA, GrantScope::parse("k"), grant(ObjectGrantRight::Read, None));
    grants.set_or_remove(ANNA, GrantScope::parse("s*"), grant(ObjectGrantRight::Write, Some(300)));
    let bytes = grants.encode().unwrap();
    let expected = [&[1, 1][..], &[1; 16], &[1, 1, b'k', 0, 0], &[1, 1, b's', 1, 1, 0xac, 2]].concat();
    assert_eq!(bytes, expected);
    assert_eq!(ObjectGrants::decode(Some(&bytes)), Some(grants));
}

#[test]
fn unreadable_grants_are_distinguished_from_no_grants() {
    assert_eq!(ObjectGrants::decode(None), Some(ObjectGrants::default()));
    for bytes in [&b""[..], b"\x01", b"\x02\x00", b"\x01\x00x", b"\x01\xff\xff\xff\xff\x0f"] {
        assert_eq!(ObjectGrants::decode(Some(&Bytes::from_static(bytes))), None, "{bytes:?}");
    }
}

#[test]
fn the_longest_allowing_prefix_is_found_among_many_grants() {
    let mut grants = ObjectGrants::default();
    // Every prefix of a long key, and as many near misses.
    for len in 0..1_000 {
        let prefix = "a".repeat(len);
        grants.set_or_remove(ANNA, GrantScope::Start(&prefix), grant(ObjectGrantRight::Read, None));
        grants.set_or_remove(ANNA, GrantScope::Start(&format!("{prefix}!")), grant(ObjectGrantRight::Read, None));
    }
    let key = "a".repeat(1_024);
    assert!(grants.find_allowing(ANNA, "s3:PutObject", &key, 0).is_none());
    assert_eq!(grants.find_allowing(ANNA, "s3:GetObject", &key, 0), Some(GrantScope::Start(&key[..999])));
}
