//! Maps MinIO admin calls that read identities to the equivalent IAM actions, so that a Deny of those actions applies.
//! For calls that change something, `iam::effects` derives the IAM actions from the commands.

use cairn_gateway_core::identity::find_key_owner;
use cairn_gateway_iam::iam::EquivalentIamAction;
use cairn_storage_api::meta::record::{IamEntityKind, UserRecord};

use super::input::MinioCallInput;

/// Returns the IAM read actions that are equivalent to the MinIO call `path`, so that they can be checked for a Deny.
/// Empty for a call that changes something, because its commands are checked instead.
pub(super) fn equivalent_read_actions<'a>(input: &MinioCallInput<'a>, path: &str) -> Vec<EquivalentIamAction<'a>> {
    let params = input.params;
    let param = |name: &str| params.get(name).unwrap_or_default();
    let list_keys_of =
        |user: &'a UserRecord| EquivalentIamAction::for_entity("iam:ListAccessKeys", IamEntityKind::User, &user.name);
    let list_keys_by_name = |name: &str| input.find_user_or_caller(name).ok().map(list_keys_of);
    match path {
        "list-users" => vec![EquivalentIamAction::for_listing("iam:ListUsers", IamEntityKind::User)],
        "groups" => vec![EquivalentIamAction::for_listing("iam:ListGroups", IamEntityKind::Group)],
        "list-canned-policies" => vec![EquivalentIamAction::for_listing("iam:ListPolicies", IamEntityKind::Policy)],
        "user-info" => {
            let user = input.find_user_or_caller(param("accessKey")).ok();
            user.map(|user| EquivalentIamAction::for_entity("iam:GetUser", IamEntityKind::User, &user.name))
                .into_iter()
                .collect()
        }
        "group" => vec![EquivalentIamAction::for_entity("iam:GetGroup", IamEntityKind::Group, param("group"))],
        "info-canned-policy" => ["iam:GetPolicy", "iam:GetPolicyVersion"]
            .map(|action| EquivalentIamAction::for_entity(action, IamEntityKind::Policy, param("name")))
            .into(),
        "idp/builtin/policy-entities" => {
            let mut actions =
                vec![EquivalentIamAction::for_listing("iam:ListEntitiesForPolicy", IamEntityKind::Policy)];
            for (parameter, action, entity) in [
                ("user", "iam:ListAttachedUserPolicies", IamEntityKind::User),
                ("group", "iam:ListAttachedGroupPolicies", IamEntityKind::Group),
                ("policy", "iam:ListEntitiesForPolicy", IamEntityKind::Policy),
            ] {
                actions.extend(
                    input
                        .repeated_param(parameter)
                        .into_iter()
                        .map(|name| EquivalentIamAction::for_entity(action, entity, name)),
                );
            }
            actions
        }
        "list-service-accounts" => list_keys_by_name(param("user")).into_iter().collect(),
        "info-service-account" | "info-access-key" => {
            find_key_owner(input.table, param("accessKey")).map(list_keys_of).into_iter().collect()
        }
        "list-access-keys-bulk" if param("all") == "true" => {
            input.table.users.iter().filter(|user| !user.root).map(list_keys_of).collect()
        }
        "list-access-keys-bulk" => match input.repeated_param("users") {
            names if names.is_empty() => list_keys_by_name("").into_iter().collect(),
            names => names.into_iter().filter_map(list_keys_by_name).collect(),
        },
        _ => Vec::new(),
    }
}
