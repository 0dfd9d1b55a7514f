//! Users, access keys, groups, policies and grants. A change takes effect at every gateway within a second.

use std::collections::BTreeMap;

keywords! {
    /// `write` also allows reading and deleting.
    #[cfg_attr(test, schemars(rename = "Right"))]
    GrantRight { Read = "read", Write = "write" }
}

/// A secret key, which debug output omits.
#[derive(Clone, PartialEq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[cfg_attr(test, schemars(rename = "Secret"))]
pub struct SecretKeyText(pub String);

impl std::fmt::Debug for SecretKeyText {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Secret")
    }
}

bodies! {
    #[serde(deny_unknown_fields)]
    #[derive(Default)]
    pub struct NewUser {
        pub name: String,
        pub display_name: Option<String>,
        /// Whether the user needs a policy to create buckets, and to use those that it owns.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub needs_policy: bool,
    }

    /// The secret is shown only here.
    pub struct CreatedUser {
        pub user_id: String,
        pub name: String,
        pub display_name: String,
        #[serde(flatten)]
        pub keys: KeyPair,
        /// Whether the user can create buckets without a policy.
        pub own_buckets: Option<bool>,
    }

    pub struct KeyPair {
        pub access_key: String,
        pub secret_key: SecretKeyText,
    }

    #[cfg_attr(test, schemars(rename = "Users"))]
    pub struct UserList {
        pub users: Vec<UserSummary>,
    }

    #[cfg_attr(test, schemars(rename = "User"))]
    pub struct UserSummary {
        pub user_id: String,
        pub name: String,
        pub display_name: String,
        /// The key that the user was created with, or a placeholder that contains spaces.
        pub access_key: String,
        pub root: bool,
        pub created: String,
    }

    /// The fields that users and groups share.
    #[cfg_attr(test, schemars(rename = "Permissions"))]
    pub struct IdentityPermissions {
        pub path: String,
        pub disabled: bool,
        /// The names of the attached policies.
        pub policies: Vec<String>,
        /// The text of each inline policy, by name.
        pub inline: BTreeMap<String, String>,
    }

    pub struct UserDetails {
        #[serde(flatten)]
        pub user: UserSummary,
        #[serde(flatten)]
        pub permissions: IdentityPermissions,
        pub groups: Vec<String>,
        /// The additional keys.
        pub keys: Vec<AccessKeyDetails>,
    }

    #[serde(deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "Renaming"))]
    pub struct RenameRequest {
        pub name: Option<String>,
        pub path: Option<String>,
    }

    #[derive(Default)]
    #[serde(deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "KeyFields"))]
    pub struct AccessKeyFields {
        pub description: Option<String>,
        pub expires: Option<String>,
        /// The text of a policy that restricts the key.
        pub policy: Option<String>,
    }

    #[cfg_attr(test, schemars(rename = "Key"))]
    pub struct AccessKeyDetails {
        pub access_key: String,
        pub user: Option<String>,
        pub description: String,
        pub created: String,
        pub expires: Option<String>,
        pub disabled: bool,
        pub policy: Option<String>,
    }

    /// The secret is shown only here.
    pub struct CreatedKey {
        #[serde(flatten)]
        pub key: AccessKeyDetails,
        pub secret_key: SecretKeyText,
    }

    #[serde(deny_unknown_fields)]
    pub struct DeclaredKey {
        pub user: String,
        pub secret_key: SecretKeyText,
    }

    #[serde(deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "Proof"))]
    pub struct SecretProof {
        pub salt: String,
        /// The hexadecimal digest of the salt followed by the secret.
        pub sha256: String,
    }

    #[cfg_attr(test, schemars(rename = "Verified"))]
    pub struct VerifyKeyResponse {
        /// Null if there is no such key.
        pub user: Option<String>,
        pub matches: bool,
    }

    /// One batch of a master key rotation. Progress is durable, and a batch can be repeated.
    #[cfg_attr(test, schemars(rename = "Rotation"))]
    pub struct RotationBatch {
        pub sealed: u64,
        /// Whether to repeat the request.
        pub more: bool,
        /// How many keys this gateway cannot decrypt.
        pub locked: u64,
        /// The names of the first few of them.
        pub locked_keys: Vec<String>,
        /// Present while a master key that release 0.1.0 misread is in use, until the cluster reaches level 2.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub warning: Option<String>,
    }

    #[cfg_attr(test, schemars(rename = "Groups"))]
    pub struct GroupList {
        pub groups: Vec<GroupDetails>,
    }

    #[cfg_attr(test, schemars(rename = "IamGroup"))]
    pub struct GroupDetails {
        pub name: String,
        pub created: String,
        pub members: Vec<String>,
        #[serde(flatten)]
        pub permissions: IdentityPermissions,
    }

    #[cfg_attr(test, schemars(rename = "Policies"))]
    pub struct PolicyList {
        pub policies: Vec<PolicyDetails>,
    }

    /// The times of a built-in policy are null.
    #[cfg_attr(test, schemars(rename = "Policy"))]
    pub struct PolicyDetails {
        pub name: String,
        pub builtin: bool,
        pub policy: String,
        pub created: Option<String>,
        pub updated: Option<String>,
    }

    #[cfg_attr(test, schemars(rename = "Decision"))]
    pub struct AccessExplanation {
        pub user: String,
        pub action: String,
        pub resource: String,
        pub allowed: bool,
        pub because: String,
        /// The text of the deciding statement, if there is one.
        pub statement: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    pub struct NewGrant {
        pub user: String,
        /// A key that ends with `*` matches all keys with that prefix.
        pub key: String,
        pub right: GrantRight,
        pub until: Option<String>,
    }

    #[cfg_attr(test, schemars(rename = "Grant"))]
    pub struct GrantDetails {
        pub bucket: String,
        pub key: String,
        pub right: GrantRight,
        pub until: Option<String>,
        /// Null for a deleted user.
        pub user: Option<String>,
        pub user_id: String,
    }

    #[cfg_attr(test, schemars(rename = "Grants"))]
    pub struct GrantPage {
        pub grants: Vec<GrantDetails>,
        pub next: Option<String>,
    }
}
