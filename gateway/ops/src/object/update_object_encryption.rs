//! UpdateObjectEncryption: re-encrypts an object's data key with the requested KMS key. The object's bytes are
//! unchanged.

use axum::body::Body;
use cairn_gateway_core::encryption;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{XmlReader, malformed_xml, set_once, trim_xml_whitespace};
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{VersionLabel, VersionLock};
use cairn_storage_base::types::now_ms;
use http::Response;

use super::metadata;

/// Maximum attempts when the object changes concurrently.
const MAX_ATTEMPTS: usize = 4;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UpdateObjectEncryption.html>
pub async fn handle(mut access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let (kms_key_id, bucket_key) = {
        let document = request.read_verified_body(access.gateway()).await?;
        parse_object_encryption(&document)?
    };
    access.reauthorize_with_kms_key(&kms_key_id).await?;
    for _ in 0..MAX_ATTEMPTS {
        let (_, object) = metadata::load_version(&access, ByteSelection::Nothing).await?;
        let bucket = access.loaded_bucket();
        if !VersionLock::decode_or_lock_forever(object.record.attributes.label(VersionLabel::Lock))
            .allows_delete(now_ms(), false)
        {
            let problem = "The encryption type for the specified object can\u{2019}t be updated because that object is \
                           protected by S3 Object Lock.";
            return Err(S3Error::with_message(Code::AccessDenied, problem));
        }
        let value = Some(sse::reseal_with_kms_key(&access, &object.record.attributes, &kms_key_id, bucket_key).await?);
        if metadata::compare_and_set_label(&access, &bucket, &object.record, VersionLabel::Encryption, value).await? {
            return Ok(Response::new(Body::empty()));
        }
    }
    Err(Code::OperationAborted.into())
}

/// Parses the request body. Returns the new KMS key's id, and whether to use an S3 Bucket Key.
fn parse_object_encryption(document: &[u8]) -> Result<(String, bool), S3Error> {
    XmlReader::new(document, "ObjectEncryption")?.parse_with(|reader| {
        if reader.enter_next_child()?.as_deref() != Some("SSE-KMS") {
            let problem = "Requests that modify an object encryption configuration require a valid new encryption \
                           type. Valid values are SSEKMS. Modify the request to specify SSE-KMS for the updated \
                           encryption type, and then try again.";
            return Err(S3Error::with_message(Code::InvalidRequest, problem));
        }
        let mut kms_key_id = None;
        let mut bucket_key = None;
        while let Some(name) = reader.enter_next_child()? {
            let text = reader.read_text_and_leave()?;
            match (name.as_str(), trim_xml_whitespace(&text)) {
                ("KMSKeyArn", text) => set_once(&mut kms_key_id, text.to_owned())?,
                ("BucketKeyEnabled", text @ ("true" | "false")) => set_once(&mut bucket_key, text == "true")?,
                _ => return Err(malformed_xml()),
            }
        }
        if reader.enter_next_child()?.is_some() {
            return Err(malformed_xml());
        }
        reader.expect_end()?;
        let kms_key_id = kms_key_id.filter(|kms_key_id| !kms_key_id.is_empty()).ok_or_else(|| {
            let problem = "Requests that modify an object's encryption type to SSE-KMS require an Amazon Web Services \
                           KMS key Amazon Resource Name (ARN). Modify the request to specify a KMS key ARN, and \
                           then try again.";
            S3Error::with_message(Code::InvalidRequest, problem)
        })?;
        Ok((encryption::validate_kms_key_id(kms_key_id)?, bucket_key.unwrap_or(false)))
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_new_key_must_be_a_kms_key() {
        let parse_inner = |inner: &str| {
            let document = format!("<ObjectEncryption>{inner}</ObjectEncryption>");
            parse_object_encryption(document.as_bytes()).map_err(|error| error.code)
        };
        let key = "<KMSKeyArn>one</KMSKeyArn>";
        assert_eq!(parse_inner(&format!("<SSE-KMS>{key}</SSE-KMS>")), Ok(("one".to_owned(), false)));
        let with_bucket_key = format!("<SSE-KMS>{key}<BucketKeyEnabled>true</BucketKeyEnabled></SSE-KMS>");
        assert_eq!(parse_inner(&with_bucket_key), Ok(("one".to_owned(), true)));
        for none in ["", "<SSE-S3/>", "<SSE-KMS/>", "<SSE-KMS><KMSKeyArn/></SSE-KMS>"] {
            assert_eq!(parse_inner(none), Err(Code::InvalidRequest), "{none}");
        }
        assert_eq!(parse_inner(&format!("<SSE-KMS>{key}{key}</SSE-KMS>")), Err(Code::MalformedXML));
    }
}
