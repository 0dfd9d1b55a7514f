//! GetBucketNotificationConfiguration and PutBucketNotificationConfiguration: configure a bucket's event notifications.
//! The bucket's Raft group records the events, and the `events` crate delivers them.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{notification_to_xml, parse_notification_xml};
use cairn_storage_api::meta::notification::{self, NotificationRule};
use cairn_storage_api::meta::record::BucketSetting;
use http::Response;
use percent_encoding::percent_decode_str;

use crate::setting::load_bucket_setting;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketNotificationConfiguration.html>
pub async fn get(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let rules = load_bucket_setting(&access, BucketSetting::Notification)
        .await?
        .map(|value| notification::decode_notification_rules(&value));
    Ok(notification_to_xml(&rules.flatten().unwrap_or_default()).into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketNotificationConfiguration.html>
///
/// Each target is sent an `s3:TestEvent`, without waiting for its response. A configuration without rules disables all
/// notifications.
pub async fn put(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let mut rules = {
        let document = request.read_verified_body(access.gateway()).await?;
        parse_notification_xml(&document)?
    };
    for rule in &mut rules {
        let target = access.gateway().settings().events.target_name_for_arn(&rule.arn);
        rule.target = target.map_err(|problem| {
            S3Error::with_message(Code::InvalidArgument, problem)
                .with_detail("ArgumentName", &rule.arn)
                .with_detail("ArgumentValue", "The destination does not exist")
        })?;
    }
    let decoded: Vec<NotificationRule> = rules.iter().flat_map(url_decoded_variants).collect();
    rules.extend(decoded);
    let value = match rules.is_empty() {
        true => None,
        false => Some(serde_json::to_vec(&rules).map_err(|_| Code::InternalError)?.into()),
    };
    access.set_bucket_setting(BucketSetting::Notification, value, |_| Ok(())).await?;
    Ok(Response::new(Body::empty()))
}

/// Returns copies of `rule` with its prefix, its suffix or both URL-decoded: S3 expects filter values to be encoded,
/// and MinIO takes them literally.
///
/// The state machine compares literally and uses the first matching rule, so the copies are stored after all submitted
/// rules. Their `element` (the kind of target that the client declared) is empty, which keeps them out of
/// GetBucketNotificationConfiguration.
fn url_decoded_variants(rule: &NotificationRule) -> Vec<NotificationRule> {
    let mut variants = vec![NotificationRule { element: String::new(), arn: String::new(), ..rule.clone() }];
    for (index, (_, value)) in rule.filters.iter().enumerate() {
        let spaced = value.replace('+', " ");
        let Ok(decoded) = percent_decode_str(&spaced).decode_utf8() else { continue };
        if decoded != value.as_str() {
            for mut variant in variants.clone() {
                variant.filters[index].1 = decoded.to_string();
                variants.push(variant);
            }
        }
    }
    variants.split_off(1)
}
