use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::auth::sign::{
    RequestToSign, SigningCredentials, build_signature_headers, payload_hash, presigned_query, uri_encode,
};
use cairn_gateway_server::middleware::GatewayService;
use cairn_gateway_server::options::ServerHooks;
use cairn_gateway_testing::{InMemoryCluster, root_test_pass};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderValue, Method};
use http_body_util::BodyExt;

use super::*;

#[path = "policies_test.rs"]
mod policy_rules;
#[path = "sessions_test.rs"]
mod sessions;

type TestKeyPair = (String, String);

/// A test cluster with the user `ann` and root.
struct IamFixture {
    cluster: InMemoryCluster,
    service: GatewayService,
    ann: TestKeyPair,
    root: TestKeyPair,
}

/// The status and body of a response.
type TestResponse = (u16, String);

fn key_pair(access_key: &str, secret_key: &str) -> TestKeyPair {
    (access_key.to_owned(), secret_key.to_owned())
}

async fn new_fixture() -> IamFixture {
    let cluster = InMemoryCluster::new().await.with_root().await;
    let service = GatewayService::new(cluster.gateway.clone(), ServerHooks::default());
    IamFixture { service, cluster, ann: key_pair("AK", "SK"), root: key_pair("RK", "RS") }
}

fn signing_rules(service: &str, form: &str) -> SignatureRules {
    let assumed_body_hash = Some(payload_hash(form.as_bytes()));
    SignatureRules { service: service.to_owned(), assumed_body_hash, ..SignatureRules::for_s3("eu-west-7") }
}

fn form_headers() -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("localhost:9000"));
    let form = HeaderValue::from_static("application/x-www-form-urlencoded; charset=utf-8");
    headers.insert("content-type", form);
    headers
}

fn signed_headers(signer: &TestKeyPair, rules: &SignatureRules, form: &str) -> HeaderMap {
    let mut headers = form_headers();
    let credentials = SigningCredentials { access_key: &signer.0, secret_key: &signer.1 };
    let unsigned = RequestToSign { method: &Method::POST, raw_path: "/", raw_query: "", headers: &headers };
    headers.extend(
        build_signature_headers(&unsigned, &payload_hash(form.as_bytes()), credentials, rules, now_ms()).unwrap(),
    );
    headers
}

fn encode_form(action: &str, version: &str, parameters: &[(&str, &str)]) -> String {
    let mut form = format!("Action={action}&Version={version}");
    for (name, value) in parameters {
        form.push_str(&format!("&{name}={}", uri_encode(value)));
    }
    form
}

/// Builds an identity policy with one statement.
fn policy_document(effect: &str, action: &str, resource: &str) -> String {
    let statement = format!(r#"{{"Effect":"{effect}","Action":"{action}","Resource":"{resource}"}}"#);
    format!(r#"{{"Version":"2012-10-17","Statement":[{statement}]}}"#)
}

/// Returns the text of the first element with this name.
fn element_text<'a>(body: &'a str, name: &str) -> &'a str {
    let rest = body.split_once(&format!("<{name}>")).map_or("", |(_, rest)| rest);
    rest.split_once(&format!("</{name}>")).map_or("", |(text, _)| text)
}

impl IamFixture {
    async fn send(&self, headers: HeaderMap, uri: &str, body: Body) -> TestResponse {
        let mut request = http::Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri.parse().unwrap();
        *request.headers_mut() = headers;
        let (head, body) = self.service.handle(request).await.response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        (head.status.as_u16(), String::from_utf8(body.to_vec()).unwrap())
    }

    async fn call_iam(&self, signer: &TestKeyPair, action: &str, parameters: &[(&str, &str)]) -> TestResponse {
        let form = encode_form(action, "2010-05-08", parameters);
        self.send(signed_headers(signer, &signing_rules("iam", &form), &form), "/", Body::from(form)).await
    }

    async fn call_sts_action(&self, signer: &TestKeyPair, action: &str) -> TestResponse {
        let form = encode_form(action, "2011-06-15", &[]);
        self.send(signed_headers(signer, &signing_rules("sts", &form), &form), "/", Body::from(form)).await
    }

    /// Calls an action as root and asserts that it succeeds.
    async fn call_as_root(&self, action: &str, parameters: &[(&str, &str)]) -> String {
        let (status, body) = self.call_iam(&self.root, action, parameters).await;
        assert_eq!(status, 200, "{action} {parameters:?} {body}");
        let start = format!("<{action}Response xmlns=\"https://iam.amazonaws.com/doc/2010-05-08/\">");
        assert!(body.contains(&start) && body.contains("<ResponseMetadata><RequestId>"), "{body}");
        body
    }

    /// Calls an action that must fail, and returns the status and error code.
    async fn expect_error(&self, signer: &TestKeyPair, action: &str, parameters: &[(&str, &str)]) -> (u16, String) {
        let (status, body) = self.call_iam(signer, action, parameters).await;
        let kind = if status < 500 { "Sender" } else { "Receiver" };
        assert!(body.contains("<ErrorResponse xmlns=") && element_text(&body, "Type") == kind, "{action} {body}");
        (status, element_text(&body, "Code").to_owned())
    }

    async fn create_access_key(&self, signer: &TestKeyPair, parameters: &[(&str, &str)]) -> TestKeyPair {
        let (status, body) = self.call_iam(signer, "CreateAccessKey", parameters).await;
        assert_eq!(status, 200, "{body}");
        key_pair(element_text(&body, "AccessKeyId"), element_text(&body, "SecretAccessKey"))
    }
}

fn status_and_code(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

#[test]
fn actions_are_supported_unimplemented_or_invalid() {
    let lookup = |form: &str| parse_call(&IAM, form).map(|call| call.action_name()).map_err(|error| error.code);
    assert_eq!(lookup("Action=GetUser&Version=2010-05-08"), Ok("GetUser"));
    assert_eq!(lookup("Action=GetUser&Version=2010-05-08&UserName=a%2Bb"), Ok("GetUser"));
    assert_eq!(lookup("Action=GetUser&Version=2011-06-15"), Err(Code::InvalidAction));
    assert_eq!(lookup("Action=GetCallerIdentity&Version=2010-05-08"), Err(Code::InvalidAction));
    assert_eq!(lookup("Action=Get&Version=2010-05-08"), Err(Code::InvalidAction));
    assert_eq!(lookup(""), Err(Code::InvalidAction));
    assert_eq!(lookup("Action=CreateSAMLProvider&Version=2010-05-08"), Err(Code::NotImplemented));
    // A permissions boundary must be rejected rather than silently ignored.
    let boundary = "Action=CreateUser&Version=2010-05-08&UserName=a&PermissionsBoundary=arn";
    assert_eq!(lookup(boundary), Err(Code::NotImplemented));
    assert_eq!(lookup("Action=CreateUser&Version=2010-05-08&Tags.member.1.Other=a"), Err(Code::NotImplemented));
    assert_eq!(lookup("Action=GetUser&Version=2010-05-08&UserName=a&UserName=b"), Err(Code::ValidationError));
    assert_eq!(lookup("Action=GetUser&Version=2010-05-08&UserName=%ff"), Err(Code::ValidationError));
    assert!(ACTIONS.iter().all(|row| !UNIMPLEMENTED.contains(&row.name)));
}

#[tokio::test]
async fn a_caller_without_a_policy_can_read_only_its_own_identity() {
    let fixture = new_fixture().await;
    let (status, body) = fixture.call_sts_action(&fixture.ann, "GetCallerIdentity").await;
    assert_eq!((status, element_text(&body, "Arn")), (200, "arn:aws:iam::000000000000:user/ann"), "{body}");
    assert_eq!(element_text(&body, "UserId"), fixture.cluster.caller.id.to_string());
    assert!(body.contains("https://sts.amazonaws.com/doc/2011-06-15/"), "{body}");
    let (_, body) = fixture.call_sts_action(&fixture.root, "GetCallerIdentity").await;
    assert_eq!(element_text(&body, "Arn"), "arn:aws:iam::000000000000:root");
    assert_eq!(element_text(&body, "UserId"), "000000000000");
    assert_eq!(fixture.call_sts_action(&fixture.ann, "AssumeRoleWithSAML").await.0, 501);
    assert_eq!(fixture.call_sts_action(&fixture.ann, "GetUser").await.0, 400);
    // A user who is allowed every action on other resources is denied too.
    let bea = ("UserName", "bea");
    let text = policy_document("Allow", "iam:*", "arn:aws:iam::000000000000:user/other/*");
    fixture.call_as_root("CreateUser", &[bea]).await;
    fixture.call_as_root("PutUserPolicy", &[bea, ("PolicyName", "p"), ("PolicyDocument", &text)]).await;
    let other = fixture.create_access_key(&fixture.root, &[bea]).await;
    for row in ACTIONS.iter().filter(|row| *row.api == IAM) {
        let parameters = [
            ("UserName", "ann"),
            ("GroupName", "g"),
            ("RoleName", "r"),
            ("PolicyName", "p"),
            ("PolicyArn", "arn:aws:iam::aws:policy/readonly"),
            ("PolicySourceArn", "arn:aws:iam::000000000000:user/ann"),
            ("Url", "https://id.example.com"),
            ("OpenIDConnectProviderArn", "arn:aws:iam::000000000000:oidc-provider/id.example.com"),
        ];
        let accepted: Vec<_> = parameters.into_iter().filter(|(name, _)| row.parameters.contains(name)).collect();
        for signer in [&fixture.ann, &other] {
            assert_eq!(
                fixture.expect_error(signer, row.name, &accepted).await,
                status_and_code(403, "AccessDenied"),
                "{}",
                row.name
            );
        }
    }
}

#[tokio::test]
async fn a_signature_is_valid_for_one_service_and_one_form() {
    let fixture = new_fixture().await;
    let form = encode_form("GetUser", "2010-05-08", &[]);
    let sign_with = |rules: &SignatureRules| signed_headers(&fixture.root, rules, &form);
    let body = || Body::from(form.clone());
    let status_and_error = |(status, body): TestResponse| (status, element_text(&body, "Code").to_owned());
    assert_eq!(fixture.send(sign_with(&signing_rules("iam", &form)), "/", body()).await.0, 200);
    // With the hash in its header, too.
    let with_header = SignatureRules { assumed_body_hash: None, ..signing_rules("iam", &form) };
    assert_eq!(fixture.send(sign_with(&with_header), "/", body()).await.0, 200);
    let mismatch = status_and_code(403, "SignatureDoesNotMatch");
    for headers in [
        sign_with(&SignatureRules::for_s3("us-east-1")),
        sign_with(&signing_rules("s3", &form)),
        sign_with(&signing_rules("ec2", &form)),
    ] {
        assert_eq!(status_and_error(fixture.send(headers, "/", body()).await), mismatch);
    }
    assert_eq!(
        status_and_error(fixture.send(sign_with(&signing_rules("sts", &form)), "/", body()).await),
        status_and_code(400, "InvalidAction")
    );
    for headers in [sign_with(&signing_rules("iam", &form)), sign_with(&with_header)] {
        let other = Body::from(form.replace("GetUser", "ListUsers"));
        assert_eq!(status_and_error(fixture.send(headers, "/", other).await), mismatch);
    }
    let mut unsigned_body = form_headers();
    unsigned_body.insert("x-amz-content-sha256", HeaderValue::from_static("UNSIGNED-PAYLOAD"));
    let unsigned = RequestToSign { method: &Method::POST, raw_path: "/", raw_query: "", headers: &unsigned_body };
    let root = SigningCredentials { access_key: &fixture.root.0, secret_key: &fixture.root.1 };
    let signature_headers =
        build_signature_headers(&unsigned, "UNSIGNED-PAYLOAD", root, &with_header, now_ms()).unwrap();
    unsigned_body.extend(signature_headers);
    assert_eq!(status_and_error(fixture.send(unsigned_body, "/", body()).await), mismatch);
    // Presigned URLs are rejected, because they get passed on.
    let headers = form_headers();
    let unsigned = RequestToSign { method: &Method::POST, raw_path: "/", raw_query: "", headers: &headers };
    let url = format!("/?{}", presigned_query(&unsigned, root, &signing_rules("iam", &form), now_ms(), 60));
    assert_eq!(
        status_and_error(fixture.send(headers.clone(), &url, body()).await),
        status_and_code(400, "ValidationError")
    );
    assert_eq!(
        status_and_error(fixture.send(headers, "/", body()).await),
        status_and_code(403, "MissingAuthenticationToken")
    );
    let wrong = signed_headers(&key_pair("RK", "no"), &signing_rules("iam", &form), &form);
    assert_eq!(status_and_error(fixture.send(wrong, "/", body()).await), mismatch);
}

#[tokio::test]
async fn the_form_is_not_read_without_a_known_access_key() {
    let fixture = new_fixture().await;
    let form = encode_form("GetUser", "2010-05-08", &[]);
    for mut headers in [form_headers(), signed_headers(&key_pair("NOBODY", "x"), &signing_rules("iam", &form), &form)] {
        headers.insert("content-length", HeaderValue::from_static("1000"));
        headers.insert("expect", HeaderValue::from_static("100-continue"));
        let pending_body = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        assert_eq!(fixture.send(headers, "/", pending_body).await.0, 403);
    }
}

#[tokio::test]
async fn the_size_of_a_form_is_limited() {
    let fixture = new_fixture().await;
    let long = "x".repeat(300 << 10);
    assert_eq!(
        fixture.expect_error(&fixture.root, "GetUser", &[("UserName", &long)]).await,
        status_and_code(400, "ValidationError")
    );
    assert_eq!(
        fixture.expect_error(&fixture.root, "GetUser", &[("UserName", &long[..200])]).await,
        status_and_code(400, "ValidationError")
    );
}

#[tokio::test]
async fn a_new_iam_user_has_no_access_key() {
    let fixture = new_fixture().await;
    let bea = [("UserName", "bea")];
    let created = fixture.call_as_root("CreateUser", &[bea[0], ("Path", "/")]).await;
    assert_eq!(element_text(&created, "Arn"), "arn:aws:iam::000000000000:user/bea");
    assert_eq!(
        fixture.expect_error(&fixture.root, "CreateUser", &bea).await,
        status_and_code(409, "EntityAlreadyExists")
    );
    assert_eq!(
        fixture.expect_error(&fixture.root, "CreateUser", &[("UserName", "a b")]).await,
        status_and_code(400, "ValidationError")
    );
    let other = [("UserName", "cy"), ("Path", "/team")];
    assert_eq!(
        fixture.expect_error(&fixture.root, "CreateUser", &other).await,
        status_and_code(400, "ValidationError")
    );
    assert!(!fixture.call_as_root("ListAccessKeys", &bea).await.contains("<member>"));
    let table = crate::identities::load_user_table(&fixture.cluster.gateway, root_test_pass()).await.unwrap();
    let record = table.users.iter().find(|user| user.name == "bea").unwrap();
    let placeholder = key_pair(&record.access_key, &record.secret_key);
    assert!(placeholder.0.contains(' '), "no request can name it");
    assert_ne!(fixture.call_sts_action(&placeholder, "GetCallerIdentity").await.0, 200);

    let key = fixture.create_access_key(&fixture.root, &bea).await;
    assert_eq!(fixture.call_sts_action(&key, "GetCallerIdentity").await.0, 200);
    let stored_key =
        crate::identities::load_user_table(&fixture.cluster.gateway, root_test_pass()).await.unwrap().keys.remove(0);
    assert!(
        [&stored_key.secret_key, &record.secret_key].iter().all(|secret| cairn_storage_api::seal::is_sealed(secret))
    );
    let listing = fixture.call_as_root("ListAccessKeys", &bea).await;
    assert!(listing.contains(&key.0) && !listing.contains(&key.1) && element_text(&listing, "Status") == "Active");
    assert_eq!(fixture.expect_error(&fixture.root, "DeleteUser", &bea).await, status_and_code(409, "DeleteConflict"));
    let params_by_name = [bea[0], ("AccessKeyId", key.0.as_str())];
    fixture.call_as_root("UpdateAccessKey", &[params_by_name[0], params_by_name[1], ("Status", "Inactive")]).await;
    assert_eq!(element_text(&fixture.call_as_root("ListAccessKeys", &bea).await, "Status"), "Inactive");
    let (status, body) = fixture.call_sts_action(&key, "GetCallerIdentity").await;
    assert_eq!((status, element_text(&body, "Code")), (403, "InvalidClientTokenId"));
    let other_users_key = [("UserName", "ann"), ("AccessKeyId", key.0.as_str())];
    assert_eq!(
        fixture.expect_error(&fixture.root, "DeleteAccessKey", &other_users_key).await,
        status_and_code(404, "NoSuchEntity")
    );
    fixture.call_as_root("DeleteAccessKey", &params_by_name).await;
    assert!(!fixture.call_as_root("ListMFADevices", &bea).await.contains("<member>"));
    assert_eq!(
        fixture.expect_error(&fixture.root, "GetLoginProfile", &bea).await,
        status_and_code(404, "NoSuchEntity")
    );
    fixture.call_as_root("DeleteUser", &bea).await;
    assert_eq!(fixture.expect_error(&fixture.root, "GetUser", &bea).await, status_and_code(404, "NoSuchEntity"));
}

#[tokio::test]
async fn a_first_key_is_deleted_only_with_its_user_who_must_own_no_buckets() {
    let fixture = new_fixture().await;
    let ann = [("UserName", "ann"), ("AccessKeyId", "AK")];
    assert_eq!(element_text(&fixture.call_as_root("ListAccessKeys", &ann[..1]).await, "AccessKeyId"), "AK");
    assert_eq!(
        fixture.expect_error(&fixture.root, "DeleteAccessKey", &ann).await,
        status_and_code(400, "UnmodifiableEntity")
    );
    assert_eq!(
        fixture.expect_error(&fixture.root, "DeleteUser", &ann[..1]).await,
        status_and_code(409, "DeleteConflict"),
        "it has a bucket"
    );
}

#[tokio::test]
async fn nobody_but_root_itself_finds_roots_keys() {
    let fixture = new_fixture().await;
    let policy = policy_document("Allow", "iam:*", "*");
    let inline = [("UserName", "ann"), ("PolicyName", "all"), ("PolicyDocument", policy.as_str())];
    fixture.call_as_root("PutUserPolicy", &inline).await;
    let additional_key = fixture.create_access_key(&fixture.root, &[]).await;
    let root = [("UserName", "root"), ("AccessKeyId", additional_key.0.as_str()), ("Status", "Inactive")];
    for signer in [&fixture.ann, &fixture.root] {
        for (action, parameters) in [
            ("GetUser", &root[..1]),
            ("ListAccessKeys", &root[..1]),
            ("CreateAccessKey", &root[..1]),
            ("DeleteAccessKey", &root[..2]),
            ("UpdateAccessKey", &root[..]),
            ("DeleteUser", &root[..1]),
        ] {
            assert_eq!(
                fixture.expect_error(signer, action, parameters).await,
                status_and_code(404, "NoSuchEntity"),
                "{action}"
            );
        }
    }
    let unnamed = [("AccessKeyId", additional_key.0.as_str())];
    assert_eq!(
        fixture.expect_error(&fixture.ann, "DeleteAccessKey", &unnamed).await,
        status_and_code(404, "NoSuchEntity")
    );
    let listing = fixture.call_iam(&fixture.ann, "ListUsers", &[]).await.1;
    assert!(listing.contains("<UserName>ann</UserName>") && !listing.contains("root<"), "{listing}");
    assert!(fixture.call_as_root("GetUser", &[]).await.contains("<Arn>arn:aws:iam::000000000000:root</Arn>"));
    fixture.call_as_root("DeleteAccessKey", &unnamed).await;
}

#[tokio::test]
async fn concurrent_changes_are_detected_when_the_command_is_applied() {
    let fixture = new_fixture().await;
    let gateway = &fixture.cluster.gateway;
    let table = crate::identities::load_user_table(gateway, root_test_pass()).await.unwrap();
    let command_for = |action: &str, parameters: &[(&str, &str)]| {
        let IamCall { action: row, params } = parse_call(&IAM, &encode_form(action, IAM.version, parameters)).unwrap();
        let input = IamCallInput {
            caller: &fixture.cluster.caller,
            params: &params,
            target: row.target,
            table: &table,
            oidc: None,
        };
        run_handler(row, &input, &mut XmlDocument::with_namespace(row.response, IAM.namespace))
            .unwrap()
            .unwrap()
            .command
    };
    let apply = async |command: RootCommand| {
        crate::identities::apply_change_and_refresh(gateway, root_test_pass(), command).await
    };
    let text = policy_document("Allow", "s3:*", "*");
    let new: [(&str, &[_]); 2] =
        [("CreatePolicy", &[("PolicyName", "p"), ("PolicyDocument", &text)]), ("CreateGroup", &[("GroupName", "g")])];
    for (action, parameters) in new {
        apply(command_for(action, parameters)).await.unwrap();
        assert_eq!(
            apply(command_for(action, parameters)).await.unwrap_err().code,
            Code::EntityAlreadyExists,
            "{action}"
        );
    }
    let ann = [("UserName", "ann")];
    let delete = command_for("DeleteUser", &ann);
    fixture.create_access_key(&fixture.root, &ann).await;
    assert_eq!(apply(delete).await.unwrap_err().code, Code::DeleteConflict);
}

#[tokio::test]
async fn groups_have_members_and_policies() {
    let fixture = new_fixture().await;
    let staff = ("GroupName", "staff");
    let ann = ("UserName", "ann");
    let text = policy_document("Allow", "iam:ListGroupsForUser", "*");
    let inline = [staff, ("PolicyName", "own"), ("PolicyDocument", text.as_str())];
    assert_eq!(
        fixture.expect_error(&fixture.root, "PutGroupPolicy", &inline).await,
        status_and_code(404, "NoSuchEntity")
    );
    let created = fixture.call_as_root("CreateGroup", &[staff]).await;
    assert_eq!(element_text(&created, "Arn"), "arn:aws:iam::000000000000:group/staff");
    assert_eq!(
        fixture.expect_error(&fixture.root, "CreateGroup", &[staff]).await,
        status_and_code(409, "EntityAlreadyExists")
    );
    fixture.call_as_root("PutGroupPolicy", &inline).await;
    fixture.call_as_root("AttachGroupPolicy", &[staff, ("PolicyArn", "arn:aws:iam::aws:policy/readonly")]).await;
    assert_eq!(fixture.call_iam(&fixture.ann, "ListGroupsForUser", &[ann]).await.0, 403);
    fixture.call_as_root("AddUserToGroup", &[staff, ann]).await;
    let (status, body) = fixture.call_iam(&fixture.ann, "ListGroupsForUser", &[ann]).await;
    assert_eq!((status, element_text(&body, "GroupName")), (200, "staff"));
    assert_eq!(element_text(&fixture.call_as_root("GetGroup", &[staff]).await, "UserName"), "ann");
    assert_eq!(element_text(&fixture.call_as_root("ListGroups", &[]).await, "GroupName"), "staff");
    assert!(fixture.call_as_root("ListGroupPolicies", &[staff]).await.contains("<member>own</member>"));
    let inline_policy = fixture.call_as_root("GetGroupPolicy", &inline[..2]).await;
    assert_eq!(
        (element_text(&inline_policy, "GroupName"), element_text(&inline_policy, "PolicyDocument")),
        ("staff", &*uri_encode(&text))
    );
    assert_eq!(
        fixture.expect_error(&fixture.root, "DeleteGroup", &[staff]).await,
        status_and_code(409, "DeleteConflict")
    );
    fixture.call_as_root("RemoveUserFromGroup", &[staff, ann]).await;
    assert_eq!(
        fixture.expect_error(&fixture.root, "RemoveUserFromGroup", &[staff, ann]).await,
        status_and_code(404, "NoSuchEntity")
    );
    fixture.call_as_root("DeleteGroupPolicy", &inline[..2]).await;
    assert_eq!(
        fixture.expect_error(&fixture.root, "DeleteGroupPolicy", &inline[..2]).await,
        status_and_code(404, "NoSuchEntity")
    );
    fixture.call_as_root("DetachGroupPolicy", &[staff, ("PolicyArn", "arn:aws:iam::aws:policy/readonly")]).await;
    assert!(!fixture.call_as_root("ListAttachedGroupPolicies", &[staff]).await.contains("<member>"));
    fixture.call_as_root("DeleteGroup", &[staff]).await;
    let missing = [staff, ("UserName", "root")];
    assert_eq!(
        fixture.expect_error(&fixture.root, "AddUserToGroup", &missing).await,
        status_and_code(404, "NoSuchEntity")
    );
}

#[tokio::test]
async fn lists_are_paginated() {
    let fixture = new_fixture().await;
    let names = ["a", "b", "c", "d"];
    for name in names {
        fixture.call_as_root("CreateGroup", &[("GroupName", name)]).await;
    }
    let mut listed_names = Vec::new();
    let mut marker = String::new();
    loop {
        let page = fixture.call_as_root("ListGroups", &[("MaxItems", "3"), ("Marker", &marker)]).await;
        listed_names.extend(page.split("<GroupName>").skip(1).map(|rest| rest[..1].to_owned()));
        marker = element_text(&page, "Marker").to_owned();
        assert_eq!(element_text(&page, "IsTruncated") == "true", !marker.is_empty());
        if marker.is_empty() {
            break;
        }
    }
    assert_eq!(listed_names, names);
    assert!(!fixture.call_as_root("ListGroups", &[("PathPrefix", "/team/")]).await.contains("<member>"));
    for wrong in ["0", "1001", "x"] {
        let wrong = [("MaxItems", wrong)];
        assert_eq!(
            fixture.expect_error(&fixture.root, "ListGroups", &wrong).await,
            status_and_code(400, "ValidationError")
        );
    }
}

/// A gateway may cache a revoked key briefly, or for longer if the root group does not respond.
#[test]
fn a_revoked_key_is_rejected_even_if_it_is_cached() {
    use cairn_storage_api::meta::record::{AccessKey, UserRecord, UserRights};
    let id = cairn_storage_base::types::UserId([7; 16]);
    let user = UserRecord::new(id, "ann", "FIRST", "");
    let key = |name: &str, disabled, expires_ms| AccessKey { disabled, expires_ms, ..AccessKey::new(id, name, "", 0) };
    let caller = cairn_gateway_core::identity::CallerIdentity::from(&user);
    let keys = vec![key("GOOD", false, None), key("OFF", true, None), key("PAST", false, Some(1))];
    let mut table = UserTable { users: vec![user], keys, ..UserTable::default() };
    let is_valid = |table: &UserTable, key: &str| input::identity_if_key_usable(table, &caller, key).is_some();
    assert!(is_valid(&table, "FIRST") && is_valid(&table, "GOOD"));
    for gone in ["OFF", "PAST", "REMOVED"] {
        assert!(!is_valid(&table, gone), "{gone}");
    }
    table.rights = vec![(id, UserRights { disabled: true, ..UserRights::default() })];
    assert!(!is_valid(&table, "FIRST") && !is_valid(&table, "GOOD"));
}

#[test]
fn the_documentation_names_every_supported_action() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/permissions.md");
    let page = std::fs::read_to_string(path).unwrap();
    let words: Vec<_> = page.split(|letter: char| !letter.is_alphabetic()).collect();
    let missing: Vec<_> = ACTIONS.iter().filter(|row| !words.contains(&row.name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
