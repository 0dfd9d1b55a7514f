//! A cluster on the real state machines for the tests of the history API. Ann owns the bucket named `bucket`.

use std::sync::Arc;

use axum::body::Body;
use cairn_gateway_admin_types::identities::NewUser;
use cairn_gateway_core::identity::new_user::new_user_with_random_keys;
use cairn_gateway_core::identity::{Caller, CallerIdentity, IdentityPolicies};
use cairn_gateway_core::request::{GatewayRequest, UnreadBody};
use cairn_gateway_policy::{Policy, PolicyKind};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::parse_query;
use cairn_gateway_testing::{InMemoryCluster, TestResponse, request_from, root_test_pass};
use cairn_storage_api::meta::RootCommand;
use http_body_util::BodyExt;
use serde_json::{Value, json};

pub const BUCKET_ARN: &str = "arn:aws:s3:::bucket";
pub const OBJECTS_ARN: &str = "arn:aws:s3:::bucket/*";

pub struct HistoryFixture {
    pub cluster: InMemoryCluster,
    pub ann: Caller,
}

impl HistoryFixture {
    pub async fn new() -> Self {
        let cluster = InMemoryCluster::new().await;
        Self { ann: cluster.caller.clone(), cluster }
    }

    /// Adds a user whose identity policy has these statements.
    pub async fn add_user(&self, name: &str, statements: &[Value]) -> Caller {
        let user = new_user_with_random_keys(NewUser { name: name.to_owned(), ..NewUser::default() }).unwrap();
        let added = self.cluster.gateway.root_command(root_test_pass(), RootCommand::AddUser { user: user.clone() });
        added.await.unwrap().unwrap();
        self.cluster.gateway.refresh_users().await;
        with_policy(&CallerIdentity::from(&user), statements)
    }

    /// Sends an S3 request as `caller`. `request` is a method and a target.
    pub async fn send_s3(
        &mut self,
        caller: &Caller,
        request: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<TestResponse, S3Error> {
        let (method, target) = request.split_once(' ').unwrap();
        self.cluster.caller = caller.clone();
        Box::pin(self.cluster.send(method, target, headers, body.to_owned())).await
    }

    /// Sends an S3 request as Ann, which must succeed.
    pub async fn s3_ok(&mut self, request: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
        self.send_s3(&self.ann.clone(), request, headers, body)
            .await
            .unwrap_or_else(|error| panic!("{request}: {error}"))
    }

    pub async fn put_object(&mut self, key: &str, body: &str) {
        self.s3_ok(&format!("PUT /bucket/{key}"), &[], body).await;
    }

    pub async fn get_text(&mut self, caller: &Caller, target: &str) -> Result<String, Code> {
        let response = self.send_s3(caller, &format!("GET {target}"), &[], "").await;
        response.map(|response| response.text().to_owned()).map_err(|error| error.code)
    }

    pub async fn set_policy(&mut self, statements: &[Value]) {
        self.s3_ok("PUT /bucket?policy", &[], &policy_document(statements)).await;
    }

    pub async fn enable_acls(&mut self) {
        let rule = "<Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule>";
        self.s3_ok("PUT /bucket?ownershipControls", &[], &format!("<OwnershipControls>{rule}</OwnershipControls>"))
            .await;
    }

    /// Calls the history API. `route` is a method and the path after `/_cairn/history/`.
    pub async fn call_history(&self, caller: &Caller, route: &str, body: Value) -> Result<Value, S3Error> {
        let (method, target) = route.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        let request = GatewayRequest {
            method: method.parse().unwrap(),
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            query: parse_query(query).unwrap().into(),
            document_len: cairn_gateway_admin::api::MAX_BODY_LEN,
            body: UnreadBody::new(Body::from(body.to_string())),
            ..request_from(caller.clone())
        };
        let response = super::handle(&self.cluster.gateway, request).await?;
        Ok(serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap())
    }

    /// Calls the history API as Ann, which must succeed.
    pub async fn history_ok(&self, route: &str, body: Value) -> Value {
        self.call_history(&self.ann, route, body).await.unwrap_or_else(|error| panic!("{route}: {error}"))
    }

    /// Calls the history API, which must fail.
    pub async fn history_error_code(&self, caller: &Caller, route: &str, body: Value) -> Code {
        self.call_history(caller, route, body).await.expect_err(route).code
    }

    pub async fn create_snapshot(&self, name: &str) {
        self.history_ok("POST bucket/snapshots", json!({ "name": name })).await;
    }

    /// Returns the kinds of the bucket's snapshots, sorted.
    pub async fn snapshot_kinds(&self) -> Vec<String> {
        let mut kinds = field_values(&self.history_ok("GET bucket", Value::Null).await["snapshots"], "kind");
        kinds.sort();
        kinds
    }
}

pub fn with_policy(caller: &CallerIdentity, statements: &[Value]) -> Caller {
    let parse = || Arc::new(Policy::parse(policy_document(statements).as_bytes(), PolicyKind::Identity).unwrap());
    let user = (!statements.is_empty()).then(parse).into_iter().collect();
    Arc::new(caller.with_rights(IdentityPolicies { user, ..IdentityPolicies::default() }))
}

pub fn policy_document(statements: &[Value]) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

pub fn allow(actions: &[&str]) -> Value {
    json!({ "Effect": "Allow", "Action": actions, "Resource": [BUCKET_ARN, OBJECTS_ARN] })
}

pub fn deny(action: &str, resource: &str) -> Value {
    json!({ "Effect": "Deny", "Action": action, "Resource": resource })
}

/// Returns the statement with another element.
pub fn with_element(mut statement: Value, element: &str, value: Value) -> Value {
    statement[element] = value;
    statement
}

pub fn for_all_principals(statement: Value) -> Value {
    with_element(statement, "Principal", json!("*"))
}

/// Returns one text field of each element of an array.
pub fn field_values(array: &Value, field: &str) -> Vec<String> {
    array.as_array().unwrap().iter().map(|element| element[field].as_str().unwrap().to_owned()).collect()
}
