//! Tests of the parts without I/O: parsing, planning and exporting.

use std::path::Path;

use cairn_gateway_admin_types::identities;
use cairn_gateway_policy::public_read;
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_storage_api::meta::record::{BucketObjectLock, Quota, Versioning};

use super::model::{CurrentAccessKey, CurrentBucket, CurrentState, CurrentUserOrGroup, DeclaredState};
use super::{bucket_policy, export, plan};

const DENY_POLICY: &str = r#"{"Statement":{"Sid":"PublicRead","Effect":"Deny","Principal":"*","Action":"s3:PutObject",
    "Resource":"arn:aws:s3:::photos/*"}}"#;

fn parse(text: &str) -> anyhow::Result<DeclaredState> {
    DeclaredState::parse(text, Path::new(""))
}

fn plan_changes(text: &str, current: &CurrentState) -> Result<Vec<String>, String> {
    let changes = plan::plan_changes(&parse(text).unwrap(), current).map_err(|error| error.to_string())?;
    Ok(changes.iter().map(|change| format!("{}: {}", change.setting, change.description)).collect())
}

fn state_with_bucket(bucket: CurrentBucket) -> CurrentState {
    CurrentState { buckets: [("photos".to_owned(), bucket)].into(), ..CurrentState::default() }
}

fn state_with_user(policies: impl IntoIterator<Item = String>) -> CurrentState {
    let user = CurrentUserOrGroup { policies: policies.into_iter().collect(), ..CurrentUserOrGroup::default() };
    let policy = identities::PolicyDetails {
        name: "readonly".to_owned(),
        builtin: true,
        policy: String::new(),
        created: None,
        updated: None,
    };
    let users = [("app".to_owned(), user)].into();
    let policies = [("readonly".to_owned(), policy)].into();
    CurrentState { users, policies, ..CurrentState::default() }
}

#[test]
fn things_are_created_before_they_are_used() {
    let text = "[users.app]\ngroups = ['staff']\ndisabled = true\n[groups.staff]\n[buckets.photos]\nversioning = true";
    let expected = [
        "groups.staff: create",
        "users.app: create",
        "users.app.disabled: disable",
        "users.app.groups: join staff",
        "buckets.photos: create",
        "buckets.photos.versioning: enable",
    ];
    assert_eq!(plan_changes(text, &CurrentState::default()).unwrap(), expected);
}

#[test]
fn settings_that_are_not_mentioned_are_kept() {
    let quota = Quota { bytes: Some(1 << 30), objects: Some(7) };
    let current =
        state_with_bucket(CurrentBucket { versioning: Versioning::Enabled, quota, ..CurrentBucket::default() });
    assert_eq!(plan_changes("[buckets.photos]", &current), Ok(Vec::new()));
    let plan = plan::plan_changes(&parse("[buckets.photos]\nquota = '2GiB'").unwrap(), &current).unwrap();
    assert_eq!((plan.len(), plan[0].call.query.as_str()), (1, "bytes=2147483648&objects=7"));
    assert_eq!(plan_changes("[users.app]", &state_with_user(["old".to_owned()])), Ok(Vec::new()));
}

#[test]
fn a_policy_is_attached_before_another_is_detached_unless_the_list_is_full() {
    let text = "[users.app]\npolicies = ['readonly']";
    let first =
        |count: u32| plan_changes(text, &state_with_user((0..count).map(|at| format!("p{at}")))).unwrap().remove(0);
    assert_eq!(first(19), "users.app.policies: attach readonly");
    assert_eq!(first(20), "users.app.policies: detach p0");
}

#[test]
fn unreachable_states_are_all_reported() {
    let lock = Some(BucketObjectLock::default());
    let mut current =
        state_with_bucket(CurrentBucket { versioning: Versioning::Enabled, lock, ..CurrentBucket::default() });
    current.keys.insert("KEY".to_owned(), CurrentAccessKey { user: "other".to_owned(), secret_matches: false });
    let text = "[buckets.photos]\nlock = false\n[users.app]\npolicies = ['typo']\n[keys.KEY]\nuser = 'app'";
    let error = plan_changes(text, &current).unwrap_err();
    for setting in ["buckets.photos.lock:", "users.app.policies:", "keys.KEY.user:"] {
        assert!(error.contains(setting), "{error}");
    }
}

#[test]
fn public_read_keeps_other_statements_and_their_ids() {
    let public = public_read::policy_with_public_read_set(Some(DENY_POLICY), "photos", true).unwrap().unwrap();
    bucket_policy::validate(&public, "photos").unwrap();
    assert!(bucket_policy::allows_public_reads(&public));
    assert_eq!(public_read::policy_with_public_read_set(Some(&public), "photos", true).unwrap().unwrap(), public);
    let private = public_read::policy_with_public_read_set(Some(&public), "photos", false).unwrap().unwrap();
    assert!(private.contains("s3:PutObject") && !bucket_policy::allows_public_reads(&private));
}

#[test]
fn an_export_plans_no_change() {
    let text = "[[buckets.photos.lifecycle]]\nprefix = \"a \\\"b\\n\"\ntags = { 'x y' = 'z' }\nlarger_than = 1025\n\
                keep_noncurrent = 2\n[[buckets.photos.cors]]\norigins = ['*']\nmethods = ['GET']\nmax_age_seconds = 0";
    let rules = parse(text).unwrap().buckets.remove("photos").unwrap();
    let current = state_with_bucket(CurrentBucket {
        versioning: Versioning::Suspended,
        quota: Quota { bytes: Some(u64::MAX), objects: Some(0) },
        policy: public_read::policy_with_public_read_set(Some(DENY_POLICY), "photos", true).unwrap(),
        lifecycle: rules.lifecycle.unwrap(),
        cors: rules.cors.unwrap(),
        ..CurrentBucket::default()
    });
    let exported = export::render(&current).text;
    assert_eq!(plan_changes(&exported, &current), Ok(Vec::new()), "{exported}");
    assert_eq!(plan_changes(&exported, &CurrentState::default()).unwrap().len(), 6, "{exported}");
}

#[test]
fn a_block_is_tightened_before_the_policy_changes_and_loosened_after() {
    let policy = public_read::policy_with_public_read_set(None, "photos", true).unwrap();
    let blocked =
        state_with_bucket(CurrentBucket { policy, block: PublicAccessBlock::ALL, ..CurrentBucket::default() });
    let exported = export::render(&blocked).text;
    assert_eq!(plan_changes(&exported, &blocked), Ok(Vec::new()));
    let steps = plan_changes(&exported, &CurrentState::default()).unwrap();
    assert!(steps[1].contains("restrict_public_buckets") && !steps[1].contains("block_public_policy"), "{steps:?}");
    assert_eq!(steps[2], "buckets.photos.policy: set the bucket policy");
    assert!(steps[3].contains("block_public_policy = true, restrict_public_buckets"), "{steps:?}");

    let steps = plan_changes("[buckets.photos]\npublic_read = false\npublic_access_block = false", &blocked).unwrap();
    assert_eq!(steps, ["buckets.photos.public_read: stop public reads", "buckets.photos.public_access_block: remove"]);
    assert!(parse("[buckets.photos]\npublic_read = true\npublic_access_block = true").is_err());
}

#[test]
fn a_public_policy_is_not_exported_if_the_block_cannot_be_read() {
    let policy = public_read::policy_with_public_read_set(None, "photos", true).unwrap();
    let exported = export::render(&state_with_bucket(CurrentBucket {
        policy,
        denied_settings: vec!["publicAccessBlock"],
        ..CurrentBucket::default()
    }))
    .text;
    assert!(exported.contains("# Not exported: the public policy"), "{exported}");
    assert_eq!(plan_changes(&exported, &CurrentState::default()).unwrap(), ["buckets.photos: create"]);
}
