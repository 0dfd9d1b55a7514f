//! Stubs for bucket configurations that Cairn does not support. Each responds as S3 does when the configuration is
//! unset: with an empty document, a default or an error. Tools that inspect a bucket request all of them, and give up
//! if an operation is not implemented.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{XmlDocument, XmlReader, invalid_element_error, malformed_xml, trim_xml_whitespace};
use http::Response;

use super::require_bucket_record;

/// Serves GetBucketAccelerateConfiguration: returns an empty `root` element.
pub async fn serve_empty_configuration(access: BucketAccess, root: &'static str) -> HandlerResult {
    require_bucket_record(&access).await?;
    Ok(XmlDocument::new(root).into_response())
}

/// Serves ListBucketIntelligentTieringConfigurations: returns an empty list.
pub async fn serve_empty_configuration_list(access: BucketAccess, root: &'static str) -> HandlerResult {
    require_bucket_record(&access).await?;
    let mut document = XmlDocument::new(root);
    document.text_element("IsTruncated", "false");
    Ok(document.into_response())
}

/// Serves GetBucketRequestPayment: reports that the bucket owner pays.
pub async fn get_request_payment(access: BucketAccess) -> HandlerResult {
    require_bucket_record(&access).await?;
    let mut document = XmlDocument::new("RequestPaymentConfiguration");
    document.text_element("Payer", "BucketOwner");
    Ok(document.into_response())
}

/// Serves PutBucketAccelerateConfiguration: accepts only `Suspended`.
pub async fn accept_suspended_acceleration(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    accept_only_default(access, request, ["AccelerateConfiguration", "Status"], ["Suspended", "Enabled"]).await
}

/// Serves PutBucketRequestPayment: accepts only `BucketOwner`.
pub async fn accept_only_bucket_owner_payer(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    accept_only_default(access, request, ["RequestPaymentConfiguration", "Payer"], ["BucketOwner", "Requester"]).await
}

/// Handles a put of a setting that has two valid values. Accepts `default` without storing it, and rejects `other` with
/// `NotImplemented`.
async fn accept_only_default(
    access: BucketAccess,
    mut request: GatewayRequest,
    [root, element]: [&'static str; 2],
    [default, other]: [&'static str; 2],
) -> HandlerResult {
    require_bucket_record(&access).await?;
    let document = request.read_verified_body(access.gateway()).await?;
    let value = XmlReader::for_setting(&document, root)?.parse_with(|reader| {
        reader.enter_next_child()?.filter(|name| name == element).ok_or_else(malformed_xml)?;
        let value = reader.read_text_and_leave()?;
        if reader.enter_next_child()?.is_some() {
            return Err(malformed_xml());
        }
        reader.expect_end()?;
        Ok(value)
    })?;
    match trim_xml_whitespace(&value) {
        value if value == default => Ok(Response::new(Body::empty())),
        value if value == other => {
            Err(S3Error::with_message(Code::NotImplemented, format!("{element} can only be {default}.")))
        }
        _ => Err(invalid_element_error(element)),
    }
}

/// Fails with `code`, S3's error for an unset configuration.
pub async fn require_bucket_then_fail_with(access: BucketAccess, code: Code) -> HandlerResult {
    require_bucket_record(&access).await?;
    Err(code.into())
}
