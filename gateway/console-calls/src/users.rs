//! The states and policies of many users, from one read of the user table. Each IAM call would read the whole table.

use std::collections::BTreeMap;

use cairn_gateway_core::gate;
use cairn_gateway_iam::identities::load_user_table;
use cairn_gateway_protocol::error::S3Error;

use super::call::ConsoleRequest;

/// A user's state, and the names of what gives the user permissions.
#[derive(Default)]
pub struct UserAccessSummary {
    pub is_disabled: bool,
    pub attached_policies: Vec<String>,
    pub inline_policies: Vec<String>,
    pub groups: Vec<String>,
}

/// Returns the summaries of the users with these names, or `None` if the caller lacks `admin:GetUser`.
pub async fn summarize_user_access(
    request: &ConsoleRequest,
    names: &[&str],
) -> Result<Option<BTreeMap<String, UserAccessSummary>>, S3Error> {
    let authorization =
        gate::authorize_admin_action(&request.gateway, &request.unaudited_request(), Some("admin:GetUser"));
    let Ok(pass) = authorization else { return Ok(None) };
    let table = load_user_table(&request.gateway, pass).await?;
    let summaries = table.users.iter().filter(|user| names.contains(&user.name.as_str())).map(|user| {
        let groups = table.groups.iter().filter(|group| group.members.contains(&user.id));
        let mut summary = UserAccessSummary {
            groups: groups.map(|group| group.name.clone()).collect(),
            ..UserAccessSummary::default()
        };
        if let Some((_, rights)) = table.rights.iter().find(|(id, _)| *id == user.id) {
            summary.is_disabled = rights.disabled;
            summary.attached_policies.clone_from(&rights.policies);
            summary.inline_policies = rights.inline.iter().map(|(name, _)| name.clone()).collect();
        }
        (user.name.clone(), summary)
    });
    Ok(Some(summaries.collect()))
}
