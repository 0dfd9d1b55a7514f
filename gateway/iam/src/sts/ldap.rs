//! `AssumeRoleWithLDAPIdentity`, as in MinIO. The LDAP directory verifies the user name and password, and the names of
//! the user's groups select the policies.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use cairn_gateway_core::claims::unknown_key_fact;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::names::policy_name_of_group;
use cairn_gateway_core::rates::{Holder, Rates};
use cairn_gateway_core::request::Request;
use cairn_gateway_federation::ldap::{DirectoryUser, LoginError, TIMEOUT, failed};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::origin::{Origin, holder};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::Document;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::grant::{HOUR, SessionRequest, optional, write_user};
use super::session::{Session, SessionIdentity, SessionIssuer};
use super::signer;
use super::web::MAX_POLICIES;
use crate::form::invalid;

/// Limits concurrent logins, to protect the LDAP directory from overload.
static LOGIN_PERMITS: Semaphore = Semaphore::const_new(16);

/// Limits each client address to ten logins a second, so that one address cannot take all of the login permits.
static LOGIN_RATES: LazyLock<Rates> = LazyLock::new(|| Rates::every(Duration::from_millis(100), 100));

/// The maximum length of an LDAP user name or password, in bytes.
const MAX_LEN: usize = 256;

/// The condition key for the login name as the directory spells it.
const USER_NAME_KEY: &str = "ldap:username";

pub(super) async fn session(
    gateway: &Gateway,
    request: &Request,
    params: &Params,
    requested: SessionRequest<'_>,
    document: &mut Document,
) -> Result<Session, S3Error> {
    let Some(directory) = &gateway.settings().directory else {
        return Err(S3Error::with(Code::NotImplemented, "No LDAP directory is configured; see --ldap-url."));
    };
    if !gate::is_confidential(gateway, request) {
        return Err(S3Error::with(Code::AccessDenied, "A password must be sent over a secure connection."));
    }
    let text = |name| optional(params, name).filter(|text| text.len() <= MAX_LEN && !text.contains('\0'));
    let (name, password) = text("LDAPUsername")
        .zip(text("LDAPPassword"))
        .ok_or_else(|| invalid(format!("LDAPUsername or LDAPPassword is missing, or longer than {MAX_LEN} bytes.")))?;
    let seconds = requested.seconds(HOUR, 12 * HOUR)?;
    let trusted = &gateway.settings().trusted_proxies;
    let from = request.peer.map(|peer| holder(Origin::of(peer, &request.headers, trusted).address));
    if let Some(from) = from {
        LOGIN_RATES.take(Instant::now(), || Holder::Address(from)).map_err(|_| Code::SlowDown)?;
    }
    // Count attempts by DN, because a login name has many spellings, and by address, so that others cannot lock a user
    // out.
    let count = |dn: &str| gateway.count_login(|| Holder::Key(format!("{from:?} {dn}")));
    let _turn = LOGIN_PERMITS.try_acquire().map_err(|_| Code::SlowDown)?;
    let found = timeout(TIMEOUT, directory.sign_in(name, password, count)).await;
    let DirectoryUser { dn, login, groups } = match found.unwrap_or_else(|elapsed| Err(failed("login")(elapsed.into())))
    {
        Ok(Some(person)) => person,
        // An unknown user and a wrong password get the same error.
        Ok(None) => {
            return Err(S3Error::with(Code::AccessDenied, "The LDAP user name or password is incorrect."));
        }
        Err(LoginError::Refused(error)) => return Err(error),
        Err(LoginError::Directory { step, error }) => {
            tracing::warn!(step, error, "an LDAP request failed");
            let problem = format!("The LDAP request failed at the step {step:?}. The server's log has the cause.");
            return Err(S3Error::with(Code::IDPCommunicationError, problem));
        }
    };
    if groups.is_empty() {
        let problem = format!(
            "{dn} is in no LDAP group below {}, and so gets no policy. Check --ldap-group-base and \
             --ldap-group-filter, and that --ldap-bind-dn may read the groups.",
            directory.group_base
        );
        return Err(S3Error::with(Code::AccessDenied, problem));
    }
    let names: Vec<_> = groups.iter().map(|group| policy_name_of_group(group)).collect();
    let (rights, policies) = gateway.users().rights_of(&names).await?;
    if policies.is_empty() || policies.len() > MAX_POLICIES {
        let problem = format!("{dn} must be in 1 to {MAX_POLICIES} LDAP groups that have the name of a policy.");
        return Err(S3Error::with(Code::AccessDenied, problem));
    }
    write_user(document, &signer::subject(&dn));
    let by = SessionIssuer::Provider { issuer: directory.server_url() };
    let mut facts = vec![("ldap:user".to_owned(), dn.clone())];
    facts.push(match login {
        Some(login) => (USER_NAME_KEY.to_owned(), login),
        None => unknown_key_fact(USER_NAME_KEY, &rights.user).ok_or_else(unknown_user_name)?,
    });
    Ok(Session {
        facts,
        ..Session::begin(by, SessionIdentity::Subject { name: dn, policies }, requested.policy, seconds)
    })
}

fn unknown_user_name() -> S3Error {
    let problem = "Your permissions depend on ldap:username, but your entry in the directory does not show this login \
                   name. Type it as the directory spells it, and let --ldap-bind-dn read the attributes in \
                   --ldap-user-filter.";
    S3Error::with(Code::AccessDenied, problem)
}
