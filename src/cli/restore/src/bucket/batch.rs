//! Collects versions that need no chunks, so that one request writes many. No I/O.

use anyhow::Result;
use cairn_gateway_maintenance::restore::wire::{self, MAX_KEYS, MAX_LEN, NewVersion};

/// The most versions of one key in a batch. The server writes them one after another, while the next batch waits.
pub const MAX_VERSIONS_OF_KEY: usize = 16;
/// A batch is sent at this size. One more key, with the largest inline bodies and attributes, still fits a request.
const FULL_LEN: usize = MAX_LEN / 3;

#[derive(Default)]
pub struct Batch {
    pub versions: Vec<NewVersion>,
    encoded_len: usize,
}

impl Batch {
    /// Adds the versions of one key, and returns the batch if it is now full.
    pub fn push(&mut self, versions: Vec<NewVersion>) -> Result<Option<Self>> {
        self.encoded_len += wire::encode(&versions)?.len();
        self.versions.extend(versions);
        let is_full = self.encoded_len >= FULL_LEN || self.versions.len() >= MAX_KEYS / 2;
        Ok(is_full.then(|| std::mem::take(self)))
    }
}
