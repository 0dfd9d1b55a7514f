use std::collections::BTreeSet;

use cairn_gateway_policy::{Policy, PolicyKind, PolicyRequest, PolicyVerdict, Principal};
use cairn_gateway_protocol::operation::Operation;

use super::*;
use crate::identity::CallerIdentity;
use crate::testing::request_from;

/// Builds a request that gives every condition key a value.
fn request_with_all_keys() -> GatewayRequest {
    let mut request = request_from(CallerIdentity::anonymous());
    let headers = HEADER_KEYS.iter().map(|(name, _)| (*name, "*"));
    let headers =
        headers.chain([("x-amz-copy-source", "/bucket/a%20b?versionId=null"), ("x-amz-content-sha256", "a header")]);
    let pair = |(name, value): (&str, &str)| (name.parse::<http::HeaderName>().unwrap(), value.parse().unwrap());
    request.headers = Arc::new(
        headers.map(pair).chain([("x-amz-tagging", "a=b"), ("x-amz-tagging-directive", "REPLACE")].map(pair)).collect(),
    );
    request.query =
        RequestParams(PARAMETER_KEYS.iter().map(|(name, _)| ((*name).to_owned(), "1".to_owned())).collect()).into();
    request.signature = Some(SignatureFacts {
        kind: "REST-HEADER",
        version: "AWS4-HMAC-SHA256",
        signed_ms: Some(1),
        content: SignedPayloadKind::Sha256([0xab; 32]),
    });
    request.peer = Some(RemotePeer { address: [192, 0, 2, 1].into(), secure: false });
    (request.method, request.key) = (http::Method::PUT, "k".to_owned());
    request
}

/// Whether a condition is true for an anonymous request.
fn condition_holds(
    request: &GatewayRequest,
    version: RequestedVersion,
    operator: &str,
    key: &str,
    value: &str,
) -> bool {
    let text = format!(
        r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "Allow", "Principal": "*", "Action": "s3:*",
            "Resource": "*", "Condition": {{"{operator}": {{"{key}": "{value}"}}}}}}}}"#
    );
    let policy = Policy::parse(text.as_bytes(), PolicyKind::Bucket).unwrap();
    let context = AuthorizationContext::from_request(request, version).request_condition_values(&[]);
    let principal = Principal::Anonymous;
    let policy_request = PolicyRequest {
        principal: &principal,
        action: "s3:GetObjectVersion",
        resource: "arn:aws:s3:::b/k",
        context: &context,
    };
    matches!(policy.evaluate(&policy_request), PolicyVerdict::Allow(_))
}

#[test]
fn every_supported_condition_key_gets_a_value() {
    let request = request_with_all_keys();
    let caller_keys =
        |key: &str| key.starts_with("aws:principal") || key.starts_with("aws:user") && key != "aws:useragent";
    let keys: BTreeSet<&str> =
        OTHER_KEYS.iter().copied().chain(HEADER_KEYS.iter().chain(PARAMETER_KEYS).map(|(_, key)| *key)).collect();
    assert!(keys.iter().all(|key| is_known_condition_key(key)));
    // `values_test.rs` covers the operation-specific keys.
    for key in
        keys.iter().copied().filter(|key| !caller_keys(key) && ConditionKeySet::for_key(key) == ConditionKeySet::NONE)
    {
        assert!(condition_holds(&request, RequestedVersion::Null, "Null", key, "false"), "{key} is absent");
    }
    for key in ["s3:requestobjecttag/a", "s3:existingobjecttag/a"] {
        assert!(is_known_condition_key(key), "{key}");
    }
    for key in
        ["s3:tlsversions", "s3:accesspointtag/", "aws:sourceips", "s3:existingobjecttag/", "aws:resourcetag/", ""]
    {
        assert!(!is_known_condition_key(key), "{key}");
    }
}

#[test]
fn condition_keys_have_the_requests_values() {
    let request = request_with_all_keys();
    let hash = "ab".repeat(32);
    let has_value =
        |key, value: &str| condition_holds(&request, RequestedVersion::Id("v1".to_owned()), "StringEquals", key, value);
    assert!(has_value("s3:versionid", "v1"));
    assert!(has_value("s3:x-amz-content-sha256", &hash), "the verified hash is used, not the header");
    assert!(has_value("aws:ResourceAccount", "000000000000"));
    assert!(has_value("aws:userid", "anonymous"));
    assert!(has_value("s3:authType", "REST-HEADER"));
    assert!(condition_holds(&request, RequestedVersion::Current, "IpAddress", "aws:SourceIp", "192.0.2.0/24"));
    assert!(!condition_holds(&request, RequestedVersion::Current, "IpAddress", "aws:SourceIp", "192.0.3.0/24"));
    assert!(condition_holds(&request, RequestedVersion::Current, "Bool", "aws:SecureTransport", "false"));
    assert!(condition_holds(&request, RequestedVersion::Current, "Null", "s3:versionid", "true"));
}

#[test]
fn overlong_condition_values_are_rejected() {
    let mut request = request_with_all_keys();
    let check = |request: &GatewayRequest| {
        AuthorizationContext::from_request(request, RequestedVersion::Current).check_value_lengths()
    };
    assert!(check(&request).is_ok());
    for name in ["referer", "x-amz-copy-source"] {
        let mut headers = (*request_with_all_keys().headers).clone();
        headers.insert(name, "x".repeat(5_000).parse().unwrap());
        request.headers = headers.into();
        assert_eq!(check(&request).unwrap_err().code, Code::InvalidArgument, "{name}");
    }
    let mut request = request_with_all_keys();
    request.query = RequestParams(vec![("prefix".to_owned(), "p".repeat(5_000))]).into();
    assert_eq!(check(&request).unwrap_err().code, Code::InvalidArgument);
}

#[test]
fn an_unsigned_payload_is_visible_to_conditions() {
    let mut request = request_from(CallerIdentity::anonymous());
    let unsigned = |request: &GatewayRequest| {
        condition_holds(
            request,
            RequestedVersion::Current,
            "StringEquals",
            "s3:x-amz-content-sha256",
            "UNSIGNED-PAYLOAD",
        )
    };
    assert!(!unsigned(&request));
    request.signature = Some(SignatureFacts {
        kind: "REST-QUERY-STRING",
        version: "AWS",
        signed_ms: None,
        content: SignedPayloadKind::Unsigned,
    });
    assert!(unsigned(&request));
}

#[test]
fn a_batch_evaluates_the_conditions_on_its_request_once_for_each_action() {
    let text = r#"{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*", "Condition": {
        "StringLike": {"aws:SourceVpc": "*a?b*"}, "StringNotEquals": {"s3:VersionId": "7"}}}}"#;
    let policy = Policy::parse(text.as_bytes(), PolicyKind::Identity).unwrap();
    let evaluations = std::sync::atomic::AtomicUsize::new(0);
    let counting_lookup = |key: &str| match key {
        "aws:sourcevpc" => {
            evaluations.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            vec![ConditionValue::from("a-b")]
        }
        _ => Vec::new(),
    };
    let spec = cairn_gateway_protocol::table::OPERATION_TABLE
        .iter()
        .find(|spec| spec.operation == Operation::DeleteObjects)
        .unwrap();
    let batch = AuthorizationContext::for_operation(spec, &request_with_all_keys(), RequestedVersion::Current);
    for number in 0..1_000 {
        let mut context: ConditionContext<'_> = batch
            .with_version_and_if_match(RequestedVersion::Id(number.to_string()), None)
            .request_condition_values(&[]);
        context.set_lookup(&counting_lookup);
        for action in ["s3:DeleteObjectVersion", "s3:BypassGovernanceRetention"] {
            let policy_request = PolicyRequest {
                principal: &Principal::Anonymous,
                action,
                resource: "arn:aws:s3:::b/k",
                context: &context,
            };
            let is_excluded = number == 7 && action == "s3:DeleteObjectVersion";
            assert_eq!(policy.evaluate(&policy_request) == PolicyVerdict::Silent, is_excluded, "{action} of {number}");
        }
    }
    assert_eq!(evaluations.into_inner(), 2);
}

#[test]
fn the_session_duration_key_needs_level_5() {
    use cairn_storage_base::types::ClusterLevel;
    let text = r#"{"Statement": {"Effect": "Deny", "Action": "sts:*", "Resource": "*",
        "Condition": {"NumericGreaterThan": {"sts:DurationSeconds": 900}}}}"#;
    let check = |level| check_policy_text_level(text, cairn_gateway_policy::PolicyKind::Identity, level);
    assert!(check(ClusterLevel::V4).is_err() && check(ClusterLevel::V5).is_ok());
}

#[test]
fn keys_unknown_to_level_1_need_level_2() {
    use cairn_storage_base::types::ClusterLevel;
    for (key, at_level_1) in [("s3:LocationConstraint", false), ("ldap:username", false), ("aws:SourceVpce", true)] {
        let text = format!(
            r#"{{"Statement": {{"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {{"Null": {{"{key}": false}}}}}}}}"#
        );
        let command = cairn_storage_api::meta::RootCommand::PutPolicy { name: "p".to_owned(), text };
        assert_eq!(check_command_policy_level(&command, ClusterLevel::V1).is_ok(), at_level_1, "{key}");
        assert!(check_command_policy_level(&command, ClusterLevel::V2).is_ok(), "{key}");
    }
}
