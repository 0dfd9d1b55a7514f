use std::collections::BTreeSet;

use cairn_gateway_policy::{Asked, Kind, Policy, Principal, Verdict};
use cairn_gateway_protocol::operation::Operation;

use super::*;
use crate::identity::Identity;
use crate::testing::request_of;

/// Builds a request that gives every condition key a value.
fn full() -> Request {
    let mut request = request_of(Identity::anonymous());
    let headers = HEADERS.iter().map(|(name, _)| (*name, "*"));
    let headers =
        headers.chain([("x-amz-copy-source", "/bucket/a%20b?versionId=null"), ("x-amz-content-sha256", "a header")]);
    let pair = |(name, value): (&str, &str)| (name.parse::<http::HeaderName>().unwrap(), value.parse().unwrap());
    request.headers = Arc::new(
        headers.map(pair).chain([("x-amz-tagging", "a=b"), ("x-amz-tagging-directive", "REPLACE")].map(pair)).collect(),
    );
    request.query = Params(PARAMETERS.iter().map(|(name, _)| ((*name).to_owned(), "1".to_owned())).collect()).into();
    request.signature = Some(SignatureFacts {
        kind: "REST-HEADER",
        version: "AWS4-HMAC-SHA256",
        signed_ms: Some(1),
        content: Content::Sha256([0xab; 32]),
    });
    request.peer = Some(Peer { address: [192, 0, 2, 1].into(), secure: false });
    (request.method, request.key) = (http::Method::PUT, "k".to_owned());
    request
}

/// Whether a condition is true for an anonymous request.
fn holds(request: &Request, version: Version, operator: &str, key: &str, value: &str) -> bool {
    let text = format!(
        r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "Allow", "Principal": "*", "Action": "s3:*",
            "Resource": "*", "Condition": {{"{operator}": {{"{key}": "{value}"}}}}}}}}"#
    );
    let policy = Policy::parse(text.as_bytes(), Kind::Bucket).unwrap();
    let context = RequestContext::of(request, version).context(&[]);
    let principal = Principal::Anonymous;
    let asked =
        Asked { principal: &principal, action: "s3:GetObjectVersion", resource: "arn:aws:s3:::b/k", context: &context };
    matches!(policy.evaluate(&asked), Verdict::Allow(_))
}

#[test]
fn every_supported_condition_key_gets_a_value() {
    let request = full();
    let of_caller =
        |key: &str| key.starts_with("aws:principal") || key.starts_with("aws:user") && key != "aws:useragent";
    let keys: BTreeSet<&str> =
        OTHER_KEYS.iter().copied().chain(HEADERS.iter().chain(PARAMETERS).map(|(_, key)| *key)).collect();
    assert!(keys.iter().all(|key| is_key(key)));
    // `values_test.rs` covers the operation-specific keys.
    for key in keys.iter().copied().filter(|key| !of_caller(key) && KeySet::of_key(key) == KeySet::NONE) {
        assert!(holds(&request, Version::Null, "Null", key, "false"), "{key} is absent");
    }
    for key in ["s3:requestobjecttag/a", "s3:existingobjecttag/a"] {
        assert!(is_key(key), "{key}");
    }
    for key in
        ["s3:tlsversions", "s3:accesspointtag/", "aws:sourceips", "s3:existingobjecttag/", "aws:resourcetag/", ""]
    {
        assert!(!is_key(key), "{key}");
    }
}

#[test]
fn keys_have_the_values_that_the_request_means() {
    let request = full();
    let hash = "ab".repeat(32);
    let is = |key, value: &str| holds(&request, Version::Id("v1".to_owned()), "StringEquals", key, value);
    assert!(is("s3:versionid", "v1"));
    assert!(is("s3:x-amz-content-sha256", &hash), "the verified hash is used, not the header");
    assert!(is("aws:ResourceAccount", "000000000000"));
    assert!(is("aws:userid", "anonymous"));
    assert!(is("s3:authType", "REST-HEADER"));
    assert!(holds(&request, Version::Current, "IpAddress", "aws:SourceIp", "192.0.2.0/24"));
    assert!(!holds(&request, Version::Current, "IpAddress", "aws:SourceIp", "192.0.3.0/24"));
    assert!(holds(&request, Version::Current, "Bool", "aws:SecureTransport", "false"));
    assert!(holds(&request, Version::Current, "Null", "s3:versionid", "true"));
}

#[test]
fn overlong_condition_values_are_rejected() {
    let mut request = full();
    let check = |request: &Request| RequestContext::of(request, Version::Current).check_lengths();
    assert!(check(&request).is_ok());
    for name in ["referer", "x-amz-copy-source"] {
        let mut headers = (*full().headers).clone();
        headers.insert(name, "x".repeat(5_000).parse().unwrap());
        request.headers = headers.into();
        assert_eq!(check(&request).unwrap_err().code, Code::InvalidArgument, "{name}");
    }
    let mut request = full();
    request.query = Params(vec![("prefix".to_owned(), "p".repeat(5_000))]).into();
    assert_eq!(check(&request).unwrap_err().code, Code::InvalidArgument);
}

#[test]
fn an_unsigned_payload_is_visible_to_conditions() {
    let mut request = request_of(Identity::anonymous());
    let unsigned = |request: &Request| {
        holds(request, Version::Current, "StringEquals", "s3:x-amz-content-sha256", "UNSIGNED-PAYLOAD")
    };
    assert!(!unsigned(&request));
    request.signature =
        Some(SignatureFacts { kind: "REST-QUERY-STRING", version: "AWS", signed_ms: None, content: Content::Unsigned });
    assert!(unsigned(&request));
}

#[test]
fn a_batch_evaluates_the_conditions_on_its_request_once_for_each_action() {
    let text = r#"{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*", "Condition": {
        "StringLike": {"aws:SourceVpc": "*a?b*"}, "StringNotEquals": {"s3:VersionId": "7"}}}}"#;
    let policy = Policy::parse(text.as_bytes(), Kind::Identity).unwrap();
    let evaluations = std::sync::atomic::AtomicUsize::new(0);
    let counted = |key: &str| match key {
        "aws:sourcevpc" => {
            evaluations.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            vec![Value::from("a-b")]
        }
        _ => Vec::new(),
    };
    let row = cairn_gateway_protocol::table::ROWS.iter().find(|row| row.operation == Operation::DeleteObjects).unwrap();
    let batch = RequestContext::of_operation(row, &full(), Version::Current);
    for number in 0..1_000 {
        let mut context: Context<'_> = batch.with_target(Version::Id(number.to_string()), None).context(&[]);
        context.look_up(&counted);
        for action in ["s3:DeleteObjectVersion", "s3:BypassGovernanceRetention"] {
            let asked =
                Asked { principal: &Principal::Anonymous, action, resource: "arn:aws:s3:::b/k", context: &context };
            let is_excluded = number == 7 && action == "s3:DeleteObjectVersion";
            assert_eq!(policy.evaluate(&asked) == Verdict::Silent, is_excluded, "{action} of {number}");
        }
    }
    assert_eq!(evaluations.into_inner(), 2);
}

#[test]
fn the_session_duration_key_needs_level_5() {
    use cairn_storage_base::types::Level;
    let text = r#"{"Statement": {"Effect": "Deny", "Action": "sts:*", "Resource": "*",
        "Condition": {"NumericGreaterThan": {"sts:DurationSeconds": 900}}}}"#;
    let check = |level| check_policy_text_level(text, cairn_gateway_policy::Kind::Identity, level);
    assert!(check(Level::V4).is_err() && check(Level::V5).is_ok());
}

#[test]
fn keys_that_level_1_has_no_values_for_need_level_2() {
    use cairn_storage_base::types::Level;
    for (key, at_level_1) in [("s3:LocationConstraint", false), ("ldap:username", false), ("aws:SourceVpce", true)] {
        let text = format!(
            r#"{{"Statement": {{"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {{"Null": {{"{key}": false}}}}}}}}"#
        );
        let command = cairn_storage_api::meta::RootCommand::PutPolicy { name: "p".to_owned(), text };
        assert_eq!(check_command_policy_level(&command, Level::V1).is_ok(), at_level_1, "{key}");
        assert!(check_command_policy_level(&command, Level::V2).is_ok(), "{key}");
    }
}
