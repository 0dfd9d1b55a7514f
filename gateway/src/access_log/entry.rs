//! The lines of one request: its own, one for each key of DeleteObjects, and one in the log of a copy's source.
//!
//! Source: S3 User Guide, "Amazon S3 server access log format", with "Additional logging for copy operations".

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::HeaderMap;
use parking_lot::Mutex;

use super::line::{self, Ended, Seen};
use crate::error::Code;
use crate::gate::Bucket;
use crate::gateway::Gateway;
use crate::operation::{Operation, Version};
use crate::ops::object::source::CopySource;

/// What only the gate and the operation know. They tell the request's trail.
#[derive(Default)]
pub struct Notes {
    /// What was allowed last needed an ACL.
    pub by_acl: bool,
    pub deleted: Vec<Deleted>,
    /// In bytes, once the source of a copy was opened.
    pub source_len: Option<u64>,
}

/// One key of DeleteObjects, as the client named it.
pub struct Deleted {
    pub key: String,
    pub version: Option<String>,
    pub error: Option<Code>,
}

/// A bucket that may have a log, as it was known when the request began: a change of its settings makes it forgotten.
pub struct Log(Option<Arc<Bucket>>);

impl Log {
    /// `None` where no bucket has one, or this one is known not to.
    pub fn of(gateway: &Gateway, bucket: &str) -> Option<Self> {
        if !is_any_wanted(gateway) {
            return None;
        }
        let known = gateway.known_bucket(bucket);
        known.as_ref().is_none_or(|known| known.logging.is_some()).then_some(Self(known))
    }

    fn bucket(self, gateway: &Gateway, name: &str) -> Option<Arc<Bucket>> {
        self.0.or_else(|| gateway.known_bucket(name))
    }
}

fn is_any_wanted(gateway: &Gateway) -> bool {
    gateway.0.access_logs.wanted.load(Ordering::Relaxed)
}

/// The source of a copy, in a bucket that may have a log.
pub struct Source {
    log: Log,
    object: CopySource,
    step: &'static str,
}

impl Source {
    /// `None` for other operations, and as [`Log::of`].
    pub fn of(gateway: &Gateway, operation: Operation, headers: &HeaderMap) -> Option<Self> {
        let step = match operation {
            Operation::CopyObject => "REST.COPY.OBJECT_GET",
            Operation::UploadPartCopy => "REST.COPY.PART_GET",
            _ => return None,
        };
        if !is_any_wanted(gateway) {
            return None;
        }
        let object = CopySource::from_headers(headers).ok()?;
        Some(Self { log: Log::of(gateway, &object.bucket)?, object, step })
    }
}

/// The lines are written when this is dropped, so that a request whose client went away has them, too.
pub struct Entry {
    gateway: Gateway,
    notes: Arc<Mutex<Notes>>,
    /// Of the bucket that the request is sent to.
    pub log: Option<Log>,
    pub source: Option<Source>,
    pub seen: Seen,
    pub ended: Ended,
}

impl Entry {
    /// For no log yet.
    pub fn new(gateway: Gateway, notes: Arc<Mutex<Notes>>, seen: Seen, ended: Ended) -> Self {
        Self { gateway, notes, log: None, source: None, seen, ended }
    }

    /// Adds a line of what `seen` and `ended` say now.
    fn write(&mut self, bucket: &Arc<Bucket>, by_acl: bool) {
        let Some(logging) = &bucket.logging else { return };
        self.ended.by_acl = by_acl && self.ended.error != Some(Code::AccessDenied) && bucket.ownership.has_acls();
        let line = line::write(&self.seen, &self.ended, &bucket.owner);
        self.gateway.0.access_logs.push(&self.gateway, bucket, logging, self.ended.at_ms, &line);
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let Notes { by_acl, deleted, source_len } = std::mem::take(&mut *self.notes.lock());
        if let Some(bucket) = self.log.take().and_then(|log| log.bucket(&self.gateway, &self.seen.bucket)) {
            self.write(&bucket, by_acl);
            for Deleted { key, version, error } in deleted {
                self.ended.step = Some("BATCH.DELETE.OBJECT");
                self.ended.status = Some(error.map_or(204, |code| code.status().as_u16()));
                (self.seen.key, self.ended.version, self.ended.error) = (key, version, error);
                self.write(&bucket, by_acl);
            }
        }
        if let Some(Source { log, object, step }) = self.source.take()
            && let Some(bucket) = log.bucket(&self.gateway, &object.bucket)
        {
            (self.seen.bucket, self.seen.key) = (object.bucket, object.key);
            (self.ended.step, self.ended.object_len) = (Some(step), source_len);
            self.ended.version = match object.version {
                Version::Current => None,
                Version::Null => Some("null".to_owned()),
                Version::Id(id) => Some(id),
            };
            // The line is about the read, whatever became of the write.
            if source_len.is_some() {
                (self.ended.status, self.ended.error) = (Some(200), None);
            }
            self.write(&bucket, by_acl);
        }
    }
}
