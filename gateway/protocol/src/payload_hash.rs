//! The SHA-256 of request bodies, which most clients sign when they do not use TLS.
//!
//! It uses AWS-LC, which has vector code for processors without SHA instructions. The `sha2` crate has none.

use aws_lc_rs::digest::{Context, SHA256};

/// An incremental SHA-256.
pub struct PayloadHasher(Context);

impl Default for PayloadHasher {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl PayloadHasher {
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub fn finish(self) -> [u8; 32] {
        let mut hash = [0; 32];
        hash.copy_from_slice(self.0.finish().as_ref());
        hash
    }
}
