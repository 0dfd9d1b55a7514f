//! Records whose credentials a rejected request used, and why they no longer work, so that an operator can see whether
//! a leaked key is still being tried. The client learns none of this.
//!
//! An access key that is unknown is not recorded, because it may be a secret that was sent in its place.

use std::sync::Arc;

use cairn_gateway_core::audit::{AuditTrail, RejectedCaller};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::SignerCredentials;
use cairn_gateway_core::users::{AccessKeyProblem, AccessKeyStatus, CachedAccessKey};
use cairn_gateway_protocol::error::{Code, S3Error};

use super::session::{KeyInstance, SessionIdentity, SessionIssuer, StsSession};
use super::signer::{federated_arn_and_id, resolve_signer, role_session_arn_and_id};

/// Calls [`resolve_signer`] for the credentials that a request presents, and records them in the request's `trail`.
///
/// # Errors
/// Those of [`resolve_signer`].
#[inline]
pub async fn resolve_and_record_signer(
    signer: &SignerCredentials,
    gateway: &Gateway,
    trail: &AuditTrail,
) -> Result<Arc<CachedAccessKey>, S3Error> {
    let resolved = resolve_signer(signer, gateway).await;
    match &resolved {
        Ok(_) => trail.record_access_key(&signer.access_key),
        Err(error) if error.code == Code::ServiceUnavailable => {}
        Err(_) => record_rejected_credentials(signer, gateway, trail),
    }
    resolved
}

/// Records credentials that were not accepted, if they exist or are a session of this cluster.
pub fn record_rejected_credentials(signer: &SignerCredentials, gateway: &Gateway, trail: &AuditTrail) {
    let decrypt = |token: &String| {
        StsSession::unseal_ignoring_expiry(&gateway.settings().keyring, &signer.access_key, token).ok()
    };
    if let Some(session) = signer.token.as_ref().and_then(decrypt) {
        trail.record_access_key(&signer.access_key);
        record_rejected_session(&session, gateway, trail);
    } else if let Some(AccessKeyStatus { owner, problem, .. }) = gateway.users().key_status(&signer.access_key) {
        trail.record_access_key(&signer.access_key);
        if let Some(problem) = problem {
            trail.record_rejected_credentials(
                RejectedCaller::from(&*owner),
                format!("the access key {}", describe_key_problem(problem)),
            );
        }
    }
}

fn record_rejected_session(session: &StsSession, gateway: &Gateway, trail: &AuditTrail) {
    let is_issuer =
        |key: &AccessKeyStatus| session.was_issued_to(KeyInstance { user: key.owner.id, created_ms: key.created_ms });
    let issuer = match &session.by {
        SessionIssuer::Key { access_key, .. } => {
            gateway.users().key_status(access_key).filter(is_issuer).map(|status| (access_key, status))
        }
        SessionIssuer::Provider { .. } | SessionIssuer::IamProvider { .. } => None,
    };
    let cause = match &issuer {
        _ if session.has_expired() => "the session has expired".to_owned(),
        Some((access_key, AccessKeyStatus { problem: Some(problem), .. })) => {
            format!("the session comes from the access key {access_key}, which {}", describe_key_problem(*problem))
        }
        _ => "the session's access key, role, policy or identity provider was removed or replaced".to_owned(),
    };
    let mut caller = issuer.map(|(_, status)| RejectedCaller::from(&*status.owner)).unwrap_or_default();
    match &session.acts {
        SessionIdentity::User => {}
        SessionIdentity::Role { name, id, session } => caller.arn = role_session_arn_and_id(name, *id, session).0,
        SessionIdentity::Subject { name, .. } | SessionIdentity::Federated { name } => {
            caller.arn = federated_arn_and_id(name).0
        }
    }
    trail.record_rejected_credentials(caller, cause);
}

fn describe_key_problem(problem: AccessKeyProblem) -> &'static str {
    match problem {
        AccessKeyProblem::Disabled => "is disabled",
        AccessKeyProblem::Expired => "has expired",
        AccessKeyProblem::UserDisabled => "belongs to a disabled user",
    }
}

#[cfg(test)]
mod tests {
    use cairn_gateway_core::audit::AuditLog;
    use cairn_gateway_testing::{FakeCluster, test_gateway_settings};

    use super::*;

    #[tokio::test]
    async fn an_expired_session_is_recorded_with_its_key_and_user() {
        let fake = FakeCluster::default();
        fake.add_user("anna", false);
        let gateway = fake.gateway();
        gateway.refresh_users().await;
        let issuer = SessionIssuer::for_access_key("KEYanna", "secret of anna");
        let expired = StsSession::new(issuer, SessionIdentity::User, None, 0)
            .seal_into_credentials(&test_gateway_settings().keyring)
            .unwrap();
        let signer = SignerCredentials::new(&expired.access_key, Some(expired.token)).unwrap();
        let trail = AuditLog::default().begin_trail_even_without_log("id", None, &http::HeaderMap::new(), &[]);
        let error = resolve_and_record_signer(&signer, &gateway, &trail).await.err().unwrap();
        assert_eq!(error.code, Code::ExpiredToken);
        let traced = trail.to_traced_request().unwrap();
        assert_eq!((traced.access_key, traced.user), (Some(expired.access_key), Some("anna".to_owned())));
        assert_eq!(trail.rejection_cause().unwrap(), "the session has expired");
    }
}
