//! GetObjectTagging: returns an object's tag set, which may be empty.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::xml::tagging_to_xml;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::VersionLabel;

use super::{metadata, version};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectTagging.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let (_, object) = metadata::load_version(&access, ByteSelection::Nothing).await?;
    let tags = TagSet::decode(object.record.attributes.label(VersionLabel::Tags))?;
    let mut response = tagging_to_xml(&tags).into_response();
    version::insert_version_id_if_versioned(response.headers_mut(), &access.loaded_bucket(), &object.record);
    Ok(response)
}
