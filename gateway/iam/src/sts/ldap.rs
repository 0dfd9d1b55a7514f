//! `AssumeRoleWithLDAPIdentity`, as in MinIO. The LDAP directory verifies the user name and password, and the names of
//! the user's groups select the policies.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use cairn_gateway_core::claims::unknown_key_fact_if_unused;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::rates::{RateLimitKey, RequestRateLimiter};
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_federation::ldap::{DirectoryUser, LOGIN_TIMEOUT, LdapLoginError, directory_error_at};
use cairn_gateway_policy::names::escape_entity_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::origin::{ClientOrigin, client_limit_key};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlDocument;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::grant::{HOUR_SECONDS, SessionRequest, optional_param, write_assumed_role_user};
use super::session::{SessionIdentity, SessionIssuer, StsSession};
use super::signer;
use super::web_identity::MAX_POLICIES;
use crate::form::validation_error;

/// Limits concurrent logins, to protect the LDAP directory from overload.
static LOGIN_PERMITS: Semaphore = Semaphore::const_new(16);

/// Limits each client address to ten logins a second, so that one address cannot take all of the login permits.
static LOGIN_RATES: LazyLock<RequestRateLimiter> =
    LazyLock::new(|| RequestRateLimiter::with_interval(Duration::from_millis(100), 100));

/// The maximum length of an LDAP user name or password, in bytes.
const MAX_CREDENTIAL_LEN: usize = 256;

/// The condition key for the login name as the directory spells it.
const USER_NAME_KEY: &str = "ldap:username";

pub(super) async fn log_in_and_create_ldap_session(
    gateway: &Gateway,
    request: &GatewayRequest,
    params: &RequestParams,
    requested: SessionRequest<'_>,
    document: &mut XmlDocument,
) -> Result<StsSession, S3Error> {
    let Some(directory) = &gateway.settings().directory else {
        return Err(S3Error::with_message(Code::NotImplemented, "No LDAP directory is configured; see --ldap-url."));
    };
    if !gate::is_transport_confidential(gateway, request) {
        return Err(S3Error::with_message(Code::AccessDenied, "A password must be sent over a secure connection."));
    }
    let credential = |name| {
        optional_param(params, name)
            .filter(|credential| credential.len() <= MAX_CREDENTIAL_LEN && !credential.contains('\0'))
    };
    let (name, password) = credential("LDAPUsername").zip(credential("LDAPPassword")).ok_or_else(|| {
        validation_error(format!("LDAPUsername or LDAPPassword is missing, or longer than {MAX_CREDENTIAL_LEN} bytes."))
    })?;
    let seconds = requested.validated_duration_seconds(HOUR_SECONDS, 12 * HOUR_SECONDS)?;
    let trusted = &gateway.settings().trusted_proxies;
    let client_address =
        request.peer.map(|peer| client_limit_key(ClientOrigin::resolve(peer, &request.headers, trusted).address));
    if let Some(client_address) = client_address {
        LOGIN_RATES.try_admit(Instant::now(), || RateLimitKey::Address(client_address)).map_err(|_| Code::SlowDown)?;
    }
    // Count attempts by DN, because a login name has many spellings, and by address, so that others cannot lock a user
    // out.
    let count_attempt =
        |dn: &str| gateway.admit_login_attempt(|| RateLimitKey::Key(format!("{client_address:?} {dn}")));
    let _permit = LOGIN_PERMITS.try_acquire().map_err(|_| Code::SlowDown)?;
    let sign_in = timeout(LOGIN_TIMEOUT, directory.sign_in(name, password, count_attempt)).await;
    let DirectoryUser { dn, login, groups } =
        match sign_in.unwrap_or_else(|elapsed| Err(directory_error_at("login")(elapsed.into()))) {
            Ok(Some(person)) => person,
            // An unknown user and a wrong password get the same error.
            Ok(None) => {
                return Err(S3Error::with_message(Code::AccessDenied, "The LDAP user name or password is incorrect."));
            }
            Err(LdapLoginError::Refused(error)) => return Err(error),
            Err(LdapLoginError::Directory { step, error }) => {
                tracing::warn!(step, error, "an LDAP request failed");
                let message = format!("The LDAP request failed at the step {step:?}. The server's log has the cause.");
                return Err(S3Error::with_message(Code::IDPCommunicationError, message));
            }
        };
    if groups.is_empty() {
        let message = format!(
            "{dn} is in no LDAP group below {}, and so gets no policy. Check --ldap-group-base and \
             --ldap-group-filter, and that --ldap-bind-dn may read the groups.",
            directory.group_base
        );
        return Err(S3Error::with_message(Code::AccessDenied, message));
    }
    let names: Vec<_> = groups.iter().map(|group| escape_entity_name(group)).collect();
    let (rights, policies) = gateway.users().resolve_named_policies(&names).await?;
    if policies.is_empty() || policies.len() > MAX_POLICIES {
        let message = format!("{dn} must be in 1 to {MAX_POLICIES} LDAP groups that have the name of a policy.");
        return Err(S3Error::with_message(Code::AccessDenied, message));
    }
    write_assumed_role_user(document, &signer::federated_arn_and_id(&dn));
    let issuer = SessionIssuer::Provider { issuer: directory.server_url() };
    let mut facts = vec![("ldap:user".to_owned(), dn.clone())];
    facts.push(match login {
        Some(login) => (USER_NAME_KEY.to_owned(), login),
        None => unknown_key_fact_if_unused(USER_NAME_KEY, &rights.user).ok_or_else(unknown_user_name_error)?,
    });
    Ok(StsSession {
        facts,
        ..StsSession::new(issuer, SessionIdentity::Subject { name: dn, policies }, requested.policy, seconds)
    })
}

fn unknown_user_name_error() -> S3Error {
    let message = "Your permissions depend on ldap:username, but your entry in the directory does not show this login \
                   name. Type it as the directory spells it, and let --ldap-bind-dn read the attributes in \
                   --ldap-user-filter.";
    S3Error::with_message(Code::AccessDenied, message)
}
