//! Reports the real effect of changes that the admin API accepts even if they achieve nothing.

use anyhow::{Result, bail};
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_cli_common::{errln, json::print_json_or_text, outln};
use cairn_gateway_admin_types::identities::{AccessKeyDetails, UserDetails};
use cairn_gateway_admin_types::routes;
use http::StatusCode;
use serde_json::json;

use super::arguments::UserOrGroupArgs;
use super::consent::none_if_denied;
use super::output;

/// Creates a group, unless it exists.
pub(super) async fn add_group(endpoint: &AdminEndpoint, name: &str) -> Result<()> {
    let is_new = match endpoint.call(routes::group(name)).await {
        Err(error) if error_status(&error) == Some(StatusCode::NOT_FOUND) => Some(true),
        response => none_if_denied(response)?.map(|_| false),
    };
    endpoint.call(routes::add_group(name)).await?;
    let message = match is_new {
        Some(true) => "Created.",
        Some(false) => "The group already exists, and keeps its members and policies.",
        None => "The group was created, or existed already.",
    };
    print_change(endpoint, is_new, message);
    Ok(())
}

/// Detaches `policy` from the user or group. Without a policy, removes the user from the group.
///
/// If there was nothing to detach, says so and succeeds, because provisioning scripts repeat the command.
pub(super) async fn detach_policy_or_leave_group(
    endpoint: &AdminEndpoint,
    holder: UserOrGroupArgs,
    policy: Option<String>,
) -> Result<()> {
    let user = match &holder.user {
        Some(name) => none_if_denied(endpoint.call(routes::user(name)).await)?,
        None => None,
    };
    let group = holder.group.unwrap_or_default();
    let (call, was_attached, problem) = match (&holder.user, &policy) {
        (Some(name), Some(policy)) => (
            routes::detach("users", name, policy),
            user.as_ref().map(|user| user.permissions.policies.contains(policy)),
            format!("the policy {policy} is not attached to the user {name}"),
        ),
        (Some(name), None) => (
            routes::remove_member(&group, name),
            user.as_ref().map(|user| user.groups.contains(&group)),
            format!("the user {name} is not in the group {group}"),
        ),
        (None, Some(policy)) => {
            let response = none_if_denied(endpoint.call(routes::group(&group)).await)?;
            (
                routes::detach("groups", &group, policy),
                response.map(|group| group.permissions.policies.contains(policy)),
                format!("the policy {policy} is not attached to the group {group}"),
            )
        }
        (None, None) => bail!("name a user or a policy to detach"),
    };
    // Sent in any case, so that the server reports an unknown name.
    endpoint.call(call).await?;
    if let (Some(user), Some(policy)) = (&user, &policy) {
        warn_if_inherited(endpoint, user, policy).await;
    }
    match was_attached {
        Some(true) => print_change(endpoint, was_attached, "Detached."),
        Some(false) => print_change(endpoint, was_attached, &format!("Nothing changed: {problem}.")),
        None => print_change(endpoint, None, "Detached, if it was attached."),
    }
    Ok(())
}

async fn warn_if_inherited(endpoint: &AdminEndpoint, user: &UserDetails, policy: &str) {
    for name in &user.groups {
        let Ok(group) = endpoint.call(routes::group(name)).await else { return };
        if !group.permissions.disabled && group.permissions.policies.iter().any(|attached| attached == policy) {
            errln!("Warning: {} still has the policy {policy} through the group {name}.", user.user.name);
        }
    }
}

/// Warns if a key is rejected although it is enabled, or would be after a failover. A failed read adds no warning.
pub(super) async fn warn_if_key_may_be_rejected(endpoint: &AdminEndpoint, key: &AccessKeyDetails) {
    if output::is_expired(key) {
        errln!("Warning: the key has expired, so it is rejected. Change its expiry with `cairn key set`.");
    }
    let Some(name) = &key.user else { return };
    let Ok(owner) = endpoint.call(routes::user(name)).await else { return };
    if owner.permissions.disabled {
        errln!("Warning: the user {name} is disabled, so the key is rejected until you run `cairn user enable`.");
    }
    if owner.user.root {
        errln!(
            "Warning: root's keys are never copied to a standby. For an application, use \
             `cairn key create --app NAME --bucket BUCKET`."
        );
    }
}

/// `is_changed` is `None` if the caller may not read the earlier state.
fn print_change(endpoint: &AdminEndpoint, is_changed: Option<bool>, message: &str) {
    print_json_or_text(endpoint, &json!({ "done": true, "changed": is_changed }), || outln!("{message}"));
}
