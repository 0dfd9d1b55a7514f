//! Console login through the operator's OpenID Connect provider, using the authorization code flow with PKCE. The state
//! of the flow is encrypted (sealed) into a cookie, so the browser may return to any gateway.
//!
//! Sources: OpenID Connect Core 1.0, 3.1; RFC 6749, 4.1; RFC 7636.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_federation::fetch;
use cairn_gateway_federation::oidc::{OidcClient, claim_strings};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::now_ms;
use futures::future::BoxFuture;
use rand::Rng;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::session::log_seal_error;
use super::{ConsoleLogin, web_identity};

/// How long the user has to log in at the provider, in seconds.
pub const OIDC_LOGIN_TIMEOUT_SECONDS: u64 = 600;

const SEAL_PURPOSE: &str = "console oidc 1";

/// A login in progress at the provider.
#[derive(Serialize, Deserialize)]
pub struct OidcLoginAttempt {
    state: String,
    nonce: String,
    verifier: String,
    pub redirect_uri: String,
    /// The page to open after the login.
    pub next: String,
    expires_ms: u64,
}

#[derive(Deserialize)]
struct TokenResponse {
    id_token: String,
}

/// What the browser needs to start a login at the identity provider.
pub struct OidcRedirect {
    /// The provider's login page.
    pub url: String,
    /// The sealed [`OidcLoginAttempt`], which the browser keeps in a cookie.
    pub sealed_attempt: String,
}

impl OidcLoginAttempt {
    /// Starts a login. Returns the provider's authorization URL and the encrypted attempt, to be stored in a cookie.
    ///
    /// # Errors
    /// `IDPCommunicationError`; `InvalidRequest` if no provider is configured.
    #[inline(never)]
    pub fn begin<'a>(
        gateway: &'a Gateway,
        redirect_uri: String,
        next: &'a str,
    ) -> BoxFuture<'a, Result<OidcRedirect, S3Error>> {
        Box::pin(Self::begin_unboxed(gateway, redirect_uri, next))
    }

    async fn begin_unboxed(gateway: &Gateway, redirect_uri: String, next: &str) -> Result<OidcRedirect, S3Error> {
        let (provider, client_id) = provider_and_client_id(gateway)?;
        let (endpoint, _) = provider.discover_login_endpoints().await.map_err(log_provider_error)?;
        let [state, nonce, verifier] = rand::rng().random::<[[u8; 32]; 3]>().map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
        let settings = gateway.settings();
        let query = encode_form(&[
            ("response_type", "code"),
            ("client_id", client_id),
            ("redirect_uri", &redirect_uri),
            ("scope", format!("openid {}", settings.console_options.oidc_scopes.join(" ")).trim_end()),
            ("state", &state),
            ("nonce", &nonce),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier))),
            ("code_challenge_method", "S256"),
        ]);
        let expires_ms = now_ms() + OIDC_LOGIN_TIMEOUT_SECONDS * 1_000;
        let attempt = Self { state, nonce, verifier, redirect_uri, next: next.to_owned(), expires_ms };
        let plain = postcard::to_stdvec(&attempt).map_err(|error| log_seal_error(&error))?;
        let sealed = settings.keyring.seal_to_base64(SEAL_PURPOSE, &plain).map_err(|error| log_seal_error(&error))?;
        let url = format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' });
        Ok(OidcRedirect { url, sealed_attempt: sealed })
    }

    /// Decrypts a login attempt from its cookie. Returns `None` if it is invalid or expired, or if `state`, which the
    /// provider sent back, is not the attempt's.
    pub fn unseal(keyring: &Keyring, sealed: &str, state: &str) -> Option<Self> {
        let attempt: Self = postcard::from_bytes(&keyring.unseal_token(SEAL_PURPOSE, sealed).ok()?).ok()?;
        let state_matches = bool::from(attempt.state.as_bytes().ct_eq(state.as_bytes()));
        (state_matches && attempt.expires_ms > now_ms()).then_some(attempt)
    }

    /// Exchanges the authorization code for an ID token, and creates a login with the policies that the token names.
    ///
    /// # Errors
    /// `IDPCommunicationError`, `InvalidIdentityToken`, `ExpiredTokenException`; `AccessDenied` if the token names no
    /// existing policy.
    #[inline(never)]
    pub fn exchange_code_for_login<'a>(
        &'a self,
        gateway: &'a Gateway,
        code: &'a str,
    ) -> BoxFuture<'a, Result<ConsoleLogin, S3Error>> {
        Box::pin(self.exchange_code_unboxed(gateway, code))
    }

    async fn exchange_code_unboxed(&self, gateway: &Gateway, code: &str) -> Result<ConsoleLogin, S3Error> {
        let (provider, client_id) = provider_and_client_id(gateway)?;
        let (_, endpoint) = provider.discover_login_endpoints().await.map_err(log_provider_error)?;
        let options = &gateway.settings().console_options;
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &self.redirect_uri),
            ("code_verifier", &self.verifier),
        ];
        let basic = options.oidc_secret.as_ref().map(|secret| (uri_encode(client_id), uri_encode(secret)));
        form.extend(basic.is_none().then_some(("client_id", client_id)));
        let tokens: TokenResponse =
            fetch::post_form(&endpoint, basic, encode_form(&form)).await.map_err(log_provider_error)?;
        let claims = provider.verify_token(&tokens.id_token).await?;
        let is_for_this_client = claim_strings(&claims, "aud").any(|id| id == client_id)
            && claim_strings(&claims, "azp").all(|id| id == client_id);
        if !is_for_this_client || !claim_strings(&claims, "nonce").eq([self.nonce.as_str()]) {
            return Err(Code::InvalidIdentityToken.into());
        }
        let session = web_identity::session_from_claims(gateway, provider, &claims, options.session.as_secs()).await?;
        let name = ["preferred_username", "email", "sub"].iter().find_map(|claim| claim_strings(&claims, claim).next());
        Ok(ConsoleLogin::for_guest(session, name.unwrap_or_default()))
    }
}

/// Returns the operator's OpenID Connect provider and the console's client ID, which is the first one configured.
fn provider_and_client_id(gateway: &Gateway) -> Result<(&OidcClient, &str), S3Error> {
    let provider = gateway.oidc_providers().of_operator.as_ref().ok_or(Code::InvalidRequest)?;
    Ok((provider, provider.settings.client_ids.first().ok_or(Code::InvalidRequest)?))
}

fn encode_form(pairs: &[(&str, &str)]) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={}", uri_encode(value))).collect::<Vec<_>>().join("&")
}

fn log_provider_error(error: String) -> S3Error {
    tracing::warn!(error, "a login at the console failed at the identity provider");
    Code::IDPCommunicationError.into()
}
