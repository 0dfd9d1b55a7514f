use std::collections::BTreeSet;

use cairn_gateway_policy::{Policy, PolicyKind, PolicyRequest, PolicyVerdict, Principal};
use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_gateway_protocol::operation::{Operation, RequestedVersion, parse_query};
use cairn_gateway_protocol::table::{OPERATION_TABLE, OperationSpec};
use cairn_gateway_protocol::tags::TaggedResource;

use super::*;
use crate::identity::CallerIdentity;
use crate::request::GatewayRequest;
use crate::testing::request_from;

const WRITE_OPERATIONS: &str = "PutObject CopyObject PostObject RenameObject CreateMultipartUpload UploadPart UploadPartCopy CompleteMultipartUpload";
const LOCK_OPERATIONS: &str =
    "PutObject CopyObject RenameObject CreateMultipartUpload UploadPart UploadPartCopy CompleteMultipartUpload";
const ACL_OPERATIONS: &str = "CreateBucket PutBucketAcl PutObjectAcl";

/// Keys, and the operations that have them.
const OPERATIONS_BY_KEY: &[(&str, &[&str])] = &[
    ("s3:prefix s3:delimiter s3:max-keys", &["ListObjects ListObjectsV2 ListObjectVersions"]),
    (
        "s3:x-amz-acl s3:x-amz-grant-read s3:x-amz-grant-write s3:x-amz-grant-full-control",
        &[WRITE_OPERATIONS, ACL_OPERATIONS],
    ),
    ("s3:x-amz-grant-read-acp s3:x-amz-grant-write-acp", &[WRITE_OPERATIONS, ACL_OPERATIONS]),
    ("s3:x-amz-object-ownership", &["CreateBucket"]),
    ("s3:x-amz-storage-class s3:x-amz-website-redirect-location s3:ObjectCreationOperation", &[WRITE_OPERATIONS]),
    (
        "s3:x-amz-server-side-encryption s3:x-amz-server-side-encryption-aws-kms-key-id",
        &[WRITE_OPERATIONS, "UpdateObjectEncryption"],
    ),
    ("s3:x-amz-server-side-encryption-customer-algorithm", &[WRITE_OPERATIONS, "UpdateObjectEncryption"]),
    ("s3:RequestObjectTag/a s3:RequestObjectTagKeys", &[WRITE_OPERATIONS, "PutObjectTagging"]),
    ("s3:object-lock-mode s3:object-lock-retain-until-date", &[LOCK_OPERATIONS, "PutObjectRetention"]),
    ("s3:object-lock-remaining-retention-days", &[LOCK_OPERATIONS, "PutObjectRetention"]),
    ("s3:object-lock-legal-hold", &[LOCK_OPERATIONS, "PutObjectLegalHold"]),
    ("s3:x-amz-copy-source", &["CopyObject UploadPartCopy"]),
    ("s3:x-amz-metadata-directive", &["CopyObject"]),
    (
        "s3:if-match",
        &["PutObject CopyObject RenameObject CreateMultipartUpload CompleteMultipartUpload DeleteObject DeleteObjects"],
    ),
    ("s3:if-none-match", &["PutObject CopyObject RenameObject CreateMultipartUpload CompleteMultipartUpload"]),
    ("aws:RequestTag/a", &["CreateBucket TagResource"]),
    ("aws:TagKeys", &["CreateBucket TagResource UntagResource"]),
    (
        "s3:VersionId",
        &["GetObject HeadObject GetObjectAttributes DeleteObject GetObjectAcl PutObjectAcl", VERSIONED_OPERATIONS],
    ),
];
const VERSIONED_OPERATIONS: &str = "GetObjectTagging PutObjectTagging DeleteObjectTagging GetObjectAnnotation ListObjectAnnotations \
                           PutObjectAnnotation DeleteObjectAnnotation";

fn build_request(query: &str, headers: &[(&'static str, &'static str)]) -> GatewayRequest {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        map.append(*name, HeaderValue::from_static(value));
    }
    GatewayRequest {
        headers: map.into(),
        query: parse_query(query).unwrap().into(),
        ..request_from(CallerIdentity::anonymous())
    }
}

/// Has every parameter and header that a key is taken from.
fn request_with_all_keys() -> GatewayRequest {
    let mut headers = vec![
        ("if-match", "*"),
        ("if-none-match", "*"),
        ("x-amz-copy-source", "/bucket/a%20b?versionId=null"),
        ("x-amz-object-lock-legal-hold", "ON"),
        ("x-amz-object-lock-mode", "GOVERNANCE"),
        ("x-amz-object-lock-retain-until-date", "2100-01-01T00:00:00Z"),
        ("x-amz-tagging", "a=b"),
        ("x-amz-tagging-directive", "REPLACE"),
        ("x-amz-website-redirect-location", "/x"),
    ];
    headers.extend(GRANT_HEADER_KEYS.iter().chain(ENCRYPTION_HEADER_KEYS).map(|(name, _)| (*name, "x")));
    headers.extend(FIRST_VALUE_HEADERS.map(|(_, name, _)| (name, "x")));
    build_request("prefix=p&delimiter=/&max-keys=1", &headers)
}

fn operation_spec(operation: Operation) -> &'static OperationSpec {
    OPERATION_TABLE.iter().find(|spec| spec.operation == operation).unwrap()
}

fn context_for_operation(operation: Operation, request: &GatewayRequest) -> AuthorizationContext {
    AuthorizationContext::for_operation(operation_spec(operation), request, RequestedVersion::Current)
}

/// Whether a statement with this effect and condition applies.
fn statement_applies(
    request_context: &AuthorizationContext,
    action: &str,
    effect: &str,
    (operator, key, value): (&str, &str, &str),
) -> bool {
    let text = format!(
        r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "{effect}", "Action": "*", "Resource": "*",
            "Condition": {{"{operator}": {{"{key}": "{value}"}}}}}}}}"#
    );
    let policy = Policy::parse(text.as_bytes(), PolicyKind::Identity).unwrap();
    let context = request_context.request_condition_values(&[]);
    let policy_request =
        PolicyRequest { principal: &Principal::Anonymous, action, resource: "arn:aws:s3:::b/k", context: &context };
    policy.evaluate(&policy_request) != PolicyVerdict::Silent
}

/// Whether the key is known to have this value.
fn key_has_value(request_context: &AuthorizationContext, action: &str, key: &str, value: &str) -> bool {
    statement_applies(request_context, action, "Deny", ("StringEquals", key, value))
}

#[test]
fn every_key_exists_for_exactly_the_operations_that_use_it() {
    let request = request_with_all_keys();
    for (keys, operations) in OPERATIONS_BY_KEY {
        let expected: BTreeSet<_> = operations.iter().flat_map(|names| names.split_whitespace()).collect();
        for key in keys.split(' ') {
            // An Allow also applies while a deferred key is open.
            let has_key = |spec: &&OperationSpec| {
                [RequestedVersion::Current].into_iter().chain(spec.versioned.then_some(RequestedVersion::Null)).any(
                    |version| {
                        let request_context = AuthorizationContext::for_operation(spec, &request, version.clone());
                        let is_present = |action: &&str| {
                            statement_applies(&request_context, action, "Allow", ("Null", key, "false"))
                        };
                        spec.required_actions(&version).iter().any(is_present)
                    },
                )
            };
            let actual: BTreeSet<_> =
                OPERATION_TABLE.iter().filter(has_key).map(|spec| spec.operation.as_str()).collect();
            assert_eq!(actual, expected, "{key}");
        }
    }
}

#[test]
fn every_header_and_parameter_key_is_tested() {
    let tested_keys: Vec<_> = OPERATIONS_BY_KEY.iter().flat_map(|(keys, _)| keys.split(' ')).collect();
    let keys = super::super::HEADER_KEYS
        .iter()
        .chain(ENCRYPTION_HEADER_KEYS)
        .chain(PARAMETER_KEYS)
        .map(|(_, key)| *key)
        .chain(lock::LOCK_CONDITION_KEYS);
    for key in keys.filter(|key| key.starts_with("s3:")) {
        assert!(tested_keys.contains(&key), "{key}");
    }
}

#[test]
fn an_extra_action_and_a_copy_source_see_only_their_own_keys() {
    let copy = context_for_operation(Operation::CopyObject, &request_with_all_keys());
    assert!(key_has_value(&copy, "s3:PutObject", "s3:x-amz-copy-source", "bucket/a b"));
    assert!(
        key_has_value(&copy, "s3:PutObjectAcl", "s3:x-amz-acl", "x")
            && !key_has_value(&copy, "s3:PutObjectTagging", "s3:x-amz-acl", "x")
    );
    assert!(!key_has_value(&copy, "s3:GetObject", "s3:if-match", "*"));
    assert!(!key_has_value(&copy.for_source_read(RequestedVersion::Current), "s3:PutObject", "s3:x-amz-acl", "x"));
    assert!(!key_has_value(
        &AuthorizationContext::from_request(&request_with_all_keys(), RequestedVersion::Current),
        "s3:ListBucket",
        "s3:prefix",
        "p"
    ));
    let list = context_for_operation(Operation::GetObject, &request_with_all_keys()).for_listing_prefix("k");
    assert!(
        key_has_value(&list, "s3:ListBucket", "s3:prefix", "k")
            && !key_has_value(&list, "s3:ListBucket", "s3:delimiter", "/")
    );
}

#[test]
fn values_are_those_that_the_operation_uses() {
    for (sent, used) in [("max-keys=%2B005", "5"), ("max-keys=5000", "1000")] {
        assert!(
            key_has_value(
                &context_for_operation(Operation::ListObjects, &build_request(sent, &[])),
                "s3:ListBucket",
                "s3:max-keys",
                used
            ),
            "{sent}"
        );
    }
    let put = |headers| context_for_operation(Operation::PutObject, &build_request("", headers));
    let two_lines = put(&[("x-amz-grant-read", "id=a"), ("x-amz-grant-read", "uri=b")]);
    assert!(key_has_value(&two_lines, "s3:PutObject", "s3:x-amz-grant-read", "id=a,uri=b"));
    for (headers, key) in [
        (&[("x-amz-acl", "")], "s3:x-amz-acl"),
        (&[("x-amz-grant-read", ",")], "s3:x-amz-grant-read"),
        (&[("if-none-match", "etag")], "s3:if-none-match"),
    ] {
        assert!(statement_applies(&put(headers), "s3:PutObject", "Deny", ("Null", key, "true")), "{key}");
    }
    for (operation, creates) in [
        (Operation::PutObject, "true"),
        (Operation::PostObject, "true"),
        (Operation::CompleteMultipartUpload, "true"),
        (Operation::CreateMultipartUpload, "false"),
        (Operation::UploadPart, "false"),
    ] {
        assert!(
            key_has_value(
                &context_for_operation(operation, &request_with_all_keys()),
                "s3:PutObject",
                "s3:ObjectCreationOperation",
                creates
            ),
            "{operation:?}"
        );
    }
}

#[test]
fn no_key_stays_deferred_once_the_body_or_stored_attributes_are_known() {
    let empty = build_request("", &[]);
    let bucket = Bucket::for_test(UserId([1; 16]), None, None);
    for spec in OPERATION_TABLE.iter().filter(|spec| spec.deferred != ConditionKeySet::NONE) {
        let unresolved = AuthorizationContext::for_operation(spec, &empty, RequestedVersion::Current);
        let resolved = match spec.deferred {
            ConditionKeySet::ACL => unresolved.with_acl(&RequestedAcl::Nothing),
            ConditionKeySet::RETENTION | ConditionKeySet::LEGAL_HOLD => {
                unresolved.with_lock(lock::RequestedLock::default())
            }
            ConditionKeySet::ENCRYPTION => unresolved.with_kms_key("k"),
            ConditionKeySet::ATTRIBUTES => {
                unresolved.with_stored_attributes(&ObjectAttributes::default(), UserId([1; 16]), &bucket).unwrap()
            }
            _ => unresolved.with_tags(TagSet::default()),
        };
        assert_eq!(resolved.deferred_keys, ConditionKeySet::NONE, "{:?}", spec.operation);
    }
}

#[test]
fn tags_that_differ_only_in_case_satisfy_no_allow_and_avert_no_deny() {
    let pairs = [("class", "public"), ("CLASS", "internal")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    let put = context_for_operation(Operation::PutObject, &build_request("", &[]))
        .with_tags(TagSet::new(TaggedResource::Object, pairs.into()).unwrap());
    let key = "s3:RequestObjectTag/class";
    for condition in [
        ("StringEquals", key, "public"),
        ("StringNotEquals", key, "public"),
        ("ForAnyValue:StringEquals", key, "public"),
        ("ForAllValues:StringEquals", key, "internal"),
        ("StringEquals", "aws:userid", "${s3:RequestObjectTag/class}"),
        ("StringNotEquals", "aws:userid", "${s3:RequestObjectTag/class}"),
    ] {
        assert!(!statement_applies(&put, "s3:PutObject", "Allow", condition), "{condition:?}");
        assert!(statement_applies(&put, "s3:PutObject", "Deny", condition), "{condition:?}");
    }
    assert!(statement_applies(&put, "s3:PutObject", "Allow", ("StringNotEquals", key, "secret")));
    assert!(!statement_applies(&put, "s3:PutObject", "Deny", ("StringEquals", key, "secret")));
}
