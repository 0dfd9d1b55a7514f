//! Sessions for users authenticated by an identity provider. They need no access key, only the provider's token.
//!
//! An OIDC provider created through IAM gives access only to roles that name it, and cannot make a gateway connect to a
//! private address that the operator has not allowed.

use std::sync::Arc;

use cairn_gateway_core::claims::{ClaimProblem, claims_to_condition_keys, withheld_claims};
use cairn_gateway_core::gate::authorize_assume_role;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_federation::oidc::{OidcClient, TokenClaims, claim_strings};
use cairn_gateway_policy::names::escape_entity_name;
use cairn_gateway_policy::{Policy, Principal};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::record::IamEntityKind;

use super::grant::{HOUR_SECONDS, SessionRequest, optional_param, write_assumed_role_user};
use super::session::{SessionIdentity, SessionIssuer, StsSession};
use super::signer;
use super::tags::{SessionTags, TAGS_CLAIM};
use crate::form::validation_error;

/// The maximum length of an identity provider's token, in bytes.
const MAX_TOKEN_LEN: usize = 20_000;

/// The maximum length of a token's subject (`sub` claim), in bytes, as in OpenID Connect.
const MAX_SUBJECT_LEN: usize = 255;

/// The maximum number of existing policies that a token's claim, or a user's LDAP groups, may name.
pub(super) const MAX_POLICIES: usize = 200;

/// Handles `AssumeRoleWithWebIdentity`: assumes the requested role of this cluster or, if none is requested, creates a
/// session with the policies that the token names.
pub(super) async fn verify_token_and_create_session(
    gateway: &Gateway,
    request: &GatewayRequest,
    params: &RequestParams,
    requested: SessionRequest<'_>,
    document: &mut XmlDocument,
) -> Result<StsSession, S3Error> {
    const ACTION: &str = "sts:AssumeRoleWithWebIdentity";
    let token = optional_param(params, "WebIdentityToken").filter(|token| token.len() <= MAX_TOKEN_LEN);
    let token = token.ok_or_else(|| {
        validation_error(format!("The WebIdentityToken is missing, or longer than {MAX_TOKEN_LEN} bytes."))
    })?;
    let provider =
        gateway.oidc_providers().find_for_token(gateway.users(), &gateway.settings().oidc_networks, token).await?;
    let claims = provider.verify_token(token).await?;
    // As in AWS: at a provider that anybody can use, anybody can get a token that names our client in `aud`.
    let audience = if provider.fence.is_some() && claims.contains_key("azp") { "azp" } else { "aud" };
    let is_client = |id: &str| provider.settings.client_ids.iter().any(|client_id| client_id == id);
    if provider.fence.is_some() && !claim_strings(&claims, audience).any(is_client) {
        return Err(S3Error::with_message(Code::InvalidIdentityToken, "Incorrect token audience"));
    }
    let tags = parse_session_tags(&claims)?;
    let subject = parse_subject(&claims)?;
    let (issuer, session_issuer) = match provider.fence.as_ref().map(|fence| &fence.record) {
        Some(record) => (
            record.name.as_str(),
            SessionIssuer::IamProvider { name: record.name.clone(), created_ms: record.created_ms },
        ),
        None => (
            provider.settings.issuer_without_scheme(),
            SessionIssuer::Provider { issuer: provider.settings.issuer.clone() },
        ),
    };
    let arn = identity::entity_arn(IamEntityKind::Provider, "/", issuer);
    // `jwt:sub` does not identify the issuer, so policies that test it refer to the operator's provider.
    let claim_facts = |policies: &[_]| {
        if provider.fence.is_none() { claims_to_condition_keys(&claims, policies) } else { Ok(Vec::new()) }
    };
    let (session_identity, facts, seconds) = match requested.role_name {
        Some(_) => {
            let name = requested.require_session_name()?;
            let role = requested.find_role_or_deny(gateway, ACTION, request.caller.arn()).await?;
            let mut facts = vec![
                ("sts:rolesessionname".to_owned(), name.to_owned()),
                requested.duration_condition_entry(HOUR_SECONDS),
            ];
            for (key, claim) in [("aud", audience), ("oaud", "aud"), ("azp", "azp"), ("sub", "sub")] {
                facts.extend(claim_strings(&claims, claim).map(|value| (format!("{issuer}:{key}"), value.to_owned())));
            }
            facts.extend(tags.condition_facts());
            facts.extend(claim_facts(std::slice::from_ref(&role.trust))?);
            for action in tags.required_actions(ACTION) {
                authorize_assume_role(gateway, request, &role, &Principal::Federated(&arn), action, &facts)?;
            }
            write_assumed_role_user(document, &signer::role_session_arn_and_id(&role.name, role.id, name));
            let session_identity =
                SessionIdentity::Role { name: role.name.clone(), id: role.id, session: name.to_owned() };
            (
                session_identity,
                claim_facts(&role.rights.user)?,
                requested.validated_duration_seconds(HOUR_SECONDS, role.max_session_seconds)?,
            )
        }
        // Otherwise anyone who may create a provider could obtain any policy.
        None if provider.fence.is_some() => {
            return Err(S3Error::with_message(
                Code::AccessDenied,
                "Tokens of this provider need a role that trusts the provider. Set RoleArn to such a role.",
            ));
        }
        None => {
            let (policies, names) = resolve_claimed_policies(gateway, &provider, &claims).await?;
            write_assumed_role_user(document, &signer::federated_arn_and_id(subject));
            let session_identity = SessionIdentity::Subject { name: subject.to_owned(), policies: names };
            (
                session_identity,
                claim_facts(&policies)?,
                requested.validated_duration_seconds(HOUR_SECONDS, 12 * HOUR_SECONDS)?,
            )
        }
    };
    document.text_element("SubjectFromWebIdentityToken", subject).text_element("Provider", &arn);
    document.optional_element("Audience", claim_strings(&claims, audience).next());
    Ok(StsSession {
        facts,
        ..StsSession::new(session_issuer, session_identity, requested.policy, seconds).with_tags(tags)
    })
}

/// Creates a session without a role from the verified claims of the operator's provider.
pub(super) async fn session_from_claims(
    gateway: &Gateway,
    provider: &OidcClient,
    claims: &TokenClaims,
    seconds: u64,
) -> Result<StsSession, S3Error> {
    let session_issuer = SessionIssuer::Provider { issuer: provider.settings.issuer.clone() };
    let name = parse_subject(claims)?.to_owned();
    let (policies, names) = resolve_claimed_policies(gateway, provider, claims).await?;
    let session_identity = SessionIdentity::Subject { name, policies: names };
    Ok(StsSession {
        facts: claims_to_condition_keys(claims, &policies)?,
        ..StsSession::new(session_issuer, session_identity, None, seconds).with_tags(parse_session_tags(claims)?)
    })
}

fn parse_session_tags(claims: &TokenClaims) -> Result<SessionTags, S3Error> {
    if withheld_claims(claims).any(|name| name.starts_with(TAGS_CLAIM)) {
        return Err(ClaimProblem::Withheld.to_login_error(TAGS_CLAIM));
    }
    SessionTags::from_claims(claims).ok_or_else(|| {
        S3Error::with_message(Code::InvalidIdentityToken, "The session tags of the token are not valid.")
    })
}

fn parse_subject(claims: &TokenClaims) -> Result<&str, S3Error> {
    let is_valid = |name: &&str| (1..=MAX_SUBJECT_LEN).contains(&name.len()) && !name.chars().any(char::is_control);
    claim_strings(claims, "sub").next().filter(is_valid).ok_or_else(|| Code::InvalidIdentityToken.into())
}

/// Returns the existing policies that a token names, and their names. A policy created later does not apply to the
/// session.
async fn resolve_claimed_policies(
    gateway: &Gateway,
    provider: &OidcClient,
    claims: &TokenClaims,
) -> Result<(Vec<Arc<Policy>>, Vec<String>), S3Error> {
    let claim = &provider.settings.claim;
    if let Some(problem) = ClaimProblem::for_claim(claims, claim) {
        return Err(problem.to_login_error(claim));
    }
    // A value is a list of names, or the name of a group that contains a comma.
    let claimed_names = claim_strings(claims, claim).flat_map(|value| value.split(',').chain([value]));
    let claimed_names = claimed_names.map(str::trim).filter(|name| !name.is_empty());
    // The token's length limits the number of names. Names that match no policy are ignored, because the claim may be a
    // list of groups.
    let mut claimed_names: Vec<String> = claimed_names.map(escape_entity_name).collect();
    claimed_names.sort_unstable();
    claimed_names.dedup();
    let (rights, existing_names) = gateway.users().resolve_named_policies(&claimed_names).await?;
    let problem = match (existing_names.is_empty(), existing_names.len() > MAX_POLICIES) {
        (false, false) => return Ok((rights.user, existing_names)),
        (true, _) => format!("The claim {claim:?} of the token names no existing policy."),
        (_, true) => format!("The claim {claim:?} of the token names more than {MAX_POLICIES} policies."),
    };
    Err(S3Error::with_message(Code::AccessDenied, problem))
}
