//! Fuzz target for policies. Any input is either rejected or yields a policy whose verdicts agree with those of its
//! individual statements, and patterns match as a naive glob implementation does.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use cairn_storage_testing::inputs::FuzzTarget;
use serde_json::{Value as Json, json};

use super::{
    ConditionContext, ConditionValue, Policy, PolicyKind, PolicyRequest, PolicySet, PolicyVerdict, Principal,
    PrincipalIdentity, PrincipalSession, ResourceOwner, builtin, decide_request, is_policy_public,
};

pub const WORDS: &[&str] = &[
    "{",
    "}",
    "[",
    "]",
    ",",
    ":",
    "\"",
    "\\u0041",
    "\0",
    "\"Version\": \"2012-10-17\",",
    "\"Version\": \"2008-10-17\",",
    "\"Statement\": ",
    "\"Sid\": \"a\",",
    "\"Effect\": \"Allow\",",
    "\"Effect\": \"Deny\",",
    "\"Principal\": \"*\",",
    "\"Principal\": {\"AWS\": \"arn:aws:iam::111122223333:user/anna\"},",
    "\"NotPrincipal\": {\"CanonicalUser\": \"canonical-anna\"},",
    "\"Action\": \"*\",",
    "\"Action\": [\"s3:Get*\", \"s3:?utObject\"],",
    "\"NotAction\": \"s3:GetObject\",",
    "\"Resource\": \"*\",",
    "\"Resource\": \"arn:aws:s3:::bucket/*\",",
    "\"NotResource\": \"arn:aws:s3:::*\",",
    "\"Condition\": {",
    "\"StringEquals\": {",
    "\"StringNotLikeIfExists\": {",
    "\"ForAllValues:StringLike\": {",
    "\"ForAnyValue:StringEqualsIgnoreCase\": {",
    "\"NumericLessThan\": {",
    "\"DateGreaterThanEquals\": {",
    "\"BinaryEquals\": {",
    "\"Bool\": {",
    "\"IpAddress\": {",
    "\"ArnLike\": {",
    "\"Null\": {",
    "\"s3:prefix\": ",
    "\"aws:SourceIp\": \"10.0.0.0/8\"",
    "\"aws:username\": ",
    "\"2023-11-14T22:13:20Z\"",
    "${aws:username}",
    "${s3:prefix, 'a'}",
    "${*}",
    "${",
    "*",
    "?",
    "true",
    "null",
    "-1e3",
    "s3:GetObject",
    "s3:ListBucket",
    "admin:*",
    "arn:aws:s3:::",
    "/",
    "é",
];

/// Each seed is a policy, optionally followed by a zero byte, a text to match, another zero byte and a pattern.
pub fn seeds() -> Vec<Vec<u8>> {
    let bucket_policies = [
        r#"{"Version": "2012-10-17", "Id": "i", "Statement": [{"Sid": "a", "Effect": "Allow", "Principal": "*",
          "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*", "Condition":
          {"StringLike": {"s3:prefix": ["a*", "?b"]}, "IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}},
          {"Effect": "Deny", "NotPrincipal": {"AWS": ["111122223333", "arn:aws:iam::111122223333:user/anna"]},
          "NotAction": "s3:List*", "NotResource": "arn:aws:s3:::bucket/${aws:username}/*",
          "Condition": {"Bool": {"aws:SecureTransport": false}, "Null": {"aws:username": "true"}}}]}"#,
        r#"{"Statement": {"Effect": "Deny", "Principal": {"CanonicalUser": "canonical-anna", "Service":
          "logging.s3.amazonaws.com", "Federated": "f"}, "Action": ["s3:*"], "Resource": ["arn:aws:s3:::buck?t"],
          "Condition": {"DateLessThan": {"aws:CurrentTime": "2024-01-01T00:00:00Z"},
          "NumericGreaterThanEqualsIfExists": {"s3:max-keys": [10, "20"]}, "ForAllValues:StringEqualsIgnoreCase":
          {"s3:prefix": "A"}, "ForAnyValue:ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/*"},
          "BinaryEquals": {"k": "QQ=="}}}}"#,
        r#"{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Principal": {"Federated": "f"},
          "Action": "sts:AssumeRole*", "Condition": {"StringEquals": {"sts:ExternalId": "x"}}}}"#,
    ];
    let identity_policies = [
        r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource":
          ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/${aws:username, 'none'}/${*}*"]}]}"#,
        builtin::CONSOLE_ADMIN,
        builtin::READ_ONLY,
    ];
    let ends: [&[u8]; 3] = [b"", b"\0bucket/anna/x\0b*t/an?a/*", b"\0ab\0*a**?"];
    let seeds = bucket_policies.iter().chain(&identity_policies);
    seeds.flat_map(|json| ends.map(|end| [json.as_bytes(), end].concat())).collect()
}

const ACCOUNT: &str = "111122223333";
const ANNA: PrincipalIdentity = PrincipalIdentity {
    arn: "arn:aws:iam::111122223333:user/anna",
    account: ACCOUNT,
    canonical_id: "canonical-anna",
    name: "anna",
    id: "ID-anna",
    in_session: false,
    tags: &[],
};
const CALLERS: [Principal; 6] = [
    Principal::Anonymous,
    Principal::Root(PrincipalIdentity {
        arn: "arn:aws:iam::111122223333:root",
        canonical_id: "root",
        name: "",
        ..ANNA
    }),
    Principal::User(ANNA),
    Principal::User(PrincipalIdentity {
        arn: "arn:aws:iam::444455556666:user/ben",
        account: "444455556666",
        canonical_id: "canonical-ben",
        name: "ben",
        id: "ID-ben",
        in_session: false,
        tags: &[],
    }),
    Principal::Session(PrincipalSession {
        arn: "arn:aws:sts::111122223333:federated-user/anna",
        id: "111122223333:anna",
        of: ANNA,
    }),
    Principal::Service("logging.s3.amazonaws.com"),
];
const OWNER: ResourceOwner = ResourceOwner { account: ACCOUNT, canonical_id: "canonical-ben" };

/// Returns the name of a verdict.
fn verdict_name(verdict: PolicyVerdict) -> &'static str {
    match verdict {
        PolicyVerdict::Deny(_) => "Deny",
        PolicyVerdict::Allow(_) => "Allow",
        PolicyVerdict::Silent => "Silent",
    }
}

/// Parses the bytes before the first zero byte as a policy of each kind. The rest is a text and a pattern.
pub fn policy(data: &[u8]) -> bool {
    let (json, rest) = split_at_zero(data);
    let (text, pattern) = split_at_zero(rest);
    let text = String::from_utf8_lossy(text);
    let pattern = String::from_utf8_lossy(pattern);
    if pattern.len() <= 200 && text.len() <= 200 {
        check_pattern_matching(&pattern, &text);
    }

    let [identity, bucket, session, trust] =
        [PolicyKind::Identity, PolicyKind::Bucket, PolicyKind::Session, PolicyKind::Trust].map(|kind| {
            let parse = Policy::parse(json, kind);
            match &parse {
                Ok(policy) => assert_eq!((policy.text().as_bytes(), policy.kind()), (json, kind)),
                Err(fault) => assert!(!fault.problem.is_empty() && fault.to_string().ends_with(&fault.problem)),
            }
            parse
        });
    assert_eq!(identity.as_ref().err(), session.as_ref().err(), "both have no Principal");
    assert!(identity.is_err() || bucket.is_err(), "with a Principal, and without one");
    assert!(bucket.is_err() || trust.is_err(), "with a Resource, and without one");
    let Ok(policy) = identity.or(bucket).or(trust) else { return false };
    check_policy_invariants(&Arc::new(policy), &text);
    true
}

/// Re-serializes each statement as a policy of its own.
#[allow(clippy::expect_used, reason = "this is a test")]
fn split_into_statements(policy: &Policy) -> Option<Vec<Policy>> {
    let document: Json = serde_json::from_str(policy.text()).expect("an accepted policy is valid JSON");
    let statements = match &document["Statement"] {
        Json::Array(statements) => statements.clone(),
        one => vec![one.clone()],
    };
    let texts = statements.into_iter().map(|statement| {
        let mut single = document.clone();
        single["Statement"] = statement;
        single.to_string()
    });
    // Re-serializing can make numbers longer.
    let short = texts.filter(|text| text.len() <= super::MAX_POLICY_LEN);
    let policies: Vec<Policy> = short
        .map(|text| Policy::parse(text.as_bytes(), policy.kind()).expect("a statement of a valid policy is valid"))
        .collect();
    (policies.len() == policy.statements.len()).then_some(policies)
}

/// Returns sample contexts, each in full and reduced to the keys that the policy mentions.
fn sample_contexts<'a>(policy: &'a Policy, text: &'a str) -> [(ConditionContext<'a>, ConditionContext<'a>); 3] {
    let typed = vec![
        ("aws:SourceIp", ConditionValue::Address(IpAddr::V4(Ipv4Addr::new(10, 1, 2, 3)))),
        ("aws:CurrentTime", ConditionValue::Time(1_700_000_000_000)),
        ("aws:SecureTransport", ConditionValue::Flag(true)),
        ("s3:max-keys", ConditionValue::Number(15)),
        ("s3:prefix", "ab".into()),
        ("s3:prefix", "".into()),
    ];
    let all_mentioned = policy.condition_keys.iter().map(|key| (&**key, text.into())).collect();
    [Vec::new(), typed, all_mentioned].map(|facts: Vec<(&str, ConditionValue)>| {
        let context_with = |keep: &dyn Fn(&str) -> bool| {
            let selected = facts.iter().filter(|(key, _)| keep(key));
            selected.fold(ConditionContext::new(), |context, (key, value)| context.with_value(*key, value.clone()))
        };
        (context_with(&|_| true), context_with(&|key| policy.uses_key_prefix(key)))
    })
}

fn check_policy_invariants(policy: &Arc<Policy>, text: &str) {
    let single_statements = split_into_statements(policy);
    let contexts = sample_contexts(policy, text);
    let object = format!("arn:aws:s3:::{text}");
    let requests = [
        ("s3:GetObject", object.as_str()),
        ("s3:GetObject", "arn:aws:s3:::bucket/anna/x"),
        ("s3:ListBucket", "arn:aws:s3:::bucket"),
        ("admin:ServerInfo", "arn:aws:s3:::*"),
    ];
    for principal in &CALLERS {
        for (context, mentioned) in &contexts {
            for (action, resource) in requests {
                let request = PolicyRequest { principal, action, resource, context };
                check_against_statements(policy, single_statements.as_deref(), &request);
                let verdict = policy.evaluate(&PolicyRequest { context: mentioned, ..request });
                assert_eq!(
                    verdict,
                    policy.evaluate(&request),
                    "the verdict depends on an unmentioned key: {request:?}"
                );
                let is_consistent =
                    !matches!(verdict, PolicyVerdict::Allow(_)) || policy.could_allow(principal, action);
                assert!(is_consistent, "allowed although `could_allow` is false: {request:?}");
                check_deny_overrides_acl(policy, &request);
            }
        }
    }
    if policy.kind() == PolicyKind::Bucket {
        check_public_status(policy, &requests);
        let _ = policy.validate_for_bucket("bucket");
        assert_eq!(policy.validate_condition_keys(|key| policy.uses_key_prefix(key)), Ok(()));
    }
}

/// Checks the verdict against those of the individual statements: a Deny overrides every Allow.
fn check_against_statements(policy: &Policy, single_statements: Option<&[Policy]>, request: &PolicyRequest) {
    let Some(single_statements) = single_statements else { return };
    let verdicts: Vec<&str> =
        single_statements.iter().map(|statement| verdict_name(statement.evaluate(request))).collect();
    let expected = ["Deny", "Allow"].into_iter().find(|word| verdicts.contains(word)).unwrap_or("Silent");
    let verdict = policy.evaluate(request);
    assert_eq!(verdict_name(verdict), expected, "{request:?}");
    if let PolicyVerdict::Allow(statement) | PolicyVerdict::Deny(statement) = verdict {
        assert_eq!(verdicts[statement.index], expected, "{request:?}");
    }
}

/// Checks that a policy counts as public if it allows an anonymous request with an empty context.
fn check_public_status(policy: &Policy, requests: &[(&str, &str)]) {
    let context = ConditionContext::new();
    for (action, resource) in requests {
        let request = PolicyRequest { principal: &Principal::Anonymous, action, resource, context: &context };
        let allowed = matches!(policy.evaluate(&request), PolicyVerdict::Allow(_));
        assert!(!allowed || is_policy_public(policy), "{action} {resource}");
    }
}

/// Checks that an applicable Deny overrides any ACL.
fn check_deny_overrides_acl(policy: &Arc<Policy>, request: &PolicyRequest) {
    let is_bucket_policy = policy.kind() == PolicyKind::Bucket;
    let policies = if is_bucket_policy {
        PolicySet { bucket: Some(policy), owner: Some(OWNER), ..PolicySet::default() }
    } else {
        PolicySet { user: std::slice::from_ref(policy), owner: Some(OWNER), ..PolicySet::default() }
    };
    let is_bound = is_bucket_policy || matches!(request.principal, Principal::User(_) | Principal::Session(_));
    let denied = matches!(policy.evaluate(request), PolicyVerdict::Deny(_));
    let decision = decide_request(request, &policies, || true);
    assert!(!(decision.allowed && denied && is_bound), "{request:?}: {}", decision.because);
}

/// Checks that the pattern matches like `naive_glob_matches`, both as a resource and as a condition value, and that it
/// is a valid resource in the policy of a bucket that it matches.
#[allow(clippy::expect_used, reason = "this is a test")]
fn check_pattern_matching(pattern: &str, text: &str) {
    if pattern.is_empty() {
        return;
    }
    let expected = naive_glob_matches(pattern, text);
    let parse = |statement: Json, kind| {
        // This policy version has no variables.
        let json = json!({ "Version": "2008-10-17", "Statement": statement });
        Policy::parse(json.to_string().as_bytes(), kind).expect("any text is a pattern")
    };
    let object = format!("arn:aws:s3:::{text}");
    let arn = format!("arn:aws:s3:::{pattern}");
    let context = ConditionContext::new().with_value("k", text);
    let request =
        PolicyRequest { principal: &CALLERS[2], action: "s3:GetObject", resource: &object, context: &context };
    for statement in [
        json!({ "Effect": "Deny", "Action": "*", "Resource": arn }),
        json!({ "Effect": "Deny", "Action": "*", "Resource": "*", "Condition": { "StringLike": { "k": pattern } } }),
    ] {
        let verdict = verdict_name(parse(statement, PolicyKind::Identity).evaluate(&request));
        assert_eq!(verdict, if expected { "Deny" } else { "Silent" }, "{pattern:?} {text:?}");
    }
    let (bucket, _) = text.split_once('/').unwrap_or((text, ""));
    if expected {
        let statement = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": arn });
        assert_eq!(parse(statement, PolicyKind::Bucket).validate_for_bucket(bucket), Ok(()), "{pattern:?} {bucket:?}");
    }
}

/// Reference implementation of `*` and `?`: tracks the text positions reachable after each pattern character.
fn naive_glob_matches(pattern: &str, text: &str) -> bool {
    let text: Vec<char> = text.chars().collect();
    let mut reachable: Vec<bool> = (0..=text.len()).map(|index| index == 0).collect();
    for pattern_char in pattern.chars() {
        let mut next = vec![false; reachable.len()];
        for index in (0..reachable.len()).filter(|index| reachable[*index]) {
            match (pattern_char, text.get(index)) {
                ('*', _) => next[index..].fill(true),
                (pattern_char, Some(char)) if pattern_char == '?' || pattern_char == *char => next[index + 1] = true,
                _ => {}
            }
        }
        reachable = next;
    }
    reachable.last() == Some(&true)
}

/// Splits `data` at the first zero byte, which cannot occur in a policy.
fn split_at_zero(data: &[u8]) -> (&[u8], &[u8]) {
    match data.iter().position(|byte| *byte == 0) {
        Some(index) => (&data[..index], &data[index + 1..]),
        None => (data, &[]),
    }
}

pub const TARGET: FuzzTarget = FuzzTarget { name: "policy", run: policy, seeds, words: WORDS };

#[cfg(test)]
mod tests {
    #[test]
    fn policy() {
        cairn_storage_testing::inputs::run_fuzz_target(&super::TARGET);
    }
}
