//! GetBucketLifecycleConfiguration, PutBucketLifecycleConfiguration and DeleteBucketLifecycle: manage a bucket's
//! lifecycle rules. The bucket's Raft group applies the rules.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{lifecycle_to_xml, parse_lifecycle_xml};
use cairn_storage_api::meta::lifecycle::LifecycleRule;
use cairn_storage_api::meta::record::BucketSetting;
use http::{HeaderValue, Response};

use crate::no_content;

/// Header that selects the default minimum size of an object to transition: `ALL_CLASSES_128K` (the default) or
/// `VARIES_BY_CLASS`. In S3, the two values differ only for archive storage classes.
const MIN_SIZE_HEADER: &str = "x-amz-transition-default-minimum-object-size";
const ALL_CLASSES_128K: &str = "all_storage_classes_128K";
const VARIES_BY_CLASS: &str = "varies_by_storage_class";

fn with_min_size_header(mut response: Response<Body>, rules: &[LifecycleRule]) -> Response<Body> {
    let varies = rules.iter().any(|rule| rule.varies_by_storage_class);
    response
        .headers_mut()
        .insert(MIN_SIZE_HEADER, HeaderValue::from_static(if varies { VARIES_BY_CLASS } else { ALL_CLASSES_128K }));
    response
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketLifecycleConfiguration.html>
pub async fn get(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    match access.refresh_bucket().await?.lifecycle.as_slice() {
        [] => Err(Code::NoSuchLifecycleConfiguration.into()),
        rules => Ok(with_min_size_header(lifecycle_to_xml(rules).into_response(), rules)),
    }
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketLifecycleConfiguration.html>
pub async fn put(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let varies = match request.headers.get(MIN_SIZE_HEADER) {
        Some(value) if value == VARIES_BY_CLASS => true,
        Some(value) if value != ALL_CLASSES_128K => {
            let problem = format!("{MIN_SIZE_HEADER} must be {ALL_CLASSES_128K} or {VARIES_BY_CLASS}.");
            return Err(
                S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", MIN_SIZE_HEADER)
            );
        }
        _ => false,
    };
    let mut rules = {
        let document = request.read_verified_body(access.gateway()).await?;
        parse_lifecycle_xml(&document)?
    };
    if let Some(first) = rules.first_mut() {
        first.varies_by_storage_class = varies;
    }
    for transition in rules.iter().flat_map(|rule| &rule.transitions) {
        storage_class::check_enabled(&transition.class, access.gateway().settings())?;
    }
    let value = serde_json::to_vec(&rules).map_err(|_| Code::InternalError)?;
    access.set_bucket_setting(BucketSetting::Lifecycle, Some(value.into()), |_| Ok(())).await?;
    Ok(with_min_size_header(Response::new(Body::empty()), &rules))
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketLifecycle.html>
pub async fn delete(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    access.set_bucket_setting(BucketSetting::Lifecycle, None, |_| Ok(())).await?;
    Ok(no_content())
}
