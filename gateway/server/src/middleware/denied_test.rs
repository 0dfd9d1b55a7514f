//! Checks that every operation in the table denies unauthorized callers before reading any of the request body.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::auth::sign::{
    RequestToSign, SigningCredentials, UNSIGNED_PAYLOAD, build_signature_headers,
};
use cairn_gateway_protocol::operation::ResourceLevel;
use cairn_gateway_protocol::operation::{Operation, RequestedVersion};
use cairn_gateway_protocol::table::{OPERATION_TABLE, OperationSelector, OperationSpec};
use cairn_gateway_testing::FakeCluster;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{AccessKey, UserRights};
use futures::future::join_all;
use http::HeaderValue;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::server::serve;

/// The credentials that a test request is sent with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TestCredentials {
    Nobody,
    WrongSignature,
    UnknownKey,
    /// This key and `DisabledKey` belong to the bucket's owner.
    ExpiredKey,
    DisabledKey,
    DisabledUser,
    /// A user who does not own the bucket.
    Other,
    /// A non-owner whose policy allows everything except this action.
    AllowedAllBut(&'static str),
    /// A key of the owner, restricted by the same policy.
    NarrowedToAllBut(&'static str),
    /// The user or key with this name.
    Named(&'static str),
    WrongSignatureOfRoot,
}

const UNAUTHENTICATED: [TestCredentials; 6] = [
    TestCredentials::Nobody,
    TestCredentials::WrongSignature,
    TestCredentials::UnknownKey,
    TestCredentials::ExpiredKey,
    TestCredentials::DisabledKey,
    TestCredentials::DisabledUser,
];

/// Starts a server with the bucket `annas`, two extra keys for anna, the user `ben` and the disabled user `carl`. For
/// each action there is a user and a key that are allowed every other action. `root` has an expired, a disabled and a
/// restricted key; `almighty` is allowed everything.
async fn start_server() -> SocketAddr {
    let fake = FakeCluster::default();
    let anna = fake.add_user("anna", false);
    fake.add_user("ben", false);
    let carl = fake.add_user("carl", false);
    fake.add_bucket("annas", anna.id);
    let key = |name: &str, disabled, expires_ms| AccessKey {
        disabled,
        expires_ms,
        ..AccessKey::new(anna.id, format!("KEY{name}"), format!("secret of {name}"), 0)
    };
    let rights = UserRights { disabled: true, ..UserRights::default() };
    let mut table = UserTable {
        keys: vec![key("expired", false, Some(1)), key("disabled", true, None)],
        rights: vec![(carl.id, rights)],
        ..UserTable::default()
    };
    for action in OPERATION_TABLE
        .iter()
        .flat_map(|spec| spec.required_actions(&RequestedVersion::Current))
        .collect::<BTreeSet<_>>()
    {
        // Permission to delete versions is enough to call DeleteObjects.
        let excluded =
            if *action == "s3:DeleteObject" { vec![*action, "s3:DeleteObjectVersion"] } else { vec![*action] };
        let text = format!(r#"{{"Statement": {{"Effect": "Allow", "NotAction": {excluded:?}, "Resource": "*"}}}}"#);
        let rights = UserRights { inline: vec![("p".to_owned(), text.clone())], ..UserRights::default() };
        table.rights.push((fake.add_user(&action.replace("s3:", "user"), false).id, rights));
        table.keys.push(AccessKey { policy: Some(text), ..key(&action.replace("s3:", "key"), false, None) });
    }
    let root = fake.add_user("root", true);
    let everything = r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;
    table.keys.extend([
        AccessKey { user: root.id, ..key("rootexpired", false, Some(1)) },
        AccessKey { user: root.id, ..key("rootdisabled", true, None) },
        AccessKey { user: root.id, policy: Some(everything.to_owned()), ..key("rootnarrowed", false, None) },
    ]);
    let rights = UserRights { inline: vec![("p".to_owned(), everything.to_owned())], ..UserRights::default() };
    table.rights.push((fake.add_user("almighty", false).id, rights));
    fake.0.lock().identities = table;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let hooks = ServerHooks::default();
    tokio::spawn(serve(listener, fake.gateway(), hooks, std::future::pending()));
    address
}

/// Builds a request for a table row: method, path, query and the distinguishing header.
fn request_for_operation(spec: &OperationSpec) -> (http::Method, &'static str, String, Option<&'static str>) {
    let path = match spec.level {
        ResourceLevel::Service => "/",
        ResourceLevel::Bucket => "/annas",
        ResourceLevel::Object => "/annas/key",
    };
    let mut query = Vec::new();
    if !spec.subresource.is_empty() {
        query.push(format!("{}=1", spec.subresource));
    }
    query.extend(spec.required.map(|name| format!("{name}=1")));
    let mut header = None;
    match spec.mark {
        OperationSelector::Nothing => {}
        OperationSelector::Header(name) => header = Some(name),
        OperationSelector::Parameter(name) => query.push(format!("{name}=1")),
        OperationSelector::Value(name, value) => query.push(format!("{name}={value}")),
    }
    query.sort();
    (spec.method.parse().unwrap(), path, query.join("&"), header)
}

/// Sends a row's request headers, never the body, and returns the response status.
async fn send_operation(address: SocketAddr, spec: &OperationSpec, sender: TestCredentials) -> u16 {
    send(address, request_for_operation(spec), sender).await
}

async fn send(
    address: SocketAddr,
    request: (http::Method, &str, String, Option<&'static str>),
    sender: TestCredentials,
) -> u16 {
    let (method, path, query, header) = request;
    let mut headers = http::HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("localhost:9000"));
    if let Some(name) = header {
        headers.insert(name, HeaderValue::from_static("annas/other"));
    }
    let keys_of = |name: &str| Some((format!("KEY{name}"), format!("secret of {name}")));
    let credentials = match sender {
        TestCredentials::Nobody => None,
        TestCredentials::WrongSignature => Some(("KEYanna".to_owned(), "not the secret of anna".to_owned())),
        TestCredentials::UnknownKey => keys_of("dora"),
        TestCredentials::ExpiredKey => keys_of("expired"),
        TestCredentials::DisabledKey => keys_of("disabled"),
        TestCredentials::DisabledUser => keys_of("carl"),
        TestCredentials::Other => keys_of("ben"),
        TestCredentials::Named(name) => keys_of(name),
        TestCredentials::WrongSignatureOfRoot => Some(("KEYroot".to_owned(), "not the secret of root".to_owned())),
        TestCredentials::AllowedAllBut(action) => keys_of(&action.replace("s3:", "user")),
        TestCredentials::NarrowedToAllBut(action) => keys_of(&action.replace("s3:", "key")),
    };
    if let Some((access_key, secret_key)) = credentials {
        let unsigned = RequestToSign { method: &method, raw_path: path, raw_query: &query, headers: &headers };
        let credentials = SigningCredentials { access_key: &access_key, secret_key: &secret_key };
        let rules = SignatureRules::for_s3("us-east-1");
        let now = cairn_storage_base::types::now_ms();
        headers.extend(build_signature_headers(&unsigned, UNSIGNED_PAYLOAD, credentials, &rules, now).unwrap());
    }
    let separator = if query.is_empty() { "" } else { "?" };
    let mut head = format!("{method} {path}{separator}{query} HTTP/1.1\r\n");
    for (name, value) in &headers {
        head.push_str(&format!("{name}: {}\r\n", value.to_str().unwrap()));
    }
    // The body is never sent, so a handler that reads it hangs.
    head.push_str("content-length: 100000\r\nexpect: 100-continue\r\nconnection: close\r\n\r\n");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    let response = String::from_utf8_lossy(&response).into_owned();
    response.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or_else(|| panic!("{response}"))
}

#[tokio::test]
async fn unauthorized_callers_are_denied_every_operation_before_the_body_is_read() {
    let address = start_server().await;
    for spec in OPERATION_TABLE {
        // Every user may call these. Creating a bucket whose name is taken fails later, not in authorization.
        let is_open_to_all_users =
            matches!(spec.operation, Operation::ListBuckets | Operation::ListenNotification | Operation::CreateBucket);
        let other = (!is_open_to_all_users && spec.is_implemented()).then_some(TestCredentials::Other);
        let statuses_pending = UNAUTHENTICATED
            .into_iter()
            .chain(other)
            .map(async |sender| (sender, send_operation(address, spec, sender).await));
        for (sender, status) in join_all(statuses_pending).await {
            assert_eq!(status, 403, "{:?} {sender:?}", spec.operation);
        }
    }
}

#[tokio::test]
async fn unimplemented_operations_return_501_to_authenticated_callers() {
    let address = start_server().await;
    for spec in OPERATION_TABLE.iter().filter(|spec| !spec.is_implemented()) {
        assert_eq!(send_operation(address, spec, TestCredentials::Other).await, 501, "{:?}", spec.operation);
    }
}

#[tokio::test]
async fn every_operation_requires_its_own_action() {
    let address = start_server().await;
    let location = OPERATION_TABLE.iter().find(|spec| spec.operation == Operation::GetBucketLocation).unwrap();
    for spec in OPERATION_TABLE.iter().filter(|spec| spec.is_implemented()) {
        let actions = spec.required_actions(&RequestedVersion::Current);
        assert!(!actions.is_empty(), "{:?}", spec.operation);
        for action in actions {
            let is_open_to_all_users = matches!(
                spec.operation,
                Operation::ListBuckets | Operation::ListenNotification | Operation::CreateBucket
            );
            let other = (!is_open_to_all_users).then_some(TestCredentials::AllowedAllBut(action));
            // For the owner, DeleteObjects reads the key list and denies each key individually.
            let owner =
                (spec.operation != Operation::DeleteObjects).then_some(TestCredentials::NarrowedToAllBut(action));
            for sender in other.into_iter().chain(owner) {
                assert_eq!(send_operation(address, spec, sender).await, 403, "{:?} {sender:?}", spec.operation);
                if spec.operation != location.operation {
                    assert_eq!(
                        send_operation(address, location, sender).await,
                        200,
                        "{sender:?} must be allowed other actions"
                    );
                }
            }
        }
    }
}

/// The routes under `/_cairn/admin/v1/`, by method. `unknown` stands for future routes: authorization precedes
/// dispatch.
const ADMIN_ROUTES: [(&str, &str); 5] = [
    (
        "GET",
        "site site/buckets/annas \
         users users/ben groups groups/g policies policies/p keys/K status explain access clock config quota/annas \
         user-quota/ben gc scrub upgrade backup backup/sessions/1/groups/1/frames/0 backup/chunks/1/00 storage-rules/annas replication \
         gc/early gc/early/size unknown",
    ),
    (
        "POST",
        "site/secrets/K \
         users users/ben/keys users/ben/disable users/carl/enable keys/rotate keys/K/secret keys/K/disable keys/K/enable \
         groups/g/disable groups/g/enable nodes/1/drain nodes/1/undrain nodes/1/remove disks/1/drain disks/1/undrain \
         disks/1/remove clock/reset config/gc-grace quota/annas user-quota/ben gc/groups gc/disks scrub/start \
         fsck/objects fsck/etags fsck/groups/1 fsck/disks/1 upgrade/finish keys/K/verify config/history-window \
         gc/early/groups gc/early/disks replication/verify/annas replication/resync/annas \
         backup/sessions backup/sessions/1/renew restore/key restore/buckets/b restore/buckets/b/steps unknown",
    ),
    (
        "PUT",
        "site/buckets/b site/groups/g site/users/ben site/keys/K \
         groups/g groups/g/members/ben policies/p users/ben/policies/p groups/g/policies/p users/ben/inline/p \
         groups/g/inline/p users/new keys/K restore/chunks/1/00 storage-rules/annas unknown",
    ),
    ("PATCH", "users/ben groups/g keys/K unknown"),
    (
        "DELETE",
        "users/ben keys/K groups/g groups/g/members/ben policies/p users/ben/policies/p groups/g/policies/p \
         users/ben/inline/p groups/g/inline/p quota/annas user-quota/ben backup/sessions/1 restore/buckets/b unknown",
    ),
];

#[tokio::test]
async fn all_but_root_are_denied_every_admin_route_before_a_body_is_read() {
    let address = start_server().await;
    let named_senders =
        ["anna", "ben", "almighty", "rootexpired", "rootdisabled", "rootnarrowed"].map(TestCredentials::Named);
    for (method, routes) in ADMIN_ROUTES {
        let method: http::Method = method.parse().unwrap();
        for route in routes.split_whitespace() {
            let path = format!("/_cairn/admin/v1/{route}");
            let status_for =
                |sender: TestCredentials| send(address, (method.clone(), path.as_str(), String::new(), None), sender);
            let senders: Vec<_> = UNAUTHENTICATED
                .into_iter()
                .chain(named_senders)
                .chain([TestCredentials::WrongSignatureOfRoot])
                .collect();
            let statuses = join_all(senders.iter().copied().map(status_for)).await;
            for (sender, status) in senders.iter().zip(statuses) {
                assert_eq!(status, 403, "{method} {route} {sender:?}");
            }
            if route == "unknown" {
                assert_eq!(
                    status_for(TestCredentials::Named("root")).await,
                    405,
                    "root must be authorized for {method}"
                );
            }
        }
    }
}
