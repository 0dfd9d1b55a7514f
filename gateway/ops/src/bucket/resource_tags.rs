//! TagResource, UntagResource and ListTagsForResource of S3 Control: manage individual bucket tags, whether or not ABAC
//! is enabled.

use std::collections::BTreeSet;

use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gate::abac::check_bucket_tag_keys_distinct;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::tags::{TagSet, TaggedResource};
use cairn_gateway_protocol::xml::{read_resource_tags, resource_tags_to_xml};
use cairn_storage_api::meta::record::BucketSetting;

use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_control_ListTagsForResource.html>
pub async fn list(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    Ok(resource_tags_to_xml(&access.refresh_bucket().await?.tags).into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_control_TagResource.html>
pub async fn tag(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let tags = read_resource_tags(&request.read_verified_body(access.gateway()).await?)?;
    remove_and_add_bucket_tags(access, &tags, &tags).await
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_control_UntagResource.html>
pub async fn untag(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let keys: BTreeSet<_> = request.query.0.iter().filter(|(name, _)| name == "tagKeys").map(|(_, key)| key).collect();
    let request_tags =
        TagSet::new(TaggedResource::Bucket, keys.into_iter().map(|key| (key.clone(), String::new())).collect())?;
    remove_and_add_bucket_tags(access, &request_tags, &TagSet::default()).await
}

/// Removes the tags whose keys are in `request_tags` and adds `added_tags`. Policy conditions see `request_tags` as the
/// request's tags.
async fn remove_and_add_bucket_tags(access: BucketAccess, request_tags: &TagSet, added_tags: &TagSet) -> HandlerResult {
    let apply_change = |bucket: &Bucket| {
        let retained = bucket.tags.iter().filter(|(key, _)| request_tags.iter().all(|(other, _)| other != *key));
        let merged = retained.chain(added_tags.iter()).map(|(key, value)| (key.to_owned(), value.to_owned()));
        let merged = TagSet::new(TaggedResource::Bucket, merged.collect())?;
        if !added_tags.is_empty() {
            check_bucket_tag_keys_distinct(&merged)?;
        }
        Ok(merged.encode_unless_empty())
    };
    access
        .reauthorized_with_tags(request_tags.clone())
        .await?
        .update_bucket_setting(BucketSetting::Tagging, apply_change)
        .await?;
    Ok(no_content())
}
