//! Stubs for bucket configurations that Cairn does not support. Each responds as S3 does when the configuration is
//! unset: with an empty document, a default or an error. Tools that inspect a bucket request all of them, and give up
//! if an operation is not implemented.

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{Document, Reader, invalid_element, malformed, trim};
use http::Response;

use super::bucket_record;

/// Serves GetBucketAccelerateConfiguration: returns an empty `root` element.
pub async fn empty(access: Access, root: &'static str) -> Reply {
    bucket_record(&access).await?;
    Ok(Document::new(root).reply())
}

/// Serves ListBucketIntelligentTieringConfigurations: returns an empty list.
pub async fn empty_list(access: Access, root: &'static str) -> Reply {
    bucket_record(&access).await?;
    let mut document = Document::new(root);
    document.text("IsTruncated", "false");
    Ok(document.reply())
}

/// Serves GetBucketRequestPayment: reports that the bucket owner pays.
pub async fn owner_pays(access: Access) -> Reply {
    bucket_record(&access).await?;
    let mut document = Document::new("RequestPaymentConfiguration");
    document.text("Payer", "BucketOwner");
    Ok(document.reply())
}

/// Serves PutBucketAccelerateConfiguration: accepts only `Suspended`.
pub async fn put_acceleration(access: Access, request: Request) -> Reply {
    put_default(access, request, ["AccelerateConfiguration", "Status"], ["Suspended", "Enabled"]).await
}

/// Serves PutBucketRequestPayment: accepts only `BucketOwner`.
pub async fn put_payer(access: Access, request: Request) -> Reply {
    put_default(access, request, ["RequestPaymentConfiguration", "Payer"], ["BucketOwner", "Requester"]).await
}

/// Handles a put of a setting that has two valid values. Accepts `default` without storing it, and rejects `other` with
/// `NotImplemented`.
async fn put_default(
    access: Access,
    mut request: Request,
    [root, element]: [&'static str; 2],
    [default, other]: [&'static str; 2],
) -> Reply {
    bucket_record(&access).await?;
    let document = request.read_document(access.gateway()).await?;
    let value = Reader::of_setting(&document, root)?.read(|reader| {
        reader.child()?.filter(|name| name == element).ok_or_else(malformed)?;
        let value = reader.text()?;
        if reader.child()?.is_some() {
            return Err(malformed());
        }
        reader.end()?;
        Ok(value)
    })?;
    match trim(&value) {
        value if value == default => Ok(Response::new(Body::empty())),
        value if value == other => {
            Err(S3Error::with(Code::NotImplemented, format!("{element} can only be {default}.")))
        }
        _ => Err(invalid_element(element)),
    }
}

/// Fails with `code`, S3's error for an unset configuration.
pub async fn missing(access: Access, code: Code) -> Reply {
    bucket_record(&access).await?;
    Err(code.into())
}
