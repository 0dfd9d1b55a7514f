use super::*;
use crate::testing::parse_valid_policy;

fn parse_error(json: &str, kind: PolicyKind) -> PolicyError {
    Policy::parse(json.as_bytes(), kind).expect_err(json)
}

/// Builds a one-statement policy from these elements, with defaults for the missing ones.
fn policy_with_elements(elements: &str) -> String {
    let mut all = elements.to_owned();
    let has_element =
        |name: &str| elements.contains(&format!("\"{name}\"")) || elements.contains(&format!("\"Not{name}\""));
    for (name, element) in [
        ("Effect", r#""Effect": "Allow""#),
        ("Principal", r#""Principal": "*""#),
        ("Action", r#""Action": "s3:GetObject""#),
        ("Resource", r#""Resource": "arn:aws:s3:::b/*""#),
    ] {
        if !has_element(name) {
            all = if all.is_empty() { element.to_owned() } else { format!("{all}, {element}") };
        }
    }
    format!(r#"{{"Version": "2012-10-17", "Statement": [{{{all}}}]}}"#)
}

#[test]
fn a_statement_error_has_its_path() {
    let table = [
        (r#""Other": 1"#, ".Other", "is not a valid policy element here"),
        (r#""effect": "Allow""#, ".effect", "is not a valid policy element here"),
        (r#""Effect": "allow""#, ".Effect", "neither \"Allow\" nor \"Deny\""),
        (r#""Effect": ["Allow"]"#, ".Effect", "must be a string"),
        (r#""Effect": "Deny", "Effect": "Allow""#, ".Effect", "is specified more than once"),
        (r#""Sid": 7"#, ".Sid", "must be a string"),
        (r#""\u0000\n": 7"#, ".\u{fffd}\u{fffd}", "is not a valid policy element here"),
        (r#""Principal": "arn:aws:iam::111122223333:root""#, ".Principal", "must be \"*\" or a JSON object"),
        (r#""Principal": ["*"]"#, ".Principal", "must be \"*\" or a JSON object"),
        (r#""Principal": {}"#, ".Principal", "must name at least one principal"),
        (r#""Principal": {"AWS": []}"#, ".Principal.AWS", "is an empty list"),
        (r#""Principal": {"AWS": ["*", 7]}"#, ".Principal.AWS[1]", "must be a string"),
        (r#""Principal": {"AWS": "*", "AWS": "*"}"#, ".Principal.AWS", "is specified more than once"),
        (r#""Principal": {"aws": "*"}"#, ".Principal.aws", "is not a valid principal type"),
        (r#""Principal": {"AWS": "anna"}"#, ".Principal.AWS", "neither \"*\" nor an account"),
        (r#""Principal": {"AWS": "1234"}"#, ".Principal.AWS", "neither \"*\" nor an account"),
        (r#""Principal": {"AWS": "arn:aws:iam::111122223333:user/*"}"#, ".Principal.AWS", "neither"),
        (r#""Principal": {"AWS": "arn:aws:iam::111122223333:group/g"}"#, ".Principal.AWS", "neither"),
        (r#""Principal": {"AWS": "arn:aws:s3:::b"}"#, ".Principal.AWS", "neither"),
        (r#""Principal": {"AWS": "arn:aws:iam::111122223333:user/"}"#, ".Principal.AWS", "neither"),
        (r#""Principal": {"AWS": "arn:aws:iam::111122223333"}"#, ".Principal.AWS", "neither"),
        (r#""Principal": {"Service": ""}"#, ".Principal.Service", "is not a valid principal name"),
        (r#""Principal": {"Service": "*"}"#, ".Principal.Service", "is not a valid principal name"),
        (r#""NotPrincipal": "*""#, ".NotPrincipal", "is allowed only with \"Effect\": \"Deny\""),
        (r#""Principal": "*", "NotPrincipal": "*", "Effect": "Deny""#, "", "both Principal and NotPrincipal"),
        (r#""Action": "s3:GetObject", "NotAction": "s3:PutObject""#, "", "both Action and NotAction"),
        (r#""Action": []"#, ".Action", "is an empty list"),
        (r#""Action": {"a": 1}"#, ".Action", "must be a string"),
        (r#""Action": [["s3:GetObject"]]"#, ".Action[0]", "must be a string"),
        (r#""Action": ["s3:GetObject", "GetObject"]"#, ".Action[1]", "is not a valid action"),
        (r#""Action": "s3:""#, ".Action", "is not a valid action"),
        (r#""Action": ":GetObject""#, ".Action", "is not a valid action"),
        (r#""Action": "s*:GetObject""#, ".Action", "is not a valid action"),
        (r#""Action": "s3:Get Object""#, ".Action", "is not a valid action"),
        (r#""Action": "s3:${aws:username}""#, ".Action", "is not a valid action"),
        (r#""NotAction": [""]"#, ".NotAction[0]", "is not a valid action"),
        (r#""Resource": []"#, ".Resource", "is an empty list"),
        (r#""Resource": null"#, ".Resource", "must be a string"),
        (r#""Resource": ["*", "b"]"#, ".Resource[1]", "is not a valid ARN"),
        (r#""Resource": """#, ".Resource", "is not a valid ARN"),
        (r#""Resource": "arn:aws:s3:::""#, ".Resource", "is not a valid ARN"),
        (r#""Resource": "arn:aws:s3::b""#, ".Resource", "is not a valid ARN"),
        (r#""Resource": "anr:aws:s3:::b""#, ".Resource", "is not a valid ARN"),
        (r#""Resource": "a*:aws:s3:::b""#, ".Resource", "is not a valid ARN"),
        (r#""Resource": "arn:aws:*:::b""#, ".Resource", "names its service with a wildcard"),
        (r#""Resource": "arn:aws:s3::${aws:PrincipalAccount}:b""#, ".Resource", "variable before its last part"),
        (r#""NotResource": "arn:aws:s3:::${""#, ".NotResource", "does not end with }"),
        (r#""Condition": []"#, ".Condition", "must be a JSON object"),
        (
            r#""Condition": {"StringEqual": {"a:b": "c"}}"#,
            ".Condition.StringEqual",
            "is not a valid condition operator",
        ),
        (
            r#""Condition": {"stringequals": {"a:b": "c"}}"#,
            ".Condition.stringequals",
            "is not a valid condition operator",
        ),
        (
            r#""Condition": {"ForSome:StringLike": {"a:b": "c"}}"#,
            ".Condition.ForSome:StringLike",
            "is not a valid condition operator",
        ),
        (
            r#""Condition": {"NullIfExists": {"a:b": "true"}}"#,
            ".Condition.NullIfExists",
            "is not a valid condition operator",
        ),
        (
            r#""Condition": {"ForAnyValue:Null": {"a:b": "true"}}"#,
            ".Condition.ForAnyValue:Null",
            "is not a valid condition operator",
        ),
        (r#""Condition": {"StringLike": "c"}"#, ".Condition.StringLike", "must be a JSON object"),
        (r#""Condition": {"StringLike": {}}"#, ".Condition.StringLike", "has no condition key"),
        (r#""Condition": {"StringLike": {"": "c"}}"#, ".Condition.StringLike.", "is not a valid condition key"),
        (r#""Condition": {"StringLike": {"a:b": []}}"#, ".Condition.StringLike.a:b", "is an empty list"),
        (r#""Condition": {"StringLike": {"a:b": null}}"#, ".Condition.StringLike.a:b", "must be a string, a number"),
        (
            r#""Condition": {"StringLike": {"a:b": ["c", {}]}}"#,
            ".Condition.StringLike.a:b[1]",
            "must be a string, a number",
        ),
        (
            r#""Condition": {"StringLike": {"a:b": "c", "A:B": "d"}}"#,
            ".Condition.StringLike.A:B",
            "another condition key only in case",
        ),
        (r#""Condition": {"StringLike": {"a:b": "${"}}"#, ".Condition.StringLike.a:b", "does not end with }"),
        (r#""Condition": {"Bool": {"a:b": "1"}}"#, ".Condition.Bool.a:b", "is not a valid boolean"),
        (r#""Condition": {"Bool": {"a:b": "${a:c}"}}"#, ".Condition.Bool.a:b", "is not a valid boolean"),
        (r#""Condition": {"Null": {"a:b": ["true", "no"]}}"#, ".Condition.Null.a:b[1]", "is not a valid boolean"),
        (r#""Condition": {"NumericEquals": {"a:b": "ten"}}"#, ".Condition.NumericEquals.a:b", "is not a valid number"),
        (r#""Condition": {"NumericEquals": {"a:b": "inf"}}"#, ".Condition.NumericEquals.a:b", "is not a valid number"),
        (
            r#""Condition": {"NumericEquals": {"a:b": "1e999"}}"#,
            ".Condition.NumericEquals.a:b",
            "is not a valid number",
        ),
        (r#""Condition": {"DateLessThan": {"a:b": "2020-*"}}"#, ".Condition.DateLessThan.a:b", "is not a valid date"),
        (
            r#""Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/33"}}"#,
            ".Condition.IpAddress.aws:SourceIp",
            "is not a valid IP address",
        ),
        (r#""Condition": {"BinaryEquals": {"a:b": "*"}}"#, ".Condition.BinaryEquals.a:b", "is not a valid base64"),
        (r#""Condition": {"ArnLike": {"a:b": "user/anna"}}"#, ".Condition.ArnLike.a:b", "is not a valid ARN"),
    ];
    for (elements, path, problem) in table {
        let error = parse_error(&policy_with_elements(elements), PolicyKind::Bucket);
        assert_eq!(error.path, format!("Statement[0]{path}"), "{elements}");
        assert!(error.problem.contains(problem), "{elements}: {error}");
        assert_eq!(error.to_string(), format!("{}: {}", error.path, error.problem));
    }
}

#[test]
fn a_top_level_error_has_its_path() {
    let good = r#"{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}"#;
    let table = [
        (String::new(), "", "is not JSON"),
        ("[]".to_owned(), "", "must be a JSON object"),
        ("{}".to_owned(), "", "has no Statement"),
        ("{} {}".to_owned(), "", "is not JSON"),
        (format!(r#"{{"Statement": {good}"#), "", "is not JSON"),
        (format!(r#"{{"Statement": {good}, "statement": 1}}"#), "statement", "is not a valid policy element"),
        (format!(r#"{{"Statement": {good}, "Statement": {good}}}"#), "Statement", "is specified more than once"),
        (format!(r#"{{"Version": "2012-10-18", "Statement": {good}}}"#), "Version", "is neither"),
        (format!(r#"{{"Version": 2012, "Statement": {good}}}"#), "Version", "must be a string"),
        (format!(r#"{{"Id": 1, "Statement": {good}}}"#), "Id", "must be a string"),
        (r#"{"Statement": []}"#.to_owned(), "Statement", "is an empty list"),
        (r#"{"Statement": "a"}"#.to_owned(), "Statement", "must be a JSON object"),
        (format!(r#"{{"Statement": [{good}, 1]}}"#), "Statement[1]", "must be a JSON object"),
        (format!(r#"{{"Statement": [{good}, {{}}]}}"#), "Statement[1]", "has no Effect"),
        (r#"{"Statement": {"Effect": "Allow"}}"#.to_owned(), "Statement", "has neither Action nor NotAction"),
        (
            r#"{"Statement": {"Effect": "Allow", "Action": "s3:*"}}"#.to_owned(),
            "Statement",
            "has neither Resource nor NotResource",
        ),
        (
            r#"{"Statement": {"Effect": "Allow", "Action": "s3"}}"#.to_owned(),
            "Statement.Action",
            "is not a valid action",
        ),
    ];
    for (json, path, problem) in table {
        let error = parse_error(&json, PolicyKind::Identity);
        assert_eq!((error.path.as_str(), error.problem.contains(problem)), (path, true), "{json}: {error}");
    }
    assert_eq!(Policy::parse(b"{\"\xff\"}", PolicyKind::Identity).unwrap_err().problem, "is not UTF-8");
}

#[test]
fn size_and_depth_are_bounded() {
    let json = policy_with_elements("");
    let longest = format!("{json}{}", " ".repeat(MAX_POLICY_LEN - json.len()));
    assert!(Policy::parse(longest.as_bytes(), PolicyKind::Bucket).is_ok());
    assert_eq!(parse_error(&format!("{longest} "), PolicyKind::Bucket).problem, "is longer than 20480 bytes");
    let deep = policy_with_elements(&format!(r#""Condition": {}{}"#, "[".repeat(5_000), "]".repeat(5_000)));
    assert!(parse_error(&deep, PolicyKind::Bucket).problem.contains("recursion limit"));
    let crowded = (0..2_000).map(|number| format!(r#""k{number}":1"#)).collect::<Vec<_>>().join(",");
    assert_eq!(parse_error(&format!("{{{crowded}}}"), PolicyKind::Bucket).path, "k0");
}

/// Every list item stores its path: 2,000 items under a name of 10,000 characters would take 20 MB.
#[test]
fn a_long_name_is_truncated_in_a_path() {
    let name = "é".repeat(5_000);
    let truncated = format!("{}…", "é".repeat(100));
    let condition = format!(r#""Condition": {{"StringLike": {{"{name}": ["a", {{}}]}}}}"#);
    assert_eq!(
        parse_error(&policy_with_elements(&condition), PolicyKind::Bucket).path,
        format!("Statement[0].Condition.StringLike.{truncated}[1]")
    );
}

#[test]
fn each_kind_has_its_rules() {
    let plain = policy_with_elements("").replace(r#""Principal": "*", "#, "");
    for kind in [PolicyKind::Identity, PolicyKind::Session] {
        assert!(Policy::parse(plain.as_bytes(), kind).is_ok());
        let error = parse_error(&policy_with_elements(""), kind);
        assert_eq!(
            (error.path.as_str(), error.problem.as_str()),
            ("Statement[0].Principal", "is allowed only in bucket policies and trust policies")
        );
        let with_sid = policy_with_elements(r#""Sid": "not so""#).replace(r#""Principal": "*", "#, "");
        assert_eq!(parse_error(&with_sid, kind).path, "Statement[0].Sid");
        let duplicate_sids = r#"{"Statement": [{"Sid": "a", "Effect": "Deny", "Action": "*", "Resource": "*"},
            {"Sid": "a", "Effect": "Deny", "Action": "*", "Resource": "*"}]}"#;
        assert_eq!(parse_error(duplicate_sids, kind).path, "Statement[1].Sid");
        let without_resource = r#"{"Statement": {"Effect": "Allow", "Action": ["admin:*", "admin:ServerInfo"]}}"#;
        assert!(Policy::parse(without_resource.as_bytes(), kind).is_ok());
        let mixed = r#"{"Statement": {"Effect": "Allow", "Action": ["admin:*", "s3:*"]}}"#;
        assert_eq!(parse_error(mixed, kind).problem, "has neither Resource nor NotResource");
    }
    assert_eq!(parse_error(&plain, PolicyKind::Bucket).problem, "has neither Principal nor NotPrincipal");
    assert!(Policy::parse(policy_with_elements(r#""Sid": "as it pleases""#).as_bytes(), PolicyKind::Bucket).is_ok());
}

#[test]
fn valid_policy_elements_are_accepted() {
    for elements in [
        r#""NotPrincipal": {"AWS": "111122223333"}, "Effect": "Deny""#,
        r#""Principal": {"AWS": ["*", "arn:aws:iam::111122223333:role/path/r", "arn:aws:sts::111122223333:assumed-role/r/s"]}"#,
        r#""Principal": {"AWS": "arn:aws:sts::111122223333:federated-user/f", "Federated": "cognito-identity.amazonaws.com"}"#,
        r#""Principal": {"AWS": "arn:aws:iam::s3tenant1:root"}"#,
        r#""NotAction": ["s3:Get*", "IAM:?", "*"]"#,
        r#""NotResource": ["*", "arn:*:s3:::b?/*", "arn:aws:s3:::b/${aws:username}/*"]"#,
        r#""Condition": {}"#,
        r#""Condition": {"Null": {"a:b": true}, "NumericEquals": {"a:b": [1, "2.5"]}, "ForAllValues:StringLikeIfExists": {"a:b": 1}}"#,
    ] {
        parse_valid_policy(&policy_with_elements(elements), PolicyKind::Bucket);
    }
}

#[test]
fn the_policy_text_is_preserved() {
    let json = format!("\n{}\t", policy_with_elements(r#""Condition": {"NumericEquals": {"a:b": 1.50}}"#));
    let policy = parse_valid_policy(&json, PolicyKind::Bucket);
    assert_eq!(policy.text(), json);
    assert_eq!(policy.kind(), PolicyKind::Bucket);
}
