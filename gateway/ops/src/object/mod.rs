//! Object operations, one per file, and the rules that they share with the multipart operations.

pub mod annotation;
pub mod copy_object;
pub mod delete_object;
pub mod delete_object_tagging;
pub mod delete_objects;
pub mod get_object;
pub mod get_object_acl;
pub mod get_object_attributes;
pub mod get_object_tagging;
pub mod head_object;
pub mod lock;
pub mod post_object;
pub mod put_object;
pub mod put_object_acl;
pub mod put_object_tagging;
pub mod refused;
pub mod rename_object;
pub mod update_object_encryption;

pub(crate) mod append;
pub(crate) mod conditions;
pub(super) mod dates;
mod disclosure;
mod force_delete;
pub(crate) mod lineage;
pub mod locate;
pub mod metadata;
mod overrides;
pub mod range;
pub(crate) mod replica;
pub(crate) mod response;
pub(crate) mod sharing;
pub(crate) mod tagging;
pub mod version;

#[cfg(test)]
mod flow_test;

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::{Code, S3Error};

/// Maximum size of a single PutObject or part: 5 GiB.
pub(super) const MAX_PUT_LEN: u64 = 5 << 30;

/// Checks a body's declared length against the maximum size of a PutObject or part, before its first byte is read.
pub(crate) fn check_put_length(access: &BucketAccess, length: u64) -> Result<(), S3Error> {
    check_max_length(length, max_put_length(access))
}

/// Returns the maximum body size, in bytes.
pub(crate) fn max_put_length(access: &BucketAccess) -> u64 {
    MAX_PUT_LEN.min(access.gateway().settings().max_object_len)
}

/// Checks the total length of a multipart or appended object against the configured maximum object size.
pub(crate) fn check_object_length(access: &BucketAccess, length: u64) -> Result<(), S3Error> {
    check_max_length(length, access.gateway().settings().max_object_len)
}

fn check_max_length(length: u64, max_length: u64) -> Result<(), S3Error> {
    if length <= max_length {
        return Ok(());
    }
    Err(S3Error::from(Code::EntityTooLarge)
        .with_detail("ProposedSize", length.to_string())
        .with_detail("MaxSizeAllowed", max_length.to_string()))
}
