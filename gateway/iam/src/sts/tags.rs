//! Session tags: from a form, from a provider's token, and inherited from the calling session. Does no I/O.
//!
//! Source: IAM User Guide, "Pass session tags in AWS STS".

use cairn_gateway_core::gate::abac::{self, ConditionFacts};
use cairn_gateway_federation::oidc::TokenClaims;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_api::meta::record::IamEntityKind;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::form::{check_tags, param_values_with_prefix, parse_tags_param};

/// The token claim that holds the session tags. It is also the prefix of the claims in the flattened form, which has
/// one claim per tag.
pub(super) const TAGS_CLAIM: &str = "https://aws.amazon.com/tags";

/// Up to 50 tags, whose keys are unique ignoring case. This is part of the token format, which is frozen.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SessionTags {
    pub all: Vec<(String, String)>,
    /// The keys of the tags that pass to the next session when roles are chained, spelled as in `all`.
    transitive: Vec<String>,
}

impl SessionTags {
    fn new(all: Vec<(String, String)>, transitive: &[&str]) -> Result<Self, S3Error> {
        check_tags(&all, IamEntityKind::Role).map_err(to_sts_error)?;
        let keys = || all.iter().map(|(key, _)| key);
        if !transitive.iter().all(|name| keys().any(|key| key.eq_ignore_ascii_case(name))) {
            return Err(S3Error::with_message(
                Code::InvalidParameterValue,
                "Each transitive tag key must match a session tag.",
            ));
        }
        let is_transitive = |key: &&String| transitive.iter().any(|name| key.eq_ignore_ascii_case(name));
        let transitive = keys().filter(is_transitive).cloned().collect();
        Ok(Self { all, transitive })
    }

    /// Parses and validates the parameters `Tags` and `TransitiveTagKeys`.
    pub fn from_params(params: &RequestParams) -> Result<Self, S3Error> {
        Self::new(
            parse_tags_param(params, IamEntityKind::Role).map_err(to_sts_error)?,
            &param_values_with_prefix(params, "TransitiveTagKeys.member."),
        )
    }

    /// Parses a token's tags, nested or flattened. Returns `None` if they are malformed or a tag has several values.
    pub fn from_claims(claims: &TokenClaims) -> Option<Self> {
        let mut tags = Vec::new();
        let mut transitive = Vec::new();
        let nested = match claims.get(TAGS_CLAIM) {
            Some(claim) => Some(single_value(claim)?.as_object()?),
            None => None,
        };
        let flat =
            claims.iter().filter_map(|(name, value)| Some((name.strip_prefix(TAGS_CLAIM)?.strip_prefix('/')?, value)));
        for (name, value) in nested.into_iter().flatten().map(|(name, value)| (name.as_str(), value)).chain(flat) {
            match name {
                "transitive_tag_keys" => transitive.extend(as_list(value).iter().map(Value::as_str)),
                "principal_tags" => tags.extend(value.as_object()?.iter().map(|(key, value)| (key.as_str(), value))),
                _ => tags.push((name.strip_prefix("principal_tags/")?, value)),
            }
        }
        let tags =
            tags.into_iter().map(|(key, value)| Some((key.to_owned(), single_value(value)?.as_str()?.to_owned())));
        Self::new(tags.collect::<Option<_>>()?, &transitive.into_iter().collect::<Option<Vec<_>>>()?).ok()
    }

    /// Returns these tags plus the transitive tags of the calling session, `parent`. Fails if one of these tags would
    /// override a transitive tag.
    pub fn with_inherited(&self, parent: &Self) -> Result<Self, S3Error> {
        let inherited = parent.all.iter().filter(|(key, _)| parent.transitive.contains(key));
        let transitive: Vec<_> = parent.transitive.iter().chain(&self.transitive).map(String::as_str).collect();
        Self::new(inherited.chain(&self.all).cloned().collect(), &transitive)
    }

    /// Returns the actions that must be allowed to get a session with these tags through `action`.
    pub fn required_actions(&self, action: &'static str) -> Vec<&'static str> {
        if self.all.is_empty() { vec![action] } else { vec![action, "sts:TagSession"] }
    }

    /// Returns the condition keys for a request with these tags.
    pub fn condition_facts(&self) -> ConditionFacts {
        let mut facts = abac::request_tag_facts(&self.all);
        facts.extend(self.transitive.iter().map(|key| (abac::TRANSITIVE_TAG_KEYS.to_owned(), key.clone())));
        facts
    }
}

/// Maps an IAM error to its STS equivalent.
fn to_sts_error(error: S3Error) -> S3Error {
    let code = if error.code == Code::InvalidInput { Code::InvalidParameterValue } else { Code::ValidationError };
    S3Error::with_message(code, error.message())
}

fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns a single value, unwrapping a list of one.
fn single_value(value: &Value) -> Option<&Value> {
    if let [one] = as_list(value) { Some(one) } else { None }
}
