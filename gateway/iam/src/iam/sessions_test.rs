//! Tests of how STS issues sessions, and how S3, IAM and STS accept them.

use cairn_gateway_testing::test_pass;
use http::StatusCode;

use super::*;

/// Temporary credentials.
struct Session {
    keys: Keys,
    token: String,
}

const GET_OBJECT: &str = r#"{"Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}}"#;

fn trusting(principal: &str, condition: &str) -> String {
    let action = r#""Action":"sts:AssumeRole""#;
    format!(
        r#"{{"Version":"2012-10-17","Statement":{{"Effect":"Allow","Principal":{principal},{action}{condition}}}}}"#
    )
}

impl World {
    /// Calls an STS action, signed with these keys and the session token unless it is empty.
    async fn call_sts(&self, by: &Keys, token: &str, action: &str, parameters: &[(&str, &str)]) -> TestResponse {
        let form = form(action, "2011-06-15", parameters);
        self.send(with_token(by, token, &rules("sts", &form), &form), "/", Body::from(form)).await
    }

    async fn session(&self, by: &Keys, action: &str, parameters: &[(&str, &str)]) -> Session {
        let (status, body) = self.call_sts(by, "", action, parameters).await;
        assert_eq!(status, 200, "{body}");
        read(&body)
    }

    async fn caller_identity(&self, session: &Session) -> (u16, String) {
        let (status, body) = self.call_sts(&session.keys, &session.token, "GetCallerIdentity", &[]).await;
        (status, element(&body, if status == 200 { "Arn" } else { "Code" }).to_owned())
    }

    /// The status of a request to S3, and the code of its error.
    async fn s3(&self, session: &Session, method: &str, path: &str) -> (u16, String) {
        let method: Method = method.parse().unwrap();
        let mut headers = HeaderMap::new();
        headers.insert("host", HeaderValue::from_static("localhost:9000"));
        headers.insert("x-amz-security-token", session.token.parse().unwrap());
        let unsigned = Unsigned { method: &method, raw_path: path, raw_query: "", headers: &headers };
        let credentials = Credentials { access_key: &session.keys.0, secret_key: &session.keys.1 };
        let more = sign_headers(&unsigned, &payload_hash(b""), credentials, &Rules::s3("us-east-1"), now_ms());
        headers.extend(more.unwrap());
        self.plain(method, path, headers).await
    }

    async fn plain(&self, method: Method, uri: &str, headers: HeaderMap) -> (u16, String) {
        let mut request = http::Request::new(Body::empty());
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) = (method, uri.parse().unwrap(), headers);
        let (head, body) = self.service.handle(request).await.response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        (head.status.as_u16(), element(&String::from_utf8_lossy(&body), "Code").to_owned())
    }

    async fn put_user_policy(&self, name: &str, text: &str) {
        self.ok("PutUserPolicy", &[("UserName", "ann"), ("PolicyName", name), ("PolicyDocument", text)]).await;
    }
}

fn with_token(by: &Keys, token: &str, rules: &Rules, form: &str) -> HeaderMap {
    let mut headers = head();
    if !token.is_empty() {
        headers.insert("x-amz-security-token", token.parse().unwrap());
    }
    let credentials = Credentials { access_key: &by.0, secret_key: &by.1 };
    let unsigned = Unsigned { method: &Method::POST, raw_path: "/", raw_query: "", headers: &headers };
    headers.extend(sign_headers(&unsigned, &payload_hash(form.as_bytes()), credentials, rules, now_ms()).unwrap());
    headers
}

fn read(body: &str) -> Session {
    let keys = keys(element(body, "AccessKeyId"), element(body, "SecretAccessKey"));
    Session { keys, token: element(body, "SessionToken").to_owned() }
}

#[tokio::test]
async fn a_session_acts_as_its_user_and_cannot_create_another_session() {
    let world = world().await;
    // MinIO clients send arbitrary role ARNs.
    let whatever = [("RoleArn", "arn:xxx:xxx:xxx:xxxx"), ("RoleSessionName", "anything")];
    for (action, parameters) in [("GetSessionToken", &[][..]), ("AssumeRole", &whatever), ("AssumeRole", &[])] {
        let session = world.session(&world.ann, action, parameters).await;
        assert!(session.keys.0.starts_with("ASIA") && session.keys.0.len() == 20);
        assert_eq!(world.caller_identity(&session).await, code(200, "arn:aws:iam::000000000000:user/ann"));
        assert_eq!(world.s3(&session, "GET", "/bucket").await.0, 200);
        assert_eq!(world.s3(&session, "PUT", "/another").await.0, 200, "the session has its user's permissions");
        assert_eq!(world.s3(&session, "DELETE", "/another").await.0, 204);
        for action in ["GetSessionToken", "AssumeRole"] {
            let (status, body) = world.call_sts(&session.keys, &session.token, action, &[]).await;
            assert_eq!((status, element(&body, "Code")), (403, "AccessDenied"), "{action}");
        }
    }
}

#[tokio::test]
async fn a_session_of_root_is_no_administrator() {
    let world = world().await;
    let session = world.session(&world.root, "GetSessionToken", &[("DurationSeconds", "129600")]).await;
    assert_eq!(world.caller_identity(&session).await, code(200, "arn:aws:iam::000000000000:root"));
    assert_eq!(world.s3(&session, "GET", "/bucket").await.0, 200);
    assert_eq!(world.s3(&session, "GET", "/_cairn/admin/v1/users").await.0, 403);
    assert_eq!(world.s3(&session, "GET", "/_cairn/metrics").await.0, 403);
    let form = form("ListUsers", "2010-05-08", &[]);
    let headers = with_token(&session.keys, &session.token, &rules("iam", &form), &form);
    assert_eq!(world.send(headers, "/", Body::from(form)).await.0, 403);
}

#[tokio::test]
async fn a_token_is_valid_only_unmodified_and_with_its_key() {
    let world = world().await;
    let (one, other) = (
        world.session(&world.ann, "GetSessionToken", &[]).await,
        world.session(&world.ann, "GetSessionToken", &[]).await,
    );
    let (start, end) = one.token.split_at(one.token.len() / 2);
    let changed = format!("{start}{}{}", if end.starts_with('A') { 'B' } else { 'A' }, &end[1..]);
    for (keys, token) in [
        (&one.keys, other.token.as_str()),
        (&world.ann, &one.token),
        (&one.keys, &changed),
        (&one.keys, "x"),
        (&one.keys, &"A".repeat(30_000)),
    ] {
        let wrong = Session { keys: keys.clone(), token: token.to_owned() };
        assert_eq!(world.s3(&wrong, "GET", "/bucket").await, code(400, "InvalidToken"));
        assert_eq!(world.caller_identity(&wrong).await, code(403, "InvalidClientTokenId"));
    }
    let forgotten = world.call_sts(&one.keys, "", "GetCallerIdentity", &[]).await;
    assert_eq!((forgotten.0, element(&forgotten.1, "Code")), (403, "InvalidClientTokenId"));
    let guessed = Session { keys: (one.keys.0.clone(), other.keys.1.clone()), token: one.token.clone() };
    assert_eq!(world.s3(&guessed, "GET", "/bucket").await, code(403, "SignatureDoesNotMatch"));
}

#[tokio::test]
async fn a_presigned_url_brings_the_token_in_its_query() {
    let world = world().await;
    let session = world.session(&world.ann, "GetSessionToken", &[]).await;
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("localhost:9000"));
    let credentials = Credentials { access_key: &session.keys.0, secret_key: &session.keys.1 };
    let with = format!("X-Amz-Security-Token={}", uri_encode(&session.token));
    for (raw_query, expected) in [(with.as_str(), code(200, "")), ("", code(403, "InvalidAccessKeyId"))] {
        let unsigned = Unsigned { method: &Method::GET, raw_path: "/bucket", raw_query, headers: &headers };
        let url = format!("/bucket?{}", presign(&unsigned, credentials, &Rules::s3("us-east-1"), now_ms(), 60));
        assert_eq!(world.plain(Method::GET, &url, headers.clone()).await, expected);
        let twice = format!("{url}&X-Amz-Security-Token=a&x-amz-security-token=b");
        assert_eq!(world.plain(Method::GET, &twice, headers.clone()).await, code(400, "InvalidArgument"));
    }
}

#[tokio::test]
async fn a_session_has_no_more_rights_than_its_policy_and_its_key() {
    let world = world().await;
    let narrowed = world.session(&world.ann, "AssumeRole", &[("Policy", GET_OBJECT)]).await;
    assert_eq!(world.s3(&narrowed, "GET", "/bucket").await, code(403, "AccessDenied"));
    assert_eq!(world.s3(&narrowed, "GET", "/bucket/k").await.0, 403, "existence is hidden without list permission");
    assert_eq!(world.s3(&narrowed, "PUT", "/bucket/k").await, code(403, "AccessDenied"));
    for (name, value, expected) in [
        ("Policy", "{", "MalformedPolicyDocument"),
        ("Policy", &*format!("{GET_OBJECT}{}", " ".repeat(2_048)), "ValidationError"),
        ("DurationSeconds", "899", "ValidationError"),
        ("DurationSeconds", "43201", "ValidationError"),
        ("DurationSeconds", "soon", "ValidationError"),
        ("RoleSessionName", "a b", "ValidationError"),
    ] {
        let (status, body) = world.call_sts(&world.ann, "", "AssumeRole", &[(name, value)]).await;
        assert_eq!((status, element(&body, "Code")), (400, expected), "{name} {value}");
    }
    // The key allows one thing, the session another: together they allow nothing.
    let key = world.new_key(&world.root, &[("UserName", "ann")]).await;
    let narrow = async |policy: &str| {
        let command = RootCommand::SetKey {
            access_key: key.0.clone(),
            disabled: false,
            expires_ms: None,
            policy: Some(policy.to_owned()),
            description: String::new(),
        };
        crate::identities::change(&world.cluster.gateway, test_pass(), command).await.unwrap();
    };
    narrow(&policy("Allow", "s3:ListBucket", "*")).await;
    let (plain, narrowed) = (
        world.session(&key, "GetSessionToken", &[]).await,
        world.session(&key, "AssumeRole", &[("Policy", GET_OBJECT)]).await,
    );
    assert_eq!(world.s3(&plain, "GET", "/bucket").await.0, 200);
    assert_eq!(world.s3(&plain, "PUT", "/bucket/k").await.0, 403);
    assert_eq!(world.s3(&narrowed, "GET", "/bucket").await.0, 403);
    narrow(GET_OBJECT).await;
    assert_eq!(world.s3(&plain, "GET", "/bucket").await.0, 403, "the key's current policy applies");
    world.put_user_policy("never", &policy("Deny", "sts:AssumeRole", "*")).await;
    assert_eq!(world.call_sts(&world.ann, "", "AssumeRole", &[]).await.0, 403);
}

#[tokio::test]
async fn a_session_ends_with_its_key_even_if_the_key_id_is_reused() {
    let world = world().await;
    let key = world.new_key(&world.root, &[("UserName", "ann")]).await;
    let session = world.session(&key, "GetSessionToken", &[]).await;
    let named = [("UserName", "ann"), ("AccessKeyId", key.0.as_str())];
    let set = async |status| world.ok("UpdateAccessKey", &[named[0], named[1], ("Status", status)]).await;
    set("Inactive").await;
    assert_eq!(world.s3(&session, "GET", "/bucket").await, code(403, "InvalidAccessKeyId"));
    assert_eq!(world.caller_identity(&session).await, code(403, "InvalidClientTokenId"));
    set("Active").await;
    assert_eq!(world.s3(&session, "GET", "/bucket").await.0, 200);
    world.ok("DeleteAccessKey", &named).await;
    assert_eq!(world.s3(&session, "GET", "/bucket").await, code(403, "InvalidAccessKeyId"));
    let again =
        cairn_storage_api::meta::record::AccessKey::new(world.cluster.caller.id, key.0.clone(), "another secret", 0);
    crate::identities::change(&world.cluster.gateway, test_pass(), RootCommand::AddKey { key: again }).await.unwrap();
    assert_eq!(world.s3(&session, "GET", "/bucket").await, code(403, "InvalidAccessKeyId"));
}

#[tokio::test]
async fn a_role_is_created_updated_and_deleted() {
    let world = world().await;
    let role = ("RoleName", "reader");
    let trust = trusting(r#"{"AWS":"arn:aws:iam::000000000000:user/ann"}"#, "");
    let new = [role, ("AssumeRolePolicyDocument", trust.as_str()), ("Description", "reads")];
    let made = world.ok("CreateRole", &new).await;
    assert_eq!(element(&made, "Arn"), "arn:aws:iam::000000000000:role/reader");
    assert_eq!(world.fail(&world.root, "CreateRole", &new).await, code(409, "EntityAlreadyExists"));
    let with_resource = trust.replace(r#""Effect""#, r#""Resource":"*","Effect""#);
    for wrong in ["{", GET_OBJECT, &with_resource, &trusting("{}", "")] {
        let wrong = [("RoleName", "other"), ("AssumeRolePolicyDocument", wrong)];
        assert_eq!(world.fail(&world.root, "CreateRole", &wrong).await, code(400, "MalformedPolicyDocument"));
    }
    world.ok("UpdateRole", &[role, ("MaxSessionDuration", "7200")]).await;
    let everybody = trusting("\"*\"", "");
    world.ok("UpdateAssumeRolePolicy", &[role, ("PolicyDocument", &everybody)]).await;
    let shown = world.ok("GetRole", &[role]).await;
    assert_eq!((element(&shown, "MaxSessionDuration"), element(&shown, "Description")), ("7200", "reads"));
    assert_eq!(element(&shown, "AssumeRolePolicyDocument"), uri_encode(&everybody));
    assert_eq!(element(&world.ok("ListRoles", &[]).await, "RoleName"), "reader");

    let readonly = ("PolicyArn", "arn:aws:iam::aws:policy/readonly");
    world.ok("AttachRolePolicy", &[role, readonly]).await;
    world.ok("PutRolePolicy", &[role, ("PolicyName", "own"), ("PolicyDocument", GET_OBJECT)]).await;
    assert_eq!(element(&world.ok("GetPolicy", &[readonly]).await, "AttachmentCount"), "1");
    assert_eq!(element(&world.ok("ListAttachedRolePolicies", &[role]).await, "PolicyName"), "readonly");
    assert!(world.ok("ListRolePolicies", &[role]).await.contains("<member>own</member>"));
    assert_eq!(element(&world.ok("GetRolePolicy", &[role, ("PolicyName", "own")]).await, "RoleName"), "reader");
    assert_eq!(world.fail(&world.root, "DeleteRole", &[role]).await, code(409, "DeleteConflict"));
    world.ok("DeleteRolePolicy", &[role, ("PolicyName", "own")]).await;
    world.ok("DetachRolePolicy", &[role, readonly]).await;
    world.ok("DeleteRole", &[role]).await;
    assert_eq!(world.fail(&world.root, "GetRole", &[role]).await, code(404, "NoSuchEntity"));
}

#[tokio::test]
async fn only_trusted_principals_can_assume_a_role_and_get_its_permissions() {
    let world = world().await;
    let (role, arn) = (("RoleName", "r"), ("RoleArn", "arn:aws:iam::000000000000:role/r"));
    let asked = [arn, ("RoleSessionName", "work"), ("ExternalId", "x")];
    let ask = async |by: &Keys| world.call_sts(by, "", "AssumeRole", &asked).await.0;
    assert_eq!(ask(&world.ann).await, 403, "a missing role does not fall back to a session of the caller");
    let named = r#"{"AWS":"arn:aws:iam::000000000000:user/ann"}"#;
    let of_external = r#","Condition":{"StringEquals":{"sts:ExternalId":"x"}}"#;
    world.ok("CreateRole", &[role, ("AssumeRolePolicyDocument", &trusting(named, of_external))]).await;
    assert_eq!(world.call_sts(&world.ann, "", "AssumeRole", &asked[..2]).await.0, 403);
    assert_eq!(world.call_sts(&world.ann, "", "AssumeRole", &[arn]).await.0, 400, "a session has a name");
    assert_eq!(ask(&world.root).await, 403);

    let session = world.session(&world.ann, "AssumeRole", &asked).await;
    assert_eq!(world.caller_identity(&session).await, code(200, "arn:aws:sts::000000000000:assumed-role/r/work"));
    assert_eq!(world.s3(&session, "GET", "/bucket").await.0, 403, "the role lacks ann's permissions");
    assert_eq!(world.s3(&session, "PUT", "/of-role").await.0, 403);
    let all = policy("Allow", "s3:*", "*");
    world.ok("PutRolePolicy", &[role, ("PolicyName", "all"), ("PolicyDocument", &all)]).await;
    assert_eq!(world.s3(&session, "GET", "/bucket").await.0, 200);
    assert_eq!(world.s3(&session, "PUT", "/of-role").await.0, 200);
    let made = world.cluster.gateway.directory_entry(test_pass(), "of-role").await.unwrap().unwrap();
    let table = crate::identities::table(&world.cluster.gateway, test_pass()).await.unwrap();
    assert!(table.users.iter().any(|user| user.root && user.id == made.owner), "a role's bucket belongs to root");
    assert_eq!(world.s3(&session, "GET", "/_cairn/admin/v1/users").await.0, 403);

    // If the role trusts the account, the caller's own policies decide.
    let account = trusting(r#"{"AWS":"arn:aws:iam::000000000000:root"}"#, "");
    world.ok("UpdateAssumeRolePolicy", &[role, ("PolicyDocument", &account)]).await;
    assert_eq!(ask(&world.ann).await, 403);
    world.put_user_policy("may", &policy("Allow", "sts:AssumeRole", arn.1)).await;
    assert_eq!(ask(&world.ann).await, 200);
    world.put_user_policy("may-not", &policy("Deny", "sts:*", "*")).await;
    assert_eq!(ask(&world.ann).await, 403);

    world.ok("DeleteRolePolicy", &[role, ("PolicyName", "all")]).await;
    world.ok("DeleteRole", &[role]).await;
    assert_eq!(world.s3(&session, "GET", "/bucket").await, code(403, "InvalidAccessKeyId"));
    world.ok("CreateRole", &[role, ("AssumeRolePolicyDocument", &account)]).await;
    assert_eq!(world.s3(&session, "GET", "/bucket").await, code(403, "InvalidAccessKeyId"), "a recreated role differs");
}

#[tokio::test]
async fn a_role_may_use_iam_as_far_as_its_policies_allow() {
    let world = world().await;
    let role = ("RoleName", "admin");
    world.ok("CreateRole", &[role, ("AssumeRolePolicyDocument", &trusting("\"*\"", ""))]).await;
    let asked = [("RoleArn", "arn:aws:iam::000000000000:role/admin"), ("RoleSessionName", "work")];
    let session = world.session(&world.ann, "AssumeRole", &asked).await;
    let list = async || {
        let form = form("ListUsers", "2010-05-08", &[]);
        let headers = with_token(&session.keys, &session.token, &rules("iam", &form), &form);
        world.send(headers, "/", Body::from(form)).await.0
    };
    assert_eq!(list().await, StatusCode::FORBIDDEN.as_u16());
    let text = policy("Allow", "iam:List*", "*");
    world.ok("PutRolePolicy", &[role, ("PolicyName", "own"), ("PolicyDocument", &text)]).await;
    assert_eq!(list().await, 200);
    // Role chaining.
    let again = world.call_sts(&session.keys, &session.token, "AssumeRole", &asked).await;
    assert_eq!((again.0, world.caller_identity(&read(&again.1)).await.0), (200, 200));
    let long = [asked[0], asked[1], ("DurationSeconds", "3601")];
    assert_eq!(world.call_sts(&session.keys, &session.token, "AssumeRole", &long).await.0, 400);
}

#[tokio::test]
async fn without_an_identity_provider_a_form_without_a_signature_is_not_read() {
    let world = world().await;
    let form = form("AssumeRoleWithWebIdentity", "2011-06-15", &[("WebIdentityToken", "x")]);
    let (status, body) = world.send(head(), "/", Body::from(form)).await;
    assert_eq!((status, element(&body, "Code")), (403, "MissingAuthenticationToken"));
}
