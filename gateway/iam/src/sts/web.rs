//! Sessions for users authenticated by an identity provider. They need no access key, only the provider's token.
//!
//! An OIDC provider created through IAM gives access only to roles that name it, and cannot make a gateway connect to a
//! private address that the operator has not allowed.

use std::sync::Arc;

use cairn_gateway_core::claims::{ClaimProblem, condition_keys, withheld_claims};
use cairn_gateway_core::gate::authorize_assume_role;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{self, names::policy_name_of_group};
use cairn_gateway_core::request::Request;
use cairn_gateway_federation::oidc::{Claims, Provider, texts};
use cairn_gateway_policy::{Policy, Principal};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::record::Entity;

use super::grant::{HOUR, SessionRequest, optional, write_user};
use super::session::{Session, SessionIdentity, SessionIssuer};
use super::signer;
use super::tags::{CLAIM as TAGS_CLAIM, SessionTags};
use crate::form::invalid;

/// The maximum length of an identity provider's token, in bytes.
const MAX_TOKEN_LEN: usize = 20_000;

/// The maximum length of a token's subject (`sub` claim), in bytes, as in OpenID Connect.
const MAX_SUBJECT_LEN: usize = 255;

/// The maximum number of existing policies that a token's claim, or a user's LDAP groups, may name.
pub(super) const MAX_POLICIES: usize = 200;

/// Handles `AssumeRoleWithWebIdentity`: assumes the requested role of this cluster or, if none is requested, creates a
/// session with the policies that the token names.
pub(super) async fn session(
    gateway: &Gateway,
    request: &Request,
    params: &Params,
    requested: SessionRequest<'_>,
    document: &mut Document,
) -> Result<Session, S3Error> {
    const ACTION: &str = "sts:AssumeRoleWithWebIdentity";
    let token = optional(params, "WebIdentityToken").filter(|token| token.len() <= MAX_TOKEN_LEN);
    let token = token
        .ok_or_else(|| invalid(format!("The WebIdentityToken is missing, or longer than {MAX_TOKEN_LEN} bytes.")))?;
    let provider = gateway.providers().of_token(gateway.users(), &gateway.settings().oidc_networks, token).await?;
    let claims = provider.verify(token).await?;
    // As in AWS: at a provider that anybody can use, anybody can get a token that names our client in `aud`.
    let audience = if provider.fence.is_some() && claims.contains_key("azp") { "azp" } else { "aud" };
    let is_client = |id: &str| provider.settings.client_ids.iter().any(|own| own == id);
    if provider.fence.is_some() && !texts(&claims, audience).any(is_client) {
        return Err(S3Error::with(Code::InvalidIdentityToken, "Incorrect token audience"));
    }
    let (tags, subject) = (tags(&claims)?, subject(&claims)?);
    let (issuer, by) = match provider.fence.as_ref().map(|fence| &fence.record) {
        Some(made) => {
            (made.name.as_str(), SessionIssuer::IamProvider { name: made.name.clone(), created_ms: made.created_ms })
        }
        None => (provider.settings.name(), SessionIssuer::Provider { issuer: provider.settings.issuer.clone() }),
    };
    let arn = identity::arn(Entity::Provider, "/", issuer);
    // `jwt:sub` does not identify the issuer, so policies that test it refer to the operator's provider.
    let claim_facts =
        |policies: &[_]| if provider.fence.is_none() { condition_keys(&claims, policies) } else { Ok(Vec::new()) };
    let (acts, facts, seconds) = match requested.role {
        Some(_) => {
            let name = requested.session_name()?;
            let role = requested.find_role(gateway, ACTION, request.caller.arn()).await?;
            let mut facts = vec![("sts:rolesessionname".to_owned(), name.to_owned()), requested.duration_fact(HOUR)];
            for (key, claim) in [("aud", audience), ("oaud", "aud"), ("azp", "azp"), ("sub", "sub")] {
                facts.extend(texts(&claims, claim).map(|value| (format!("{issuer}:{key}"), value.to_owned())));
            }
            facts.extend(tags.facts());
            facts.extend(claim_facts(std::slice::from_ref(&role.trust))?);
            for action in tags.actions(ACTION) {
                authorize_assume_role(gateway, request, &role, &Principal::Federated(&arn), action, &facts)?;
            }
            write_user(document, &signer::role_session(&role.name, role.id, name));
            let acts = SessionIdentity::Role { name: role.name.clone(), id: role.id, session: name.to_owned() };
            (acts, claim_facts(&role.rights.user)?, requested.seconds(HOUR, role.max_session_seconds)?)
        }
        // Otherwise anyone who may create a provider could obtain any policy.
        None if provider.fence.is_some() => {
            return Err(S3Error::with(
                Code::AccessDenied,
                "Tokens of this provider need a role that trusts the provider. Set RoleArn to such a role.",
            ));
        }
        None => {
            let (policies, names) = policies(gateway, &provider, &claims).await?;
            write_user(document, &signer::subject(subject));
            let acts = SessionIdentity::Subject { name: subject.to_owned(), policies: names };
            (acts, claim_facts(&policies)?, requested.seconds(HOUR, 12 * HOUR)?)
        }
    };
    document.text("SubjectFromWebIdentityToken", subject).text("Provider", &arn);
    document.text_opt("Audience", texts(&claims, audience).next());
    Ok(Session { facts, ..Session::begin(by, acts, requested.policy, seconds).with_tags(tags) })
}

/// Creates a session without a role from the verified claims of the operator's provider.
pub(super) async fn of_claims(
    gateway: &Gateway,
    provider: &Provider,
    claims: &Claims,
    seconds: u64,
) -> Result<Session, S3Error> {
    let by = SessionIssuer::Provider { issuer: provider.settings.issuer.clone() };
    let name = subject(claims)?.to_owned();
    let (policies, names) = policies(gateway, provider, claims).await?;
    let acts = SessionIdentity::Subject { name, policies: names };
    Ok(Session {
        facts: condition_keys(claims, &policies)?,
        ..Session::begin(by, acts, None, seconds).with_tags(tags(claims)?)
    })
}

fn tags(claims: &Claims) -> Result<SessionTags, S3Error> {
    if withheld_claims(claims).any(|name| name.starts_with(TAGS_CLAIM)) {
        return Err(ClaimProblem::Withheld.refusal(TAGS_CLAIM));
    }
    SessionTags::of_claims(claims)
        .ok_or_else(|| S3Error::with(Code::InvalidIdentityToken, "The session tags of the token are not valid."))
}

fn subject(claims: &Claims) -> Result<&str, S3Error> {
    let is_good = |name: &&str| (1..=MAX_SUBJECT_LEN).contains(&name.len()) && !name.chars().any(char::is_control);
    texts(claims, "sub").next().filter(is_good).ok_or_else(|| Code::InvalidIdentityToken.into())
}

/// Returns the existing policies that a token names, and their names. A policy created later does not apply to the
/// session.
async fn policies(
    gateway: &Gateway,
    provider: &Provider,
    claims: &Claims,
) -> Result<(Vec<Arc<Policy>>, Vec<String>), S3Error> {
    let claim = &provider.settings.claim;
    if let Some(problem) = ClaimProblem::find(claims, claim) {
        return Err(problem.refusal(claim));
    }
    // A value is a list of names, or the name of a group that contains a comma.
    let named = texts(claims, claim).flat_map(|value| value.split(',').chain([value]));
    let named = named.map(str::trim).filter(|name| !name.is_empty());
    // The token's length limits the number of names. Names that match no policy are ignored, because the claim may be a
    // list of groups.
    let mut named: Vec<String> = named.map(policy_name_of_group).collect();
    named.sort_unstable();
    named.dedup();
    let (rights, known) = gateway.users().rights_of(&named).await?;
    let problem = match (known.is_empty(), known.len() > MAX_POLICIES) {
        (false, false) => return Ok((rights.user, known)),
        (true, _) => format!("The claim {claim:?} of the token names no existing policy."),
        (_, true) => format!("The claim {claim:?} of the token names more than {MAX_POLICIES} policies."),
    };
    Err(S3Error::with(Code::AccessDenied, problem))
}
