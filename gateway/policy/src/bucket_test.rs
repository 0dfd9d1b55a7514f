use super::*;
use crate::PolicyKind;
use crate::testing::parse_valid_policy;

/// Returns the fault, if any, of a statement in a policy for the bucket `photos`.
fn validation_error(elements: &str) -> Option<(String, String)> {
    let json =
        format!(r#"{{"Version": "2012-10-17", "Statement": [{{"Effect": "Allow", "Principal": "*", {elements}}}]}}"#);
    parse_valid_policy(&json, PolicyKind::Bucket)
        .validate_for_bucket("photos")
        .err()
        .map(|fault| (fault.path, fault.problem))
}

#[test]
fn a_resource_must_belong_to_the_bucket() {
    let table = [
        ("arn:aws:s3:::photos/*", true),
        ("arn:aws:s3:::photos/a/b", true),
        ("arn:aws:s3:::photos*", true),
        ("arn:aws:s3:::*", true),
        ("arn:aws:s3:::*/*", true),
        ("arn:aws:s3:::p?otos/*", true),
        ("arn:*:s3:::photos/*", true),
        ("arn:aws:s3:*:*:photos/*", true),
        ("*", true),
        ("arn:aws:s3:::photos/${aws:username}/*", true),
        ("arn:aws:s3:::${aws:username}/*", true),
        ("arn:aws:s3:::photo/*", false),
        ("arn:aws:s3:::photos2/*", false),
        ("arn:aws:s3:::Photos/*", false),
        ("arn:aws:s3:::music/photos/*", false),
        ("arn:aws:sqs:::photos/*", false),
        ("arn:aws:s3:eu-west-1::photos/*", false),
        ("arn:aws:s3::111122223333:photos/*", false),
    ];
    for (resource, fits) in table {
        let actual = validation_error(&format!(
            r#""Action": "s3:GetObject", "Resource": ["arn:aws:s3:::photos/x", "{resource}"]"#
        ));
        let fault = Some(("Statement[0].Resource".to_owned(), "Policy has invalid resource".to_owned()));
        assert_eq!(actual, if fits { None } else { fault }, "{resource}");
    }
}

#[test]
fn an_action_must_apply_to_one_of_the_resources() {
    let no_resource_message = "Action does not apply to any resource(s) in statement";
    let table = [
        (r#""s3:GetObject""#, "photos/*", None),
        (r#""s3:GetObject""#, "photos*", None),
        (r#""s3:getobject""#, "photos/*", None),
        (r#""s3:GetObject""#, "photos", Some(no_resource_message)),
        (r#""s3:ListBucket""#, "photos", None),
        (r#""s3:ListBucket""#, "photos/*", Some(no_resource_message)),
        (r#"["s3:GetObject", "s3:ListBucket"]"#, "photos/*", Some(no_resource_message)),
        (r#"["s3:GetObject", "s3:ListBucket"]"#, "*", None),
        (r#""s3:*""#, "photos", None),
        (r#""*""#, "photos/*", None),
        (r#""s3:Get*""#, "photos", None),
        (r#""s3:*Object""#, "photos", Some(no_resource_message)),
        (r#""s3:?utObject""#, "photos/*", None),
        (r#""s3:Fly""#, "photos/*", Some("Policy has invalid action")),
        (r#""s3:ListAllMyBuckets""#, "photos", Some("Policy has invalid action")),
        (r#""sqs:SendMessage""#, "photos/*", Some("Policy has invalid action")),
    ];
    for (action, resource, problem) in table {
        let actual = validation_error(&format!(r#""Action": {action}, "Resource": "arn:aws:s3:::{resource}""#));
        let expected = problem.map(|problem| ("Statement[0].Action".to_owned(), problem.to_owned()));
        assert_eq!(actual, expected, "{action} {resource}");
    }
}

#[test]
fn negated_elements_apply_to_the_bucket() {
    assert_eq!(validation_error(r#""NotAction": "s3:DeleteBucket", "Resource": "arn:aws:s3:::photos/*""#), None);
    assert_eq!(validation_error(r#""Action": "s3:ListBucket", "NotResource": "arn:aws:s3:::photos/*""#), None);
    assert_eq!(validation_error(r#""Action": "s3:GetObject", "NotResource": "arn:aws:s3:::photos/a""#), None);
    let other_bucket_error = validation_error(r#""NotAction": "s3:DeleteBucket", "Resource": "arn:aws:s3:::music/*""#);
    assert_eq!(other_bucket_error.map(|(path, _)| path).as_deref(), Some("Statement[0].Resource"));
}

#[test]
fn no_action_is_listed_twice() {
    let mut all: Vec<_> = BUCKET_ACTIONS.iter().chain(OBJECT_ACTIONS).collect();
    all.sort_unstable();
    let count = all.len();
    all.dedup();
    assert_eq!(all.len(), count);
    assert!(all.iter().all(|action| action.starts_with("s3:")));
}

#[test]
fn an_unknown_condition_key_is_rejected_with_its_path() {
    let is_known = |key: &str| ["aws:username", "s3:prefix"].contains(&key) || key.starts_with("s3:existingobjecttag/");
    let check = |elements: &str| {
        let json = format!(
            r#"{{"Version": "2012-10-17", "Statement": [
                {{"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*"}},
                {{"Effect": "Allow", "Principal": "*", "Action": "s3:*", {elements}}}]}}"#
        );
        parse_valid_policy(&json, PolicyKind::Bucket).validate_condition_keys(is_known)
    };
    let any = r#""Resource": "*", "Condition":"#;
    for elements in [
        format!(r#"{any} {{}}"#),
        format!(r#"{any} {{"StringLike": {{"S3:Prefix": "${{AWS:UserName}}/*"}}, "Null": {{"aws:username": false}}}}"#),
        format!(r#"{any} {{"StringEquals": {{"s3:ExistingObjectTag/Color": "red"}}}}"#),
        r#""Resource": "arn:aws:s3:::b/${aws:username}/${*}""#.to_owned(),
    ] {
        assert_eq!(check(&elements), Ok(()), "{elements}");
    }
    let table = [
        (
            format!(r#"{any} {{"StringLike": {{"s3:prefix": "a", "s3:Other": "b"}}}}"#),
            "Condition.StringLike",
            "s3:other",
        ),
        (format!(r#"{any} {{"Null": {{"s3:x": true}}}}"#), "Condition.Null", "s3:x"),
        (format!(r#"{any} {{"StringLike": {{"s3:prefix": "${{s3:y, 'd'}}"}}}}"#), "Condition.StringLike", "s3:y"),
        (format!(r#"{any} {{"ArnLike": {{"aws:username": "arn:${{a:b}}:s3:::b"}}}}"#), "Condition.ArnLike", "a:b"),
        (r#""Resource": ["*", "arn:aws:s3:::b/${s3:z}"]"#.to_owned(), "Resource", "s3:z"),
        (r#""NotResource": "arn:aws:s3:::b/${s3:z}""#.to_owned(), "NotResource", "s3:z"),
    ];
    for (elements, path, key) in table {
        let problem = format!("Policy has an invalid condition key: {key}");
        assert_eq!(check(&elements), Err(PolicyError { path: format!("Statement[1].{path}"), problem }), "{elements}");
    }
}

#[test]
fn an_object_action_on_a_bare_bucket_is_found() {
    for (actions, resources, expected) in [
        (r#"["s3:ListBucket", "s3:GetObject"]"#, r#""arn:aws:s3:::photos""#, Some(0)),
        (r#""s3:GetObject""#, r#"["arn:aws:s3:::photos", "arn:aws:s3:::photos/a"]"#, None),
        (r#""s3:GetObject""#, r#""arn:aws:s3:::photos*""#, None),
        (r#""s3:GetObject""#, r#""*""#, None),
        (r#""s3:*""#, r#""arn:aws:s3:::photos""#, None),
    ] {
        let statement = format!(r#"{{"Effect": "Allow", "Action": {actions}, "Resource": {resources}}}"#);
        let json = format!(r#"{{"Version": "2012-10-17", "Statement": [{statement}]}}"#);
        let position = parse_valid_policy(&json, PolicyKind::Identity).find_object_action_without_objects();
        assert_eq!(position, expected, "{statement}");
    }
}
