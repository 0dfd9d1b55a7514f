//! Operations shared by users, groups, roles, policies and providers: creation, renaming and tags.
//!
//! An IAM command does not change an entity that was moved, replaced or retagged after authorization, and creates no
//! names that differ only in case.

use cairn_gateway_core::gate::abac::{self, ConditionFacts};
use cairn_gateway_core::identity::entity_arn;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{XmlDocument, is_xml_representable};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::{AuthorizedEntity, NewEntity};
use cairn_storage_api::meta::record::{EntityDetails, IamEntityKind, MAX_ENTITY_TAGS, MAX_TAG_KEY_LEN};

use super::input::{ActionTarget, IamCallInput, name_field_for};
use super::{lookup, render};
use crate::form::{parse_tags_param, validation_error};
use crate::identities::{rename_command, validate_entity_name, validate_entity_path};

/// The longest description, in characters.
const MAX_DESCRIPTION_LEN: usize = 1_000;

/// An IAM action on a resource, given as an ARN.
pub(super) struct RequiredPermission {
    pub action: String,
    pub resource: String,
}

/// Returns a second IAM action and its resource, if the request needs permission for one. Creating an entity
/// with tags requires permission to tag it, and renaming requires permission on the new ARN too.
pub(super) fn additional_permission(
    input: &IamCallInput<'_>,
    action: &str,
) -> Result<Option<RequiredPermission>, S3Error> {
    if matches!(input.target, ActionTarget::New(_)) && !input.param_values_with_prefix("Tags.member.").is_empty() {
        return Ok(Some(RequiredPermission {
            action: action.replace(":Create", ":Tag"),
            resource: input.resource_arn()?,
        }));
    }
    if requested_new_name(input).or(input.optional_param("NewPath")).is_none() {
        return Ok(None);
    }
    let (entity, name) = target_entity(input)?;
    let path =
        validate_entity_path(input.optional_param("NewPath").unwrap_or(&input.entity_details(entity, name).path))?;
    Ok(Some(RequiredPermission {
        action: action.to_owned(),
        resource: entity_arn(entity, &path, &validate_entity_name(requested_new_name(input).unwrap_or(name))?),
    }))
}

/// Returns the condition keys for the tags in the request and the tags on its target.
pub(super) fn tag_condition_facts(input: &IamCallInput<'_>) -> Result<ConditionFacts, S3Error> {
    let mut facts = abac::request_tag_facts(&parse_tags_param(input.params, IamEntityKind::Policy)?);
    let removed = input.param_values_with_prefix("TagKeys.member.");
    if removed.len() > MAX_ENTITY_TAGS || removed.iter().any(|key| key.chars().count() > MAX_TAG_KEY_LEN) {
        return Err(validation_error("TagKeys can have at most 50 keys of up to 128 characters."));
    }
    facts.extend(removed.into_iter().map(|key| (abac::TAG_KEYS.to_owned(), key.to_owned())));
    if let Some((entity, name)) = existing_non_root_target(input) {
        facts.extend(abac::entity_tag_facts(&input.entity_details(entity, name).tags));
    }
    Ok(facts)
}

/// Returns the target's name, path and tags as authorization saw them. The root group applies the command only if they
/// have not changed since then.
pub(super) fn authorized_entity(input: &IamCallInput<'_>) -> Option<Box<AuthorizedEntity>> {
    let (entity, name) = existing_non_root_target(input)?;
    let EntityDetails { path, tags, .. } = input.entity_details(entity, name);
    let tags = abac::uses_entity_tags(input.caller.rights()).then(|| tags.clone());
    let user = input.require_non_root_user(name).ok().filter(|_| entity == IamEntityKind::User).map(|user| user.id);
    Some(Box::new(AuthorizedEntity { entity, name: name.to_owned(), path: path.to_string(), tags, user }))
}

/// Returns the entity that the request is authorized against, if it exists and is not root.
fn existing_non_root_target<'a>(input: &IamCallInput<'a>) -> Option<(IamEntityKind, &'a str)> {
    let user = match input.target {
        ActionTarget::Caller | ActionTarget::Account | ActionTarget::New(_) | ActionTarget::All(_) => return None,
        ActionTarget::Group | ActionTarget::Role | ActionTarget::Policy | ActionTarget::Provider => {
            return target_entity(input).ok();
        }
        ActionTarget::User => input.user_or_caller().ok()?,
        ActionTarget::PolicySource => input.require_non_root_user(input.source_user_and_arn().ok()?.0).ok()?,
    };
    (!user.root).then_some((IamEntityKind::User, user.name.as_str()))
}

/// Returns the command that creates an entity with the requested path and tags, and the entity's details.
pub(super) fn create_entity_command(
    input: &IamCallInput<'_>,
    new: NewEntity,
) -> Result<(RootCommand, EntityDetails), S3Error> {
    let (entity, name) = new.kind_and_name();
    if let Some(stored_name) = input.stored_name(entity, name) {
        return Err(already_exists_error(entity, stored_name));
    }
    let path = input.path_param()?;
    let tags = parse_tags_param(input.params, entity)?;
    let details = EntityDetails { path: path.clone().into(), tags: tags.clone(), ..EntityDetails::NONE };
    Ok((RootCommand::Create { new, path, tags }, details))
}

/// Handles `UpdateUser` and `UpdateGroup`, which change the name or the path.
pub(super) fn rename_entity_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let (entity, name) = target_entity(input)?;
    match requested_new_name(input).and_then(|new_name| input.stored_name(entity, new_name)) {
        Some(stored_name) if stored_name != name => Err(already_exists_error(entity, stored_name)),
        _ => rename_command(entity, name, requested_new_name(input), input.optional_param("NewPath")),
    }
}

/// Handles `TagUser`, `UntagUser`, and their equivalents for roles, policies and providers.
pub(super) fn update_tags_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let (entity, name) = target_entity(input)?;
    if entity == IamEntityKind::Policy {
        lookup::modifiable_policy_name(input)?;
    } else if entity == IamEntityKind::Provider {
        lookup::require_modifiable_provider(input)?;
    }
    let remove = input.param_values_with_prefix("TagKeys.member.").into_iter().map(str::to_owned).collect();
    let set = parse_tags_param(input.params, entity)?;
    let remains = |key: &&String| !set.iter().any(|(new, _)| entity.is_same_tag_key(key, new));
    let remaining_keys = input.entity_details(entity, name).tags.iter().map(|(key, _)| key).filter(remains);
    if !set.is_empty() {
        abac::check_distinct_tag_keys(
            remaining_keys.chain(set.iter().map(|(key, _)| key)).map(String::as_str),
            Code::InvalidInput,
        )?;
    }
    Ok(RootCommand::Tag { entity, name: name.to_owned(), set, remove })
}

/// Handles `ListUserTags` and its equivalents for roles, policies and providers.
pub(super) fn write_tag_page(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let (entity, name) = target_entity(input)?;
    input.write_page(document, "Tags", &input.entity_details(entity, name).tags, |(key, _)| key, render::write_tag)?;
    Ok(None)
}

/// Returns the validated `Description` parameter, if present. It may be empty.
pub(super) fn parse_description(input: &IamCallInput<'_>) -> Result<Option<String>, S3Error> {
    let text = input.params.get("Description");
    match text.is_none_or(|text| text.chars().count() <= MAX_DESCRIPTION_LEN && is_xml_representable(text)) {
        true => Ok(text.map(str::to_owned)),
        false => Err(validation_error(format!(
            "The Description is too long or has control characters. The limit is {MAX_DESCRIPTION_LEN} characters."
        ))),
    }
}

/// Returns the existing entity that the action targets.
fn target_entity<'a>(input: &IamCallInput<'a>) -> Result<(IamEntityKind, &'a str), S3Error> {
    Ok(match input.target {
        ActionTarget::Policy => (IamEntityKind::Policy, lookup::requested_policy(input)?.name),
        ActionTarget::Provider => (IamEntityKind::Provider, lookup::requested_provider_name(input)?),
        ActionTarget::Role => (IamEntityKind::Role, input.requested_role()?.name.as_str()),
        ActionTarget::Group => (IamEntityKind::Group, input.requested_group()?.name.as_str()),
        _ => (IamEntityKind::User, input.requested_user()?.name.as_str()),
    })
}

fn requested_new_name<'a>(input: &IamCallInput<'a>) -> Option<&'a str> {
    input.optional_param("NewUserName").or(input.optional_param("NewGroupName"))
}

fn already_exists_error(entity: IamEntityKind, name: &str) -> S3Error {
    S3Error::with_message(Code::EntityAlreadyExists, format!("The {} {name} already exists.", name_field_for(entity)))
}
