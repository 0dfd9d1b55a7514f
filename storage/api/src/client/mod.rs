//! The cluster client of gateways and background tasks: metadata groups and disks, local or remote. Groups and disks in
//! the same process are called directly, which is transparent to callers.

pub mod backup;
pub mod blocks;
pub mod cache;
mod clock;
pub mod load;
mod prefetch;
mod ranges;
pub mod restore;
pub mod undelete;
pub mod upgrade;
pub mod usage;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::disk_share::DiskCongested;
use cairn_storage_base::request_context::{PhaseTimer, WaitPhase, record_failure_cause};
use cairn_storage_base::types::{
    BucketId, ChunkId, ClusterLevel, ClusterMap, DiskId, Epoch, GroupId, NodeId, OperationId, UpgradeLevels,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

pub use self::ranges::{MAX_FETCH_BYTES, MAX_PIECES_PER_CALL, RangeService};
use crate::cluster::report::NodeReport;
use crate::meta::record::EventAuthor;
use crate::meta::{
    Command, CommandEnvelope, CommandOutcome, Query, QueryResponse, Rejection, TypedCommand, TypedQuery,
    UnexpectedResponse, queries,
};
use crate::status::{
    ChunkCopyStat, ClusterOverview, DamagedCopy, DiskCondition, LevelReport, ListedChunk, MetadataCheck,
    ScanRequestState, ScanStatus, ScrubStatus,
};

/// Why a call to a Raft group failed. Whether a command took effect is then unknown; it is safe to resend the same
/// envelope, whose operation id prevents a second application.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
pub enum ServiceError {
    /// No leader was found in time, or it could not reach a majority.
    #[error("the metadata group has no reachable leader")]
    Unavailable,
    /// A request queue on the way to the group is full, or the leader is still prefetching the command's rows.
    #[error("too many requests are in progress")]
    Busy,
    /// Most of the metadata group's disks are full. Deletions still work.
    #[error("the metadata group's disks are full")]
    Full,
    /// A limit was exceeded, or the caller and the node are incompatible. Retrying does not help.
    #[error("refused: {0}")]
    Refused(String),
    /// The node formed its cluster by mistake, and refuses writes. Holds the cause and the remedy.
    #[error("{0}")]
    WrongCluster(String),
}

impl From<UnexpectedResponse> for ServiceError {
    fn from(error: UnexpectedResponse) -> Self {
        Self::Refused(error.to_string())
    }
}

/// Why a disk operation failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum DiskError {
    /// The disk does not have the chunk.
    #[error("no such chunk")]
    NotFound,
    /// The copy fails verification. The disk keeps it, and serves its good blocks, until a put replaces it.
    #[error("the chunk is corrupt")]
    Corrupt,
    /// Reading this copy gave an I/O error, as on a bad sector. The copy is kept until a put replaces it.
    #[error("the chunk cannot be read: {0}")]
    Unreadable(String),
    /// No space for new chunks. Reads, deletions and garbage collection still work.
    #[error("the disk is full")]
    Full,
    /// A request queue of the disk is full.
    #[error("the disk is busy")]
    Busy,
    /// The disk is missing, has failed, or does not respond.
    #[error("the disk is unavailable: {0}")]
    Unavailable(String),
    /// The request is invalid: an unknown disk, a bad length, or a hash that does not match the bytes.
    #[error("refused: {0}")]
    Refused(String),
}

impl From<DiskCongested> for DiskError {
    fn from(DiskCongested: DiskCongested) -> Self {
        Self::Busy
    }
}

/// Sends commands and queries to the Raft groups that store metadata.
pub trait MetaService: Send + Sync + 'static {
    /// Commits and applies the command through the group's leader. Retries with the same operation id for about five
    /// seconds. The outer error means that the result is unknown.
    fn command(&self, group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult>;

    /// Runs a linearizable query: it sees everything that was committed before the call.
    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>>;

    /// Returns the disk of the group's leader, if this process knows it without sending a request.
    fn leader(&self, _group: GroupId) -> Option<DiskId> {
        None
    }
}

/// Stores and reads the chunks of one disk, and renews their protection from garbage collection.
pub trait DiskService: Send + Sync + 'static {
    /// Stores the concatenation of `data` as a chunk, and returns after the fsync. An existing copy is verified and
    /// touched instead, which clears any mark for garbage collection.
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>>;

    /// Reads and verifies a byte range of the chunk (`0..len` for all of it). Returns the range in pieces.
    fn get(&self, id: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>>;

    /// Durably records that the chunks are in use and clears their garbage marks. Returns for each chunk whether it
    /// exists and is not known to be damaged.
    fn touch(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>>;
}

/// Returns the offset within a memory page at which a chunk of `len` bytes should start. A buffer with the chunk's
/// on-disk alignment can be written without a copy. The offset is less than a page, and affects only speed.
#[inline]
pub fn chunk_page_offset(len: usize) -> usize {
    u32::try_from(len).map_or(0, cairn_storage_base::layout::record_header_len)
}

/// The additional disk operations of repair and of administrative commands.
pub trait RepairService: DiskService {
    /// Returns the disk's operations for placement by ranges.
    ///
    /// # Errors
    /// The implementation has none.
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Err(DiskError::Refused("the disk does not support placement by ranges".to_owned()))
    }

    /// Lists up to `limit` (at most 16,384) of the disk's chunks in id order, starting after `after`.
    fn list(&self, after: Option<ChunkId>, limit: u32) -> BoxFuture<'_, Result<Vec<ListedChunk>, DiskError>>;

    /// Returns the metadata of each chunk's copy without reading it. A copy known to be damaged counts as absent.
    fn stat(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<ChunkCopyStat>>, DiskError>>;

    /// Returns, for each chunk, the damaged copy that the disk keeps, if any part of one remains.
    fn damaged(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<DamagedCopy>>, DiskError>> {
        std::future::ready(Ok(vec![None; ids.len()])).boxed()
    }

    /// Returns the disk's known problems; `None` if the node's release does not report them.
    fn condition(&self) -> BoxFuture<'_, Result<Option<DiskCondition>, DiskError>> {
        std::future::ready(Ok(None)).boxed()
    }

    /// Returns the total length of the disk's copies and shards; `None` if the node's release does not report it.
    fn chunk_bytes(&self) -> BoxFuture<'_, Result<Option<u64>, DiskError>> {
        std::future::ready(Ok(None)).boxed()
    }

    /// Waits a few seconds for the disk's metadata scan, after starting one if `start` and none is running. `None` if
    /// the node's release has no such scan.
    fn check_metadata(&self, _start: bool) -> BoxFuture<'_, Result<Option<MetadataCheck>, DiskError>> {
        std::future::ready(Ok(None)).boxed()
    }

    /// Returns the disk's scrub status, after starting a new round if `start`.
    fn scrub(&self, start: bool) -> BoxFuture<'_, Result<ScrubStatus, DiskError>>;

    /// Returns the disk's garbage collection status, after requesting a scan if `start`.
    fn walk(&self, start: bool) -> BoxFuture<'_, Result<ScanStatus, DiskError>>;

    /// Returns the state of the last requested [early sweep](crate::meta::garbage), after requesting one if `start`.
    /// Needs cluster level 6.
    fn early_sweep(&self, _start: bool) -> BoxFuture<'_, Result<ScanRequestState, DiskError>> {
        std::future::ready(Err(DiskError::Refused("the disk does not support early sweeps".to_owned()))).boxed()
    }

    /// Reads all of a chunk and verifies it. A corrupt copy is kept, and counts as absent until the next put replaces
    /// it.
    fn verify(&self, id: ChunkId) -> BoxFuture<'_, Result<(), DiskError>>;

    /// Verifies this disk's copy of the chunk, so that the caller may delete its own misplaced copy. Rejected if this
    /// node's cluster map does not have the caller's `epoch`.
    fn hold(&self, id: ChunkId, epoch: Epoch) -> BoxFuture<'_, Result<(), DiskError>>;
}

/// A client for the cluster's metadata groups and disks. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    meta: Arc<dyn MetaService>,
    disks: Arc<dyn ClusterDisks>,
}

/// Gives access to the disks of the cluster map, and reports which are available.
pub trait ClusterDisks: Send + Sync + 'static {
    /// The newest cluster map that this process has seen.
    fn map(&self) -> Arc<ClusterMap>;

    /// Tries to fetch a newer cluster map. For a caller that has reason to doubt [`Self::map`].
    fn refresh_map(&self) -> BoxFuture<'_, ()> {
        std::future::ready(()).boxed()
    }

    /// Returns a handle to a disk, or `None` if it is not in the cluster map.
    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>>;

    /// Returns a handle to a disk that also has the repair operations; see [`Self::disk`].
    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>>;

    /// Whether the disk responded recently. A disk that did not is tried last for reads, and skipped for writes.
    fn is_up(&self, id: DiskId) -> bool;

    /// Whether the disk is open in this process, so that its bytes cross no network.
    fn is_local(&self, _id: DiskId) -> bool {
        false
    }

    /// Returns the cluster level; see [`Client::level`].
    fn level(&self) -> ClusterLevel {
        ClusterLevel::NEWEST
    }

    /// Returns a node's upgrade levels, after raising them to `raise_to` if that is given. `None` if the node's release
    /// predates cluster levels.
    fn level_report(
        &self,
        _node: NodeId,
        _raise_to: Option<UpgradeLevels>,
    ) -> BoxFuture<'_, Result<Option<LevelReport>, ServiceError>> {
        std::future::ready(Err(ServiceError::Unavailable)).boxed()
    }

    /// See [`Client::fetch_scarce_memory_parts`].
    fn scarce_memory(&self, _node: NodeId) -> BoxFuture<'_, Vec<String>> {
        std::future::ready(Vec::new()).boxed()
    }

    /// This process's diagnostic report, if it is a node.
    fn own_report(&self) -> Option<NodeReport> {
        None
    }

    /// Returns the nodes' diagnostic reports; see [`Client::node_reports`].
    fn reports(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        std::future::ready(Vec::new()).boxed()
    }

    /// Returns the state of all nodes and disks, for status output.
    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview, ServiceError>>;
}

impl Client {
    pub fn new(meta: Arc<dyn MetaService>, disks: Arc<dyn ClusterDisks>) -> Self {
        Self { meta, disks }
    }

    /// Adds a cache of frequently read objects, of at most `max_bytes`; 0 disables it. Queries stay linearizable.
    pub fn with_cache(self, max_bytes: usize) -> Self {
        if max_bytes == 0 {
            return self;
        }
        Self { meta: Arc::new(cache::CachingMetaService::new(self.meta, max_bytes)), disks: self.disks }
    }

    /// Sends a command under a new operation id.
    pub async fn submit<C: TypedCommand>(
        &self,
        group: GroupId,
        command: C,
    ) -> Result<Result<C::Response, Rejection>, ServiceError> {
        self.submit_authorized(None, Vec::new(), group, command).await
    }

    /// Sends a command that is applied only if the bucket settings that authorized the request are unchanged. `settings_epochs`
    /// lists each such bucket with its settings epoch (its count of settings changes) at the time of authorization.
    /// `author` is the requester to name in the S3 event notifications that the command causes.
    pub async fn submit_authorized<C: TypedCommand>(
        &self,
        author: Option<Box<EventAuthor>>,
        settings_epochs: Vec<(BucketId, u64)>,
        group: GroupId,
        command: C,
    ) -> Result<Result<C::Response, Rejection>, ServiceError> {
        let envelope = CommandEnvelope {
            operation: OperationId::new(),
            command: command.encode(),
            judged: settings_epochs,
            author,
        };
        Ok(C::decode_applied(self.submit_envelope(group, envelope).await?)?)
    }

    /// Sends a command under an operation id that the caller has issued.
    pub async fn submit_envelope(&self, group: GroupId, envelope: CommandEnvelope) -> CommandResult {
        // Refuse a command above the cluster level: a node of an older release could not decode it.
        let level_check = self.level().require(envelope.command.required_level(), "this command");
        level_check.map_err(|error| ServiceError::Refused(error.to_string()))?;
        let _timer = PhaseTimer::start(WaitPhase::Commit);
        let response = match envelope.command.needs_prefetch() {
            true => prefetch::retry_while_prefetching(envelope, move |envelope| self.meta.command(group, envelope)),
            false => self.meta.command(group, envelope),
        };
        response.await.inspect_err(|error| record_group_failure(group, error))
    }

    /// Runs a linearizable query on a group.
    pub async fn read<Q: TypedQuery>(&self, group: GroupId, query: Q) -> Result<Q::Response, ServiceError> {
        let _timer = PhaseTimer::start(WaitPhase::Lookup);
        Ok(Q::decode(
            self.meta.query(group, query.encode()).await.inspect_err(|error| record_group_failure(group, error))?,
        )?)
    }

    /// Returns for each of up to 10,000 chunks of a group whether an object or an upload needs it. At level 1 a chunk
    /// also counts as needed until the manifests of its deleted objects are collected.
    pub async fn query_which_chunks_needed(
        &self,
        group: GroupId,
        hashes: Vec<[u8; 32]>,
    ) -> Result<Vec<bool>, ServiceError> {
        let count = hashes.len();
        if count == 0 {
            return Ok(Vec::new());
        }
        let needed = match self.level() >= ClusterLevel::V2 {
            true => self.read(group, queries::Needed { hashes }).await?,
            false => self.read(group, queries::Referenced { hashes }).await?,
        };
        if needed.len() == count { Ok(needed) } else { Err(UnexpectedResponse("Needed").into()) }
    }

    /// The cluster level: nothing of a higher level may be stored or sent. The level only rises, and this value may lag
    /// a second or two behind `cairn upgrade finish`.
    pub fn level(&self) -> ClusterLevel {
        self.disks.level()
    }

    pub fn map(&self) -> Arc<ClusterMap> {
        self.disks.map()
    }

    /// Tries to fetch a newer cluster map, and returns the newest one.
    pub async fn refresh_map(&self) -> Arc<ClusterMap> {
        self.disks.refresh_map().await;
        self.map()
    }

    pub fn disk_service(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        self.disks.disk(id)
    }

    pub fn repair_service(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.disks.repair_disk(id)
    }

    pub fn is_up(&self, id: DiskId) -> bool {
        self.disks.is_up(id)
    }

    pub fn is_local(&self, id: DiskId) -> bool {
        self.disks.is_local(id)
    }

    /// Returns another node's [`cairn_storage_base::memory_wait::scarce_parts`], or nothing if it does not respond or its
    /// release does not report them.
    pub async fn fetch_scarce_memory_parts(&self, node: NodeId) -> Vec<String> {
        self.disks.scarce_memory(node).await
    }

    /// Returns the available diagnostic reports of the nodes. For a node that is down, its last report is returned.
    pub async fn node_reports(&self) -> Vec<NodeReport> {
        self.disks.reports().await
    }

    /// Returns the state of all nodes and disks, for status output.
    ///
    /// # Errors
    /// No node responds.
    pub async fn fetch_overview(&self) -> Result<ClusterOverview, ServiceError> {
        self.disks.overview().await
    }
}

#[cold]
fn record_group_failure(group: GroupId, error: &ServiceError) {
    record_failure_cause(format_args!("group {group}: {error}"));
}

/// The untyped forms of [`Client::read`], [`Client::submit`] and [`Client::submit_authorized`].
impl Client {
    pub async fn query(&self, group: GroupId, query: Query) -> Result<QueryResponse, ServiceError> {
        self.read(group, query).await
    }

    pub async fn command(&self, group: GroupId, command: Command) -> CommandResult {
        self.submit(group, command).await
    }

    pub async fn command_with_epochs(
        &self,
        settings_epochs: Vec<(BucketId, u64)>,
        group: GroupId,
        command: Command,
    ) -> CommandResult {
        self.submit_authorized(None, settings_epochs, group, command).await
    }

    pub async fn command_with_author(
        &self,
        author: Option<Box<EventAuthor>>,
        settings_epochs: Vec<(BucketId, u64)>,
        group: GroupId,
        command: Command,
    ) -> CommandResult {
        self.submit_authorized(author, settings_epochs, group, command).await
    }
}

/// The outcome of a command or its rejection, if its group responded.
pub type CommandResult = Result<Result<CommandOutcome, Rejection>, ServiceError>;
