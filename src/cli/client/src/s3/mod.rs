//! Wrapper around the AWS SDK, which no other module uses. The SDK's futures are large and slow to compile, so each
//! operation is sent from one place, boxed. Object names are encrypted and decrypted at this boundary.

mod buckets;
mod connect;
mod derivation;
mod error;
mod history;
mod locks;
mod objects;
mod profiles;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context, Result};
use aws_sdk_s3::primitives::DateTime;
use serde::Serialize;

pub use self::buckets::{ClientListCursor, ListKind, ObjectRemoval};
pub use self::connect::{load_profile_keys, parse_endpoint};
use crate::checksum::{ClientChecksum, Crc64};
use crate::names::NameCipher;

/// An endpoint with its credentials.
pub struct SdkStore {
    /// The prefix of this store's paths in messages: `s3://` or `ALIAS/`.
    label: String,
    /// The endpoint's URL, or the text `AWS` if none is configured.
    pub endpoint: String,
    /// The flags, each after a space, that a suggested command needs to reach this store.
    pub command_flags: String,
    client: aws_sdk_s3::Client,
    names: Arc<NameCipher>,
    content_md5: bool,
    /// `None` for AWS and for anonymous requests.
    history: Option<history::HistoryApiConnection>,
}

impl SdkStore {
    /// Returns the URL, unless the store is AWS or its paths start with an alias.
    pub fn url_unless_alias_or_aws(&self) -> Option<String> {
        (self.label == "s3://" && self.endpoint != "AWS").then(|| self.endpoint.clone())
    }
}

/// The location of an object or folder in a store: a bucket and an object key or key prefix.
#[derive(Clone)]
pub struct RemoteObject {
    pub store: Arc<SdkStore>,
    pub bucket: String,
    pub key: String,
    pub version: Option<String>,
}

impl RemoteObject {
    pub fn with_key(&self, key: &str) -> Self {
        Self { store: self.store.clone(), bucket: self.bucket.clone(), key: key.to_owned(), version: None }
    }

    /// Decrypts a key of this store. Returns `None` if it was stored with another `--names-key`.
    pub fn decrypt_key_name(&self, stored: &str) -> Option<String> {
        self.store.names.decrypt_or_flag_foreign(stored)
    }

    pub fn stored_key(&self) -> Result<String> {
        self.store.names.to_stored_name(&self.key)
    }
}

impl fmt::Display for RemoteObject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}/{}", self.store.label, self.bucket, self.key)
    }
}

/// Attributes that are set when an object is written.
#[derive(Clone, Default, PartialEq, Eq, Serialize)]
pub struct WriteAttributes {
    pub content_type: Option<String>,
    pub content_encoding: Option<String>,
    pub content_language: Option<String>,
    pub content_disposition: Option<String>,
    pub cache_control: Option<String>,
    pub expires: Option<String>,
    pub website_redirect: Option<String>,
    pub storage_class: Option<String>,
    pub server_side_encryption: Option<String>,
    pub kms_key_id: Option<String>,
    pub metadata: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
}

/// The result of HeadObject.
#[derive(Clone, PartialEq, Eq)]
pub struct RemoteHead {
    pub size: u64,
    pub modified: SystemTime,
    pub etag: String,
    pub version: Option<String>,
    pub checksum: Option<ClientChecksum>,
    pub has_tags: bool,
    /// The attributes in the response headers. Tags are not included, because they need another request.
    pub attributes: Box<WriteAttributes>,
}

impl RemoteHead {
    pub fn crc64(&self) -> Option<Crc64> {
        self.checksum.as_ref()?.crc64()
    }
}

/// Precondition of a write.
#[derive(Clone)]
pub enum ClientWriteCondition {
    Any,
    Absent,
    ETag(String),
}

/// An uploaded part.
#[derive(Clone)]
pub struct SentPart {
    pub number: i32,
    pub size: u64,
    pub etag: String,
    pub crc64: Option<Crc64>,
}

fn require_time(time: Option<DateTime>) -> Result<SystemTime> {
    time.and_then(|time| time.try_into().ok()).context("the response has no modification time: is this an S3 endpoint?")
}

fn require_size(size: Option<i64>) -> Result<u64> {
    size.and_then(|size| size.try_into().ok()).context("the response has no size: is this an S3 endpoint?")
}
