//! OpenID Connect provider commands. The gateway decides what their tokens grant.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::record::{
    IamEntityKind, MAX_CLIENT_IDS, MAX_PROVIDER_TEXT_LEN, MAX_PROVIDERS, MAX_THUMBPRINTS, OidcProvider, ProviderChange,
};

use super::super::{ApplyResult, CommandApplier, require_valid};
use super::require_within_limit;
use crate::overlay::StateReader;

impl CommandApplier<'_> {
    pub(super) fn add_provider(&mut self, provider: &OidcProvider) -> ApplyResult<CommandOutcome> {
        if self.overlay.contains(&self.keys.provider(&provider.name))? {
            return Err(Rejection::Exists.into());
        }
        require_within_limit(self.overlay.scan(&self.keys.providers(), MAX_PROVIDERS)?.len() < MAX_PROVIDERS)?;
        self.put_provider(&OidcProvider { created_ms: self.timestamp_ms, ..provider.clone() })
    }

    /// Applies `RootCommand::ChangeProvider`: changes a provider's client ids or thumbprints.
    pub(in super::super) fn change_provider(
        &mut self,
        name: &str,
        change: &ProviderChange,
    ) -> ApplyResult<CommandOutcome> {
        let mut provider = self.load_provider(name)?;
        match change {
            ProviderChange::AddClientId(id) if provider.client_ids.contains(id) => {}
            ProviderChange::AddClientId(id) => provider.client_ids.push(id.clone()),
            ProviderChange::RemoveClientId(id) => provider.client_ids.retain(|other| other != id),
            ProviderChange::Thumbprints(thumbprints) => provider.thumbprints.clone_from(thumbprints),
        }
        self.put_provider(&provider)
    }

    /// Applies `RootCommand::RemoveProvider`: removes a provider and its details.
    pub(in super::super) fn remove_provider(&mut self, name: &str) -> ApplyResult<CommandOutcome> {
        self.load_provider(name)?;
        self.delete_entity_details(IamEntityKind::Provider, name)?;
        self.put_or_delete_identity_record::<OidcProvider>(self.keys.provider(name), None)
    }

    pub(super) fn load_provider(&self, name: &str) -> ApplyResult<OidcProvider> {
        Ok(self.overlay.load(&self.keys.provider(name))?.ok_or(Rejection::NoSuchProvider)?)
    }

    fn put_provider(&mut self, provider: &OidcProvider) -> ApplyResult<CommandOutcome> {
        let OidcProvider { name, client_ids, thumbprints, .. } = provider;
        let mut texts = client_ids.iter().chain(thumbprints).chain([name]);
        require_valid(texts.all(|text| (1..=MAX_PROVIDER_TEXT_LEN).contains(&text.len())))?;
        require_within_limit(client_ids.len() <= MAX_CLIENT_IDS && thumbprints.len() <= MAX_THUMBPRINTS)?;
        self.put_or_delete_identity_record(self.keys.provider(name), Some(provider))
    }
}
