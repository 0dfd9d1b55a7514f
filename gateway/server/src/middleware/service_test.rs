use std::sync::atomic::{AtomicBool, Ordering};

use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::auth::sign::{
    RequestToSign, SigningCredentials, build_signature_headers, payload_hash, presigned_query,
};
use cairn_gateway_protocol::xml;
use cairn_gateway_testing::FakeCluster;
use cairn_storage_api::meta::record::DirectoryState;
use cairn_storage_base::types::now_ms;
use http::{HeaderValue, Method, StatusCode};
use http_body_util::{BodyExt, Full};

use super::*;
use crate::options::ServerLimits;

pub(super) struct ServiceFixture {
    pub(super) fake: FakeCluster,
    pub(super) service: GatewayService,
    ready: Arc<AtomicBool>,
}

/// Creates the users `root`, `anna` and `ben`, and anna's bucket `annas`.
fn setup() -> ServiceFixture {
    setup_in_region("us-east-1")
}

fn setup_in_region(region: &str) -> ServiceFixture {
    setup_with(GatewaySettings { region: region.to_owned(), any_region: false, ..GatewaySettings::default() })
}

pub(super) fn setup_with(settings: GatewaySettings) -> ServiceFixture {
    let settings = GatewaySettings { keyring: cairn_gateway_testing::test_gateway_settings().keyring, ..settings };
    let fake = FakeCluster::default();
    fake.add_user("root", true);
    let anna = fake.add_user("anna", false);
    fake.add_user("ben", false);
    fake.add_bucket("annas", anna.id);
    let ready = Arc::new(AtomicBool::new(true));
    let is_ready = ready.clone();
    let hooks = ServerHooks {
        ready: Arc::new(move || {
            let ready = is_ready.load(Ordering::Relaxed);
            Box::pin(async move { ready })
        }),
        metrics: None,
        limits: ServerLimits::default(),
        tls: None,
    };
    ServiceFixture { service: GatewayService::new(fake.gateway_with_settings(settings), hooks), fake, ready }
}

pub(super) struct TestResponse {
    pub(super) status: StatusCode,
    pub(super) headers: http::HeaderMap,
    pub(super) body: String,
    body_state: BodyState,
}

impl ServiceFixture {
    pub(super) async fn send(&self, request: http::Request<Full<Bytes>>) -> TestResponse {
        let handled = self.service.handle(request).await;
        let (head, body) = handled.response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let body = String::from_utf8(body.to_vec()).unwrap();
        TestResponse { status: head.status, headers: head.headers, body, body_state: handled.left }
    }

    /// Sends a request signed by `user`, or an anonymous one if `user` is empty.
    pub(super) async fn signed_request(&self, user: &str, method: &str, uri: &str, body: &str) -> TestResponse {
        self.signed_request_with(user, method, uri, body, &[]).await
    }

    pub(super) async fn signed_request_with(
        &self,
        user: &str,
        method: &str,
        uri: &str,
        body: &str,
        more: &[(&'static str, &str)],
    ) -> TestResponse {
        let region = self.service.state.gateway.settings().region.clone();
        self.signed_request_in(&region, user, method, uri, body, more).await
    }

    /// Sends a request signed for `region`.
    async fn signed_request_in(
        &self,
        region: &str,
        user: &str,
        method: &str,
        uri: &str,
        body: &str,
        more: &[(&'static str, &str)],
    ) -> TestResponse {
        let method: Method = method.parse().unwrap();
        let mut headers = http::HeaderMap::new();
        headers.insert("host", HeaderValue::from_static("localhost:9000"));
        for (name, value) in more {
            headers.insert(*name, HeaderValue::from_str(value).unwrap());
        }
        if !user.is_empty() {
            let (raw_path, raw_query) = uri.split_once('?').unwrap_or((uri, ""));
            let access_key = format!("KEY{user}");
            let secret_key = format!("secret of {user}");
            let credentials = SigningCredentials { access_key: &access_key, secret_key: &secret_key };
            let unsigned = RequestToSign { method: &method, raw_path, raw_query, headers: &headers };
            let hash = payload_hash(body.as_bytes());
            headers.extend(
                build_signature_headers(&unsigned, &hash, credentials, &SignatureRules::for_s3(region), now_ms())
                    .unwrap(),
            );
        }
        let mut request = http::Request::new(Full::new(Bytes::copy_from_slice(body.as_bytes())));
        *request.method_mut() = method;
        *request.uri_mut() = uri.parse().unwrap();
        *request.headers_mut() = headers;
        self.send(request).await
    }
}

#[tokio::test]
async fn every_response_has_a_request_id_and_identifies_the_server() {
    let setup = setup();
    for (user, uri) in [("", "/"), ("anna", "/"), ("", "/_cairn/health/live"), ("anna", "/annas")] {
        let response = setup.signed_request(user, "GET", uri, "").await;
        let id = response.headers.get("x-amz-request-id").unwrap().to_str().unwrap().to_owned();
        assert_eq!(id.len(), 16, "{uri}");
        assert!(id.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase()), "{id}");
        assert!(response.headers.contains_key("x-amz-id-2"));
        assert_eq!(response.headers.get("server").unwrap(), "Cairn");
        if response.status.is_client_error() {
            assert!(response.body.contains(&format!("<RequestId>{id}</RequestId>")), "{}", response.body);
        }
    }
}

#[tokio::test]
async fn only_health_checks_are_served_without_a_signature() {
    let setup = setup();
    for (method, uri) in [
        ("GET", "/"),
        ("GET", "/annas"),
        ("HEAD", "/annas"),
        ("PUT", "/new"),
        ("DELETE", "/annas"),
        ("GET", "/annas/key"),
        ("PUT", "/annas/key"),
        ("POST", "/annas?delete"),
        ("GET", "/_cairn/admin/v1/users"),
        ("POST", "/_cairn/admin/v1/users"),
        ("GET", "/_cairn/whatever"),
        ("GET", "/_cairn"),
        ("POST", "/_cairn/health/live"),
    ] {
        let response = setup.signed_request("", method, uri, "").await;
        assert_eq!(response.status, StatusCode::FORBIDDEN, "{method} {uri} {}", response.body);
    }
    // Metrics are denied to localhost too, because a proxy may run there.
    let mut request = http::Request::new(Full::new(Bytes::new()));
    *request.uri_mut() = "/_cairn/metrics".parse().unwrap();
    request.headers_mut().insert("host", HeaderValue::from_static("localhost:9000"));
    request.extensions_mut().insert(RemotePeer { address: [127, 0, 0, 1].into(), secure: false });
    assert_eq!(setup.send(request).await.status, StatusCode::FORBIDDEN);
    assert_eq!(setup.signed_request("", "GET", "/_cairn/health/live", "").await.status, StatusCode::OK);
    assert_eq!(setup.signed_request("", "GET", "/_cairn/health/ready", "").await.status, StatusCode::OK);
    // Readiness is cached for a second, so use a new service.
    let setup = self::setup();
    setup.ready.store(false, Ordering::Relaxed);
    assert_eq!(
        setup.signed_request("", "GET", "/_cairn/health/ready", "").await.status,
        StatusCode::SERVICE_UNAVAILABLE
    );
}

#[tokio::test]
async fn cairn_endpoints_do_not_shadow_keys_of_a_virtual_hosted_bucket() {
    let setup = setup();
    let host = [("host", "annas.localhost:9000")];
    let response = setup.signed_request_with("", "GET", "/_cairn/health/live", "", &host).await;
    assert_eq!(response.status, StatusCode::FORBIDDEN);
    assert!(response.body.contains("<Resource>/annas/_cairn/health/live</Resource>"), "{}", response.body);
    assert_eq!(setup.signed_request_with("anna", "HEAD", "/", "", &host).await.status, StatusCode::OK);
}

#[tokio::test]
async fn an_unknown_key_and_a_wrong_secret_get_different_errors() {
    let setup = setup();
    setup.fake.0.lock().users[1].secret_key = "another".to_owned();
    assert!(setup.signed_request("nobody", "GET", "/", "").await.body.contains("<Code>InvalidAccessKeyId</Code>"));
    assert!(setup.signed_request("anna", "GET", "/", "").await.body.contains("<Code>SignatureDoesNotMatch</Code>"));
}

#[tokio::test]
async fn an_error_response_to_head_has_no_body() {
    let setup = setup();
    let response = setup.signed_request("anna", "HEAD", "/nothere", "").await;
    assert_eq!((response.status, response.body.as_str()), (StatusCode::NOT_FOUND, ""));
}

#[tokio::test]
async fn errors_name_code_resource_and_bucket() {
    let setup = setup();
    let response = setup.signed_request("anna", "GET", "/nothere?location", "").await;
    assert_eq!(response.headers.get("content-type").unwrap(), "application/xml");
    for part in ["<Code>NoSuchBucket</Code>", "<BucketName>nothere</BucketName>", "<Resource>/nothere</Resource>"] {
        assert!(response.body.contains(part), "{}", response.body);
    }
}

#[tokio::test]
async fn unimplemented_features_are_reported_only_after_authentication() {
    let setup = setup();
    assert_eq!(setup.signed_request("", "GET", "/annas?session", "").await.status, StatusCode::FORBIDDEN);
    assert_eq!(setup.signed_request("anna", "GET", "/annas?session", "").await.status, StatusCode::NOT_IMPLEMENTED);
    let unsupported = [("x-amz-mfa", "x")];
    assert_eq!(
        setup.signed_request_with("anna", "PUT", "/new", "", &unsupported).await.status,
        StatusCode::NOT_IMPLEMENTED
    );
    assert_eq!(setup.signed_request("anna", "GET", "/new?location", "").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn the_admin_api_rejects_presigned_urls() {
    let setup = setup();
    let users = "/_cairn/admin/v1/users";
    assert_eq!(setup.signed_request("root", "GET", users, "").await.status, StatusCode::OK);
    for (path, expected) in [(users, StatusCode::FORBIDDEN), ("/annas", StatusCode::OK)] {
        let mut headers = http::HeaderMap::new();
        headers.insert("host", HeaderValue::from_static("localhost:9000"));
        let unsigned = RequestToSign { method: &Method::GET, raw_path: path, raw_query: "", headers: &headers };
        let credentials = SigningCredentials { access_key: "KEYroot", secret_key: "secret of root" };
        let query = presigned_query(&unsigned, credentials, &SignatureRules::for_s3("us-east-1"), now_ms(), 60);
        let mut request = http::Request::new(Full::new(Bytes::new()));
        *request.uri_mut() = format!("{path}?{query}").parse().unwrap();
        *request.headers_mut() = headers;
        let response = setup.send(request).await;
        assert_eq!(response.status, expected, "{}", response.body);
    }
}

#[tokio::test]
async fn a_bucket_exists_from_its_creation_to_its_deletion() {
    let setup = setup();
    assert_eq!(setup.signed_request("ben", "HEAD", "/bens", "").await.status, StatusCode::NOT_FOUND);
    let created = setup.signed_request("ben", "PUT", "/bens", "").await;
    assert_eq!((created.status, created.headers.get("location").unwrap().as_bytes()), (StatusCode::OK, &b"/bens"[..]));
    let head = setup.signed_request("ben", "HEAD", "/bens", "").await;
    assert_eq!(head.headers.get("x-amz-bucket-region").unwrap(), "us-east-1");
    assert!(setup.signed_request("ben", "GET", "/", "").await.body.contains("<Name>bens</Name>"));
    assert!(!setup.signed_request("anna", "GET", "/", "").await.body.contains("<Name>bens</Name>"));
    let acl = setup.signed_request("ben", "GET", "/bens?acl", "").await.body;
    assert!(acl.contains("<Permission>FULL_CONTROL</Permission>") && acl.contains("ben's name"));
    let versioning = setup.signed_request("ben", "GET", "/bens?versioning", "").await.body;
    assert!(versioning.ends_with(
        "<VersioningConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"></VersioningConfiguration>"
    ));
    assert!(setup.signed_request("ben", "GET", "/bens?list-type=2", "").await.body.contains("<KeyCount>0</KeyCount>"));
    assert!(
        setup
            .signed_request("ben", "GET", "/bens?max-keys=0", "")
            .await
            .body
            .contains("<IsTruncated>false</IsTruncated>")
    );
    assert_eq!(setup.signed_request("ben", "DELETE", "/bens", "").await.status, StatusCode::NO_CONTENT);
    assert_eq!(setup.signed_request("ben", "DELETE", "/bens", "").await.status, StatusCode::NOT_FOUND);
    assert_eq!(setup.signed_request("ben", "HEAD", "/bens", "").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn an_existing_bucket_name_cannot_be_created_again() {
    let us = setup();
    assert_eq!(us.signed_request("anna", "PUT", "/annas", "").await.status, StatusCode::OK);
    assert!(us.signed_request("ben", "PUT", "/annas", "").await.body.contains("<Code>BucketAlreadyExists</Code>"));
    let eu = setup_in_region("eu-west-1");
    assert!(eu.signed_request("anna", "PUT", "/annas", "").await.body.contains("<Code>BucketAlreadyOwnedByYou</Code>"));
    assert!(us.signed_request("anna", "PUT", "/Bad_Name", "").await.body.contains("<Code>InvalidBucketName</Code>"));
}

#[tokio::test]
async fn any_region_is_accepted_unless_one_is_configured() {
    let fake = FakeCluster::default();
    fake.add_user("anna", false);
    let hooks = ServerHooks::default();
    let setup = ServiceFixture { service: GatewayService::new(fake.gateway(), hooks), fake, ready: Arc::default() };
    let body =
        "<CreateBucketConfiguration><LocationConstraint>eu-west-1</LocationConstraint></CreateBucketConfiguration>";
    for (number, region) in ["auto", "garage", "eu-west-1"].into_iter().enumerate() {
        let bucket = format!("/bucket{number}");
        assert_eq!(
            setup.signed_request_in(region, "anna", "PUT", &bucket, body, &[]).await.status,
            StatusCode::OK,
            "{region}"
        );
        let response = setup.signed_request_in(region, "anna", "GET", &format!("{bucket}?location"), "", &[]).await;
        assert!(response.body.contains("<LocationConstraint") && !response.body.contains(region), "{}", response.body);
        let head = setup.signed_request_in(region, "anna", "HEAD", &bucket, "", &[]).await;
        assert_eq!(head.headers.get("x-amz-bucket-region").unwrap(), "us-east-1");
    }
    let chosen = setup_in_region("eu-central-1");
    let response = chosen.signed_request_in("eu-west-1", "anna", "GET", "/annas", "", &[]).await;
    assert!(response.body.contains("<Code>AuthorizationHeaderMalformed</Code>"), "{}", response.body);
    assert!(response.body.contains("<Region>eu-central-1</Region>"), "{}", response.body);
}

#[tokio::test]
async fn the_owner_can_resume_an_interrupted_bucket_creation() {
    let setup = setup();
    let id = setup.fake.0.lock().directory["annas"].id;
    {
        let mut state = setup.fake.0.lock();
        state.directory.get_mut("annas").unwrap().state = DirectoryState::Creating;
        state.buckets.remove(&id);
    }
    assert!(setup.signed_request("ben", "PUT", "/annas", "").await.body.contains("<Code>BucketAlreadyExists</Code>"));
    assert_eq!(setup.signed_request("anna", "PUT", "/annas", "").await.status, StatusCode::OK);
    let state = setup.fake.0.lock();
    assert_eq!((state.directory["annas"].id, state.directory["annas"].state), (id, DirectoryState::Active));
    assert!(state.buckets.contains_key(&id));
}

#[tokio::test]
async fn an_interrupted_bucket_deletion_does_not_keep_the_name() {
    let setup = setup();
    let id = setup.fake.0.lock().directory["annas"].id;
    setup.fake.0.lock().buckets.remove(&id);
    assert_eq!(setup.signed_request("ben", "PUT", "/annas", "").await.status, StatusCode::OK);
    assert_ne!(setup.fake.0.lock().directory["annas"].id, id);
    assert_eq!(setup.signed_request("ben", "HEAD", "/annas", "").await.status, StatusCode::OK);
    assert_eq!(setup.signed_request("anna", "HEAD", "/annas", "").await.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn an_interrupted_bucket_deletion_is_finished_by_the_next_one() {
    for user in ["anna", "root"] {
        let setup = setup();
        let id = setup.fake.0.lock().directory["annas"].id;
        setup.fake.0.lock().buckets.remove(&id);
        assert_eq!(setup.signed_request(user, "HEAD", "/annas", "").await.status, StatusCode::NOT_FOUND);
        assert_eq!(setup.signed_request("ben", "DELETE", "/annas", "").await.status, StatusCode::FORBIDDEN);
        assert_eq!(setup.signed_request(user, "DELETE", "/annas", "").await.status, StatusCode::NO_CONTENT);
        assert!(setup.fake.0.lock().directory.is_empty());
        assert_eq!(setup.signed_request(user, "DELETE", "/annas", "").await.status, StatusCode::NOT_FOUND);
    }
}

#[tokio::test]
async fn a_bucket_that_holds_objects_is_not_deleted() {
    let setup = setup();
    let id = setup.fake.0.lock().directory["annas"].id;
    setup.fake.0.lock().non_empty_buckets.push(id);
    assert!(setup.signed_request("anna", "DELETE", "/annas", "").await.body.contains("<Code>BucketNotEmpty</Code>"));
}

#[tokio::test]
async fn an_expected_owner_has_to_be_the_owner() {
    let setup = setup();
    let anna = setup.fake.0.lock().users[1].id.to_string();
    let right = [("x-amz-expected-bucket-owner", anna.as_str())];
    assert_eq!(setup.signed_request_with("anna", "HEAD", "/annas", "", &right).await.status, StatusCode::OK);
    let wrong = [("x-amz-expected-bucket-owner", "123456789012")];
    assert_eq!(setup.signed_request_with("anna", "HEAD", "/annas", "", &wrong).await.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn an_expected_owner_of_the_source_has_to_be_the_owner() {
    let setup = setup();
    let [anna_id, ben_id] = [1, 2].map(|number| setup.fake.0.lock().users[number].id);
    let anna = anna_id.to_string();
    let ben = ben_id.to_string();
    let nobody = String::new();
    for uri in ["/annas/copy", "/annas/copy?partNumber=1&uploadId=00000000000000000000000000000001"] {
        setup.fake.add_bucket("bens", ben_id);
        let copy = |source, owner| [("x-amz-copy-source", source), ("x-amz-source-expected-bucket-owner", owner)];
        for (source, owner) in [("bens/k", &anna), ("annas/k", &ben), ("annas/k", &nobody)] {
            let response = setup.signed_request_with("root", "PUT", uri, "", &copy(source, owner)).await;
            assert!(response.body.contains("<Code>AccessDenied</Code>"), "{source} {}", response.body);
        }
        // The fake cluster fails object queries, so this error shows that the owner check passed.
        let response = setup.signed_request_with("root", "PUT", uri, "", &copy("bens/k", &ben)).await;
        assert!(response.body.contains("<Code>InternalError</Code>"), "{}", response.body);
        // Another user recreates the bucket without this gateway noticing.
        setup.fake.add_bucket("bens", anna_id);
        let response = setup.signed_request_with("root", "PUT", uri, "", &copy("bens/k", &ben)).await;
        assert!(response.body.contains("<Code>AccessDenied</Code>"), "{}", response.body);
    }
    let owner_header_only = [("x-amz-source-expected-bucket-owner", ben.as_str())];
    assert_eq!(
        setup.signed_request_with("root", "PUT", "/annas/k", "", &owner_header_only).await.status,
        StatusCode::BAD_REQUEST
    );
}

#[tokio::test]
async fn a_request_document_is_not_read_before_authorization() {
    let setup = setup();
    let upload = "/annas/k?uploadId=00000000000000000000000000000001";
    for (user, uri) in [("ben", "/annas?delete"), ("ben", upload), ("anna", "/nothere?delete"), ("anna", upload)] {
        let expects = [("expect", "100-continue")];
        let response = setup.signed_request_with(user, "POST", uri, "<Delete></Delete>", &expects).await;
        assert!(!response.status.is_success(), "{user} {uri}");
        assert_eq!(response.body_state, BodyState::NotBegun, "{user} {uri} {}", response.body);
    }
}

#[tokio::test]
async fn a_body_that_is_not_what_was_signed_changes_nothing() {
    let setup = setup();
    let digest = [("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==")];
    let body = "<CreateBucketConfiguration></CreateBucketConfiguration>";
    let response = setup.signed_request_with("ben", "PUT", "/bens", body, &digest).await;
    assert!(response.body.contains("<Code>BadDigest</Code>"), "{}", response.body);
    let long = " ".repeat(100 << 10);
    let response = setup.signed_request("ben", "PUT", "/bens", &long).await;
    assert!(response.body.contains("<Code>MaxMessageLengthExceeded</Code>"), "{}", response.body);
    assert_eq!(response.body_state, BodyState::Finished, "the rest of the body must be drained");
    assert_eq!(setup.signed_request("ben", "HEAD", "/bens", "").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn deleting_a_malformed_version_id_is_rejected() {
    let setup = setup();
    // The fake cluster would reject any object command.
    assert_eq!(
        setup.signed_request("anna", "DELETE", "/annas/k?versionId=abc", "").await.status,
        StatusCode::BAD_REQUEST
    );
    assert_eq!(setup.signed_request("anna", "DELETE", "/annas/k?versionId=", "").await.status, StatusCode::BAD_REQUEST);
    assert_eq!(
        setup.signed_request("anna", "DELETE", "/nothere/k?versionId=abc", "").await.status,
        StatusCode::NOT_FOUND
    );
    assert!(!setup.signed_request("anna", "DELETE", "/annas/k?versionId=null", "").await.status.is_success());
}

#[tokio::test]
async fn the_admin_api_requires_root() {
    let setup = setup();
    let users = "/_cairn/admin/v1/users";
    let denied = setup.signed_request("anna", "GET", users, "").await;
    assert_eq!(denied.status, StatusCode::FORBIDDEN);
    assert!(denied.body.starts_with("{\"code\":\"AccessDenied\""), "{}", denied.body);

    let added = setup.signed_request("root", "POST", users, "{\"name\":\"cleo\"}").await;
    assert_eq!(added.status, StatusCode::OK);
    let added: serde_json::Value = serde_json::from_str(&added.body).unwrap();
    assert_eq!((added["name"].as_str(), added["user_id"].as_str().unwrap().len()), (Some("cleo"), 32));
    assert_eq!(setup.signed_request("root", "POST", users, "{\"name\":\"cleo\"}").await.status, StatusCode::CONFLICT);
    assert_eq!(setup.signed_request("root", "POST", users, "nonsense").await.status, StatusCode::BAD_REQUEST);

    let listing = setup.signed_request("root", "GET", users, "").await.body;
    assert!(listing.contains("\"cleo\"") && !listing.contains(added["secret_key"].as_str().unwrap()));
    assert_eq!(
        setup.signed_request("root", "DELETE", &format!("{users}/cleo"), "").await.status,
        StatusCode::NO_CONTENT
    );
    assert_eq!(
        setup.signed_request("root", "DELETE", &format!("{users}/cleo"), "").await.status,
        StatusCode::NOT_FOUND
    );
    assert_eq!(setup.signed_request("root", "GET", "/_cairn/other", "").await.status, StatusCode::METHOD_NOT_ALLOWED);
}

#[tokio::test]
async fn a_panic_is_an_internal_error_of_its_request_alone() {
    let fake = FakeCluster::default();
    let hooks = ServerHooks {
        ready: Arc::new(|| panic!("on purpose")),
        metrics: None,
        limits: ServerLimits::default(),
        tls: None,
    };
    let setup = ServiceFixture { service: GatewayService::new(fake.gateway(), hooks), fake, ready: Arc::default() };
    assert_eq!(
        setup.signed_request("", "GET", "/_cairn/health/ready", "").await.status,
        StatusCode::INTERNAL_SERVER_ERROR
    );
    assert_eq!(setup.signed_request("", "GET", "/_cairn/health/live", "").await.status, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn slow_copies_and_completions_respond_early_and_fail_in_the_body() {
    let setup = setup();
    let copy: &[(&'static str, &str)] = &[("x-amz-copy-source", "annas/k")];
    let complete =
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>e</ETag></Part></CompleteMultipartUpload>";
    let upload = "uploadId=00000000000000000000000000000001";
    for (method, uri, headers, body) in [
        ("PUT", "/annas/copy".to_owned(), copy, ""),
        ("PUT", format!("/annas/copy?partNumber=1&{upload}"), copy, ""),
        ("POST", format!("/annas/copy?{upload}"), &[], complete),
    ] {
        // The fake cluster fails object queries after this delay.
        setup.fake.0.lock().query_latency = std::time::Duration::from_secs(1);
        let response = setup.signed_request_with("anna", method, &uri, body, headers).await;
        assert_eq!(response.status, StatusCode::INTERNAL_SERVER_ERROR, "{uri}");
        setup.fake.0.lock().query_latency = std::time::Duration::from_secs(20);
        let response = setup.signed_request_with("anna", method, &uri, body, headers).await;
        assert_eq!(response.status, StatusCode::OK, "{uri}");
        assert_eq!(response.headers.get("content-type").unwrap(), "application/xml");
        let id = response.headers.get("x-amz-request-id").unwrap().to_str().unwrap();
        let (prolog, rest) = response.body.split_at(xml::XML_PROLOG.len());
        assert_eq!(prolog, xml::XML_PROLOG);
        let document = rest.trim_start_matches(' ');
        assert!(document.len() < rest.len(), "{uri} {}", response.body);
        assert!(document.starts_with("<Error><Code>InternalError</Code>"), "{uri} {}", response.body);
        assert!(rest.contains(&format!("<RequestId>{id}</RequestId>")), "{}", response.body);
        if method == "PUT" {
            assert_eq!(response.body_state, BodyState::Finished, "the connection must stay reusable");
        }
    }
}
