//! STS actions that issue temporary credentials.

use cairn_gateway_core::audit::AuditSubject;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{self, ACCOUNT_ID, SignerCredentials};
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_policy::PolicyKind;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlDocument;

use super::session::{SessionIdentity, StsSession, TemporaryCredentials};
use super::tags::SessionTags;
use super::{ldap, signer, web_identity};
use crate::form::{param_values_with_prefix, validation_error};
use crate::identities::validated_policy_text;

/// One hour, in seconds.
pub(super) const HOUR_SECONDS: u64 = 3_600;

/// The minimum duration of a session, in seconds.
const MIN_SESSION_SECONDS: u64 = 900;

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
pub(crate) enum StsAction {
    /// The `GetSessionToken` action.
    GetSessionToken,
    /// The `GetFederationToken` action.
    GetFederationToken,
    /// The `AssumeRole` action.
    AssumeRole,
    /// The `AssumeRoleWithWebIdentity` action.
    AssumeRoleWithWebIdentity,
    /// The `AssumeRoleWithLDAPIdentity` action.
    AssumeRoleWithLdapIdentity,
}

impl StsAction {
    /// Returns whether the action needs no signature, because the request carries its own credentials.
    pub fn allows_unsigned(self) -> bool {
        matches!(self, Self::AssumeRoleWithWebIdentity | Self::AssumeRoleWithLdapIdentity)
    }
}

/// The request parameters shared by all STS actions that create a session.
pub(super) struct SessionRequest<'a> {
    /// The role name in `RoleArn`, if that ARN names a role in this cluster's account.
    pub role_name: Option<&'a str>,
    role_arn: Option<&'a str>,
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
pub(crate) async fn issue_credentials(
    gateway: &Gateway,
    sts_action: StsAction,
    params: &RequestParams,
    request: &GatewayRequest,
    signer: Option<&SignerCredentials>,
    document: &mut XmlDocument,
) -> Result<(), S3Error> {
    let requested = SessionRequest::from_params(params)?;
    if let Some(text) = &requested.policy {
        gate::check_policy_text_level(text, PolicyKind::Session, gateway.cluster_level())?;
    }
    let policy_arns: Vec<_> =
        param_values_with_prefix(params, "PolicyArns.member.").into_iter().map(str::to_owned).collect();
    if policy_arns.len() > MAX_POLICY_ARNS {
        return Err(validation_error(format!("A session can have at most {MAX_POLICY_ARNS} PolicyArns.")));
    }
    let mut session = match (sts_action, signer) {
        (StsAction::AssumeRoleWithWebIdentity, _) => {
            web_identity::verify_token_and_create_session(gateway, request, params, requested, document).await?
        }
        (StsAction::AssumeRoleWithLdapIdentity, _) => {
            ldap::log_in_and_create_ldap_session(gateway, request, params, requested, document).await?
        }
        (StsAction::GetFederationToken, Some(signer)) => {
            create_federated_session(gateway, request, signer, optional_param(params, "Name"), requested, document)
                .await?
        }
        (StsAction::AssumeRole, Some(signer)) if requested.role_name.is_some() => {
            create_role_session(gateway, request, signer, optional_param(params, "ExternalId"), requested, document)
                .await?
        }
        (StsAction::AssumeRole | StsAction::GetSessionToken, Some(signer)) => {
            create_caller_session(gateway, sts_action, request, signer, requested, document).await?
        }
        (_, None) => return Err(Code::MissingAuthenticationToken.into()),
    };
    authorize_subject_session_duration(gateway, sts_action, request, &session).await?;
    // Checked only after authorization, so that a rejected caller does not learn which policies exist.
    if gateway.users().find_all_policies_or_refresh(&policy_arns).await?.is_none() {
        return Err(S3Error::with_message(Code::MalformedPolicyDocument, "One of the PolicyArns does not exist."));
    }
    session.extras.policy_arns = policy_arns;
    if let SessionIdentity::Subject { name, .. } = &session.acts {
        request.trail.record_subject(AuditSubject::User, name);
    }
    let credentials = session.seal_into_credentials(&gateway.settings().keyring)?;
    request.trail.record_subject(AuditSubject::AccessKey, &credentials.access_key);
    write_credentials(document, &credentials);
    if !matches!(sts_action, StsAction::GetSessionToken | StsAction::AssumeRoleWithLdapIdentity) {
        document.display_element("PackedPolicySize", credentials.packed_size_percent());
    }
    tracing::info!(
        request_id = &*request.id,
        by = request.caller.arn(),
        session = credentials.access_key,
        "issued temporary credentials"
    );
    Ok(())
}

/// Lets the policies that a token or an LDAP directory selects deny their own session, as in MinIO. They are evaluated
/// only if one tests `sts:DurationSeconds`, so that a broad Deny that was written for S3 does not prevent logins.
async fn authorize_subject_session_duration(
    gateway: &Gateway,
    sts_action: StsAction,
    request: &GatewayRequest,
    session: &StsSession,
) -> Result<(), S3Error> {
    let action = match (&session.acts, sts_action) {
        (SessionIdentity::Subject { .. }, StsAction::AssumeRoleWithLdapIdentity) => "sts:AssumeRoleWithLDAPIdentity",
        (SessionIdentity::Subject { .. }, _) => "sts:AssumeRoleWithWebIdentity",
        _ => return Ok(()),
    };
    let subject =
        signer::resolve_session_identity(gateway, session, &request.caller).await?.ok_or(Code::AccessDenied)?;
    let rights = subject.rights();
    if !rights.user.iter().chain(&rights.groups).any(|policy| policy.uses_key_prefix(gate::SESSION_DURATION_KEY)) {
        return Ok(());
    }
    let seconds = session.expires_ms.saturating_sub(session.began_ms).div_ceil(1000);
    let mut facts = session.condition_keys();
    facts.push((gate::SESSION_DURATION_KEY.to_owned(), seconds.to_string()));
    gate::check_own_session_not_denied_as(gateway, request, &subject, action, "*", &facts)
}

/// Creates a session with the caller's own identity, as `GetSessionToken` and MinIO's `AssumeRole` do.
async fn create_caller_session(
    gateway: &Gateway,
    sts_action: StsAction,
    request: &GatewayRequest,
    signer: &SignerCredentials,
    requested: SessionRequest<'_>,
    document: &mut XmlDocument,
) -> Result<StsSession, S3Error> {
    let caller = &request.caller;
    let (action, default_seconds, max_seconds) = match sts_action {
        StsAction::GetSessionToken => ("sts:GetSessionToken", 12 * HOUR_SECONDS, 36 * HOUR_SECONDS),
        _ => ("sts:AssumeRole", HOUR_SECONDS, 12 * HOUR_SECONDS),
    };
    if caller.session().is_some() {
        // A session could otherwise renew itself forever.
        return Err(access_denied(format!("Cannot call {action} with session credentials")));
    }
    if !requested.tags.all.is_empty() {
        // Any user can get such a session, and could otherwise choose arbitrary tags.
        return Err(access_denied(
            "Session tags need a role of this account whose trust policy allows sts:TagSession.",
        ));
    }
    let facts = [requested.duration_condition_entry(default_seconds)];
    gate::check_own_session_not_denied_as(gateway, request, caller, action, requested.role_arn.unwrap_or("*"), &facts)?;
    let mut seconds = requested.validated_duration_seconds(default_seconds, max_seconds)?;
    if caller.is_root() && matches!(sts_action, StsAction::GetSessionToken) {
        seconds = seconds.min(HOUR_SECONDS);
    }
    if matches!(sts_action, StsAction::AssumeRole) {
        let id = format!("{}:{}", caller.aws_userid(), requested.name.unwrap_or_default());
        write_assumed_role_user(document, &(caller.arn().to_owned(), id));
    }
    signer::build_session_for_signer(signer, gateway, caller, SessionIdentity::User, requested.policy, seconds).await
}

/// Creates a session for a federated user, who gets the caller's permissions as far as the session policies allow.
async fn create_federated_session(
    gateway: &Gateway,
    request: &GatewayRequest,
    signer: &SignerCredentials,
    name: Option<&str>,
    requested: SessionRequest<'_>,
    document: &mut XmlDocument,
) -> Result<StsSession, S3Error> {
    let name = name.filter(|name| is_valid_name(name, 32));
    let name =
        name.ok_or_else(|| validation_error("Name must consist of 2 to 32 letters, digits and _+=,.@- characters."))?;
    if request.caller.session().is_some() {
        return Err(access_denied("Cannot call GetFederationToken with session credentials"));
    }
    let (arn, id) = signer::federated_arn_and_id(name);
    let mut facts = vec![requested.duration_condition_entry(12 * HOUR_SECONDS)];
    facts.extend(requested.tags.condition_facts());
    for action in requested.tags.required_actions("sts:GetFederationToken") {
        gate::authorize_federation_token(gateway, request, action, &arn, &facts)?;
    }
    let seconds = requested.validated_duration_seconds(12 * HOUR_SECONDS, 36 * HOUR_SECONDS)?;
    let seconds = if request.caller.is_root() { seconds.min(HOUR_SECONDS) } else { seconds };
    document.open("FederatedUser").text_element("FederatedUserId", &id).text_element("Arn", &arn).close();
    let identity = SessionIdentity::Federated { name: name.to_owned() };
    Ok(signer::build_session_for_signer(signer, gateway, &request.caller, identity, requested.policy, seconds)
        .await?
        .with_tags(requested.tags))
}

/// Handles `AssumeRole` for a role of this cluster: checks that the caller may assume it, and creates the session.
async fn create_role_session(
    gateway: &Gateway,
    request: &GatewayRequest,
    signer: &SignerCredentials,
    external_id: Option<&str>,
    requested: SessionRequest<'_>,
    document: &mut XmlDocument,
) -> Result<StsSession, S3Error> {
    const ACTION: &str = "sts:AssumeRole";
    let caller = &request.caller;
    if external_id.is_some_and(|id| id.len() > MAX_EXTERNAL_ID_LEN) {
        return Err(validation_error(format!("The ExternalId is too long. The limit is {MAX_EXTERNAL_ID_LEN} bytes.")));
    }
    if caller.is_root() || caller.is_federated() {
        return Err(access_denied("Roles may not be assumed by root accounts or federated users."));
    }
    let name = requested.require_session_name()?;
    let role = requested.find_role_or_deny(gateway, ACTION, caller.arn()).await?;
    let mut facts =
        vec![("sts:rolesessionname".to_owned(), name.to_owned()), requested.duration_condition_entry(HOUR_SECONDS)];
    facts.extend(external_id.map(|id| ("sts:externalid".to_owned(), id.to_owned())));
    let tags = requested.tags.with_inherited(
        &signer::unseal_signer_session(signer, gateway)?.map(|session| session.extras.tags).unwrap_or_default(),
    )?;
    facts.extend(tags.condition_facts());
    for action in tags.required_actions(ACTION) {
        gate::authorize_assume_role(gateway, request, &role, &caller.principal(), action, &facts)?;
    }
    // Role chaining is limited to one hour.
    let max_seconds = if caller.is_guest() { HOUR_SECONDS } else { role.max_session_seconds };
    let seconds = requested.validated_duration_seconds(HOUR_SECONDS, max_seconds)?;
    write_assumed_role_user(document, &signer::role_session_arn_and_id(&role.name, role.id, name));
    let identity = SessionIdentity::Role { name: role.name.clone(), id: role.id, session: name.to_owned() };
    Ok(signer::build_session_for_signer(signer, gateway, caller, identity, requested.policy, seconds)
        .await?
        .with_tags(tags))
}

fn is_valid_name(name: &str, max_len: usize) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
    (2..=max_len).contains(&name.len()) && name.bytes().all(is_allowed)
}

impl<'a> SessionRequest<'a> {
    fn from_params(params: &'a RequestParams) -> Result<Self, S3Error> {
        let role_arn = optional_param(params, "RoleArn");
        if role_arn.is_some_and(|role_arn| role_arn.len() > MAX_ARN_LEN) {
            return Err(validation_error(format!("The RoleArn is too long. The limit is {MAX_ARN_LEN} bytes.")));
        }
        // ARNs of other accounts are ignored, because MinIO clients send arbitrary values.
        let in_account = role_arn.and_then(|role_arn| role_arn.strip_prefix("arn:aws:iam::")?.strip_prefix(ACCOUNT_ID));
        let seconds = match optional_param(params, "DurationSeconds").map(str::parse) {
            None => None,
            Some(Ok(seconds)) => Some(seconds),
            Some(Err(_)) => return Err(validation_error("DurationSeconds must be a number.")),
        };
        let name = optional_param(params, "RoleSessionName");
        if name.is_some_and(|name| !is_valid_name(name, 64)) {
            return Err(validation_error(
                "RoleSessionName must consist of 2 to 64 letters, digits and _+=,.@- characters.",
            ));
        }
        let policy = match optional_param(params, "Policy") {
            Some(text) if text.chars().count() > MAX_POLICY_LEN => {
                return Err(validation_error(format!(
                    "A session policy can have at most {MAX_POLICY_LEN} characters."
                )));
            }
            Some(text) => Some(validated_policy_text(text.as_bytes(), PolicyKind::Session)?),
            None => None,
        };
        let role_name = in_account.and_then(|rest| rest.strip_prefix(":role/")?.rsplit('/').next());
        Ok(Self { role_name, role_arn, name, seconds, policy, tags: SessionTags::from_params(params)? })
    }

    /// Finds the requested role. A missing role gives `AccessDenied`, so callers cannot tell whether it exists.
    pub async fn find_role_or_deny(
        &self,
        gateway: &Gateway,
        action: &str,
        caller_arn: &str,
    ) -> Result<std::sync::Arc<identity::CachedRole>, S3Error> {
        let role_lookup = match self.role_name {
            Some(name) => gateway.users().find_role(name).await?,
            None => None,
        };
        let arn = self.role_arn.unwrap_or_default();
        let not_authorized =
            || access_denied(format!("User: {caller_arn} is not authorized to perform: {action} on resource: {arn}"));
        role_lookup.filter(|role| role.arn() == arn).ok_or_else(not_authorized)
    }

    /// Returns `RoleSessionName`, which role sessions require.
    pub fn require_session_name(&self) -> Result<&'a str, S3Error> {
        self.name.ok_or_else(|| validation_error("The parameter RoleSessionName is required."))
    }

    /// Returns the condition key `sts:DurationSeconds`. It has a value even if the request has none, so that leaving
    /// out the parameter does not evade a Deny.
    pub fn duration_condition_entry(&self, default_seconds: u64) -> (String, String) {
        (gate::SESSION_DURATION_KEY.to_owned(), self.seconds.unwrap_or(default_seconds).to_string())
    }

    pub fn validated_duration_seconds(&self, default_seconds: u64, max_seconds: u64) -> Result<u64, S3Error> {
        match self.seconds.unwrap_or(default_seconds.min(max_seconds)) {
            seconds if (MIN_SESSION_SECONDS..=max_seconds).contains(&seconds) => Ok(seconds),
            _ => Err(validation_error(format!(
                "DurationSeconds must be from {MIN_SESSION_SECONDS} to {max_seconds} for this session."
            ))),
        }
    }
}

/// Writes the `AssumedRoleUser` element: the ARN and ID of the session's identity.
pub(super) fn write_assumed_role_user(document: &mut XmlDocument, (arn, id): &(String, String)) {
    document.open("AssumedRoleUser").text_element("AssumedRoleId", id).text_element("Arn", arn).close();
}

fn write_credentials(document: &mut XmlDocument, credentials: &TemporaryCredentials) {
    document
        .open("Credentials")
        .text_element("AccessKeyId", &credentials.access_key)
        .text_element("SecretAccessKey", &credentials.secret_key);
    document
        .text_element("SessionToken", &credentials.token)
        .time_element("Expiration", credentials.expires_ms)
        .close();
}

pub(super) fn optional_param<'a>(params: &'a RequestParams, name: &str) -> Option<&'a str> {
    params.get(name).filter(|value| !value.is_empty())
}

fn access_denied(message: impl Into<String>) -> S3Error {
    S3Error::with_message(Code::AccessDenied, message)
}
