//! Session tags: from a form, from a provider's token, and inherited from the calling session. Does no I/O.
//!
//! Source: IAM User Guide, "Pass session tags in AWS STS".

use cairn_gateway_core::gate::abac::{self, Facts};
use cairn_gateway_federation::oidc::Claims;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_storage_api::meta::record::Entity;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::form::{check_tags, members, read_tags};

/// The token claim that holds the session tags. It is also the prefix of the claims in the flattened form, which has
/// one claim per tag.
pub(super) const CLAIM: &str = "https://aws.amazon.com/tags";

/// Up to 50 tags, whose keys are unique ignoring case. This is part of the token format, which is frozen.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SessionTags {
    pub all: Vec<(String, String)>,
    /// The keys of the tags that pass to the next session when roles are chained, spelled as in `all`.
    transitive: Vec<String>,
}

impl SessionTags {
    fn new(all: Vec<(String, String)>, transitive: &[&str]) -> Result<Self, S3Error> {
        check_tags(&all, Entity::Role).map_err(refused)?;
        let keys = || all.iter().map(|(key, _)| key);
        if !transitive.iter().all(|named| keys().any(|key| key.eq_ignore_ascii_case(named))) {
            return Err(S3Error::with(
                Code::InvalidParameterValue,
                "Each transitive tag key must match a session tag.",
            ));
        }
        let is_named = |key: &&String| transitive.iter().any(|named| key.eq_ignore_ascii_case(named));
        let transitive = keys().filter(is_named).cloned().collect();
        Ok(Self { all, transitive })
    }

    /// Parses and validates the parameters `Tags` and `TransitiveTagKeys`.
    pub fn of_form(params: &Params) -> Result<Self, S3Error> {
        Self::new(read_tags(params, Entity::Role).map_err(refused)?, &members(params, "TransitiveTagKeys.member."))
    }

    /// Parses a token's tags, nested or flattened. Returns `None` if they are malformed or a tag has several values.
    pub fn of_claims(claims: &Claims) -> Option<Self> {
        let (mut tags, mut transitive) = (Vec::new(), Vec::new());
        let nested = match claims.get(CLAIM) {
            Some(claim) => Some(only(claim)?.as_object()?),
            None => None,
        };
        let flat =
            claims.iter().filter_map(|(name, value)| Some((name.strip_prefix(CLAIM)?.strip_prefix('/')?, value)));
        for (name, value) in nested.into_iter().flatten().map(|(name, value)| (name.as_str(), value)).chain(flat) {
            match name {
                "transitive_tag_keys" => transitive.extend(list(value).iter().map(Value::as_str)),
                "principal_tags" => tags.extend(value.as_object()?.iter().map(|(key, value)| (key.as_str(), value))),
                _ => tags.push((name.strip_prefix("principal_tags/")?, value)),
            }
        }
        let tags = tags.into_iter().map(|(key, value)| Some((key.to_owned(), only(value)?.as_str()?.to_owned())));
        Self::new(tags.collect::<Option<_>>()?, &transitive.into_iter().collect::<Option<Vec<_>>>()?).ok()
    }

    /// Returns these tags plus the transitive tags of the calling session, `before`. Fails if one of these tags would
    /// override a transitive tag.
    pub fn after(&self, before: &Self) -> Result<Self, S3Error> {
        let inherited = before.all.iter().filter(|(key, _)| before.transitive.contains(key));
        let transitive: Vec<_> = before.transitive.iter().chain(&self.transitive).map(String::as_str).collect();
        Self::new(inherited.chain(&self.all).cloned().collect(), &transitive)
    }

    /// Returns the actions that must be allowed to get a session with these tags through `action`.
    pub fn actions(&self, action: &'static str) -> Vec<&'static str> {
        if self.all.is_empty() { vec![action] } else { vec![action, "sts:TagSession"] }
    }

    /// Returns the condition keys for a request with these tags.
    pub fn facts(&self) -> Facts {
        let mut facts = abac::of_request(&self.all);
        facts.extend(self.transitive.iter().map(|key| (abac::TRANSITIVE_TAG_KEYS.to_owned(), key.clone())));
        facts
    }
}

/// Maps an IAM error to its STS equivalent.
fn refused(error: S3Error) -> S3Error {
    let code = if error.code == Code::InvalidInput { Code::InvalidParameterValue } else { Code::ValidationError };
    S3Error::with(code, error.message())
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns a single value, unwrapping a list of one.
fn only(value: &Value) -> Option<&Value> {
    if let [one] = list(value) { Some(one) } else { None }
}
