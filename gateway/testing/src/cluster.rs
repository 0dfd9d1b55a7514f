//! In-memory cluster for operation tests: the real state machines of the Raft groups, and disks backed by hash maps.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::gate::{self, BucketAccess};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Caller, CallerIdentity};
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_data::{DataPath, DataSettings};
use cairn_gateway_ops::dispatch::authorize_and_dispatch;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::RequestTarget;
use cairn_gateway_protocol::router::find_operation;
use cairn_gateway_protocol::table::OperationSpec;
use cairn_storage_api::client::{
    Client, ClusterDisks, CommandResult, DiskError, DiskService, MetaService, RepairService, ServiceError,
};
use cairn_storage_api::meta::record::UserRecord;
use cairn_storage_api::meta::{Command, CommandBatch, CommandEnvelope, Query, QueryResponse, RootCommand};
use cairn_storage_api::status::ClusterOverview;
use cairn_storage_base::types::{
    ChunkId, ClusterId, ClusterLevel, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupEntry, GroupId, NodeId,
    ROOT_GROUP, UserId, now_ms,
};
use cairn_storage_meta::{GroupStore, column_families};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::Barrier;

use crate::authorized::root_test_pass;
use crate::fake::test_gateway_settings;

/// A test cluster with a gateway, one user, and a bucket named `bucket`.
pub struct InMemoryCluster {
    pub gateway: Gateway,
    pub caller: Caller,
    backend: Arc<InMemoryBackend>,
}

/// An operation's response.
#[derive(Debug)]
pub struct TestResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl InMemoryCluster {
    /// Adds the root user, whose keys are `RK` and `RS`.
    pub async fn with_root(self) -> Self {
        let user = UserRecord { root: true, ..UserRecord::new(UserId::random(), "root", "RK", "RS") };
        self.gateway.submit_to_root(crate::root_test_pass(), RootCommand::SetRootUser { user }).await.unwrap().unwrap();
        self.gateway.refresh_users().await;
        self
    }

    pub async fn new() -> Self {
        Self::with_settings(test_gateway_settings()).await
    }

    pub async fn with_settings(settings: GatewaySettings) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut options = rocksdb::Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let families = column_families(&rocksdb::Cache::new_lru_cache(8 << 20));
        let db = Arc::new(rocksdb::DB::open_cf_with_opts(&options, dir.path(), families).unwrap());
        let groups = [ROOT_GROUP, GroupId(1), GroupId(2)].map(|id| GroupStore::open(db.clone(), id).unwrap());
        let backend = Arc::new(InMemoryBackend {
            groups,
            last_log_index: Mutex::new(0),
            issued_ms: Mutex::new(0),
            command_pause: Mutex::new(None),
            query_pause: Mutex::new(None),
            disks: Default::default(),
            _directory: dir,
        });
        let client = Client::new(backend.clone(), backend.clone());
        let data = DataPath::new(client.clone(), DataSettings::default());
        let gateway = Gateway::new(client, data, settings);

        let submit_to_root = |command| gateway.client(root_test_pass()).command(ROOT_GROUP, Command::Root(command));
        let map = ClusterMap::clone(&backend.map());
        submit_to_root(RootCommand::FormCluster { map }).await.unwrap().unwrap();
        for group in [ROOT_GROUP, GroupId(1), GroupId(2)] {
            let set_level = Command::SetLevel { level: ClusterLevel::NEWEST };
            gateway.client(root_test_pass()).command(group, set_level).await.unwrap().unwrap();
        }
        let user = UserRecord { display_name: "Ann".into(), ..UserRecord::new(UserId::random(), "ann", "AK", "SK") };
        submit_to_root(RootCommand::AddUser { user: user.clone() }).await.unwrap().unwrap();
        let cluster = Self { gateway, caller: Arc::new(CallerIdentity::from(&user)), backend };
        cluster.send("PUT", "/bucket", &[], "").await.unwrap();
        cluster
    }

    /// Runs an operation as if the request had been authenticated. `target` is a raw path and query.
    pub async fn send(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<TestResponse, S3Error> {
        let (row, request) = self.build_request(method, target, headers, body.into())?;
        let (head, body) = authorize_and_dispatch(&self.gateway, row, request).await?.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        Ok(TestResponse { status: head.status, headers: head.headers, body })
    }

    fn build_request(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<(&'static OperationSpec, GatewayRequest), S3Error> {
        let method: Method = method.parse().unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let host = headers.iter().find(|(name, _)| *name == "host").map_or("localhost", |(_, host)| *host);
        let target = RequestTarget::parse(host, path, Some(query), &["s3.example".to_owned()]).unwrap();
        let mut header_map: HeaderMap = headers
            .iter()
            .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), HeaderValue::try_from(*value).unwrap()))
            .collect();
        header_map.insert("content-length", HeaderValue::from(body.len()));
        let row = find_operation(&method, &target, &header_map)?;
        let request = GatewayRequest {
            id: "0123456789ABCDEF".into(),
            bucket: target.bucket,
            key: target.key,
            query: target.query.into(),
            document_len: row.document_len,
            virtual_host: target.virtual_host,
            ..GatewayRequest::new_internal(self.caller.clone(), method, header_map, Body::from(body))
        };
        Ok((row, request))
    }

    /// Returns the test user's authorized `BucketAccess` to the bucket named `bucket`.
    pub async fn bucket_access(&self) -> BucketAccess {
        let (_, request) = self.build_request("PUT", "/bucket", &[], Bytes::new()).unwrap();
        gate::authorize_grants_request(&self.gateway, &request, "bucket").await.unwrap()
    }

    /// Returns the time at which the gateway issued the last metadata command, in Unix milliseconds.
    pub fn last_command_issued_ms(&self) -> u64 {
        *self.backend.issued_ms.lock()
    }

    /// Pauses the next command: after it is applied, it waits twice on the returned two-party barrier before it
    /// returns.
    pub fn pause_after_next_command(&self) -> Arc<Barrier> {
        let barrier = Arc::new(Barrier::new(2));
        *self.backend.command_pause.lock() = Some(barrier.clone());
        barrier
    }

    /// Pauses the next query, as [`Self::pause_after_next_command`] does.
    pub fn pause_after_next_query(&self) -> Arc<Barrier> {
        self.backend.query_pause.lock().insert(Arc::new(Barrier::new(2))).clone()
    }

    pub fn has_chunks(&self) -> bool {
        self.backend.disks.iter().any(|disk| !disk.0.lock().is_empty())
    }

    pub fn delete_all_chunks(&self) {
        self.backend.disks.iter().for_each(|disk| disk.0.lock().clear());
    }

    /// Runs an operation that must fail, as if the request had been authenticated. Returns the S3 error code.
    pub async fn send_expecting_error(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> String {
        self.send(method, target, headers, body).await.unwrap_err().code.as_str().to_owned()
    }
}

impl TestResponse {
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// Returns the text of the first XML element with this name, or an empty string if there is none.
    pub fn xml_element_text(&self, name: &str) -> &str {
        let rest = self.text().split_once(&format!("<{name}>")).map_or("", |(_, rest)| rest);
        rest.split_once(&format!("</{name}>")).map_or("", |(text, _)| text)
    }
}

/// The metadata groups and disks behind the gateway.
struct InMemoryBackend {
    groups: [GroupStore; 3],
    last_log_index: Mutex<u64>,
    issued_ms: Mutex<u64>,
    command_pause: Mutex<Option<Arc<Barrier>>>,
    query_pause: Mutex<Option<Arc<Barrier>>>,
    disks: [Arc<InMemoryDisk>; 3],
    /// Dropped after the database, which background tasks may keep open for longer than the test.
    _directory: TempDir,
}

#[derive(Default)]
struct InMemoryDisk(Mutex<HashMap<ChunkId, Bytes>>);

impl InMemoryBackend {
    fn group(&self, id: GroupId) -> &GroupStore {
        &self.groups[usize::try_from(id.0).unwrap()]
    }
}

fn disk_id(number: usize) -> DiskId {
    DiskId([u8::try_from(number).unwrap() + 1; 16])
}

async fn pause_at_barrier(pause: Option<Arc<Barrier>>) {
    if let Some(barrier) = pause {
        barrier.wait().await;
        barrier.wait().await;
    }
}

impl MetaService for InMemoryBackend {
    fn command(&self, group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        let mut log_index = self.last_log_index.lock();
        *log_index += 1;
        *self.issued_ms.lock() = envelope.operation.issued_ms;
        let entry = (*log_index, CommandBatch { stamped_ms: now_ms(), envelopes: vec![envelope] });
        let result = self.group(group).apply(&[entry], b"").unwrap().remove(0).remove(0);
        pause_at_barrier(self.command_pause.lock().take()).map(|()| Ok(result)).boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        let response = self.group(group).query(&query).unwrap();
        pause_at_barrier(self.query_pause.lock().take()).map(|()| Ok(response)).boxed()
    }
}

impl ClusterDisks for InMemoryBackend {
    fn map(&self) -> Arc<ClusterMap> {
        let disk = |number| DiskEntry { id: disk_id(number), node: NodeId(1), weight: 1, state: DiskState::Active };
        let group = |number| GroupEntry::new(GroupId(number), Vec::new());
        Arc::new(ClusterMap {
            cluster: ClusterId::default(),
            epoch: Epoch(1),
            disks: (0..3).map(disk).collect(),
            groups: (0..3).map(group).collect(),
            ..ClusterMap::default()
        })
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        let number = (0..3).find(|number| disk_id(*number) == id)?;
        Some(self.disks[number].clone())
    }

    fn repair_disk(&self, _: DiskId) -> Option<Arc<dyn RepairService>> {
        None
    }

    fn is_up(&self, _id: DiskId) -> bool {
        true
    }

    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview, ServiceError>> {
        std::future::ready(Err(ServiceError::Unavailable)).boxed()
    }
}

impl DiskService for InMemoryDisk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        self.0.lock().insert(id, data.concat().into());
        async { Ok(()) }.boxed()
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        let slice = self.0.lock().get(&id).map(|bytes| bytes.slice(range.start as usize..range.end as usize));
        async { slice.map(|bytes| vec![bytes]).ok_or(DiskError::NotFound) }.boxed()
    }

    fn touch(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        let chunks = self.0.lock();
        let presence = ids.iter().map(|id| chunks.contains_key(id)).collect();
        async { Ok(presence) }.boxed()
    }
}

/// Returns pseudorandom bytes, so that no two ranges of a body are equal.
pub fn pseudorandom_bytes(len: usize, seed: u8) -> Bytes {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut bytes);
    bytes.into()
}
