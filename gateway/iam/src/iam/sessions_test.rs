//! Tests of how STS issues sessions, and how S3, IAM and STS accept them.

use cairn_gateway_testing::root_test_pass;
use http::StatusCode;

use super::*;

/// Temporary credentials.
struct TestSessionCredentials {
    keys: TestKeyPair,
    token: String,
}

const GET_OBJECT_POLICY: &str = r#"{"Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}}"#;

fn trust_policy(principal: &str, condition: &str) -> String {
    let action = r#""Action":"sts:AssumeRole""#;
    format!(
        r#"{{"Version":"2012-10-17","Statement":{{"Effect":"Allow","Principal":{principal},{action}{condition}}}}}"#
    )
}

impl IamFixture {
    /// Calls an STS action, signed with these keys and the session token unless it is empty.
    async fn call_sts(
        &self,
        signer: &TestKeyPair,
        token: &str,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> TestResponse {
        let form = encode_form(action, "2011-06-15", parameters);
        self.send(signed_headers_with_token(signer, token, &signing_rules("sts", &form), &form), "/", Body::from(form))
            .await
    }

    async fn create_session(
        &self,
        signer: &TestKeyPair,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> TestSessionCredentials {
        let (status, body) = self.call_sts(signer, "", action, parameters).await;
        assert_eq!(status, 200, "{body}");
        parse_session(&body)
    }

    async fn caller_identity(&self, session: &TestSessionCredentials) -> (u16, String) {
        let (status, body) = self.call_sts(&session.keys, &session.token, "GetCallerIdentity", &[]).await;
        (status, element_text(&body, if status == 200 { "Arn" } else { "Code" }).to_owned())
    }

    /// The status of a request to S3, and the code of its error.
    async fn send_s3(&self, session: &TestSessionCredentials, method: &str, path: &str) -> (u16, String) {
        let method: Method = method.parse().unwrap();
        let mut headers = HeaderMap::new();
        headers.insert("host", HeaderValue::from_static("localhost:9000"));
        headers.insert("x-amz-security-token", session.token.parse().unwrap());
        let unsigned = RequestToSign { method: &method, raw_path: path, raw_query: "", headers: &headers };
        let credentials = SigningCredentials { access_key: &session.keys.0, secret_key: &session.keys.1 };
        let signature_headers = build_signature_headers(
            &unsigned,
            &payload_hash(b""),
            credentials,
            &SignatureRules::for_s3("us-east-1"),
            now_ms(),
        );
        headers.extend(signature_headers.unwrap());
        self.send_without_body(method, path, headers).await
    }

    async fn send_without_body(&self, method: Method, uri: &str, headers: HeaderMap) -> (u16, String) {
        let mut request = http::Request::new(Body::empty());
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) = (method, uri.parse().unwrap(), headers);
        let (head, body) = self.service.handle(request).await.response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        (head.status.as_u16(), element_text(&String::from_utf8_lossy(&body), "Code").to_owned())
    }

    async fn put_user_policy(&self, name: &str, text: &str) {
        self.call_as_root("PutUserPolicy", &[("UserName", "ann"), ("PolicyName", name), ("PolicyDocument", text)])
            .await;
    }
}

fn signed_headers_with_token(signer: &TestKeyPair, token: &str, rules: &SignatureRules, form: &str) -> HeaderMap {
    let mut headers = form_headers();
    if !token.is_empty() {
        headers.insert("x-amz-security-token", token.parse().unwrap());
    }
    let credentials = SigningCredentials { access_key: &signer.0, secret_key: &signer.1 };
    let unsigned = RequestToSign { method: &Method::POST, raw_path: "/", raw_query: "", headers: &headers };
    headers.extend(
        build_signature_headers(&unsigned, &payload_hash(form.as_bytes()), credentials, rules, now_ms()).unwrap(),
    );
    headers
}

fn parse_session(body: &str) -> TestSessionCredentials {
    let keys = key_pair(element_text(body, "AccessKeyId"), element_text(body, "SecretAccessKey"));
    TestSessionCredentials { keys, token: element_text(body, "SessionToken").to_owned() }
}

#[tokio::test]
async fn a_session_acts_as_its_user_and_cannot_create_another_session() {
    let fixture = new_fixture().await;
    // MinIO clients send arbitrary role ARNs.
    let ignored_params = [("RoleArn", "arn:xxx:xxx:xxx:xxxx"), ("RoleSessionName", "anything")];
    for (action, parameters) in [("GetSessionToken", &[][..]), ("AssumeRole", &ignored_params), ("AssumeRole", &[])] {
        let session = fixture.create_session(&fixture.ann, action, parameters).await;
        assert!(session.keys.0.starts_with("ASIA") && session.keys.0.len() == 20);
        assert_eq!(fixture.caller_identity(&session).await, status_and_code(200, "arn:aws:iam::000000000000:user/ann"));
        assert_eq!(fixture.send_s3(&session, "GET", "/bucket").await.0, 200);
        assert_eq!(fixture.send_s3(&session, "PUT", "/another").await.0, 200, "the session has its user's permissions");
        assert_eq!(fixture.send_s3(&session, "DELETE", "/another").await.0, 204);
        for action in ["GetSessionToken", "AssumeRole"] {
            let (status, body) = fixture.call_sts(&session.keys, &session.token, action, &[]).await;
            assert_eq!((status, element_text(&body, "Code")), (403, "AccessDenied"), "{action}");
        }
    }
}

#[tokio::test]
async fn a_session_of_root_is_no_administrator() {
    let fixture = new_fixture().await;
    let session = fixture.create_session(&fixture.root, "GetSessionToken", &[("DurationSeconds", "129600")]).await;
    assert_eq!(fixture.caller_identity(&session).await, status_and_code(200, "arn:aws:iam::000000000000:root"));
    assert_eq!(fixture.send_s3(&session, "GET", "/bucket").await.0, 200);
    assert_eq!(fixture.send_s3(&session, "GET", "/_cairn/admin/v1/users").await.0, 403);
    assert_eq!(fixture.send_s3(&session, "GET", "/_cairn/metrics").await.0, 403);
    let form = encode_form("ListUsers", "2010-05-08", &[]);
    let headers = signed_headers_with_token(&session.keys, &session.token, &signing_rules("iam", &form), &form);
    assert_eq!(fixture.send(headers, "/", Body::from(form)).await.0, 403);
}

#[tokio::test]
async fn a_token_is_valid_only_unmodified_and_with_its_key() {
    let fixture = new_fixture().await;
    let one = fixture.create_session(&fixture.ann, "GetSessionToken", &[]).await;
    let other = fixture.create_session(&fixture.ann, "GetSessionToken", &[]).await;
    let (start, end) = one.token.split_at(one.token.len() / 2);
    let changed = format!("{start}{}{}", if end.starts_with('A') { 'B' } else { 'A' }, &end[1..]);
    for (keys, token) in [
        (&one.keys, other.token.as_str()),
        (&fixture.ann, &one.token),
        (&one.keys, &changed),
        (&one.keys, "x"),
        (&one.keys, &"A".repeat(30_000)),
    ] {
        let wrong = TestSessionCredentials { keys: keys.clone(), token: token.to_owned() };
        assert_eq!(fixture.send_s3(&wrong, "GET", "/bucket").await, status_and_code(400, "InvalidToken"));
        assert_eq!(fixture.caller_identity(&wrong).await, status_and_code(403, "InvalidClientTokenId"));
    }
    let without_token = fixture.call_sts(&one.keys, "", "GetCallerIdentity", &[]).await;
    assert_eq!((without_token.0, element_text(&without_token.1, "Code")), (403, "InvalidClientTokenId"));
    let guessed = TestSessionCredentials { keys: (one.keys.0.clone(), other.keys.1.clone()), token: one.token.clone() };
    assert_eq!(fixture.send_s3(&guessed, "GET", "/bucket").await, status_and_code(403, "SignatureDoesNotMatch"));
}

#[tokio::test]
async fn a_presigned_url_carries_the_token_in_its_query() {
    let fixture = new_fixture().await;
    let session = fixture.create_session(&fixture.ann, "GetSessionToken", &[]).await;
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("localhost:9000"));
    let credentials = SigningCredentials { access_key: &session.keys.0, secret_key: &session.keys.1 };
    let token_query = format!("X-Amz-Security-Token={}", uri_encode(&session.token));
    for (raw_query, expected) in
        [(token_query.as_str(), status_and_code(200, "")), ("", status_and_code(403, "InvalidAccessKeyId"))]
    {
        let unsigned = RequestToSign { method: &Method::GET, raw_path: "/bucket", raw_query, headers: &headers };
        let url = format!(
            "/bucket?{}",
            presigned_query(&unsigned, credentials, &SignatureRules::for_s3("us-east-1"), now_ms(), 60)
        );
        assert_eq!(fixture.send_without_body(Method::GET, &url, headers.clone()).await, expected);
        let twice = format!("{url}&X-Amz-Security-Token=a&x-amz-security-token=b");
        assert_eq!(
            fixture.send_without_body(Method::GET, &twice, headers.clone()).await,
            status_and_code(400, "InvalidArgument")
        );
    }
}

#[tokio::test]
async fn a_session_has_no_more_rights_than_its_policy_and_its_key() {
    let fixture = new_fixture().await;
    let narrowed = fixture.create_session(&fixture.ann, "AssumeRole", &[("Policy", GET_OBJECT_POLICY)]).await;
    assert_eq!(fixture.send_s3(&narrowed, "GET", "/bucket").await, status_and_code(403, "AccessDenied"));
    assert_eq!(
        fixture.send_s3(&narrowed, "GET", "/bucket/k").await.0,
        403,
        "existence is hidden without list permission"
    );
    assert_eq!(fixture.send_s3(&narrowed, "PUT", "/bucket/k").await, status_and_code(403, "AccessDenied"));
    for (name, value, expected) in [
        ("Policy", "{", "MalformedPolicyDocument"),
        ("Policy", &*format!("{GET_OBJECT_POLICY}{}", " ".repeat(2_048)), "ValidationError"),
        ("DurationSeconds", "899", "ValidationError"),
        ("DurationSeconds", "43201", "ValidationError"),
        ("DurationSeconds", "soon", "ValidationError"),
        ("RoleSessionName", "a b", "ValidationError"),
    ] {
        let (status, body) = fixture.call_sts(&fixture.ann, "", "AssumeRole", &[(name, value)]).await;
        assert_eq!((status, element_text(&body, "Code")), (400, expected), "{name} {value}");
    }
    // The key allows one thing, the session another: together they allow nothing.
    let key = fixture.create_access_key(&fixture.root, &[("UserName", "ann")]).await;
    let narrow = async |policy: &str| {
        let command = RootCommand::SetKey {
            access_key: key.0.clone(),
            disabled: false,
            expires_ms: None,
            policy: Some(policy.to_owned()),
            description: String::new(),
        };
        crate::identities::apply_change_and_refresh(&fixture.cluster.gateway, root_test_pass(), command).await.unwrap();
    };
    narrow(&policy_document("Allow", "s3:ListBucket", "*")).await;
    let plain = fixture.create_session(&key, "GetSessionToken", &[]).await;
    let narrowed = fixture.create_session(&key, "AssumeRole", &[("Policy", GET_OBJECT_POLICY)]).await;
    assert_eq!(fixture.send_s3(&plain, "GET", "/bucket").await.0, 200);
    assert_eq!(fixture.send_s3(&plain, "PUT", "/bucket/k").await.0, 403);
    assert_eq!(fixture.send_s3(&narrowed, "GET", "/bucket").await.0, 403);
    narrow(GET_OBJECT_POLICY).await;
    assert_eq!(fixture.send_s3(&plain, "GET", "/bucket").await.0, 403, "the key's current policy applies");
    fixture.put_user_policy("never", &policy_document("Deny", "sts:AssumeRole", "*")).await;
    assert_eq!(fixture.call_sts(&fixture.ann, "", "AssumeRole", &[]).await.0, 403);
}

#[tokio::test]
async fn a_session_ends_with_its_key_even_if_the_key_id_is_reused() {
    let fixture = new_fixture().await;
    let key = fixture.create_access_key(&fixture.root, &[("UserName", "ann")]).await;
    let session = fixture.create_session(&key, "GetSessionToken", &[]).await;
    let named = [("UserName", "ann"), ("AccessKeyId", key.0.as_str())];
    let set = async |status| fixture.call_as_root("UpdateAccessKey", &[named[0], named[1], ("Status", status)]).await;
    set("Inactive").await;
    assert_eq!(fixture.send_s3(&session, "GET", "/bucket").await, status_and_code(403, "InvalidAccessKeyId"));
    assert_eq!(fixture.caller_identity(&session).await, status_and_code(403, "InvalidClientTokenId"));
    set("Active").await;
    assert_eq!(fixture.send_s3(&session, "GET", "/bucket").await.0, 200);
    fixture.call_as_root("DeleteAccessKey", &named).await;
    assert_eq!(fixture.send_s3(&session, "GET", "/bucket").await, status_and_code(403, "InvalidAccessKeyId"));
    let again =
        cairn_storage_api::meta::record::AccessKey::new(fixture.cluster.caller.id, key.0.clone(), "another secret", 0);
    crate::identities::apply_change_and_refresh(
        &fixture.cluster.gateway,
        root_test_pass(),
        RootCommand::AddKey { key: again },
    )
    .await
    .unwrap();
    assert_eq!(fixture.send_s3(&session, "GET", "/bucket").await, status_and_code(403, "InvalidAccessKeyId"));
}

#[tokio::test]
async fn a_role_is_created_updated_and_deleted() {
    let fixture = new_fixture().await;
    let role = ("RoleName", "reader");
    let trust = trust_policy(r#"{"AWS":"arn:aws:iam::000000000000:user/ann"}"#, "");
    let new = [role, ("AssumeRolePolicyDocument", trust.as_str()), ("Description", "reads")];
    let created = fixture.call_as_root("CreateRole", &new).await;
    assert_eq!(element_text(&created, "Arn"), "arn:aws:iam::000000000000:role/reader");
    assert_eq!(
        fixture.expect_error(&fixture.root, "CreateRole", &new).await,
        status_and_code(409, "EntityAlreadyExists")
    );
    let with_resource = trust.replace(r#""Effect""#, r#""Resource":"*","Effect""#);
    for wrong in ["{", GET_OBJECT_POLICY, &with_resource, &trust_policy("{}", "")] {
        let wrong = [("RoleName", "other"), ("AssumeRolePolicyDocument", wrong)];
        assert_eq!(
            fixture.expect_error(&fixture.root, "CreateRole", &wrong).await,
            status_and_code(400, "MalformedPolicyDocument")
        );
    }
    fixture.call_as_root("UpdateRole", &[role, ("MaxSessionDuration", "7200")]).await;
    let trust_all = trust_policy("\"*\"", "");
    fixture.call_as_root("UpdateAssumeRolePolicy", &[role, ("PolicyDocument", &trust_all)]).await;
    let response = fixture.call_as_root("GetRole", &[role]).await;
    assert_eq!(
        (element_text(&response, "MaxSessionDuration"), element_text(&response, "Description")),
        ("7200", "reads")
    );
    assert_eq!(element_text(&response, "AssumeRolePolicyDocument"), uri_encode(&trust_all));
    assert_eq!(element_text(&fixture.call_as_root("ListRoles", &[]).await, "RoleName"), "reader");

    let readonly = ("PolicyArn", "arn:aws:iam::aws:policy/readonly");
    fixture.call_as_root("AttachRolePolicy", &[role, readonly]).await;
    fixture.call_as_root("PutRolePolicy", &[role, ("PolicyName", "own"), ("PolicyDocument", GET_OBJECT_POLICY)]).await;
    assert_eq!(element_text(&fixture.call_as_root("GetPolicy", &[readonly]).await, "AttachmentCount"), "1");
    assert_eq!(
        element_text(&fixture.call_as_root("ListAttachedRolePolicies", &[role]).await, "PolicyName"),
        "readonly"
    );
    assert!(fixture.call_as_root("ListRolePolicies", &[role]).await.contains("<member>own</member>"));
    assert_eq!(
        element_text(&fixture.call_as_root("GetRolePolicy", &[role, ("PolicyName", "own")]).await, "RoleName"),
        "reader"
    );
    assert_eq!(
        fixture.expect_error(&fixture.root, "DeleteRole", &[role]).await,
        status_and_code(409, "DeleteConflict")
    );
    fixture.call_as_root("DeleteRolePolicy", &[role, ("PolicyName", "own")]).await;
    fixture.call_as_root("DetachRolePolicy", &[role, readonly]).await;
    fixture.call_as_root("DeleteRole", &[role]).await;
    assert_eq!(fixture.expect_error(&fixture.root, "GetRole", &[role]).await, status_and_code(404, "NoSuchEntity"));
}

#[tokio::test]
async fn only_trusted_principals_can_assume_a_role_and_get_its_permissions() {
    let fixture = new_fixture().await;
    let role = ("RoleName", "r");
    let arn = ("RoleArn", "arn:aws:iam::000000000000:role/r");
    let params = [arn, ("RoleSessionName", "work"), ("ExternalId", "x")];
    let assume_role = async |signer: &TestKeyPair| fixture.call_sts(signer, "", "AssumeRole", &params).await.0;
    assert_eq!(assume_role(&fixture.ann).await, 403, "a missing role does not fall back to a session of the caller");
    let named = r#"{"AWS":"arn:aws:iam::000000000000:user/ann"}"#;
    let external_id_condition = r#","Condition":{"StringEquals":{"sts:ExternalId":"x"}}"#;
    fixture
        .call_as_root("CreateRole", &[role, ("AssumeRolePolicyDocument", &trust_policy(named, external_id_condition))])
        .await;
    assert_eq!(fixture.call_sts(&fixture.ann, "", "AssumeRole", &params[..2]).await.0, 403);
    assert_eq!(fixture.call_sts(&fixture.ann, "", "AssumeRole", &[arn]).await.0, 400, "a session has a name");
    assert_eq!(assume_role(&fixture.root).await, 403);

    let session = fixture.create_session(&fixture.ann, "AssumeRole", &params).await;
    assert_eq!(
        fixture.caller_identity(&session).await,
        status_and_code(200, "arn:aws:sts::000000000000:assumed-role/r/work")
    );
    assert_eq!(fixture.send_s3(&session, "GET", "/bucket").await.0, 403, "the role lacks ann's permissions");
    assert_eq!(fixture.send_s3(&session, "PUT", "/of-role").await.0, 403);
    let all = policy_document("Allow", "s3:*", "*");
    fixture.call_as_root("PutRolePolicy", &[role, ("PolicyName", "all"), ("PolicyDocument", &all)]).await;
    assert_eq!(fixture.send_s3(&session, "GET", "/bucket").await.0, 200);
    assert_eq!(fixture.send_s3(&session, "PUT", "/of-role").await.0, 200);
    let created = fixture.cluster.gateway.read_directory_entry(root_test_pass(), "of-role").await.unwrap().unwrap();
    let table = crate::identities::load_user_table(&fixture.cluster.gateway, root_test_pass()).await.unwrap();
    assert!(table.users.iter().any(|user| user.root && user.id == created.owner), "a role's bucket belongs to root");
    assert_eq!(fixture.send_s3(&session, "GET", "/_cairn/admin/v1/users").await.0, 403);

    // If the role trusts the account, the caller's own policies decide.
    let account = trust_policy(r#"{"AWS":"arn:aws:iam::000000000000:root"}"#, "");
    fixture.call_as_root("UpdateAssumeRolePolicy", &[role, ("PolicyDocument", &account)]).await;
    assert_eq!(assume_role(&fixture.ann).await, 403);
    fixture.put_user_policy("may", &policy_document("Allow", "sts:AssumeRole", arn.1)).await;
    assert_eq!(assume_role(&fixture.ann).await, 200);
    fixture.put_user_policy("may-not", &policy_document("Deny", "sts:*", "*")).await;
    assert_eq!(assume_role(&fixture.ann).await, 403);

    fixture.call_as_root("DeleteRolePolicy", &[role, ("PolicyName", "all")]).await;
    fixture.call_as_root("DeleteRole", &[role]).await;
    assert_eq!(fixture.send_s3(&session, "GET", "/bucket").await, status_and_code(403, "InvalidAccessKeyId"));
    fixture.call_as_root("CreateRole", &[role, ("AssumeRolePolicyDocument", &account)]).await;
    assert_eq!(
        fixture.send_s3(&session, "GET", "/bucket").await,
        status_and_code(403, "InvalidAccessKeyId"),
        "a recreated role differs"
    );
}

#[tokio::test]
async fn a_role_may_use_iam_as_far_as_its_policies_allow() {
    let fixture = new_fixture().await;
    let role = ("RoleName", "admin");
    fixture.call_as_root("CreateRole", &[role, ("AssumeRolePolicyDocument", &trust_policy("\"*\"", ""))]).await;
    let params = [("RoleArn", "arn:aws:iam::000000000000:role/admin"), ("RoleSessionName", "work")];
    let session = fixture.create_session(&fixture.ann, "AssumeRole", &params).await;
    let list = async || {
        let form = encode_form("ListUsers", "2010-05-08", &[]);
        let headers = signed_headers_with_token(&session.keys, &session.token, &signing_rules("iam", &form), &form);
        fixture.send(headers, "/", Body::from(form)).await.0
    };
    assert_eq!(list().await, StatusCode::FORBIDDEN.as_u16());
    let text = policy_document("Allow", "iam:List*", "*");
    fixture.call_as_root("PutRolePolicy", &[role, ("PolicyName", "own"), ("PolicyDocument", &text)]).await;
    assert_eq!(list().await, 200);
    // Role chaining.
    let again = fixture.call_sts(&session.keys, &session.token, "AssumeRole", &params).await;
    assert_eq!((again.0, fixture.caller_identity(&parse_session(&again.1)).await.0), (200, 200));
    let long = [params[0], params[1], ("DurationSeconds", "3601")];
    assert_eq!(fixture.call_sts(&session.keys, &session.token, "AssumeRole", &long).await.0, 400);
}

#[tokio::test]
async fn an_unsigned_form_is_not_read_without_an_identity_provider() {
    let fixture = new_fixture().await;
    let form = encode_form("AssumeRoleWithWebIdentity", "2011-06-15", &[("WebIdentityToken", "x")]);
    let (status, body) = fixture.send(form_headers(), "/", Body::from(form)).await;
    assert_eq!((status, element_text(&body, "Code")), (403, "MissingAuthenticationToken"));
}
