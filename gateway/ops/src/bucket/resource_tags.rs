//! TagResource, UntagResource and ListTagsForResource of S3 Control: manage individual bucket tags, whether or not ABAC
//! is enabled.

use std::collections::BTreeSet;

use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::gate::abac::check_bucket_tags;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::tags::{Of, Tags};
use cairn_gateway_protocol::xml::{read_resource_tags, write_resource_tags};
use cairn_storage_api::meta::record::Setting;

use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_control_ListTagsForResource.html>
pub async fn list(access: Access, _: Request) -> Reply {
    Ok(write_resource_tags(&access.settings().await?.tags).reply())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_control_TagResource.html>
pub async fn tag(access: Access, mut request: Request) -> Reply {
    let tags = read_resource_tags(&request.read_document(access.gateway()).await?)?;
    replace(access, &tags, &tags).await
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_control_UntagResource.html>
pub async fn untag(access: Access, request: Request) -> Reply {
    let keys: BTreeSet<_> = request.query.0.iter().filter(|(name, _)| name == "tagKeys").map(|(_, key)| key).collect();
    let named = Tags::new(Of::Bucket, keys.into_iter().map(|key| (key.clone(), String::new())).collect())?;
    replace(access, &named, &Tags::default()).await
}

/// Removes the tags whose keys are in `named` and adds `new`. Policy conditions see `named` as the request's tags.
async fn replace(access: Access, named: &Tags, new: &Tags) -> Reply {
    let changed = |bucket: &Bucket| {
        let kept = bucket.tags.iter().filter(|(key, _)| named.iter().all(|(other, _)| other != *key));
        let all = kept.chain(new.iter()).map(|(key, value)| (key.to_owned(), value.to_owned()));
        let all = Tags::new(Of::Bucket, all.collect())?;
        if !new.is_empty() {
            check_bucket_tags(&all)?;
        }
        Ok(all.encode())
    };
    access.with_tags(named.clone()).await?.change(Setting::Tagging, changed).await?;
    Ok(no_content())
}
