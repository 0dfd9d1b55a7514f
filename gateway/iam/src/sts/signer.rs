//! Resolves the access key and session token of a request to an identity.

use std::sync::Arc;

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{self, ACCOUNT_ID, Caller, CallerIdentity, IdentityPolicies, SignerCredentials};
use cairn_gateway_core::users::CachedAccessKey;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_base::types::UserId;
use futures::future::BoxFuture;

use super::session::{KeyInstance, SessionIdentity, SessionIssuer, StsSession, short_digest};

/// Returns the identity and secret that belong to a request's access key and session token. They come from a cache that
/// is at most a second old while the root group responds.
///
/// # Errors
/// `InvalidAccessKeyId` if the access key does not exist, or if the session's role, one of its policies, or the access
/// key or identity provider that it came from has been removed; `InvalidToken`, `ExpiredToken`, `ServiceUnavailable`.
#[inline(never)]
pub fn resolve_signer<'a>(
    signer: &'a SignerCredentials,
    gateway: &'a Gateway,
) -> BoxFuture<'a, Result<Arc<CachedAccessKey>, S3Error>> {
    Box::pin(async move {
        let unknown = || unknown_key_error(signer);
        let Some(session) = unseal_signer_session(signer, gateway)? else {
            return gateway.find_access_key(&signer.access_key).await?.ok_or_else(unknown);
        };
        let issuer_identity =
            Box::pin(resolve_issuer(gateway, &session.by, Some(&session))).await?.ok_or_else(unknown)?;
        let caller =
            Box::pin(resolve_session_identity(gateway, &session, &issuer_identity)).await?.ok_or_else(unknown)?;
        let mut caller = caller.with_tags(&session.extras.tags.all);
        let inline = session.policy.as_deref();
        let arns = &session.extras.policy_arns;
        // A federated user without session policies gets none of the issuing user's permissions.
        if inline.is_some() || !arns.is_empty() || caller.is_federated() {
            let managed = Box::pin(gateway.users().find_all_policies_or_refresh(arns)).await?.ok_or_else(unknown)?;
            caller = caller.with_rights(caller.rights().restricted_by_policies(inline, managed, &signer.access_key));
        }
        Ok(Arc::new(CachedAccessKey::for_session(caller.into(), session.secret_key, session.expires_ms)))
    })
}

/// Begins a session for `caller`, who signed with `signer`. The new session ends when the signer's access key is
/// removed. If the signer is itself a session, the new one ends when the access key or identity provider that the
/// signer's session came from is removed.
///
/// # Errors
/// `InvalidAccessKeyId` if the access key was removed or replaced after the request was authenticated.
pub(super) async fn build_session_for_signer(
    signer: &SignerCredentials,
    gateway: &Gateway,
    caller: &CallerIdentity,
    identity: SessionIdentity,
    policy: Option<String>,
    seconds: u64,
) -> Result<StsSession, S3Error> {
    let (issuer, key) = match unseal_signer_session(signer, gateway)? {
        None => {
            let cached_key = resolve_signer(signer, gateway).await?;
            if cached_key.caller.id != caller.id {
                return Err(unknown_key_error(signer));
            }
            let secret_key = cached_key.unseal_secret_key(&gateway.settings().keyring, &signer.access_key)?;
            (SessionIssuer::for_access_key(&signer.access_key, secret_key), Some(key_instance(&cached_key)))
        }
        Some(parent) if matches!(parent.by, SessionIssuer::Key { .. }) => {
            let cached_key =
                find_issuing_key(gateway, &parent.by, Some(&parent)).await?.ok_or_else(|| unknown_key_error(signer))?;
            (parent.by, Some(key_instance(&cached_key)))
        }
        Some(parent) => (parent.by, None),
    };
    let session = StsSession::new(issuer, identity, policy, seconds);
    Ok(match key {
        Some(key) => session.bind_to_key(key),
        None => session,
    })
}

fn unknown_key_error(signer: &SignerCredentials) -> S3Error {
    S3Error::new(Code::InvalidAccessKeyId).with_detail("AWSAccessKeyId", &signer.access_key)
}

pub(super) fn unseal_signer_session(
    signer: &SignerCredentials,
    gateway: &Gateway,
) -> Result<Option<StsSession>, S3Error> {
    let unseal = |token: &String| StsSession::unseal(&gateway.settings().keyring, &signer.access_key, token);
    signer.token.as_ref().map(unseal).transpose()
}

pub(super) fn key_instance(cached_key: &CachedAccessKey) -> KeyInstance {
    KeyInstance { user: cached_key.caller.id, created_ms: cached_key.created_ms }
}

/// Returns the access key that `issuer` names, if it still has the same secret and is the one that `session` was issued to.
pub(super) async fn find_issuing_key(
    gateway: &Gateway,
    issuer: &SessionIssuer,
    session: Option<&StsSession>,
) -> Result<Option<Arc<CachedAccessKey>>, S3Error> {
    let SessionIssuer::Key { access_key, secret } = issuer else { return Ok(None) };
    let Some(cached_key) = gateway.find_access_key(access_key).await? else { return Ok(None) };
    let is_same = short_digest(cached_key.unseal_secret_key(&gateway.settings().keyring, access_key)?) == *secret
        && session.is_none_or(|session| session.was_issued_to(key_instance(&cached_key)));
    Ok(is_same.then_some(cached_key))
}

/// Returns the identity of whoever obtained a session: the access key's user, restricted by the key's policy, or the
/// anonymous identity if the session came from an identity provider. Returns `None` if the key or provider has been
/// removed or replaced.
pub(super) async fn resolve_issuer(
    gateway: &Gateway,
    session_issuer: &SessionIssuer,
    session: Option<&StsSession>,
) -> Result<Option<Caller>, S3Error> {
    match session_issuer {
        SessionIssuer::Key { .. } => {
            Ok(find_issuing_key(gateway, session_issuer, session).await?.map(|cached_key| cached_key.caller.clone()))
        }
        SessionIssuer::IamProvider { name, created_ms } => {
            let provider = gateway.users().find_oidc_provider_or_refresh(name).await?;
            Ok(provider.filter(|provider| provider.created_ms == *created_ms).map(|_| CallerIdentity::anonymous()))
        }
        SessionIssuer::Provider { issuer } => {
            let settings = gateway.settings();
            let is_configured = settings.oidc.as_ref().is_some_and(|oidc| oidc.issuer == *issuer)
                || settings.directory.as_ref().is_some_and(|directory| directory.server_url() == *issuer);
            Ok(is_configured.then(CallerIdentity::anonymous))
        }
    }
}

/// Returns the identity that a session acts as, or `None` if its role has been removed.
pub(super) async fn resolve_session_identity(
    gateway: &Gateway,
    session: &StsSession,
    issuer_identity: &Caller,
) -> Result<Option<CallerIdentity>, S3Error> {
    let mut facts = session.condition_keys();
    facts.push(("aws:tokenissuetime".to_owned(), format_iso_8601(session.began_ms)));
    let provider = match &session.by {
        SessionIssuer::Key { .. } => None,
        SessionIssuer::Provider { issuer } => gateway
            .settings()
            .oidc
            .as_ref()
            .filter(|oidc| oidc.issuer == *issuer)
            .map(|oidc| oidc.issuer_without_scheme()),
        SessionIssuer::IamProvider { name, .. } => Some(name.as_str()),
    };
    let provider = provider.map(|name| {
        cairn_gateway_core::identity::entity_arn(cairn_storage_api::meta::record::IamEntityKind::Provider, "/", name)
    });
    facts.extend(provider.map(|arn| ("aws:federatedprovider".to_owned(), arn)));
    let users = gateway.users();
    let issuer_key = match &session.by {
        SessionIssuer::Key { access_key, .. } => access_key.clone(),
        SessionIssuer::Provider { .. } | SessionIssuer::IamProvider { .. } => match &session.acts {
            SessionIdentity::User | SessionIdentity::Federated { .. } => String::new(),
            SessionIdentity::Role { id, .. } => format!("{}role {id}", identity::PLACEHOLDER_KEY_PREFIX),
            SessionIdentity::Subject { name, .. } => format!("{}subject {name}", identity::PLACEHOLDER_KEY_PREFIX),
        },
    };
    let session_context = identity::CallerSession { by: issuer_key, facts, ..identity::CallerSession::default() };
    Ok(match &session.acts {
        SessionIdentity::User => Some(issuer_identity.with_session(session_context)),
        SessionIdentity::Federated { name } => {
            let (arn, federated_id) = federated_arn_and_id(name);
            Some(issuer_identity.to_federated_user(arn, federated_id, session_context))
        }
        SessionIdentity::Role { name, id, session } => {
            let Some(role) = users.find_role(name).await?.filter(|role| role.id == *id) else { return Ok(None) };
            let (arn, user_id) = role_session_arn_and_id(name, *id, session);
            let session_context = identity::CallerSession { parent: role.arn(), ..session_context };
            Some(
                CallerIdentity::new_guest(
                    &*users.look_up_root_user().await?,
                    *id,
                    arn,
                    user_id,
                    role.rights.clone(),
                    session_context,
                )
                .with_tags(&role.tags),
            )
        }
        SessionIdentity::Subject { name, policies } => {
            let (rights, _): (IdentityPolicies, _) = users.resolve_named_policies(policies).await?;
            let id = UserId(short_digest(&format!("subject {name}")));
            let (arn, user_id) = federated_arn_and_id(name);
            Some(CallerIdentity::new_guest(
                &*users.look_up_root_user().await?,
                id,
                arn,
                user_id,
                rights,
                session_context,
            ))
        }
    })
}

/// Returns the ARN and ID of a role session.
pub(super) fn role_session_arn_and_id(role: &str, id: UserId, session: &str) -> (String, String) {
    (format!("arn:aws:sts::{ACCOUNT_ID}:assumed-role/{role}/{session}"), format!("{id}:{session}"))
}

/// Returns the ARN and ID of a federated user, or of a user whom an identity provider or LDAP directory authenticated.
pub(super) fn federated_arn_and_id(name: &str) -> (String, String) {
    (format!("arn:aws:sts::{ACCOUNT_ID}:federated-user/{name}"), format!("{ACCOUNT_ID}:{name}"))
}
