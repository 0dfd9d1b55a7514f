//! The table of supported IAM and STS actions, with one row each.

use Handle::{Does, Grants, Makes, Shows};
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::Entity;

use super::api::{Api, IAM, STS};
use super::change::Change;
use super::input::{ActionTarget, CallInput};
use super::{account, details, entity_policies, groups, keys, policies, providers, roles, simulate, users, versions};
use crate::sts::Grant;

/// An action's handler.
#[derive(Clone, Copy)]
pub(super) enum Handle {
    /// Writes the response's result element, and returns a command if the action also changes something.
    Shows(fn(&CallInput<'_>, &mut Document) -> Result<Option<RootCommand>, S3Error>),
    /// Creates an entity, and writes the response's result element once the entity exists.
    Makes(fn(&CallInput<'_>) -> Result<Change, S3Error>),
    /// Returns the command to apply. The response has no result element.
    Does(fn(&CallInput<'_>) -> Result<RootCommand, S3Error>),
    /// Issues temporary credentials.
    Grants(Grant),
}

pub(super) struct Action {
    pub api: &'static Api,
    pub name: &'static str,
    /// The name of the response's root element.
    pub response: &'static str,
    /// The name of the response's result element.
    pub result: &'static str,
    pub target: ActionTarget,
    /// The supported parameters. For a list, this is the part before the first dot.
    pub parameters: &'static [&'static str],
    pub handle: Handle,
}

impl std::fmt::Debug for Action {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

macro_rules! rows {
    ($($api:ident $name:ident $target:ident $([$entity:ident])? ($($parameters:literal)*) $handle:expr;)*) => {
        /// All supported actions.
        pub(super) static ACTIONS: &[Action] = &[$(Action {
            api: &$api,
            name: stringify!($name),
            response: concat!(stringify!($name), "Response"),
            result: concat!(stringify!($name), "Result"),
            target: ActionTarget::$target $((Entity::$entity))?,
            parameters: &[$($parameters),*],
            handle: $handle,
        },)*];
    };
}

rows! {
    STS GetCallerIdentity Caller () Shows(users::caller);
    STS GetSessionToken Caller ("DurationSeconds") Grants(Grant::User);
    STS GetFederationToken Caller ("Name" "Policy" "PolicyArns" "DurationSeconds" "Tags") Grants(Grant::Federation);
    STS AssumeRole Caller
        ("RoleArn" "RoleSessionName" "Policy" "PolicyArns" "DurationSeconds" "ExternalId" "Tags" "TransitiveTagKeys")
        Grants(Grant::Role);
    STS AssumeRoleWithWebIdentity Caller
        ("WebIdentityToken" "RoleArn" "RoleSessionName" "Policy" "PolicyArns" "DurationSeconds")
        Grants(Grant::WebIdentity);
    STS AssumeRoleWithLDAPIdentity Caller
        ("LDAPUsername" "LDAPPassword" "Policy" "DurationSeconds") Grants(Grant::Ldap);

    IAM CreateUser New[User] ("UserName" "Path" "Tags" "OwnBuckets") Makes(users::create);
    IAM UpdateUser User ("UserName" "NewUserName" "NewPath") Does(details::rename);
    IAM GetUser User ("UserName") Shows(users::get);
    IAM ListUsers All[User] ("PathPrefix" "Marker" "MaxItems") Shows(users::list);
    IAM DeleteUser User ("UserName") Does(users::delete);

    IAM CreateAccessKey User ("UserName" "Description" "Expiration" "PolicyDocument") Makes(keys::create);
    IAM ListAccessKeys User ("UserName" "Marker" "MaxItems" "Details") Shows(keys::list);
    IAM UpdateAccessKey User ("UserName" "AccessKeyId" "Status") Does(keys::update);
    IAM DeleteAccessKey User ("UserName" "AccessKeyId") Does(keys::delete);

    IAM PutUserPolicy User ("UserName" "PolicyName" "PolicyDocument") Does(entity_policies::put);
    IAM GetUserPolicy User ("UserName" "PolicyName") Shows(entity_policies::get);
    IAM ListUserPolicies User ("UserName" "Marker" "MaxItems") Shows(entity_policies::list);
    IAM DeleteUserPolicy User ("UserName" "PolicyName") Does(entity_policies::delete);
    IAM AttachUserPolicy User ("UserName" "PolicyArn") Does(entity_policies::attach);
    IAM DetachUserPolicy User ("UserName" "PolicyArn") Does(entity_policies::detach);
    IAM ListAttachedUserPolicies User ("UserName" "PathPrefix" "Marker" "MaxItems") Shows(entity_policies::list_attached);

    IAM CreateGroup New[Group] ("GroupName" "Path") Makes(groups::create);
    IAM UpdateGroup Group ("GroupName" "NewGroupName" "NewPath") Does(details::rename);
    IAM GetGroup Group ("GroupName" "Marker" "MaxItems") Shows(groups::get);
    IAM ListGroups All[Group] ("PathPrefix" "Marker" "MaxItems") Shows(groups::list);
    IAM DeleteGroup Group ("GroupName") Does(groups::delete);
    IAM AddUserToGroup Group ("GroupName" "UserName") Does(groups::add);
    IAM RemoveUserFromGroup Group ("GroupName" "UserName") Does(groups::remove);
    IAM ListGroupsForUser User ("UserName" "Marker" "MaxItems") Shows(groups::list_for_user);

    IAM PutGroupPolicy Group ("GroupName" "PolicyName" "PolicyDocument") Does(entity_policies::put);
    IAM GetGroupPolicy Group ("GroupName" "PolicyName") Shows(entity_policies::get);
    IAM ListGroupPolicies Group ("GroupName" "Marker" "MaxItems") Shows(entity_policies::list);
    IAM DeleteGroupPolicy Group ("GroupName" "PolicyName") Does(entity_policies::delete);
    IAM AttachGroupPolicy Group ("GroupName" "PolicyArn") Does(entity_policies::attach);
    IAM DetachGroupPolicy Group ("GroupName" "PolicyArn") Does(entity_policies::detach);
    IAM ListAttachedGroupPolicies Group ("GroupName" "PathPrefix" "Marker" "MaxItems") Shows(entity_policies::list_attached);

    IAM CreateRole New[Role] ("RoleName" "AssumeRolePolicyDocument" "Description" "MaxSessionDuration" "Path" "Tags")
        Makes(roles::create);
    IAM GetRole Role ("RoleName") Shows(roles::get);
    IAM ListRoles All[Role] ("PathPrefix" "Marker" "MaxItems") Shows(roles::list);
    IAM UpdateRole Role ("RoleName" "Description" "MaxSessionDuration") Shows(roles::update);
    IAM UpdateRoleDescription Role ("RoleName" "Description") Shows(roles::describe);
    IAM UpdateAssumeRolePolicy Role ("RoleName" "PolicyDocument") Does(roles::update_trust);
    IAM DeleteRole Role ("RoleName") Does(roles::delete);

    IAM PutRolePolicy Role ("RoleName" "PolicyName" "PolicyDocument") Does(entity_policies::put);
    IAM GetRolePolicy Role ("RoleName" "PolicyName") Shows(entity_policies::get);
    IAM ListRolePolicies Role ("RoleName" "Marker" "MaxItems") Shows(entity_policies::list);
    IAM DeleteRolePolicy Role ("RoleName" "PolicyName") Does(entity_policies::delete);
    IAM AttachRolePolicy Role ("RoleName" "PolicyArn") Does(entity_policies::attach);
    IAM DetachRolePolicy Role ("RoleName" "PolicyArn") Does(entity_policies::detach);
    IAM ListAttachedRolePolicies Role ("RoleName" "PathPrefix" "Marker" "MaxItems") Shows(entity_policies::list_attached);

    IAM CreatePolicy New[Policy] ("PolicyName" "PolicyDocument" "Path" "Description" "Tags") Makes(policies::create);
    IAM GetPolicy Policy ("PolicyArn") Shows(policies::get);
    IAM ListPolicies All[Policy] ("Scope" "OnlyAttached" "PathPrefix" "PolicyUsageFilter" "Marker" "MaxItems")
        Shows(policies::list);
    IAM ListEntitiesForPolicy Policy ("PolicyArn" "EntityFilter" "PathPrefix" "PolicyUsageFilter" "Marker" "MaxItems")
        Shows(policies::list_entities);
    IAM DeletePolicy Policy ("PolicyArn") Does(policies::delete);
    IAM CreatePolicyVersion Policy ("PolicyArn" "PolicyDocument" "SetAsDefault") Makes(versions::create);
    IAM GetPolicyVersion Policy ("PolicyArn" "VersionId") Shows(versions::get);
    IAM ListPolicyVersions Policy ("PolicyArn" "Marker" "MaxItems") Shows(versions::list);
    IAM SetDefaultPolicyVersion Policy ("PolicyArn" "VersionId") Does(versions::set_default);
    IAM DeletePolicyVersion Policy ("PolicyArn" "VersionId") Does(versions::delete);
    IAM SimulatePrincipalPolicy Source ("PolicySourceArn" "ActionNames" "ResourceArns" "ContextEntries") Shows(simulate::simulate);

    IAM TagUser User ("UserName" "Tags") Does(details::tag);
    IAM UntagUser User ("UserName" "TagKeys") Does(details::tag);
    IAM ListUserTags User ("UserName" "Marker" "MaxItems") Shows(details::list_tags);
    IAM TagRole Role ("RoleName" "Tags") Does(details::tag);
    IAM UntagRole Role ("RoleName" "TagKeys") Does(details::tag);
    IAM ListRoleTags Role ("RoleName" "Marker" "MaxItems") Shows(details::list_tags);
    IAM TagPolicy Policy ("PolicyArn" "Tags") Does(details::tag);
    IAM UntagPolicy Policy ("PolicyArn" "TagKeys") Does(details::tag);
    IAM ListPolicyTags Policy ("PolicyArn" "Marker" "MaxItems") Shows(details::list_tags);

    IAM GetAccountSummary Account () Shows(account::summary);

    IAM CreateOpenIDConnectProvider New[Provider] ("Url" "ClientIDList" "ThumbprintList" "Tags") Makes(providers::create);
    IAM GetOpenIDConnectProvider Provider ("OpenIDConnectProviderArn") Shows(providers::get);
    IAM ListOpenIDConnectProviders Account () Shows(providers::list);
    IAM DeleteOpenIDConnectProvider Provider ("OpenIDConnectProviderArn") Does(providers::delete);
    IAM AddClientIDToOpenIDConnectProvider Provider ("OpenIDConnectProviderArn" "ClientID")
        Does(providers::add_client_id);
    IAM RemoveClientIDFromOpenIDConnectProvider Provider ("OpenIDConnectProviderArn" "ClientID")
        Does(providers::remove_client_id);
    IAM UpdateOpenIDConnectProviderThumbprint Provider ("OpenIDConnectProviderArn" "ThumbprintList")
        Does(providers::set_thumbprints);
    IAM TagOpenIDConnectProvider Provider ("OpenIDConnectProviderArn" "Tags") Does(details::tag);
    IAM UntagOpenIDConnectProvider Provider ("OpenIDConnectProviderArn" "TagKeys") Does(details::tag);
    IAM ListOpenIDConnectProviderTags Provider ("OpenIDConnectProviderArn" "Marker" "MaxItems")
        Shows(details::list_tags);

    // Always empty. Clients call this before they delete a role.
    IAM ListInstanceProfilesForRole Role ("RoleName" "Marker" "MaxItems")
        Shows(|input, out| roles::none(input, out, "InstanceProfiles"));

    // Always empty. Clients call these before they delete a user.
    IAM ListMFADevices User ("UserName" "Marker" "MaxItems") Shows(|input, out| users::none(input, out, "MFADevices"));
    IAM ListSSHPublicKeys User ("UserName" "Marker" "MaxItems")
        Shows(|input, out| users::none(input, out, "SSHPublicKeys"));
    IAM ListSigningCertificates User ("UserName" "Marker" "MaxItems")
        Shows(|input, out| users::none(input, out, "Certificates"));
    IAM ListServiceSpecificCredentials User ("UserName" "ServiceName" "Marker" "MaxItems")
        Shows(|input, out| users::none(input, out, "ServiceSpecificCredentials"));
    IAM ListVirtualMFADevices Account ("AssignmentStatus" "Marker" "MaxItems") Shows(account::no_devices);
    IAM GetLoginProfile User ("UserName") Does(users::no_password);
    IAM DeleteLoginProfile User ("UserName") Does(users::no_password);
}

/// The IAM and STS actions that Cairn does not implement, to distinguish unimplemented actions from unknown ones.
pub(super) const UNIMPLEMENTED: &[&str] = &[
    "AddRoleToInstanceProfile",
    "AssumeRoleWithSAML",
    "ChangePassword",
    "CreateAccountAlias",
    "CreateInstanceProfile",
    "CreateLoginProfile",
    "CreateSAMLProvider",
    "CreateServiceLinkedRole",
    "CreateServiceSpecificCredential",
    "CreateVirtualMFADevice",
    "DeactivateMFADevice",
    "DecodeAuthorizationMessage",
    "DeleteAccountAlias",
    "DeleteAccountPasswordPolicy",
    "DeleteInstanceProfile",
    "DeleteRolePermissionsBoundary",
    "DeleteSAMLProvider",
    "DeleteSSHPublicKey",
    "DeleteServerCertificate",
    "DeleteServiceLinkedRole",
    "DeleteServiceSpecificCredential",
    "DeleteSigningCertificate",
    "DeleteUserPermissionsBoundary",
    "DeleteVirtualMFADevice",
    "EnableMFADevice",
    "GenerateCredentialReport",
    "GenerateServiceLastAccessedDetails",
    "GetAccessKeyInfo",
    "GetAccessKeyLastUsed",
    "GetAccountAuthorizationDetails",
    "GetAccountPasswordPolicy",
    "GetContextKeysForCustomPolicy",
    "GetContextKeysForPrincipalPolicy",
    "GetCredentialReport",
    "GetInstanceProfile",
    "GetMFADevice",
    "GetSAMLProvider",
    "GetSSHPublicKey",
    "GetServerCertificate",
    "GetServiceLastAccessedDetails",
    "GetServiceLinkedRoleDeletionStatus",
    "ListAccountAliases",
    "ListInstanceProfiles",
    "ListPoliciesGrantingServiceAccess",
    "ListSAMLProviders",
    "ListServerCertificates",
    "PutRolePermissionsBoundary",
    "PutUserPermissionsBoundary",
    "RemoveRoleFromInstanceProfile",
    "ResetServiceSpecificCredential",
    "ResyncMFADevice",
    "SetSecurityTokenServicePreferences",
    "SimulateCustomPolicy",
    "UpdateAccountPasswordPolicy",
    "UpdateLoginProfile",
    "UpdateSAMLProvider",
    "UpdateSSHPublicKey",
    "UpdateServerCertificate",
    "UpdateServiceSpecificCredential",
    "UpdateSigningCertificate",
    "UploadSSHPublicKey",
    "UploadServerCertificate",
    "UploadSigningCertificate",
];
