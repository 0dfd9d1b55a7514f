//! An in-memory fake cluster with a root group and one metadata group, which models users, the bucket directory
//! and empty buckets, and counts queries.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::{GatewayRequest, UnreadBody};
use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_data::{DataPath, DataSettings};
use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_api::client::{
    Client, ClusterDisks, CommandResult, DiskService, MetaService, RepairService, ServiceError,
};
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting, DirectoryEntry, DirectoryState, UserRecord};
use cairn_storage_api::meta::{Command, CommandEnvelope, CommandOutcome, Query, QueryResponse, Rejection, RootCommand};
use cairn_storage_api::seal::Keyring;
use cairn_storage_api::status::ClusterOverview;
use cairn_storage_base::types::{
    BucketId, ClusterGeneration, ClusterMap, DiskId, Epoch, GroupEntry, GroupId, ROOT_GROUP, UserId,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

/// The state of the fake Raft groups.
#[derive(Default)]
pub struct FakeClusterState {
    pub users: Vec<UserRecord>,
    pub directory: BTreeMap<String, DirectoryEntry>,
    pub buckets: BTreeMap<BucketId, BucketRecord>,
    /// The user table's contents other than the user records.
    pub identities: UserTable,
    pub settings: BTreeMap<(BucketId, BucketSetting), Bytes>,
    /// The settings epoch of each bucket whose settings have changed.
    pub settings_epochs: BTreeMap<BucketId, u64>,
    /// Buckets that count as not empty, so that `SealBucket`, a step of deleting a bucket, rejects them.
    pub non_empty_buckets: Vec<BucketId>,
    /// The number of root group queries, excluding those for the user table.
    pub root_queries: usize,
    /// The number of user table queries. `tables_sent` counts those that returned the table.
    pub user_queries: usize,
    pub tables_sent: usize,
    /// Overrides the user table's epoch, which by default is a hash of its contents.
    pub user_epoch: Option<u64>,
    /// Releases a pending `Query::UserEpoch` long poll. Until it is notified, no change is pushed.
    pub user_change_available: Arc<tokio::sync::Notify>,
    /// Simulates a root group without a leader: its queries fail after five seconds.
    pub is_leaderless: bool,
    pub generation: ClusterGeneration,
    /// The metadata group's latency per query.
    pub query_latency: Duration,
    last_id: u64,
}

#[derive(Clone, Default)]
pub struct FakeCluster(pub Arc<Mutex<FakeClusterState>>);

/// Builds a `GET /` request from `caller`.
pub fn request_from(caller: Caller) -> GatewayRequest {
    GatewayRequest {
        id: "0123456789ABCDEF".into(),
        caller,
        method: http::Method::GET,
        bucket: String::new(),
        key: String::new(),
        query: RequestParams::default().into(),
        version: RequestedVersion::Current,
        document_len: 0,
        virtual_host: false,
        headers: http::HeaderMap::new().into(),
        signature: None,
        peer: None,
        trail: AuditTrail::default(),
        payload: PayloadEncoding::Unsigned,
        body: UnreadBody::new(Body::empty()),
    }
}

/// Returns the default gateway settings, with a master key for tests.
pub fn test_gateway_settings() -> GatewaySettings {
    GatewaySettings { keyring: Keyring::new(["a master key for tests"]).unwrap(), ..GatewaySettings::default() }
}

/// The Raft group that holds all buckets of the fake cluster.
pub const FAKE_GROUP: GroupId = GroupId(1);

impl FakeCluster {
    pub fn gateway(&self) -> Gateway {
        self.gateway_with_settings(test_gateway_settings())
    }

    pub fn gateway_with_settings(&self, settings: GatewaySettings) -> Gateway {
        let client = Client::new(Arc::new(self.clone()), Arc::new(self.clone()));
        let data = DataPath::new(client.clone(), DataSettings::default());
        Gateway::new(client, data, settings)
    }

    pub fn add_user(&self, name: &str, root: bool) -> Arc<UserRecord> {
        let user = UserRecord {
            display_name: format!("{name}'s name"),
            root,
            ..UserRecord::new(UserId::random(), name, format!("KEY{name}"), format!("secret of {name}"))
        };
        self.0.lock().users.push(user.clone());
        Arc::new(user)
    }

    pub fn add_bucket(&self, name: &str, owner: UserId) -> BucketId {
        let mut state = self.0.lock();
        state.last_id += 1;
        let id = BucketId(state.last_id);
        let record = BucketRecord::new(id, name, owner);
        let entry = state.directory_entry(name, id, owner, DirectoryState::Active);
        state.directory.insert(name.to_owned(), entry);
        state.buckets.insert(id, record);
        id
    }
}

impl FakeClusterState {
    fn directory_entry(&self, name: &str, id: BucketId, owner: UserId, state: DirectoryState) -> DirectoryEntry {
        let name = name.to_owned();
        let region = "us-east-1".to_owned();
        DirectoryEntry { name, id, group: FAKE_GROUP, owner, region, created_ms: 0, state }
    }

    fn apply_root_command(&mut self, command: RootCommand) -> Result<CommandOutcome, Rejection> {
        match command {
            RootCommand::ReserveBucket { name, owner, .. } => {
                if let Some(entry) = self.directory.get(&name) {
                    return Err(Rejection::BucketTaken(Box::new(entry.clone())));
                }
                self.last_id += 1;
                let entry = self.directory_entry(&name, BucketId(self.last_id), owner, DirectoryState::Creating);
                self.directory.insert(name, entry.clone());
                Ok(CommandOutcome::Directory(entry))
            }
            RootCommand::ActivateBucket { name, bucket } => {
                let entry = self.directory.get_mut(&name).filter(|entry| entry.id == bucket);
                entry.ok_or(Rejection::Invalid)?.state = DirectoryState::Active;
                Ok(CommandOutcome::Done)
            }
            RootCommand::FreeBucket { name, bucket }
            | RootCommand::SettleBucket { entry: DirectoryEntry { name, id: bucket, .. }, keep: false } => {
                if self.directory.get(&name).is_some_and(|entry| entry.id == bucket) {
                    self.directory.remove(&name);
                }
                Ok(CommandOutcome::Done)
            }
            RootCommand::AddUser { user } => {
                if self.users.iter().any(|known| known.name == user.name) {
                    return Err(Rejection::Exists);
                }
                self.users.push(user.clone());
                Ok(CommandOutcome::User(Box::new(user)))
            }
            RootCommand::RemoveUser { name } => {
                let index = self.users.iter().position(|user| user.name == name).ok_or(Rejection::NoSuchUser)?;
                self.users.remove(index);
                Ok(CommandOutcome::Done)
            }
            _ => Err(Rejection::Invalid),
        }
    }

    /// Returns the epoch of a bucket's settings.
    fn settings_epoch(&self, bucket: BucketId) -> Option<u64> {
        self.buckets.get(&bucket).map(|_| self.settings_epochs.get(&bucket).copied().unwrap_or(0))
    }

    /// Changes a bucket setting, as another gateway would.
    pub fn set_bucket_setting(&mut self, bucket: BucketId, setting: BucketSetting, value: Option<&str>) {
        let value = value.map(|value| Bytes::copy_from_slice(value.as_bytes()));
        self.apply_command(Command::SetBucketSetting { bucket, setting, value }).unwrap();
    }

    fn apply_envelope(&mut self, envelope: CommandEnvelope) -> Result<CommandOutcome, Rejection> {
        let is_outdated =
            |(bucket, epoch): &(BucketId, u64)| self.settings_epoch(*bucket).is_some_and(|known| known != *epoch);
        match envelope.judged.iter().any(is_outdated) {
            true => Err(Rejection::SettingsChanged),
            false => self.apply_command(envelope.command),
        }
    }

    fn apply_command(&mut self, command: Command) -> Result<CommandOutcome, Rejection> {
        match command {
            Command::Root(command) | Command::Iam { command, .. } => self.apply_root_command(command),
            Command::CreateBucket { bucket } => {
                self.buckets.insert(bucket.id, bucket.clone());
                Ok(CommandOutcome::Bucket(bucket))
            }
            Command::SetBucketSetting { bucket, setting, value } => {
                self.settings_epoch(bucket).ok_or(Rejection::UnknownBucket)?;
                match value {
                    Some(value) => drop(self.settings.insert((bucket, setting), value)),
                    None => drop(self.settings.remove(&(bucket, setting))),
                }
                let epoch = self.settings_epochs.entry(bucket).or_default();
                *epoch += 1;
                Ok(CommandOutcome::Settings(*epoch))
            }
            Command::SealBucket { bucket } if self.non_empty_buckets.contains(&bucket) => {
                Err(Rejection::BucketNotEmpty)
            }
            Command::SealBucket { bucket } => {
                self.buckets.remove(&bucket).map(CommandOutcome::Bucket).ok_or(Rejection::UnknownBucket)
            }
            _ => Err(Rejection::Invalid),
        }
    }

    fn run_query(&mut self, query: Query) -> QueryResponse {
        match query {
            Query::Users => QueryResponse::Users(self.users.clone()),
            Query::UserTable { known } => {
                let epoch = self.user_epoch.unwrap_or_else(|| user_table_epoch(&self.users, &self.identities));
                let table = UserTable { users: self.users.clone(), ..self.identities.clone() };
                let table = (epoch != known).then(|| Box::new(table));
                self.tables_sent += usize::from(table.is_some());
                QueryResponse::UserTable { epoch, table }
            }
            Query::Directory { name } => QueryResponse::Directory(self.directory.get(&name).cloned()),
            Query::DirectoryList { owner, .. } => {
                let owned = |entry: &&DirectoryEntry| owner.is_none_or(|owner| owner == entry.owner);
                QueryResponse::DirectoryList {
                    entries: self.directory.values().filter(owned).cloned().collect(),
                    more: false,
                }
            }
            Query::BucketSettings { bucket } => {
                let bucket_settings = self.settings.iter().filter(|((owner_bucket, _), _)| *owner_bucket == bucket);
                let values = bucket_settings.map(|((_, setting), value)| (*setting, value.clone())).collect();
                QueryResponse::BucketSettings { settings: self.settings_epoch(bucket), values }
            }
            Query::Bucket { bucket } => {
                QueryResponse::Bucket(self.buckets.get(&bucket).cloned().zip(self.settings_epoch(bucket)))
            }
            Query::List { bucket, .. } => {
                QueryResponse::List { settings: self.settings_epoch(bucket), entries: Vec::new(), more: false }
            }
            Query::Versions { bucket, .. } => {
                QueryResponse::Versions { settings: self.settings_epoch(bucket), entries: Vec::new(), more: false }
            }
            _ => QueryResponse::Invalid,
        }
    }
}

/// Derives an epoch that changes whenever the user table does.
fn user_table_epoch(users: &[UserRecord], identities: &UserTable) -> u64 {
    let mut hasher = DefaultHasher::new();
    format!("{identities:?}").hash(&mut hasher);
    for user in users {
        (user.id, &user.display_name, &user.access_key, &user.secret_key).hash(&mut hasher);
    }
    hasher.finish()
}

impl MetaService for FakeCluster {
    fn command(&self, _group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        let result = self.0.lock().apply_envelope(envelope);
        async move { Ok(result) }.boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        let mut state = self.0.lock();
        match query {
            Query::UserEpoch { known } => {
                let change_available = state.user_change_available.clone();
                let response = QueryResponse::UserTable { epoch: known.wrapping_add(1), table: None };
                return async move { change_available.notified().map(|()| Ok(response)).await }.boxed();
            }
            Query::UserTable { .. } => state.user_queries += 1,
            _ if group == ROOT_GROUP => state.root_queries += 1,
            _ => {}
        }
        if group == ROOT_GROUP && state.is_leaderless {
            return async {
                tokio::time::sleep(Duration::from_secs(5)).await;
                Err(ServiceError::Unavailable)
            }
            .boxed();
        }
        let response = state.run_query(query);
        let delay = if group == ROOT_GROUP { Duration::ZERO } else { state.query_latency };
        async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            Ok(response)
        }
        .boxed()
    }
}

impl ClusterDisks for FakeCluster {
    fn map(&self) -> Arc<ClusterMap> {
        let group = |id| GroupEntry::new(id, Vec::new());
        let groups = vec![group(ROOT_GROUP), group(FAKE_GROUP)];
        let generation = self.0.lock().generation.clone();
        Arc::new(ClusterMap { epoch: Epoch(1), groups, generation, ..ClusterMap::default() })
    }

    fn disk(&self, _id: DiskId) -> Option<Arc<dyn DiskService>> {
        None
    }

    fn repair_disk(&self, _: DiskId) -> Option<Arc<dyn RepairService>> {
        None
    }

    fn is_up(&self, _id: DiskId) -> bool {
        false
    }

    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview, ServiceError>> {
        std::future::ready(Err(ServiceError::Unavailable)).boxed()
    }
}
