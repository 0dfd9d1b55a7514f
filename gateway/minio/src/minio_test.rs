use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::auth::sign::{
    RequestToSign, SigningCredentials, UNSIGNED_PAYLOAD, build_signature_headers, payload_hash,
};
use cairn_gateway_protocol::minio_encryption;
use cairn_gateway_server::middleware::GatewayService;
use cairn_gateway_server::options::ServerHooks;
use cairn_gateway_testing::InMemoryCluster;
use http::{HeaderMap, HeaderValue};
use http_body_util::BodyExt;
use serde_json::{Value, json};

type MinioTestKeys = (String, String);

/// A test cluster with the user `ann` and root.
struct MinioFixture {
    service: GatewayService,
    ann: MinioTestKeys,
    root: MinioTestKeys,
    _cluster: InMemoryCluster,
}

fn key_pair(access_key: &str, secret_key: &str) -> MinioTestKeys {
    (access_key.to_owned(), secret_key.to_owned())
}

async fn new_fixture() -> MinioFixture {
    let cluster = InMemoryCluster::new().await.with_root().await;
    let service = GatewayService::new(cluster.gateway.clone(), ServerHooks::default());
    MinioFixture { service, ann: key_pair("AK", "SK"), root: key_pair("RK", "RS"), _cluster: cluster }
}

impl MinioFixture {
    async fn send(&self, headers: HeaderMap, method: &str, uri: &str, body: Vec<u8>) -> (u16, Bytes) {
        let mut request = http::Request::new(Body::from(body));
        *request.method_mut() = method.parse().unwrap();
        *request.uri_mut() = uri.parse().unwrap();
        *request.headers_mut() = headers;
        let (head, body) = self.service.handle(request).await.response.into_parts();
        (head.status.as_u16(), body.collect().await.unwrap().to_bytes())
    }

    /// Sends a call as MinIO's clients do, with the given region and payload hash.
    async fn call_signed_with(
        &self,
        signer: &MinioTestKeys,
        region: &str,
        hash: &str,
        call: &str,
        body: Vec<u8>,
    ) -> (u16, Bytes) {
        let (method, path) = call.split_once(' ').unwrap();
        let uri = format!("/minio/admin/v3/{path}");
        let (raw_path, raw_query) = uri.split_once('?').unwrap_or((&uri, ""));
        let mut headers = HeaderMap::new();
        headers.insert("host", HeaderValue::from_static("localhost:9000"));
        let parsed_method = method.parse().unwrap();
        let unsigned = RequestToSign { method: &parsed_method, raw_path, raw_query, headers: &headers };
        let credentials = SigningCredentials { access_key: &signer.0, secret_key: &signer.1 };
        let now = cairn_storage_base::types::now_ms();
        headers.extend(
            build_signature_headers(&unsigned, hash, credentials, &SignatureRules::for_s3(region), now).unwrap(),
        );
        self.send(headers, method, &uri, body).await
    }

    /// Sends a call with a plain body, and returns the response, decrypted if necessary.
    async fn call(&self, signer: &MinioTestKeys, call: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        self.call_with_bytes(signer, call, body).await
    }

    /// Like `call`, with an encrypted body.
    async fn call_encrypted(&self, signer: &MinioTestKeys, call: &str, body: &Value) -> (u16, Value) {
        self.call_with_bytes(
            signer,
            call,
            minio_encryption::encrypt_payload(&signer.1, body.to_string().as_bytes()).unwrap(),
        )
        .await
    }

    async fn call_with_bytes(&self, signer: &MinioTestKeys, call: &str, body: Vec<u8>) -> (u16, Value) {
        let (status, body) = self.call_signed_with(signer, "", &payload_hash(&body), call, body).await;
        if body.is_empty() {
            return (status, Value::Null);
        }
        let response = serde_json::from_slice(&body);
        (
            status,
            response.unwrap_or_else(|_| {
                serde_json::from_slice(&minio_encryption::decrypt_payload(&signer.1, &body).unwrap()).unwrap()
            }),
        )
    }

    /// Returns the status and error code of a rejected call.
    async fn expect_error(&self, signer: &MinioTestKeys, call: &str, body: &Value) -> (u16, String) {
        let (status, response) = self.call(signer, call, body).await;
        (status, response["Code"].as_str().unwrap_or_default().to_owned())
    }

    async fn add_user(&self, name: &str) -> MinioTestKeys {
        let request = json!({ "secretKey": "its secret key", "status": "enabled" });
        let (status, response) =
            self.call_encrypted(&self.root, &format!("PUT add-user?accessKey={name}"), &request).await;
        assert_eq!((status, response), (200, Value::Null));
        key_pair(name, "its secret key")
    }

    async fn attach_policy(&self, policy: &str, user: &str) {
        let request = json!({ "policies": [policy], "user": user });
        let (status, response) = self.call_encrypted(&self.root, "POST idp/builtin/policy/attach", &request).await;
        assert_eq!((status, &response["policiesAttached"]), (200, &json!([policy])));
    }
}

fn policy_document(effect: &str, action: &str) -> Value {
    json!({ "Version": "2012-10-17", "Statement": [{ "Effect": effect, "Action": [action], "Resource": ["*"] }] })
}

fn status_and_code(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

#[tokio::test]
async fn a_user_is_created_disabled_and_removed() {
    let fixture = new_fixture().await;
    let root = &fixture.root;
    let bob = fixture.add_user("bob").await;
    fixture.attach_policy("readwrite", "bob").await;
    let (_, listing) = fixture.call(root, "GET list-users", &Value::Null).await;
    assert_eq!((&listing["bob"]["policyName"], &listing["bob"]["status"]), (&json!("readwrite"), &json!("enabled")));
    assert!(listing.get("ann").is_some() && listing.get("root").is_none());
    // Users can see their own details, by name or by access key.
    assert_eq!(fixture.call(&bob, "GET user-info?accessKey=bob", &Value::Null).await.1, listing["bob"]);
    assert_eq!(fixture.call(&fixture.ann, "GET user-info?accessKey=AK", &Value::Null).await.0, 200);

    let repeated = json!({ "secretKey": "another secret", "status": "enabled" });
    assert_eq!(fixture.call_encrypted(root, "PUT add-user?accessKey=bob", &repeated).await.0, 200);
    let info = "GET user-info?accessKey=bob";
    assert_eq!(fixture.expect_error(&bob, info, &Value::Null).await, status_and_code(403, "SignatureDoesNotMatch"));
    let bob = key_pair("bob", "another secret");
    assert_eq!(fixture.call(&bob, info, &Value::Null).await.0, 200);
    assert_eq!(fixture.call(root, "PUT set-user-status?accessKey=bob&status=disabled", &Value::Null).await.0, 200);
    assert_eq!(fixture.expect_error(&bob, info, &Value::Null).await, status_and_code(403, "InvalidAccessKeyId"));
    assert_eq!(fixture.call(root, "DELETE remove-user?accessKey=bob", &Value::Null).await.0, 200);
    assert_eq!(fixture.expect_error(root, info, &Value::Null).await, status_and_code(404, "XMinioAdminNoSuchUser"));
}

#[tokio::test]
async fn a_user_created_as_disabled_cannot_authenticate() {
    let fixture = new_fixture().await;
    let request = json!({ "secretKey": "its secret key", "status": "disabled" });
    assert_eq!(fixture.call_encrypted(&fixture.root, "PUT add-user?accessKey=eve", &request).await.0, 200);
    let eve = key_pair("eve", "its secret key");
    let info = "GET user-info?accessKey=eve";
    assert_eq!(fixture.expect_error(&eve, info, &Value::Null).await, status_and_code(403, "InvalidAccessKeyId"));
    fixture.call(&fixture.root, "PUT set-user-status?accessKey=eve&status=enabled", &Value::Null).await;
    assert_eq!(fixture.call(&eve, info, &Value::Null).await.0, 200);
}

#[tokio::test]
async fn bad_users_are_refused_and_change_nothing() {
    let fixture = new_fixture().await;
    let root = &fixture.root;
    let good = json!({ "secretKey": "its secret key", "status": "enabled" });
    let short = json!({ "secretKey": "short", "status": "enabled" });
    let policy = json!({ "secretKey": "its secret key", "policy": "readonly" });
    for (call, body, status, code) in [
        ("PUT add-user?accessKey=bob", &short, 400, "XMinioAdminInvalidSecretKey"),
        ("PUT add-user?accessKey=bob", &policy, 501, "NotImplemented"),
        ("PUT add-user?accessKey=a%2Fb", &good, 400, "XMinioAdminInvalidArgument"),
        ("PUT add-user?accessKey=", &good, 400, "XMinioAdminInvalidArgument"),
        ("PUT add-user?accessKey=bob", &json!({ "secret": 1 }), 400, "XMinioAdminConfigBadJSON"),
        // Ann's access key differs from her name, and root is not a user in this API.
        ("PUT add-user?accessKey=ann", &good, 409, "UserAlreadyExists"),
        ("PUT add-user?accessKey=root", &good, 409, "EntityAlreadyExists"),
    ] {
        let (actual, response) = fixture.call_encrypted(root, call, body).await;
        assert_eq!((actual, &response["Code"]), (status, &json!(code)), "{call} {body}");
    }
    let plain = fixture.expect_error(root, "PUT add-user?accessKey=bob", &good).await;
    assert_eq!(plain, status_and_code(400, "XMinioAdminConfigBadJSON"), "a body that is not sealed");
    let (_, listing) = fixture.call(root, "GET list-users", &Value::Null).await;
    assert_eq!(listing.as_object().unwrap().keys().collect::<Vec<_>>(), ["ann"]);
}

#[tokio::test]
async fn a_policy_is_created_attached_and_removed() {
    let fixture = new_fixture().await;
    let root = &fixture.root;
    let text = policy_document("Allow", "s3:GetObject");
    assert_eq!(fixture.call(root, "PUT add-canned-policy?name=read", &text).await.0, 200);
    let (_, listing) = fixture.call(root, "GET list-canned-policies", &Value::Null).await;
    assert_eq!(listing["read"], text);
    assert!(listing.get("consoleAdmin").is_some());
    assert_eq!(fixture.call(root, "GET info-canned-policy?name=read", &Value::Null).await.1, text);
    let (_, details) = fixture.call(root, "GET info-canned-policy?name=read&v=2", &Value::Null).await;
    assert_eq!((&details["PolicyName"], &details["Policy"]), (&json!("read"), &text));

    fixture.attach_policy("read", "ann").await;
    let repeated = json!({ "policies": ["read"], "user": "ann" });
    let (status, response) = fixture.call_encrypted(root, "POST idp/builtin/policy/attach", &repeated).await;
    assert_eq!((status, &response["Code"]), (400, &json!("XMinioAdminPolicyChangeAlreadyApplied")));
    let (_, entities) = fixture.call(root, "GET idp/builtin/policy-entities?policy=read", &Value::Null).await;
    assert_eq!(entities["policyMappings"], json!([{ "policy": "read", "users": ["ann"], "groups": [] }]));
    let (_, entities) = fixture.call(root, "GET idp/builtin/policy-entities", &Value::Null).await;
    assert_eq!(entities["userMappings"], json!([{ "user": "ann", "policies": ["read"] }]));
    let remove = "DELETE remove-canned-policy?name=read";
    assert_eq!(fixture.expect_error(root, remove, &Value::Null).await, status_and_code(400, "XMinioIAMPolicyInUse"));

    let set = "PUT set-user-or-group-policy?policyName=readonly,writeonly&userOrGroup=ann&isGroup=false";
    assert_eq!(fixture.call(root, set, &Value::Null).await.0, 200);
    let (_, ann) = fixture.call(root, "GET user-info?accessKey=ann", &Value::Null).await;
    assert_eq!(ann["policyName"], "readonly,writeonly");
    assert_eq!(fixture.call(root, remove, &Value::Null).await.0, 200);
    assert_eq!(fixture.expect_error(root, remove, &Value::Null).await, status_and_code(404, "XMinioAdminNoSuchPolicy"));
    let wrong = fixture.expect_error(root, "PUT add-canned-policy?name=wrong", &json!({})).await;
    assert_eq!(wrong, status_and_code(400, "MalformedPolicyDocument"));
}

#[tokio::test]
async fn a_disabled_group_gives_its_members_nothing() {
    let fixture = new_fixture().await;
    let root = &fixture.root;
    let bob = fixture.add_user("bob").await;
    let members = |members: &[&str], remove: bool| json!({ "group": "staff", "members": members, "isRemove": remove });
    let update = "PUT update-group-members";
    assert_eq!(fixture.call(root, update, &members(&["bob", "ann"], false)).await.0, 200);
    let attach = json!({ "policies": ["consoleAdmin"], "group": "staff" });
    assert_eq!(fixture.call_encrypted(root, "POST idp/builtin/policy/attach", &attach).await.0, 200);
    let (_, group) = fixture.call(root, "GET group?group=staff", &Value::Null).await;
    assert_eq!(
        [&group["members"], &group["policy"], &group["status"]],
        [&json!(["ann", "bob"]), &json!("consoleAdmin"), &json!("enabled")]
    );
    assert_eq!(fixture.call(&bob, "GET groups", &Value::Null).await, (200, json!(["staff"])));

    let status = |status: &str| format!("PUT set-group-status?group=staff&status={status}");
    assert_eq!(fixture.call(root, &status("disabled"), &Value::Null).await.0, 200);
    assert_eq!(fixture.expect_error(&bob, "GET groups", &Value::Null).await, status_and_code(403, "AccessDenied"));
    assert_eq!(fixture.call(root, &status("enabled"), &Value::Null).await.0, 200);
    assert_eq!(fixture.call(&bob, "GET groups", &Value::Null).await.0, 200);

    assert_eq!(
        fixture.expect_error(root, update, &members(&[], true)).await,
        status_and_code(400, "XMinioAdminGroupNotEmpty")
    );
    assert_eq!(
        fixture.expect_error(root, update, &members(&["eve"], false)).await,
        status_and_code(404, "XMinioAdminNoSuchUser")
    );
    assert_eq!(fixture.call(root, update, &members(&["ann", "bob"], true)).await.0, 200);
    assert_eq!(fixture.call(root, update, &members(&[], true)).await.0, 200);
    assert_eq!(
        fixture.expect_error(root, update, &members(&[], true)).await,
        status_and_code(404, "XMinioAdminNoSuchGroup")
    );
}

#[tokio::test]
async fn users_manage_only_their_own_keys() {
    let fixture = new_fixture().await;
    let root = &fixture.root;
    let bob = fixture.add_user("bob").await;
    let add = "PUT add-service-account";
    let request = json!({
        "accessKey": "BOBSKEY", "secretKey": "a chosen secret", "name": "backup", "description": "nightly",
        "policy": policy_document("Allow", "s3:*"), "expiration": "2999-01-01T00:00:00Z",
    });
    let (status, created) = fixture.call_encrypted(&bob, add, &request).await;
    let credentials = json!({
        "accessKey": "BOBSKEY", "secretKey": "a chosen secret", "expiration": "2999-01-01T00:00:00.000Z",
    });
    assert_eq!((status, &created["credentials"]), (200, &credentials));
    let info = "GET info-service-account?accessKey=BOBSKEY";
    let (_, details) = fixture.call(&bob, info, &Value::Null).await;
    assert_eq!([&details["parentUser"], &details["name"], &details["description"]], ["bob", "backup", "nightly"]);
    assert_eq!((&details["impliedPolicy"], &details["accountStatus"]), (&json!(false), &json!("on")));

    // A restricted key cannot create keys, and a user cannot create keys for others.
    let narrowed = key_pair("BOBSKEY", "a chosen secret");
    assert_eq!(fixture.call_encrypted(&narrowed, add, &json!({})).await.0, 403);
    for target in ["ann", "root", "RK", "nobody"] {
        let (status, response) = fixture.call_encrypted(&bob, add, &json!({ "targetUser": target })).await;
        assert_eq!((status, &response["Code"]), (403, &json!("AccessDenied")), "{target}");
    }
    let missing = status_and_code(404, "XMinioInvalidIAMCredentials");
    assert_eq!(fixture.expect_error(&fixture.ann, info, &Value::Null).await, missing);
    let all = "GET list-access-keys-bulk?listType=all&all=true";
    let (status, response) = fixture.call(&bob, all, &Value::Null).await;
    assert_eq!((status, &response["Message"]), (403, &json!("Access Denied.")));
    let (_, own) = fixture.call(&bob, "GET list-access-keys-bulk?listType=all", &Value::Null).await;
    assert_eq!(own["bob"]["serviceAccounts"][0]["accessKey"], "BOBSKEY");

    let update = "POST update-service-account?accessKey=BOBSKEY";
    let change = json!({ "newSecretKey": "yet another secret", "newPolicy": {}, "newDescription": "weekly" });
    assert_eq!(fixture.call_encrypted(&bob, update, &change).await.0, 204);
    let widened = key_pair("BOBSKEY", "yet another secret");
    assert_eq!(fixture.call(&widened, info, &Value::Null).await.1["description"], "weekly");
    assert_eq!(fixture.call_encrypted(root, update, &json!({ "newStatus": "off" })).await.0, 204);
    assert_eq!(fixture.expect_error(&widened, info, &Value::Null).await, status_and_code(403, "InvalidAccessKeyId"));
    let remove = "DELETE delete-service-account?accessKey=BOBSKEY";
    assert_eq!(fixture.expect_error(&fixture.ann, remove, &Value::Null).await, missing);
    assert_eq!(fixture.call(&bob, remove, &Value::Null).await.0, 204);
    assert_eq!(fixture.expect_error(&bob, info, &Value::Null).await, missing);
}

#[tokio::test]
async fn an_administrator_is_not_root() {
    let fixture = new_fixture().await;
    let bob = fixture.add_user("bob").await;
    fixture.attach_policy("consoleAdmin", "bob").await;
    let root = &fixture.root;
    let add = "PUT add-service-account";
    assert_eq!(fixture.call_encrypted(root, add, &json!({ "accessKey": "ROOTSKEY" })).await.0, 200);
    assert_eq!(fixture.call_encrypted(&bob, add, &json!({ "targetUser": "ann", "accessKey": "ANNSKEY" })).await.0, 200);
    for target in ["root", "RK"] {
        let (status, response) = fixture.call_encrypted(&bob, add, &json!({ "targetUser": target })).await;
        assert_eq!((status, &response["Code"]), (404, &json!("XMinioAdminNoSuchUser")), "{target}");
    }
    let update = "POST update-service-account?accessKey=ROOTSKEY";
    assert_eq!(fixture.call_encrypted(&bob, update, &json!({ "newSecretKey": "known to bob" })).await.0, 404);
    for call in [
        "GET info-service-account?accessKey=ROOTSKEY",
        "DELETE delete-service-account?accessKey=ROOTSKEY",
        "PUT set-user-status?accessKey=root&status=disabled",
        "DELETE remove-user?accessKey=root",
    ] {
        assert_eq!(fixture.call(&bob, call, &Value::Null).await.0, 404, "{call}");
    }
    let all = "GET list-access-keys-bulk?listType=all&all=true";
    let (_, listing) = fixture.call(&bob, all, &Value::Null).await;
    assert_eq!(listing.as_object().unwrap().keys().collect::<Vec<_>>(), ["ann", "bob"]);
    let (_, listing) = fixture.call(root, all, &Value::Null).await;
    assert_eq!(listing["root"]["serviceAccounts"][0]["accessKey"], "ROOTSKEY");
}

#[tokio::test]
async fn calls_need_an_allow_and_no_deny() {
    let fixture = new_fixture().await;
    let bob = fixture.add_user("bob").await;
    let root = &fixture.root;
    let own = "GET list-service-accounts";
    let denied = status_and_code(403, "AccessDenied");
    assert_eq!(fixture.expect_error(&bob, "GET list-users", &Value::Null).await, denied);
    assert_eq!(fixture.expect_error(&bob, "GET info", &Value::Null).await, denied);
    assert_eq!(fixture.call(&bob, own, &Value::Null).await, (200, json!({ "accounts": [] })));
    // Full access to buckets grants no admin actions.
    fixture.attach_policy("readwrite", "bob").await;
    assert_eq!(fixture.expect_error(&bob, "GET list-users", &Value::Null).await, denied);
    fixture.attach_policy("consoleAdmin", "bob").await;
    assert_eq!(fixture.call(&bob, "GET list-users", &Value::Null).await.0, 200);
    fixture.call(root, "PUT add-canned-policy?name=never", &policy_document("Deny", "admin:List*")).await;
    fixture.attach_policy("never", "bob").await;
    assert_eq!(fixture.expect_error(&bob, "GET list-users", &Value::Null).await, denied);
    assert_eq!(fixture.expect_error(&bob, own, &Value::Null).await, denied);
}

#[tokio::test]
async fn a_request_signed_for_a_region_addresses_a_bucket_named_minio() {
    let fixture = new_fixture().await;
    let root = &fixture.root;
    let hash = payload_hash(b"");
    let (status, response) = fixture.call_signed_with(root, "us-east-1", &hash, "GET groups", Vec::new()).await;
    assert!(status == 404 && response.starts_with(b"<?xml"), "{status} {response:?}");
    assert_eq!(fixture.call_signed_with(root, "", &hash, "GET groups", Vec::new()).await.0, 200);
    let (status, response) = fixture.call_signed_with(root, "", UNSIGNED_PAYLOAD, "GET groups", Vec::new()).await;
    assert_eq!(status, 400, "{response:?}");
    let (status, _) = fixture.call_signed_with(&key_pair("RK", "wrong"), "", &hash, "GET groups", Vec::new()).await;
    assert_eq!(status, 403);
}

#[tokio::test]
async fn unsupported_calls_return_not_implemented() {
    let fixture = new_fixture().await;
    for call in ["POST service?action=restart", "GET groups/more", "PUT groups", "GET list-users?bucket=b", "GET ../v1"]
    {
        assert_eq!(
            fixture.expect_error(&fixture.root, call, &Value::Null).await,
            status_and_code(501, "NotImplemented"),
            "{call}"
        );
    }
}

#[tokio::test]
async fn health_checks_are_served_at_minios_paths() {
    let fixture = new_fixture().await;
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("localhost:9000"));
    for path in ["live", "ready", "cluster", "cluster/read"] {
        let actual = fixture.send(headers.clone(), "GET", &format!("/minio/health/{path}"), Vec::new()).await;
        assert_eq!(actual.0, 200, "{path}");
    }
    for uri in ["/minio/health/live?maintenance=true", "/minio/health/other", "/minio/admin/v3/info"] {
        assert!(matches!(fixture.send(headers.clone(), "GET", uri, Vec::new()).await.0, 403 | 404), "{uri}");
    }
    assert_ne!(fixture.send(headers, "PUT", "/minio/health/live", Vec::new()).await.0, 200);
}
