//! STS actions that issue temporary credentials.

use cairn_gateway_core::audit::Subject;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{self, ACCOUNT, Signer};
use cairn_gateway_core::request::Request;
use cairn_gateway_policy::Kind;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::Document;

use super::session::{Credentials, Session, SessionIdentity};
use super::tags::SessionTags;
use super::{ldap, signer, web};
use crate::form::{invalid, members};
use crate::identities::validate_policy;

/// One hour, in seconds.
pub(super) const HOUR: u64 = 3_600;

/// The minimum duration of a session, in seconds.
const SHORTEST: u64 = 900;

/// The maximum length of an inline session policy, in characters.
const MAX_POLICY_LEN: usize = 2_048;

/// The maximum number of managed session policies.
const MAX_POLICY_ARNS: usize = 10;

/// The longest ARN, in bytes.
const MAX_ARN_LEN: usize = 2_048;

/// The longest external id, in bytes.
const MAX_EXTERNAL_ID_LEN: usize = 1_224;

/// The requested STS action.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Grant {
    /// The `GetSessionToken` action.
    User,
    /// The `GetFederationToken` action.
    Federation,
    /// The `AssumeRole` action.
    Role,
    /// The `AssumeRoleWithWebIdentity` action.
    WebIdentity,
    /// The `AssumeRoleWithLDAPIdentity` action.
    Ldap,
}

impl Grant {
    /// Returns whether the action needs no signature, because the request carries its own credentials.
    pub fn allows_unsigned(self) -> bool {
        matches!(self, Self::WebIdentity | Self::Ldap)
    }
}

/// The request parameters shared by all STS actions that create a session.
pub(super) struct SessionRequest<'a> {
    /// The role name in `RoleArn`, if that ARN names a role in this cluster's account.
    pub role: Option<&'a str>,
    arn: Option<&'a str>,
    name: Option<&'a str>,
    seconds: Option<u64>,
    /// The validated session policy.
    pub policy: Option<String>,
    tags: SessionTags,
}

/// Handles an STS action: creates temporary credentials and writes them to the XML response `document`.
///
/// # Errors
/// `AccessDenied`, `ValidationError`, `MalformedPolicyDocument`, and the errors of web identity verification.
pub(crate) async fn respond(
    gateway: &Gateway,
    grant: Grant,
    params: &Params,
    (request, signer): (&Request, Option<&Signer>),
    document: &mut Document,
) -> Result<(), S3Error> {
    let requested = SessionRequest::read(params)?;
    if let Some(text) = &requested.policy {
        gate::check_policy_text_level(text, Kind::Session, gateway.level())?;
    }
    let policy_arns: Vec<_> = members(params, "PolicyArns.member.").into_iter().map(str::to_owned).collect();
    if policy_arns.len() > MAX_POLICY_ARNS {
        return Err(invalid(format!("A session can have at most {MAX_POLICY_ARNS} PolicyArns.")));
    }
    let mut session = match (grant, signer) {
        (Grant::WebIdentity, _) => web::session(gateway, request, params, requested, document).await?,
        (Grant::Ldap, _) => ldap::session(gateway, request, params, requested, document).await?,
        (Grant::Federation, Some(signer)) => {
            federated(gateway, request, signer, optional(params, "Name"), requested, document).await?
        }
        (Grant::Role, Some(signer)) if requested.role.is_some() => {
            with_role(gateway, request, signer, optional(params, "ExternalId"), requested, document).await?
        }
        (Grant::Role | Grant::User, Some(signer)) => {
            of_caller(gateway, grant, request, signer, requested, document).await?
        }
        (_, None) => return Err(Code::MissingAuthenticationToken.into()),
    };
    check_subject_duration(gateway, grant, request, &session).await?;
    // Checked only after authorization, so that a rejected caller does not learn which policies exist.
    if gateway.users().policies(&policy_arns).await?.is_none() {
        return Err(S3Error::with(Code::MalformedPolicyDocument, "One of the PolicyArns does not exist."));
    }
    session.extras.policy_arns = policy_arns;
    if let SessionIdentity::Subject { name, .. } = &session.acts {
        request.trail.subject(Subject::User, name);
    }
    let made = session.seal(&gateway.settings().keyring)?;
    request.trail.subject(Subject::AccessKey, &made.access_key);
    write(document, &made);
    if !matches!(grant, Grant::User | Grant::Ldap) {
        document.display("PackedPolicySize", made.packed_size());
    }
    tracing::info!(
        request_id = &*request.id,
        by = request.caller.arn(),
        session = made.access_key,
        "issued temporary credentials"
    );
    Ok(())
}

/// Lets the policies that a token or an LDAP directory selects deny their own session, as in MinIO. They are evaluated
/// only if one tests `sts:DurationSeconds`, so that a broad Deny that was written for S3 does not prevent logins.
async fn check_subject_duration(
    gateway: &Gateway,
    grant: Grant,
    request: &Request,
    session: &Session,
) -> Result<(), S3Error> {
    let action = match (&session.acts, grant) {
        (SessionIdentity::Subject { .. }, Grant::Ldap) => "sts:AssumeRoleWithLDAPIdentity",
        (SessionIdentity::Subject { .. }, _) => "sts:AssumeRoleWithWebIdentity",
        _ => return Ok(()),
    };
    let subject = signer::caller(gateway, session, &request.caller).await?.ok_or(Code::AccessDenied)?;
    let rights = subject.rights();
    if !rights.user.iter().chain(&rights.groups).any(|policy| policy.mentions(gate::SESSION_DURATION)) {
        return Ok(());
    }
    let seconds = session.expires_ms.saturating_sub(session.began_ms).div_ceil(1000);
    let mut facts = session.condition_keys();
    facts.push((gate::SESSION_DURATION.to_owned(), seconds.to_string()));
    gate::admit_to_session_as(gateway, request, &subject, action, "*", &facts)
}

/// Creates a session with the caller's own identity, as `GetSessionToken` and MinIO's `AssumeRole` do.
async fn of_caller(
    gateway: &Gateway,
    grant: Grant,
    request: &Request,
    signer: &Signer,
    requested: SessionRequest<'_>,
    document: &mut Document,
) -> Result<Session, S3Error> {
    let caller = &request.caller;
    let (action, default, longest) = match grant {
        Grant::User => ("sts:GetSessionToken", 12 * HOUR, 36 * HOUR),
        _ => ("sts:AssumeRole", HOUR, 12 * HOUR),
    };
    if caller.session().is_some() {
        // A session could otherwise renew itself forever.
        return Err(denied(format!("Cannot call {action} with session credentials")));
    }
    if !requested.tags.all.is_empty() {
        // Any user can get such a session, and could otherwise choose arbitrary tags.
        return Err(denied("Session tags need a role of this account whose trust policy allows sts:TagSession."));
    }
    let facts = [requested.duration_fact(default)];
    gate::admit_to_session_as(gateway, request, caller, action, requested.arn.unwrap_or("*"), &facts)?;
    let mut seconds = requested.seconds(default, longest)?;
    if caller.is_root() && matches!(grant, Grant::User) {
        seconds = seconds.min(HOUR);
    }
    if matches!(grant, Grant::Role) {
        let id = format!("{}:{}", caller.user_id(), requested.name.unwrap_or_default());
        write_user(document, &(caller.arn().to_owned(), id));
    }
    signer::begin(signer, gateway, caller, (SessionIdentity::User, requested.policy), seconds).await
}

/// Creates a session for a federated user, who gets the caller's permissions as far as the session policies allow.
async fn federated(
    gateway: &Gateway,
    request: &Request,
    signer: &Signer,
    name: Option<&str>,
    requested: SessionRequest<'_>,
    document: &mut Document,
) -> Result<Session, S3Error> {
    let name = name.filter(|name| is_name(name, 32));
    let name = name.ok_or_else(|| invalid("Name must consist of 2 to 32 letters, digits and _+=,.@- characters."))?;
    if request.caller.session().is_some() {
        return Err(denied("Cannot call GetFederationToken with session credentials"));
    }
    let (arn, id) = signer::subject(name);
    let mut facts = vec![requested.duration_fact(12 * HOUR)];
    facts.extend(requested.tags.facts());
    for action in requested.tags.actions("sts:GetFederationToken") {
        gate::authorize_federation_token(gateway, request, action, &arn, &facts)?;
    }
    let seconds = requested.seconds(12 * HOUR, 36 * HOUR)?;
    let seconds = if request.caller.is_root() { seconds.min(HOUR) } else { seconds };
    document.open("FederatedUser").text("FederatedUserId", &id).text("Arn", &arn).close();
    let acts = SessionIdentity::Federated { name: name.to_owned() };
    Ok(signer::begin(signer, gateway, &request.caller, (acts, requested.policy), seconds)
        .await?
        .with_tags(requested.tags))
}

/// Handles `AssumeRole` for a role of this cluster: checks that the caller may assume it, and creates the session.
async fn with_role(
    gateway: &Gateway,
    request: &Request,
    signer: &Signer,
    external_id: Option<&str>,
    requested: SessionRequest<'_>,
    document: &mut Document,
) -> Result<Session, S3Error> {
    const ACTION: &str = "sts:AssumeRole";
    let caller = &request.caller;
    if external_id.is_some_and(|id| id.len() > MAX_EXTERNAL_ID_LEN) {
        return Err(invalid(format!("The ExternalId is too long. The limit is {MAX_EXTERNAL_ID_LEN} bytes.")));
    }
    if caller.is_root() || caller.is_federated() {
        return Err(denied("Roles may not be assumed by root accounts or federated users."));
    }
    let name = requested.session_name()?;
    let role = requested.find_role(gateway, ACTION, caller.arn()).await?;
    let mut facts = vec![("sts:rolesessionname".to_owned(), name.to_owned()), requested.duration_fact(HOUR)];
    facts.extend(external_id.map(|id| ("sts:externalid".to_owned(), id.to_owned())));
    let tags = requested
        .tags
        .after(&signer::session_of(signer, gateway)?.map(|session| session.extras.tags).unwrap_or_default())?;
    facts.extend(tags.facts());
    for action in tags.actions(ACTION) {
        gate::authorize_assume_role(gateway, request, &role, &caller.principal(), action, &facts)?;
    }
    // Role chaining is limited to one hour.
    let longest = if caller.is_guest() { HOUR } else { role.max_session_seconds };
    let seconds = requested.seconds(HOUR, longest)?;
    write_user(document, &signer::role_session(&role.name, role.id, name));
    let acts = SessionIdentity::Role { name: role.name.clone(), id: role.id, session: name.to_owned() };
    Ok(signer::begin(signer, gateway, caller, (acts, requested.policy), seconds).await?.with_tags(tags))
}

fn is_name(name: &str, longest: usize) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
    (2..=longest).contains(&name.len()) && name.bytes().all(is_allowed)
}

impl<'a> SessionRequest<'a> {
    fn read(params: &'a Params) -> Result<Self, S3Error> {
        let arn = optional(params, "RoleArn");
        if arn.is_some_and(|arn| arn.len() > MAX_ARN_LEN) {
            return Err(invalid(format!("The RoleArn is too long. The limit is {MAX_ARN_LEN} bytes.")));
        }
        // ARNs of other accounts are ignored, because MinIO clients send arbitrary values.
        let of_account = arn.and_then(|arn| arn.strip_prefix("arn:aws:iam::")?.strip_prefix(ACCOUNT));
        let seconds = match optional(params, "DurationSeconds").map(str::parse) {
            None => None,
            Some(Ok(seconds)) => Some(seconds),
            Some(Err(_)) => return Err(invalid("DurationSeconds must be a number.")),
        };
        let name = optional(params, "RoleSessionName");
        if name.is_some_and(|name| !is_name(name, 64)) {
            return Err(invalid("RoleSessionName must consist of 2 to 64 letters, digits and _+=,.@- characters."));
        }
        let policy = match optional(params, "Policy") {
            Some(text) if text.chars().count() > MAX_POLICY_LEN => {
                return Err(invalid(format!("A session policy can have at most {MAX_POLICY_LEN} characters.")));
            }
            Some(text) => Some(validate_policy(text.as_bytes(), Kind::Session)?),
            None => None,
        };
        let role = of_account.and_then(|rest| rest.strip_prefix(":role/")?.rsplit('/').next());
        Ok(Self { role, arn, name, seconds, policy, tags: SessionTags::of_form(params)? })
    }

    /// Finds the requested role. A missing role gives `AccessDenied`, so callers cannot tell whether it exists.
    pub async fn find_role(
        &self,
        gateway: &Gateway,
        action: &str,
        who: &str,
    ) -> Result<std::sync::Arc<identity::Role>, S3Error> {
        let found = match self.role {
            Some(name) => gateway.users().role(name).await?,
            None => None,
        };
        let arn = self.arn.unwrap_or_default();
        let refused = || denied(format!("User: {who} is not authorized to perform: {action} on resource: {arn}"));
        found.filter(|role| role.arn() == arn).ok_or_else(refused)
    }

    /// Returns `RoleSessionName`, which role sessions require.
    pub fn session_name(&self) -> Result<&'a str, S3Error> {
        self.name.ok_or_else(|| invalid("The parameter RoleSessionName is required."))
    }

    /// Returns the condition key `sts:DurationSeconds`. It has a value even if the request has none, so that leaving
    /// out the parameter does not evade a Deny.
    pub fn duration_fact(&self, default: u64) -> (String, String) {
        (gate::SESSION_DURATION.to_owned(), self.seconds.unwrap_or(default).to_string())
    }

    pub fn seconds(&self, default: u64, longest: u64) -> Result<u64, S3Error> {
        match self.seconds.unwrap_or(default.min(longest)) {
            seconds if (SHORTEST..=longest).contains(&seconds) => Ok(seconds),
            _ => Err(invalid(format!("DurationSeconds must be from {SHORTEST} to {longest} for this session."))),
        }
    }
}

/// Writes the `AssumedRoleUser` element: the ARN and ID of the session's identity.
pub(super) fn write_user(document: &mut Document, (arn, id): &(String, String)) {
    document.open("AssumedRoleUser").text("AssumedRoleId", id).text("Arn", arn).close();
}

fn write(document: &mut Document, made: &Credentials) {
    document.open("Credentials").text("AccessKeyId", &made.access_key).text("SecretAccessKey", &made.secret_key);
    document.text("SessionToken", &made.token).time("Expiration", made.expires_ms).close();
}

pub(super) fn optional<'a>(params: &'a Params, name: &str) -> Option<&'a str> {
    params.get(name).filter(|value| !value.is_empty())
}

fn denied(problem: impl Into<String>) -> S3Error {
    S3Error::with(Code::AccessDenied, problem)
}
