//! Collects versions that need no chunks, so that one request writes many. No I/O.

use anyhow::Result;
use cairn_gateway_maintenance::restore::wire::{self, MAX_KEYS_PER_STEP, MAX_RESTORE_REQUEST_LEN, RestoreVersion};

/// The most versions of one key in a batch. The server writes them one after another, while the next batch waits.
pub const MAX_VERSIONS_PER_KEY: usize = 16;
/// A batch is sent at this size. One more key, with the largest inline bodies and attributes, still fits a request.
const FULL_BATCH_LEN: usize = MAX_RESTORE_REQUEST_LEN / 3;

#[derive(Default)]
pub struct RestoreVersionBatch {
    pub versions: Vec<RestoreVersion>,
    encoded_len: usize,
}

impl RestoreVersionBatch {
    /// Adds the versions of one key, and returns the batch if it is now full.
    pub fn push_and_take_if_full(&mut self, versions: Vec<RestoreVersion>) -> Result<Option<Self>> {
        self.encoded_len += wire::encode_request(&versions)?.len();
        self.versions.extend(versions);
        let is_full = self.encoded_len >= FULL_BATCH_LEN || self.versions.len() >= MAX_KEYS_PER_STEP / 2;
        Ok(is_full.then(|| std::mem::take(self)))
    }
}
