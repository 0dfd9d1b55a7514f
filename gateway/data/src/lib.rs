//! The object data path. Writes: decode, verify, split into chunks, compress, hash, erasure-code, place, send and
//! count acknowledgements. Reads: choose a copy or shard, read ahead, reconstruct and verify.
//!
//! This crate makes nothing visible. It produces durable chunks and a [`NewBody`] that lists them, which the operation
//! publishes with a metadata command. It knows nothing about buckets, object keys or XML.

mod age_timer;
mod block_memory;
mod boundaries;
mod chunk_cache;
mod cipher;
#[cfg(test)]
mod coded_test;
mod compression;
mod decode;
mod deprecated;
#[cfg(test)]
mod early_collection_test;
mod error;
#[cfg(test)]
mod fake;
mod hash;
pub mod in_flight;
mod incoming_body;
mod multi_md5;
mod parallel;
mod pool;
mod protection;
mod quorum;
mod read;
mod read_plan;
mod repair_reports;
mod response_budget;
mod restore;
mod rounds;
#[cfg(test)]
mod rules_test;
mod settings;
mod shared;
mod slow_disks;
mod space_wait;
mod store;
mod uploaded_body;
mod write;

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::{Checksum, ChecksumAlgorithm, PartDigests};
use cairn_storage_base::types::{ChunkId, ClusterLevel, GroupId, StorageRule};
use cairn_storage_base::{memory, placement, runtime};
use futures::future::BoxFuture;
use futures::{Stream, StreamExt, TryFutureExt};
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::age_timer::AgeTimer;
pub use self::cipher::{DataKey, NonceAndTag, encrypted_len};
pub use self::decode::decode_chunk;
pub use self::error::ReadError;
use self::hash::{BodyHasher, HashScheduler};
pub use self::incoming_body::IncomingBody;
use self::incoming_body::{BodySource, BodySpec};
use self::pool::UploadBufferBudget;
pub use self::protection::GcProtection;
use self::protection::{GcProtector, ProtectedTransfer};
use self::read::{ChunkFetcher, ObjectReadStream};
pub use self::read_plan::ReadPlan;
pub use self::response_budget::ResponseReservation;
use self::response_budget::{ResponseBudget, ResponseClass};
pub use self::settings::DataSettings;
use self::settings::PlacementFn;
use self::shared::DataPathState;
use self::store::CommitTiming;
pub use self::uploaded_body::{UploadedBody, with_current_age};
use self::write::ChunkSender;
pub use self::write::PendingPieces;

/// The data path of this process. One for each process; cheap to clone.
#[derive(Clone)]
pub struct DataPath {
    shared: Arc<DataPathState>,
    /// How unencrypted bodies are stored.
    storage_rule: StorageRule,
}

impl DataPath {
    /// Creates the data path. The settings must be valid; see [`DataSettings::validate`].
    pub fn new(client: Client, settings: DataSettings) -> Self {
        Self::with_placement_and_cpus(client, settings, placement::ranked_disks, runtime::cpu_count())
    }

    fn with_placement_and_cpus(client: Client, settings: DataSettings, placement_fn: PlacementFn, cpus: usize) -> Self {
        let budget = ResponseBudget::new(settings.read_pool_bytes);
        let writer = ChunkSender::new(client.clone(), placement_fn, &settings);
        let protector = GcProtector::new(client.clone(), writer.clone());
        let shared = Arc::new(DataPathState {
            client: client.clone(),
            upload_budget: UploadBufferBudget::new(settings.pool_bytes, memory::lendable_bytes(), settings.pool_wait),
            writer,
            reader: Arc::new(ChunkFetcher::new(
                client,
                placement_fn,
                settings.clone(),
                budget.clone(),
                protector.clone(),
                cpus,
            )),
            protector,
            response_budget: budget,
            hash_scheduler: HashScheduler::for_cpus(cpus),
            hashing_resumed: Notify::new(),
            settings,
        });
        Self { shared, storage_rule: StorageRule::default() }
    }

    /// Returns a handle to the same data path that stores unencrypted bodies under `rule`. A rule other than the
    /// default needs cluster level 4.
    #[must_use]
    pub fn with_storage_rule(&self, rule: StorageRule) -> Self {
        Self { shared: self.shared.clone(), storage_rule: rule }
    }

    /// The cluster's default storage rule.
    pub fn default_storage_rule(&self) -> StorageRule {
        self.shared.client.map().storage_rule
    }

    /// The cluster level, which limits the formats that may be stored.
    pub fn cluster_level(&self) -> ClusterLevel {
        self.shared.client.level()
    }

    /// Whether a new body of `len` bytes may be stored in the metadata of `group`.
    pub fn is_short_enough_to_inline(&self, group: GroupId, len: u64) -> bool {
        self.shared.is_short_enough_to_inline(group, len)
    }

    /// Fails with `ServiceUnavailable` if a new object could reach only one node of a cluster that requires two.
    /// [`Self::store_body`] checks this itself; operations that create an object from stored data must call it.
    pub fn require_second_node(&self) -> Result<(), S3Error> {
        self.shared.writer.require_second_node()
    }

    /// Reads a whole body, verifies its declared length and checksums, and stores it. On success its chunks are fsynced
    /// on a quorum of disks; see `quorum`. On failure nothing becomes visible.
    ///
    /// Body errors: `IncompleteBody`, `RequestTimeout`, `XAmzContentSHA256Mismatch`, `SignatureDoesNotMatch`,
    /// `BadDigest`, `InvalidRequest`. Cluster errors: `SlowDown`, `StorageFull`, `ServiceUnavailable`, `InternalError`.
    pub async fn store_body(&self, group: GroupId, incoming: IncomingBody) -> Result<UploadedBody, S3Error> {
        self.store_with_digests(group, incoming).await.map(|(stored, _)| stored)
    }

    /// Like [`Self::store_body`], and also returns the digests. They include the CRC64NVME if it was requested or the
    /// body is an unencrypted part.
    pub async fn store_with_digests(
        &self,
        group: GroupId,
        incoming: IncomingBody,
    ) -> Result<(UploadedBody, PartDigests), S3Error> {
        let (source, spec) = incoming.into_source_and_spec();
        self.store_body_from_source(group, source, spec).await
    }

    /// Like [`Self::store_with_digests`], but the caller waits for the pieces beyond the quorum after its commit.
    pub fn store_to_quorum(
        &self,
        group: GroupId,
        incoming: IncomingBody,
    ) -> BoxFuture<'_, Result<(UploadedBody, PartDigests, PendingPieces), S3Error>> {
        let (source, spec) = incoming.into_source_and_spec();
        Box::pin(store::store_body(&self.shared, group, source, spec, self.storage_rule, CommitTiming::AtQuorum))
    }

    /// Boxed, so that each calling crate does not compile the write path again.
    fn store_body_from_source(
        &self,
        group: GroupId,
        source: BodySource,
        spec: BodySpec,
    ) -> BoxFuture<'_, Result<(UploadedBody, PartDigests), S3Error>> {
        let store_future =
            store::store_body(&self.shared, group, source, spec, self.storage_rule, CommitTiming::AfterAllPieces);
        Box::pin(store_future.map_ok(|(stored, digests, _)| (stored, digests)))
    }

    /// Stores data from within the cluster, as [`Self::store_body`] does a request body. Used for copies between
    /// metadata groups, and for UploadPartCopy. The stream must yield exactly `length` bytes.
    pub async fn store_stream(
        &self,
        group: GroupId,
        stream: impl Stream<Item = Result<Bytes, S3Error>> + Send + 'static,
        length: u64,
        checksum: checksum::RequestedChecksum,
        may_inline: bool,
        key: Option<DataKey>,
    ) -> Result<UploadedBody, S3Error> {
        let spec = BodySpec { length, is_exact: true, sha256: None, md5: None, checksum, may_inline, key };
        self.store_body_from_source(group, BodySource::Stream(stream.boxed()), spec).await.map(|(stored, _)| stored)
    }

    /// Like [`Self::store_stream`] for a part, which is never inline. Also returns the part's digests.
    pub async fn store_part_stream(
        &self,
        group: GroupId,
        stream: impl Stream<Item = Result<Bytes, S3Error>> + Send + 'static,
        length: u64,
        checksum: checksum::RequestedChecksum,
        key: Option<DataKey>,
    ) -> Result<(UploadedBody, PartDigests), S3Error> {
        let spec = BodySpec { length, is_exact: true, sha256: None, md5: None, checksum, may_inline: false, key };
        self.store_body_from_source(group, BodySource::Stream(stream.boxed()), spec).await
    }

    /// Stores the `len` bytes of a chunk from a backup unchanged, as copies or shards, and replaces damaged pieces of
    /// it. On success the chunk is fsynced on a quorum of disks. Returns whether all of its assigned disks have it.
    ///
    /// Fails with `BadDigest` if the bytes do not have the hash in `id`, and otherwise as [`Self::store_body`] does.
    pub async fn restore_chunk(
        &self,
        id: ChunkId,
        len: usize,
        bytes: impl Stream<Item = Result<Bytes, S3Error>>,
    ) -> Result<bool, S3Error> {
        Box::pin(restore::restore_chunk(&self.shared, id, len, bytes)).await
    }

    /// Streams the byte range that `plan` describes, with read-ahead, for a server-side copy. The source disk verifies
    /// each buffer. The stream ends after an error. Each buffer must be dropped before the next is requested, because
    /// the stream waits for that when memory is scarce.
    pub fn read_stream(
        &self,
        group: GroupId,
        plan: ReadPlan,
    ) -> impl Stream<Item = Result<Bytes, ReadError>> + Send + 'static + use<> {
        ObjectReadStream::new(self.shared.reader.clone(), group, plan).into_stream()
    }

    /// Reads the byte range that `plan` describes, and returns the digests and checksum of its plaintext.
    pub async fn compute_digests(
        &self,
        group: GroupId,
        plan: ReadPlan,
        algorithm: ChecksumAlgorithm,
    ) -> Result<(PartDigests, Option<Checksum>), S3Error> {
        let len = plan.last.saturating_add(1).saturating_sub(plan.first);
        let body_hasher = Box::new(BodyHasher::for_part(false, Some(algorithm)));
        let hashes =
            self.shared.hash_scheduler.hash_stream(self.read_stream(group, plan).boxed(), len, body_hasher).await?;
        Ok((PartDigests { md5: hashes.md5, crc64: hashes.crc64 }, hashes.checksum))
    }

    /// Returns the byte range that `plan` describes as a response body of known length, once the first bytes have
    /// arrived. A failure before then is `ServiceUnavailable`, `SlowDown` or `InternalError`; a later one aborts the
    /// connection. When memory is scarce, the body waits for each frame to be dropped before it yields the next.
    pub async fn open_response_body(&self, group: GroupId, plan: ReadPlan) -> Result<Body, S3Error> {
        Ok(ObjectReadStream::new(self.shared.reader.clone(), group, plan).prefetch_into_body().await?)
    }

    /// Reserves memory budget for a response of `len` bytes that is already in memory. Returns `None` if too many
    /// responses are waiting for their clients.
    pub async fn reserve_response_memory(&self, len: u64) -> Option<ResponseReservation> {
        self.shared
            .response_budget
            .reserve_for_buffered_response(len, ResponseClass::for_len(len), self.shared.settings.pool_wait)
            .await
    }

    /// Like [`Self::reserve_response_memory`], for a backup's data. A slow backup then delays no other response.
    pub async fn reserve_backup_response(&self, len: u64) -> Option<ResponseReservation> {
        self.shared
            .response_budget
            .reserve_for_buffered_response(len, ResponseClass::Backup, self.shared.settings.pool_wait)
            .await
    }

    /// Protects the chunks of a stored body, if it has any, from early garbage collection while its commit is delayed.
    pub fn protect_from_gc(&self, group: GroupId, body: &NewBody) -> Option<GcProtection> {
        matches!(body, NewBody::Chunks { .. })
            .then(|| self.shared.protector.protect(group, ProtectedTransfer::Commit(body.clone())))
    }

    /// Protects an object's chunks from early garbage collection between several reads of `plan`.
    pub fn protect_source_from_gc(&self, group: GroupId, plan: &ReadPlan) -> GcProtection {
        self.shared.protector.protect(group, ProtectedTransfer::Download(plan.manifest))
    }

    /// Pauses a write that found the disks full, which the caller then tries again. `since` is `None` in the first
    /// call.
    /// Fails with `StorageFull` unless garbage collection is freeing space, and with `SlowDown` if that takes too long.
    pub async fn pause_if_gc_may_free_space(&self, since: &mut Option<Instant>) -> Result<(), S3Error> {
        self.shared.writer.space_waiter.pause_if_gc_may_free_space(since).await
    }

    /// Renews the protection of the body's chunks from garbage collection, after a commit was rejected with
    /// `Rejection::TouchTooOld`, and updates their disks and age in `body`. Returns the new [`UploadedBody::since`].
    /// Fails with `ServiceUnavailable` if too few disks still have a chunk; the client must then upload the body again.
    pub async fn retouch_chunks(&self, group: GroupId, body: &mut NewBody) -> Result<AgeTimer, S3Error> {
        self.shared
            .writer
            .retouch_chunks_and_update_body(group, body)
            .await
            .inspect(|_| self.shared.protector.release_restored(group, body))
    }
}
