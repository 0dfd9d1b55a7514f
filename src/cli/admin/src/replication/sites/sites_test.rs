//! Tests of the plans for identities and rights.

use cairn_gateway_admin_types::site::{SiteBucket, SiteTarget, SiteUser};

use super::identities;
use super::plan::{SiteSide, SiteSyncPlan, SiteSyncStep};
use super::rules::{REPLICATION_POLICY_NAME, ReplicationLink};
use super::site::SiteState;

/// Returns a site with these users and first keys, which sends to the other site with the key `link`.
fn site_with_users(users: &[(&str, &str)], link: &str) -> SiteState {
    let mut state = SiteState::default();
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

fn plan_identities(from: &SiteState, to: &SiteState, shared_until_ms: u64) -> SiteSyncPlan {
    let mut plan = SiteSyncPlan::default();
    identities::plan_identity_copy(&mut plan, from, to, shared_until_ms);
    plan
}

#[test]
fn a_shared_replication_user_is_copied_and_separate_ones_are_left_alone() {
    assert_eq!(
        plan_identities(&site_with_users(&[("replicator", "A")], "A"), &site_with_users(&[], "A"), 0).changes.len(),
        1
    );
    for name in ["replicator", "another"] {
        assert!(
            plan_identities(&site_with_users(&[("replicator", "A")], "B"), &site_with_users(&[(name, "B")], "A"), 0)
                .changes
                .is_empty()
        );
    }
}

#[test]
fn a_user_from_before_the_failover_is_not_revived_without_overwrite() {
    let standby = site_with_users(&[("anna", "A")], "");
    let primary = site_with_users(&[], "");
    assert!(plan_identities(&standby, &primary, 5).ensure_applicable(false).is_ok());
    assert!(plan_identities(&standby, &primary, 6).ensure_applicable(false).is_err());
}

#[test]
fn a_namesake_is_replaced_unless_it_owns_a_bucket() {
    let from = site_with_users(&[("anna", "NEW")], "");
    let mut to = site_with_users(&[("anna", "OLD")], "");
    assert!(
        plan_identities(&from, &to, 0).ensure_applicable(false).is_err()
            && plan_identities(&from, &to, 0).ensure_applicable(true).is_ok()
    );
    let mut bucket = SiteBucket::default();
    bucket.copy.owner = "anna".to_owned();
    to.buckets.insert("photos".to_owned(), bucket);
    assert!(plan_identities(&from, &to, 0).ensure_applicable(true).is_err());
}

#[test]
fn a_grant_names_its_buckets_while_they_fit() {
    for (count, is_exact) in [(2, true), (1_000, false)] {
        let sender = site_with_users(&[], "A");
        let mut receiver = site_with_users(&[("replicator", "A")], "");
        let link = ReplicationLink { sender: &sender, side: SiteSide::Source, target: "other" };
        let mut plan = SiteSyncPlan::default();
        let buckets = (0..count).map(|number| format!("logs-{number}")).collect();
        link.plan_replica_policy(&mut plan, &receiver, &buckets);
        let SiteSyncStep::Send(SiteSide::Destination, call) = plan.changes.remove(0).step else {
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
            .insert(REPLICATION_POLICY_NAME.to_owned(), call.body.to_string());
        link.plan_replica_policy(&mut plan, &receiver, &buckets);
        assert!(plan.changes.is_empty() && plan.problems.is_empty());
    }
}
