//! Resolves the access key and session token of a request to an identity.

use std::sync::Arc;

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{self, ACCOUNT, Caller, Identity, Rights, Signer};
use cairn_gateway_core::users::KnownKey;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_base::types::UserId;

use super::session::{KeyInstance, Session, SessionIdentity, SessionIssuer, digest};

/// Returns the identity and secret that belong to a request's access key and session token. They come from a cache that
/// is at most a second old while the root group responds.
///
/// # Errors
/// `InvalidAccessKeyId` if the access key does not exist, or if the session's role, one of its policies, or the access
/// key or identity provider that it came from has been removed; `InvalidToken`, `ExpiredToken`, `ServiceUnavailable`.
pub async fn resolve_signer(signer: &Signer, gateway: &Gateway) -> Result<Arc<KnownKey>, S3Error> {
    let unknown = || unknown_key(signer);
    let Some(session) = session_of(signer, gateway)? else {
        return gateway.user_by_access_key(&signer.access_key).await?.ok_or_else(unknown);
    };
    let maker = Box::pin(maker(gateway, &session.by, Some(&session))).await?.ok_or_else(unknown)?;
    let caller = Box::pin(caller(gateway, &session, &maker)).await?.ok_or_else(unknown)?;
    let mut caller = caller.tagged(&session.extras.tags.all);
    let (inline, arns) = (session.policy.as_deref(), &session.extras.policy_arns);
    // A federated user without session policies gets none of the issuing user's permissions.
    if inline.is_some() || !arns.is_empty() || caller.is_federated() {
        let managed = Box::pin(gateway.users().policies(arns)).await?.ok_or_else(unknown)?;
        caller = caller.with_rights(caller.rights().narrowed(inline, managed, &signer.access_key));
    }
    Ok(Arc::new(KnownKey::of_session(caller.into(), session.secret_key, session.expires_ms)))
}

/// Begins a session for `caller`, who signed with `signer`. The new session ends when the signer's access key is
/// removed. If the signer is itself a session, the new one ends when the access key or identity provider that the
/// signer's session came from is removed.
///
/// # Errors
/// `InvalidAccessKeyId` if the access key was removed or replaced after the request was authenticated.
pub(super) async fn begin(
    signer: &Signer,
    gateway: &Gateway,
    caller: &Identity,
    (acts, policy): (SessionIdentity, Option<String>),
    seconds: u64,
) -> Result<Session, S3Error> {
    let (by, key) = match session_of(signer, gateway)? {
        None => {
            let known = resolve_signer(signer, gateway).await?;
            if known.caller.id != caller.id {
                return Err(unknown_key(signer));
            }
            let secret_key = known.secret_key(&gateway.settings().keyring, &signer.access_key)?;
            (SessionIssuer::key(&signer.access_key, secret_key), Some(instance(&known)))
        }
        Some(parent) if matches!(parent.by, SessionIssuer::Key { .. }) => {
            let known = issuing_key(gateway, &parent.by, Some(&parent)).await?.ok_or_else(|| unknown_key(signer))?;
            (parent.by, Some(instance(&known)))
        }
        Some(parent) => (parent.by, None),
    };
    let session = Session::begin(by, acts, policy, seconds);
    Ok(match key {
        Some(key) => session.bound_to(key),
        None => session,
    })
}

fn unknown_key(signer: &Signer) -> S3Error {
    S3Error::new(Code::InvalidAccessKeyId).detail("AWSAccessKeyId", &signer.access_key)
}

pub(super) fn session_of(signer: &Signer, gateway: &Gateway) -> Result<Option<Session>, S3Error> {
    let open = |token: &String| Session::open(&gateway.settings().keyring, &signer.access_key, token);
    signer.token.as_ref().map(open).transpose()
}

pub(super) fn instance(known: &KnownKey) -> KeyInstance {
    KeyInstance { user: known.caller.id, created_ms: known.created_ms }
}

/// Returns the access key that `by` names, if it still has the same secret and is the one that `session` was issued to.
pub(super) async fn issuing_key(
    gateway: &Gateway,
    by: &SessionIssuer,
    session: Option<&Session>,
) -> Result<Option<Arc<KnownKey>>, S3Error> {
    let SessionIssuer::Key { access_key, secret } = by else { return Ok(None) };
    let Some(known) = gateway.user_by_access_key(access_key).await? else { return Ok(None) };
    let is_same = digest(known.secret_key(&gateway.settings().keyring, access_key)?) == *secret
        && session.is_none_or(|session| session.was_issued_to(instance(&known)));
    Ok(is_same.then_some(known))
}

/// Returns the identity of whoever obtained a session: the access key's user, restricted by the key's policy, or the
/// anonymous identity if the session came from an identity provider. Returns `None` if the key or provider has been
/// removed or replaced.
pub(super) async fn maker(
    gateway: &Gateway,
    by: &SessionIssuer,
    session: Option<&Session>,
) -> Result<Option<Caller>, S3Error> {
    match by {
        SessionIssuer::Key { .. } => Ok(issuing_key(gateway, by, session).await?.map(|known| known.caller.clone())),
        SessionIssuer::IamProvider { name, created_ms } => {
            let provider = gateway.users().provider(name).await?;
            Ok(provider.filter(|provider| provider.created_ms == *created_ms).map(|_| Identity::anonymous()))
        }
        SessionIssuer::Provider { issuer } => {
            let settings = gateway.settings();
            let is_there = settings.oidc.as_ref().is_some_and(|oidc| oidc.issuer == *issuer)
                || settings.directory.as_ref().is_some_and(|directory| directory.server_url() == *issuer);
            Ok(is_there.then(Identity::anonymous))
        }
    }
}

/// Returns the identity that a session acts as, or `None` if its role has been removed.
pub(super) async fn caller(gateway: &Gateway, session: &Session, maker: &Caller) -> Result<Option<Identity>, S3Error> {
    let mut facts = session.condition_keys();
    facts.push(("aws:tokenissuetime".to_owned(), iso_8601(session.began_ms)));
    let provider = match &session.by {
        SessionIssuer::Key { .. } => None,
        SessionIssuer::Provider { issuer } => {
            gateway.settings().oidc.as_ref().filter(|oidc| oidc.issuer == *issuer).map(|oidc| oidc.name())
        }
        SessionIssuer::IamProvider { name, .. } => Some(name.as_str()),
    };
    let provider = provider
        .map(|name| cairn_gateway_core::identity::arn(cairn_storage_api::meta::record::Entity::Provider, "/", name));
    facts.extend(provider.map(|arn| ("aws:federatedprovider".to_owned(), arn)));
    let users = gateway.users();
    let by = match &session.by {
        SessionIssuer::Key { access_key, .. } => access_key.clone(),
        // These cannot collide with access keys, which contain no spaces.
        SessionIssuer::Provider { .. } | SessionIssuer::IamProvider { .. } => match &session.acts {
            SessionIdentity::User | SessionIdentity::Federated { .. } => String::new(),
            SessionIdentity::Role { id, .. } => format!("role {id}"),
            SessionIdentity::Subject { name, .. } => format!("subject {name}"),
        },
    };
    let of = identity::Session { by, facts, ..identity::Session::default() };
    Ok(match &session.acts {
        SessionIdentity::User => Some(maker.in_session(of)),
        SessionIdentity::Federated { name } => Some(maker.federated(subject(name), of)),
        SessionIdentity::Role { name, id, session } => {
            let Some(role) = users.role(name).await?.filter(|role| role.id == *id) else { return Ok(None) };
            let names = role_session(name, *id, session);
            let of = identity::Session { parent: role.arn(), ..of };
            Some(Identity::guest(&*users.root().await?, *id, names, role.rights.clone(), of).tagged(&role.tags))
        }
        SessionIdentity::Subject { name, policies } => {
            let (rights, _): (Rights, _) = users.rights_of(policies).await?;
            let id = UserId(digest(&format!("subject {name}")));
            Some(Identity::guest(&*users.root().await?, id, subject(name), rights, of))
        }
    })
}

/// Returns the ARN and ID of a role session.
pub(super) fn role_session(role: &str, id: UserId, session: &str) -> (String, String) {
    (format!("arn:aws:sts::{ACCOUNT}:assumed-role/{role}/{session}"), format!("{id}:{session}"))
}

/// Returns the ARN and ID of a federated user, or of a user whom an identity provider or LDAP directory authenticated.
pub(super) fn subject(name: &str) -> (String, String) {
    (format!("arn:aws:sts::{ACCOUNT}:federated-user/{name}"), format!("{ACCOUNT}:{name}"))
}
