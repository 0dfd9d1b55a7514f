//! Re-authenticates the sender of a request whose long-running response may outlive the sender's access key, session or
//! certificate.

use std::sync::Arc;

use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Signer;
use cairn_gateway_core::users::KnownKey;
use cairn_gateway_iam::sts::resolve_signer;
use cairn_gateway_ops::listener::Identify;
use cairn_gateway_protocol::error::Code;

use super::certificate;
use crate::tls::ClientCertificate;

/// Returns a callback that identifies the sender again: by the access key that signed the request, provided its secret
/// is unchanged, or by the client certificate if the request was unsigned.
pub(in crate::api) fn identify(
    gateway: Gateway,
    key: Option<(Signer, Arc<KnownKey>)>,
    certificate: Option<Arc<ClientCertificate>>,
) -> Identify {
    Box::new(move || {
        let (gateway, key, certificate) = (gateway.clone(), key.clone(), certificate.clone());
        Box::pin(async move {
            let Some((signer, before)) = key else {
                let certificate = certificate.ok_or(Code::AccessDenied)?;
                return certificate::user(&gateway, &certificate, &Trail::default()).await;
            };
            let now = resolve_signer(&signer, &gateway).await?;
            let (keyring, key) = (&gateway.settings().keyring, &signer.access_key);
            if now.secret_key(keyring, key)? != before.secret_key(keyring, key)? {
                return Err(Code::AccessDenied.into());
            }
            Ok(now.caller.clone())
        })
    })
}
