//! Authenticates unsigned S3 requests by the client certificate of their connection.
//!
//! The audit log records the certificate's SHA-256 fingerprint. All certificates of a user share one request rate
//! limit, and condition keys about signatures, such as `s3:authType`, are absent. MinIO's `AssumeRoleWithCertificate`
//! is not supported.

use std::sync::Arc;

use cairn_gateway_core::audit::{AuditTrail, RejectedCaller};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::origin::RemotePeer;
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, header, request};

use crate::tls::ClientCertificate;

/// Returns the client certificate that may authenticate this request. The certificate of a trusted proxy is ignored,
/// because it does not identify the proxy's clients. A browser's certificate is ignored too, because a browser presents
/// it no matter which page triggers the request.
pub(in crate::api) fn usable_certificate<'h>(
    gateway: &Gateway,
    head: &'h request::Parts,
) -> Option<&'h ClientCertificate> {
    let certificate = head.extensions.get::<Arc<ClientCertificate>>()?;
    let address = head.extensions.get::<RemotePeer>()?.address.to_canonical();
    let is_proxy = gateway.settings().trusted_proxies.iter().any(|network| network.contains(address));
    (!is_proxy && !is_browser(&head.headers)).then_some(certificate)
}

/// Returns whether a request comes from a browser. A page cannot remove `Sec-Fetch-Site` or `Origin`. Old browsers send
/// neither when fetching an image or a script, but a page cannot set `User-Agent` on those requests.
fn is_browser(headers: &HeaderMap) -> bool {
    headers.contains_key("sec-fetch-site")
        || headers.contains_key(header::ORIGIN)
        || headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Returns the user that a certificate names. Runs for every request, because connections and resumed TLS sessions can
/// outlive users and certificates.
///
/// # Errors
/// `AccessDenied` if the certificate has expired or names an unknown user, root or a disabled user.
/// `ServiceUnavailable` if the users cannot be loaded.
pub(in crate::api) async fn authenticate_certificate(
    gateway: &Gateway,
    certificate: &ClientCertificate,
    trail: &AuditTrail,
) -> Result<Caller, S3Error> {
    trail.record_certificate(&certificate.fingerprint);
    if certificate.expires < now_ms() / 1000 {
        return Err(S3Error::with_message(Code::AccessDenied, "The client certificate has expired."));
    }
    let no_such_user = || {
        S3Error::with_message(
            Code::AccessDenied,
            "The client certificate names no user who may authenticate with a certificate.",
        )
    };
    let users = gateway.users();
    let name = certificate.name.as_deref().ok_or_else(no_such_user)?;
    let lookup = match users.find_user_and_disabled_flag(name).await? {
        // The user may have just been created through another gateway.
        None if users.refresh().await => users.find_user_and_disabled_flag(name).await?,
        None => return Err(Code::ServiceUnavailable.into()),
        lookup => lookup,
    };
    if let Some((caller, true)) = &lookup {
        trail.record_rejected_credentials(
            RejectedCaller::from(&**caller),
            "the client certificate belongs to a disabled user".to_owned(),
        );
    }
    // Reject root: policies do not restrict root, so the CA's operator would gain control of the cluster.
    let (caller, _) =
        lookup.filter(|(caller, is_disabled)| !is_disabled && !caller.is_root()).ok_or_else(no_such_user)?;
    trail.record_caller(&caller);
    Ok(caller)
}
