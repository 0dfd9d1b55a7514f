//! OpenID Connect providers. The provider configured by the operator is listed too, but cannot be modified. This module
//! never contacts a provider; STS fetches the provider's signing keys when it receives a token.

use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::{XmlDocument, is_xml_representable};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::record::{IamEntityKind, MAX_PROVIDER_TEXT_LEN, OidcProvider, ProviderChange};

use super::change::IamChange;
use super::input::{IamCallInput, provider_name_from_url, provider_names};
use super::{details, lookup, render};
use crate::form::validation_error;

/// The length of a certificate thumbprint, a SHA-1 hash in hexadecimal. As in AWS, only the length is checked.
const THUMBPRINT_LEN: usize = 40;

/// Handles `CreateOpenIDConnectProvider`.
pub(super) fn plan_create_provider(input: &IamCallInput<'_>) -> Result<IamChange, S3Error> {
    let name = provider_name_from_url(input)?.to_owned();
    let arn = input.resource_arn()?;
    let client_ids = input
        .param_values_with_prefix("ClientIDList.member.")
        .into_iter()
        .map(validate_client_id)
        .collect::<Result<_, _>>()?;
    let provider = OidcProvider { name, client_ids, thumbprints: parse_thumbprints(input)?, created_ms: 0 };
    let (command, details) = details::create_entity_command(input, NewEntity::Provider(provider))?;
    let write_created = move |document: &mut XmlDocument, _, _| {
        render::write_tags(document.text_element("OpenIDConnectProviderArn", &arn), &details)
    };
    Ok(IamChange { command, write_created: Some(Box::new(write_created)) })
}

/// Handles `GetOpenIDConnectProvider`.
pub(super) fn get_provider(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let name = lookup::requested_provider_name(input)?;
    let stored = lookup::require_modifiable_provider(input).ok();
    document.text_element("Url", name);
    let client_ids = stored.map(|stored| &stored.client_ids).or(input.oidc.map(|oidc| &oidc.client_ids));
    for (list, members) in [("ClientIDList", client_ids), ("ThumbprintList", stored.map(|stored| &stored.thumbprints))]
    {
        document.open(list);
        for member in members.into_iter().flatten() {
            document.text_element("member", member);
        }
        document.close();
    }
    if let Some(stored) = stored {
        render::write_tags(
            document.time_element("CreateDate", stored.created_ms),
            input.entity_details(IamEntityKind::Provider, name),
        );
    }
    Ok(None)
}

/// Handles `ListOpenIDConnectProviders`.
pub(super) fn list_providers(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    document.open("OpenIDConnectProviderList");
    for name in provider_names(input) {
        document.open("member").text_element("Arn", &input.entity_arn(IamEntityKind::Provider, name)).close();
    }
    document.close();
    Ok(None)
}

/// Handles `DeleteOpenIDConnectProvider`.
pub(super) fn delete_provider_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::RemoveProvider { name: lookup::require_modifiable_provider(input)?.name.clone() })
}

/// Handles `AddClientIDToOpenIDConnectProvider`.
pub(super) fn add_client_id_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    change_provider_command(input, ProviderChange::AddClientId(validate_client_id(input.required_param("ClientID")?)?))
}

/// Handles `RemoveClientIDFromOpenIDConnectProvider`.
pub(super) fn remove_client_id_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    change_provider_command(
        input,
        ProviderChange::RemoveClientId(validate_client_id(input.required_param("ClientID")?)?),
    )
}

/// Handles `UpdateOpenIDConnectProviderThumbprint`.
pub(super) fn set_thumbprints_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    change_provider_command(input, ProviderChange::Thumbprints(parse_thumbprints(input)?))
}

fn change_provider_command(input: &IamCallInput<'_>, change: ProviderChange) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::ChangeProvider { name: lookup::require_modifiable_provider(input)?.name.clone(), change })
}

fn validate_client_id(id: &str) -> Result<String, S3Error> {
    match (1..=MAX_PROVIDER_TEXT_LEN).contains(&id.len()) && is_xml_representable(id) {
        true => Ok(id.to_owned()),
        false => Err(validation_error("A client ID must have 1 to 255 characters.")),
    }
}

fn parse_thumbprints(input: &IamCallInput<'_>) -> Result<Vec<String>, S3Error> {
    let thumbprints = input.param_values_with_prefix("ThumbprintList.member.");
    match thumbprints.iter().all(|thumbprint| thumbprint.len() == THUMBPRINT_LEN && is_xml_representable(thumbprint)) {
        true => Ok(thumbprints.into_iter().map(str::to_owned).collect()),
        false => Err(validation_error("A thumbprint must have 40 characters.")),
    }
}
