//! The position of a comparison, and the merge of both sides' pages by key. No I/O.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_remote::list::{RemoteVersion, take_lowest_key};
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_base::types::VersionId;
use serde::{Deserialize, Serialize};

/// The first byte of an encoded [`ComparisonCursor`].
const CURSOR_FORMAT: u8 = 1;

/// A key with one of its versions at the source, and at the target.
pub(super) type SourceEntry = (String, Box<VersionRecord>);
pub(super) type TargetEntry = (String, RemoteVersion);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ComparisonCursor {
    /// A digest of the two buckets' identities and of the rules.
    pub(super) subject: [u8; 16],
    /// `ReplicationAudit::skips`, and whether existing objects were being queued, before the first page.
    pub(super) skips: u64,
    pub(super) is_scanning: bool,
    pub(super) is_versioned: bool,
    pub(super) differences: u64,
    /// The last key that was compared, and whether some of its versions remain.
    pub(super) key: String,
    pub(super) is_partial: bool,
    pub(super) source: ListingPosition<VersionId>,
    /// The target has its own position so that it never learns of keys that are not replicated.
    pub(super) target: ListingPosition<String>,
}

/// The key, and the version within a partly compared key, after which one side's listing continues.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ListingPosition<V> {
    pub(super) key: String,
    pub(super) version: Option<V>,
}

impl<V> Default for ListingPosition<V> {
    fn default() -> Self {
        Self { key: String::new(), version: None }
    }
}

impl ComparisonCursor {
    pub(super) fn encode(&self) -> String {
        BASE64.encode(postcard::to_extend(self, vec![CURSOR_FORMAT]).unwrap_or_default())
    }

    pub(super) fn decode(text: &str) -> Result<Self, S3Error> {
        let bytes = BASE64.decode(text).unwrap_or_default();
        let cursor = bytes.strip_prefix(&[CURSOR_FORMAT]).and_then(|bytes| postcard::from_bytes(bytes).ok());
        cursor.ok_or_else(|| {
            S3Error::with_message(Code::InvalidArgument, "The cursor is not one that a comparison returned.")
        })
    }

    /// Whether the comparison is past all versions of `key`.
    pub(super) fn has_passed(&self, key: &str) -> bool {
        *key < *self.key || key == self.key && !self.is_partial
    }

    /// Moves past all versions of `key`.
    pub(super) fn advance_past(&mut self, key: &str, is_at_target: bool) {
        key.clone_into(&mut self.key);
        key.clone_into(&mut self.source.key);
        self.is_partial = false;
        self.source.version = None;
        if is_at_target {
            key.clone_into(&mut self.target.key);
            self.target.version = None;
        }
    }
}

/// Returns the last key of a page, if the next page may have more versions of it.
pub(super) fn unfinished_key<T>(page: &ListingPage<(String, T)>) -> Option<&str> {
    page.entries.last().filter(|_| page.more).map(|(key, _)| key.as_str())
}

/// Returns the keys that both listings have reached, each with its versions on either side, newest first.
pub(super) fn merge_pages_by_key<'a>(
    source: &'a ListingPage<SourceEntry>,
    target: &'a ListingPage<TargetEntry>,
) -> Vec<(&'a str, &'a [SourceEntry], &'a [TargetEntry])> {
    fn group_by_key<T>(entries: &[(String, T)]) -> impl Iterator<Item = (&str, &[(String, T)])> {
        entries.chunk_by(|one, other| one.0 == other.0).map(|versions| (versions[0].0.as_str(), versions))
    }
    let end = unfinished_key(source).into_iter().chain(unfinished_key(target)).min();
    let mut originals = group_by_key(&source.entries);
    let mut replicas = group_by_key(&target.entries);
    let mut original = None;
    let mut replica = None;
    let merged = std::iter::from_fn(|| {
        (original, replica) = (original.or_else(|| originals.next()), replica.or_else(|| replicas.next()));
        take_lowest_key(&mut original, &mut replica)
    });
    merged.take_while(|(key, ..)| end.is_none_or(|end| *key <= end)).collect()
}
