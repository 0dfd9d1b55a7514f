//! The table of supported MinIO admin calls, with one row each.

use MinioHandler::Identities;
use cairn_gateway_protocol::error::S3Error;

use super::input::MinioCallInput;
use super::response::MinioCallPlan;
use super::{groups, keys, policies, users};

/// How the body of a call is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MinioPayload {
    Plain,
    /// Encrypted with the caller's secret key.
    Encrypted,
}

/// A call's handler.
#[derive(Clone, Copy)]
pub(super) enum MinioHandler {
    Identities(fn(&MinioCallInput<'_>) -> Result<MinioCallPlan, S3Error>),
    /// Reports the cluster status.
    ServerInfo,
    /// Reads or sets a bucket's quota, which is stored in the bucket's Raft group.
    BucketQuota,
}

pub(super) struct MinioRoute {
    pub method: &'static str,
    /// The call's URL path below `/minio/admin/v3/`.
    pub path: &'static str,
    /// The policy actions, without `admin:`. One must be allowed, and none denied.
    pub actions: &'static [&'static str],
    /// Whether callers may use the call on their own resources without a permission, unless a policy denies it.
    pub allows_self_service: bool,
    pub payload: MinioPayload,
    /// The supported parameters.
    pub parameters: &'static [&'static str],
    pub handle: MinioHandler,
}

impl std::fmt::Debug for MinioRoute {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.method, self.path)
    }
}

macro_rules! rows {
    ($($method:ident $path:literal $payload:ident $scope:ident [$($action:ident)*] ($($parameter:literal)*) $handle:expr;)*) => {
        /// All supported calls.
        pub(super) static ROUTES: &[MinioRoute] = &[$(MinioRoute {
            method: stringify!($method),
            path: $path,
            actions: &[$(stringify!($action)),*],
            allows_self_service: matches!(CallScope::$scope, CallScope::Own),
            payload: MinioPayload::$payload,
            parameters: &[$($parameter),*],
            handle: $handle,
        },)*];
    };
}

/// Whether a call is self-service (`Own`) or always needs a permission (`Others`).
enum CallScope {
    Own,
    Others,
}

rows! {
    GET "info" Plain Others [ServerInfo] ("metrics") MinioHandler::ServerInfo;

    GET "get-bucket-quota" Plain Others [GetBucketQuota] ("bucket") MinioHandler::BucketQuota;
    PUT "set-bucket-quota" Plain Others [SetBucketQuota] ("bucket") MinioHandler::BucketQuota;

    PUT "add-user" Encrypted Others [CreateUser] ("accessKey") Identities(users::plan_add_or_update_user);
    DELETE "remove-user" Plain Others [DeleteUser] ("accessKey") Identities(users::plan_remove_user);
    GET "list-users" Plain Others [ListUsers] () Identities(users::list_users);
    GET "user-info" Plain Own [GetUser] ("accessKey") Identities(users::get_user_info);
    PUT "set-user-status" Plain Others [EnableUser] ("accessKey" "status") Identities(users::plan_set_user_status);

    PUT "update-group-members" Plain Others [AddUserToGroup] () Identities(groups::plan_update_group_members);
    GET "group" Plain Others [GetGroup] ("group") Identities(groups::get_group);
    GET "groups" Plain Others [ListGroups] () Identities(groups::list_groups);
    PUT "set-group-status" Plain Others [EnableGroup] ("group" "status") Identities(groups::plan_set_group_status);

    PUT "add-canned-policy" Plain Others [CreatePolicy] ("name") Identities(policies::plan_put_canned_policy);
    DELETE "remove-canned-policy" Plain Others [DeletePolicy] ("name") Identities(policies::plan_remove_canned_policy);
    GET "list-canned-policies" Plain Others [ListUserPolicies] () Identities(policies::list_canned_policies);
    GET "info-canned-policy" Plain Others [GetPolicy] ("name" "v") Identities(policies::get_canned_policy);
    PUT "set-user-or-group-policy" Plain Others [AttachUserOrGroupPolicy] ("policyName" "userOrGroup" "isGroup")
        Identities(policies::plan_replace_attached_policies);
    POST "idp/builtin/policy/attach" Encrypted Others [UpdatePolicyAssociation AttachUserOrGroupPolicy] ()
        Identities(|input| policies::plan_attach_or_detach_policies(input, true));
    POST "idp/builtin/policy/detach" Encrypted Others [UpdatePolicyAssociation AttachUserOrGroupPolicy] ()
        Identities(|input| policies::plan_attach_or_detach_policies(input, false));
    GET "idp/builtin/policy-entities" Plain Others [ListUserPolicies] ("user" "group" "policy")
        Identities(policies::list_policy_entities);

    PUT "add-service-account" Encrypted Own [CreateServiceAccount] () Identities(keys::plan_add_service_account);
    POST "update-service-account" Encrypted Own [UpdateServiceAccount] ("accessKey") Identities(keys::plan_update_service_account);
    GET "list-service-accounts" Plain Own [ListServiceAccounts] ("user") Identities(keys::list_service_accounts);
    GET "list-access-keys-bulk" Plain Own [ListServiceAccounts] ("users" "all" "listType") Identities(keys::list_access_keys_bulk);
    GET "info-service-account" Plain Own [ListServiceAccounts] ("accessKey") Identities(keys::get_service_account);
    GET "info-access-key" Plain Own [ListServiceAccounts] ("accessKey") Identities(keys::get_service_account);
    DELETE "delete-service-account" Plain Own [RemoveServiceAccount] ("accessKey") Identities(keys::plan_delete_service_account);
}
