//! Confirmation before an identity or secret is destroyed. No history keeps those.

use anyhow::Result;
use cairn_cli_common::confirm::{format_count, needs_confirmation, require_typed_yes};
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_gateway_admin_types::routes;
use http::StatusCode;

pub(super) async fn confirm_user_removal(endpoint: &AdminEndpoint, name: &str, yes: bool) -> Result<()> {
    if !needs_confirmation(yes) {
        return Ok(());
    }
    let keys =
        none_if_denied(endpoint.call(routes::user(name)).await)?.map_or("their access keys".to_owned(), |details| {
            format_count(details.keys.len() as u64 + u64::from(!details.user.access_key.is_empty()), "access key")
        });
    require_typed_yes(&format!(
        "This removes the user {name} and {keys}, and cannot be undone. To only block access, use \
         `cairn user disable`."
    ))
}

pub(super) async fn confirm_policy_removal(endpoint: &AdminEndpoint, name: &str, yes: bool) -> Result<()> {
    if !needs_confirmation(yes) {
        return Ok(());
    }
    none_if_denied(endpoint.call(routes::policy(name)).await)?;
    require_typed_yes(&format!("This removes the policy {name}, and cannot be undone."))
}

/// Asks before the secret of an access key stops working. `verb` describes the change.
pub(super) async fn confirm_secret_revocation(
    endpoint: &AdminEndpoint,
    verb: &str,
    access_key: &str,
    yes: bool,
) -> Result<()> {
    if !needs_confirmation(yes) {
        return Ok(());
    }
    // The owner is only a detail of the question, and the change reports an unknown key itself.
    let owner = endpoint.call(routes::key(access_key)).await.ok().and_then(|key| key.user);
    let owner = owner.map(|user| format!(" of {user}")).unwrap_or_default();
    require_typed_yes(&format!("This {verb} the access key {access_key}{owner}, and cannot be undone."))
}

/// A caller may have the right to remove something, but not to read it.
pub(super) fn none_if_denied<T>(response: Result<T>) -> Result<Option<T>> {
    match response {
        Err(error) if error_status(&error) == Some(StatusCode::FORBIDDEN) => Ok(None),
        response => response.map(Some),
    }
}
