//! Sends every operation over TCP with every encoding of host and target, and checks that a request touches only the
//! resource that its signature names.

#[path = "shapes_test.rs"]
mod shapes;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::SocketAddr;

use base64::Engine;
use cairn_gateway_data::{DataPath, DataSettings};
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::auth::sign::{
    RequestToSign, SigningCredentials, UNSIGNED_PAYLOAD, build_signature_headers, presigned_query, uri_encode,
};
use cairn_gateway_protocol::operation::Operation;
use cairn_gateway_protocol::operation::ResourceLevel;
use cairn_gateway_protocol::table::OPERATION_TABLE;
use cairn_gateway_testing::{FakeCluster, test_gateway_settings};
use cairn_storage_api::client::{Client, CommandResult, MetaService, ServiceError};
use cairn_storage_api::meta::query::{ByteSelection, LocatedBytes, LocatedObject};
use cairn_storage_api::meta::{Command, CommandEnvelope, Query, QueryResponse, Rejection, RootCommand, record};
use cairn_storage_base::types::{BucketId, GroupId, ManifestId, now_ms};
use cairn_storage_testing::default_or_full;
use futures::future::BoxFuture;
use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderMap, HeaderValue, Method, header};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use self::shapes::{RequestShape, implemented_operations, request_shape};
use super::*;
use crate::server::serve;

/// The whole cross products take over 200,000 connections, so the default suite takes one combination in this many. It is
/// coprime to the length of each loop, so that every value of each loop still occurs.
const SAMPLING_STRIDE: usize = 31;

/// A bucket and a key. The key is empty for the bucket itself.
type Resource = (String, String);

/// A fake cluster that records which resources are accessed.
#[derive(Clone)]
struct RecordingCluster {
    fake: FakeCluster,
    accessed: Arc<Mutex<BTreeSet<Resource>>>,
    /// Set when users are listed or changed.
    administered: Arc<Mutex<bool>>,
}

impl RecordingCluster {
    fn record_access(&self, bucket: BucketId, key: &str) {
        let name = self.fake.0.lock().buckets[&bucket].name.clone();
        self.accessed.lock().insert((name, key.to_owned()));
    }

    fn record_query(&self, query: &Query) {
        match query {
            Query::Object { bucket, key, .. }
            | Query::ObjectParts { bucket, key, .. }
            | Query::Annotations { bucket, key, .. }
            | Query::Upload { bucket, key, .. }
            | Query::Parts { bucket, key, .. } => self.record_access(*bucket, key),
            Query::Bucket { bucket }
            | Query::BucketSettings { bucket }
            | Query::List { bucket, .. }
            | Query::Versions { bucket, .. }
            | Query::Uploads { bucket, .. } => {
                self.record_access(*bucket, "");
            }
            Query::Directory { name } => drop(self.accessed.lock().insert((name.clone(), String::new()))),
            Query::DirectoryList { .. } => drop(self.accessed.lock().insert(Resource::default())),
            Query::Users => *self.administered.lock() = true,
            Query::UserTable { .. } | Query::UserEpoch { .. } => {}
            other => panic!("{other:?}"),
        }
    }

    fn record_command(&self, command: &Command) {
        match command {
            Command::PutObject { bucket, key, .. }
            | Command::CreateUploadBy { bucket, key, .. }
            | Command::PutPart { bucket, key, .. }
            | Command::CompleteUpload { bucket, key, .. }
            | Command::SetLock { bucket, key, .. }
            | Command::AbortUpload { bucket, key, .. } => self.record_access(*bucket, key),
            Command::StorePart(part) if part.shared.is_none() => self.record_access(part.bucket, &part.key),
            Command::DeleteVersions { bucket, targets, .. } => {
                // A multi-key delete is authorized against the bucket.
                let key = if targets.len() == 1 { targets[0].0.key.as_str() } else { "" };
                self.record_access(*bucket, key);
            }
            Command::RenameObject { bucket, source_key, key, .. } => {
                self.record_access(*bucket, source_key);
                self.record_access(*bucket, key);
            }
            Command::CopyObject { source_bucket, source_key, bucket, key, .. } => {
                self.record_access(*source_bucket, source_key);
                self.record_access(*bucket, key);
            }
            Command::SealBucket { bucket } | Command::SetBucketSetting { bucket, .. } => {
                self.record_access(*bucket, "")
            }
            Command::Root(RootCommand::ReserveBucket { name, .. }) => {
                self.accessed.lock().insert((name.clone(), String::new()));
            }
            Command::Root(RootCommand::AddUser { .. } | RootCommand::RemoveUser { .. }) => {
                *self.administered.lock() = true;
            }
            other => panic!("{other:?}"),
        }
    }
}

impl MetaService for RecordingCluster {
    fn command(&self, group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        self.record_command(&envelope.command);
        match envelope.command {
            // The next request needs the bucket.
            Command::SealBucket { .. } => Box::pin(async { Ok(Err(Rejection::BucketNotEmpty)) }),
            _ => self.fake.command(group, envelope),
        }
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        self.record_query(&query);
        match query {
            Query::Object { bucket, key, wanted: requested, .. } if key == "source" => {
                let state = self.fake.0.lock();
                let epoch = state.settings_epochs.get(&bucket).copied().unwrap_or_default();
                let settings = state.buckets.get(&bucket).map(|_| epoch);
                drop(state);
                let response = QueryResponse::Object {
                    settings,
                    object: Some(Box::new(one_byte_object(requested))),
                    marker: None,
                };
                Box::pin(async { Ok(response) })
            }
            _ => self.fake.query(group, query),
        }
    }
}

/// Returns a one-byte object.
fn one_byte_object(requested: ByteSelection) -> LocatedObject {
    let record = cairn_storage_testing::fixtures::null_version(1, record::StoredBody::Inline(ManifestId::default()));
    let bytes = match requested {
        ByteSelection::Nothing => LocatedBytes::Nothing,
        _ => LocatedBytes::Inline { bytes: Bytes::from_static(b"x"), first: 0, last: 0, part: None },
    };
    LocatedObject { record, bytes }
}

/// Owns both buckets, so that only the request's address, not authorization, keeps them apart.
const OWNER_CREDENTIALS: SigningCredentials =
    SigningCredentials { access_key: "KEYroot", secret_key: "secret of root" };

struct TargetsFixture {
    recorder: RecordingCluster,
    address: SocketAddr,
}

async fn new_fixture() -> TargetsFixture {
    let fake = FakeCluster::default();
    let root = fake.add_user("root", true);
    for bucket in ["aaa", "bbb"] {
        fake.add_bucket(bucket, root.id);
    }
    let recorder = RecordingCluster { fake: fake.clone(), accessed: Arc::default(), administered: Arc::default() };
    let client = Client::new(Arc::new(recorder.clone()), Arc::new(fake));
    let data = DataPath::new(client.clone(), DataSettings::default());
    let gateway = Gateway::new(client, data, test_gateway_settings());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let hooks = ServerHooks::default();
    tokio::spawn(serve(listener, gateway, hooks, std::future::pending()));
    TargetsFixture { recorder, address }
}

/// The outcome of a request.
struct TestResponse {
    status: u16,
    accessed: BTreeSet<Resource>,
    administered: bool,
}

impl TestResponse {
    /// Returns the touched resources, excluding the bucket lookup needed to deny a request (such as an unsigned one).
    fn accessed_resources(&self) -> BTreeSet<Resource> {
        let is_denial_lookup = |(_, key): &&Resource| self.status == 403 && key.is_empty();
        self.accessed.iter().filter(|resource| !is_denial_lookup(resource)).cloned().collect()
    }
}

impl TargetsFixture {
    /// Sends a raw request head and body on a new connection.
    async fn send(&self, head: &str, body: &str) -> TestResponse {
        self.recorder.accessed.lock().clear();
        *self.recorder.administered.lock() = false;
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(format!("{head}connection: close\r\n\r\n{body}").as_bytes()).await.unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        let response = String::from_utf8_lossy(&response).into_owned();
        let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
        let status = status.unwrap_or_else(|| panic!("{head}\n{response}"));
        let accessed = self.recorder.accessed.lock().clone();
        TestResponse { status, accessed, administered: *self.recorder.administered.lock() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SigningMethod {
    Header,
    Presigned,
    /// Signature Version 2, which signs only the bucket in the host, not the host itself.
    Header2,
    Presigned2,
}

const SIGNING_METHODS: [SigningMethod; 4] =
    [SigningMethod::Header, SigningMethod::Presigned, SigningMethod::Header2, SigningMethod::Presigned2];

/// A signed request: its target, and its headers except `Host`.
struct SignedTestRequest {
    path_and_query: String,
    header_lines: String,
}

fn sign_request(method_of_signing: SigningMethod, shape: &RequestShape, host: &str, path: &str) -> SignedTestRequest {
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_str(host).unwrap());
    for (name, value) in shape.headers {
        headers.insert(*name, HeaderValue::from_static(value));
    }
    let unsigned = RequestToSign { method: &shape.method, raw_path: path, raw_query: shape.query, headers: &headers };
    let rules = SignatureRules::for_s3("us-east-1");
    let mut query = shape.query.to_owned();
    let added = match method_of_signing {
        SigningMethod::Header => {
            build_signature_headers(&unsigned, UNSIGNED_PAYLOAD, OWNER_CREDENTIALS, &rules, now_ms()).unwrap()
        }
        SigningMethod::Presigned => {
            query = presigned_query(&unsigned, OWNER_CREDENTIALS, &rules, now_ms(), 60);
            Vec::new()
        }
        SigningMethod::Header2 => {
            let date = httpdate();
            let signature = sign_v2(shape, host, path, &date);
            let authorization = format!("AWS {}:{signature}", OWNER_CREDENTIALS.access_key);
            vec![
                (header::DATE, HeaderValue::from_str(&date).unwrap()),
                (header::AUTHORIZATION, HeaderValue::from_str(&authorization).unwrap()),
            ]
        }
        SigningMethod::Presigned2 => {
            let expires = (now_ms() / 1000 + 60).to_string();
            let signature = uri_encode(&sign_v2(shape, host, path, &expires));
            let separator = if query.is_empty() { "" } else { "&" };
            let _ = write!(
                query,
                "{separator}AWSAccessKeyId={}&Expires={expires}&Signature={signature}",
                OWNER_CREDENTIALS.access_key
            );
            Vec::new()
        }
    };
    headers.remove("host");
    headers.extend(added);
    let mut header_lines = String::new();
    for (name, value) in &headers {
        let _ = write!(header_lines, "{name}: {}\r\n", value.to_str().unwrap());
    }
    let _ = write!(header_lines, "content-length: {}\r\n", shape.body.len());
    let separator = if query.is_empty() { "" } else { "?" };
    SignedTestRequest { path_and_query: format!("{path}{separator}{query}"), header_lines }
}

fn httpdate() -> String {
    time::OffsetDateTime::now_utc().format(&time::format_description::well_known::Rfc2822).unwrap()
}

/// Signs as a Version 2 client does: always over the path-style path, regardless of the host.
fn sign_v2(shape: &RequestShape, host: &str, path: &str, date: &str) -> String {
    let bucket = host.split_once('.').map(|(bucket, _)| bucket.to_ascii_lowercase());
    let bucket =
        bucket.filter(|bucket| matches!(bucket.as_str(), "aaa" | "bbb")).map_or(String::new(), |b| format!("/{b}"));
    let mut amz: Vec<String> = shape.headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    amz.sort();
    let mut signed: Vec<&str> = shape.query.split('&').collect();
    signed.retain(|pair| !pair.is_empty() && !matches!(*pair, "prefix=p" | "list-type=2" | "id=a"));
    signed.sort_unstable();
    let separator = if signed.is_empty() { "" } else { "?" };
    let string = format!("{}\n\n\n{date}\n{}{bucket}{path}{separator}{}", shape.method, amz.concat(), signed.join("&"));
    let mut mac = Hmac::<sha1::Sha1>::new_from_slice(OWNER_CREDENTIALS.secret_key.as_bytes()).unwrap();
    mac.update(string.as_bytes());
    base64::engine::general_purpose::STANDARD.encode(mac.finalize().into_bytes())
}

/// Hosts for path-style requests.
const PATH_STYLE_HOSTS: &[&str] =
    &["127.0.0.1:9000", "127.0.0.1", "localhost:9000", "localhost", "LOCALHOST:9000", "localhost.:9000", "[::1]:9000"];

/// Returns the virtual-hosted-style hosts of a bucket.
fn virtual_hosts(bucket: &str) -> Vec<String> {
    let upper = bucket.to_ascii_uppercase();
    let hosts = [
        format!("{bucket}.localhost:9000"),
        format!("{bucket}.localhost"),
        format!("{upper}.LOCALHOST"),
        format!("{bucket}.localhost.:9000"),
    ];
    hosts.to_vec()
}

/// Returns every legitimate host and raw path of a resource.
fn hosts_and_paths(bucket: &str, key: &str) -> Vec<(String, String)> {
    let mut addresses = Vec::new();
    let escaped = key.replace('/', "%2F");
    let first_escaped = bucket.replacen('a', "%61", 1);
    for host in PATH_STYLE_HOSTS {
        addresses.push(((*host).to_owned(), format!("/{bucket}/{key}")));
        addresses.push(((*host).to_owned(), format!("/{first_escaped}/{key}")));
        addresses.push(((*host).to_owned(), format!("/{bucket}/{escaped}")));
    }
    for host in virtual_hosts(bucket) {
        addresses.push((host.clone(), format!("/{key}")));
        addresses.push((host, format!("/{escaped}")));
    }
    addresses
}

/// Returns the resources that a request for `bucket` and `key` may touch.
fn allowed_resources(operation: Operation, bucket: &str, key: &str) -> BTreeSet<Resource> {
    let resource = |bucket: &str, key: &str| (bucket.to_owned(), key.to_owned());
    let mut allowed = BTreeSet::from([resource(bucket, ""), resource(bucket, key)]);
    if matches!(operation, Operation::CopyObject | Operation::UploadPartCopy | Operation::RenameObject) {
        allowed.extend([resource("aaa", ""), resource("aaa", "source")]);
    }
    allowed
}

#[tokio::test]
async fn every_operation_accesses_only_its_resource_in_every_url_encoding() {
    let fixture = new_fixture().await;
    let stride = default_or_full(SAMPLING_STRIDE, 1);
    let mut number = 0;
    for operation in implemented_operations().filter(|operation| *operation != Operation::ListBuckets) {
        let shape = request_shape(operation);
        let key = if shape.targets_bucket { "" } else { "b/secret" };
        for (host, path) in hosts_and_paths("aaa", key) {
            for method_of_signing in SIGNING_METHODS {
                let SignedTestRequest { path_and_query, header_lines } =
                    sign_request(method_of_signing, &shape, &host, &path);
                for authority in ["".to_owned(), format!("http://{host}"), format!("HTTP://{}", host.to_lowercase())] {
                    number += 1;
                    if number % stride != 0 {
                        continue;
                    }
                    // These unsigned forwarding headers must be ignored.
                    let noise = "x-forwarded-host: bbb.localhost\r\nforwarded: host=bbb.localhost\r\n\
                                 x-original-url: /bbb/k\r\nx-rewrite-url: /bbb/k\r\nx-host: bbb.localhost\r\n";
                    let line = format!("{} {authority}{path_and_query} HTTP/1.1\r\n", shape.method);
                    let response =
                        fixture.send(&format!("{line}host: {host}\r\n{header_lines}{noise}"), shape.body).await;
                    let context = format!(
                        "{operation:?} {method_of_signing:?} {line} {host}: {} {:?}",
                        response.status, response.accessed
                    );
                    let bucket = "aaa".to_owned();
                    let key = key.to_owned();
                    assert!(response.accessed.contains(&(bucket.clone(), key.clone())), "{context}");
                    assert!(response.accessed.is_subset(&allowed_resources(operation, &bucket, &key)), "{context}");
                    assert!(!matches!(response.status, 401 | 403), "{context}");
                }
            }
        }
    }
}

#[tokio::test]
async fn no_second_host_moves_a_signature_to_another_resource() {
    let fixture = new_fixture().await;
    let mut others: Vec<String> = PATH_STYLE_HOSTS.iter().map(|host| (*host).to_owned()).collect();
    others.extend(["aaa", "bbb"].into_iter().flat_map(virtual_hosts));
    let stride = default_or_full(SAMPLING_STRIDE, 1);
    let mut number = 0;
    for operation in implemented_operations() {
        let shape = request_shape(operation);
        // Each key names another resource, or the admin API, if the bucket moves between host and path.
        let keys: &[&str] =
            if shape.targets_bucket { &[""] } else { &["public", "bbb/secret", "_cairn/admin/v1/users"] };
        for &key in keys {
            for (signed_host, path) in [("127.0.0.1:9000", format!("/aaa/{key}")), ("aaa.localhost", format!("/{key}"))]
            {
                for method_of_signing in SIGNING_METHODS {
                    let SignedTestRequest { path_and_query, header_lines } =
                        sign_request(method_of_signing, &shape, signed_host, &path);
                    for other in others.iter().filter(|other| !other.eq_ignore_ascii_case(signed_host)) {
                        let line =
                            |authority: &str| format!("{} {authority}{path_and_query} HTTP/1.1\r\n", shape.method);
                        let absolute = format!("http://{other}");
                        for head in [
                            format!("{}host: {signed_host}\r\n", line(&absolute)),
                            format!("{}host: {signed_host}\r\nhost: {other}\r\n", line("")),
                            format!("{}host: {other}\r\nhost: {signed_host}\r\n", line("")),
                            format!("{}host: {signed_host}\r\nhost: {other}\r\n", line(&absolute)),
                            line(&absolute),
                            line(""),
                            format!("{}host: {other}\r\n", line("")),
                            format!("{}host: {other}\r\n", line(&format!("http://{signed_host}"))),
                            format!("{}host: {signed_host},{other}\r\n", line("")),
                            format!("{}host: {signed_host}\r\n", line(&format!("http://{signed_host}@{other}"))),
                            line(&absolute).replace("HTTP/1.1", "HTTP/1.0"),
                            format!("{}host: {signed_host}\r\n", line(&absolute).replace("HTTP/1.1", "HTTP/1.0")),
                        ] {
                            number += 1;
                            if number % stride != 0 {
                                continue;
                            }
                            let response = fixture.send(&format!("{head}{header_lines}"), shape.body).await;
                            let context = format!(
                                "{operation:?} {method_of_signing:?} {head}: {} {:?}",
                                response.status, response.accessed
                            );
                            assert!(!response.administered, "{context}");
                            if matches!(method_of_signing, SigningMethod::Header | SigningMethod::Presigned) {
                                assert!(
                                    matches!(response.status, 400 | 403) && response.accessed.is_empty(),
                                    "{context}"
                                );
                            } else if operation != Operation::ListBuckets {
                                // A different host may address the same resource.
                                assert!(
                                    response.accessed.is_subset(&allowed_resources(operation, "aaa", key)),
                                    "{context}"
                                );
                            }
                        }
                    }
                }
            }
        }
    }
}

#[tokio::test]
async fn no_spelling_of_a_path_moves_a_signature_to_another_resource() {
    let fixture = new_fixture().await;
    let shape = request_shape(Operation::GetObject);
    for (host, path) in [("127.0.0.1:9000", "/aaa/bbb/secret"), ("aaa.localhost", "/bbb/secret")] {
        for method_of_signing in SIGNING_METHODS {
            let SignedTestRequest { path_and_query, header_lines } =
                sign_request(method_of_signing, &shape, host, path);
            let query = path_and_query.split_once('?').map_or("", |(_, query)| query);
            let mut accessing = 0;
            for sent in [
                path.to_owned(),
                path.replace('/', "%2F").replacen("%2F", "/", 1),
                path.replacen("bbb/", "bbb%2f", 1),
                path.replacen('b', "%62", 1),
                format!("/{path}"),
                format!("//{path}"),
                format!("/.{path}"),
                format!("/x/..{path}"),
                format!("/%2E{path}"),
                format!("/{}", path.replace("/bbb", "/../bbb")),
                path.replace("/bbb", "/%2e%2e/bbb"),
                path.replace("/bbb", "//bbb"),
                path.replace("/bbb", "/%2Fbbb"),
                path.replace("/bbb", "\\bbb"),
                path.replace("secret", "secret%00"),
                path.replace("secret", "secret;x"),
                path.replace("bbb", "bbb%252F"),
                format!("{path}/"),
                format!("/bbb/secret#{path}"),
                "/bbb/secret".to_owned(),
                "/_cairn/admin/v1/users".to_owned(),
                "/%5Fcairn/admin/v1/users".to_owned(),
            ] {
                let head = format!("GET {sent}?{query} HTTP/1.1\r\nhost: {host}\r\n{header_lines}");
                let response = fixture.send(&head, "").await;
                let context =
                    format!("{method_of_signing:?} {host} {sent}: {} {:?}", response.status, response.accessed);
                assert!(
                    response.accessed_resources().is_subset(&allowed_resources(
                        Operation::GetObject,
                        "aaa",
                        "bbb/secret"
                    )),
                    "{context}"
                );
                assert!(!response.administered, "{context}");
                accessing += usize::from(!response.accessed.is_empty());
            }
            let spellings =
                if matches!(method_of_signing, SigningMethod::Header | SigningMethod::Presigned) { 3 } else { 1 };
            assert!(accessing >= spellings, "{method_of_signing:?} {host}: {accessing}");
        }
    }
}

/// MinIO's admin API and health checks share their paths with a bucket of this name.
#[tokio::test]
async fn a_bucket_named_minio_has_all_its_keys() {
    let fixture = new_fixture().await;
    let owner = fixture.recorder.fake.0.lock().users[0].id;
    fixture.recorder.fake.add_bucket("minio", owner);
    for shape in implemented_operations().map(request_shape).filter(|shape| !shape.targets_bucket) {
        for key in ["admin/v3/groups", "health/live"] {
            for method_of_signing in SIGNING_METHODS {
                let SignedTestRequest { path_and_query, header_lines } =
                    sign_request(method_of_signing, &shape, "127.0.0.1:9000", &format!("/minio/{key}"));
                let head =
                    format!("{} {path_and_query} HTTP/1.1\r\nhost: 127.0.0.1:9000\r\n{header_lines}", shape.method);
                let response = fixture.send(&head, shape.body).await;
                let is_accessed = response.accessed.contains(&("minio".to_owned(), key.to_owned()));
                assert!(
                    is_accessed && !response.administered,
                    "{method_of_signing:?} {head}: {} {:?}",
                    response.status,
                    response.accessed
                );
            }
        }
    }
}
