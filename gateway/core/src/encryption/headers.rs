//! The encryption headers that describe a stored object.

use cairn_storage_api::meta::record::ObjectAttributes;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::encryption::requested::{self, BUCKET_KEY_HEADER, KMS_KEY_ID_HEADER, SSE_C_ALGORITHM_HEADER, SSE_HEADER};
use crate::encryption::stored::{SealingKeyKind, StoredEncryption};

/// Adds the response headers that describe how an object or upload is encrypted.
pub fn insert_encryption_headers(headers: &mut HeaderMap, attributes: &ObjectAttributes, request_headers: &HeaderMap) {
    let Ok(Some(encryption)) = StoredEncryption::from_attributes(attributes) else { return };
    let mut set_header = |name: &'static str, value: &str| {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(HeaderName::from_static(name), value);
        }
    };
    match &encryption.by {
        SealingKeyKind::Bucket | SealingKeyKind::Object { .. } => set_header(SSE_HEADER, "AES256"),
        SealingKeyKind::Named { id, bucket_key, .. } => {
            set_header(SSE_HEADER, "aws:kms");
            set_header(KMS_KEY_ID_HEADER, id);
            if *bucket_key {
                set_header(BUCKET_KEY_HEADER, "true");
            }
        }
        // Nothing about an SSE-C key is stored, so echo the request's headers.
        SealingKeyKind::Customer => requested::echo_customer_headers(request_headers, headers),
    }
}

/// Reconstructs the encryption headers that a multipart upload was created with, for policy evaluation.
pub fn rebuild_encryption_headers(attributes: &ObjectAttributes) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let Ok(Some(StoredEncryption { by, client_choice, .. })) = StoredEncryption::from_attributes(attributes) else {
        return headers;
    };
    if !client_choice.requests_encryption {
        return headers;
    }
    insert_encryption_headers(&mut headers, attributes, &HeaderMap::new());
    if by == SealingKeyKind::Customer {
        headers.insert(HeaderName::from_static(SSE_C_ALGORITHM_HEADER), HeaderValue::from_static("AES256"));
    }
    if !client_choice.names_kms_key {
        headers.remove(KMS_KEY_ID_HEADER);
    }
    headers
}
