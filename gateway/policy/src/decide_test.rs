use super::*;
use crate::testing::{ACCOUNT, OTHER_ACCOUNT, parse_valid_policy, resource_arn, test_principal};
use crate::{ConditionContext, PolicyKind};

const OWNER: ResourceOwner = ResourceOwner { account: ACCOUNT, canonical_id: "canonical-anna" };

/// The verdict of one test policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TestVerdict {
    Allow,
    Deny,
    Silence,
}

use TestVerdict::{Allow, Deny, Silence};

/// The effect of the bucket policy, or the principal that it allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BucketPolicyCase {
    Nothing,
    Denies,
    Everyone,
    Caller,
    /// The role or the user behind a session.
    Parent,
    Account,
    SomeoneElse,
}

fn policy_with_verdict(verdict: TestVerdict) -> Arc<Policy> {
    let (effect, action) = match verdict {
        Allow => ("Allow", r#"["s3:GetObject", "s3:*BucketPolicy"]"#),
        Deny => ("Deny", r#"["s3:GetObject", "s3:*BucketPolicy"]"#),
        Silence => ("Allow", r#""s3:PutObject""#),
    };
    let json = format!(
        r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "{effect}", "Action": {action}, "Resource": "*"}}}}"#
    );
    Arc::new(parse_valid_policy(&json, PolicyKind::Identity))
}

fn bucket_policy_for(bucket: BucketPolicyCase, principal: &Principal) -> Option<Policy> {
    let arn = |arn: &str| format!(r#"{{"AWS": "{arn}"}}"#);
    let nobody = arn("arn:aws:iam::999999999999:user/nobody");
    let principal_json = match (bucket, principal) {
        (BucketPolicyCase::Nothing, _) => return None,
        (BucketPolicyCase::Denies | BucketPolicyCase::Everyone, _) => r#""*""#.to_owned(),
        (BucketPolicyCase::Caller, Principal::Root(identity) | Principal::User(identity)) => arn(identity.arn),
        (BucketPolicyCase::Caller, Principal::Session(session)) => arn(session.arn),
        (BucketPolicyCase::Caller, Principal::Service(name)) => format!(r#"{{"Service": "{name}"}}"#),
        (BucketPolicyCase::Parent, Principal::Session(session)) => arn(session.of.arn),
        (BucketPolicyCase::Account, _) => principal.account().map_or(nobody, arn),
        (BucketPolicyCase::Caller | BucketPolicyCase::Parent | BucketPolicyCase::SomeoneElse, _) => nobody,
    };
    let effect = if bucket == BucketPolicyCase::Denies { "Deny" } else { "Allow" };
    let json = format!(
        r#"{{"Version": "2012-10-17", "Statement": {{"Sid": "of the bucket", "Effect": "{effect}",
            "Principal": {principal_json}, "Action": "s3:*", "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*"]}}}}"#
    );
    Some(parse_valid_policy(&json, PolicyKind::Bucket))
}

#[derive(Debug, Clone, Copy)]
struct DecisionCase<'a> {
    caller_name: &'a str,
    user: TestVerdict,
    group: TestVerdict,
    bucket: BucketPolicyCase,
    layers: &'a [&'a [TestVerdict]],
    acl: bool,
}

impl DecisionCase<'_> {
    /// Calls `use_decision` with this case's decision for Anna's bucket or an object in it.
    fn decide<T>(self, action: &str, resource: &str, use_decision: impl FnOnce(AccessDecision) -> T) -> T {
        let principal = test_principal(self.caller_name);
        let user = [policy_with_verdict(self.user)];
        let groups = [policy_with_verdict(self.group)];
        let layers: Vec<Vec<_>> =
            self.layers.iter().map(|layer| layer.iter().copied().map(policy_with_verdict).collect()).collect();
        let bucket = bucket_policy_for(self.bucket, &principal);
        let context = ConditionContext::new();
        let resource = resource_arn(resource);
        let request = PolicyRequest { principal: &principal, action, resource: &resource, context: &context };
        let policies =
            PolicySet { user: &user, groups: &groups, narrowing: &layers, bucket: bucket.as_ref(), owner: Some(OWNER) };
        use_decision(decide_request(&request, &policies, || self.acl))
    }

    /// The reference model, with one rule for each kind of caller.
    fn model_allows(self, action: &str) -> bool {
        let has_policies = !matches!(self.caller_name.split([':', '@']).next(), Some("anonymous" | "root" | "service"));
        let identity = has_policies && [self.user, self.group].contains(&Allow);
        let can_repair_policy = ["root", "anna"].contains(&self.caller_name) && action.ends_with("BucketPolicy");
        let denied = has_policies && [self.user, self.group].contains(&Deny)
            || self.bucket == BucketPolicyCase::Denies && !can_repair_policy
            || self.layers.concat().contains(&Deny);
        let passes_layers = self.layers.iter().all(|layer| layer.contains(&Allow));
        let bucket = |allowed: &[BucketPolicyCase]| allowed.contains(&self.bucket);
        use BucketPolicyCase::{Account, Caller, Everyone, Parent};
        let allowed = match self.caller_name {
            "root" | "anna" => passes_layers,
            "federated:anna" => passes_layers || bucket(&[Everyone, Caller]),
            "anonymous" => passes_layers && (bucket(&[Everyone]) || self.acl),
            "service:logging" => passes_layers && (bucket(&[Everyone, Caller]) || self.acl),
            "root@444455556666" => passes_layers && (bucket(&[Everyone, Caller, Account]) || self.acl),
            "ben" => passes_layers && (identity || bucket(&[Everyone, Caller]) || self.acl),
            "ben@444455556666" => passes_layers && identity && (bucket(&[Everyone, Caller, Account]) || self.acl),
            "role:reader/s" => {
                bucket(&[Everyone, Caller]) || passes_layers && (identity || bucket(&[Parent]) || self.acl)
            }
            "role:reader/s@444455556666" => {
                passes_layers && identity && (bucket(&[Everyone, Caller, Parent, Account]) || self.acl)
            }
            caller_name => panic!("{caller_name} is not in the model"),
        };
        allowed && !denied
    }
}

const CALLERS: &[&str] = &[
    "anonymous",
    "root",
    "anna",
    "federated:anna",
    "ben",
    "role:reader/s",
    "root@444455556666",
    "ben@444455556666",
    "role:reader/s@444455556666",
    "service:logging",
];

const LAYERS: &[&[&[TestVerdict]]] = &[
    &[],
    &[&[Allow]],
    &[&[Silence]],
    &[&[Deny]],
    &[&[]],
    &[&[Silence, Allow]],
    &[&[Allow], &[Silence]],
    &[&[Silence], &[Allow]],
    &[&[Allow], &[Allow, Deny]],
];

#[test]
fn all_combinations_are_decided_as_in_the_plain_model() {
    use BucketPolicyCase::{Account, Caller, Denies, Everyone, Nothing, Parent, SomeoneElse};
    let mut cases = 0;
    for caller_name in CALLERS {
        assert!(!caller_name.contains('@') || caller_name.ends_with(OTHER_ACCOUNT));
        for bucket in [Nothing, Denies, Everyone, Caller, Parent, Account, SomeoneElse] {
            for (user, group) in
                [Allow, Deny, Silence].map(|user| [Allow, Deny, Silence].map(|group| (user, group))).concat()
            {
                for layers in LAYERS {
                    for acl in [false, true] {
                        let case = DecisionCase { caller_name, user, group, bucket, layers, acl };
                        for (action, resource) in [("s3:GetObject", "b/k"), ("s3:PutBucketPolicy", "b")] {
                            let allowed = case.decide(action, resource, |decision| decision.allowed);
                            assert_eq!(allowed, case.model_allows(action), "{case:?} {action}");
                            cases += 1;
                        }
                    }
                }
            }
        }
    }
    assert_eq!(cases, 10 * 7 * 9 * 9 * 2 * 2);
}

const SILENT_CASE: DecisionCase = DecisionCase {
    caller_name: "ben",
    user: Silence,
    group: Silence,
    bucket: BucketPolicyCase::Nothing,
    layers: &[],
    acl: false,
};

#[test]
fn a_decision_reports_its_reason() {
    let table = [
        (SILENT_CASE, "nothing allows it"),
        (DecisionCase { caller_name: "root", ..SILENT_CASE }, "the caller is root"),
        (DecisionCase { caller_name: "anna", ..SILENT_CASE }, "the caller owns the bucket"),
        (DecisionCase { user: Allow, ..SILENT_CASE }, "statement 1 of policy 1 of the user allows it"),
        (DecisionCase { group: Allow, ..SILENT_CASE }, "statement 1 of policy 1 of the groups allows it"),
        (DecisionCase { group: Deny, user: Allow, ..SILENT_CASE }, "statement 1 of policy 1 of the groups denies it"),
        (
            DecisionCase { bucket: BucketPolicyCase::Everyone, ..SILENT_CASE },
            "statement 1 (\"of the bucket\") of the bucket's policy allows it",
        ),
        (
            DecisionCase { bucket: BucketPolicyCase::Denies, ..SILENT_CASE },
            "statement 1 (\"of the bucket\") of the bucket's policy denies it",
        ),
        (DecisionCase { acl: true, ..SILENT_CASE }, "an ACL grants it"),
        (
            DecisionCase { user: Allow, layers: &[&[Allow], &[Silence]], ..SILENT_CASE },
            "the policy of the access key or session does not allow it",
        ),
        (
            DecisionCase { layers: &[&[Silence, Deny]], ..SILENT_CASE },
            "statement 1 of policy 2 of the access key or session denies it",
        ),
        (
            DecisionCase { caller_name: "ben@444455556666", bucket: BucketPolicyCase::Everyone, ..SILENT_CASE },
            "no policy of the caller's own account allows it",
        ),
        (
            DecisionCase { caller_name: "ben@444455556666", user: Allow, ..SILENT_CASE },
            "the account that owns the bucket does not allow it",
        ),
    ];
    for (case, expected) in table {
        let reason = case.decide("s3:GetObject", "b/k", |decision| decision.because.to_string());
        assert_eq!(reason, expected, "{case:?}");
    }
}

#[test]
fn root_and_the_owner_can_replace_a_policy_that_denies_them_everything() {
    let denied = |caller_name| DecisionCase { caller_name, bucket: BucketPolicyCase::Denies, ..SILENT_CASE };
    let is_allowed =
        |case: DecisionCase, action: &str, resource: &str| case.decide(action, resource, |decision| decision.allowed);
    for action in ["s3:GetBucketPolicy", "s3:PutBucketPolicy", "s3:DeleteBucketPolicy"] {
        for caller_name in ["root", "anna"] {
            assert!(is_allowed(denied(caller_name), action, "b"), "{action} {caller_name}");
            assert!(
                is_allowed(DecisionCase { layers: &[&[Allow]], ..denied(caller_name) }, action, "b"),
                "{action} {caller_name}: a key that may"
            );
            assert!(
                !is_allowed(DecisionCase { layers: &[&[Silence]], ..denied(caller_name) }, action, "b"),
                "{action} {caller_name}: a narrowed key"
            );
        }
        assert!(
            !is_allowed(DecisionCase { user: Deny, ..denied("anna") }, action, "b"),
            "{action}: her own policy denies it"
        );
        for caller_name in ["ben", "federated:anna", "anna@444455556666", "root@444455556666", "anonymous"] {
            assert!(
                !is_allowed(DecisionCase { user: Allow, acl: true, ..denied(caller_name) }, action, "b"),
                "{action} {caller_name}"
            );
        }
    }
    for caller_name in ["root", "anna"] {
        for (action, resource) in [("s3:ListBucket", "b"), ("s3:GetBucketPolicyStatus", "b"), ("s3:GetObject", "b/k")] {
            assert!(!is_allowed(denied(caller_name), action, resource), "{action} {caller_name}");
        }
    }
}

#[test]
fn without_a_bucket_the_callers_policies_decide() {
    let is_allowed = |caller_name: &str, verdict: TestVerdict, owner: Option<ResourceOwner>| {
        let principal = test_principal(caller_name);
        let context = ConditionContext::new();
        let user = [policy_with_verdict(verdict)];
        let request = PolicyRequest {
            principal: &principal,
            action: "s3:GetObject",
            resource: "arn:aws:s3:::",
            context: &context,
        };
        let policies = PolicySet { user: &user, owner, ..PolicySet::default() };
        decide_request(&request, &policies, || false).allowed
    };
    assert!(is_allowed("ben", Allow, None));
    assert!(!is_allowed("ben", Silence, None));
    assert!(is_allowed("root", Silence, None));
    assert!(!is_allowed("anonymous", Allow, None));
    let self_owner = ResourceOwner { account: ACCOUNT, canonical_id: "canonical-ben" };
    assert!(is_allowed("ben", Silence, Some(self_owner)), "a user has default access to their own resources");
    assert!(!is_allowed("ben", Deny, Some(self_owner)));
    assert!(!is_allowed("ben", Silence, Some(ResourceOwner { account: ACCOUNT, canonical_id: "" })));
}

/// IAM User Guide, "Policy evaluation logic": Carlos saves to his own bucket, and not to one of logs.
#[test]
fn the_documented_example_of_two_policies_has_its_documented_outcome() {
    let identity = r#"{"Version": "2012-10-17", "Statement": [
        {"Sid": "List", "Effect": "Allow", "Action": ["s3:GetBucketLocation", "s3:ListAllMyBuckets"], "Resource": "arn:aws:s3:::*"},
        {"Sid": "Self", "Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::carlos/*", "arn:aws:s3:::carlos"]},
        {"Sid": "DenyLogs", "Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::*log*"}]}"#;
    let bucket = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
        "Principal": {"AWS": "arn:aws:iam::111122223333:user/carlos"}, "Action": "s3:*",
        "Resource": ["arn:aws:s3:::carlos/*", "arn:aws:s3:::carlos"]}]}"#;
    let identity = Arc::new(parse_valid_policy(identity, PolicyKind::Identity));
    let bucket = parse_valid_policy(bucket, PolicyKind::Bucket);
    let is_allowed = |caller_name: &str, user: &[Arc<Policy>], bucket: Option<&Policy>, resource: &str| {
        let principal = test_principal(caller_name);
        let context = ConditionContext::new();
        let resource = resource_arn(resource);
        let request =
            PolicyRequest { principal: &principal, action: "s3:PutObject", resource: &resource, context: &context };
        let owner = Some(ResourceOwner { account: ACCOUNT, canonical_id: "canonical-admin" });
        decide_request(&request, &PolicySet { user, bucket, owner, ..PolicySet::default() }, || false).allowed
    };
    let identity = std::slice::from_ref(&identity);
    assert!(!is_allowed("carlos", identity, None, "carlos-logs/a"));
    assert!(is_allowed("carlos", identity, Some(&bucket), "carlos/a"));
    assert!(is_allowed("carlos", identity, None, "carlos/a"), "one of the two is enough");
    assert!(is_allowed("carlos", &[], Some(&bucket), "carlos/a"), "one of the two is enough");
    assert!(!is_allowed("carlos", identity, Some(&bucket), "carlos/log"), "an explicit deny overrides both");
}

/// IAM User Guide, "Cross-account policy evaluation logic".
#[test]
fn the_documented_example_of_two_accounts_has_its_documented_outcome() {
    let identity = r#"{"Version": "2012-10-17", "Statement": [
        {"Sid": "Production", "Effect": "Allow", "Action": "s3:*Object*", "Resource": "arn:aws:s3:::Production/*"},
        {"Sid": "DenyLogs", "Effect": "Deny", "Action": "s3:*", "Resource": ["arn:aws:s3:::*log*", "arn:aws:s3:::*log*/*"]}]}"#;
    let bucket = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
        "Action": ["s3:GetObject*", "s3:PutObject*", "s3:ReplicateObject", "s3:RestoreObject"],
        "Principal": {"AWS": "arn:aws:iam::444455556666:user/carlos"}, "Resource": "arn:aws:s3:::Production/*"}]}"#;
    let identity = [Arc::new(parse_valid_policy(identity, PolicyKind::Identity))];
    let bucket = parse_valid_policy(bucket, PolicyKind::Bucket);
    let is_allowed = |action: &str, bucket: Option<&Policy>, resource: &str| {
        let principal = test_principal("carlos@444455556666");
        let context = ConditionContext::new();
        let resource = resource_arn(resource);
        let request = PolicyRequest { principal: &principal, action, resource: &resource, context: &context };
        decide_request(
            &request,
            &PolicySet { user: &identity, bucket, owner: Some(OWNER), ..PolicySet::default() },
            || false,
        )
        .allowed
    };
    assert!(is_allowed("s3:PutObject", Some(&bucket), "Production/a"));
    assert!(!is_allowed("s3:PutObject", None, "Production-logs/a"));
    assert!(!is_allowed("s3:DeleteObject", Some(&bucket), "Production/a"), "the other account does not allow it");
    assert!(!is_allowed("s3:PutObject", None, "Production/a"), "both accounts must allow it");
}
