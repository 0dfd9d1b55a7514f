//! PutObjectAnnotation: stores the text, then attaches it to the version with a metadata command.

use bytes::Bytes;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_data::Since;
use cairn_gateway_protocol::checksum::{self, RequestedChecksum};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;
use cairn_gateway_sse::{self as sse, Annotated};
use cairn_storage_api::meta::Rejection;
use cairn_storage_api::meta::command::NewContent;
use futures::{StreamExt, future, stream};

use super::{ATTEMPTS, Change, Text, insert_version};
use crate::object::group;
use crate::object::response::{insert_checksum, insert_etag};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectAnnotation.html>
pub async fn handle(access: Access, mut request: Request) -> Reply {
    let change = Change::admit(&access, &request).await?;
    let algorithm = RequestedChecksum::from_headers(&request.headers)?.algorithm.unwrap_or(checksum::DEFAULT);
    // Check before reading the body: a policy may deny the request based on the object's tags.
    change.object().await?;
    let document = request.read_document(access.gateway()).await?;
    if document.is_empty() {
        return Err(S3Error::with(Code::InvalidRequest, "An annotation must not be empty."));
    }
    std::str::from_utf8(&document).map_err(|_| Code::UnsupportedMediaType)?;
    let text = Bytes::from_owner(document);

    for _ in 0..ATTEMPTS {
        let object = change.object().await?;
        sse::admit_write(&access, &object.attributes)?;
        let sealing = Annotated::open(&access, &object).await?.sealing(&access).await?;
        let (bytes, len) = (stream::once(future::ok(text.clone())).boxed(), text.len() as u64);
        let since = Since::now();
        let (content, checksum) = Text { bytes, len, algorithm, may_inline: true }.store(&access, &sealing).await?;
        let command = |bucket, body| {
            sealing
                .holds(&access)
                .then(|| change.command(bucket, &object, Some(NewContent { body, ..content.clone() })))
        };
        match group::publish(&access, access.entry(), content.body.clone(), since, command).await? {
            Ok(Some(object)) => {
                let mut document = Document::new("PutObjectAnnotationOutput");
                document.text("Key", access.key()).text("AnnotationName", &change.name);
                let mut response = document.reply();
                let headers = response.headers_mut();
                insert_version(headers, &access, &object);
                insert_etag(&content.etag, headers);
                checksum.iter().for_each(|checksum| insert_checksum(checksum, None, headers));
                sse::insert_of_annotation(headers, &object);
                return Ok(response);
            }
            Ok(None) | Err(Rejection::SourceChanged) => {}
            Err(Rejection::LimitExceeded) => return Err(Code::AnnotationLimitExceeded.into()),
            Err(rejection) => return Err(group::rejected(rejection, access.key())),
        }
    }
    Err(Code::OperationAborted.into())
}
