//! Managed policies. Built-in policies have the ARNs of AWS managed policies.

use std::collections::{HashMap, HashSet};

use cairn_gateway_policy::PolicyKind;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{EntityDetails, IamEntityKind};

use super::change::IamChange;
use super::input::{IamCallInput, name_field_for};
use super::render::{self, ManagedPolicyView};
use super::{details, lookup};
use crate::identities::{validate_entity_name, validated_policy_text};

/// Returns the validated `PolicyDocument` parameter.
pub(super) fn validated_policy_document_param(input: &IamCallInput<'_>) -> Result<String, S3Error> {
    validated_policy_text(input.required_param("PolicyDocument")?.as_bytes(), PolicyKind::Identity)
}

/// Handles `CreatePolicy`.
pub(super) fn plan_create_policy(input: &IamCallInput<'_>) -> Result<IamChange, S3Error> {
    let name = validate_entity_name(input.required_name_param("PolicyName")?)?;
    let description = details::parse_description(input)?.unwrap_or_default();
    let new = NewEntity::Policy {
        name: name.clone(),
        text: validated_policy_document_param(input)?,
        description: description.clone(),
    };
    let (command, details) = details::create_entity_command(input, new)?;
    Ok(IamChange::for_new_entity(command, "Policy", move |document, created_ms, _| {
        let details = &EntityDetails { description, ..details };
        let policy = ManagedPolicyView {
            name: &name,
            text: "",
            created_ms,
            updated_ms: created_ms,
            details,
            is_built_in: false,
        };
        render::write_policy(document, &policy, 0);
        render::write_tags(document, details);
    }))
}

/// Handles `GetPolicy`.
pub(super) fn get_policy(input: &IamCallInput<'_>, document: &mut XmlDocument) -> Result<Option<RootCommand>, S3Error> {
    let policy = lookup::requested_policy(input)?;
    let attached = count_attachments(input.table).get(policy.name).copied().unwrap_or_default();
    render::write_policy(document.open("Policy"), &policy, attached);
    render::write_tags(document, policy.details);
    document.close();
    Ok(None)
}

/// Handles `ListEntitiesForPolicy`. Users, IAM groups and roles are paginated together, as one list.
pub(super) fn list_entities_for_policy(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let table = input.table;
    let policy = lookup::requested_policy(input)?.name;
    let includes_permissions = includes_permissions_policies(input)?;
    let entity_filter =
        input.enum_param("EntityFilter", &["User", "Role", "Group", "LocalManagedPolicy", "AWSManagedPolicy"])?;
    let has_policy = |policies: &[String]| includes_permissions && policies.iter().any(|name| name == policy);
    let ids: HashSet<_> =
        table.rights.iter().filter(|(_, rights)| has_policy(&rights.policies)).map(|(id, _)| id).collect();
    let mut entities = Vec::new();
    let mut add = |entity: IamEntityKind, name: &str, id: String| {
        if entity_filter.is_none_or(|entity_filter| entity_filter.eq_ignore_ascii_case(entity.as_str()))
            && input.matches_path_prefix(entity, name)
        {
            entities.push((format!("{}/{name}", entity.as_str()), entity, name.to_owned(), id));
        }
    };
    for user in table.users.iter().filter(|user| !user.root && ids.contains(&user.id)) {
        add(IamEntityKind::User, &user.name, user.id.to_string());
    }
    for group in table.groups.iter().filter(|group| has_policy(&group.policies)) {
        add(
            IamEntityKind::Group,
            &group.name,
            render::group_id(group, input.entity_details(IamEntityKind::Group, &group.name)),
        );
    }
    for role in table.roles.iter().filter(|role| has_policy(&role.policies)) {
        add(IamEntityKind::Role, &role.name, role.id.to_string());
    }
    let page_items = input.select_page_and_write_marker(document, &entities, |(key, ..)| key)?;
    for (kind, list, element) in [
        (IamEntityKind::User, "PolicyUsers", "UserId"),
        (IamEntityKind::Group, "PolicyGroups", "GroupId"),
        (IamEntityKind::Role, "PolicyRoles", "RoleId"),
    ] {
        document.open(list);
        for (.., name, id) in page_items.iter().filter(|(_, entity, ..)| *entity == kind) {
            document.open("member").text_element(name_field_for(kind), name).text_element(element, id).close();
        }
        document.close();
    }
    Ok(None)
}

/// Returns `false` if the request asks only for permissions boundaries, which Cairn does not have.
fn includes_permissions_policies(input: &IamCallInput<'_>) -> Result<bool, S3Error> {
    Ok(input.enum_param("PolicyUsageFilter", &["PermissionsPolicy", "PermissionsBoundary"])?
        != Some("PermissionsBoundary"))
}

/// Handles `ListPolicies`.
pub(super) fn list_policies(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let attached = count_attachments(input.table);
    let count = |policy: &ManagedPolicyView<'_>| attached.get(policy.name).copied().unwrap_or_default();
    let scope = input.enum_param("Scope", &["All", "AWS", "Local"])?.unwrap_or("All");
    let only_attached = input.bool_param("OnlyAttached")?;
    let includes_permissions = includes_permissions_policies(input)?;
    let matches_filters = |policy: &ManagedPolicyView<'_>| {
        let is_in_scope = scope == "All" || (scope == "AWS") == policy.is_built_in;
        includes_permissions
            && is_in_scope
            && input.matches_path_prefix(IamEntityKind::Policy, policy.name)
            && (!only_attached || count(policy) > 0)
    };
    let policies: Vec<_> = lookup::all_policies(input.table).filter(matches_filters).collect();
    let write_item = |document: &mut XmlDocument, policy: &ManagedPolicyView<'_>| {
        render::write_policy(document, policy, count(policy))
    };
    input.write_page(document, "Policies", &policies, |policy| policy.name, write_item)?;
    Ok(None)
}

/// Handles `DeletePolicy`.
pub(super) fn delete_policy_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let name = lookup::modifiable_policy_name(input)?;
    match input.entity_details(IamEntityKind::Policy, name).other_versions.is_empty() {
        true => Ok(RootCommand::RemoveBarePolicy { name: name.to_owned() }),
        false => Err(S3Error::with_message(
            Code::DeleteConflict,
            "Cannot delete a policy, must delete its other versions first.",
        )),
    }
}

/// Counts the attachments of each policy.
fn count_attachments(table: &UserTable) -> HashMap<&str, usize> {
    let mut attached = HashMap::new();
    let user_policies = table.rights.iter().flat_map(|(_, rights)| &rights.policies);
    let role_policies = table.roles.iter().flat_map(|role| &role.policies);
    for name in user_policies.chain(table.groups.iter().flat_map(|group| &group.policies)).chain(role_policies) {
        *attached.entry(name.as_str()).or_default() += 1;
    }
    attached
}
