//! Example policies and outcomes from AWS's documentation: `identity_examples.txt` and `bucket_examples.txt`.

use super::testing::{parse_valid_policy, verdict_for};
use super::{Policy, PolicyKind, builtin, is_policy_public};

struct DocumentedExample {
    page: &'static str,
    policy: Policy,
    cases: Vec<&'static str>,
}

/// Each starts with `# `, has a policy, and a line for each case.
fn parse_examples(text: &'static str, kind: PolicyKind) -> Vec<DocumentedExample> {
    let parse_example = |example: &'static str| {
        let (page, rest) = example.split_once('\n').unwrap();
        let (cases, json): (Vec<_>, Vec<_>) = rest.lines().partition(|line| line.contains(" -> "));
        DocumentedExample { page, policy: parse_valid_policy(&json.join("\n"), kind), cases }
    };
    text.split("\n# ").skip(1).map(parse_example).collect()
}

fn check_example(DocumentedExample { page, policy, cases }: &DocumentedExample) {
    assert!(!cases.is_empty(), "{page}");
    for case in cases {
        let (request, expected) = case.split_once(" -> ").unwrap();
        let mut words = request.split(' ');
        let [caller_name, action, resource] = [(); 3].map(|()| words.next().unwrap());
        let values: Vec<_> = words.map(|word| word.split_once('=').unwrap()).collect();
        let verdict = verdict_for(policy, caller_name, action, resource.trim_start_matches('-'), &values);
        assert_eq!(verdict, expected, "{page}: {case}");
    }
}

#[test]
fn the_documented_policies_of_identities_have_their_documented_outcomes() {
    let examples = parse_examples(include_str!("identity_examples.txt"), PolicyKind::Identity);
    assert_eq!(examples.len(), 38);
    examples.iter().for_each(check_example);
}

#[test]
fn the_documented_policies_of_buckets_have_their_documented_outcomes() {
    let examples = parse_examples(include_str!("bucket_examples.txt"), PolicyKind::Bucket);
    assert_eq!(examples.len(), 37);
    for example in &examples {
        check_example(example);
        let (_, annotation) = example.page.split_once('[').unwrap();
        let (bucket, public) = annotation.split_once(']').unwrap();
        assert_eq!(example.policy.validate_for_bucket(bucket), Ok(()), "{}", example.page);
        assert!(example.policy.validate_for_bucket("another-bucket").is_err(), "{}", example.page);
        assert_eq!(is_policy_public(&example.policy), public == " public", "{}", example.page);
    }
}

#[test]
fn the_built_in_policies_allow_what_their_names_say() {
    let cases = [
        ("readonly", "s3:GetObject", "Allow"),
        ("readonly", "s3:PutObject", "Silent"),
        ("readonly", "s3:ListBucket", "Silent"),
        ("writeonly", "s3:PutObject", "Allow"),
        ("writeonly", "s3:GetObject", "Silent"),
        ("readwrite", "s3:DeleteObject", "Allow"),
        ("readwrite", "admin:ServerInfo", "Silent"),
        ("diagnostics", "admin:ServerInfo", "Allow"),
        ("diagnostics", "admin:CreateUser", "Silent"),
        ("diagnostics", "s3:GetObject", "Silent"),
        ("AmazonS3FullAccess", "s3:DeleteObject", "Allow"),
        ("AmazonS3FullAccess", "iam:GetUser", "Silent"),
        ("AmazonS3ReadOnlyAccess", "s3:ListBucket", "Allow"),
        ("AmazonS3ReadOnlyAccess", "s3:PutObject", "Silent"),
        ("IAMFullAccess", "iam:CreateUser", "Allow"),
        ("IAMFullAccess", "s3:GetObject", "Silent"),
        ("IAMReadOnlyAccess", "iam:ListRoles", "Allow"),
        ("IAMReadOnlyAccess", "iam:CreateAccessKey", "Silent"),
        ("consoleAdmin", "admin:CreateUser", "Allow"),
        ("consoleAdmin", "s3:DeleteObject", "Allow"),
        ("consoleAdmin", "iam:CreateUser", "Silent"),
    ];
    for (name, action, expected) in cases {
        let policy = parse_valid_policy(builtin::find_builtin_policy(name).unwrap(), PolicyKind::Identity);
        assert_eq!(verdict_for(&policy, "anna", action, "b/k", &[]), expected, "{name} {action}");
    }
    assert_eq!(builtin::find_builtin_policy("nobody"), None);
    for (name, _) in builtin::BUILTIN_POLICIES {
        assert!(cases.iter().any(|(tried, ..)| tried == name), "{name}");
    }
}
