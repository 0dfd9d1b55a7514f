//! Parses the encryption headers of requests. No I/O.
//!
//! Source: API Reference, PutObject; S3 User Guide, "Specifying server-side encryption with customer-provided keys".

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::Keyring;
use http::{HeaderMap, HeaderName, HeaderValue};
use md5::{Digest, Md5};
use zeroize::Zeroizing;

pub const SSE_HEADER: &str = "x-amz-server-side-encryption";
pub const KMS_KEY_ID_HEADER: &str = "x-amz-server-side-encryption-aws-kms-key-id";
pub const KMS_CONTEXT_HEADER: &str = "x-amz-server-side-encryption-context";
pub const BUCKET_KEY_HEADER: &str = "x-amz-server-side-encryption-bucket-key-enabled";
pub const SSE_C_ALGORITHM_HEADER: &str = "x-amz-server-side-encryption-customer-algorithm";
const SSE_C_KEY_MD5_HEADER: &str = "x-amz-server-side-encryption-customer-key-md5";

/// The names of the SSE-C algorithm, key and key MD5 headers for the request's own object. `COPY_SOURCE_SSE_C_HEADERS` has those for
/// the source of a copy.
const SSE_C_HEADERS: [&str; 3] =
    [SSE_C_ALGORITHM_HEADER, "x-amz-server-side-encryption-customer-key", SSE_C_KEY_MD5_HEADER];
const COPY_SOURCE_SSE_C_HEADERS: [&str; 3] = [
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-copy-source-server-side-encryption-customer-key",
    "x-amz-copy-source-server-side-encryption-customer-key-md5",
];

/// Maximum length of a KMS key id, in bytes. `MAX_CONTEXT_LEN` is that of an encryption context.
const MAX_KEY_ID_LEN: usize = 512;
const MAX_CONTEXT_LEN: usize = 4 << 10;

/// How a request wants an object to be encrypted.
#[derive(Debug)]
pub enum RequestedEncryption {
    Nothing,
    S3,
    Kms { key: Option<String>, context: Option<String>, bucket_key: bool },
    Customer(CustomerKey),
}

/// An SSE-C key. The client sends it with each request, and it is never stored.
pub struct CustomerKey(Zeroizing<[u8; 32]>);

impl std::fmt::Debug for CustomerKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CustomerKey")
    }
}

impl RequestedEncryption {
    /// Parses the encryption headers. `is_confidential` is whether the connection is safe from eavesdropping.
    ///
    /// # Errors
    /// `InvalidArgument`, `InvalidRequest`, or `NotImplemented` for dual-layer encryption (DSSE-KMS).
    pub fn from_headers(headers: &HeaderMap, is_confidential: bool) -> Result<Self, S3Error> {
        let customer = CustomerKey::from_headers(headers, || is_confidential)?;
        let kms_header = [KMS_KEY_ID_HEADER, KMS_CONTEXT_HEADER].into_iter().find(|name| headers.contains_key(*name));
        let method = headers.get(SSE_HEADER).map(HeaderValue::as_bytes);
        if customer.is_some() && (method.is_some() || kms_header.is_some()) {
            return Err(invalid_header_error(
                SSE_HEADER,
                "Server Side Encryption with Customer provided key is incompatible with the encryption method specified",
            ));
        }
        match (method, kms_header) {
            (Some(b"aws:kms"), _) => Ok(Self::Kms {
                key: header_text(headers, KMS_KEY_ID_HEADER).map(validate_kms_key_id).transpose()?,
                context: header_text(headers, KMS_CONTEXT_HEADER).map(validate_kms_context).transpose()?,
                bucket_key: headers
                    .get(BUCKET_KEY_HEADER)
                    .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true")),
            }),
            (Some(b"aws:kms:dsse"), _) => Err(S3Error::from(Code::NotImplemented).with_detail("Header", SSE_HEADER)),
            (_, Some(name)) => Err(invalid_header_error(
                name,
                "Server Side Encryption with AWS KMS managed key requires HTTP header x-amz-server-side-encryption : \
                 aws:kms",
            )),
            (Some(b"AES256"), None) => Ok(Self::S3),
            (Some(_), None) => {
                Err(invalid_header_error(SSE_HEADER, "The encryption method specified is not supported"))
            }
            (None, None) => Ok(customer.map_or(Self::Nothing, Self::Customer)),
        }
    }
}

impl CustomerKey {
    /// Parses the SSE-C key of the requested object.
    ///
    /// # Errors
    /// `InvalidArgument` for a missing or inconsistent header, `InvalidRequest` for an insecure connection.
    pub fn from_headers(headers: &HeaderMap, is_confidential: impl FnOnce() -> bool) -> Result<Option<Self>, S3Error> {
        Self::from_named_headers(headers, SSE_C_HEADERS, is_confidential)
    }

    /// Parses the SSE-C key of a copy's source.
    ///
    /// # Errors
    /// As [`Self::from_headers`].
    pub fn from_copy_source_headers(
        headers: &HeaderMap,
        is_confidential: impl FnOnce() -> bool,
    ) -> Result<Option<Self>, S3Error> {
        Self::from_named_headers(headers, COPY_SOURCE_SSE_C_HEADERS, is_confidential)
    }

    /// Returns the keyring that encrypts and decrypts objects' data keys with this SSE-C key.
    pub fn keyring(&self) -> Result<Keyring, S3Error> {
        Ok(Keyring::from_raw_keys([&self.0[..]]).map_err(|_| Code::InternalError)?)
    }

    fn from_named_headers(
        headers: &HeaderMap,
        names: [&'static str; 3],
        is_confidential: impl FnOnce() -> bool,
    ) -> Result<Option<Self>, S3Error> {
        const MESSAGE_PREFIX: &str = "Requests specifying Server Side Encryption with Customer provided keys must";
        // Scanning a request's few headers is faster than hashing these long names.
        if !headers.keys().any(|name| names.contains(&name.as_str())) {
            return Ok(None);
        }
        let [algorithm, key, md5] = names.map(|name| headers.get(name).map(HeaderValue::as_bytes));
        let [algorithm_name, key_name, md5_name] = names;
        let missing_error =
            |name, description| invalid_header_error(name, &format!("{MESSAGE_PREFIX} provide {description}."));
        let algorithm = algorithm.ok_or_else(|| missing_error(algorithm_name, "a valid encryption algorithm"))?;
        let key = key.ok_or_else(|| missing_error(key_name, "an appropriate secret key"))?;
        let md5 = md5.ok_or_else(|| missing_error(md5_name, "the client calculated MD5 of the secret key"))?;
        if algorithm != b"AES256" {
            return Err(
                S3Error::from(Code::InvalidEncryptionAlgorithmError).with_detail("ArgumentName", algorithm_name)
            );
        }
        if !is_confidential() {
            return Err(S3Error::with_message(
                Code::InvalidRequest,
                format!("{MESSAGE_PREFIX} be made over a secure connection."),
            ));
        }
        let key = BASE64.decode(key).map(Zeroizing::new).unwrap_or_default();
        let Ok(key) = <[u8; 32]>::try_from(&**key).map(Zeroizing::new) else {
            return Err(invalid_header_error(key_name, "The secret key was invalid for the specified algorithm."));
        };
        let provided_md5 = BASE64.decode(md5).unwrap_or_default();
        if verify_slices_are_equal(&Md5::digest(*key), &provided_md5).is_err() {
            let message = "The calculated MD5 hash of the key did not match the hash that was provided.";
            return Err(invalid_header_error(md5_name, message));
        }
        Ok(Some(Self(key)))
    }
}

/// Echoes the SSE-C algorithm and key MD5 in the response headers.
pub fn echo_customer_headers(request_headers: &HeaderMap, headers: &mut HeaderMap) {
    for name in [SSE_C_ALGORITHM_HEADER, SSE_C_KEY_MD5_HEADER] {
        if let Some(value) = request_headers.get(name) {
            headers.insert(HeaderName::from_static(name), value.clone());
        }
    }
}

/// Returns the error for an encryption header on an operation that does not accept it.
pub fn unsupported_header_error(name: &str) -> S3Error {
    let message = format!("{name} header is not supported for this operation.");
    S3Error::with_message(Code::InvalidArgument, message).with_detail("ArgumentName", name)
}

/// Returns a non-empty header's value. Invalid text becomes an empty string, which is later rejected as a KMS key id or
/// as an encryption context.
fn header_text(headers: &HeaderMap, name: &'static str) -> Option<String> {
    let value = headers.get(name).filter(|value| !value.is_empty())?;
    Some(value.to_str().unwrap_or_default().to_owned())
}

/// Validates a KMS key id from a header or a document.
///
/// # Errors
/// `InvalidArgument` if the id is empty, too long or not printable ASCII.
pub fn validate_kms_key_id(id: String) -> Result<String, S3Error> {
    let is_valid = (1..=MAX_KEY_ID_LEN).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid {
        Ok(id)
    } else {
        Err(invalid_header_error(KMS_KEY_ID_HEADER, "The KMS key ID must be 1 to 512 printable ASCII characters."))
    }
}

/// Checks that an encryption context is a base64-encoded JSON object with string values.
fn validate_kms_context(context: String) -> Result<String, S3Error> {
    let json = BASE64.decode(&context).unwrap_or_default();
    let json = if json.len() <= MAX_CONTEXT_LEN { &json[..] } else { &[] };
    match serde_json::from_slice::<std::collections::BTreeMap<String, String>>(json) {
        Ok(_) => Ok(context),
        Err(_) => Err(invalid_header_error(
            KMS_CONTEXT_HEADER,
            "The encryption context must be a base64-encoded JSON object with string values, at most 4 KiB.",
        )),
    }
}

fn invalid_header_error(name: &'static str, message: &str) -> S3Error {
    S3Error::with_message(Code::InvalidArgument, message).with_detail("ArgumentName", name)
}

#[cfg(test)]
mod tests {

    use super::*;

    const KEY: (&str, &str) = (SSE_C_HEADERS[1], "pO3upElrwuEXSoFwCfnZPdSsmt/xWeFa0N9KgDijwVs=");
    const MD5: (&str, &str) = (SSE_C_KEY_MD5_HEADER, "DWygnHRtgiJ77HCm+1rvHw==");
    const VALID_SSE_C_HEADERS: [(&str, &str); 3] = [(SSE_C_ALGORITHM_HEADER, "AES256"), KEY, MD5];

    fn parse_headers(pairs: &[(&'static str, &'static str)]) -> Result<RequestedEncryption, Code> {
        let pairs = pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        RequestedEncryption::from_headers(&pairs.collect(), true).map_err(|error| error.code)
    }

    #[test]
    fn each_kind_is_requested_by_its_headers() {
        assert!(matches!(parse_headers(&[]), Ok(RequestedEncryption::Nothing)));
        assert!(matches!(parse_headers(&[(SSE_HEADER, "AES256")]), Ok(RequestedEncryption::S3)));
        assert!(matches!(parse_headers(&VALID_SSE_C_HEADERS), Ok(RequestedEncryption::Customer(_))));
        let context = (KMS_CONTEXT_HEADER, "eyJhIjoiYiJ9");
        let Ok(RequestedEncryption::Kms { key, context: parsed_context, bucket_key }) =
            parse_headers(&[(SSE_HEADER, "aws:kms"), (KMS_KEY_ID_HEADER, "one"), context, (BUCKET_KEY_HEADER, "true")])
        else {
            panic!("expected SSE-KMS");
        };
        assert_eq!((key.as_deref(), parsed_context.as_deref(), bucket_key), (Some("one"), Some(context.1), true));
    }

    #[test]
    fn conflicting_or_incomplete_headers_are_rejected() {
        let source_headers = [(COPY_SOURCE_SSE_C_HEADERS[0], "AES256")];
        assert!(matches!(parse_headers(&source_headers), Ok(RequestedEncryption::Nothing)));
        let [algorithm, key, md5] = VALID_SSE_C_HEADERS;
        for headers in [
            &[(SSE_HEADER, "aes:kms")][..],
            &[(SSE_HEADER, "")],
            &[(KMS_KEY_ID_HEADER, "one")],
            &[(SSE_HEADER, "AES256"), (KMS_KEY_ID_HEADER, "one")],
            &[(SSE_HEADER, "AES256"), algorithm, key, md5],
            &[(SSE_HEADER, "aws:kms"), algorithm, key, md5],
            &[(SSE_HEADER, "aws:kms"), (KMS_CONTEXT_HEADER, "eyJhIjoxfQ==")],
            &[algorithm],
            &[algorithm, key],
            &[algorithm, md5],
            &[key, md5],
            &[algorithm, (key.0, "c2hvcnQ="), md5],
            &[algorithm, key, (md5.0, "AAAAAAAAAAAAAAAAAAAAAA==")],
        ] {
            assert_eq!(parse_headers(headers).err(), Some(Code::InvalidArgument), "{headers:?}");
        }
        assert_eq!(
            parse_headers(&[(SSE_C_ALGORITHM_HEADER, "AES192"), key, md5]).err(),
            Some(Code::InvalidEncryptionAlgorithmError)
        );
        assert_eq!(parse_headers(&[(SSE_HEADER, "aws:kms:dsse")]).err(), Some(Code::NotImplemented));
    }

    #[test]
    fn a_key_needs_a_secure_connection_and_is_never_printed() {
        let pairs =
            VALID_SSE_C_HEADERS.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        let headers = HeaderMap::from_iter(pairs);
        let error_code = CustomerKey::from_headers(&headers, || false).err().map(|error| error.code);
        assert_eq!(error_code, Some(Code::InvalidRequest));
        assert_eq!(
            format!("{:?}", RequestedEncryption::from_headers(&headers, true).unwrap()),
            "Customer(CustomerKey)"
        );
    }
}
