use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_protocol::auth::Rules;
use cairn_gateway_protocol::auth::sign::{Credentials, UNSIGNED_PAYLOAD, Unsigned, payload_hash, sign_headers};
use cairn_gateway_protocol::sealed;
use cairn_gateway_server::middleware::Service;
use cairn_gateway_server::options::Hooks;
use cairn_gateway_testing::Cluster;
use http::{HeaderMap, HeaderValue};
use http_body_util::BodyExt;
use serde_json::{Value, json};

type Keys = (String, String);

/// A test cluster with the user `ann` and root.
struct World {
    service: Service,
    ann: Keys,
    root: Keys,
    _cluster: Cluster,
}

fn keys(access_key: &str, secret_key: &str) -> Keys {
    (access_key.to_owned(), secret_key.to_owned())
}

async fn world() -> World {
    let cluster = Cluster::new().await.with_root().await;
    let service = Service::new(cluster.gateway.clone(), Hooks::default());
    World { service, ann: keys("AK", "SK"), root: keys("RK", "RS"), _cluster: cluster }
}

impl World {
    async fn send(&self, headers: HeaderMap, method: &str, uri: &str, body: Vec<u8>) -> (u16, Bytes) {
        let mut request = http::Request::new(Body::from(body));
        *request.method_mut() = method.parse().unwrap();
        *request.uri_mut() = uri.parse().unwrap();
        *request.headers_mut() = headers;
        let (head, body) = self.service.handle(request).await.response.into_parts();
        (head.status.as_u16(), body.collect().await.unwrap().to_bytes())
    }

    /// Sends a call as MinIO's clients do, with the given region and payload hash.
    async fn call_as(&self, by: &Keys, region: &str, hash: &str, call: &str, body: Vec<u8>) -> (u16, Bytes) {
        let (method, path) = call.split_once(' ').unwrap();
        let uri = format!("/minio/admin/v3/{path}");
        let (raw_path, raw_query) = uri.split_once('?').unwrap_or((&uri, ""));
        let mut headers = HeaderMap::new();
        headers.insert("host", HeaderValue::from_static("localhost:9000"));
        let method_of = method.parse().unwrap();
        let unsigned = Unsigned { method: &method_of, raw_path, raw_query, headers: &headers };
        let credentials = Credentials { access_key: &by.0, secret_key: &by.1 };
        let now = cairn_storage_base::types::now_ms();
        headers.extend(sign_headers(&unsigned, hash, credentials, &Rules::s3(region), now).unwrap());
        self.send(headers, method, &uri, body).await
    }

    /// Sends a call with a plain body, and returns the response, decrypted if necessary.
    async fn call(&self, by: &Keys, call: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        self.raw(by, call, body).await
    }

    /// Like `call`, with an encrypted body.
    async fn sealed(&self, by: &Keys, call: &str, body: &Value) -> (u16, Value) {
        self.raw(by, call, sealed::seal(&by.1, body.to_string().as_bytes()).unwrap()).await
    }

    async fn raw(&self, by: &Keys, call: &str, body: Vec<u8>) -> (u16, Value) {
        let (status, body) = self.call_as(by, "", &payload_hash(&body), call, body).await;
        if body.is_empty() {
            return (status, Value::Null);
        }
        let said = serde_json::from_slice(&body);
        (status, said.unwrap_or_else(|_| serde_json::from_slice(&sealed::open(&by.1, &body).unwrap()).unwrap()))
    }

    /// Returns the status and error code of a rejected call.
    async fn refused(&self, by: &Keys, call: &str, body: &Value) -> (u16, String) {
        let (status, said) = self.call(by, call, body).await;
        (status, said["Code"].as_str().unwrap_or_default().to_owned())
    }

    async fn add_user(&self, name: &str) -> Keys {
        let wanted = json!({ "secretKey": "its secret key", "status": "enabled" });
        let (status, said) = self.sealed(&self.root, &format!("PUT add-user?accessKey={name}"), &wanted).await;
        assert_eq!((status, said), (200, Value::Null));
        keys(name, "its secret key")
    }

    async fn attach(&self, policy: &str, user: &str) {
        let wanted = json!({ "policies": [policy], "user": user });
        let (status, said) = self.sealed(&self.root, "POST idp/builtin/policy/attach", &wanted).await;
        assert_eq!((status, &said["policiesAttached"]), (200, &json!([policy])));
    }
}

fn policy(effect: &str, action: &str) -> Value {
    json!({ "Version": "2012-10-17", "Statement": [{ "Effect": effect, "Action": [action], "Resource": ["*"] }] })
}

fn refusal(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

#[tokio::test]
async fn a_user_is_created_disabled_and_removed() {
    let world = world().await;
    let (root, bob) = (&world.root, world.add_user("bob").await);
    world.attach("readwrite", "bob").await;
    let (_, listed) = world.call(root, "GET list-users", &Value::Null).await;
    assert_eq!((&listed["bob"]["policyName"], &listed["bob"]["status"]), (&json!("readwrite"), &json!("enabled")));
    assert!(listed.get("ann").is_some() && listed.get("root").is_none());
    // Users can see their own details, by name or by access key.
    assert_eq!(world.call(&bob, "GET user-info?accessKey=bob", &Value::Null).await.1, listed["bob"]);
    assert_eq!(world.call(&world.ann, "GET user-info?accessKey=AK", &Value::Null).await.0, 200);

    let again = json!({ "secretKey": "another secret", "status": "enabled" });
    assert_eq!(world.sealed(root, "PUT add-user?accessKey=bob", &again).await.0, 200);
    let info = "GET user-info?accessKey=bob";
    assert_eq!(world.refused(&bob, info, &Value::Null).await, refusal(403, "SignatureDoesNotMatch"));
    let bob = keys("bob", "another secret");
    assert_eq!(world.call(&bob, info, &Value::Null).await.0, 200);
    assert_eq!(world.call(root, "PUT set-user-status?accessKey=bob&status=disabled", &Value::Null).await.0, 200);
    assert_eq!(world.refused(&bob, info, &Value::Null).await, refusal(403, "InvalidAccessKeyId"));
    assert_eq!(world.call(root, "DELETE remove-user?accessKey=bob", &Value::Null).await.0, 200);
    assert_eq!(world.refused(root, info, &Value::Null).await, refusal(404, "XMinioAdminNoSuchUser"));
}

#[tokio::test]
async fn a_user_created_as_disabled_cannot_authenticate() {
    let world = world().await;
    let wanted = json!({ "secretKey": "its secret key", "status": "disabled" });
    assert_eq!(world.sealed(&world.root, "PUT add-user?accessKey=eve", &wanted).await.0, 200);
    let eve = keys("eve", "its secret key");
    let info = "GET user-info?accessKey=eve";
    assert_eq!(world.refused(&eve, info, &Value::Null).await, refusal(403, "InvalidAccessKeyId"));
    world.call(&world.root, "PUT set-user-status?accessKey=eve&status=enabled", &Value::Null).await;
    assert_eq!(world.call(&eve, info, &Value::Null).await.0, 200);
}

#[tokio::test]
async fn bad_users_are_refused_and_change_nothing() {
    let world = world().await;
    let (root, good) = (&world.root, json!({ "secretKey": "its secret key", "status": "enabled" }));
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
        let (seen, said) = world.sealed(root, call, body).await;
        assert_eq!((seen, &said["Code"]), (status, &json!(code)), "{call} {body}");
    }
    let plain = world.refused(root, "PUT add-user?accessKey=bob", &good).await;
    assert_eq!(plain, refusal(400, "XMinioAdminConfigBadJSON"), "a body that is not sealed");
    let (_, listed) = world.call(root, "GET list-users", &Value::Null).await;
    assert_eq!(listed.as_object().unwrap().keys().collect::<Vec<_>>(), ["ann"]);
}

#[tokio::test]
async fn a_policy_is_created_attached_and_removed() {
    let world = world().await;
    let (root, text) = (&world.root, policy("Allow", "s3:GetObject"));
    assert_eq!(world.call(root, "PUT add-canned-policy?name=read", &text).await.0, 200);
    let (_, listed) = world.call(root, "GET list-canned-policies", &Value::Null).await;
    assert_eq!(listed["read"], text);
    assert!(listed.get("consoleAdmin").is_some());
    assert_eq!(world.call(root, "GET info-canned-policy?name=read", &Value::Null).await.1, text);
    let (_, shown) = world.call(root, "GET info-canned-policy?name=read&v=2", &Value::Null).await;
    assert_eq!((&shown["PolicyName"], &shown["Policy"]), (&json!("read"), &text));

    world.attach("read", "ann").await;
    let again = json!({ "policies": ["read"], "user": "ann" });
    let (status, said) = world.sealed(root, "POST idp/builtin/policy/attach", &again).await;
    assert_eq!((status, &said["Code"]), (400, &json!("XMinioAdminPolicyChangeAlreadyApplied")));
    let (_, held) = world.call(root, "GET idp/builtin/policy-entities?policy=read", &Value::Null).await;
    assert_eq!(held["policyMappings"], json!([{ "policy": "read", "users": ["ann"], "groups": [] }]));
    let (_, held) = world.call(root, "GET idp/builtin/policy-entities", &Value::Null).await;
    assert_eq!(held["userMappings"], json!([{ "user": "ann", "policies": ["read"] }]));
    let remove = "DELETE remove-canned-policy?name=read";
    assert_eq!(world.refused(root, remove, &Value::Null).await, refusal(400, "XMinioIAMPolicyInUse"));

    let set = "PUT set-user-or-group-policy?policyName=readonly,writeonly&userOrGroup=ann&isGroup=false";
    assert_eq!(world.call(root, set, &Value::Null).await.0, 200);
    let (_, ann) = world.call(root, "GET user-info?accessKey=ann", &Value::Null).await;
    assert_eq!(ann["policyName"], "readonly,writeonly");
    assert_eq!(world.call(root, remove, &Value::Null).await.0, 200);
    assert_eq!(world.refused(root, remove, &Value::Null).await, refusal(404, "XMinioAdminNoSuchPolicy"));
    let wrong = world.refused(root, "PUT add-canned-policy?name=wrong", &json!({})).await;
    assert_eq!(wrong, refusal(400, "MalformedPolicyDocument"));
}

#[tokio::test]
async fn a_disabled_group_gives_its_members_nothing() {
    let world = world().await;
    let (root, bob) = (&world.root, world.add_user("bob").await);
    let members = |members: &[&str], remove: bool| json!({ "group": "staff", "members": members, "isRemove": remove });
    let update = "PUT update-group-members";
    assert_eq!(world.call(root, update, &members(&["bob", "ann"], false)).await.0, 200);
    let attach = json!({ "policies": ["consoleAdmin"], "group": "staff" });
    assert_eq!(world.sealed(root, "POST idp/builtin/policy/attach", &attach).await.0, 200);
    let (_, group) = world.call(root, "GET group?group=staff", &Value::Null).await;
    assert_eq!(
        [&group["members"], &group["policy"], &group["status"]],
        [&json!(["ann", "bob"]), &json!("consoleAdmin"), &json!("enabled")]
    );
    assert_eq!(world.call(&bob, "GET groups", &Value::Null).await, (200, json!(["staff"])));

    let status = |status: &str| format!("PUT set-group-status?group=staff&status={status}");
    assert_eq!(world.call(root, &status("disabled"), &Value::Null).await.0, 200);
    assert_eq!(world.refused(&bob, "GET groups", &Value::Null).await, refusal(403, "AccessDenied"));
    assert_eq!(world.call(root, &status("enabled"), &Value::Null).await.0, 200);
    assert_eq!(world.call(&bob, "GET groups", &Value::Null).await.0, 200);

    assert_eq!(world.refused(root, update, &members(&[], true)).await, refusal(400, "XMinioAdminGroupNotEmpty"));
    assert_eq!(world.refused(root, update, &members(&["eve"], false)).await, refusal(404, "XMinioAdminNoSuchUser"));
    assert_eq!(world.call(root, update, &members(&["ann", "bob"], true)).await.0, 200);
    assert_eq!(world.call(root, update, &members(&[], true)).await.0, 200);
    assert_eq!(world.refused(root, update, &members(&[], true)).await, refusal(404, "XMinioAdminNoSuchGroup"));
}

#[tokio::test]
async fn users_manage_only_their_own_keys() {
    let world = world().await;
    let (root, bob) = (&world.root, world.add_user("bob").await);
    let add = "PUT add-service-account";
    let wanted = json!({
        "accessKey": "BOBSKEY", "secretKey": "a chosen secret", "name": "backup", "description": "nightly",
        "policy": policy("Allow", "s3:*"), "expiration": "2999-01-01T00:00:00Z",
    });
    let (status, made) = world.sealed(&bob, add, &wanted).await;
    let credentials = json!({
        "accessKey": "BOBSKEY", "secretKey": "a chosen secret", "expiration": "2999-01-01T00:00:00.000Z",
    });
    assert_eq!((status, &made["credentials"]), (200, &credentials));
    let info = "GET info-service-account?accessKey=BOBSKEY";
    let (_, shown) = world.call(&bob, info, &Value::Null).await;
    assert_eq!([&shown["parentUser"], &shown["name"], &shown["description"]], ["bob", "backup", "nightly"]);
    assert_eq!((&shown["impliedPolicy"], &shown["accountStatus"]), (&json!(false), &json!("on")));

    // A restricted key cannot create keys, and a user cannot create keys for others.
    let narrowed = keys("BOBSKEY", "a chosen secret");
    assert_eq!(world.sealed(&narrowed, add, &json!({})).await.0, 403);
    for target in ["ann", "root", "RK", "nobody"] {
        let (status, said) = world.sealed(&bob, add, &json!({ "targetUser": target })).await;
        assert_eq!((status, &said["Code"]), (403, &json!("AccessDenied")), "{target}");
    }
    let missing = refusal(404, "XMinioInvalidIAMCredentials");
    assert_eq!(world.refused(&world.ann, info, &Value::Null).await, missing);
    let all = "GET list-access-keys-bulk?listType=all&all=true";
    let (status, said) = world.call(&bob, all, &Value::Null).await;
    assert_eq!((status, &said["Message"]), (403, &json!("Access Denied.")));
    let (_, own) = world.call(&bob, "GET list-access-keys-bulk?listType=all", &Value::Null).await;
    assert_eq!(own["bob"]["serviceAccounts"][0]["accessKey"], "BOBSKEY");

    let update = "POST update-service-account?accessKey=BOBSKEY";
    let change = json!({ "newSecretKey": "yet another secret", "newPolicy": {}, "newDescription": "weekly" });
    assert_eq!(world.sealed(&bob, update, &change).await.0, 204);
    let widened = keys("BOBSKEY", "yet another secret");
    assert_eq!(world.call(&widened, info, &Value::Null).await.1["description"], "weekly");
    assert_eq!(world.sealed(root, update, &json!({ "newStatus": "off" })).await.0, 204);
    assert_eq!(world.refused(&widened, info, &Value::Null).await, refusal(403, "InvalidAccessKeyId"));
    let remove = "DELETE delete-service-account?accessKey=BOBSKEY";
    assert_eq!(world.refused(&world.ann, remove, &Value::Null).await, missing);
    assert_eq!(world.call(&bob, remove, &Value::Null).await.0, 204);
    assert_eq!(world.refused(&bob, info, &Value::Null).await, missing);
}

#[tokio::test]
async fn an_administrator_is_not_root() {
    let world = world().await;
    let bob = world.add_user("bob").await;
    world.attach("consoleAdmin", "bob").await;
    let (root, add) = (&world.root, "PUT add-service-account");
    assert_eq!(world.sealed(root, add, &json!({ "accessKey": "ROOTSKEY" })).await.0, 200);
    assert_eq!(world.sealed(&bob, add, &json!({ "targetUser": "ann", "accessKey": "ANNSKEY" })).await.0, 200);
    for target in ["root", "RK"] {
        let (status, said) = world.sealed(&bob, add, &json!({ "targetUser": target })).await;
        assert_eq!((status, &said["Code"]), (404, &json!("XMinioAdminNoSuchUser")), "{target}");
    }
    let update = "POST update-service-account?accessKey=ROOTSKEY";
    assert_eq!(world.sealed(&bob, update, &json!({ "newSecretKey": "known to bob" })).await.0, 404);
    for call in [
        "GET info-service-account?accessKey=ROOTSKEY",
        "DELETE delete-service-account?accessKey=ROOTSKEY",
        "PUT set-user-status?accessKey=root&status=disabled",
        "DELETE remove-user?accessKey=root",
    ] {
        assert_eq!(world.call(&bob, call, &Value::Null).await.0, 404, "{call}");
    }
    let all = "GET list-access-keys-bulk?listType=all&all=true";
    let (_, listed) = world.call(&bob, all, &Value::Null).await;
    assert_eq!(listed.as_object().unwrap().keys().collect::<Vec<_>>(), ["ann", "bob"]);
    let (_, listed) = world.call(root, all, &Value::Null).await;
    assert_eq!(listed["root"]["serviceAccounts"][0]["accessKey"], "ROOTSKEY");
}

#[tokio::test]
async fn calls_need_an_allow_and_no_deny() {
    let world = world().await;
    let bob = world.add_user("bob").await;
    let (root, own) = (&world.root, "GET list-service-accounts");
    let denied = refusal(403, "AccessDenied");
    assert_eq!(world.refused(&bob, "GET list-users", &Value::Null).await, denied);
    assert_eq!(world.refused(&bob, "GET info", &Value::Null).await, denied);
    assert_eq!(world.call(&bob, own, &Value::Null).await, (200, json!({ "accounts": [] })));
    // Full access to buckets grants no admin actions.
    world.attach("readwrite", "bob").await;
    assert_eq!(world.refused(&bob, "GET list-users", &Value::Null).await, denied);
    world.attach("consoleAdmin", "bob").await;
    assert_eq!(world.call(&bob, "GET list-users", &Value::Null).await.0, 200);
    world.call(root, "PUT add-canned-policy?name=never", &policy("Deny", "admin:List*")).await;
    world.attach("never", "bob").await;
    assert_eq!(world.refused(&bob, "GET list-users", &Value::Null).await, denied);
    assert_eq!(world.refused(&bob, own, &Value::Null).await, denied);
}

#[tokio::test]
async fn a_signature_for_a_region_is_for_a_bucket_of_that_name() {
    let world = world().await;
    let (root, hash) = (&world.root, payload_hash(b""));
    let (status, said) = world.call_as(root, "us-east-1", &hash, "GET groups", Vec::new()).await;
    assert!(status == 404 && said.starts_with(b"<?xml"), "{status} {said:?}");
    assert_eq!(world.call_as(root, "", &hash, "GET groups", Vec::new()).await.0, 200);
    let (status, said) = world.call_as(root, "", UNSIGNED_PAYLOAD, "GET groups", Vec::new()).await;
    assert_eq!(status, 400, "{said:?}");
    let (status, _) = world.call_as(&keys("RK", "wrong"), "", &hash, "GET groups", Vec::new()).await;
    assert_eq!(status, 403);
}

#[tokio::test]
async fn unsupported_calls_return_not_implemented() {
    let world = world().await;
    for call in ["POST service?action=restart", "GET groups/more", "PUT groups", "GET list-users?bucket=b", "GET ../v1"]
    {
        assert_eq!(world.refused(&world.root, call, &Value::Null).await, refusal(501, "NotImplemented"), "{call}");
    }
}

#[tokio::test]
async fn health_is_where_minio_has_it() {
    let world = world().await;
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("localhost:9000"));
    for path in ["live", "ready", "cluster", "cluster/read"] {
        let seen = world.send(headers.clone(), "GET", &format!("/minio/health/{path}"), Vec::new()).await;
        assert_eq!(seen.0, 200, "{path}");
    }
    for uri in ["/minio/health/live?maintenance=true", "/minio/health/other", "/minio/admin/v3/info"] {
        assert!(matches!(world.send(headers.clone(), "GET", uri, Vec::new()).await.0, 403 | 404), "{uri}");
    }
    assert_ne!(world.send(headers, "PUT", "/minio/health/live", Vec::new()).await.0, 200);
}
