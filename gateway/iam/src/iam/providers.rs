//! OpenID Connect providers. The provider configured by the operator is listed too, but cannot be modified. This module
//! never contacts a provider; STS fetches the provider's signing keys when it receives a token.

use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::{Document, can_carry};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::record::{Entity, MAX_PROVIDER_TEXT_LEN, OidcProvider, ProviderChange};

use super::change::Change;
use super::input::{CallInput, provider_in_url, provider_names};
use super::{details, lookup, show};
use crate::form::invalid;

/// The length of a certificate thumbprint, a SHA-1 hash in hexadecimal. As in AWS, only the length is checked.
const THUMBPRINT_LEN: usize = 40;

/// Handles `CreateOpenIDConnectProvider`.
pub(super) fn create(input: &CallInput<'_>) -> Result<Change, S3Error> {
    let name = provider_in_url(input)?.to_owned();
    let arn = input.resource()?;
    let client_ids = input.members("ClientIDList.member.").into_iter().map(client_id).collect::<Result<_, _>>()?;
    let provider = OidcProvider { name, client_ids, thumbprints: thumbprints(input)?, created_ms: 0 };
    let (command, details) = details::create(input, NewEntity::Provider(provider))?;
    let show =
        move |document: &mut Document, _, _| show::tags(document.text("OpenIDConnectProviderArn", &arn), &details);
    Ok(Change { command, show: Some(Box::new(show)) })
}

/// Handles `GetOpenIDConnectProvider`.
pub(super) fn get(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let (name, own) = (lookup::named_provider(input)?, lookup::own_provider(input).ok());
    document.text("Url", name);
    let client_ids = own.map(|own| &own.client_ids).or(input.oidc.map(|oidc| &oidc.client_ids));
    for (list, members) in [("ClientIDList", client_ids), ("ThumbprintList", own.map(|own| &own.thumbprints))] {
        document.open(list);
        for member in members.into_iter().flatten() {
            document.text("member", member);
        }
        document.close();
    }
    if let Some(own) = own {
        show::tags(document.time("CreateDate", own.created_ms), input.details(Entity::Provider, name));
    }
    Ok(None)
}

/// Handles `ListOpenIDConnectProviders`.
pub(super) fn list(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    document.open("OpenIDConnectProviderList");
    for name in provider_names(input) {
        document.open("member").text("Arn", &input.arn(Entity::Provider, name)).close();
    }
    document.close();
    Ok(None)
}

/// Handles `DeleteOpenIDConnectProvider`.
pub(super) fn delete(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::RemoveProvider { name: lookup::own_provider(input)?.name.clone() })
}

/// Handles `AddClientIDToOpenIDConnectProvider`.
pub(super) fn add_client_id(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    change(input, ProviderChange::AddClientId(client_id(input.text("ClientID")?)?))
}

/// Handles `RemoveClientIDFromOpenIDConnectProvider`.
pub(super) fn remove_client_id(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    change(input, ProviderChange::RemoveClientId(client_id(input.text("ClientID")?)?))
}

/// Handles `UpdateOpenIDConnectProviderThumbprint`.
pub(super) fn set_thumbprints(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    change(input, ProviderChange::Thumbprints(thumbprints(input)?))
}

fn change(input: &CallInput<'_>, change: ProviderChange) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::ChangeProvider { name: lookup::own_provider(input)?.name.clone(), change })
}

fn client_id(id: &str) -> Result<String, S3Error> {
    match (1..=MAX_PROVIDER_TEXT_LEN).contains(&id.len()) && can_carry(id) {
        true => Ok(id.to_owned()),
        false => Err(invalid("A client ID must have 1 to 255 characters.")),
    }
}

fn thumbprints(input: &CallInput<'_>) -> Result<Vec<String>, S3Error> {
    let all = input.members("ThumbprintList.member.");
    match all.iter().all(|one| one.len() == THUMBPRINT_LEN && can_carry(one)) {
        true => Ok(all.into_iter().map(str::to_owned).collect()),
        false => Err(invalid("A thumbprint must have 40 characters.")),
    }
}
