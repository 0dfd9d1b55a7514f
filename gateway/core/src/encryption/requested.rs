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

pub const SSE: &str = "x-amz-server-side-encryption";
pub const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
pub const CONTEXT: &str = "x-amz-server-side-encryption-context";
pub const BUCKET_KEY: &str = "x-amz-server-side-encryption-bucket-key-enabled";
pub const ALGORITHM: &str = "x-amz-server-side-encryption-customer-algorithm";
const KEY_MD5: &str = "x-amz-server-side-encryption-customer-key-md5";

/// The names of the SSE-C algorithm, key and key MD5 headers for the request's own object. `OF_SOURCE` has those for
/// the source of a copy.
const OF_OBJECT: [&str; 3] = [ALGORITHM, "x-amz-server-side-encryption-customer-key", KEY_MD5];
const OF_SOURCE: [&str; 3] = [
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
    Customer(Customer),
}

/// An SSE-C key. The client sends it with each request, and it is never stored.
pub struct Customer(Zeroizing<[u8; 32]>);

impl std::fmt::Debug for Customer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Customer")
    }
}

impl RequestedEncryption {
    /// Parses the encryption headers. `is_confidential` is whether the connection is safe from eavesdropping.
    ///
    /// # Errors
    /// `InvalidArgument`, `InvalidRequest`, or `NotImplemented` for dual-layer encryption (DSSE-KMS).
    pub fn from_headers(headers: &HeaderMap, is_confidential: bool) -> Result<Self, S3Error> {
        let customer = Customer::from_headers(headers, || is_confidential)?;
        let of_kms = [KEY_ID, CONTEXT].into_iter().find(|name| headers.contains_key(*name));
        let method = headers.get(SSE).map(HeaderValue::as_bytes);
        if customer.is_some() && (method.is_some() || of_kms.is_some()) {
            return Err(invalid(
                SSE,
                "Server Side Encryption with Customer provided key is incompatible with the encryption method specified",
            ));
        }
        match (method, of_kms) {
            (Some(b"aws:kms"), _) => Ok(Self::Kms {
                key: text(headers, KEY_ID).map(check_key_id).transpose()?,
                context: text(headers, CONTEXT).map(check_context).transpose()?,
                bucket_key: headers.get(BUCKET_KEY).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true")),
            }),
            (Some(b"aws:kms:dsse"), _) => Err(S3Error::from(Code::NotImplemented).detail("Header", SSE)),
            (_, Some(name)) => Err(invalid(
                name,
                "Server Side Encryption with AWS KMS managed key requires HTTP header x-amz-server-side-encryption : \
                 aws:kms",
            )),
            (Some(b"AES256"), None) => Ok(Self::S3),
            (Some(_), None) => Err(invalid(SSE, "The encryption method specified is not supported")),
            (None, None) => Ok(customer.map_or(Self::Nothing, Self::Customer)),
        }
    }
}

impl Customer {
    /// Parses the SSE-C key of the requested object.
    ///
    /// # Errors
    /// `InvalidArgument` for a missing or inconsistent header, `InvalidRequest` for an insecure connection.
    pub fn from_headers(headers: &HeaderMap, is_confidential: impl FnOnce() -> bool) -> Result<Option<Self>, S3Error> {
        Self::read(headers, OF_OBJECT, is_confidential)
    }

    /// Parses the SSE-C key of a copy's source.
    ///
    /// # Errors
    /// As [`Self::from_headers`].
    pub fn of_source(headers: &HeaderMap, is_confidential: impl FnOnce() -> bool) -> Result<Option<Self>, S3Error> {
        Self::read(headers, OF_SOURCE, is_confidential)
    }

    /// Returns the keyring that encrypts and decrypts objects' data keys with this SSE-C key.
    pub fn keyring(&self) -> Result<Keyring, S3Error> {
        Ok(Keyring::of_secrets([&self.0[..]]).map_err(|_| Code::InternalError)?)
    }

    fn read(
        headers: &HeaderMap,
        names: [&'static str; 3],
        is_confidential: impl FnOnce() -> bool,
    ) -> Result<Option<Self>, S3Error> {
        const START: &str = "Requests specifying Server Side Encryption with Customer provided keys must";
        // Scanning a request's few headers is faster than hashing these long names.
        if !headers.keys().any(|name| names.contains(&name.as_str())) {
            return Ok(None);
        }
        let [algorithm, key, md5] = names.map(|name| headers.get(name).map(HeaderValue::as_bytes));
        let missing = |name, what| invalid(name, &format!("{START} provide {what}."));
        let algorithm = algorithm.ok_or_else(|| missing(names[0], "a valid encryption algorithm"))?;
        let key = key.ok_or_else(|| missing(names[1], "an appropriate secret key"))?;
        let md5 = md5.ok_or_else(|| missing(names[2], "the client calculated MD5 of the secret key"))?;
        if algorithm != b"AES256" {
            return Err(S3Error::from(Code::InvalidEncryptionAlgorithmError).detail("ArgumentName", names[0]));
        }
        if !is_confidential() {
            return Err(S3Error::with(Code::InvalidRequest, format!("{START} be made over a secure connection.")));
        }
        let key = BASE64.decode(key).map(Zeroizing::new).unwrap_or_default();
        let Ok(key) = <[u8; 32]>::try_from(&**key).map(Zeroizing::new) else {
            return Err(invalid(names[1], "The secret key was invalid for the specified algorithm."));
        };
        let given = BASE64.decode(md5).unwrap_or_default();
        if verify_slices_are_equal(&Md5::digest(*key), &given).is_err() {
            let problem = "The calculated MD5 hash of the key did not match the hash that was provided.";
            return Err(invalid(names[2], problem));
        }
        Ok(Some(Self(key)))
    }
}

/// Echoes the SSE-C algorithm and key MD5 in the response headers.
pub fn echo_customer_headers(request: &HeaderMap, headers: &mut HeaderMap) {
    for name in [ALGORITHM, KEY_MD5] {
        if let Some(value) = request.get(name) {
            headers.insert(HeaderName::from_static(name), value.clone());
        }
    }
}

/// Returns the error for an encryption header on an operation that does not accept it.
pub fn not_here(name: &str) -> S3Error {
    let problem = format!("{name} header is not supported for this operation.");
    S3Error::with(Code::InvalidArgument, problem).detail("ArgumentName", name)
}

/// Returns a non-empty header's value. Invalid text becomes an empty string, which is later rejected as a KMS key id or
/// as an encryption context.
fn text(headers: &HeaderMap, name: &'static str) -> Option<String> {
    let value = headers.get(name).filter(|value| !value.is_empty())?;
    Some(value.to_str().unwrap_or_default().to_owned())
}

/// Validates a KMS key id from a header or a document.
///
/// # Errors
/// `InvalidArgument` if the id is empty, too long or not printable ASCII.
pub fn check_key_id(id: String) -> Result<String, S3Error> {
    let is_good = (1..=MAX_KEY_ID_LEN).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic());
    if is_good { Ok(id) } else { Err(invalid(KEY_ID, "The KMS key ID must be 1 to 512 printable ASCII characters.")) }
}

/// Checks that an encryption context is a base64-encoded JSON object with string values.
fn check_context(context: String) -> Result<String, S3Error> {
    let json = BASE64.decode(&context).unwrap_or_default();
    let json = if json.len() <= MAX_CONTEXT_LEN { &json[..] } else { &[] };
    match serde_json::from_slice::<std::collections::BTreeMap<String, String>>(json) {
        Ok(_) => Ok(context),
        Err(_) => Err(invalid(
            CONTEXT,
            "The encryption context must be a base64-encoded JSON object with string values, at most 4 KiB.",
        )),
    }
}

fn invalid(name: &'static str, problem: &str) -> S3Error {
    S3Error::with(Code::InvalidArgument, problem).detail("ArgumentName", name)
}

#[cfg(test)]
mod tests {

    use super::*;

    const KEY: (&str, &str) = (OF_OBJECT[1], "pO3upElrwuEXSoFwCfnZPdSsmt/xWeFa0N9KgDijwVs=");
    const MD5: (&str, &str) = (KEY_MD5, "DWygnHRtgiJ77HCm+1rvHw==");
    const CUSTOMER: [(&str, &str); 3] = [(ALGORITHM, "AES256"), KEY, MD5];

    fn ask(pairs: &[(&'static str, &'static str)]) -> Result<RequestedEncryption, Code> {
        let pairs = pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        RequestedEncryption::from_headers(&pairs.collect(), true).map_err(|error| error.code)
    }

    #[test]
    fn each_kind_is_requested_by_its_headers() {
        assert!(matches!(ask(&[]), Ok(RequestedEncryption::Nothing)));
        assert!(matches!(ask(&[(SSE, "AES256")]), Ok(RequestedEncryption::S3)));
        assert!(matches!(ask(&CUSTOMER), Ok(RequestedEncryption::Customer(_))));
        let context = (CONTEXT, "eyJhIjoiYiJ9");
        let Ok(RequestedEncryption::Kms { key, context: kept, bucket_key }) =
            ask(&[(SSE, "aws:kms"), (KEY_ID, "one"), context, (BUCKET_KEY, "true")])
        else {
            panic!("expected SSE-KMS");
        };
        assert_eq!((key.as_deref(), kept.as_deref(), bucket_key), (Some("one"), Some(context.1), true));
    }

    #[test]
    fn conflicting_or_incomplete_headers_are_rejected() {
        let of_source = [(OF_SOURCE[0], "AES256")];
        assert!(matches!(ask(&of_source), Ok(RequestedEncryption::Nothing)));
        let [algorithm, key, md5] = CUSTOMER;
        for wrong in [
            &[(SSE, "aes:kms")][..],
            &[(SSE, "")],
            &[(KEY_ID, "one")],
            &[(SSE, "AES256"), (KEY_ID, "one")],
            &[(SSE, "AES256"), algorithm, key, md5],
            &[(SSE, "aws:kms"), algorithm, key, md5],
            &[(SSE, "aws:kms"), (CONTEXT, "eyJhIjoxfQ==")],
            &[algorithm],
            &[algorithm, key],
            &[algorithm, md5],
            &[key, md5],
            &[algorithm, (key.0, "c2hvcnQ="), md5],
            &[algorithm, key, (md5.0, "AAAAAAAAAAAAAAAAAAAAAA==")],
        ] {
            assert_eq!(ask(wrong).err(), Some(Code::InvalidArgument), "{wrong:?}");
        }
        assert_eq!(ask(&[(ALGORITHM, "AES192"), key, md5]).err(), Some(Code::InvalidEncryptionAlgorithmError));
        assert_eq!(ask(&[(SSE, "aws:kms:dsse")]).err(), Some(Code::NotImplemented));
    }

    #[test]
    fn a_key_needs_a_secure_connection_and_is_never_printed() {
        let pairs = CUSTOMER.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        let headers = HeaderMap::from_iter(pairs);
        let told = Customer::from_headers(&headers, || false).err().map(|error| error.code);
        assert_eq!(told, Some(Code::InvalidRequest));
        assert_eq!(format!("{:?}", RequestedEncryption::from_headers(&headers, true).unwrap()), "Customer(Customer)");
    }
}
