//! An OpenID Connect provider: fetches its signing keys on demand and verifies its tokens.
//!
//! An identity token is accepted only from the configured issuer, signed by its keys, for the configured audience, and
//! while it is valid.
//!
//! Sources: OpenID Connect Core 1.0, "ID Token Validation"; OpenID Connect Discovery 1.0; RFC 7517 (JWK), RFC 7519
//! (JWT).

mod jwt;

use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::now_ms;
use futures::future::BoxFuture;
use jsonwebtoken::jwk::Jwk;
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::Mutex;
use tokio::time::Instant;

use self::jwt::{JwtHeader, VerificationKey, check_claims};
use crate::fetch::{EgressPolicy, fetch_json};

/// How long signing keys are cached before they are fetched again, because the provider may have revoked one.
const KEY_CACHE_TTL: Duration = Duration::from_secs(3_600);

/// The minimum interval between fetches from a provider, so that tokens with made-up key IDs cannot make the gateway
/// flood it with requests.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);

/// The OpenID Connect provider that the operator configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcSettings {
    /// The issuer URL as it appears in tokens (`https://id.example.com/realms/main`). The discovery document,
    /// `.well-known/openid-configuration`, is below this URL.
    pub issuer: String,
    /// The client IDs that are accepted as a token's audience.
    pub client_ids: Vec<String>,
    /// The claim that names the policies of a session without a role.
    pub claim: String,
}

impl OidcSettings {
    /// Returns the provider's issuer URL without its scheme, which is how IAM names a provider in ARNs and condition
    /// keys.
    pub fn issuer_without_scheme(&self) -> &str {
        let issuer = self.issuer.split_once("://").map_or(self.issuer.as_str(), |(_, rest)| rest);
        issuer.trim_end_matches('/')
    }
}

/// The claims of a verified token.
pub type TokenClaims = Map<String, Value>;

/// An OpenID Connect provider with its cached signing keys.
#[derive(Clone)]
pub struct OidcClient {
    pub settings: OidcSettings,
    /// Connection restrictions, for a provider created through IAM.
    pub fence: Option<EgressPolicy>,
    keys: Arc<RwLock<Option<CachedKeys>>>,
    /// The time of the last fetch of the signing keys. The fetching task holds the lock, and other tasks wait for its
    /// result.
    last_key_fetch: Arc<Mutex<Option<Instant>>>,
    /// The cached authorization and token endpoints. The fetching task holds the lock, and other tasks wait for its
    /// result.
    cached_endpoints: Arc<Mutex<Option<CachedEndpoints>>>,
}

/// The result and time of the last lookup of the provider's authorization and token endpoints.
struct CachedEndpoints {
    endpoints: Result<(String, String), String>,
    fetched_at: Instant,
}

#[derive(Clone)]
struct CachedKeys {
    keys: Arc<[Jwk]>,
    fetched_at: Instant,
}

#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
}

#[derive(Deserialize)]
struct JwksDocument {
    keys: Vec<Value>,
}

impl OidcClient {
    pub fn new(settings: OidcSettings, egress_policy: Option<EgressPolicy>) -> Self {
        Self {
            settings,
            fence: egress_policy,
            keys: Arc::default(),
            last_key_fetch: Arc::default(),
            cached_endpoints: Arc::default(),
        }
    }

    /// Verifies a token's signature, audience and validity period.
    ///
    /// # Errors
    /// `InvalidIdentityToken`, `ExpiredTokenException`, `IDPCommunicationError`.
    #[inline(never)]
    pub fn verify_token<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenClaims, S3Error>> {
        Box::pin(self.verify_token_unboxed(token))
    }

    async fn verify_token_unboxed(&self, token: &str) -> Result<TokenClaims, S3Error> {
        let header = JwtHeader::from_token(token)?;
        // A reinstalled provider may have a new key with the same ID or no ID, so retry with fresh keys.
        let mut result = Err(Code::InvalidIdentityToken.into());
        for max_age in [KEY_CACHE_TTL, MIN_FETCH_INTERVAL] {
            let key = self.find_or_fetch_signing_key(&header, max_age).await?;
            result = validate_token(token, &key, &self.settings);
            if !matches!(&result, Err(error) if error.code == Code::InvalidIdentityToken) {
                break;
            }
        }
        result
    }

    /// Returns the signing key with the header's key ID or, without an ID, the only key for its algorithm. Keys older
    /// than `max_age` are fetched again, subject to [`MIN_FETCH_INTERVAL`].
    async fn find_or_fetch_signing_key(
        &self,
        header: &JwtHeader,
        max_age: Duration,
    ) -> Result<VerificationKey, S3Error> {
        let cached_key = |max_age: Duration| {
            let keys = self.keys.read().clone().filter(|keys| keys.fetched_at.elapsed() < max_age)?;
            header.find_key(&keys.keys)
        };
        if let Some(key) = cached_key(max_age) {
            return Ok(key);
        }
        let mut last_fetch = match (self.last_key_fetch.clone().try_lock_owned(), cached_key(2 * KEY_CACHE_TTL)) {
            (Ok(last_fetch), _) => last_fetch,
            // Another task is fetching; use the cached key meanwhile.
            (Err(_), Some(key)) => return Ok(key),
            (Err(_), None) => self.last_key_fetch.clone().lock_owned().await,
        };
        if let Some(key) = cached_key(max_age) {
            return Ok(key);
        }
        if last_fetch.is_none_or(|last_fetch| last_fetch.elapsed() >= MIN_FETCH_INTERVAL) {
            let provider = self.clone();
            // Spawned so that it always completes. Otherwise anonymous clients could bypass the minimum interval by
            // disconnecting.
            let fetch = tokio::spawn(async move {
                let fetched = provider.fetch_signing_keys().await;
                *last_fetch = Some(Instant::now());
                match fetched {
                    Ok(keys) => {
                        *provider.keys.write() = Some(CachedKeys { keys: keys.into(), fetched_at: Instant::now() })
                    }
                    Err(error) => {
                        let issuer = &provider.settings.issuer;
                        tracing::warn!(issuer, %error, "failed to fetch the identity provider's signing keys");
                    }
                }
            });
            let _ = fetch.await;
        }
        // While the provider is unreachable, cached keys stay valid for a second lifetime.
        cached_key(2 * KEY_CACHE_TTL).ok_or_else(|| {
            // If the last fetch failed, the key may be a new one, and the client should try again.
            let is_current =
                self.keys.read().as_ref().is_some_and(|keys| keys.fetched_at.elapsed() < MIN_FETCH_INTERVAL);
            if is_current { Code::InvalidIdentityToken } else { Code::IDPCommunicationError }.into()
        })
    }

    /// Returns the authorization and token endpoints. The error is meant for the log. Anyone can start a login, so both
    /// success and failure are cached for [`MIN_FETCH_INTERVAL`].
    #[inline(never)]
    pub fn discover_login_endpoints(&self) -> BoxFuture<'_, Result<(String, String), String>> {
        Box::pin(self.discover_endpoints_unboxed())
    }

    async fn discover_endpoints_unboxed(&self) -> Result<(String, String), String> {
        let mut cache = self.cached_endpoints.clone().lock_owned().await;
        if let Some(cached) = cache.as_ref().filter(|cached| cached.fetched_at.elapsed() < MIN_FETCH_INTERVAL) {
            return cached.endpoints.clone();
        }
        let provider = self.clone();
        // Spawned so that it always completes, as for the keys.
        let fetch = tokio::spawn(async move {
            let endpoints = provider.fetch_endpoints().await;
            *cache = Some(CachedEndpoints { endpoints: endpoints.clone(), fetched_at: Instant::now() });
            endpoints
        });
        fetch.await.map_err(|error| error.to_string())?
    }

    async fn fetch_endpoints(&self) -> Result<(String, String), String> {
        let DiscoveryDocument { issuer, authorization_endpoint, token_endpoint, .. } =
            self.fetch_discovery_document().await?;
        let is_secure =
            |url: &String| url.starts_with("https://") || url.starts_with("http://") && issuer.starts_with("http:");
        let endpoints = authorization_endpoint.filter(is_secure).zip(token_endpoint.filter(is_secure));
        endpoints
            .ok_or_else(|| "the provider's authorization_endpoint or token_endpoint is not an https URL".to_owned())
    }

    async fn fetch_discovery_document(&self) -> Result<DiscoveryDocument, String> {
        let OidcSettings { issuer, .. } = &self.settings;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let discovery: DiscoveryDocument = fetch_json(&url, self.fence.as_ref()).await?;
        if discovery.issuer != *issuer {
            return Err(format!("{url} names an issuer other than the configured one: {:?}", discovery.issuer));
        }
        Ok(discovery)
    }

    async fn fetch_signing_keys(&self) -> Result<Vec<Jwk>, String> {
        let discovery = self.fetch_discovery_document().await?;
        if discovery.issuer.starts_with("https:") && !discovery.jwks_uri.starts_with("https:") {
            return Err("the provider's jwks_uri does not use https".to_owned());
        }
        let set: JwksDocument = fetch_json(&discovery.jwks_uri, self.fence.as_ref()).await?;
        // Skip keys of unknown types.
        Ok(set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok()).collect())
    }
}

/// Verifies a token's signature with `key`, checks its issuer, validity period and audience, and returns its claims.
/// Does no I/O, but reads the clock.
fn validate_token(token: &str, key: &VerificationKey, settings: &OidcSettings) -> Result<TokenClaims, S3Error> {
    let claims = key.claims_if_signature_valid(token).ok_or(Code::InvalidIdentityToken)?;
    check_claims(&claims, &settings.issuer, Duration::from_millis(now_ms()).as_secs_f64())?;
    let audience_matches = claim_strings(&claims, "aud")
        .chain(claim_strings(&claims, "azp"))
        .any(|id| settings.client_ids.iter().any(|client_id| client_id == id));
    if !audience_matches {
        return Err(invalid_token_error("Incorrect token audience"));
    }
    Ok(claims)
}

/// Returns the string values of a claim, which may be a single value or a list.
pub fn claim_strings<'a>(claims: &'a TokenClaims, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = match claims.get(name) {
        Some(Value::Array(values)) => &values[..],
        Some(value) => std::slice::from_ref(value),
        None => &[],
    };
    values.iter().filter_map(Value::as_str)
}

fn invalid_token_error(problem: &str) -> S3Error {
    S3Error::with_message(Code::InvalidIdentityToken, problem)
}

#[cfg(test)]
#[path = "oidc_test.rs"]
mod tests;
