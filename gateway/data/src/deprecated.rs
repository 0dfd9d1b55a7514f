//! The released names of renamed methods and constants. No other code in the workspace uses them.

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::{Checksum, ChecksumAlgorithm, PartDigests};
use cairn_storage_base::types::{ClusterLevel, GroupId, StorageRule};
use futures::Stream;
use futures::future::BoxFuture;
use http::HeaderMap;
use tokio::time::Instant;

use crate::{
    AgeTimer, DataKey, DataPath, GcProtection, IncomingBody, NonceAndTag, PendingPieces, ReadError, ReadPlan,
    ResponseReservation, UploadedBody,
};

impl AgeTimer {
    #[deprecated(note = "renamed to `start`")]
    pub fn now() -> Self {
        Self::start()
    }
}

impl DataKey {
    #[deprecated(note = "renamed to `reveals_md5`")]
    pub fn tells_md5(&self) -> bool {
        self.reveals_md5()
    }

    #[deprecated(note = "renamed to `etag_digest`")]
    pub fn etag(&self, md5: [u8; 16]) -> [u8; 16] {
        self.etag_digest(md5)
    }

    #[deprecated(note = "renamed to `encrypt_inline`")]
    pub fn seal_inline(&self, plaintext: &mut [u8]) -> Option<NonceAndTag> {
        self.encrypt_inline(plaintext)
    }

    #[deprecated(note = "renamed to `decrypt_inline`")]
    pub fn open_inline(&self, ciphertext: &[u8], nonce_and_tag: &NonceAndTag) -> Option<Vec<u8>> {
        self.decrypt_inline(ciphertext, nonce_and_tag)
    }

    #[deprecated(note = "renamed to `seal_metadata`")]
    pub fn seal_apart(&self, plaintext: Vec<u8>) -> Option<Vec<u8>> {
        self.seal_metadata(plaintext)
    }

    #[deprecated(note = "renamed to `unseal_metadata`")]
    pub fn open_apart(&self, ciphertext: &[u8]) -> Option<Vec<u8>> {
        self.unseal_metadata(ciphertext)
    }
}

impl DataPath {
    #[deprecated(note = "renamed to `pause_if_gc_may_free_space`")]
    pub async fn wait_for_space(&self, since: &mut Option<Instant>) -> Result<(), S3Error> {
        self.pause_if_gc_may_free_space(since).await
    }

    #[deprecated(note = "renamed to `reserve_response_memory`")]
    pub async fn reserve_response(&self, len: u64) -> Option<ResponseReservation> {
        self.reserve_response_memory(len).await
    }

    #[deprecated(note = "renamed to `with_storage_rule`")]
    pub fn with_rule(&self, rule: StorageRule) -> Self {
        self.with_storage_rule(rule)
    }

    #[deprecated(note = "renamed to `default_storage_rule`")]
    pub fn default_rule(&self) -> StorageRule {
        self.default_storage_rule()
    }

    #[deprecated(note = "renamed to `cluster_level`")]
    pub fn level(&self) -> ClusterLevel {
        self.cluster_level()
    }

    #[deprecated(note = "renamed to `require_second_node`")]
    pub fn check_second_node(&self) -> Result<(), S3Error> {
        self.require_second_node()
    }

    #[deprecated(note = "renamed to `store_body`")]
    pub async fn store(&self, group: GroupId, incoming: IncomingBody) -> Result<UploadedBody, S3Error> {
        self.store_body(group, incoming).await
    }

    #[deprecated(note = "renamed to `read_stream`")]
    pub fn read(
        &self,
        group: GroupId,
        plan: ReadPlan,
    ) -> impl Stream<Item = Result<Bytes, ReadError>> + Send + 'static + use<> {
        self.read_stream(group, plan)
    }

    #[deprecated(note = "renamed to `compute_digests`")]
    pub async fn digest(
        &self,
        group: GroupId,
        plan: ReadPlan,
        algorithm: ChecksumAlgorithm,
    ) -> Result<(PartDigests, Option<Checksum>), S3Error> {
        self.compute_digests(group, plan, algorithm).await
    }

    #[deprecated(note = "renamed to `open_response_body`")]
    pub async fn open(&self, group: GroupId, plan: ReadPlan) -> Result<Body, S3Error> {
        self.open_response_body(group, plan).await
    }

    #[deprecated(note = "renamed to `protect_from_gc`")]
    pub fn protect(&self, group: GroupId, body: &NewBody) -> Option<GcProtection> {
        self.protect_from_gc(group, body)
    }

    #[deprecated(note = "renamed to `protect_source_from_gc`")]
    pub fn protect_source(&self, group: GroupId, plan: &ReadPlan) -> GcProtection {
        self.protect_source_from_gc(group, plan)
    }

    #[deprecated(note = "renamed to `retouch_chunks`")]
    pub async fn retouch(&self, group: GroupId, body: &mut NewBody) -> Result<AgeTimer, S3Error> {
        self.retouch_chunks(group, body).await
    }
}

impl IncomingBody {
    #[deprecated(note = "renamed to `from_headers_with_limit`")]
    pub fn up_to(limit: u64, headers: &HeaderMap, payload: PayloadEncoding, body: Body) -> Result<Self, S3Error> {
        Self::from_headers_with_limit(limit, headers, payload, body)
    }

    #[deprecated(note = "renamed to `from_headers_or_empty`")]
    pub fn up_to_with_optional_length(
        limit: u64,
        headers: &HeaderMap,
        payload: PayloadEncoding,
        body: Body,
    ) -> Result<Self, S3Error> {
        Self::from_headers_or_empty(limit, headers, payload, body)
    }
}

impl PendingPieces {
    #[deprecated(note = "renamed to `wait_or_queue_repair`")]
    pub fn finish(self) -> BoxFuture<'static, ()> {
        self.wait_or_queue_repair()
    }
}

impl ResponseReservation {
    #[deprecated(note = "renamed to `attach_to`")]
    pub fn hold(self, bytes: Bytes) -> Bytes {
        self.attach_to(bytes)
    }
}
