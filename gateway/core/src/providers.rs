//! Selects the OpenID Connect provider for the issuer URL in a web identity token's `iss` claim: the one that the
//! operator configured, or one created through IAM.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_gateway_federation::fetch::EgressPolicy;
use cairn_gateway_federation::oidc::{OidcClient, OidcSettings, TokenClaims};
use cairn_gateway_policy::IpNetwork;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::MAX_PROVIDERS;
use parking_lot::Mutex;

use crate::users::UserCache;

/// The OpenID Connect providers, with the signing keys that this gateway has cached for them.
pub struct OidcProviderCache {
    pub of_operator: Option<OidcClient>,
    /// Providers created through IAM, by issuer URL. An entry is used only while its configuration matches the one in
    /// the user table.
    iam_providers: Mutex<HashMap<String, OidcClient>>,
}

impl OidcProviderCache {
    pub fn new(oidc: Option<OidcSettings>) -> Self {
        Self { of_operator: oidc.map(|oidc| OidcClient::new(oidc, None)), iam_providers: Mutex::default() }
    }

    /// Returns the provider that must verify a token. Nothing is fetched if the token's `iss` claim names an unknown
    /// provider. A provider created through IAM may be on the public internet or in `networks`.
    ///
    /// # Errors
    /// `InvalidIdentityToken`, `ServiceUnavailable`.
    pub async fn find_for_token(
        &self,
        users: &UserCache,
        networks: &[IpNetwork],
        token: &str,
    ) -> Result<OidcClient, S3Error> {
        let issuer = unverified_issuer(token).ok_or(Code::InvalidIdentityToken)?;
        if let Some(provider) = self.of_operator.as_ref().filter(|provider| provider.settings.issuer == issuer) {
            return Ok(provider.clone());
        }
        let unknown_issuer = || {
            S3Error::with_message(
                Code::InvalidIdentityToken,
                "No OpenID Connect provider has the issuer in the token's iss claim.",
            )
        };
        let name = issuer.strip_prefix("https://").ok_or_else(unknown_issuer)?;
        let record = users.find_oidc_provider_or_refresh(name).await?.ok_or_else(unknown_issuer)?;
        let mut cached = self.iam_providers.lock();
        let is_current = |provider: &&OidcClient| provider.fence.as_ref().is_some_and(|fence| fence.record == record);
        if let Some(provider) = cached.get(&issuer).filter(is_current) {
            return Ok(provider.clone());
        }
        if cached.len() >= 2 * MAX_PROVIDERS {
            // At least half of the cached providers have been deleted.
            cached.clear();
        }
        let settings =
            OidcSettings { issuer: issuer.clone(), client_ids: record.client_ids.clone(), claim: String::new() };
        let provider = OidcClient::new(settings, Some(EgressPolicy { record, networks: networks.to_vec() }));
        cached.insert(issuer, provider.clone());
        Ok(provider)
    }
}

fn unverified_issuer(token: &str) -> Option<String> {
    let claims: TokenClaims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
    claims.get("iss")?.as_str().map(str::to_owned)
}
