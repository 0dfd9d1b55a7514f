//! HeadBucket: checks that the bucket exists and is accessible, and returns its region.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::lineage::{IMPORT_ALLOWED_HEADER, IMPORT_CAN_REPLACE_HEADER, SITE_HEADER, insert_header};
use cairn_storage_base::types::ClusterLevel;
use http::{HeaderValue, Response};

use super::require_bucket_record;
use crate::object::{lineage, replica};

pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let record = require_bucket_record(&access).await?;
    let mut response = Response::new(Body::empty());
    if let Ok(region) = HeaderValue::from_str(&record.region) {
        response.headers_mut().insert("x-amz-bucket-region", region);
    }
    if lineage::should_include_lineage(&access, &request.headers) {
        // This lets an import find out whether it may keep times before it writes anything.
        if replica::authorize_import(&access, &request).is_ok() {
            insert_header(response.headers_mut(), IMPORT_ALLOWED_HEADER, true);
            if access.gateway().cluster_level() >= ClusterLevel::V8 {
                insert_header(response.headers_mut(), IMPORT_CAN_REPLACE_HEADER, true);
            }
        }
        insert_header(response.headers_mut(), SITE_HEADER, access.site_id());
    }
    Ok(response)
}
