use bytes::Bytes;
use cairn_storage_api::meta::lifecycle::*;
use cairn_storage_api::meta::record::{Body, VersionRecord, VersionSelector, Versioning};
use cairn_storage_base::types::VersionId;
use cairn_storage_testing::samples;

const DAY: u64 = 24 * 60 * 60 * 1000;
/// Some time on the 100th day.
const NOW: u64 = 100 * DAY + DAY / 2;

fn record(log_index: u64, day: u64, body: Body) -> VersionRecord {
    let version = VersionId { log_index, position: 0 };
    VersionRecord { version, modified_ms: day * DAY + 7, size: 10, body, ..samples::version() }
}

fn id(log_index: u64) -> Option<VersionSelector> {
    Some(VersionSelector::Id(VersionId { log_index, position: 0 }))
}

fn rule() -> Rule {
    Rule { enabled: true, ..Rule::default() }
}

/// Shortens a step of the walk to the version that it expires.
trait StepExt {
    fn which(&mut self, key: &str, record: &VersionRecord, is_latest: bool, is_last: bool) -> Option<VersionSelector>;
}

impl StepExt for Walk<'_> {
    fn which(&mut self, key: &str, record: &VersionRecord, is_latest: bool, is_last: bool) -> Option<VersionSelector> {
        self.step(key, record, is_latest, is_last).map(|ending| ending.which)
    }
}

fn walk(rules: &[Rule], versioning: Versioning) -> Walk<'_> {
    Walk::new(rules, versioning, Calendar { now_ms: NOW, day_ms: DAY })
}

#[test]
fn days_are_counted_to_the_next_midnight() {
    let calendar = Calendar { now_ms: NOW, day_ms: DAY };
    // The user guide's example: created on the 15th at 10:30, plus three days, is the 19th at 0:00.
    assert_eq!(calendar.due(15 * DAY + DAY / 24 * 10, 3), 19 * DAY);
    assert_eq!(calendar.due(15 * DAY, 3), 18 * DAY);
}

#[test]
fn a_current_version_expires_after_its_days_or_on_a_date() {
    let ends = |expiration, day| {
        let rules = [Rule { expiration: Some(expiration), ..rule() }];
        walk(&rules, Versioning::Unversioned).which("k", &record(1, day, Body::Empty), true, true)
    };
    assert_eq!(ends(Expiration::Days(1), 98), id(1));
    assert_eq!(ends(Expiration::Days(1), 99), None);
    assert_eq!(ends(Expiration::Date(100 * DAY), 100), id(1));
    assert_eq!(ends(Expiration::Date(101 * DAY), 1), None);
    let rules = [Rule { expiration: Some(Expiration::Days(1)), ..rule() }];
    let versioned = walk(&rules, Versioning::Enabled).which("k", &record(1, 1, Body::Empty), true, true);
    assert_eq!(versioned, Some(VersionSelector::Current), "hidden by a delete marker");
}

#[test]
fn a_rule_applies_only_to_objects_that_match_its_filter() {
    let by = |change: fn(&mut Rule)| {
        let mut rules = [Rule { expiration: Some(Expiration::Days(1)), prefix: "a/".to_owned(), ..rule() }];
        change(&mut rules[0]);
        let ends = |key| walk(&rules, Versioning::Unversioned).which(key, &record(1, 1, Body::Empty), true, true);
        (ends("a/b").is_some(), ends("b").is_some())
    };
    assert_eq!(by(|_| {}), (true, false));
    assert_eq!(by(|rule| rule.enabled = false), (false, false));
    assert_eq!(by(|rule| rule.larger_than = Some(10)), (false, false));
    assert_eq!(by(|rule| rule.larger_than = Some(9)), (true, false));
    assert_eq!(by(|rule| rule.smaller_than = Some(10)), (false, false));
}

#[test]
fn noncurrent_versions_expire_after_their_days_except_the_newest() {
    let noncurrent = Some(Noncurrent { days: 5, kept: 1 });
    let rules = [Rule { noncurrent, ..rule() }];
    let mut walk = walk(&rules, Versioning::Enabled);
    let mut step = |log_index, day, is_latest| walk.which("k", &record(log_index, day, Body::Empty), is_latest, false);
    assert_eq!(step(5, 97, true), None);
    assert_eq!(step(4, 90, false), None, "kept as the newest");
    let noncurrent = |log_index| Some(VersionSelector::Noncurrent(VersionId { log_index, position: 0 }));
    assert_eq!(step(3, 10, false), noncurrent(3), "not current since day 90");
    // The newer versions of this other key were not seen, so it counts as noncurrent from now.
    assert_eq!(walk.which("l", &record(2, 1, Body::Empty), false, false), None);
}

#[test]
fn a_version_is_not_noncurrent_before_its_creation_even_behind_an_older_replica() {
    let rules = [Rule { noncurrent: Some(Noncurrent { days: 5, kept: 0 }), ..rule() }];
    for (day, is_due) in [(99, false), (90, true)] {
        let mut walk = walk(&rules, Versioning::Enabled);
        assert_eq!(walk.which("k", &record(2, 1, Body::Empty), true, false), None);
        assert_eq!(walk.which("k", &record(1, day, Body::Empty), false, true).is_some(), is_due);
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
        let rules = [Rule { expiration: Some(expiration), ..rule() }];
        let marker = record(9, 98, Body::DeleteMarker);
        assert_eq!(walk(&rules, Versioning::Enabled).which("k", &marker, true, false), None);
        assert_eq!(walk(&rules, Versioning::Enabled).which("k", &marker, true, true), id(9).filter(|_| is_due));
    }
}

#[test]
fn an_upload_is_aborted_after_its_days() {
    let rule = Rule { abort_after_days: Some(7), prefix: "a".to_owned(), ..rule() };
    let calendar = Calendar { now_ms: NOW, day_ms: DAY };
    assert!(rule.aborts("a", 92 * DAY + 1, calendar) && !rule.aborts("a", 93 * DAY + 1, calendar));
    assert!(!rule.aborts("b", 1, calendar));
}

#[test]
fn an_unreadable_setting_expires_nothing() {
    let rules = vec![Rule { expiration: Some(Expiration::Days(3)), ..rule() }];
    assert_eq!(decode(&serde_json::to_vec(&rules).unwrap()), Some(rules));
    assert_eq!(decode(b"{}"), None);
}

#[test]
fn tag_rules_expire_versions_with_all_tags_but_no_delete_markers() {
    let tag = |key: &str| (key.to_owned(), "v".to_owned());
    let tagged = |keys: &[&str]| Rule {
        expiration: Some(Expiration::Days(1)),
        tags: keys.iter().map(|key| tag(key)).collect(),
        ..rule()
    };
    let ending = |rules: &[Rule], body| {
        let ending = walk(rules, Versioning::Unversioned).step("k", &record(1, 1, body), true, true);
        ending.map(|ending| ending.tags)
    };
    let mut rules = vec![tagged(&["a", "b"]), tagged(&["c"])];
    assert_eq!(ending(&rules, Body::Empty), Some(vec![vec![tag("a"), tag("b")], vec![tag("c")]]));
    assert_eq!(ending(&rules, Body::DeleteMarker), None);
    rules.push(tagged(&[]));
    assert_eq!(ending(&rules, Body::Empty), Some(Vec::new()), "a rule without tags requires none");

    let label = |text: &'static [u8]| Some(Bytes::from_static(text));
    for (label, expected) in [
        (label(br#"[["a","v"],["b","v"],["c","x"]]"#), true),
        (label(br#"[["a","v"],["b","w"]]"#), false),
        (label(br#"[["a","v"]]"#), false),
        (label(b"?"), false),
        (None, false),
    ] {
        assert_eq!(has_tags(label.as_ref(), &rules[0].tags), expected, "{label:?}");
        assert!(has_tags(label.as_ref(), &[]));
    }
}

#[test]
fn only_the_common_prefix_of_the_rules_is_scanned() {
    let expiration = Some(Expiration::Days(1));
    let of = |prefix: &str| Rule { enabled: true, prefix: prefix.to_owned(), expiration, ..Rule::default() };
    let (off, of_uploads) = (Rule { enabled: false, ..of("x") }, Rule { expiration: None, ..of("y") });
    assert_eq!(common_prefix(&[off.clone(), of_uploads]), None);
    assert_eq!(common_prefix(&[of("log/ä"), off, of("log/ö")]), Some("log/"));
    assert_eq!(common_prefix(&[of("a"), of("b")]), Some(""));
}
