use std::collections::BTreeSet;

use cairn_gateway_policy::{Asked, Kind, Policy, Principal, Verdict};
use cairn_gateway_protocol::acl::Asked as AskedAcl;
use cairn_gateway_protocol::operation::{Operation, Version, parse_query};
use cairn_gateway_protocol::table::{OperationSpec, ROWS};
use cairn_gateway_protocol::tags::Of;

use super::*;
use crate::identity::Identity;
use crate::request::Request;
use crate::testing::request_of;

const WRITES: &str = "PutObject CopyObject PostObject RenameObject CreateMultipartUpload UploadPart UploadPartCopy CompleteMultipartUpload";
const LOCKS: &str =
    "PutObject CopyObject RenameObject CreateMultipartUpload UploadPart UploadPartCopy CompleteMultipartUpload";
const ACLS: &str = "CreateBucket PutBucketAcl PutObjectAcl";

/// Keys, and the operations that have them.
const EXPECTED: &[(&str, &[&str])] = &[
    ("s3:prefix s3:delimiter s3:max-keys", &["ListObjects ListObjectsV2 ListObjectVersions"]),
    ("s3:x-amz-acl s3:x-amz-grant-read s3:x-amz-grant-write s3:x-amz-grant-full-control", &[WRITES, ACLS]),
    ("s3:x-amz-grant-read-acp s3:x-amz-grant-write-acp", &[WRITES, ACLS]),
    ("s3:x-amz-object-ownership", &["CreateBucket"]),
    ("s3:x-amz-storage-class s3:x-amz-website-redirect-location s3:ObjectCreationOperation", &[WRITES]),
    (
        "s3:x-amz-server-side-encryption s3:x-amz-server-side-encryption-aws-kms-key-id",
        &[WRITES, "UpdateObjectEncryption"],
    ),
    ("s3:x-amz-server-side-encryption-customer-algorithm", &[WRITES, "UpdateObjectEncryption"]),
    ("s3:RequestObjectTag/a s3:RequestObjectTagKeys", &[WRITES, "PutObjectTagging"]),
    ("s3:object-lock-mode s3:object-lock-retain-until-date", &[LOCKS, "PutObjectRetention"]),
    ("s3:object-lock-remaining-retention-days", &[LOCKS, "PutObjectRetention"]),
    ("s3:object-lock-legal-hold", &[LOCKS, "PutObjectLegalHold"]),
    ("s3:x-amz-copy-source", &["CopyObject UploadPartCopy"]),
    ("s3:x-amz-metadata-directive", &["CopyObject"]),
    (
        "s3:if-match",
        &["PutObject CopyObject RenameObject CreateMultipartUpload CompleteMultipartUpload DeleteObject DeleteObjects"],
    ),
    ("s3:if-none-match", &["PutObject CopyObject RenameObject CreateMultipartUpload CompleteMultipartUpload"]),
    ("aws:RequestTag/a", &["CreateBucket TagResource"]),
    ("aws:TagKeys", &["CreateBucket TagResource UntagResource"]),
    ("s3:VersionId", &["GetObject HeadObject GetObjectAttributes DeleteObject GetObjectAcl PutObjectAcl", OF_VERSIONS]),
];
const OF_VERSIONS: &str = "GetObjectTagging PutObjectTagging DeleteObjectTagging GetObjectAnnotation ListObjectAnnotations \
                           PutObjectAnnotation DeleteObjectAnnotation";

fn request(query: &str, headers: &[(&'static str, &'static str)]) -> Request {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        map.append(*name, HeaderValue::from_static(value));
    }
    Request { headers: map.into(), query: parse_query(query).unwrap().into(), ..request_of(Identity::anonymous()) }
}

/// Has every parameter and header that a key is taken from.
fn full() -> Request {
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
    headers.extend(GRANTS.iter().chain(ENCRYPTION).map(|(name, _)| (*name, "x")));
    headers.extend(FIRST_VALUE_HEADERS.map(|(_, name, _)| (name, "x")));
    request("prefix=p&delimiter=/&max-keys=1", &headers)
}

fn row(operation: Operation) -> &'static OperationSpec {
    ROWS.iter().find(|row| row.operation == operation).unwrap()
}

fn of(operation: Operation, request: &Request) -> RequestContext {
    RequestContext::of_operation(row(operation), request, Version::Current)
}

/// Whether a statement with this effect and condition applies.
fn applies(
    request_context: &RequestContext,
    action: &str,
    effect: &str,
    (operator, key, value): (&str, &str, &str),
) -> bool {
    let text = format!(
        r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "{effect}", "Action": "*", "Resource": "*",
            "Condition": {{"{operator}": {{"{key}": "{value}"}}}}}}}}"#
    );
    let policy = Policy::parse(text.as_bytes(), Kind::Identity).unwrap();
    let context = request_context.context(&[]);
    let asked = Asked { principal: &Principal::Anonymous, action, resource: "arn:aws:s3:::b/k", context: &context };
    policy.evaluate(&asked) != Verdict::Silent
}

/// Whether the key is known to have this value.
fn is(request_context: &RequestContext, action: &str, key: &str, value: &str) -> bool {
    applies(request_context, action, "Deny", ("StringEquals", key, value))
}

#[test]
fn every_key_exists_for_exactly_the_operations_that_use_it() {
    let request = full();
    for (keys, operations) in EXPECTED {
        let expected: BTreeSet<_> = operations.iter().flat_map(|names| names.split_whitespace()).collect();
        for key in keys.split(' ') {
            // An Allow also applies while a deferred key is open.
            let has_key = |row: &&OperationSpec| {
                [Version::Current].into_iter().chain(row.versioned.then_some(Version::Null)).any(|version| {
                    let request_context = RequestContext::of_operation(row, &request, version.clone());
                    let is_present = |action: &&str| applies(&request_context, action, "Allow", ("Null", key, "false"));
                    row.actions(&version).iter().any(is_present)
                })
            };
            let found: BTreeSet<_> = ROWS.iter().filter(has_key).map(|row| row.operation.as_str()).collect();
            assert_eq!(found, expected, "{key}");
        }
    }
}

#[test]
fn every_key_of_a_header_or_a_parameter_is_in_the_sweep() {
    let swept: Vec<_> = EXPECTED.iter().flat_map(|(keys, _)| keys.split(' ')).collect();
    let keys = super::super::HEADERS.iter().chain(ENCRYPTION).chain(PARAMETERS).map(|(_, key)| *key).chain(lock::KEYS);
    for key in keys.filter(|key| key.starts_with("s3:")) {
        assert!(swept.contains(&key), "{key}");
    }
}

#[test]
fn a_further_action_and_a_copy_source_see_only_their_own_keys() {
    let copy = of(Operation::CopyObject, &full());
    assert!(is(&copy, "s3:PutObject", "s3:x-amz-copy-source", "bucket/a b"));
    assert!(
        is(&copy, "s3:PutObjectAcl", "s3:x-amz-acl", "x") && !is(&copy, "s3:PutObjectTagging", "s3:x-amz-acl", "x")
    );
    assert!(!is(&copy, "s3:GetObject", "s3:if-match", "*"));
    assert!(!is(&copy.of_source(Version::Current), "s3:PutObject", "s3:x-amz-acl", "x"));
    assert!(!is(&RequestContext::of(&full(), Version::Current), "s3:ListBucket", "s3:prefix", "p"));
    let list = of(Operation::GetObject, &full()).with_prefix("k");
    assert!(is(&list, "s3:ListBucket", "s3:prefix", "k") && !is(&list, "s3:ListBucket", "s3:delimiter", "/"));
}

#[test]
fn values_are_those_that_the_operation_uses() {
    for (sent, used) in [("max-keys=%2B005", "5"), ("max-keys=5000", "1000")] {
        assert!(is(&of(Operation::ListObjects, &request(sent, &[])), "s3:ListBucket", "s3:max-keys", used), "{sent}");
    }
    let put = |headers| of(Operation::PutObject, &request("", headers));
    let two_lines = put(&[("x-amz-grant-read", "id=a"), ("x-amz-grant-read", "uri=b")]);
    assert!(is(&two_lines, "s3:PutObject", "s3:x-amz-grant-read", "id=a,uri=b"));
    for (headers, key) in [
        (&[("x-amz-acl", "")], "s3:x-amz-acl"),
        (&[("x-amz-grant-read", ",")], "s3:x-amz-grant-read"),
        (&[("if-none-match", "etag")], "s3:if-none-match"),
    ] {
        assert!(applies(&put(headers), "s3:PutObject", "Deny", ("Null", key, "true")), "{key}");
    }
    for (operation, creates) in [
        (Operation::PutObject, "true"),
        (Operation::PostObject, "true"),
        (Operation::CompleteMultipartUpload, "true"),
        (Operation::CreateMultipartUpload, "false"),
        (Operation::UploadPart, "false"),
    ] {
        assert!(is(&of(operation, &full()), "s3:PutObject", "s3:ObjectCreationOperation", creates), "{operation:?}");
    }
}

#[test]
fn no_key_stays_open_once_the_body_or_the_stored_attributes_are_known() {
    let (empty, found) = (request("", &[]), Bucket::of_user(UserId([1; 16]), None, None));
    for row in ROWS.iter().filter(|row| row.deferred != KeySet::NONE) {
        let open = RequestContext::of_operation(row, &empty, Version::Current);
        let resolved = match row.deferred {
            KeySet::ACL => open.with_acl(&AskedAcl::Nothing),
            KeySet::RETENTION | KeySet::LEGAL_HOLD => open.with_lock(lock::Asked::default()),
            KeySet::ENCRYPTION => open.with_kms_key("k"),
            KeySet::ATTRIBUTES => open.with_stored(&Attributes::default(), UserId([1; 16]), &found).unwrap(),
            _ => open.with_tags(Tags::default()),
        };
        assert_eq!(resolved.deferred, KeySet::NONE, "{:?}", row.operation);
    }
}

#[test]
fn tags_that_differ_only_in_case_satisfy_no_allow_and_avert_no_deny() {
    let pairs = [("class", "public"), ("CLASS", "internal")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    let put = of(Operation::PutObject, &request("", &[])).with_tags(Tags::new(Of::Object, pairs.into()).unwrap());
    let key = "s3:RequestObjectTag/class";
    for condition in [
        ("StringEquals", key, "public"),
        ("StringNotEquals", key, "public"),
        ("ForAnyValue:StringEquals", key, "public"),
        ("ForAllValues:StringEquals", key, "internal"),
        ("StringEquals", "aws:userid", "${s3:RequestObjectTag/class}"),
        ("StringNotEquals", "aws:userid", "${s3:RequestObjectTag/class}"),
    ] {
        assert!(!applies(&put, "s3:PutObject", "Allow", condition), "{condition:?}");
        assert!(applies(&put, "s3:PutObject", "Deny", condition), "{condition:?}");
    }
    assert!(applies(&put, "s3:PutObject", "Allow", ("StringNotEquals", key, "secret")));
    assert!(!applies(&put, "s3:PutObject", "Deny", ("StringEquals", key, "secret")));
}
