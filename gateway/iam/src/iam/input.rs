//! The input of an IAM handler, with helpers for parameters, lookups and pagination.
//!
//! IAM authorizes against an entity's stored ARN, path included, however the request spells the name. An entity is
//! created with its path and tags, or not at all.

use std::collections::BTreeSet;

use cairn_gateway_core::identity::{
    ACCOUNT_ID, CallerIdentity, PolicyLibrary, built_in_policy_arn, entity_arn, user_name_in_arn,
};
use cairn_gateway_federation::oidc::OidcSettings;
use cairn_gateway_policy::builtin;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{
    EntityDetails, IamEntityKind, IamGroup, IamRole, MAX_IAM_PATH_LEN, MAX_IDENTITY_NAME_LEN, MAX_PROVIDER_TEXT_LEN,
    UserRecord, UserRights,
};
use cairn_storage_base::types::now_ms;

use crate::form::{param_values_with_prefix, validation_error};
use crate::identities::{builtin_policy_text, validate_entity_path};

/// The default page size of a listing.
const DEFAULT_PAGE_SIZE: usize = 100;
/// The maximum page size of a listing.
const MAX_PAGE_SIZE: usize = 1_000;

#[derive(Clone, Copy)]
pub(super) struct IamCallInput<'a> {
    pub caller: &'a CallerIdentity,
    pub params: &'a RequestParams,
    pub target: ActionTarget,
    pub table: &'a UserTable,
    pub oidc: Option<&'a OidcSettings>,
}

impl<'a> IamCallInput<'a> {
    /// Returns the resource ARN to authorize against. For an existing entity this is its actual ARN, however the
    /// request spells the name. For a listing it is the ARN of the requested path.
    pub fn resource_arn(&self) -> Result<String, S3Error> {
        let arn_of = |entity, name| self.entity_arn(entity, self.stored_name(entity, name).unwrap_or(name));
        Ok(match self.target {
            ActionTarget::Caller | ActionTarget::Account => "*".to_owned(),
            ActionTarget::User if self.optional_param("UserName").is_none() => self.caller.arn().to_owned(),
            ActionTarget::User => arn_of(IamEntityKind::User, self.required_name_param("UserName")?),
            ActionTarget::PolicySource => arn_of(IamEntityKind::User, self.source_user_and_arn()?.0),
            ActionTarget::Group => arn_of(IamEntityKind::Group, self.required_name_param("GroupName")?),
            ActionTarget::Role => arn_of(IamEntityKind::Role, self.required_name_param("RoleName")?),
            ActionTarget::Policy => self.policy_name_and_arn()?.1.to_owned(),
            ActionTarget::Provider => arn_of(IamEntityKind::Provider, provider_name_from_arn(self)?),
            ActionTarget::New(IamEntityKind::Provider) => {
                arn_of(IamEntityKind::Provider, provider_name_from_url(self)?)
            }
            ActionTarget::New(entity) => {
                entity_arn(entity, &self.path_param()?, self.required_name_param(name_field_for(entity))?)
            }
            ActionTarget::All(entity) => entity_arn(entity, self.path_prefix_param()?, ""),
        })
    }

    /// Returns the stored spelling of `name`, if such an entity exists.
    pub fn stored_name(&self, entity: IamEntityKind, name: &str) -> Option<&'a str> {
        let table = self.table;
        let stored = match entity {
            IamEntityKind::User => &self.require_non_root_user(name).ok()?.name,
            IamEntityKind::Group => &find_ignoring_case(table.groups.iter(), |group| &group.name, name)?.name,
            IamEntityKind::Role => &find_ignoring_case(table.roles.iter(), |role| &role.name, name)?.name,
            IamEntityKind::Provider => return provider_names(self).into_iter().find(|stored| *stored == name),
            IamEntityKind::Policy => {
                match find_ignoring_case(builtin::BUILTIN_POLICIES.iter(), |policy| policy.0, name) {
                    Some(policy) => return Some(policy.0),
                    None => &find_ignoring_case(table.policies.iter(), |policy| &policy.name, name)?.name,
                }
            }
        };
        Some(stored)
    }

    pub fn entity_details(&self, entity: IamEntityKind, name: &str) -> &'a EntityDetails {
        EntityDetails::find_or_default(&self.table.details, entity, name)
    }

    pub fn entity_arn(&self, entity: IamEntityKind, name: &str) -> String {
        match entity == IamEntityKind::Policy && builtin_policy_text(self.table, name).is_some() {
            true => built_in_policy_arn(name),
            false => entity_arn(entity, &self.entity_details(entity, name).path, name),
        }
    }

    /// Returns a boolean parameter, which defaults to `false`.
    pub fn bool_param(&self, name: &str) -> Result<bool, S3Error> {
        Ok(self.enum_param(name, &["true", "false"])? == Some("true"))
    }

    /// Returns an optional parameter that must be one of `values`.
    pub fn enum_param(&self, name: &str, values: &[&str]) -> Result<Option<&'a str>, S3Error> {
        match self.optional_param(name) {
            Some(value) if !values.contains(&value) => {
                Err(validation_error(format!("{name} must be one of {}.", values.join(", "))))
            }
            value => Ok(value),
        }
    }

    /// Returns the values of the list parameter whose names begin with `prefix`, in the order of the form.
    pub fn param_values_with_prefix(&self, prefix: &str) -> Vec<&'a str> {
        param_values_with_prefix(self.params, prefix)
    }

    /// Returns an optional parameter. An empty value counts as absent.
    pub fn optional_param(&self, name: &str) -> Option<&'a str> {
        self.params.get(name).filter(|value| !value.is_empty())
    }

    /// Returns a required parameter.
    pub fn required_param(&self, name: &str) -> Result<&'a str, S3Error> {
        self.optional_param(name).ok_or_else(|| validation_error(format!("The parameter {name} is required.")))
    }

    /// Returns a required parameter that holds a name. Its length is limited because policy patterns are matched
    /// against it.
    pub fn required_name_param(&self, name: &str) -> Result<&'a str, S3Error> {
        check_name_len(self.required_param(name)?)
    }

    /// Returns the user that the `UserName` parameter names.
    pub fn requested_user(&self) -> Result<&'a UserRecord, S3Error> {
        let name = self.required_name_param("UserName")?;
        self.require_non_root_user(name)
    }

    pub fn require_non_root_user(&self, name: &str) -> Result<&'a UserRecord, S3Error> {
        // Root is not an IAM user.
        find_ignoring_case(self.table.users.iter().filter(|user| !user.root), |user| &user.name, name)
            .ok_or_else(|| no_such_entity("user", name))
    }

    /// Returns the user that the `UserName` parameter names, or the caller if it is absent.
    pub fn user_or_caller(&self) -> Result<&'a UserRecord, S3Error> {
        if self.optional_param("UserName").is_some() {
            return self.requested_user();
        }
        let caller = self.table.users.iter().find(|user| user.id == self.caller.id);
        caller.ok_or_else(|| no_such_entity("user", &self.caller.name))
    }

    /// Returns a user's policies and status.
    pub fn user_rights(&self, user: &UserRecord) -> Option<&'a UserRights> {
        self.table.rights.iter().find(|(id, _)| *id == user.id).map(|(_, rights)| rights)
    }

    /// Returns the IAM group that the `GroupName` parameter names.
    pub fn requested_group(&self) -> Result<&'a IamGroup, S3Error> {
        let name = self.required_name_param("GroupName")?;
        find_ignoring_case(self.table.groups.iter(), |group| &group.name, name)
            .ok_or_else(|| no_such_entity("group", name))
    }

    /// Returns the role that the `RoleName` parameter names.
    pub fn requested_role(&self) -> Result<&'a IamRole, S3Error> {
        let name = self.required_name_param("RoleName")?;
        find_ignoring_case(self.table.roles.iter(), |role| &role.name, name).ok_or_else(|| no_such_entity("role", name))
    }

    /// Returns the IAM groups that a user is a member of.
    pub fn groups_of_user(&self, user: &UserRecord) -> Vec<&'a IamGroup> {
        self.table.groups.iter().filter(|group| group.members.contains(&user.id)).collect()
    }

    /// Returns the policy name from the request's `PolicyArn` parameter, and the full ARN.
    pub fn policy_name_and_arn(&self) -> Result<(&'a str, &'a str), S3Error> {
        self.parse_arn_param("PolicyArn", "policy")
    }

    /// Returns the user name from the request's `PolicySourceArn` parameter, and the full ARN.
    pub fn source_user_and_arn(&self) -> Result<(&'a str, &'a str), S3Error> {
        let (encoded, arn) = self.parse_arn_param("PolicySourceArn", "user")?;
        Ok((self.stored_name(IamEntityKind::User, &user_name_in_arn(arn)).unwrap_or(encoded), arn))
    }

    /// Returns the name that follows the path in an ARN of the given kind, and the full ARN.
    fn parse_arn_param(&self, parameter: &str, kind: &str) -> Result<(&'a str, &'a str), S3Error> {
        let arn = self.required_param(parameter)?;
        let strip_arn_prefix = |account: &&str| arn.strip_prefix(&format!("arn:aws:iam::{account}:{kind}/"));
        let rest = [ACCOUNT_ID, "aws"]
            .iter()
            .find_map(strip_arn_prefix)
            .filter(|rest| rest.len() < MAX_IAM_PATH_LEN + MAX_IDENTITY_NAME_LEN);
        let name = rest.and_then(|rest| rest.rsplit('/').next());
        Ok((
            check_name_len(name.ok_or_else(|| {
                validation_error(format!("ARN {} is not a valid {kind} ARN.", truncate_for_message(arn)))
            })?)?,
            arn,
        ))
    }

    /// Returns the validated `Path` parameter for a new user, IAM group, role or policy.
    pub fn path_param(&self) -> Result<String, S3Error> {
        validate_entity_path(self.optional_param("Path").unwrap_or("/"))
    }

    fn path_prefix_param(&self) -> Result<&'a str, S3Error> {
        let prefix = self.optional_param("PathPrefix").unwrap_or("/");
        match prefix.starts_with('/') && prefix.len() <= MAX_IAM_PATH_LEN {
            true => Ok(prefix),
            false => Err(validation_error("PathPrefix must begin with / and have at most 512 characters.")),
        }
    }

    /// Returns whether an entity's path matches the requested `PathPrefix`.
    pub fn matches_path_prefix(&self, entity: IamEntityKind, name: &str) -> bool {
        self.optional_param("PathPrefix")
            .is_none_or(|prefix| self.entity_details(entity, name).path.starts_with(prefix))
    }

    /// Writes the requested page of a listing.
    pub fn write_page<T>(
        &self,
        document: &mut XmlDocument,
        list: &'static str,
        items: &[T],
        key: impl Fn(&T) -> &str,
        write_item: impl Fn(&mut XmlDocument, &T),
    ) -> Result<(), S3Error> {
        let page_items = self.select_page_and_write_marker(document, items, key)?;
        document.open(list);
        for item in page_items {
            write_item(document.open("member"), item);
            document.close();
        }
        document.close();
        Ok(())
    }

    /// Returns the items on the requested page, sorted case-insensitively by their unique keys. Writes `IsTruncated`
    /// and `Marker`.
    pub fn select_page_and_write_marker<'i, T>(
        &self,
        document: &mut XmlDocument,
        items: &'i [T],
        key: impl Fn(&T) -> &str,
    ) -> Result<Vec<&'i T>, S3Error> {
        let max_items = match self.optional_param("MaxItems").map(str::parse) {
            None => DEFAULT_PAGE_SIZE,
            Some(Ok(max_items @ 1..=MAX_PAGE_SIZE)) => max_items,
            Some(_) => return Err(validation_error(format!("MaxItems must be a number from 1 to {MAX_PAGE_SIZE}."))),
        };
        let order = |one: &str, other: &str| {
            let lower = |byte: u8| byte.to_ascii_lowercase();
            one.bytes().map(lower).cmp(other.bytes().map(lower)).then_with(|| one.cmp(other))
        };
        let marker = self.optional_param("Marker").unwrap_or_default();
        let mut page_items: Vec<&T> = items.iter().filter(|item| order(key(item), marker).is_gt()).collect();
        page_items.sort_by(|one, other| order(key(one), key(other)));
        let is_truncated = page_items.len() > max_items;
        page_items.truncate(max_items);
        let last = page_items.last().copied().filter(|_| is_truncated);
        document.display_element("IsTruncated", is_truncated).optional_element("Marker", last.map(key));
        Ok(page_items)
    }
}

/// Finds an item by name, ignoring case as IAM does. The admin APIs can create names that differ only in case; those
/// are found only by their exact spelling.
fn find_ignoring_case<'a, T: 'a>(
    items: impl Iterator<Item = &'a T>,
    key: impl Fn(&T) -> &str,
    name: &str,
) -> Option<&'a T> {
    let matches: Vec<_> = items.filter(|item| key(item).eq_ignore_ascii_case(name)).collect();
    matches.iter().copied().find(|item| matches.len() == 1 || key(item) == name)
}

/// Returns the name of the parameter and XML element that hold an entity's name.
pub(super) fn name_field_for(entity: IamEntityKind) -> &'static str {
    match entity {
        IamEntityKind::User => "UserName",
        IamEntityKind::Group => "GroupName",
        IamEntityKind::Role => "RoleName",
        IamEntityKind::Policy => "PolicyName",
        IamEntityKind::Provider => "Url",
    }
}

pub(super) fn no_such_entity(kind: &str, name: &str) -> S3Error {
    S3Error::with_message(Code::NoSuchEntity, format!("The {kind} with name {name} cannot be found."))
}

pub(super) fn no_such_policy(arn: &str) -> S3Error {
    S3Error::with_message(Code::NoSuchEntity, format!("Policy {arn} does not exist or is not attachable."))
}

/// Truncates client input for an error message, so that the response size does not depend on the request.
pub(super) fn truncate_for_message(text: &str) -> &str {
    text.char_indices().nth(128).map_or(text, |(end, _)| &text[..end])
}

/// Builds a user's identity from the user table, with all policies that apply to the user.
pub fn build_identity(table: &UserTable, user: &UserRecord) -> CallerIdentity {
    let rights = table.rights.iter().find(|(id, _)| *id == user.id).map(|(_, rights)| rights);
    let groups: Vec<_> = table.groups.iter().filter(|group| group.members.contains(&user.id)).cloned().collect();
    let group_policies = groups.iter().flat_map(|group| &group.policies);
    let names: Vec<_> = rights.iter().flat_map(|rights| &rights.policies).chain(group_policies).collect();
    let policies: Vec<_> = table.policies.iter().filter(|policy| names.contains(&&policy.name)).cloned().collect();
    let details = EntityDetails::find_or_default(&table.details, IamEntityKind::User, &user.name);
    CallerIdentity::from_user(user, details)
        .with_rights(PolicyLibrary::new(&policies, &groups).policies_for_user(user.id, rights))
}

/// Returns the caller's current identity for an access key, or `None` if the user or key is disabled, expired or
/// deleted.
pub fn identity_if_key_usable(table: &UserTable, caller: &CallerIdentity, access_key: &str) -> Option<CallerIdentity> {
    let user = table.users.iter().find(|user| user.id == caller.id)?;
    if table.rights.iter().any(|(id, rights)| *id == user.id && rights.disabled) {
        return None;
    }
    let identity = build_identity(table, user);
    if user.access_key == access_key {
        return Some(identity);
    }
    let key = table.keys.iter().find(|key| key.access_key == access_key && key.user == user.id)?;
    let is_usable = !key.disabled && key.expires_ms.is_none_or(|expires_ms| now_ms() < expires_ms);
    is_usable.then(|| identity.with_rights(identity.rights().restricted_by_key(key)))
}

fn check_name_len(name: &str) -> Result<&str, S3Error> {
    if name.len() <= MAX_IDENTITY_NAME_LEN {
        Ok(name)
    } else {
        Err(validation_error("A name can have at most 128 characters."))
    }
}

/// The target of an action, which determines the ARN that it is authorized against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ActionTarget {
    /// The action concerns only the caller, so the IAM dispatcher checks no policy for it.
    Caller,
    /// The action targets the user named by the request's `UserName` parameter, or the caller if that is absent.
    User,
    /// The action targets the user named by the request's `PolicySourceArn` parameter.
    PolicySource,
    /// The action targets the IAM group named by the request's `GroupName` parameter.
    Group,
    /// The action targets the role named by the request's `RoleName` parameter.
    Role,
    /// The action targets the policy named by the request's `PolicyArn` parameter.
    Policy,
    /// The action targets the identity provider named by the request's `OpenIDConnectProviderArn` parameter.
    Provider,
    /// The action creates an entity of this kind under the request's `Path` parameter.
    New(IamEntityKind),
    /// The action targets all entities of this kind under the request's `PathPrefix` parameter.
    All(IamEntityKind),
    /// The action targets no specific resource, so it is authorized against `*`.
    Account,
}

/// Returns the names of all providers.
pub(super) fn provider_names<'a>(input: &IamCallInput<'a>) -> BTreeSet<&'a str> {
    input
        .table
        .providers
        .iter()
        .map(|provider| provider.name.as_str())
        .chain(input.oidc.map(OidcSettings::issuer_without_scheme))
        .collect()
}

pub(super) fn provider_name_from_arn<'a>(input: &IamCallInput<'a>) -> Result<&'a str, S3Error> {
    let name =
        input.required_param("OpenIDConnectProviderArn")?.strip_prefix(&entity_arn(IamEntityKind::Provider, "/", ""));
    name.filter(|name| name.len() <= MAX_PROVIDER_TEXT_LEN)
        .ok_or_else(|| validation_error("OpenIDConnectProviderArn is not a valid provider ARN."))
}

/// Returns the provider name in `Url`. User info, queries, escapes and dot segments are rejected, so that policies see
/// the same host and path that are fetched.
pub(super) fn provider_name_from_url<'a>(input: &IamCallInput<'a>) -> Result<&'a str, S3Error> {
    let url = input.required_param("Url")?;
    let is_plain = |name: &&str| {
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/[]".contains(&byte))
            && !name.starts_with('/')
            && !name.split('/').any(|segment| matches!(segment, "." | ".."))
    };
    let is_url = url.len() <= MAX_PROVIDER_TEXT_LEN && reqwest::Url::parse(url).is_ok();
    let message = "Url must consist of https://, a host and an optional path, and have at most 255 characters.";
    url.strip_prefix("https://").filter(is_plain).filter(|_| is_url).ok_or_else(|| validation_error(message))
}
