//! SSE-KMS keys in a key service: the transit engine of Vault or OpenBao, or KES. The named keys never leave the
//! service. For each object, the service generates a key that seals the object's data key. It returns the generated key
//! both in plaintext and wrapped (encrypted with the named key), and unwraps it for each read. With S3 Bucket Keys, one
//! such key is cached and serves a whole bucket for a few minutes.
//!
//! A key name from a client can neither create a key in Vault nor reach another path there.
//!
//! Sources: Vault's HTTP API, "Transit secrets engine": `datakey` and `decrypt`, which unlike `encrypt` never create a
//! key just because a client named it; KES's "Server API": `/v1/key/generate` and `/v1/key/decrypt`.

use std::io;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use cairn_gateway_outbound::{CallFailureKind, HttpService, OutboundCertificates};
use cairn_gateway_policy::kms_key_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::BucketId;
use futures::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::named::kms_key_not_found;
use super::stored::SealingKey;
use super::token::{VaultTokenCache, VaultTokenSource};
use crate::cache::ExpiringCache;

/// Total timeout of one call to the key service: queueing, fetching the Vault token and receiving the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent requests to the service.
const MAX_CONCURRENT_REQUESTS: usize = 64;
/// How long a key generated for S3 Bucket Keys is used and cached. `MAX_CACHED_BUCKET_KEYS` is the maximum number cached.
const BUCKET_KEY_TTL: Duration = Duration::from_secs(5 * 60);
const MAX_CACHED_BUCKET_KEYS: usize = 4096;
/// Maximum length of a wrapped key, in bytes. With 4,096-bit RSA it is about 700.
const MAX_WRAPPED_LEN: usize = 1024;

enum KeyServiceApi {
    Vault(Box<VaultTokenCache>),
    /// MinIO's KES, which needs no token because it authenticates clients by certificate.
    Kes,
}

/// A client for a key service: the transit engine of Vault or OpenBao, or a KES server.
pub struct KeyService {
    server: HttpService,
    api: KeyServiceApi,
    permits: Semaphore,
    /// Keys generated for S3 Bucket Keys, by bucket and KMS key name.
    generated_keys: ExpiringCache<SealingKey>,
    /// Keys unwrapped for S3 Bucket Keys, by KMS key name and wrapped form.
    unwrapped_keys: ExpiringCache<Keyring>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct KeyServiceResponse {
    /// The fields of a Vault response.
    data: Option<KeyServiceKey>,
    errors: Vec<String>,
    /// The fields of a KES response.
    #[serde(flatten)]
    key: KeyServiceKey,
    message: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct KeyServiceKey {
    plaintext: String,
    ciphertext: Option<String>,
}

impl std::fmt::Debug for KeyService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyService")
    }
}

impl KeyService {
    /// Creates a Vault client without contacting the server. `url` is the transit engine's, such as
    /// `https://HOST:8200/v1/transit`. `trusted` holds PEM certificates that replace the system's roots.
    ///
    /// # Errors
    /// Fails if the URL is invalid, or if keys would cross a network unencrypted.
    pub fn for_vault(url: &str, token: VaultTokenSource, trusted: Option<&[u8]>) -> io::Result<Self> {
        let engine = HttpService::new(url, REQUEST_TIMEOUT, OutboundCertificates { trusted, identity: None })?;
        if !engine.is_confidential() {
            return Err(io::Error::other("keys would be sent unencrypted: use an https URL"));
        }
        Ok(Self::new(engine, KeyServiceApi::Vault(Box::new(VaultTokenCache::new(token)))))
    }

    /// Creates a KES client. `url` has the form `https://HOST:7373`, and `identity` is a client certificate and its key
    /// in PEM. Otherwise like [`Self::for_vault`].
    ///
    /// # Errors
    /// Fails if the URL is not https, or if `identity` is not a certificate with its key.
    pub fn for_kes(url: &str, identity: &[u8], trusted: Option<&[u8]>) -> io::Result<Self> {
        if !url.starts_with("https://") {
            return Err(io::Error::other("KES requires TLS: use an https URL"));
        }
        let certificates = OutboundCertificates { trusted, identity: Some(identity) };
        Ok(Self::new(HttpService::new(url, REQUEST_TIMEOUT, certificates)?, KeyServiceApi::Kes))
    }

    fn new(server: HttpService, api: KeyServiceApi) -> Self {
        let generated_keys = ExpiringCache::new(MAX_CACHED_BUCKET_KEYS);
        let unwrapped_keys = ExpiringCache::new(MAX_CACHED_BUCKET_KEYS);
        Self { server, api, permits: Semaphore::new(MAX_CONCURRENT_REQUESTS), generated_keys, unwrapped_keys }
    }

    /// Generates a key for sealing data keys, wrapped by the KMS key `key_id`. If `bucket` is given (S3 Bucket Keys),
    /// reuses the key that was recently generated for that bucket.
    ///
    /// # Errors
    /// `KMS.NotFoundException` and the other KMS codes; `AccessDenied` if the service denies access;
    /// `ServiceUnavailable`.
    pub async fn generate_or_reuse_sealing_key(
        &self,
        key_id: &str,
        bucket: Option<BucketId>,
    ) -> Result<SealingKey, S3Error> {
        let cache_key = bucket.map(|bucket| format!("{bucket} {}", kms_key_name(key_id)));
        if let Some(cached) = cache_key.as_ref().and_then(|cache_key| self.generated_keys.get_unexpired(cache_key)) {
            return Ok(cached);
        }
        let sealer = self.request_new_or_unwrapped_key(key_id, None).await?;
        if !sealer.wrapped.as_ref().is_some_and(|wrapped| (1..=MAX_WRAPPED_LEN).contains(&wrapped.len())) {
            return Err(log_key_service_unavailable("the response has no valid wrapped key"));
        }
        if let Some(cache_key) = cache_key {
            self.generated_keys.insert(&cache_key, sealer.clone(), BUCKET_KEY_TTL);
        }
        Ok(sealer)
    }

    /// Unwraps a key returned by [`Self::generate_or_reuse_sealing_key`]. Fails with the same errors.
    pub async fn unwrap_key(&self, key_id: &str, wrapped: &str, is_bucket_key: bool) -> Result<Keyring, S3Error> {
        let cache_key = format!("{} {wrapped}", kms_key_name(key_id));
        if let Some(cached) = self.unwrapped_keys.get_unexpired(&cache_key) {
            return Ok(cached);
        }
        let keyring = self.request_new_or_unwrapped_key(key_id, Some(wrapped)).await?.keyring;
        if is_bucket_key {
            self.unwrapped_keys.insert(&cache_key, keyring.clone(), BUCKET_KEY_TTL);
        }
        Ok(keyring)
    }

    /// Has the service unwrap `wrapped`, or generate a key if it is `None`.
    #[inline(never)]
    fn request_new_or_unwrapped_key<'a>(
        &'a self,
        key_id: &'a str,
        wrapped: Option<&'a str>,
    ) -> BoxFuture<'a, Result<SealingKey, S3Error>> {
        Box::pin(async move {
            let name = Some(kms_key_name(key_id))
                .filter(|name| is_safe_path_segment(name))
                .ok_or_else(|| kms_key_not_found(key_id))?;
            let (action, body) = match (&self.api, wrapped) {
                (KeyServiceApi::Vault(_), None) => ("datakey/plaintext", json!({ "bits": 256 })),
                (KeyServiceApi::Vault(_), Some(_)) => ("decrypt", json!({ "ciphertext": wrapped })),
                (KeyServiceApi::Kes, None) => ("v1/key/generate", json!({})),
                (KeyServiceApi::Kes, Some(_)) => ("v1/key/decrypt", json!({ "ciphertext": wrapped })),
            };
            let request = async {
                let _permit = self.permits.acquire().await;
                let mut headers = HeaderMap::new();
                if let KeyServiceApi::Vault(tokens) = &self.api {
                    headers.insert("x-vault-token", tokens.get_or_fetch_header().await?);
                }
                self.server
                    .post_to_path(&format!("{action}/{name}"), headers, body.to_string().into())
                    .await
                    .map_err(log_key_service_unavailable)
            };
            let (status, body) = timeout(REQUEST_TIMEOUT, request).await.map_err(log_key_service_unavailable)??;
            let KeyServiceResponse { data, mut errors, key, message } =
                serde_json::from_slice(&Zeroizing::new(body)).unwrap_or_default();
            let data = data.unwrap_or(key);
            errors.extend(message);
            if status != StatusCode::OK {
                let errors = errors.join("; ");
                let Some(error) = to_client_error(status, &errors, key_id) else {
                    return Err(log_key_service_unavailable(format_args!("{status} {errors:?}")));
                };
                tracing::warn!(key = name, %status, errors, "key service rejected the request for a key");
                return Err(error);
            }
            let secret = Zeroizing::new(BASE64_STANDARD.decode(Zeroizing::new(data.plaintext)).unwrap_or_default());
            if secret.len() != 32 {
                return Err(log_key_service_unavailable("the response has no valid plaintext key"));
            }
            Ok(SealingKey {
                keyring: Keyring::from_raw_keys([&secret[..]]).map_err(log_key_service_unavailable)?,
                wrapped: data.ciphertext,
            })
        })
    }
}

/// Returns the error for the S3 client if the service's status and message concern the KMS key or permission to use it.
/// Vault uses one status for all problems with a key, so only the message distinguishes them.
fn to_client_error(status: StatusCode, message: &str, key_id: &str) -> Option<S3Error> {
    if CallFailureKind::from_status(status).is_temporary() {
        return None;
    }
    let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| message.contains(phrase));
    let error = match status {
        StatusCode::FORBIDDEN => {
            return Some(S3Error::with_message(Code::AccessDenied, "The key service denied access to the key."));
        }
        StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND if mentions(&["key not found", "key does not exist"]) => {
            return Some(kms_key_not_found(key_id));
        }
        // Without a message it comes from a proxy, or from a TLS port that was sent plain HTTP.
        StatusCode::BAD_REQUEST if message.is_empty() || mentions(&["missing client token"]) => return None,
        StatusCode::BAD_REQUEST if mentions(&["too old"]) => S3Error::new(Code::KMSDisabledException),
        StatusCode::BAD_REQUEST if mentions(&["not supported", "'context'"]) => {
            Code::KMSInvalidKeyUsageException.into()
        }
        StatusCode::BAD_REQUEST => Code::KMSInvalidStateException.into(),
        _ => return None,
    };
    Some(error.with_detail("KeyId", key_id))
}

/// Returns whether a key name is a single safe path segment. The name comes from the S3 client and is appended to a URL
/// that is requested with the operator's token, so it must not reach any other endpoint.
fn is_safe_path_segment(name: &str) -> bool {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let is_plain = name.chars().all(|character| is_word(character) || "-.".contains(character));
    is_plain && name.len() <= 128 && name.starts_with(is_word) && name.ends_with(is_word)
}

pub(super) fn log_key_service_unavailable(error: impl std::fmt::Display) -> S3Error {
    tracing::error!(%error, "failed to get a key from the key service");
    S3Error::with_message(Code::ServiceUnavailable, "The key service is not available.")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn key_names_cannot_escape_their_path_segment() {
        assert!(["a", "my-key_1.2"].into_iter().all(is_safe_path_segment));
        for name in ["", ".", "..", "../../sys/seal", "a/b", "a?b", "a#b", "%2e%2e", "a\\b", "a b", "ä"] {
            assert!(!is_safe_path_segment(name), "{name}");
        }
    }

    #[test]
    fn plain_http_is_accepted_only_on_loopback() {
        let is_accepted = |url| KeyService::for_vault(url, std::sync::Arc::new(|| Ok(String::new())), None).is_ok();
        assert!(
            is_accepted("http://127.0.0.1:8200/v1/transit") && !is_accepted("http://vault.example:8200/v1/transit")
        );
    }
}
