//! The table of supported MinIO admin calls, with one row each.

use Handle::Users;
use cairn_gateway_protocol::error::S3Error;

use super::input::CallInput;
use super::response::Plan;
use super::{groups, keys, policies, users};

/// How the body of a call is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    Plain,
    /// Encrypted with the caller's secret key.
    Sealed,
}

/// A call's handler.
#[derive(Clone, Copy)]
pub(super) enum Handle {
    Users(fn(&CallInput<'_>) -> Result<Plan, S3Error>),
    /// Reports the cluster status.
    Info,
    /// Reads or sets a bucket's quota, which is stored in the bucket's Raft group.
    Quota,
}

pub(super) struct AdminRoute {
    pub method: &'static str,
    /// The call's URL path below `/minio/admin/v3/`.
    pub path: &'static str,
    /// The policy actions, without `admin:`. One must be allowed, and none denied.
    pub actions: &'static [&'static str],
    /// Whether callers may use the call on their own resources without a permission, unless a policy denies it.
    pub own: bool,
    pub payload: Payload,
    /// The supported parameters.
    pub takes: &'static [&'static str],
    pub handle: Handle,
}

impl std::fmt::Debug for AdminRoute {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.method, self.path)
    }
}

macro_rules! rows {
    ($($method:ident $path:literal $payload:ident $whose:ident [$($action:ident)*] ($($takes:literal)*) $handle:expr;)*) => {
        /// All supported calls.
        pub(super) static ROUTES: &[AdminRoute] = &[$(AdminRoute {
            method: stringify!($method),
            path: $path,
            actions: &[$(stringify!($action)),*],
            own: matches!(CallScope::$whose, CallScope::Own),
            payload: Payload::$payload,
            takes: &[$($takes),*],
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
    GET "info" Plain Others [ServerInfo] ("metrics") Handle::Info;

    GET "get-bucket-quota" Plain Others [GetBucketQuota] ("bucket") Handle::Quota;
    PUT "set-bucket-quota" Plain Others [SetBucketQuota] ("bucket") Handle::Quota;

    PUT "add-user" Sealed Others [CreateUser] ("accessKey") Users(users::add);
    DELETE "remove-user" Plain Others [DeleteUser] ("accessKey") Users(users::remove);
    GET "list-users" Plain Others [ListUsers] () Users(users::list);
    GET "user-info" Plain Own [GetUser] ("accessKey") Users(users::info);
    PUT "set-user-status" Plain Others [EnableUser] ("accessKey" "status") Users(users::set_status);

    PUT "update-group-members" Plain Others [AddUserToGroup] () Users(groups::update);
    GET "group" Plain Others [GetGroup] ("group") Users(groups::info);
    GET "groups" Plain Others [ListGroups] () Users(groups::list);
    PUT "set-group-status" Plain Others [EnableGroup] ("group" "status") Users(groups::set_status);

    PUT "add-canned-policy" Plain Others [CreatePolicy] ("name") Users(policies::add);
    DELETE "remove-canned-policy" Plain Others [DeletePolicy] ("name") Users(policies::remove);
    GET "list-canned-policies" Plain Others [ListUserPolicies] () Users(policies::list);
    GET "info-canned-policy" Plain Others [GetPolicy] ("name" "v") Users(policies::info);
    PUT "set-user-or-group-policy" Plain Others [AttachUserOrGroupPolicy] ("policyName" "userOrGroup" "isGroup")
        Users(policies::set);
    POST "idp/builtin/policy/attach" Sealed Others [UpdatePolicyAssociation AttachUserOrGroupPolicy] ()
        Users(|ask| policies::associate(ask, true));
    POST "idp/builtin/policy/detach" Sealed Others [UpdatePolicyAssociation AttachUserOrGroupPolicy] ()
        Users(|ask| policies::associate(ask, false));
    GET "idp/builtin/policy-entities" Plain Others [ListUserPolicies] ("user" "group" "policy")
        Users(policies::entities);

    PUT "add-service-account" Sealed Own [CreateServiceAccount] () Users(keys::add);
    POST "update-service-account" Sealed Own [UpdateServiceAccount] ("accessKey") Users(keys::update);
    GET "list-service-accounts" Plain Own [ListServiceAccounts] ("user") Users(keys::list);
    GET "list-access-keys-bulk" Plain Own [ListServiceAccounts] ("users" "all" "listType") Users(keys::list_all);
    GET "info-service-account" Plain Own [ListServiceAccounts] ("accessKey") Users(keys::info);
    GET "info-access-key" Plain Own [ListServiceAccounts] ("accessKey") Users(keys::info);
    DELETE "delete-service-account" Plain Own [RemoveServiceAccount] ("accessKey") Users(keys::remove);
}
