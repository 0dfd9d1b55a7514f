//! The input of an IAM handler, with helpers for parameters, lookups and pagination.
//!
//! IAM authorizes against an entity's stored ARN, path included, however the request spells the name. An entity is
//! created with its path and tags, or not at all.

use std::collections::BTreeSet;

use cairn_gateway_core::identity::{ACCOUNT, Identity, Library, arn, built_in_arn};
use cairn_gateway_federation::oidc::Oidc;
use cairn_gateway_policy::builtin;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{
    Details, Entity, Group, MAX_IDENTITY_NAME_LEN, MAX_PATH_LEN, MAX_PROVIDER_TEXT_LEN, Role, UserRecord, UserRights,
};
use cairn_storage_base::types::now_ms;

use crate::form::{invalid, members};
use crate::identities::{built_in, checked_path};

/// The default page size of a listing.
const ITEMS: usize = 100;
/// The maximum page size of a listing.
const MAX_ITEMS: usize = 1_000;

#[derive(Clone, Copy)]
pub(super) struct CallInput<'a> {
    pub caller: &'a Identity,
    pub params: &'a Params,
    pub target: ActionTarget,
    pub table: &'a UserTable,
    pub oidc: Option<&'a Oidc>,
}

impl<'a> CallInput<'a> {
    /// Returns the resource ARN to authorize against. For an existing entity this is its actual ARN, however the
    /// request spells the name. For a listing it is the ARN of the requested path.
    pub fn resource(&self) -> Result<String, S3Error> {
        let of = |entity, name| self.arn(entity, self.known_name(entity, name).unwrap_or(name));
        Ok(match self.target {
            ActionTarget::Caller | ActionTarget::Account => "*".to_owned(),
            ActionTarget::User if self.optional("UserName").is_none() => self.caller.arn().to_owned(),
            ActionTarget::User => of(Entity::User, self.name("UserName")?),
            ActionTarget::Source => of(Entity::User, self.source()?.0),
            ActionTarget::Group => of(Entity::Group, self.name("GroupName")?),
            ActionTarget::Role => of(Entity::Role, self.name("RoleName")?),
            ActionTarget::Policy => self.policy_arn()?.1.to_owned(),
            ActionTarget::Provider => of(Entity::Provider, provider_in_arn(self)?),
            ActionTarget::New(Entity::Provider) => of(Entity::Provider, provider_in_url(self)?),
            ActionTarget::New(entity) => arn(entity, &self.path()?, self.name(name_parameter(entity))?),
            ActionTarget::All(entity) => arn(entity, self.prefix()?, ""),
        })
    }

    /// Returns the stored spelling of `name`, if such an entity exists.
    pub fn known_name(&self, entity: Entity, name: &str) -> Option<&'a str> {
        let table = self.table;
        let known = match entity {
            Entity::User => &self.user_of_name(name).ok()?.name,
            Entity::Group => &find(table.groups.iter(), |group| &group.name, name)?.name,
            Entity::Role => &find(table.roles.iter(), |role| &role.name, name)?.name,
            Entity::Provider => return provider_names(self).into_iter().find(|known| *known == name),
            Entity::Policy => match find(builtin::ALL.iter(), |policy| policy.0, name) {
                Some(policy) => return Some(policy.0),
                None => &find(table.policies.iter(), |policy| &policy.name, name)?.name,
            },
        };
        Some(known)
    }

    pub fn details(&self, entity: Entity, name: &str) -> &'a Details {
        Details::among(&self.table.details, entity, name)
    }

    pub fn arn(&self, entity: Entity, name: &str) -> String {
        match entity == Entity::Policy && built_in(self.table, name).is_some() {
            true => built_in_arn(name),
            false => arn(entity, &self.details(entity, name).path, name),
        }
    }

    /// Returns a boolean parameter, which defaults to `false`.
    pub fn flag(&self, name: &str) -> Result<bool, S3Error> {
        Ok(self.one_of(name, &["true", "false"])? == Some("true"))
    }

    /// Returns an optional parameter that must be one of `values`.
    pub fn one_of(&self, name: &str, values: &[&str]) -> Result<Option<&'a str>, S3Error> {
        match self.optional(name) {
            Some(value) if !values.contains(&value) => {
                Err(invalid(format!("{name} must be one of {}.", values.join(", "))))
            }
            value => Ok(value),
        }
    }

    /// Returns the values of the list parameter whose names begin with `start`, in the order of the form.
    pub fn members(&self, start: &str) -> Vec<&'a str> {
        members(self.params, start)
    }

    /// Returns an optional parameter. An empty value counts as absent.
    pub fn optional(&self, name: &str) -> Option<&'a str> {
        self.params.get(name).filter(|value| !value.is_empty())
    }

    /// Returns a required parameter.
    pub fn text(&self, name: &str) -> Result<&'a str, S3Error> {
        self.optional(name).ok_or_else(|| invalid(format!("The parameter {name} is required.")))
    }

    /// Returns a required parameter that holds a name. Its length is limited because policy patterns are matched
    /// against it.
    pub fn name(&self, name: &str) -> Result<&'a str, S3Error> {
        check_len(self.text(name)?)
    }

    /// Returns the user that the `UserName` parameter names.
    pub fn user(&self) -> Result<&'a UserRecord, S3Error> {
        let name = self.name("UserName")?;
        self.user_of_name(name)
    }

    pub fn user_of_name(&self, name: &str) -> Result<&'a UserRecord, S3Error> {
        // Root is not an IAM user.
        find(self.table.users.iter().filter(|user| !user.root), |user| &user.name, name)
            .ok_or_else(|| no_such("user", name))
    }

    /// Returns the user that the `UserName` parameter names, or the caller if it is absent.
    pub fn user_or_caller(&self) -> Result<&'a UserRecord, S3Error> {
        if self.optional("UserName").is_some() {
            return self.user();
        }
        let caller = self.table.users.iter().find(|user| user.id == self.caller.id);
        caller.ok_or_else(|| no_such("user", &self.caller.name))
    }

    /// Returns a user's policies and status.
    pub fn rights(&self, user: &UserRecord) -> Option<&'a UserRights> {
        self.table.rights.iter().find(|(id, _)| *id == user.id).map(|(_, rights)| rights)
    }

    /// Returns the IAM group that the `GroupName` parameter names.
    pub fn group(&self) -> Result<&'a Group, S3Error> {
        let name = self.name("GroupName")?;
        find(self.table.groups.iter(), |group| &group.name, name).ok_or_else(|| no_such("group", name))
    }

    /// Returns the role that the `RoleName` parameter names.
    pub fn role(&self) -> Result<&'a Role, S3Error> {
        let name = self.name("RoleName")?;
        find(self.table.roles.iter(), |role| &role.name, name).ok_or_else(|| no_such("role", name))
    }

    /// Returns the IAM groups that a user is a member of.
    pub fn groups_of(&self, user: &UserRecord) -> Vec<&'a Group> {
        self.table.groups.iter().filter(|group| group.members.contains(&user.id)).collect()
    }

    /// Returns the policy name from the request's `PolicyArn` parameter, and the full ARN.
    pub fn policy_arn(&self) -> Result<(&'a str, &'a str), S3Error> {
        self.in_arn("PolicyArn", "policy")
    }

    /// Returns the user name from the request's `PolicySourceArn` parameter, and the full ARN.
    pub fn source(&self) -> Result<(&'a str, &'a str), S3Error> {
        self.in_arn("PolicySourceArn", "user")
    }

    /// Returns the name that follows the path in an ARN of the given kind, and the full ARN.
    fn in_arn(&self, parameter: &str, kind: &str) -> Result<(&'a str, &'a str), S3Error> {
        let arn = self.text(parameter)?;
        let after = |account: &&str| arn.strip_prefix(&format!("arn:aws:iam::{account}:{kind}/"));
        let rest =
            [ACCOUNT, "aws"].iter().find_map(after).filter(|rest| rest.len() < MAX_PATH_LEN + MAX_IDENTITY_NAME_LEN);
        let name = rest.and_then(|rest| rest.rsplit('/').next());
        Ok((check_len(name.ok_or_else(|| invalid(format!("ARN {} is not a valid {kind} ARN.", start(arn))))?)?, arn))
    }

    /// Returns the validated `Path` parameter for a new user, IAM group, role or policy.
    pub fn path(&self) -> Result<String, S3Error> {
        checked_path(self.optional("Path").unwrap_or("/"))
    }

    fn prefix(&self) -> Result<&'a str, S3Error> {
        let prefix = self.optional("PathPrefix").unwrap_or("/");
        match prefix.starts_with('/') && prefix.len() <= MAX_PATH_LEN {
            true => Ok(prefix),
            false => Err(invalid("PathPrefix must begin with / and have at most 512 characters.")),
        }
    }

    /// Returns whether an entity's path matches the requested `PathPrefix`.
    pub fn is_at_prefix(&self, entity: Entity, name: &str) -> bool {
        self.optional("PathPrefix").is_none_or(|prefix| self.details(entity, name).path.starts_with(prefix))
    }

    /// Writes the requested page of a listing.
    pub fn page<T>(
        &self,
        document: &mut Document,
        list: &'static str,
        items: &[T],
        key: impl Fn(&T) -> &str,
        show: impl Fn(&mut Document, &T),
    ) -> Result<(), S3Error> {
        let shown = self.paged(document, items, key)?;
        document.open(list);
        for item in shown {
            show(document.open("member"), item);
            document.close();
        }
        document.close();
        Ok(())
    }

    /// Returns the items on the requested page, sorted case-insensitively by their unique keys. Writes `IsTruncated`
    /// and `Marker`.
    pub fn paged<'i, T>(
        &self,
        document: &mut Document,
        items: &'i [T],
        key: impl Fn(&T) -> &str,
    ) -> Result<Vec<&'i T>, S3Error> {
        let most = match self.optional("MaxItems").map(str::parse) {
            None => ITEMS,
            Some(Ok(most @ 1..=MAX_ITEMS)) => most,
            Some(_) => return Err(invalid(format!("MaxItems must be a number from 1 to {MAX_ITEMS}."))),
        };
        let order = |one: &str, other: &str| {
            let lower = |byte: u8| byte.to_ascii_lowercase();
            one.bytes().map(lower).cmp(other.bytes().map(lower)).then_with(|| one.cmp(other))
        };
        let marker = self.optional("Marker").unwrap_or_default();
        let mut shown: Vec<&T> = items.iter().filter(|item| order(key(item), marker).is_gt()).collect();
        shown.sort_by(|one, other| order(key(one), key(other)));
        let is_truncated = shown.len() > most;
        shown.truncate(most);
        let last = shown.last().copied().filter(|_| is_truncated);
        document.display("IsTruncated", is_truncated).text_opt("Marker", last.map(key));
        Ok(shown)
    }
}

/// Finds an item by name, ignoring case as IAM does. The admin APIs can create names that differ only in case; those
/// are found only by their exact spelling.
fn find<'a, T: 'a>(items: impl Iterator<Item = &'a T>, key: impl Fn(&T) -> &str, name: &str) -> Option<&'a T> {
    let alike: Vec<_> = items.filter(|item| key(item).eq_ignore_ascii_case(name)).collect();
    alike.iter().copied().find(|item| alike.len() == 1 || key(item) == name)
}

/// Returns the name of the parameter and XML element that hold an entity's name.
pub(super) fn name_parameter(entity: Entity) -> &'static str {
    match entity {
        Entity::User => "UserName",
        Entity::Group => "GroupName",
        Entity::Role => "RoleName",
        Entity::Policy => "PolicyName",
        Entity::Provider => "Url",
    }
}

pub(super) fn no_such(kind: &str, name: &str) -> S3Error {
    S3Error::with(Code::NoSuchEntity, format!("The {kind} with name {name} cannot be found."))
}

pub(super) fn no_such_policy(arn: &str) -> S3Error {
    S3Error::with(Code::NoSuchEntity, format!("Policy {arn} does not exist or is not attachable."))
}

/// Truncates client input for an error message, so that the response size does not depend on the request.
pub(super) fn start(text: &str) -> &str {
    text.char_indices().nth(128).map_or(text, |(end, _)| &text[..end])
}

/// Builds a user's identity from the user table, with all policies that apply to the user.
pub fn identity(table: &UserTable, user: &UserRecord) -> Identity {
    let rights = table.rights.iter().find(|(id, _)| *id == user.id).map(|(_, rights)| rights);
    let groups: Vec<_> = table.groups.iter().filter(|group| group.members.contains(&user.id)).cloned().collect();
    let of_groups = groups.iter().flat_map(|group| &group.policies);
    let names: Vec<_> = rights.iter().flat_map(|rights| &rights.policies).chain(of_groups).collect();
    let policies: Vec<_> = table.policies.iter().filter(|policy| names.contains(&&policy.name)).cloned().collect();
    let details = Details::among(&table.details, Entity::User, &user.name);
    Identity::of_user(user, details).with_rights(Library::new(&policies, &groups).rights(user.id, rights))
}

/// Returns the caller's current identity for an access key, or `None` if the user or key is disabled, expired or
/// deleted.
pub fn current_identity(table: &UserTable, caller: &Identity, access_key: &str) -> Option<Identity> {
    let user = table.users.iter().find(|user| user.id == caller.id)?;
    if table.rights.iter().any(|(id, rights)| *id == user.id && rights.disabled) {
        return None;
    }
    let now = identity(table, user);
    if user.access_key == access_key {
        return Some(now);
    }
    let key = table.keys.iter().find(|key| key.access_key == access_key && key.user == user.id)?;
    let is_good = !key.disabled && key.expires_ms.is_none_or(|expires_ms| now_ms() < expires_ms);
    is_good.then(|| now.with_rights(now.rights().narrowed_by(key)))
}

fn check_len(name: &str) -> Result<&str, S3Error> {
    if name.len() <= MAX_IDENTITY_NAME_LEN { Ok(name) } else { Err(invalid("A name can have at most 128 characters.")) }
}

/// The target of an action, which determines the ARN that it is authorized against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ActionTarget {
    /// The action concerns only the caller, so the IAM dispatcher checks no policy for it.
    Caller,
    /// The action targets the user named by the request's `UserName` parameter, or the caller if that is absent.
    User,
    /// The action targets the user named by the request's `PolicySourceArn` parameter.
    Source,
    /// The action targets the IAM group named by the request's `GroupName` parameter.
    Group,
    /// The action targets the role named by the request's `RoleName` parameter.
    Role,
    /// The action targets the policy named by the request's `PolicyArn` parameter.
    Policy,
    /// The action targets the identity provider named by the request's `OpenIDConnectProviderArn` parameter.
    Provider,
    /// The action creates an entity of this kind under the request's `Path` parameter.
    New(Entity),
    /// The action targets all entities of this kind under the request's `PathPrefix` parameter.
    All(Entity),
    /// The action targets no specific resource, so it is authorized against `*`.
    Account,
}

/// Returns the names of all providers.
pub(super) fn provider_names<'a>(input: &CallInput<'a>) -> BTreeSet<&'a str> {
    input.table.providers.iter().map(|provider| provider.name.as_str()).chain(input.oidc.map(Oidc::name)).collect()
}

pub(super) fn provider_in_arn<'a>(input: &CallInput<'a>) -> Result<&'a str, S3Error> {
    let name = input.text("OpenIDConnectProviderArn")?.strip_prefix(&arn(Entity::Provider, "/", ""));
    name.filter(|name| name.len() <= MAX_PROVIDER_TEXT_LEN)
        .ok_or_else(|| invalid("OpenIDConnectProviderArn is not a valid provider ARN."))
}

/// Returns the provider name in `Url`. User info, queries, escapes and dot segments are rejected, so that policies see
/// the same host and path that are fetched.
pub(super) fn provider_in_url<'a>(input: &CallInput<'a>) -> Result<&'a str, S3Error> {
    let url = input.text("Url")?;
    let is_plain = |name: &&str| {
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/[]".contains(&byte))
            && !name.starts_with('/')
            && !name.split('/').any(|segment| matches!(segment, "." | ".."))
    };
    let is_url = url.len() <= MAX_PROVIDER_TEXT_LEN && reqwest::Url::parse(url).is_ok();
    let problem = "Url must consist of https://, a host and an optional path, and have at most 255 characters.";
    url.strip_prefix("https://").filter(is_plain).filter(|_| is_url).ok_or_else(|| invalid(problem))
}
