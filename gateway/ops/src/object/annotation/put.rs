//! PutObjectAnnotation: stores the text, then attaches it to the version with a metadata command.

use bytes::Bytes;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_data::AgeTimer;
use cairn_gateway_protocol::checksum::{self, RequestedChecksum};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_gateway_sse::{self as sse, AnnotationEncryption};
use cairn_storage_api::meta::Rejection;
use cairn_storage_api::meta::command::NewContent;
use futures::{StreamExt, future, stream};

use super::{AnnotationChange, AnnotationText, MAX_ATTEMPTS, insert_object_version_id};
use crate::object::metadata;
use crate::object::response::{insert_checksum_headers, insert_etag};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectAnnotation.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let change = AnnotationChange::parse_and_authorize(&access, &request).await?;
    let algorithm = RequestedChecksum::from_headers(&request.headers)?.algorithm.unwrap_or(checksum::DEFAULT_ALGORITHM);
    // Check before reading the body: a policy may deny the request based on the object's tags.
    change.load_object_checking_etag().await?;
    let document = request.read_verified_body(access.gateway()).await?;
    if document.is_empty() {
        return Err(S3Error::with_message(Code::InvalidRequest, "An annotation must not be empty."));
    }
    std::str::from_utf8(&document).map_err(|_| Code::UnsupportedMediaType)?;
    let text = Bytes::from_owner(document);

    for _ in 0..MAX_ATTEMPTS {
        let object = change.load_object_checking_etag().await?;
        sse::authorize_kms_write(&access, &object.attributes)?;
        let encryption =
            AnnotationEncryption::unseal_for_stored_object(&access, &object).await?.for_new_annotation(&access).await?;
        let bytes = stream::once(future::ok(text.clone())).boxed();
        let len = text.len() as u64;
        let age_timer = AgeTimer::start();
        let (content, checksum) =
            AnnotationText { bytes, len, algorithm, may_inline: true }.encrypt_and_store(&access, &encryption).await?;
        let command = |bucket, body| {
            encryption
                .is_sealing_key_valid(&access)
                .then(|| change.to_command(bucket, &object, Some(NewContent { body, ..content.clone() })))
        };
        match metadata::commit_body(&access, access.directory_entry(), content.body.clone(), age_timer, command).await?
        {
            Ok(Some(object)) => {
                let mut document = XmlDocument::new("PutObjectAnnotationOutput");
                document.text_element("Key", access.key()).text_element("AnnotationName", &change.name);
                let mut response = document.into_response();
                let headers = response.headers_mut();
                insert_object_version_id(headers, &access, &object);
                insert_etag(&content.etag, headers);
                checksum.iter().for_each(|checksum| insert_checksum_headers(checksum, None, headers));
                sse::insert_annotation_headers(headers, &object);
                return Ok(response);
            }
            Ok(None) | Err(Rejection::SourceChanged) => {}
            Err(Rejection::LimitExceeded) => return Err(Code::AnnotationLimitExceeded.into()),
            Err(rejection) => return Err(metadata::rejection_to_error(rejection, access.key())),
        }
    }
    Err(Code::OperationAborted.into())
}
