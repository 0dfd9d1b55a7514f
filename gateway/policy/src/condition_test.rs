use super::*;
use crate::testing::{context_with, parse_valid_policy, test_principal};
use crate::{ConditionContext, Policy, PolicyKind, PolicyVerdict};

fn policy_with_condition(operator: &str, values: &str) -> Policy {
    let json = format!(
        r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "Allow", "Action": "*", "Resource": "*",
            "Condition": {{"{operator}": {{"a:Key": {values}}}}}}}}}"#
    );
    parse_valid_policy(&json, PolicyKind::Identity)
}

fn is_satisfied_in(policy: &Policy, context: &ConditionContext) -> bool {
    let principal = test_principal("anna");
    let request =
        PolicyRequest { principal: &principal, action: "s3:GetObject", resource: "arn:aws:s3:::b/k", context };
    matches!(policy.evaluate(&request), PolicyVerdict::Allow(_))
}

fn is_satisfied(operator: &str, policy_values: &str, values: &[&'static str]) -> bool {
    let values: Vec<_> = values.iter().map(|value| ("a:key", *value)).collect();
    is_satisfied_in(&policy_with_condition(operator, policy_values), &context_with(&values))
}

/// Operator, policy values, request value and expected result.
const SINGLE_VALUE_CASES: &[(&str, &str, &str, bool)] = &[
    ("StringEquals", r#""x""#, "x", true),
    ("StringEquals", r#""x""#, "X", false),
    ("StringEquals", r#"["x", "y"]"#, "y", true),
    ("StringEquals", r#""x*""#, "xy", false),
    ("StringEquals", r#""x*""#, "x*", true),
    ("StringEquals", r#""""#, "", true),
    ("StringEquals", "7", "7", true),
    ("StringEquals", "true", "true", true),
    ("StringEquals", r#""${aws:username}""#, "anna", true),
    ("StringEquals", r#""${aws:nothing}""#, "", false),
    ("StringNotEquals", r#""x""#, "x", false),
    ("StringNotEquals", r#"["x", "y"]"#, "z", true),
    ("StringNotEquals", r#"["x", "y"]"#, "y", false),
    ("StringNotEquals", r#""${aws:nothing}""#, "x", true),
    ("StringEqualsIgnoreCase", r#""xY""#, "Xy", true),
    ("StringNotEqualsIgnoreCase", r#""xY""#, "Xy", false),
    ("StringLike", r#""x*y?""#, "x--yz", true),
    ("StringLike", r#""x*y?""#, "x--y", false),
    ("StringLike", r#""*""#, "", true),
    ("StringNotLike", r#""x*""#, "xy", false),
    ("StringNotLike", r#""x*""#, "y", true),
    ("NumericEquals", r#""10""#, "10.0", true),
    ("NumericEquals", r#""10""#, "ten", false),
    ("NumericNotEquals", r#""10""#, "11", true),
    ("NumericNotEquals", r#""10""#, "10", false),
    ("NumericLessThan", "10", "9.5", true),
    ("NumericLessThan", "10", "10", false),
    ("NumericLessThanEquals", "10", "10", true),
    ("NumericGreaterThan", "-1.5e1", "-14", true),
    ("NumericGreaterThan", "10", "10", false),
    ("NumericGreaterThanEquals", "10", "10", true),
    ("DateEquals", r#""2020-01-01T00:00:00Z""#, "1577836800", true),
    ("DateNotEquals", r#""2020-01-01T00:00:00Z""#, "1577836800", false),
    ("DateLessThan", r#""1577836800""#, "2019-12-31", true),
    ("DateLessThanEquals", r#""2020""#, "2020-01-01T00:00:00Z", true),
    ("DateGreaterThan", r#""2020""#, "2020-01-01T00:00:00Z", false),
    ("DateGreaterThan", r#""2020""#, "2020-01-01T00:00:00.5Z", true),
    ("DateGreaterThanEquals", r#""2020""#, "2020-01-01T00:00:00Z", true),
    ("DateLessThan", r#""2020""#, "soon", false),
    ("Bool", r#""true""#, "true", true),
    ("Bool", "true", "TRUE", true),
    ("Bool", "true", "false", false),
    ("Bool", r#"["true", "false"]"#, "maybe", false),
    ("BinaryEquals", r#""QmluYXJ5""#, "Binary", true),
    ("BinaryEquals", r#""QmluYXJ5""#, "QmluYXJ5", false),
    ("IpAddress", r#""203.0.113.0/24""#, "203.0.113.9", true),
    ("IpAddress", r#""203.0.113.0/24""#, "203.0.113", false),
    ("NotIpAddress", r#""203.0.113.0/24""#, "203.0.113.9", false),
    ("NotIpAddress", r#"["203.0.113.0/24", "::1"]"#, "198.51.100.1", true),
    ("ArnEquals", r#""arn:aws:iam::*:user/*""#, "arn:aws:iam::1:user/a", true),
    ("ArnLike", r#""arn:aws:iam::*:user/*""#, "arn:aws:iam::1:role/a", false),
    ("ArnLike", r#""arn:aws:iam::*:user/*""#, "arn:aws:iam:1:2:3:user/a", false),
    ("ArnLike", r#""arn:aws:s3:::b/*""#, "arn:aws:s3:::b/a:b", true),
    ("ArnLike", r#""*""#, "arn:aws:s3:::b", true),
    ("ArnLike", r#""arn:aws:iam::111122223333:user/${aws:username}""#, "arn:aws:iam::111122223333:user/anna", true),
    ("ArnLike", r#""arn:aws:iam::${aws:PrincipalAccount}:user/*""#, "arn:aws:iam::111122223333:user/ben", true),
    ("ArnNotEquals", r#""arn:aws:iam::*:user/a""#, "arn:aws:iam::1:user/a", false),
    ("ArnNotLike", r#""arn:aws:iam::*:user/a""#, "no arn", true),
    ("Null", r#""true""#, "x", false),
    ("Null", r#""false""#, "x", true),
    ("Null", r#""false""#, "", true),
];

#[test]
fn each_operator_compares_in_its_own_way() {
    for (operator, policy_values, value, expected) in SINGLE_VALUE_CASES {
        assert_eq!(is_satisfied(operator, policy_values, &[*value]), *expected, "{operator} {policy_values} {value}");
    }
}

#[test]
fn an_absent_key_matches_nothing() {
    for (operator, policy_values, ..) in SINGLE_VALUE_CASES {
        let absent = match *operator {
            "Null" => policy_values.contains("true"),
            _ => operator.contains("Not"),
        };
        assert_eq!(is_satisfied(operator, policy_values, &[]), absent, "{operator}");
        if *operator != "Null" {
            assert!(is_satisfied(&format!("{operator}IfExists"), policy_values, &[]), "{operator}IfExists");
        }
    }
}

#[test]
fn if_exists_changes_nothing_where_the_key_exists() {
    for (operator, policy_values, value, expected) in
        SINGLE_VALUE_CASES.iter().filter(|(operator, ..)| *operator != "Null")
    {
        assert_eq!(
            is_satisfied(&format!("{operator}IfExists"), policy_values, &[*value]),
            *expected,
            "{operator} {policy_values} {value}"
        );
    }
}

#[test]
fn multivalued_keys_follow_the_set_operator() {
    let table: [(&str, &str, &[&'static str], bool); 20] = [
        ("StringEquals", r#"["x", "y"]"#, &["z", "y"], true),
        ("StringNotEquals", r#"["x", "y"]"#, &["z", "y"], false),
        ("ForAllValues:StringEquals", r#"["x", "y"]"#, &["y", "x"], true),
        ("ForAllValues:StringEquals", r#"["x", "y"]"#, &["y", "z"], false),
        ("ForAllValues:StringEquals", r#"["x", "y"]"#, &[], true),
        ("ForAllValues:StringEquals", r#"["x", "y"]"#, &[""], true),
        ("ForAllValues:StringNotEquals", r#"["x", "y"]"#, &["z", "w"], true),
        ("ForAllValues:StringNotEquals", r#"["x", "y"]"#, &["z", "x"], false),
        ("ForAllValues:StringNotLike", r#""x*""#, &[], true),
        ("ForAllValues:StringEqualsIfExists", r#""x""#, &["y"], false),
        ("ForAnyValue:StringEquals", r#"["x", "y"]"#, &["z", "y"], true),
        ("ForAnyValue:StringEquals", r#"["x", "y"]"#, &["z"], false),
        ("ForAnyValue:StringEquals", r#"["x", "y"]"#, &[], false),
        ("ForAnyValue:StringEquals", r#"["x", ""]"#, &[""], false),
        ("ForAnyValue:StringNotEquals", r#""x""#, &["x", "y"], true),
        ("ForAnyValue:StringNotEquals", r#""x""#, &["x"], false),
        ("ForAnyValue:StringNotEquals", r#""x""#, &[], false),
        ("ForAnyValue:StringEqualsIfExists", r#""x""#, &[], true),
        ("ForAnyValue:IpAddress", r#""10.0.0.0/8""#, &["1.1.1.1", "10.1.1.1"], true),
        ("ForAllValues:NumericLessThan", "10", &["1", "11"], false),
    ];
    for (operator, policy_values, values, expected) in table {
        assert_eq!(is_satisfied(operator, policy_values, values), expected, "{operator} {policy_values} {values:?}");
    }
}

#[test]
fn typed_values_are_compared_by_their_type() {
    let address: IpAddr = "::ffff:10.1.2.3".parse().unwrap();
    let time = ConditionValue::Time(1_577_836_800_000);
    let table = [
        ("IpAddress", r#""10.0.0.0/8""#, ConditionValue::Address(address), true),
        ("StringEquals", r#""10.1.2.3""#, ConditionValue::Address(address), true),
        ("NumericEquals", "10", ConditionValue::Number(10), true),
        ("StringEquals", r#""10""#, ConditionValue::Number(10), true),
        ("DateEquals", r#""1577836800""#, ConditionValue::Number(1_577_836_800), true),
        ("DateEquals", r#""2020""#, time.clone(), true),
        ("NumericEquals", "1577836800", time.clone(), true),
        ("StringLike", r#""2020-01-01T00:00:00Z""#, time.clone(), true),
        ("Bool", "true", ConditionValue::Flag(true), true),
        ("StringEquals", r#""false""#, ConditionValue::Flag(false), true),
        ("IpAddress", r#""10.0.0.0/8""#, ConditionValue::Flag(true), false),
        ("NumericEquals", "1", ConditionValue::Flag(true), false),
        ("DateEquals", r#""2020""#, ConditionValue::Flag(true), false),
        ("Bool", "true", time, false),
    ];
    for (operator, policy_values, value, expected) in table {
        let context = ConditionContext::new().with_value("A:KEY", value.clone());
        assert_eq!(
            is_satisfied_in(&policy_with_condition(operator, policy_values), &context),
            expected,
            "{operator} {policy_values} {value:?}"
        );
    }
}

#[test]
fn a_key_without_a_value_is_looked_up() {
    let lookup =
        |key: &str| if key == "a:key" { vec![ConditionValue::from("x".to_owned()), "y".into()] } else { Vec::new() };
    let mut context = ConditionContext::new().with_value("a:other", "z");
    context.set_lookup(&lookup);
    assert!(is_satisfied_in(&policy_with_condition("ForAllValues:StringEquals", r#"["x", "y"]"#), &context));
    assert!(!is_satisfied_in(&policy_with_condition("StringEquals", r#""${a:other}""#), &context));
    let context = context.with_value("a:key", "z");
    assert!(
        is_satisfied_in(&policy_with_condition("StringEquals", r#""${a:other}""#), &context),
        "a value in the context takes precedence"
    );
}

#[test]
fn principal_keys_describe_the_caller() {
    let user: &[(&str, &str)] = &[
        ("aws:username", "anna"),
        ("aws:userid", "ID-anna"),
        ("aws:PrincipalArn", "arn:aws:iam::111122223333:user/anna"),
        ("aws:PrincipalAccount", "111122223333"),
        ("aws:PrincipalType", "User"),
        ("aws:PrincipalIsAWSService", "false"),
    ];
    let root: &[(&str, &str)] = &[
        ("aws:username", ""),
        ("aws:userid", "111122223333"),
        ("aws:PrincipalArn", "arn:aws:iam::111122223333:root"),
        ("aws:PrincipalType", "Account"),
    ];
    let role: &[(&str, &str)] = &[
        ("aws:username", ""),
        ("aws:userid", "ID-reader:s"),
        ("aws:PrincipalArn", "arn:aws:iam::111122223333:role/reader"),
        ("aws:PrincipalType", "AssumedRole"),
    ];
    let federated: &[(&str, &str)] = &[
        ("aws:userid", "111122223333:anna"),
        ("aws:PrincipalArn", "arn:aws:sts::111122223333:federated-user/anna"),
        ("aws:PrincipalType", "FederatedUser"),
    ];
    let anonymous: &[(&str, &str)] = &[
        ("aws:userid", "anonymous"),
        ("aws:PrincipalArn", ""),
        ("aws:PrincipalAccount", ""),
        ("aws:PrincipalType", "Anonymous"),
    ];
    let service: &[(&str, &str)] =
        &[("aws:PrincipalServiceName", "logging"), ("aws:PrincipalIsAWSService", "true"), ("aws:userid", "")];
    let callers = [
        ("anna", user),
        ("root", root),
        ("role:reader/s", role),
        ("federated:anna", federated),
        ("anonymous", anonymous),
        ("service:logging", service),
    ];
    let context = ConditionContext::new();
    for (caller_name, keys) in callers {
        let principal = test_principal(caller_name);
        let request = PolicyRequest { principal: &principal, action: "", resource: "", context: &context };
        for (key, expected) in keys {
            let value = request.resolve_variable(&key.to_lowercase()).flatten().unwrap_or_default();
            assert_eq!(value, *expected, "{caller_name} {key}");
        }
    }
}

#[test]
fn a_policy_reports_the_keys_that_it_uses() {
    let json = r#"{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "*",
        "Resource": "arn:aws:s3:::b/${aws:PrincipalTag/Team}/*", "Condition": {
            "StringEquals": {"s3:ExistingObjectTag/a": "${jwt:sub}"}, "ArnLike": {"aws:SourceArn": "arn:aws:s3:::${a:b}"}}}}"#;
    let policy = parse_valid_policy(json, PolicyKind::Identity);
    for key in ["s3:ExistingObjectTag/", "s3:existingobjecttag/A", "aws:principaltag/", "jwt:", "aws:SourceArn", "a:b"]
    {
        assert!(policy.uses_key_prefix(key), "{key}");
    }
    for key in ["s3:RequestObjectTag/", "aws:username", "a:bc", "3:"] {
        assert!(!policy.uses_key_prefix(key), "{key}");
    }
}
