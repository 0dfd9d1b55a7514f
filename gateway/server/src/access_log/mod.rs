//! Writes a request's access log lines: its own, one per key of DeleteObjects, and one for a copy's source bucket.
//!
//! Source: S3 User Guide, "Amazon S3 server access log format", with "Additional logging for copy operations".

mod line;

use std::sync::Arc;

use cairn_gateway_core::audit::{AccessLogNotes, LoggedDeletion};
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::gateway::access_logs::PutLogObjectFn;
use cairn_gateway_ops::as_owner;
use cairn_gateway_protocol::bucket_name::strip_view_suffix;
use cairn_gateway_protocol::copy_source::CopySource;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::operation::{Operation, RequestedVersion};
use http::HeaderMap;
use parking_lot::Mutex;

pub use self::line::{LoggedOutcome, LoggedRequest};

/// The cached settings, if any, of a bucket that may have access logging enabled. They are captured when the request
/// starts, because a request that changes the settings evicts them from the cache.
pub struct AccessLogTarget(Option<Arc<Bucket>>);

impl AccessLogTarget {
    /// Captures the cached settings of `bucket`. Returns `None` if no bucket has logging enabled, or if this bucket is
    /// known to have it disabled. Requests on a view of a bucket go to that bucket's log.
    pub fn for_bucket(gateway: &Gateway, bucket: &str) -> Option<Self> {
        if !gateway.access_logs().is_enabled() {
            return None;
        }
        let cached = gateway.cached_bucket(strip_view_suffix(bucket));
        cached.as_ref().is_none_or(|cached| cached.logging.is_some()).then_some(Self(cached))
    }

    fn into_bucket(self, gateway: &Gateway, name: &str) -> Option<Arc<Bucket>> {
        self.0.or_else(|| gateway.cached_bucket(strip_view_suffix(name)))
    }
}

/// The source of a copy, in a bucket that may have logging enabled.
pub struct LoggedCopySource {
    target: AccessLogTarget,
    object: CopySource,
    step: &'static str,
}

impl LoggedCopySource {
    /// Captures the source of a copy. Returns `None` for other operations, and in the same cases as [`AccessLogTarget::for_bucket`].
    pub fn for_request(gateway: &Gateway, operation: Operation, headers: &HeaderMap) -> Option<Self> {
        let step = match operation {
            Operation::CopyObject => "REST.COPY.OBJECT_GET",
            Operation::UploadPartCopy => "REST.COPY.PART_GET",
            _ => return None,
        };
        if !gateway.access_logs().is_enabled() {
            return None;
        }
        let object = CopySource::from_headers(headers).ok()?;
        Some(Self { target: AccessLogTarget::for_bucket(gateway, &object.bucket)?, object, step })
    }
}

/// A request's pending access log lines. They are written on drop, so they are logged even if the client disconnects.
pub struct AccessLogEntry {
    gateway: Gateway,
    notes: Arc<Mutex<AccessLogNotes>>,
    /// The log of the bucket that the request addresses.
    pub log: Option<AccessLogTarget>,
    pub source: Option<LoggedCopySource>,
    pub seen: LoggedRequest,
    pub ended: LoggedOutcome,
}

impl AccessLogEntry {
    /// Creates an entry that is not attached to any bucket's access log yet.
    pub fn new(
        gateway: Gateway,
        notes: Arc<Mutex<AccessLogNotes>>,
        request: LoggedRequest,
        outcome: LoggedOutcome,
    ) -> Self {
        Self { gateway, notes, log: None, source: None, seen: request, ended: outcome }
    }

    /// Queues a line built from the current values of `seen` and `ended`.
    fn queue_line(&mut self, bucket: &Arc<Bucket>, by_acl: bool) {
        let Some(logging) = &bucket.logging else { return };
        self.ended.by_acl = by_acl && self.ended.error != Some(Code::AccessDenied) && bucket.ownership.enables_acls();
        let line = line::format_line(&self.seen, &self.ended, &bucket.owner);
        let put: PutLogObjectFn = |gateway, owner, location, headers, body| {
            Box::pin(as_owner::put_object_as_owner(gateway, owner, location, headers, body))
        };
        self.gateway.access_logs().buffer_or_drop_line(&self.gateway, put, bucket, logging, self.ended.at_ms, &line);
    }
}

impl Drop for AccessLogEntry {
    fn drop(&mut self) {
        let AccessLogNotes { by_acl, deleted, source_len, rejected_arn } = std::mem::take(&mut *self.notes.lock());
        self.ended.rejected_arn = rejected_arn;
        if let Some(bucket) = self.log.take().and_then(|target| target.into_bucket(&self.gateway, &self.seen.bucket)) {
            self.queue_line(&bucket, by_acl);
            for LoggedDeletion { key, version, error } in deleted {
                self.ended.step = Some("BATCH.DELETE.OBJECT");
                self.ended.status = Some(error.map_or(204, |code| code.status().as_u16()));
                (self.seen.key, self.ended.version, self.ended.error) = (key, version, error);
                self.queue_line(&bucket, by_acl);
            }
        }
        if let Some(LoggedCopySource { target, object, step }) = self.source.take()
            && let Some(bucket) = target.into_bucket(&self.gateway, &object.bucket)
        {
            (self.seen.bucket, self.seen.key) = (object.bucket, object.key);
            (self.ended.step, self.ended.object_len) = (Some(step), source_len);
            self.ended.version = match object.version {
                RequestedVersion::Current => None,
                RequestedVersion::Null => Some("null".to_owned()),
                RequestedVersion::Id(id) => Some(id),
            };
            // This line describes the read, regardless of whether the write succeeded.
            if source_len.is_some() {
                (self.ended.status, self.ended.error) = (Some(200), None);
            }
            self.queue_line(&bucket, by_acl);
        }
    }
}
