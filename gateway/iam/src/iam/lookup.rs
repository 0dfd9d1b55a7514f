//! Finds the policy or the identity provider that a request names.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{EntityDetails, IamEntityKind, OidcProvider};

use super::input::{IamCallInput, no_such_entity, no_such_policy, provider_name_from_arn};
use super::render::ManagedPolicyView;
use crate::identities::all_builtin_policies;

/// Returns the managed policy that the `PolicyArn` parameter names.
pub(super) fn requested_policy<'a>(input: &IamCallInput<'a>) -> Result<ManagedPolicyView<'a>, S3Error> {
    let (name, arn) = input.policy_name_and_arn()?;
    all_policies(input.table)
        .find(|policy| policy.name == name && input.entity_arn(IamEntityKind::Policy, name) == arn)
        .ok_or_else(|| no_such_policy(arn))
}

/// Returns the name of the requested policy. Fails for a built-in policy, which cannot be modified.
pub(super) fn modifiable_policy_name<'a>(input: &IamCallInput<'a>) -> Result<&'a str, S3Error> {
    let policy = requested_policy(input)?;
    match policy.is_built_in {
        true => Err(S3Error::with_message(Code::UnmodifiableEntity, "The policy is built in and cannot be modified.")),
        false => Ok(policy.name),
    }
}

/// Returns the name of the requested provider, which must exist.
pub(super) fn requested_provider_name<'a>(input: &IamCallInput<'a>) -> Result<&'a str, S3Error> {
    let name = provider_name_from_arn(input)?;
    input.stored_name(IamEntityKind::Provider, name).ok_or_else(|| no_such_entity("OpenID Connect provider", name))
}

/// Returns the requested provider. Fails for the provider that the operator configured, which cannot be modified.
pub(super) fn require_modifiable_provider<'a>(input: &IamCallInput<'a>) -> Result<&'a OidcProvider, S3Error> {
    let name = requested_provider_name(input)?;
    let stored_provider = input.table.providers.iter().find(|provider| provider.name == name);
    stored_provider.ok_or_else(|| {
        S3Error::with_message(Code::UnmodifiableEntity, "This provider is set by --oidc-issuer and cannot be modified.")
    })
}

pub(super) fn all_policies(table: &UserTable) -> impl Iterator<Item = ManagedPolicyView<'_>> {
    let details = move |name: &str| EntityDetails::find_or_default(&table.details, IamEntityKind::Policy, name);
    let builtin = all_builtin_policies(table).map(move |(name, text)| ManagedPolicyView {
        name,
        text,
        created_ms: 0,
        updated_ms: 0,
        details: details(name),
        is_built_in: true,
    });
    let stored = table.policies.iter().map(move |policy| ManagedPolicyView {
        name: &policy.name,
        text: &policy.text,
        created_ms: policy.created_ms,
        updated_ms: policy.updated_ms,
        details: details(&policy.name),
        is_built_in: false,
    });
    builtin.chain(stored)
}
