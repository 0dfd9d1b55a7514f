//! What S3 answers of configurations that a bucket does not have, and that none can have here: some are empty, some have
//! a default, some are an error. Tools that look at a bucket ask for all of them, and give up at an operation that is not
//! there.

use axum::body::Body;
use http::Response;

use super::bucket_record;
use crate::error::{Code, S3Error};
use crate::gate::Access;
use crate::request::{Reply, Request};
use crate::xml::{Document, Reader, malformed, trim};

/// GetBucketAccelerateConfiguration.
pub async fn empty(access: Access, root: &'static str) -> Reply {
    bucket_record(&access).await?;
    Ok(Document::new(root).reply())
}

/// ListBucketIntelligentTieringConfigurations.
pub async fn empty_list(access: Access, root: &'static str) -> Reply {
    bucket_record(&access).await?;
    let mut document = Document::new(root);
    document.text("IsTruncated", "false");
    Ok(document.reply())
}

/// GetBucketRequestPayment.
pub async fn owner_pays(access: Access) -> Reply {
    bucket_record(&access).await?;
    let mut document = Document::new("RequestPaymentConfiguration");
    document.text("Payer", "BucketOwner");
    Ok(document.reply())
}

/// PutBucketAccelerateConfiguration.
pub async fn put_acceleration(access: Access, request: Request) -> Reply {
    put_default(access, request, ["AccelerateConfiguration", "Status"], ["Suspended", "Enabled"]).await
}

/// PutBucketRequestPayment.
pub async fn put_payer(access: Access, request: Request) -> Reply {
    put_default(access, request, ["RequestPaymentConfiguration", "Payer"], ["BucketOwner", "Requester"]).await
}

/// Takes the value that holds for every bucket, and keeps nothing. The other one is `NotImplemented`.
async fn put_default(
    access: Access,
    mut request: Request,
    [root, element]: [&'static str; 2],
    [default, other]: [&'static str; 2],
) -> Reply {
    bucket_record(&access).await?;
    let document = request.read_document(access.gateway()).await?;
    let mut reader = Reader::of_setting(&document, root)?;
    reader.child()?.filter(|name| name == element).ok_or_else(malformed)?;
    let value = reader.text()?;
    if reader.child()?.is_some() {
        return Err(malformed());
    }
    reader.finish()?;
    match trim(&value) {
        value if value == default => Ok(Response::new(Body::empty())),
        value if value == other => {
            Err(S3Error::with(Code::NotImplemented, format!("{element} can only be {default}.")))
        }
        _ => Err(malformed()),
    }
}

/// All others.
pub async fn missing(access: Access, code: Code) -> Reply {
    bucket_record(&access).await?;
    Err(code.into())
}
