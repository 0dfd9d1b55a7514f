//! The table of supported IAM and STS actions, with one row each.

use IamHandler::{BuildCommand, CreateEntity, IssueCredentials, WriteResult};
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::record::IamEntityKind;

use super::api::{IAM, QueryApi, STS};
use super::change::IamChange;
use super::input::{ActionTarget, IamCallInput};
use super::{account, details, entity_policies, groups, keys, policies, providers, roles, simulate, users, versions};
use crate::sts::StsAction;

/// An action's handler.
#[derive(Clone, Copy)]
pub(super) enum IamHandler {
    /// Writes the response's result element, and returns a command if the action also changes something.
    WriteResult(fn(&IamCallInput<'_>, &mut XmlDocument) -> Result<Option<RootCommand>, S3Error>),
    /// Creates an entity, and writes the response's result element once the entity exists.
    CreateEntity(fn(&IamCallInput<'_>) -> Result<IamChange, S3Error>),
    /// Returns the command to apply. The response has no result element.
    BuildCommand(fn(&IamCallInput<'_>) -> Result<RootCommand, S3Error>),
    /// Issues temporary credentials.
    IssueCredentials(StsAction),
}

pub(super) struct IamAction {
    pub api: &'static QueryApi,
    pub name: &'static str,
    /// The name of the response's root element.
    pub response: &'static str,
    /// The name of the response's result element.
    pub result: &'static str,
    pub target: ActionTarget,
    /// The supported parameters. For a list, this is the part before the first dot.
    pub parameters: &'static [&'static str],
    pub handle: IamHandler,
}

impl std::fmt::Debug for IamAction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

macro_rules! rows {
    ($($api:ident $name:ident $target:ident $([$entity:ident])? ($($parameters:literal)*) $handle:expr;)*) => {
        /// All supported actions.
        pub(super) static ACTIONS: &[IamAction] = &[$(IamAction {
            api: &$api,
            name: stringify!($name),
            response: concat!(stringify!($name), "Response"),
            result: concat!(stringify!($name), "Result"),
            target: ActionTarget::$target $((IamEntityKind::$entity))?,
            parameters: &[$($parameters),*],
            handle: $handle,
        },)*];
    };
}

rows! {
    STS GetCallerIdentity Caller () WriteResult(users::get_caller_identity);
    STS GetSessionToken Caller ("DurationSeconds") IssueCredentials(StsAction::GetSessionToken);
    STS GetFederationToken Caller ("Name" "Policy" "PolicyArns" "DurationSeconds" "Tags") IssueCredentials(StsAction::GetFederationToken);
    STS AssumeRole Caller
        ("RoleArn" "RoleSessionName" "Policy" "PolicyArns" "DurationSeconds" "ExternalId" "Tags" "TransitiveTagKeys")
        IssueCredentials(StsAction::AssumeRole);
    STS AssumeRoleWithWebIdentity Caller
        ("WebIdentityToken" "RoleArn" "RoleSessionName" "Policy" "PolicyArns" "DurationSeconds")
        IssueCredentials(StsAction::AssumeRoleWithWebIdentity);
    STS AssumeRoleWithLDAPIdentity Caller
        ("LDAPUsername" "LDAPPassword" "Policy" "DurationSeconds") IssueCredentials(StsAction::AssumeRoleWithLdapIdentity);

    IAM CreateUser New[User] ("UserName" "Path" "Tags" "OwnBuckets") CreateEntity(users::plan_create_user);
    IAM UpdateUser User ("UserName" "NewUserName" "NewPath") BuildCommand(details::rename_entity_command);
    IAM GetUser User ("UserName") WriteResult(users::get_user);
    IAM ListUsers All[User] ("PathPrefix" "Marker" "MaxItems") WriteResult(users::list_users);
    IAM DeleteUser User ("UserName") BuildCommand(users::delete_user_command);

    IAM CreateAccessKey User ("UserName" "Description" "Expiration" "PolicyDocument") CreateEntity(keys::plan_create_access_key);
    IAM ListAccessKeys User ("UserName" "Marker" "MaxItems" "Details") WriteResult(keys::list_access_keys);
    IAM UpdateAccessKey User ("UserName" "AccessKeyId" "Status") BuildCommand(keys::set_key_status_command);
    IAM DeleteAccessKey User ("UserName" "AccessKeyId") BuildCommand(keys::delete_access_key_command);

    IAM PutUserPolicy User ("UserName" "PolicyName" "PolicyDocument") BuildCommand(entity_policies::put_inline_policy_command);
    IAM GetUserPolicy User ("UserName" "PolicyName") WriteResult(entity_policies::get_inline_policy);
    IAM ListUserPolicies User ("UserName" "Marker" "MaxItems") WriteResult(entity_policies::list_inline_policies);
    IAM DeleteUserPolicy User ("UserName" "PolicyName") BuildCommand(entity_policies::delete_inline_policy_command);
    IAM AttachUserPolicy User ("UserName" "PolicyArn") BuildCommand(entity_policies::attach_policy_command);
    IAM DetachUserPolicy User ("UserName" "PolicyArn") BuildCommand(entity_policies::detach_policy_command);
    IAM ListAttachedUserPolicies User ("UserName" "PathPrefix" "Marker" "MaxItems") WriteResult(entity_policies::list_attached_policies);

    IAM CreateGroup New[Group] ("GroupName" "Path") CreateEntity(groups::create_group);
    IAM UpdateGroup Group ("GroupName" "NewGroupName" "NewPath") BuildCommand(details::rename_entity_command);
    IAM GetGroup Group ("GroupName" "Marker" "MaxItems") WriteResult(groups::get_group);
    IAM ListGroups All[Group] ("PathPrefix" "Marker" "MaxItems") WriteResult(groups::list_groups);
    IAM DeleteGroup Group ("GroupName") BuildCommand(groups::delete_group_command);
    IAM AddUserToGroup Group ("GroupName" "UserName") BuildCommand(groups::add_user_to_group_command);
    IAM RemoveUserFromGroup Group ("GroupName" "UserName") BuildCommand(groups::remove_user_from_group_command);
    IAM ListGroupsForUser User ("UserName" "Marker" "MaxItems") WriteResult(groups::list_groups_for_user);

    IAM PutGroupPolicy Group ("GroupName" "PolicyName" "PolicyDocument") BuildCommand(entity_policies::put_inline_policy_command);
    IAM GetGroupPolicy Group ("GroupName" "PolicyName") WriteResult(entity_policies::get_inline_policy);
    IAM ListGroupPolicies Group ("GroupName" "Marker" "MaxItems") WriteResult(entity_policies::list_inline_policies);
    IAM DeleteGroupPolicy Group ("GroupName" "PolicyName") BuildCommand(entity_policies::delete_inline_policy_command);
    IAM AttachGroupPolicy Group ("GroupName" "PolicyArn") BuildCommand(entity_policies::attach_policy_command);
    IAM DetachGroupPolicy Group ("GroupName" "PolicyArn") BuildCommand(entity_policies::detach_policy_command);
    IAM ListAttachedGroupPolicies Group ("GroupName" "PathPrefix" "Marker" "MaxItems") WriteResult(entity_policies::list_attached_policies);

    IAM CreateRole New[Role] ("RoleName" "AssumeRolePolicyDocument" "Description" "MaxSessionDuration" "Path" "Tags")
        CreateEntity(roles::plan_create_role);
    IAM GetRole Role ("RoleName") WriteResult(roles::get_role);
    IAM ListRoles All[Role] ("PathPrefix" "Marker" "MaxItems") WriteResult(roles::list_roles);
    IAM UpdateRole Role ("RoleName" "Description" "MaxSessionDuration") WriteResult(roles::update_role_command);
    IAM UpdateRoleDescription Role ("RoleName" "Description") WriteResult(roles::plan_update_role_description);
    IAM UpdateAssumeRolePolicy Role ("RoleName" "PolicyDocument") BuildCommand(roles::update_trust_policy_command);
    IAM DeleteRole Role ("RoleName") BuildCommand(roles::delete_role_command);

    IAM PutRolePolicy Role ("RoleName" "PolicyName" "PolicyDocument") BuildCommand(entity_policies::put_inline_policy_command);
    IAM GetRolePolicy Role ("RoleName" "PolicyName") WriteResult(entity_policies::get_inline_policy);
    IAM ListRolePolicies Role ("RoleName" "Marker" "MaxItems") WriteResult(entity_policies::list_inline_policies);
    IAM DeleteRolePolicy Role ("RoleName" "PolicyName") BuildCommand(entity_policies::delete_inline_policy_command);
    IAM AttachRolePolicy Role ("RoleName" "PolicyArn") BuildCommand(entity_policies::attach_policy_command);
    IAM DetachRolePolicy Role ("RoleName" "PolicyArn") BuildCommand(entity_policies::detach_policy_command);
    IAM ListAttachedRolePolicies Role ("RoleName" "PathPrefix" "Marker" "MaxItems") WriteResult(entity_policies::list_attached_policies);

    IAM CreatePolicy New[Policy] ("PolicyName" "PolicyDocument" "Path" "Description" "Tags") CreateEntity(policies::plan_create_policy);
    IAM GetPolicy Policy ("PolicyArn") WriteResult(policies::get_policy);
    IAM ListPolicies All[Policy] ("Scope" "OnlyAttached" "PathPrefix" "PolicyUsageFilter" "Marker" "MaxItems")
        WriteResult(policies::list_policies);
    IAM ListEntitiesForPolicy Policy ("PolicyArn" "EntityFilter" "PathPrefix" "PolicyUsageFilter" "Marker" "MaxItems")
        WriteResult(policies::list_entities_for_policy);
    IAM DeletePolicy Policy ("PolicyArn") BuildCommand(policies::delete_policy_command);
    IAM CreatePolicyVersion Policy ("PolicyArn" "PolicyDocument" "SetAsDefault") CreateEntity(versions::plan_create_policy_version);
    IAM GetPolicyVersion Policy ("PolicyArn" "VersionId") WriteResult(versions::get_policy_version);
    IAM ListPolicyVersions Policy ("PolicyArn" "Marker" "MaxItems") WriteResult(versions::list_policy_versions);
    IAM SetDefaultPolicyVersion Policy ("PolicyArn" "VersionId") BuildCommand(versions::set_default_version_command);
    IAM DeletePolicyVersion Policy ("PolicyArn" "VersionId") BuildCommand(versions::delete_policy_version_command);
    IAM SimulatePrincipalPolicy PolicySource ("PolicySourceArn" "ActionNames" "ResourceArns" "ContextEntries") WriteResult(simulate::simulate_principal_policy);

    IAM TagUser User ("UserName" "Tags") BuildCommand(details::update_tags_command);
    IAM UntagUser User ("UserName" "TagKeys") BuildCommand(details::update_tags_command);
    IAM ListUserTags User ("UserName" "Marker" "MaxItems") WriteResult(details::write_tag_page);
    IAM TagRole Role ("RoleName" "Tags") BuildCommand(details::update_tags_command);
    IAM UntagRole Role ("RoleName" "TagKeys") BuildCommand(details::update_tags_command);
    IAM ListRoleTags Role ("RoleName" "Marker" "MaxItems") WriteResult(details::write_tag_page);
    IAM TagPolicy Policy ("PolicyArn" "Tags") BuildCommand(details::update_tags_command);
    IAM UntagPolicy Policy ("PolicyArn" "TagKeys") BuildCommand(details::update_tags_command);
    IAM ListPolicyTags Policy ("PolicyArn" "Marker" "MaxItems") WriteResult(details::write_tag_page);

    IAM GetAccountSummary Account () WriteResult(account::get_account_summary);

    IAM CreateOpenIDConnectProvider New[Provider] ("Url" "ClientIDList" "ThumbprintList" "Tags") CreateEntity(providers::plan_create_provider);
    IAM GetOpenIDConnectProvider Provider ("OpenIDConnectProviderArn") WriteResult(providers::get_provider);
    IAM ListOpenIDConnectProviders Account () WriteResult(providers::list_providers);
    IAM DeleteOpenIDConnectProvider Provider ("OpenIDConnectProviderArn") BuildCommand(providers::delete_provider_command);
    IAM AddClientIDToOpenIDConnectProvider Provider ("OpenIDConnectProviderArn" "ClientID")
        BuildCommand(providers::add_client_id_command);
    IAM RemoveClientIDFromOpenIDConnectProvider Provider ("OpenIDConnectProviderArn" "ClientID")
        BuildCommand(providers::remove_client_id_command);
    IAM UpdateOpenIDConnectProviderThumbprint Provider ("OpenIDConnectProviderArn" "ThumbprintList")
        BuildCommand(providers::set_thumbprints_command);
    IAM TagOpenIDConnectProvider Provider ("OpenIDConnectProviderArn" "Tags") BuildCommand(details::update_tags_command);
    IAM UntagOpenIDConnectProvider Provider ("OpenIDConnectProviderArn" "TagKeys") BuildCommand(details::update_tags_command);
    IAM ListOpenIDConnectProviderTags Provider ("OpenIDConnectProviderArn" "Marker" "MaxItems")
        WriteResult(details::write_tag_page);

    // Always empty. Clients call this before they delete a role.
    IAM ListInstanceProfilesForRole Role ("RoleName" "Marker" "MaxItems")
        WriteResult(|input, out| roles::require_role_and_write_empty_list(input, out, "InstanceProfiles"));

    // Always empty. Clients call these before they delete a user.
    IAM ListMFADevices User ("UserName" "Marker" "MaxItems") WriteResult(|input, out| users::require_user_and_write_empty_list(input, out, "MFADevices"));
    IAM ListSSHPublicKeys User ("UserName" "Marker" "MaxItems")
        WriteResult(|input, out| users::require_user_and_write_empty_list(input, out, "SSHPublicKeys"));
    IAM ListSigningCertificates User ("UserName" "Marker" "MaxItems")
        WriteResult(|input, out| users::require_user_and_write_empty_list(input, out, "Certificates"));
    IAM ListServiceSpecificCredentials User ("UserName" "ServiceName" "Marker" "MaxItems")
        WriteResult(|input, out| users::require_user_and_write_empty_list(input, out, "ServiceSpecificCredentials"));
    IAM ListVirtualMFADevices Account ("AssignmentStatus" "Marker" "MaxItems") WriteResult(account::list_virtual_mfa_devices);
    IAM GetLoginProfile User ("UserName") BuildCommand(users::reject_login_profile);
    IAM DeleteLoginProfile User ("UserName") BuildCommand(users::reject_login_profile);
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
