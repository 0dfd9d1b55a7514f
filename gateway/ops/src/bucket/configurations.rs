//! Put, Get, List and Delete of a bucket's inventory, metrics and analytics configurations.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::record::BucketSetting;

use crate::configurations::{ConfigurationKind, ConfigurationsById, StoredConfiguration};
use crate::inventory::InventoryConfig;
use crate::no_content;

/// Maximum configurations per page. Source: API Reference, ListBucketInventoryConfigurations.
const PAGE_SIZE: usize = 100;
/// Maximum length of a configuration's id. Source: API Reference, PutBucketMetricsConfiguration.
const MAX_ID_LEN: usize = 64;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketInventoryConfiguration.html>
pub async fn put(kind: &ConfigurationKind, access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let root = kind.schema.parse(&request.read_verified_body(access.gateway()).await?)?;
    let id = configuration_id(&request);
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if root.child_text("Id") != id || !is_plain || !(1..=MAX_ID_LEN).contains(&id.len()) {
        let problem = "The ID must be 1 to 64 letters, digits, '-', '_' or '.', and the same in the URL and the body.";
        return Err(S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", "id"));
    }
    if kind.setting == BucketSetting::Inventory {
        InventoryConfig::from_xml(&root)?.authorize_configuration(&access, &request).await?;
    }
    let xml = kind.schema.to_document(&root).finish_without_prolog();
    let upsert = |configurations: &mut ConfigurationsById| {
        let due_ms = configurations.get(id).filter(|old| old.xml == xml).map_or(0, |old| old.due_ms);
        configurations.insert(id.to_owned(), StoredConfiguration { xml: xml.clone(), due_ms });
        Ok(())
    };
    kind.update_with_retries(&access, upsert).await?;
    Ok(no_content())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketInventoryConfiguration.html>
pub async fn get(kind: &ConfigurationKind, access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let configuration =
        kind.load_all(&access).await?.remove(configuration_id(&request)).ok_or(Code::NoSuchConfiguration)?;
    Ok(kind.schema.to_document(&kind.schema.parse(configuration.xml.as_bytes())?).into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListBucketInventoryConfigurations.html>
///
/// The continuation token is the first id of the next page.
pub async fn list(kind: &ConfigurationKind, access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let token = request.query.get("continuation-token");
    let remaining = kind.load_all(&access).await?.split_off(token.unwrap_or_default());
    let mut document = XmlDocument::new(kind.list_root);
    for configuration in remaining.values().take(PAGE_SIZE) {
        kind.schema.write_into(&kind.schema.parse(configuration.xml.as_bytes())?, &mut document);
    }
    let next = remaining.keys().nth(PAGE_SIZE).map(String::as_str);
    document.display_element("IsTruncated", next.is_some());
    document.optional_element("ContinuationToken", token).optional_element("NextContinuationToken", next);
    Ok(document.into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketInventoryConfiguration.html>
pub async fn delete(kind: &ConfigurationKind, access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    kind.update_with_retries(&access, |configurations| {
        configurations.remove(configuration_id(&request)).map(drop).ok_or(Code::NoSuchConfiguration.into())
    })
    .await?;
    Ok(no_content())
}

fn configuration_id(request: &GatewayRequest) -> &str {
    request.query.get("id").unwrap_or_default()
}
