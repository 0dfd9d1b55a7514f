//! Bucket and listing operations, one per file. Code shared by the listings is in `list` and `token`.

pub mod abac;
pub(crate) mod configurations;
pub mod create_bucket;
pub mod delete_bucket;
pub mod delete_bucket_cors;
pub mod delete_bucket_ownership_controls;
pub mod delete_bucket_policy;
pub mod delete_bucket_tagging;
pub mod delete_public_access_block;
pub mod encryption;
pub mod get_bucket_acl;
pub mod get_bucket_cors;
pub mod get_bucket_location;
pub mod get_bucket_ownership_controls;
pub mod get_bucket_policy;
pub mod get_bucket_policy_status;
pub mod get_bucket_tagging;
pub mod get_bucket_versioning;
pub mod get_object_lock_configuration;
pub mod get_public_access_block;
pub mod head_bucket;
pub mod lifecycle;
pub mod list;
pub mod list_buckets;
pub(crate) mod list_metadata;
pub mod list_object_versions;
pub mod list_objects;
pub mod list_objects_v2;
pub mod listen;
pub mod logging;
pub mod notification;
#[cfg(test)]
mod notification_test;
pub mod put_bucket_acl;
pub mod put_bucket_cors;
pub mod put_bucket_ownership_controls;
pub mod put_bucket_policy;
pub mod put_bucket_tagging;
pub mod put_bucket_versioning;
pub mod put_object_lock_configuration;
pub mod put_public_access_block;
pub mod replication;
pub mod resource_tags;
pub mod unsupported;
pub mod website;

use cairn_gateway_core::gate::{AuthorizedPass, BucketAccess};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{S3Error, no_such_bucket};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry};

/// Fetches the bucket's basic metadata (name, owner, region and creation time) from its Raft group.
async fn require_bucket_record(access: &BucketAccess) -> Result<BucketRecord, S3Error> {
    let (_, record_entry) = access.query_bucket_group(|bucket| queries::Bucket { bucket }).await?;
    record_entry.map(|(record, _)| record).ok_or_else(|| no_such_bucket(access.bucket_name()))
}

/// Returns whether an interrupted DeleteBucket has closed the bucket but left its `entry` in the list of buckets
/// active. If so, completes that delete by freeing the name.
async fn free_name_if_deleting(
    gateway: &Gateway,
    pass: AuthorizedPass,
    entry: &DirectoryEntry,
) -> Result<bool, S3Error> {
    let is_deleting = gateway.client(pass).read(entry.group, queries::Bucket { bucket: entry.id }).await?.is_none();
    if is_deleting {
        gateway.free_bucket_name(pass, entry).await?;
    }
    Ok(is_deleting)
}
