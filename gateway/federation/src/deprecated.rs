//! The released names of renamed methods and constants. No other code in the workspace uses them.

use cairn_gateway_protocol::error::S3Error;
use futures::future::BoxFuture;

use crate::oidc::{OidcClient, OidcSettings, TokenClaims};

impl OidcClient {
    #[deprecated(note = "renamed to `verify_token`")]
    pub fn verify<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenClaims, S3Error>> {
        self.verify_token(token)
    }

    #[deprecated(note = "renamed to `discover_login_endpoints`")]
    pub fn endpoints(&self) -> BoxFuture<'_, Result<(String, String), String>> {
        self.discover_login_endpoints()
    }
}

impl OidcSettings {
    #[deprecated(note = "renamed to `issuer_without_scheme`")]
    pub fn name(&self) -> &str {
        self.issuer_without_scheme()
    }
}
