//! HeadBucket: checks that the bucket exists and is accessible, and returns its region.

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::lineage::{IMPORT_ALLOWED, SITE, insert};
use http::{HeaderValue, Response};

use super::bucket_record;
use crate::object::{lineage, replica};

pub async fn handle(access: Access, request: Request) -> Reply {
    let record = bucket_record(&access).await?;
    let mut response = Response::new(Body::empty());
    if let Ok(region) = HeaderValue::from_str(&record.region) {
        response.headers_mut().insert("x-amz-bucket-region", region);
    }
    if lineage::is_requested(&access, &request.headers) {
        // This lets an import find out whether it may keep times before it writes anything.
        if replica::admit_import(&access, &request).is_ok() {
            insert(response.headers_mut(), IMPORT_ALLOWED, true);
        }
        insert(response.headers_mut(), SITE, access.site());
    }
    Ok(response)
}
