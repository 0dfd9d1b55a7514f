//! Operations shared by users, groups, roles, policies and providers: creation, renaming and tags.
//!
//! An IAM command does not change an entity that was moved, replaced or retagged after authorization, and creates no
//! names that differ only in case.

use cairn_gateway_core::gate::abac::{self, Facts};
use cairn_gateway_core::identity::arn;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{Document, can_carry};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::{AuthorizedEntity, NewEntity};
use cairn_storage_api::meta::record::{Details, Entity, MAX_ENTITY_TAGS, MAX_TAG_KEY_LEN};

use super::input::{ActionTarget, CallInput, name_parameter};
use super::{lookup, show};
use crate::form::{invalid, read_tags};
use crate::identities::{checked, checked_path, renaming};

/// The longest description, in characters.
const MAX_DESCRIPTION_LEN: usize = 1_000;

/// Returns a second IAM action and its resource, if the request needs permission for one. Creating an entity
/// with tags requires permission to tag it, and renaming requires permission on the new ARN too.
pub(super) fn additional_permission(input: &CallInput<'_>, action: &str) -> Result<Option<(String, String)>, S3Error> {
    if matches!(input.target, ActionTarget::New(_)) && !input.members("Tags.member.").is_empty() {
        return Ok(Some((action.replace(":Create", ":Tag"), input.resource()?)));
    }
    if new_name(input).or(input.optional("NewPath")).is_none() {
        return Ok(None);
    }
    let (entity, name) = named(input)?;
    let path = checked_path(input.optional("NewPath").unwrap_or(&input.details(entity, name).path))?;
    Ok(Some((action.to_owned(), arn(entity, &path, &checked(new_name(input).unwrap_or(name))?))))
}

/// Returns the condition keys for the tags in the request and the tags on its target.
pub(super) fn facts(input: &CallInput<'_>) -> Result<Facts, S3Error> {
    let mut facts = abac::of_request(&read_tags(input.params, Entity::Policy)?);
    let removed = input.members("TagKeys.member.");
    if removed.len() > MAX_ENTITY_TAGS || removed.iter().any(|key| key.chars().count() > MAX_TAG_KEY_LEN) {
        return Err(invalid("TagKeys can have at most 50 keys of up to 128 characters."));
    }
    facts.extend(removed.into_iter().map(|key| (abac::TAG_KEYS.to_owned(), key.to_owned())));
    if let Some((entity, name)) = subject(input) {
        facts.extend(abac::of_entity(&input.details(entity, name).tags));
    }
    Ok(facts)
}

/// Returns the target's name, path and tags as authorization saw them. The root group applies the command only if they
/// have not changed since then.
pub(super) fn authorized_entity(input: &CallInput<'_>) -> Option<Box<AuthorizedEntity>> {
    let (entity, name) = subject(input)?;
    let Details { path, tags, .. } = input.details(entity, name);
    let tags = abac::asks_for_entity(input.caller.rights()).then(|| tags.clone());
    let user = input.user_of_name(name).ok().filter(|_| entity == Entity::User).map(|user| user.id);
    Some(Box::new(AuthorizedEntity { entity, name: name.to_owned(), path: path.to_string(), tags, user }))
}

/// Returns the entity that the request is authorized against, if it exists and is not root.
fn subject<'a>(input: &CallInput<'a>) -> Option<(Entity, &'a str)> {
    let user = match input.target {
        ActionTarget::Caller | ActionTarget::Account | ActionTarget::New(_) | ActionTarget::All(_) => return None,
        ActionTarget::Group | ActionTarget::Role | ActionTarget::Policy | ActionTarget::Provider => {
            return named(input).ok();
        }
        ActionTarget::User => input.user_or_caller().ok()?,
        ActionTarget::Source => input.user_of_name(input.source().ok()?.0).ok()?,
    };
    (!user.root).then_some((Entity::User, user.name.as_str()))
}

/// Returns the command that creates an entity with the requested path and tags, and the entity's details.
pub(super) fn create(input: &CallInput<'_>, new: NewEntity) -> Result<(RootCommand, Details), S3Error> {
    let (entity, name) = new.named();
    if let Some(known) = input.known_name(entity, name) {
        return Err(already_exists(entity, known));
    }
    let (path, tags) = (input.path()?, read_tags(input.params, entity)?);
    let details = Details { path: path.clone().into(), tags: tags.clone(), ..Details::NONE };
    Ok((RootCommand::Create { new, path, tags }, details))
}

/// Handles `UpdateUser` and `UpdateGroup`, which change the name or the path.
pub(super) fn rename(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let (entity, name) = named(input)?;
    match new_name(input).and_then(|new_name| input.known_name(entity, new_name)) {
        Some(known) if known != name => Err(already_exists(entity, known)),
        _ => renaming(entity, name, new_name(input), input.optional("NewPath")),
    }
}

/// Handles `TagUser`, `UntagUser`, and their equivalents for roles, policies and providers.
pub(super) fn tag(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let (entity, name) = named(input)?;
    if entity == Entity::Policy {
        lookup::own_policy(input)?;
    } else if entity == Entity::Provider {
        lookup::own_provider(input)?;
    }
    let remove = input.members("TagKeys.member.").into_iter().map(str::to_owned).collect();
    let set = read_tags(input.params, entity)?;
    let is_kept = |key: &&String| !set.iter().any(|(new, _)| entity.is_same_tag(key, new));
    let kept = input.details(entity, name).tags.iter().map(|(key, _)| key).filter(is_kept);
    if !set.is_empty() {
        abac::check_distinct(kept.chain(set.iter().map(|(key, _)| key)).map(String::as_str), Code::InvalidInput)?;
    }
    Ok(RootCommand::Tag { entity, name: name.to_owned(), set, remove })
}

/// Handles `ListUserTags` and its equivalents for roles, policies and providers.
pub(super) fn list_tags(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let (entity, name) = named(input)?;
    input.page(document, "Tags", &input.details(entity, name).tags, |(key, _)| key, show::tag)?;
    Ok(None)
}

/// Returns the validated `Description` parameter, if present. It may be empty.
pub(super) fn description(input: &CallInput<'_>) -> Result<Option<String>, S3Error> {
    let text = input.params.get("Description");
    match text.is_none_or(|text| text.chars().count() <= MAX_DESCRIPTION_LEN && can_carry(text)) {
        true => Ok(text.map(str::to_owned)),
        false => Err(invalid(format!(
            "The Description is too long or has control characters. The limit is {MAX_DESCRIPTION_LEN} characters."
        ))),
    }
}

/// Returns the existing entity that the action targets.
fn named<'a>(input: &CallInput<'a>) -> Result<(Entity, &'a str), S3Error> {
    Ok(match input.target {
        ActionTarget::Policy => (Entity::Policy, lookup::named_policy(input)?.name),
        ActionTarget::Provider => (Entity::Provider, lookup::named_provider(input)?),
        ActionTarget::Role => (Entity::Role, input.role()?.name.as_str()),
        ActionTarget::Group => (Entity::Group, input.group()?.name.as_str()),
        _ => (Entity::User, input.user()?.name.as_str()),
    })
}

fn new_name<'a>(input: &CallInput<'a>) -> Option<&'a str> {
    input.optional("NewUserName").or(input.optional("NewGroupName"))
}

fn already_exists(entity: Entity, name: &str) -> S3Error {
    S3Error::with(Code::EntityAlreadyExists, format!("The {} {name} already exists.", name_parameter(entity)))
}
