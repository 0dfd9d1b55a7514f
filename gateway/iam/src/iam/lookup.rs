//! Finds the policy or the identity provider that a request names.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{Details, Entity, OidcProvider};

use super::input::{CallInput, no_such, no_such_policy, provider_in_arn};
use super::show::Managed;
use crate::identities::all_built_in;

/// Returns the managed policy that the `PolicyArn` parameter names.
pub(super) fn named_policy<'a>(input: &CallInput<'a>) -> Result<Managed<'a>, S3Error> {
    let (name, arn) = input.policy_arn()?;
    all_policies(input.table)
        .find(|policy| policy.name == name && input.arn(Entity::Policy, name) == arn)
        .ok_or_else(|| no_such_policy(arn))
}

/// Returns the name of the requested policy. Fails for a built-in policy, which cannot be modified.
pub(super) fn own_policy<'a>(input: &CallInput<'a>) -> Result<&'a str, S3Error> {
    let policy = named_policy(input)?;
    match policy.is_built_in {
        true => Err(S3Error::with(Code::UnmodifiableEntity, "The policy is built in and cannot be modified.")),
        false => Ok(policy.name),
    }
}

/// Returns the name of the requested provider, which must exist.
pub(super) fn named_provider<'a>(input: &CallInput<'a>) -> Result<&'a str, S3Error> {
    let name = provider_in_arn(input)?;
    input.known_name(Entity::Provider, name).ok_or_else(|| no_such("OpenID Connect provider", name))
}

/// Returns the requested provider. Fails for the provider that the operator configured, which cannot be modified.
pub(super) fn own_provider<'a>(input: &CallInput<'a>) -> Result<&'a OidcProvider, S3Error> {
    let name = named_provider(input)?;
    let found = input.table.providers.iter().find(|provider| provider.name == name);
    found.ok_or_else(|| {
        S3Error::with(Code::UnmodifiableEntity, "This provider is set by --oidc-issuer and cannot be modified.")
    })
}

pub(super) fn all_policies(table: &UserTable) -> impl Iterator<Item = Managed<'_>> {
    let details = move |name: &str| Details::among(&table.details, Entity::Policy, name);
    let builtin = all_built_in(table).map(move |(name, text)| Managed {
        name,
        text,
        created_ms: 0,
        updated_ms: 0,
        details: details(name),
        is_built_in: true,
    });
    let own = table.policies.iter().map(move |policy| Managed {
        name: &policy.name,
        text: &policy.text,
        created_ms: policy.created_ms,
        updated_ms: policy.updated_ms,
        details: details(&policy.name),
        is_built_in: false,
    });
    builtin.chain(own)
}
