//! Re-authenticates the sender of a request whose long-running response may outlive the sender's access key, session or
//! certificate.

use std::sync::Arc;

use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::SignerCredentials;
use cairn_gateway_core::users::CachedAccessKey;
use cairn_gateway_iam::sts::resolve_signer;
use cairn_gateway_ops::listener::Reauthenticate;
use cairn_gateway_protocol::error::Code;

use super::certificate;
use crate::tls::ClientCertificate;

/// Returns a callback that identifies the sender again: by the access key that signed the request, provided its secret
/// is unchanged, or by the client certificate if the request was unsigned.
pub(in crate::api) fn reauthentication_callback(
    gateway: Gateway,
    key: Option<(SignerCredentials, Arc<CachedAccessKey>)>,
    certificate: Option<Arc<ClientCertificate>>,
) -> Reauthenticate {
    Box::new(move || {
        let gateway = gateway.clone();
        let key = key.clone();
        let certificate = certificate.clone();
        Box::pin(async move {
            let Some((signer, original_key)) = key else {
                let certificate = certificate.ok_or(Code::AccessDenied)?;
                return certificate::authenticate_certificate(&gateway, &certificate, &AuditTrail::default()).await;
            };
            let current_key = resolve_signer(&signer, &gateway).await?;
            let keyring = &gateway.settings().keyring;
            let key = &signer.access_key;
            if current_key.unseal_secret_key(keyring, key)? != original_key.unseal_secret_key(keyring, key)? {
                return Err(Code::AccessDenied.into());
            }
            Ok(current_key.caller.clone())
        })
    })
}
