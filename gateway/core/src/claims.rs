//! Turns what an identity provider or LDAP directory reports about a user into condition keys. Does no I/O.
//!
//! A fact that the provider has but did not supply is unknown, not empty: treating it as empty would lift a Deny that
//! depends on it. A login is refused if the session's own policies depend on the fact. Bucket policies cannot be
//! checked in advance, and all policies can change, so the session also carries the unknown condition key, which
//! satisfies no Allow and avoids no Deny.
//!
//! Sources: OpenID Connect Core 1.0, 5.6.2; Microsoft identity platform, "Groups overage claim".

use std::sync::Arc;

use cairn_gateway_federation::oidc::{TokenClaims, claim_strings};
use cairn_gateway_policy::Policy;
use cairn_gateway_protocol::error::{Code, S3Error};
use serde_json::Value;

use crate::gate::{POLICY_CLAIMS, UNKNOWN_KEY_FACT};

/// The maximum total size, in bytes, of the claims that policies may use. It is limited because every request carries
/// them in its session token. Entra ID sends at most 200 group IDs, which take 9,200 bytes.
const MAX_CLAIMS_LEN: usize = 16 << 10;

/// The detail of an error that names the unknown claim.
const CLAIM_DETAIL: &str = "UnknownClaim";

/// Why the values of a claim are unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimProblem {
    /// The token only refers to another source of the claim.
    Withheld,
    /// The claim is neither a string nor a list of strings.
    NotText,
}

impl ClaimProblem {
    /// Returns why the claim `name` is unknown, or `None` if the token has all its values or the user has none.
    pub fn for_claim(claims: &TokenClaims, name: &str) -> Option<Self> {
        if withheld_claims(claims).any(|withheld| withheld == name) {
            return Some(Self::Withheld);
        }
        let is_text = match claims.get(name)? {
            Value::Null | Value::String(_) => true,
            Value::Array(values) => values.iter().all(|value| value.is_string() || value.is_null()),
            Value::Bool(_) | Value::Number(_) | Value::Object(_) => false,
        };
        (!is_text).then_some(Self::NotText)
    }

    /// Returns the error for a login that depends on the claim `name`.
    pub fn to_login_error(self, name: &str) -> S3Error {
        let (cause, remedy) = match self {
            Self::Withheld if name == "groups" => (
                "the token omits it, as Entra ID does for a user in over 200 groups",
                "Have the provider send only the groups that are assigned to this application.",
            ),
            Self::Withheld => {
                ("the token only refers to another source for it", "Have the provider put it into the token.")
            }
            Self::NotText => ("it is not text", "Have the provider send it as a string or a list of strings."),
        };
        let message = format!("Your permissions depend on the claim {name:?}, but {cause}. {remedy}");
        S3Error::with_message(Code::AccessDenied, message).with_detail(CLAIM_DETAIL, name)
    }
}

/// Whether a login was refused because a claim is unknown.
pub fn is_unknown_claim_error(error: &S3Error) -> bool {
    error.details.iter().any(|(name, _)| *name == CLAIM_DETAIL)
}

/// Returns the names of the aggregated and distributed claims, which Cairn does not resolve.
pub fn withheld_claims(claims: &TokenClaims) -> impl Iterator<Item = &str> {
    let claim_names = claims.get("_claim_names").and_then(Value::as_object).into_iter().flat_map(|names| names.keys());
    // Entra ID sends `hasgroups` instead where the token must fit into a URL.
    let has_groups = claims.get("hasgroups").is_some_and(|value| value == true || value == "true");
    claim_names.map(String::as_str).chain((has_groups && !claims.contains_key("groups")).then_some("groups"))
}

/// Returns the session's fact that marks the condition key `key` as unknown, or `None` if one of the session's
/// `policies` uses that key, so that the login must be refused.
pub fn unknown_key_fact_if_unused(key: &str, policies: &[Arc<Policy>]) -> Option<(String, String)> {
    (!policies.iter().any(|policy| policy.uses_key_prefix(key))).then(|| (UNKNOWN_KEY_FACT.to_owned(), key.to_owned()))
}

/// Returns the claims that policies can use as condition keys.
///
/// # Errors
/// `AccessDenied` if one of `policies` uses an unknown claim; `InvalidIdentityToken` if the claims are too large.
pub fn claims_to_condition_keys(
    claims: &TokenClaims,
    policies: &[Arc<Policy>],
) -> Result<Vec<(String, String)>, S3Error> {
    let mut facts = Vec::new();
    for claim in POLICY_CLAIMS {
        let key = format!("jwt:{claim}");
        match ClaimProblem::for_claim(claims, claim) {
            Some(problem) => {
                facts.push(unknown_key_fact_if_unused(&key, policies).ok_or_else(|| problem.to_login_error(claim))?)
            }
            None => facts.extend(claim_strings(claims, claim).map(|value| (key.clone(), value.to_owned()))),
        }
    }
    let len: usize = facts.iter().map(|(key, value)| key.len() + value.len()).sum();
    match len <= MAX_CLAIMS_LEN {
        true => Ok(facts),
        false => Err(S3Error::with_message(
            Code::InvalidIdentityToken,
            format!(
                "The claims of the token that policies can use have {len} bytes, and at most {MAX_CLAIMS_LEN} are allowed. Have the provider send fewer groups."
            ),
        )),
    }
}

#[test]
fn a_claim_is_known_if_it_is_absent_or_all_text() {
    use ClaimProblem::{NotText, Withheld};
    for (claims, expected) in [
        ("{}", None),
        (r#"{"groups": null, "hasgroups": false, "_claim_names": {"address": "src1"}}"#, None),
        (r#"{"groups": ["a", null], "hasgroups": true}"#, None),
        (r#"{"hasgroups": true}"#, Some(Withheld)),
        (r#"{"hasgroups": "true"}"#, Some(Withheld)),
        (r#"{"groups": [], "_claim_names": {"groups": "src1"}}"#, Some(Withheld)),
        (r#"{"groups": ["a", 7]}"#, Some(NotText)),
        (r#"{"groups": {"a": {}}}"#, Some(NotText)),
    ] {
        assert_eq!(ClaimProblem::for_claim(&serde_json::from_str(claims).unwrap(), "groups"), expected, "{claims}");
    }
}
