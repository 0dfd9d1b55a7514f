//! The result of storing a body.

use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::Checksum;

use crate::age_timer::AgeTimer;
use crate::cipher::NonceAndTag;

/// A body that has been fully read, verified and durably stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadedBody {
    /// The body's length in bytes.
    pub size: u64,
    /// The ETag digest. For an encrypted body it may differ from the MD5; see [`crate::DataKey::etag_digest`].
    pub md5: [u8; 16],
    /// The `FullObject` checksum, if one was requested.
    pub checksum: Option<Checksum>,
    /// The body's inline bytes or its list of chunks, for the metadata command that makes it visible.
    pub body: NewBody,
    /// A timer started just before the chunks' age in `body` was measured. Adding the two gives their current age,
    /// including any pause of this process.
    pub since: AgeTimer,
    /// The nonce and tag of an encrypted inline body.
    pub seal: Option<NonceAndTag>,
}

/// Returns `body` for a command about to be sent, with the age of its chunks (the time since they were written, or last
/// protected from garbage collection) increased by the time elapsed since `age_timer`.
pub fn with_current_age(body: &NewBody, age_timer: &AgeTimer) -> NewBody {
    let mut body = body.clone();
    if let NewBody::Chunks { oldest_touch_age_ms, .. } = &mut body {
        *oldest_touch_age_ms = oldest_touch_age_ms.saturating_add(age_timer.age_ms());
    }
    body
}
