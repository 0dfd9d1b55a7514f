use bytes::Bytes;
use cairn_storage_api::meta::lifecycle::*;
use cairn_storage_api::meta::record::{StoredBody, VersionRecord, VersionSelector, Versioning};
use cairn_storage_base::types::VersionId;
use cairn_storage_testing::samples;

const DAY: u64 = 24 * 60 * 60 * 1000;
/// Some time on the 100th day.
const NOW: u64 = 100 * DAY + DAY / 2;

fn record(log_index: u64, day: u64, body: StoredBody) -> VersionRecord {
    let version = VersionId { log_index, position: 0 };
    VersionRecord { version, modified_ms: day * DAY + 7, size: 10, body, ..samples::version() }
}

fn version_selector(log_index: u64) -> Option<VersionSelector> {
    Some(VersionSelector::Id(VersionId { log_index, position: 0 }))
}

fn rule() -> LifecycleRule {
    LifecycleRule { enabled: true, ..LifecycleRule::default() }
}

/// Shortens the evaluator's result to the version that it expires.
trait StepExt {
    fn expired_version(
        &mut self,
        key: &str,
        record: &VersionRecord,
        is_latest: bool,
        is_last: bool,
    ) -> Option<VersionSelector>;
}

impl StepExt for LifecycleEvaluator<'_> {
    fn expired_version(
        &mut self,
        key: &str,
        record: &VersionRecord,
        is_latest: bool,
        is_last: bool,
    ) -> Option<VersionSelector> {
        self.advance_and_find_due_expiration(key, record, is_latest, is_last).map(|expiration_of| expiration_of.which)
    }
}

fn evaluator(rules: &[LifecycleRule], versioning: Versioning) -> LifecycleEvaluator<'_> {
    LifecycleEvaluator::new(rules, versioning, LifecycleClock { now_ms: NOW, day_ms: DAY })
}

#[test]
fn days_are_counted_to_the_next_midnight() {
    let clock = LifecycleClock { now_ms: NOW, day_ms: DAY };
    // The user guide's example: created on the 15th at 10:30, plus three days, is the 19th at 0:00.
    assert_eq!(clock.due_time(15 * DAY + DAY / 24 * 10, 3), 19 * DAY);
    assert_eq!(clock.due_time(15 * DAY, 3), 18 * DAY);
}

#[test]
fn a_current_version_expires_after_its_days_or_on_a_date() {
    let expires = |expiration, day| {
        let rules = [LifecycleRule { expiration: Some(expiration), ..rule() }];
        evaluator(&rules, Versioning::Unversioned).expired_version("k", &record(1, day, StoredBody::Empty), true, true)
    };
    assert_eq!(expires(Expiration::Days(1), 98), version_selector(1));
    assert_eq!(expires(Expiration::Days(1), 99), None);
    assert_eq!(expires(Expiration::Date(100 * DAY), 100), version_selector(1));
    assert_eq!(expires(Expiration::Date(101 * DAY), 1), None);
    let rules = [LifecycleRule { expiration: Some(Expiration::Days(1)), ..rule() }];
    let versioned =
        evaluator(&rules, Versioning::Enabled).expired_version("k", &record(1, 1, StoredBody::Empty), true, true);
    assert_eq!(versioned, Some(VersionSelector::Current), "hidden by a delete marker");
}

#[test]
fn a_rule_applies_only_to_objects_that_match_its_filter() {
    let expires_with = |change: fn(&mut LifecycleRule)| {
        let mut rules = [LifecycleRule { expiration: Some(Expiration::Days(1)), prefix: "a/".to_owned(), ..rule() }];
        change(&mut rules[0]);
        let expires = |key| {
            evaluator(&rules, Versioning::Unversioned).expired_version(
                key,
                &record(1, 1, StoredBody::Empty),
                true,
                true,
            )
        };
        (expires("a/b").is_some(), expires("b").is_some())
    };
    assert_eq!(expires_with(|_| {}), (true, false));
    assert_eq!(expires_with(|rule| rule.enabled = false), (false, false));
    assert_eq!(expires_with(|rule| rule.larger_than = Some(10)), (false, false));
    assert_eq!(expires_with(|rule| rule.larger_than = Some(9)), (true, false));
    assert_eq!(expires_with(|rule| rule.smaller_than = Some(10)), (false, false));
}

#[test]
fn noncurrent_versions_expire_after_their_days_except_the_newest() {
    let noncurrent = Some(NoncurrentAge { days: 5, kept: 1 });
    let rules = [LifecycleRule { noncurrent, ..rule() }];
    let mut lifecycle = evaluator(&rules, Versioning::Enabled);
    let mut step = |log_index, day, is_latest| {
        lifecycle.expired_version("k", &record(log_index, day, StoredBody::Empty), is_latest, false)
    };
    assert_eq!(step(5, 97, true), None);
    assert_eq!(step(4, 90, false), None, "kept as the newest");
    let noncurrent = |log_index| Some(VersionSelector::Noncurrent(VersionId { log_index, position: 0 }));
    assert_eq!(step(3, 10, false), noncurrent(3), "not current since day 90");
    // The newer versions of this other key were not seen, so it counts as noncurrent from now.
    assert_eq!(lifecycle.expired_version("l", &record(2, 1, StoredBody::Empty), false, false), None);
}

#[test]
fn a_version_is_not_noncurrent_before_its_creation_even_behind_an_older_replica() {
    let rules = [LifecycleRule { noncurrent: Some(NoncurrentAge { days: 5, kept: 0 }), ..rule() }];
    for (day, is_due) in [(99, false), (90, true)] {
        let mut lifecycle = evaluator(&rules, Versioning::Enabled);
        assert_eq!(lifecycle.expired_version("k", &record(2, 1, StoredBody::Empty), true, false), None);
        assert_eq!(lifecycle.expired_version("k", &record(1, day, StoredBody::Empty), false, true).is_some(), is_due);
    }
}

#[test]
fn a_delete_marker_expires_when_no_versions_remain() {
    for (expiration, is_due) in [
        (Expiration::DeleteMarkers, true),
        (Expiration::Days(1), true),
        (Expiration::Days(500), false),
        (Expiration::Date(101 * DAY), false),
    ] {
        let rules = [LifecycleRule { expiration: Some(expiration), ..rule() }];
        let marker = record(9, 98, StoredBody::DeleteMarker);
        assert_eq!(evaluator(&rules, Versioning::Enabled).expired_version("k", &marker, true, false), None);
        assert_eq!(
            evaluator(&rules, Versioning::Enabled).expired_version("k", &marker, true, true),
            version_selector(9).filter(|_| is_due)
        );
    }
}

#[test]
fn an_upload_is_aborted_after_its_days() {
    let rule = LifecycleRule { abort_after_days: Some(7), prefix: "a".to_owned(), ..rule() };
    let clock = LifecycleClock { now_ms: NOW, day_ms: DAY };
    assert!(rule.is_abort_due("a", 92 * DAY + 1, clock) && !rule.is_abort_due("a", 93 * DAY + 1, clock));
    assert!(!rule.is_abort_due("b", 1, clock));
}

#[test]
fn an_unreadable_setting_expires_nothing() {
    let rules = vec![LifecycleRule { expiration: Some(Expiration::Days(3)), ..rule() }];
    assert_eq!(decode_lifecycle_rules(&serde_json::to_vec(&rules).unwrap()), Some(rules));
    assert_eq!(decode_lifecycle_rules(b"{}"), None);
}

#[test]
fn tag_rules_expire_versions_with_all_tags_but_no_delete_markers() {
    let tag = |key: &str| (key.to_owned(), "v".to_owned());
    let tagged = |keys: &[&str]| LifecycleRule {
        expiration: Some(Expiration::Days(1)),
        tags: keys.iter().map(|key| tag(key)).collect(),
        ..rule()
    };
    let expiration_of = |rules: &[LifecycleRule], body| {
        let expiration_of = evaluator(rules, Versioning::Unversioned).advance_and_find_due_expiration(
            "k",
            &record(1, 1, body),
            true,
            true,
        );
        expiration_of.map(|expiration_of| expiration_of.tags)
    };
    let mut rules = vec![tagged(&["a", "b"]), tagged(&["c"])];
    assert_eq!(expiration_of(&rules, StoredBody::Empty), Some(vec![vec![tag("a"), tag("b")], vec![tag("c")]]));
    assert_eq!(expiration_of(&rules, StoredBody::DeleteMarker), None);
    rules.push(tagged(&[]));
    assert_eq!(expiration_of(&rules, StoredBody::Empty), Some(Vec::new()), "a rule without tags requires none");

    let label = |text: &'static [u8]| Some(Bytes::from_static(text));
    for (label, expected) in [
        (label(br#"[["a","v"],["b","v"],["c","x"]]"#), true),
        (label(br#"[["a","v"],["b","w"]]"#), false),
        (label(br#"[["a","v"]]"#), false),
        (label(b"?"), false),
        (None, false),
    ] {
        assert_eq!(has_all_tags(label.as_ref(), &rules[0].tags), expected, "{label:?}");
        assert!(has_all_tags(label.as_ref(), &[]));
    }
}

#[test]
fn only_the_common_prefix_of_the_rules_is_scanned() {
    let expiration = Some(Expiration::Days(1));
    let rule_with_prefix = |prefix: &str| LifecycleRule {
        enabled: true,
        prefix: prefix.to_owned(),
        expiration,
        ..LifecycleRule::default()
    };
    let off = LifecycleRule { enabled: false, ..rule_with_prefix("x") };
    let uploads_only = LifecycleRule { expiration: None, ..rule_with_prefix("y") };
    assert_eq!(common_rule_prefix(&[off.clone(), uploads_only]), None);
    assert_eq!(common_rule_prefix(&[rule_with_prefix("log/ä"), off, rule_with_prefix("log/ö")]), Some("log/"));
    assert_eq!(common_rule_prefix(&[rule_with_prefix("a"), rule_with_prefix("b")]), Some(""));
    let rules = ["tmp/", "log/b", "log/", "tmp/", "log/a/", "log"].map(rule_with_prefix);
    assert_eq!(disjoint_rule_prefixes(&rules, LifecycleRule::acts_on_versions), ["log", "tmp/"]);
}
