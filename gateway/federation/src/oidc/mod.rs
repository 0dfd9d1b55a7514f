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

use self::jwt::{Header, Key, check_claims};
use crate::fetch::{EgressPolicy, get};

/// How long signing keys are cached before they are fetched again, because the provider may have revoked one.
const LIFETIME: Duration = Duration::from_secs(3_600);

/// The minimum interval between fetches from a provider, so that tokens with made-up key IDs cannot make the gateway
/// flood it with requests.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);

/// The OpenID Connect provider that the operator configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Oidc {
    /// The issuer URL as it appears in tokens (`https://id.example.com/realms/main`). The discovery document,
    /// `.well-known/openid-configuration`, is below this URL.
    pub issuer: String,
    /// The client IDs that are accepted as a token's audience.
    pub client_ids: Vec<String>,
    /// The claim that names the policies of a session without a role.
    pub claim: String,
}

impl Oidc {
    /// Returns the provider's issuer URL without its scheme, which is how IAM names a provider in ARNs and condition
    /// keys.
    pub fn name(&self) -> &str {
        let issuer = self.issuer.split_once("://").map_or(self.issuer.as_str(), |(_, rest)| rest);
        issuer.trim_end_matches('/')
    }
}

/// The claims of a verified token.
pub type Claims = Map<String, Value>;

/// An OpenID Connect provider with its cached signing keys.
#[derive(Clone)]
pub struct Provider {
    pub settings: Oidc,
    /// Connection restrictions, for a provider created through IAM.
    pub fence: Option<EgressPolicy>,
    keys: Arc<RwLock<Option<Keys>>>,
    /// The time of the last fetch of the signing keys. The fetching task holds the lock, and other tasks wait for its
    /// result.
    asked: Arc<Mutex<Option<Instant>>>,
    /// The cached authorization and token endpoints. The fetching task holds the lock, and other tasks wait for its
    /// result.
    discovered: Arc<Mutex<Option<Discovered>>>,
}

/// The result and time of the last lookup of the provider's authorization and token endpoints.
struct Discovered {
    endpoints: Result<(String, String), String>,
    at: Instant,
}

#[derive(Clone)]
struct Keys {
    keys: Arc<[Jwk]>,
    fetched: Instant,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

impl Provider {
    pub fn new(settings: Oidc, fence: Option<EgressPolicy>) -> Self {
        Self { settings, fence, keys: Arc::default(), asked: Arc::default(), discovered: Arc::default() }
    }

    /// Verifies a token's signature, audience and validity period.
    ///
    /// # Errors
    /// `InvalidIdentityToken`, `ExpiredTokenException`, `IDPCommunicationError`.
    #[inline(never)]
    pub fn verify<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Claims, S3Error>> {
        Box::pin(self.verify_unboxed(token))
    }

    async fn verify_unboxed(&self, token: &str) -> Result<Claims, S3Error> {
        let header = Header::of(token)?;
        // A reinstalled provider may have a new key with the same ID or no ID, so retry with fresh keys.
        let mut said = Err(Code::InvalidIdentityToken.into());
        for lifetime in [LIFETIME, MIN_FETCH_INTERVAL] {
            let key = self.key(&header, lifetime).await?;
            said = read(token, &key, &self.settings);
            if !matches!(&said, Err(error) if error.code == Code::InvalidIdentityToken) {
                break;
            }
        }
        said
    }

    /// Returns the signing key with the header's key ID or, without an ID, the only key for its algorithm. Keys older
    /// than `lifetime` are fetched again, subject to [`MIN_FETCH_INTERVAL`].
    async fn key(&self, header: &Header, lifetime: Duration) -> Result<Key, S3Error> {
        let known = |lifetime: Duration| {
            let keys = self.keys.read().clone().filter(|keys| keys.fetched.elapsed() < lifetime)?;
            header.find_key(&keys.keys)
        };
        if let Some(key) = known(lifetime) {
            return Ok(key);
        }
        let mut asked = match (self.asked.clone().try_lock_owned(), known(2 * LIFETIME)) {
            (Ok(asked), _) => asked,
            // Another task is fetching; use the cached key meanwhile.
            (Err(_), Some(key)) => return Ok(key),
            (Err(_), None) => self.asked.clone().lock_owned().await,
        };
        if let Some(key) = known(lifetime) {
            return Ok(key);
        }
        if asked.is_none_or(|asked| asked.elapsed() >= MIN_FETCH_INTERVAL) {
            let provider = self.clone();
            // Spawned so that it always completes. Otherwise anonymous clients could bypass the minimum interval by
            // disconnecting.
            let fetch = tokio::spawn(async move {
                let fetched = provider.fetch().await;
                *asked = Some(Instant::now());
                match fetched {
                    Ok(keys) => *provider.keys.write() = Some(Keys { keys: keys.into(), fetched: Instant::now() }),
                    Err(error) => {
                        let issuer = &provider.settings.issuer;
                        tracing::warn!(issuer, %error, "failed to fetch the identity provider's signing keys");
                    }
                }
            });
            let _ = fetch.await;
        }
        // While the provider is unreachable, cached keys stay valid for a second lifetime.
        known(2 * LIFETIME).ok_or_else(|| {
            // If the last fetch failed, the key may be a new one, and the client should try again.
            let is_current = self.keys.read().as_ref().is_some_and(|keys| keys.fetched.elapsed() < MIN_FETCH_INTERVAL);
            if is_current { Code::InvalidIdentityToken } else { Code::IDPCommunicationError }.into()
        })
    }

    /// Returns the authorization and token endpoints. The error is meant for the log. Anyone can start a login, so both
    /// success and failure are cached for [`MIN_FETCH_INTERVAL`].
    #[inline(never)]
    pub fn endpoints(&self) -> BoxFuture<'_, Result<(String, String), String>> {
        Box::pin(self.endpoints_unboxed())
    }

    async fn endpoints_unboxed(&self) -> Result<(String, String), String> {
        let mut discovered = self.discovered.clone().lock_owned().await;
        if let Some(known) = discovered.as_ref().filter(|known| known.at.elapsed() < MIN_FETCH_INTERVAL) {
            return known.endpoints.clone();
        }
        let provider = self.clone();
        // Spawned so that it always completes, as for the keys.
        let fetch = tokio::spawn(async move {
            let endpoints = provider.fetch_endpoints().await;
            *discovered = Some(Discovered { endpoints: endpoints.clone(), at: Instant::now() });
            endpoints
        });
        fetch.await.map_err(|error| error.to_string())?
    }

    async fn fetch_endpoints(&self) -> Result<(String, String), String> {
        let Discovery { issuer, authorization_endpoint, token_endpoint, .. } = self.discover().await?;
        let is_good =
            |url: &String| url.starts_with("https://") || url.starts_with("http://") && issuer.starts_with("http:");
        let both = authorization_endpoint.filter(is_good).zip(token_endpoint.filter(is_good));
        both.ok_or_else(|| "the provider's authorization_endpoint or token_endpoint is not an https URL".to_owned())
    }

    async fn discover(&self) -> Result<Discovery, String> {
        let Oidc { issuer, .. } = &self.settings;
        let at = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let discovery: Discovery = get(&at, self.fence.as_ref()).await?;
        if discovery.issuer != *issuer {
            return Err(format!("{at} names an issuer other than the configured one: {:?}", discovery.issuer));
        }
        Ok(discovery)
    }

    async fn fetch(&self) -> Result<Vec<Jwk>, String> {
        let discovery = self.discover().await?;
        if discovery.issuer.starts_with("https:") && !discovery.jwks_uri.starts_with("https:") {
            return Err("the provider's jwks_uri does not use https".to_owned());
        }
        let set: KeySet = get(&discovery.jwks_uri, self.fence.as_ref()).await?;
        // Skip keys of unknown types.
        Ok(set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok()).collect())
    }
}

/// Verifies a token's signature with `key`, checks its issuer, validity period and audience, and returns its claims.
/// Does no I/O, but reads the clock.
fn read(token: &str, key: &Key, settings: &Oidc) -> Result<Claims, S3Error> {
    let claims = key.signed_claims(token).ok_or(Code::InvalidIdentityToken)?;
    check_claims(&claims, &settings.issuer, Duration::from_millis(now_ms()).as_secs_f64())?;
    let is_for_us =
        texts(&claims, "aud").chain(texts(&claims, "azp")).any(|id| settings.client_ids.iter().any(|own| own == id));
    if !is_for_us {
        return Err(invalid("Incorrect token audience"));
    }
    Ok(claims)
}

/// Returns the string values of a claim, which may be a single value or a list.
pub fn texts<'a>(claims: &'a Claims, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = match claims.get(name) {
        Some(Value::Array(values)) => &values[..],
        Some(value) => std::slice::from_ref(value),
        None => &[],
    };
    values.iter().filter_map(Value::as_str)
}

fn invalid(problem: &str) -> S3Error {
    S3Error::with(Code::InvalidIdentityToken, problem)
}

#[cfg(test)]
#[path = "oidc_test.rs"]
mod tests;
