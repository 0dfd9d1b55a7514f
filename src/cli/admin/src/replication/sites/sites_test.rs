//! Tests of the plans for identities and rights.

use cairn_gateway_admin_types::site::{SiteBucket, SiteTarget, SiteUser};

use super::identities;
use super::plan::{Plan, Side, Step};
use super::rules::{GRANT, Link};
use super::site::State;

/// Returns a site with these users and first keys, which sends to the other site with the key `link`.
fn site(users: &[(&str, &str)], link: &str) -> State {
    let mut state = State::default();
    for &(name, key) in users {
        let user =
            SiteUser { id: key.to_owned(), first_key: Some(key.to_owned()), created_ms: 5, ..SiteUser::default() };
        state.site.users.insert(name.to_owned(), user);
        state.site.digests.insert(key.to_owned(), key.to_owned());
    }
    let target =
        SiteTarget { endpoint: String::new(), access_key: link.to_owned(), buckets: vec!["logs-*".to_owned()] };
    state.site.targets.insert("other".to_owned(), target);
    state
}

fn plan(from: &State, to: &State, shared_until_ms: u64) -> Plan {
    let mut plan = Plan::default();
    identities::plan(&mut plan, from, to, shared_until_ms);
    plan
}

#[test]
fn a_shared_replication_user_is_copied_and_separate_ones_are_left_alone() {
    assert_eq!(plan(&site(&[("replicator", "A")], "A"), &site(&[], "A"), 0).changes.len(), 1);
    for name in ["replicator", "another"] {
        assert!(plan(&site(&[("replicator", "A")], "B"), &site(&[(name, "B")], "A"), 0).changes.is_empty());
    }
}

#[test]
fn a_user_from_before_the_failover_is_not_revived_without_overwrite() {
    let (standby, primary) = (site(&[("anna", "A")], ""), site(&[], ""));
    assert!(plan(&standby, &primary, 5).check(false).is_ok());
    assert!(plan(&standby, &primary, 6).check(false).is_err());
}

#[test]
fn a_namesake_is_replaced_unless_it_owns_a_bucket() {
    let (from, mut to) = (site(&[("anna", "NEW")], ""), site(&[("anna", "OLD")], ""));
    assert!(plan(&from, &to, 0).check(false).is_err() && plan(&from, &to, 0).check(true).is_ok());
    let mut bucket = SiteBucket::default();
    bucket.copy.owner = "anna".to_owned();
    to.buckets.insert("photos".to_owned(), bucket);
    assert!(plan(&from, &to, 0).check(true).is_err());
}

#[test]
fn a_grant_names_its_buckets_while_they_fit() {
    for (count, is_exact) in [(2, true), (1_000, false)] {
        let (sender, mut receiver) = (site(&[], "A"), site(&[("replicator", "A")], ""));
        let (link, mut plan) = (Link { sender: &sender, side: Side::Source, target: "other" }, Plan::default());
        let buckets = (0..count).map(|number| format!("logs-{number}")).collect();
        link.grant(&mut plan, &receiver, &buckets);
        let Step::Send(Side::Destination, call) = plan.changes.remove(0).step else {
            panic!("not sent to the receiver")
        };
        assert_eq!((call.body.contains("logs-1"), call.body.contains("logs-*")), (is_exact, !is_exact));
        receiver
            .site
            .users
            .get_mut("replicator")
            .unwrap()
            .rights
            .inline
            .insert(GRANT.to_owned(), call.body.to_string());
        link.grant(&mut plan, &receiver, &buckets);
        assert!(plan.changes.is_empty() && plan.problems.is_empty());
    }
}
