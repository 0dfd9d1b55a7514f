//! Selects the OpenID Connect provider for the issuer URL in a web identity token's `iss` claim: the one that the
//! operator configured, or one created through IAM.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_gateway_federation::fetch::EgressPolicy;
use cairn_gateway_federation::oidc::{Claims, Oidc, Provider};
use cairn_gateway_policy::Network;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::MAX_PROVIDERS;
use parking_lot::Mutex;

use crate::users::Users;

/// The OpenID Connect providers, with the signing keys that this gateway has cached for them.
pub struct Providers {
    pub of_operator: Option<Provider>,
    /// Providers created through IAM, by issuer URL. An entry is used only while its configuration matches the one in
    /// the user table.
    of_iam: Mutex<HashMap<String, Provider>>,
}

impl Providers {
    pub fn new(oidc: Option<Oidc>) -> Self {
        Self { of_operator: oidc.map(|oidc| Provider::new(oidc, None)), of_iam: Mutex::default() }
    }

    /// Returns the provider that must verify a token. Nothing is fetched if the token's `iss` claim names an unknown
    /// provider. A provider created through IAM may be on the public internet or in `networks`.
    ///
    /// # Errors
    /// `InvalidIdentityToken`, `ServiceUnavailable`.
    pub async fn of_token(&self, users: &Users, networks: &[Network], token: &str) -> Result<Provider, S3Error> {
        let issuer = claimed_issuer(token).ok_or(Code::InvalidIdentityToken)?;
        if let Some(provider) = self.of_operator.as_ref().filter(|provider| provider.settings.issuer == issuer) {
            return Ok(provider.clone());
        }
        let unknown = || {
            S3Error::with(
                Code::InvalidIdentityToken,
                "No OpenID Connect provider has the issuer in the token's iss claim.",
            )
        };
        let name = issuer.strip_prefix("https://").ok_or_else(unknown)?;
        let record = users.provider(name).await?.ok_or_else(unknown)?;
        let mut known = self.of_iam.lock();
        let is_current = |provider: &&Provider| provider.fence.as_ref().is_some_and(|fence| fence.record == record);
        if let Some(provider) = known.get(&issuer).filter(is_current) {
            return Ok(provider.clone());
        }
        if known.len() >= 2 * MAX_PROVIDERS {
            // At least half of the cached providers have been deleted.
            known.clear();
        }
        let settings = Oidc { issuer: issuer.clone(), client_ids: record.client_ids.clone(), claim: String::new() };
        let provider = Provider::new(settings, Some(EgressPolicy { record, networks: networks.to_vec() }));
        known.insert(issuer, provider.clone());
        Ok(provider)
    }
}

fn claimed_issuer(token: &str) -> Option<String> {
    let claims: Claims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
    claims.get("iss")?.as_str().map(str::to_owned)
}
