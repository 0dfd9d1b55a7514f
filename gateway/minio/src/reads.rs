//! Maps MinIO admin calls that read identities to the equivalent IAM actions, so that a Deny of those actions applies.
//! For calls that change something, `iam::effects` derives the IAM actions from the commands.

use cairn_gateway_core::identity::key_owner;
use cairn_gateway_iam::iam::Effect;
use cairn_storage_api::meta::record::{Entity, UserRecord};

use super::input::CallInput;

/// Returns the IAM read actions that are equivalent to the MinIO call `path`, so that they can be checked for a Deny.
/// Empty for a call that changes something, because its commands are checked instead.
pub(super) fn effects<'a>(ask: &CallInput<'a>, path: &str) -> Vec<Effect<'a>> {
    let params = ask.params;
    let param = |name: &str| params.get(name).unwrap_or_default();
    let keys_of = |user: &'a UserRecord| Effect::on("iam:ListAccessKeys", Entity::User, &user.name);
    let keys_of_named = |name: &str| ask.user_or_caller(name).ok().map(keys_of);
    match path {
        "list-users" => vec![Effect::listing("iam:ListUsers", Entity::User)],
        "groups" => vec![Effect::listing("iam:ListGroups", Entity::Group)],
        "list-canned-policies" => vec![Effect::listing("iam:ListPolicies", Entity::Policy)],
        "user-info" => {
            let user = ask.user_or_caller(param("accessKey")).ok();
            user.map(|user| Effect::on("iam:GetUser", Entity::User, &user.name)).into_iter().collect()
        }
        "group" => vec![Effect::on("iam:GetGroup", Entity::Group, param("group"))],
        "info-canned-policy" => ["iam:GetPolicy", "iam:GetPolicyVersion"]
            .map(|action| Effect::on(action, Entity::Policy, param("name")))
            .into(),
        "idp/builtin/policy-entities" => {
            let mut effects = vec![Effect::listing("iam:ListEntitiesForPolicy", Entity::Policy)];
            for (parameter, action, entity) in [
                ("user", "iam:ListAttachedUserPolicies", Entity::User),
                ("group", "iam:ListAttachedGroupPolicies", Entity::Group),
                ("policy", "iam:ListEntitiesForPolicy", Entity::Policy),
            ] {
                effects.extend(ask.all(parameter).into_iter().map(|name| Effect::on(action, entity, name)));
            }
            effects
        }
        "list-service-accounts" => keys_of_named(param("user")).into_iter().collect(),
        "info-service-account" | "info-access-key" => {
            key_owner(ask.table, param("accessKey")).map(keys_of).into_iter().collect()
        }
        "list-access-keys-bulk" if param("all") == "true" => {
            ask.table.users.iter().filter(|user| !user.root).map(keys_of).collect()
        }
        "list-access-keys-bulk" => match ask.all("users") {
            named if named.is_empty() => keys_of_named("").into_iter().collect(),
            named => named.into_iter().filter_map(keys_of_named).collect(),
        },
        _ => Vec::new(),
    }
}
