//! UpdateObjectEncryption: re-encrypts an object's data key with the requested KMS key. The object's bytes are
//! unchanged.

use axum::body::Body;
use cairn_gateway_core::encryption;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{Reader, malformed, once, trim};
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{Label, Lock};
use cairn_storage_base::types::now_ms;
use http::Response;

use super::group;

/// Maximum attempts when the object changes concurrently.
const ATTEMPTS: usize = 4;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UpdateObjectEncryption.html>
pub async fn handle(mut access: Access, mut request: Request) -> Reply {
    let (id, bucket_key) = {
        let document = request.read_document(access.gateway()).await?;
        read(&document)?
    };
    access.resolve_kms_key(&id).await?;
    for _ in 0..ATTEMPTS {
        let (_, object) = group::get(&access, Wanted::Nothing).await?;
        let found = access.found();
        if !Lock::decode(object.record.attributes.label(Label::Lock)).lets_delete(now_ms(), false) {
            let problem = "The encryption type for the specified object can\u{2019}t be updated because that object is \
                           protected by S3 Object Lock.";
            return Err(S3Error::with(Code::AccessDenied, problem));
        }
        let value = Some(sse::sealed_anew(&access, &object.record.attributes, &id, bucket_key).await?);
        if group::set_label(&access, &found, &object.record, Label::Encryption, value).await? {
            return Ok(Response::new(Body::empty()));
        }
    }
    Err(Code::OperationAborted.into())
}

/// Parses the request body. Returns the new KMS key's id, and whether to use an S3 Bucket Key.
fn read(document: &[u8]) -> Result<(String, bool), S3Error> {
    Reader::new(document, "ObjectEncryption")?.read(|reader| {
        if reader.child()?.as_deref() != Some("SSE-KMS") {
            let problem = "Requests that modify an object encryption configuration require a valid new encryption \
                           type. Valid values are SSEKMS. Modify the request to specify SSE-KMS for the updated \
                           encryption type, and then try again.";
            return Err(S3Error::with(Code::InvalidRequest, problem));
        }
        let (mut id, mut bucket_key) = (None, None);
        while let Some(name) = reader.child()? {
            let text = reader.text()?;
            match (name.as_str(), trim(&text)) {
                ("KMSKeyArn", text) => once(&mut id, text.to_owned())?,
                ("BucketKeyEnabled", text @ ("true" | "false")) => once(&mut bucket_key, text == "true")?,
                _ => return Err(malformed()),
            }
        }
        if reader.child()?.is_some() {
            return Err(malformed());
        }
        reader.end()?;
        let id = id.filter(|id| !id.is_empty()).ok_or_else(|| {
            let problem = "Requests that modify an object's encryption type to SSE-KMS require an Amazon Web Services \
                           KMS key Amazon Resource Name (ARN). Modify the request to specify a KMS key ARN, and \
                           then try again.";
            S3Error::with(Code::InvalidRequest, problem)
        })?;
        Ok((encryption::check_key_id(id)?, bucket_key.unwrap_or(false)))
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_new_key_is_one_of_kms() {
        let ask = |inner: &str| {
            let document = format!("<ObjectEncryption>{inner}</ObjectEncryption>");
            read(document.as_bytes()).map_err(|error| error.code)
        };
        let key = "<KMSKeyArn>one</KMSKeyArn>";
        assert_eq!(ask(&format!("<SSE-KMS>{key}</SSE-KMS>")), Ok(("one".to_owned(), false)));
        let with_bucket_key = format!("<SSE-KMS>{key}<BucketKeyEnabled>true</BucketKeyEnabled></SSE-KMS>");
        assert_eq!(ask(&with_bucket_key), Ok(("one".to_owned(), true)));
        for none in ["", "<SSE-S3/>", "<SSE-KMS/>", "<SSE-KMS><KMSKeyArn/></SSE-KMS>"] {
            assert_eq!(ask(none), Err(Code::InvalidRequest), "{none}");
        }
        assert_eq!(ask(&format!("<SSE-KMS>{key}{key}</SSE-KMS>")), Err(Code::MalformedXML));
    }
}
